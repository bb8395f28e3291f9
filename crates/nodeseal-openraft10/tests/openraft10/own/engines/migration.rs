//! Nodes whose cluster may still have members without nodeseal.

macro_rules! migration {
    () => {
        fn migrate(group: &mut Group, id: usize, is_migrating: bool) {
            group.dirs[id - 1] = group.dirs[id - 1].clone().migrating(is_migrating);
        }

        /// Initializes the cluster, without a key command.
        async fn initialize_quietly(manager: &Manager, ids: impl Iterator<Item = u64>) {
            let members = BTreeMap::from_iter(ids.map(|id| (id, raft::BasicNode::default())));
            manager.raft().initialize(members).await.unwrap();
        }

        /// Reads a copy of node 1 as the old program would: its snapshot must be its own, and it knows no key command.
        async fn read_as_old_node(group: &Group) -> Vec<String> {
            let dir =
                NodeDir::new(at(&group.disks[0].after_kill(), "/"), crate::own::identity(1), drop);
            let keyring = dir
                .unlock(Some(Way::read_saved(group.key.to_text().as_bytes()).unwrap()), || false);
            let log = nodeseal_raft::Log::<u64>::new(dir.open(&keyring.unwrap()).unwrap()).unwrap();
            for entry in log.read::<raft::BasicNode, Command>(..).await.unwrap() {
                assert!(!matches!(
                    entry.payload,
                    nodeseal_raft::format::Payload::Normal(Command::Keys(_))
                ));
            }
            let snapshot =
                log.snapshots().current::<u64, raft::BasicNode>().await.unwrap().unwrap();
            snapshot.data.load(|from| Ok(serde_json::from_reader(from)?)).await.unwrap()
        }

        #[tokio::test(flavor = "multi_thread")]
        async fn a_migrating_node_writes_no_key_command_and_keeps_its_other_safeguards() {
            let mut group = Group::made(1);
            let (disk, alerts) = (Disk::of(&group.disks[0], u64::MAX / 4), group.sender.clone());
            group.dirs[0] = disk.dir(1, move |alert| drop(alerts.send(alert))).migrating(true);
            let (manager, _) = group.connect(1).await;
            assert_eq!(with(&group.dirs[0], "no_leader").await, (false, false));
            initialize_quietly(&manager, 1..=1).await;
            well(&group.dirs).await;
            write(std::slice::from_ref(&manager), "row").await;

            let request = Request::put_node("w1".parse().unwrap(), BTreeMap::new(), None);
            let refusals = [
                manager.sync().await,
                manager.maintain().await.map(drop),
                manager.propose("alice", request).await.map(drop),
                manager
                    .change_keys("alice", &KeyIntent::leak(&UnlockKey::generate().unwrap()))
                    .await
                    .map(drop),
                manager.backup(BACKUP).await.map(drop),
            ];
            assert!(
                refusals.iter().all(|it| matches!(it, Err(ManagerError::Migrating))),
                "{refusals:?}"
            );
            manager.backup_alone(BACKUP).await.unwrap();
            assert_eq!(manager.duties().await.unwrap(), []);

            for _ in 0..2 {
                churn(&manager, 12).await;
                until(async || disk.used() < 12 * MIB).await;
                assert_eq!(read_as_old_node(&group).await, ["row"]);
            }
            assert!(group.alerts.try_recv().is_err());

            disk.0.size.store(0, SeqCst);
            let freed = async {
                assert_eq!(with(&group.dirs[0], "shortage").await, (false, false));
                until(async || group.alerts.try_iter().any(|it| matches!(it, Alert::Shortage(_))))
                    .await;
                disk.0.size.store(u64::MAX / 4, SeqCst);
            };
            tokio::join!(manager.raft().client_write(scratch(3 << 20)), freed).0.unwrap();
            well(&group.dirs).await;
        }

        #[tokio::test(flavor = "multi_thread")]
        async fn migrating_nodes_take_the_keys_of_those_that_have_restarted() {
            let mut group = Group::made(3);
            (1..=3).for_each(|id| migrate(&mut group, id, true));
            let (leader, _) = group.connect(1).await;
            initialize_quietly(&leader, 1..=1).await;
            well(&group.dirs[..1]).await;
            for id in [2, 3] {
                group.connect(id).await;
                leader.raft().add_learner(id, raft::BasicNode::default(), true).await.unwrap();
            }
            well(&group.dirs).await;
            assert_eq!(leader.view().applied(), 0);

            // The leader, which still migrates, takes the forwarded commands.
            let mut still = Some(leader);
            for id in [3, 2, 1] {
                still.take_if(|_| id == 1);
                group.stop(id).await;
                migrate(&mut group, usize::try_from(id).unwrap(), false);
                let (restarted, _) = group.connect(id).await;
                restarted.maintain().await.unwrap();
                let all = Vec::from_iter(group.network.0.lock().unwrap().values().cloned());
                until(async || all.iter().all(|it| it.view().lock_record().is_some())).await;
                write(&all, "row").await;
                until(async || group.dirs.iter().all(|dir| dir.health().is_ready())).await;
                if still.is_some() {
                    well(&group.dirs[..1]).await;
                }
            }
            well(&group.dirs).await;
            assert!(group.alerts.try_recv().is_err());
        }

        #[tokio::test(flavor = "multi_thread")]
        async fn a_node_that_still_migrates_after_a_leak_asks_for_its_maintenance() {
            let mut group = Group::made(2);
            migrate(&mut group, 2, true);
            let ((leader, _), (learner, _)) = (group.found().await, group.connect(2).await);
            leader.raft().add_learner(2, raft::BasicNode::default(), true).await.unwrap();
            leader
                .change_keys("alice", &KeyIntent::leak(&UnlockKey::generate().unwrap()))
                .await
                .unwrap();
            until(async || learner.duties().await.unwrap().contains(&Duty::Maintain)).await;
            assert!(matches!(learner.maintain().await, Err(ManagerError::Migrating)));
        }
    };
}
