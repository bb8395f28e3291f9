//! Managers inside one process, on loopback.

use nodeseal::cluster::Labels;
use nodeseal_openraft10::Removal;

use super::*;
use crate::labels::Place;

async fn until(holds: impl AsyncFn() -> bool) {
    let wait = async {
        while !holds().await {
            sleep(PAUSE).await;
        }
    };
    timeout(12 * PATIENCE, wait).await.unwrap();
}

async fn answers(daemon: &Daemon, call: Call<'_>) -> bool {
    let (stream, _waiting) = UnixStream::pair().unwrap();
    daemon.answer(&Operator { name: "alice".to_owned(), stream: &stream }, call).await.is_ok()
}

fn settings(dir: PathBuf, listen: String) -> Settings {
    Settings { dir, listen, metrics: None, operator_only: true, require_lock: false }
}

async fn three_voters(base: &Path) -> Vec<Arc<Running>> {
    let (mut all, [low, high, ..]) = (Vec::<Arc<Running>>::new(), std::process::id().to_le_bytes());
    for n in 1..=3 {
        let (node, listen) = (format!("m{n}"), format!("127.250.{high}.{}:700{n}", low | 1));
        let dir = base.join(&node);
        fs::create_dir(&dir).unwrap();
        let daemon = Daemon::new(settings(dir, listen)).await.unwrap();
        let token =
            all.first().map(|first| first.authority().unwrap().token(Role::Manager).unwrap());
        let call = match &token {
            Some(token) => Call::Join { node: &node, token, manager: &all[0].settings.listen },
            None => {
                Call::Init { cluster: "prod", node: &node, unlock_key: None, lifetime: LIFETIME }
            }
        };
        assert!(answers(&daemon, call).await);
        all.push(Arc::clone(daemon.running.get().unwrap()));
        until(async || {
            all.iter()
                .all(|it| it.manager.raft().voter_ids().count() == n && it.authority().is_ok())
        })
        .await;
    }
    all
}

#[tokio::test(flavor = "multi_thread")]
async fn a_manager_that_is_being_removed_neither_writes_nor_changes_the_members() {
    let base = tempfile::tempdir().unwrap();
    let mut all = three_voters(base.path()).await;
    all.sort_by_key(|it| !it.network.leads());
    let [leader, leaving, third] = &all[..] else { unreachable!() };
    let node = |name: &str, labels| Request::create_node(name.parse().unwrap(), labels, None);

    // While another node has its raft id, the leader leaves it in the raft group, so its removal is not over at once.
    let mut labels = leader.manager.view().node(&leaving.me).unwrap().labels;
    leaving.propose("alice", node("twin", labels.clone())).await.unwrap();
    labels.extend(Place { leaves: true, ..Place::of(&labels).unwrap() }.labels());
    leader.propose("alice", Request::put_node(leaving.me.clone(), labels, None)).await.unwrap();
    until(async || all.iter().all(|it| it.leaves(leaving.me.as_str()))).await;

    let (members, manager) =
        (leader.members(), leaving.manager.clone().with_deadline(PATIENCE / 5));
    assert!(manager.propose("mallory", node("mallory", Labels::new())).await.is_err());
    for id in [third.id, leaving.id] {
        assert!(manager.remove("mallory", id, Removal::default()).await.is_err());
    }
    assert!(manager.move_to(third.id, members[&third.id].clone()).await.is_err());
    // It still gets the log.
    third.propose("alice", node("later", Labels::new())).await.unwrap();
    let has = |name: &str| manager.view().node(&name.parse().unwrap()).is_some();
    until(async || has("later")).await;
    assert!(!has("mallory") && leaving.members() == members);
}

/// `tests/data/3a447242/README.md` describes the fixture.
#[tokio::test(flavor = "multi_thread")]
async fn a_directory_from_openraft_0_9_opens() {
    let (base, fixture) = (
        tempfile::tempdir().unwrap(),
        Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/3a447242"),
    );
    let mut tar = std::process::Command::new("tar");
    assert!(
        tar.arg("-xJf")
            .arg(fixture.join("m1.tar.xz"))
            .current_dir(&base)
            .status()
            .unwrap()
            .success()
    );
    let daemon =
        Daemon::new(settings(base.path().join("m1"), "127.250.0.1:7000".to_owned())).await.unwrap();
    daemon.begin().await.unwrap();
    let unlock_key = fs::read_to_string(fixture.join("unlock-key")).unwrap();
    for call in [
        Call::Unlock { unlock_key: unlock_key.trim() },
        Call::CreateSecret { name: "new", payload: b"3" },
    ] {
        assert!(answers(&daemon, call).await);
    }
    let running = daemon.running.get().unwrap();
    until(async || running.authority().is_ok()).await;
    let view = running.current().await.unwrap();
    assert!(
        ["in-snapshot", "in-log", "new"]
            .iter()
            .all(|it| matches!(view.find_secret(it), Found::One(_)))
    );
}
