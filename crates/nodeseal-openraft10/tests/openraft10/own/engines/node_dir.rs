//! Managers that start from a `NodeDir`.

/// Its argument holds the tests for only one version of openraft.
macro_rules! node_dir {
    ($($own:tt)*) => {
        mod from_a_directory {
            use std::sync::mpsc::{Receiver, Sender, channel};

            use nodeseal::keyring::Way;
            use nodeseal::{Alert, Identity, LockRecord, NodeDir, Reason};

            use super::*;

            #[allow(dead_code, reason = "only the tests of one version put a disk back")]
            struct Group {
                network: Network,
                disks: Vec<SimFs>,
                dirs: Vec<NodeDir>,
                key: UnlockKey,
                sender: Sender<Alert>,
                alerts: Receiver<Alert>,
            }

            fn describe(id: u64, disk: &SimFs, alerts: &Sender<Alert>) -> NodeDir {
                let (me, alerts) = (Identity::new("prod", &format!("m{id}")), alerts.clone());
                NodeDir::new(at(disk, "/"), me.unwrap(), move |alert| drop(alerts.send(alert)))
            }

            async fn until(holds: impl AsyncFn() -> bool) {
                let wait = async {
                    while !holds().await {
                        tokio::time::sleep(Duration::from_millis(20)).await;
                    }
                };
                tokio::time::timeout(Duration::from_secs(120), wait).await.unwrap();
            }

            impl Group {
                fn made(nodes: u64) -> Self {
                    let (key, (sender, alerts)) = (UnlockKey::generate().unwrap(), channel());
                    let disks = Vec::from_iter((0..nodes).map(|_| SimFs::new()));
                    let dirs = Vec::from_iter((1..).zip(&disks).map(|(id, disk)| {
                        let dir = describe(id, disk, &sender);
                        dir.create(Protector::unlock_key(&key), &[]).unwrap();
                        dir
                    }));
                    Self { network: Network::new(0), disks, dirs, key, sender, alerts }
                }

                async fn keyring(&self, id: u64) -> (&NodeDir, Keyring) {
                    let dir = &self.dirs[usize::try_from(id).unwrap() - 1];
                    let key = Way::read_saved(self.key.to_text().as_bytes()).unwrap();
                    (dir, adapter::unlock(dir, Some(key)).await.unwrap())
                }

                async fn open(&self, id: u64, rows: Rows) -> Manager {
                    self.try_open(id, rows).await.unwrap()
                }

                async fn try_open(&self, id: u64, rows: Rows) -> io::Result<Manager> {
                    let ((dir, keyring), network) = (self.keyring(id).await, self.network.clone());
                    let config = adapter::config().validate().unwrap().into();
                    Manager::open_with(id, config, network, dir, keyring, rows).await
                }

                /// Opens a node, and lets the others reach it.
                async fn connect(&self, id: u64) -> (Manager, Rows) {
                    let rows = Rows::default();
                    let manager = self.open(id, rows.clone()).await;
                    self.network.0.lock().unwrap().insert(id, manager.clone());
                    (manager, rows)
                }

                async fn stop(&self, id: u64) {
                    let manager = self.network.0.lock().unwrap().remove(&id);
                    manager.unwrap().stop().await.unwrap();
                }

                /// Returns node 1, which leads as the only voter.
                async fn found(&self) -> (Manager, Rows) {
                    let (leader, rows) = self.connect(1).await;
                    leader.initialize_all(1..=1).await;
                    until(async || leader.view().payload_key().is_some()).await;
                    (leader, rows)
                }

                async fn open_all(&self) -> Vec<Manager> {
                    for id in (1..).take(self.dirs.len()) {
                        self.connect(id).await;
                    }
                    let all = self.network.0.lock().unwrap().clone();
                    all[&1].initialize_all(all.keys().copied()).await;
                    all.into_values().collect()
                }
            }

            trait Founder {
                async fn initialize_all(&self, ids: impl Iterator<Item = u64>);
            }

            impl Founder for Manager {
                async fn initialize_all(&self, ids: impl Iterator<Item = u64>) {
                    let members =
                        BTreeMap::from_iter(ids.map(|id| (id, raft::BasicNode::default())));
                    self.raft().initialize(members).await.unwrap();
                    self.sync().await.unwrap();
                }
            }

            async fn write(all: &[Manager], row: &str) {
                until(async || {
                    for manager in all {
                        if manager.write(add(row)).await.unwrap().is_ok_and(|reply| reply == row) {
                            return true;
                        }
                    }
                    false
                })
                .await;
            }

            clients!();
            copies!();
            health!();
            links!();
            migration!();
            mishaps!();
            rebuilds!();
            shortages!();
            $($own)*

            /// Nothing here calls `maintain`.
            #[tokio::test(flavor = "multi_thread")]
            async fn a_leak_amid_rotations_by_age_ends_by_itself() {
                let mut group = Group::made(3);
                group.dirs = Vec::from_iter(
                    group.dirs.drain(..).map(|dir| dir.rotate_after(Some(Duration::from_secs(2)))),
                );
                let all = group.open_all().await;
                write(&all, "before").await;
                until(async || all.iter().all(|it| it.view().payload_key().is_some())).await;
                let first = all[0].view().payload_keys()[0].version;
                all.iter().for_each(|it| _ = it.keyring().rotate_dek(Reason::Age).unwrap());
                let (second, third) =
                    (UnlockKey::generate().unwrap(), UnlockKey::generate().unwrap());
                let change = async |intent: KeyIntent, left: &[Duty]| {
                    until(async || all[1].change_keys("alice", &intent).await.is_ok()).await;
                    for manager in &all {
                        manager.sync().await.unwrap();
                        let duties = async || manager.duties().await.unwrap();
                        until(async || duties().await.iter().all(|it| left.contains(it))).await;
                    }
                };
                change(KeyIntent::leak(&second), &[Duty::ChangeUnlockKey]).await;
                change(KeyIntent::rotate(&third), &[Duty::ConfirmUnlockKey, Duty::ChangeUnlockKey])
                    .await;
                change(KeyIntent::confirm(&third), &[]).await;
                assert!(all[1].view().payload_keys().iter().all(|key| key.version > first));
                group.key = third;
                write(&all, "after").await;
                all[2].sync().await.unwrap();
                group.network.0.lock().unwrap().clear();
                for manager in all {
                    manager.stop().await.unwrap();
                }
                let rows = Rows::default();
                group.open(3, rows.clone()).await.stop().await.unwrap();
                assert_eq!(
                    BTreeSet::from_iter(rows.all()),
                    ["after", "before"].map(String::from).into()
                );
                assert!(group.alerts.try_recv().is_err());
            }

            #[tokio::test]
            async fn a_start_replays_the_log_in_large_batches() {
                let group = Group::made(1);
                let (manager, _) = group.found().await;
                let written = Vec::from_iter((0..1500).map(|n| n.to_string()));
                let writes = written.iter().map(|row| manager.raft().client_write(add(row)));
                futures_util::future::try_join_all(writes).await.unwrap();
                let live = manager.view().applied();
                drop(manager);
                group.stop(1).await;

                let rows = Rows::default();
                let manager = group.open(1, rows.clone()).await;
                assert!(rows.batches.load(SeqCst) <= 3);
                assert_eq!(BTreeSet::from_iter(rows.all()), BTreeSet::from_iter(written.clone()));
                assert!(rows.all().len() == written.len() && manager.view().applied() >= live);
            }

            #[tokio::test]
            async fn the_keyring_of_a_manager_leaves_the_unlock_key_to_the_cluster() {
                let group = Group::made(1);
                let (manager, _) = group.found().await;
                let changed = manager.keyring().change_unlock_key(&UnlockKey::generate().unwrap());
                assert!(matches!(changed, Err(nodeseal::Error::Misuse(_))), "{changed:?}");
                assert!(manager.keyring().lock_record().is_for(&group.key));
            }

            #[tokio::test]
            async fn a_stop_or_a_drop_frees_the_files_without_an_alert() {
                let group = Group::made(1);
                group.open(1, Rows::default()).await.initialize_all(1..=1).await;
                for count in 0..6 {
                    let rows = Rows::default();
                    let manager = [group.open(1, rows.clone()).await];
                    write(&manager, "row").await;
                    assert_eq!(rows.all().len(), count + 1);
                    let [manager] = manager;
                    if count % 2 == 0 {
                        manager.stop().await.unwrap();
                    }
                }
                assert!(group.alerts.try_recv().is_err());
            }

            #[tokio::test(flavor = "multi_thread")]
            async fn a_dead_engine_is_an_alert() {
                let group = Group::made(1);
                let all = group.open_all().await;
                assert!(all[0].write(add("fails")).await.unwrap().is_err());
                let alert = group.alerts.recv_timeout(Duration::from_secs(60));
                assert!(matches!(alert, Ok(Alert::Stopped(_))), "{alert:?}");
            }

            #[tokio::test(flavor = "multi_thread")]
            async fn no_command_that_passes_controls_the_keys_or_stops_the_leader() {
                let group = Group::made(3);
                let all = group.open_all().await;
                let large = add(&"x".repeat(1 << 20));
                for command in [ClusterCommand::default().into(), Command::Any(json!(1)), large] {
                    let refused = all[0].write(command).await.unwrap_err();
                    assert_eq!(refused.kind(), io::ErrorKind::InvalidInput, "{refused}");
                }
                write(&all, &"x".repeat((1 << 20) - 64)).await;
                write(&all, "row").await;
            }
        }
    };
}
