//! The subcommands that need no running node: they write a new key, or create a node.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};

use nodeseal::console::read_stdin;
use nodeseal::fs::hand_over::hand_over_if_allowed;
use nodeseal::fs::key_place::{Home, write_new};
use nodeseal::store::StoreBackup;
use nodeseal::{Keyring, NodeDir, RecoveryKey, UnlockKey};
use nodeseal_raft::machine::Application;

use super::Task;
use super::arguments::read;
use crate::create::{CreateError, enroll_all, found, join};
use crate::order::{Secret, check_text, parse_id, parse_node};
use crate::{Invitation, Types, restore_with};

type Result<T = ()> = core::result::Result<T, Box<dyn Error>>;

/// `files` has the name and the file of each attachment.
pub(super) fn create<C: Types, A: Application<Command = C::D>>(
    task: Task,
    files: &[(String, PathBuf)],
    describe: impl FnOnce(&str) -> io::Result<NodeDir>,
    application: impl FnOnce(&Keyring) -> io::Result<A>,
) -> Result {
    match task {
        Task::NewKey { file } => save(&file, &[UnlockKey::generate()?.to_text().as_bytes(), b"\n"]),
        Task::NewRecovery { file, card } => {
            let key = RecoveryKey::generate()?;
            save(&file, &[key.to_text().as_bytes(), b"\n"])?;
            // A key without its card is of no use, and would make the repetition fail.
            save(&card, &[key.card().to_bytes().expose()])
                .inspect_err(|_| drop(std::fs::remove_file(&file)))
        }
        Task::Found { id, address, key: key_file } => {
            let (id, node) = member::<C>(&id, &address)?;
            let key = read(&key_file, "unlock key")?.unlock_key()?;
            let dir = describe(&id.to_string())?;
            Home::Dir(dir.path()).check(&key_file)?;
            let attachments = Attachments::read(&dir, files)?;
            found::<C>(&dir, id, node, &key, &attachments.pairs()).map(drop).map_err(not_created)
        }
        Task::Join if io::stdin().is_terminal() => {
            Err("pipe the output of `invite` into `join`".into())
        }
        Task::Join => {
            let invitation = Invitation::read(read_stdin("invitation")?.expose())?;
            let dir = describe(invitation.id())?;
            let attachments = Attachments::read(&dir, files)?;
            join(&dir, invitation, &attachments.pairs()).map(drop).map_err(not_created)
        }
        Task::Restore { id, address, backup, backup_key, new_key: key_file } => {
            let (id, node) = member::<C>(&id, &address)?;
            check_text(&backup.to_string_lossy())?;
            let saved = read(&backup_key, "backup's key")?;
            let key = read(&key_file, "new unlock key")?.unlock_key()?;
            let backup = StoreBackup::open(backup)?.unlock_saved(saved.expose());
            let backup = backup
                .map_err(|error| format!("the backup does not open with its key: {error}"))?;
            let dir = describe(&id.to_string())?;
            Home::Dir(dir.path()).check(&key_file)?;
            let (attachments, before) = (Attachments::read(&dir, files)?, names_in(dir.path()));
            let empty = |protector| {
                let store = dir.create(protector, &attachments.pairs())?;
                let application = application(store.keyring())?;
                Ok((store, application))
            };
            let (store, _) = restore_with::<C, A>(backup, Some(&key), id, node, empty)
                .map_err(|it| not_created(it.into()))?;
            let enrolled = enroll_all(&dir, &store);
            // The application may have made a database there.
            let is_made = |name: &str| ![".", ".."].contains(&name) && !before.contains(name);
            hand_over_if_allowed(dir.path(), &is_made).map_err(|error| {
                format!("the node is restored, but some files are still root's, so `chown` them to the directory's owner: {error}")
            })?;
            Ok(enrolled?)
        }
        Task::Order(order) => Err(format!("`{order}` needs a running node").into()),
    }
}

fn member<C: Types>(id: &str, address: &str) -> Result<(C::NodeId, C::Node)> {
    [id, address].into_iter().try_for_each(check_text)?;
    Ok((parse_id(id)?, parse_node(address)?))
}

fn names_in(dir: &Path) -> BTreeSet<String> {
    let entries = dir.read_dir().into_iter().flatten().flatten();
    entries.filter_map(|it| it.file_name().into_string().ok()).collect()
}

/// The attachments of a new node, by their names.
struct Attachments<'a>(BTreeMap<&'a str, Secret>);

impl<'a> Attachments<'a> {
    /// Fails unless `files` has each attachment that the program has declared, once, and no other.
    fn read(dir: &NodeDir, files: &'a [(String, PathBuf)]) -> Result<Self> {
        let mut all = BTreeMap::new();
        for (name, file) in files {
            check_text(name)?;
            let bytes = read(file, "attachment")?;
            dir.check_attachment(name, bytes.expose())?;
            if all.insert(name.as_str(), bytes).is_some() {
                return Err(format!("pass the attachment {name} only once").into());
            }
        }
        match dir.declared_attachments().find(|name| !all.contains_key(name)) {
            Some(name) => {
                Err(format!("the node needs an attachment: pass `--attach {name} FILE`").into())
            }
            None => Ok(Self(all)),
        }
    }

    fn pairs(&self) -> Vec<(&str, &[u8])> {
        self.0.iter().map(|(name, bytes)| (*name, bytes.expose())).collect()
    }
}

fn not_created(error: CreateError) -> Box<dyn Error> {
    let advice = "if a node has ever run in the directory, keep it, and choose another; if it is only left \
                  from a command that has not finished, remove it, and repeat the command";
    match error {
        CreateError::Failed(error) => format!("{error}; {advice}").into(),
        error => error.into(),
    }
}

fn save(file: &Path, parts: &[&[u8]]) -> Result {
    check_text(&file.to_string_lossy())?;
    Home::AnyStore.check(file)?;
    Ok(write_new(file, parts)
        .map_err(|error| format!("{} was not written: {error}", file.display()))?)
}
