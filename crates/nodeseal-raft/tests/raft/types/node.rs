//! A node, its backup and its export, after a change of the command's type.

use std::io::{Read, Write};
use std::marker::PhantomData;
use std::path::Path;
use std::sync::Mutex;

use nodeseal::keyring::Location;
use nodeseal::secret::SecretKey;
use nodeseal::store::{Accept, Options, StoreBackup};
use nodeseal::{Identity, Keyring, Store, UnlockKey};
use nodeseal_raft::Export;
use nodeseal_raft::format::Vote;
use nodeseal_raft::machine::{Application, WithKeys, restore_with};

use super::*;

#[derive(Clone, Serialize, Deserialize)]
enum Command<T> {
    Own(T),
    Keys(ClusterCommand),
}

impl<T> From<ClusterCommand> for Command<T> {
    fn from(command: ClusterCommand) -> Self {
        Self::Keys(command)
    }
}

/// The commands that were applied, as text.
struct Rows<T>(Arc<Mutex<String>>, PhantomData<T>);

impl<T> Rows<T> {
    fn new() -> (Self, Arc<Mutex<String>>) {
        let text = Arc::<Mutex<String>>::default();
        (Self(text.clone(), PhantomData), text)
    }
}

impl<T: Data + Debug> Application for Rows<T> {
    type Command = Command<T>;
    type Reply = ();
    type Snapshot = String;

    fn cluster_command(command: &Command<T>) -> Option<&ClusterCommand> {
        if let Command::Keys(keys) = command { Some(keys) } else { None }
    }

    fn applied(&mut self) -> io::Result<Option<u64>> {
        Ok(None)
    }

    fn apply(&mut self, commands: Vec<(u64, Command<T>)>, _: u64) -> io::Result<Vec<()>> {
        let applied = commands.into_iter().map(|(_, command)| {
            if let Command::Own(own) = command {
                *self.0.lock().unwrap() += &format!("{own:?};");
            }
        });
        Ok(applied.collect())
    }

    fn snapshot(&mut self) -> io::Result<String> {
        Ok(self.0.lock().unwrap().clone())
    }

    fn save(text: String, to: &mut dyn Write) -> io::Result<()> {
        to.write_all(text.as_bytes())
    }

    fn load(&mut self, from: &mut dyn Read, _: u64) -> io::Result<()> {
        io::read_to_string(from).map(|text| *self.0.lock().unwrap() = text)
    }
}

fn options(ignores: bool) -> Options<'static> {
    let options = Options::new("raft").segment_size(4096).prepare_ahead(false);
    if ignores { options.ignore_changed_types() } else { options }
}

fn open(disk: &SimFs, ignores: bool) -> (Keyring, Store) {
    nodeseal_testkit::open_with(Arc::new(disk.clone()), Path::new("/"), || options(ignores))
}

/// Starts a copy of the node, applies its log, and returns the rows.
async fn rows<M: Data + Clone, T: Data + Debug>(disk: &SimFs, ignores: bool) -> io::Result<String> {
    let (disk, (application, rows)) = (disk.after_kill(), Rows::<T>::new());
    let log = Log::new(open(&disk, ignores).1)?;
    let files = || Vec::from_iter(disk.paths().into_iter().map(|path| disk.read_file(&path)));
    let before = files();
    let started = WithKeys::<u64, M, _>::start(&log, "/audit.log", application).await;
    assert!(started.is_ok() || files() == before && rows.lock().unwrap().is_empty());
    let mut machine = started?;
    let next = machine.covers().last.as_ref().map_or(0, |last| last.index + 1);
    machine.apply(log.read(next..).await.unwrap()).await?;
    Ok(rows.lock().unwrap().clone())
}

const WEB: &str = r#"Renew("web");"#;

/// Returns a node that has renewed `web` in entry 1, and has a backup. If the entry `is_covered`, no start replays it.
async fn node(is_covered: bool) -> (SimFs, Store) {
    let disk = SimFs::new();
    let store = open(&disk, false).1;
    let log = Log::new(store.clone()).unwrap();
    let mut machine = WithKeys::start(&log, "/audit.log", Rows::<Old>::new().0).await.unwrap();
    let payloads = [
        Payload::Membership(members()),
        Payload::Normal(Command::Own(Old::Renew("web".into()))),
        Payload::Blank,
    ];
    let entries = Vec::from_iter(
        (0..).zip(payloads).map(|(index, payload)| Entry { id: id(index), payload }),
    );
    log.append(entries.clone(), drop).await.unwrap();
    log.save_vote(Vote { leader: LeaderId { term: 1, node: Some(1) }, committed: false })
        .await
        .unwrap();
    machine.apply(entries).await.unwrap();
    if is_covered {
        machine.snapshot_builder().await.build().await.unwrap();
    }
    machine.replica().run(|it| it.backup("/backup")).await.unwrap().unwrap();
    (disk, store)
}

#[track_caller]
fn assert_changed<T>(result: io::Result<T>) {
    assert!(matches!(cause(&result.err().unwrap()), FormatError::TypesChanged { .. }));
}

#[tokio::test]
async fn a_start_refuses_changed_types_before_it_writes_and_both_remedies_work() {
    for is_covered in [false, true] {
        let (disk, _store) = node(is_covered).await;
        assert_changed(rows::<Node, Middle>(&disk, false).await);
        assert_changed(rows::<Swapped, Old>(&disk, false).await);
        assert_eq!(rows::<Node, Old>(&disk, false).await.unwrap(), WEB);
        assert_eq!(rows::<Node, Last>(&disk, false).await.unwrap(), WEB);
        let read = if is_covered { WEB } else { r#"Extend("web");"# };
        assert_eq!(rows::<Swapped, Renamed>(&disk, true).await.unwrap(), read);
    }
}

#[tokio::test]
async fn a_damaged_entry_under_a_snapshot_neither_stops_a_start_nor_hides_a_change() {
    let (disk, store) = node(true).await;
    let disk = disk.after_kill();
    nodeseal_testkit::corrupt_entry(&disk, &store, 0);
    let accepting = || options(false).accept(Accept::Corruption);
    let store = nodeseal_testkit::open_with(Arc::new(disk), Path::new("/"), accepting).1;
    nodeseal_raft::accept_loss(&store).unwrap();
    let log = Log::<u64>::new(store).unwrap();
    assert!(log.read::<Node, Command<Old>>(..).await.is_err());
    assert_changed(log.check_types::<Node, Command<Middle>>().await);
    log.check_types::<Node, Command<Old>>().await.unwrap();
}

#[tokio::test]
async fn a_check_that_has_passed_vouches_for_no_other_types() {
    let log = Log::<u64>::new(open(&node(true).await.0.after_kill(), false).1).unwrap();
    log.check_types::<Node, Command<Old>>().await.unwrap();
    assert_changed(log.check_types::<Node, Command<Middle>>().await);
}

#[tokio::test]
async fn a_log_that_nobody_has_checked_takes_no_entry_of_changed_types() {
    let log = Log::<u64>::new(open(&node(true).await.0.after_kill(), false).1).unwrap();
    let payload = Payload::<_, Node, _>::Normal(Command::Own(Middle::Delete("db".into())));
    log.append([Entry { id: id(3), payload }], drop).await.unwrap_err();
    let payload = Payload::<_, Node, _>::Normal(Command::Own(Old::Scale(1)));
    log.append([Entry { id: id(3), payload }], drop).await.unwrap();
    assert_eq!(log.read::<Node, Command<Old>>(..).await.unwrap().len(), 4);
}

#[tokio::test]
async fn a_restore_refuses_changed_types_before_it_creates_anything() {
    let (disk, _store) = node(false).await;
    let key = UnlockKey::from_key(SecretKey::init(|key| key.fill(3)));
    let backup = || StoreBackup::open_in(&disk, "/backup".as_ref()).unwrap().unlock(&key).unwrap();
    let new = SimFs::new();
    let create = |protector| {
        let at = Location::on(Arc::new(new.clone()), "/keys");
        drop(Keyring::create(at, &Identity::new("prod", "m1")?, protector, &[])?);
        Ok((open(&new, false).1, Rows::<Renamed>::new().0))
    };
    let refused = restore_with(backup(), None, id(0).leader, members(), create);
    assert_changed(refused.map_err(io::Error::from));
    assert_eq!(new.paths(), SimFs::new().paths());
    restore_with(backup().ignore_changed_types(), None, id(0).leader, members(), create).unwrap();
    assert_eq!(rows::<Node, Renamed>(&new, false).await.unwrap(), r#"Extend("web");"#);
}

#[tokio::test]
async fn an_export_refuses_changed_types_and_marks_nothing() {
    let disk = node(false).await.0.after_kill();
    let begin = |ignores| {
        let (keyring, at) = (open(&disk, false).0, Location::on(Arc::new(disk.clone()), "/raft"));
        Export::<u64, Node, Rows<Renamed>>::begin(at, &keyring, options(ignores))
    };
    assert_changed(begin(false));
    assert_eq!(rows::<Node, Old>(&disk, false).await.unwrap(), WEB);
    let entry = begin(true).unwrap().entries().nth(1).unwrap().unwrap();
    assert!(
        matches!(entry.payload, Payload::Normal(Command::Own(Renamed::Extend(name))) if name == "web")
    );
}
