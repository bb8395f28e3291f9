//! What `NodeDir::health` says of a manager.

macro_rules! health {
    () => {
        fn value(dir: &NodeDir, name: &str, label: &str) -> Option<f64> {
            let health = dir.health();
            let mut named = health.samples().filter(|it| it.0 == name);
            named.find(|it| it.1.first().map_or("", |label| label.1) == label).map(|it| it.2)
        }

        /// Waits for a problem, and returns whether the node is then ready and whether it needs a restart.
        async fn with(dir: &NodeDir, kind: &str) -> (bool, bool) {
            let probes = Mutex::new((false, false));
            until(async || {
                let health = dir.health();
                *probes.lock().unwrap() = (health.is_ready(), health.needs_restart());
                health.to_string().lines().any(|line| line.starts_with(kind))
            })
            .await;
            probes.into_inner().unwrap()
        }

        async fn well(dirs: &[NodeDir]) {
            until(async || dirs.iter().all(|dir| dir.health().to_string() == "ok")).await;
        }

        #[tokio::test(flavor = "multi_thread")]
        async fn a_node_is_not_ready_while_it_is_locked_starting_leaderless_or_stopped() {
            let group = Group::made(1);
            let dir = &group.dirs[0];
            assert_eq!(with(dir, "closed").await, (false, false));
            let starting = nodeseal_raft::open_log(dir, group.keyring(1).await.1).await.unwrap();
            assert_eq!(with(dir, "closed").await, (false, false));
            drop(starting);
            let (manager, _) = group.connect(1).await;
            assert_eq!(with(dir, "no_leader").await, (false, false));
            manager.initialize_all(1..=1).await;
            well(&group.dirs).await;
            // Its clone keeps the store open.
            group.stop(1).await;
            assert_eq!(with(dir, "closed").await, (false, false));
        }

        #[tokio::test(flavor = "multi_thread")]
        async fn a_node_whose_raft_has_died_needs_a_restart() {
            let group = Group::made(1);
            let (manager, _) = group.found().await;
            assert!(manager.write(add("fails")).await.unwrap().is_err());
            assert_eq!(with(&group.dirs[0], "raft_stopped").await, (false, true));
        }

        #[tokio::test(flavor = "multi_thread")]
        async fn a_joiner_or_a_restarted_follower_is_ready_only_once_it_has_caught_up() {
            let group = Group::made(2);
            let ((leader, written), dir) = (group.found().await, &group.dirs[1]);
            group.network.2.slow_down(2, 4);
            for _ in 0..2 {
                write_kib(std::slice::from_ref(&leader), 512, 8).await;
                let (_, rows) = group.connect(2).await;
                leader.raft().add_learner(2, raft::BasicNode::default(), false).await.unwrap();
                until(async || dir.health().is_ready()).await;
                assert_eq!(rows.all().len(), written.all().len());
                until(async || value(dir, "nodeseal_raft_members", "") == Some(2.0)).await;
                group.stop(2).await;
            }
            group.network.2.refuses_forwards.store(true, SeqCst);
            group.connect(2).await;
            assert_eq!(with(dir, "catching_up").await, (false, false));
        }

        #[tokio::test(flavor = "multi_thread")]
        #[ignore = "slow: the disk hangs for 30 seconds"]
        async fn a_node_whose_disk_hangs_is_not_ready_until_it_answers() {
            use nodeseal_testkit::{Hooked, Operation};
            let (mut group, hangs) =
                (Group::made(1), Arc::new(std::sync::atomic::AtomicBool::new(false)));
            let seen = Arc::clone(&hangs);
            let mut disk = Hooked::new(move |operation| {
                while operation == Operation::Sync && seen.load(SeqCst) {
                    std::thread::sleep(Duration::from_millis(20));
                }
            });
            disk.disk = group.disks[0].clone();
            let at = nodeseal::keyring::Location::on(Arc::new(disk), "/");
            group.dirs[0] = NodeDir::new(at, Identity::new("prod", "m1").unwrap(), drop);
            let (manager, _) = group.found().await;
            hangs.store(true, SeqCst);
            let written = tokio::spawn(async move { manager.sync().await });
            let probes = with(&group.dirs[0], "stalled").await;
            hangs.store(false, SeqCst);
            assert_eq!(probes, (false, false));
            written.await.unwrap().unwrap();
            well(&group.dirs).await;
        }

        /// Returns a group whose node 1 leads, with the learner 2.
        async fn with_learner() -> (Group, Manager) {
            let group = Group::made(2);
            let ((leader, _), _) = (group.found().await, group.connect(2).await);
            leader.raft().add_learner(2, raft::BasicNode::default(), true).await.unwrap();
            well(&group.dirs).await;
            (group, leader)
        }

        #[tokio::test(flavor = "multi_thread")]
        async fn a_leader_without_a_majority_is_not_ready() {
            let (group, leader) = with_learner().await;
            leader.raft().change_membership([1, 2], false).await.unwrap();
            group.stop(2).await;
            assert_eq!(with(&group.dirs[0], "no_leader").await, (false, false));
            assert_eq!(leader.raft().current_leader().await, Some(1));
            group.connect(2).await;
            well(&group.dirs).await;
        }

        #[tokio::test(flavor = "multi_thread")]
        async fn a_follower_that_is_cut_off_is_not_ready() {
            let group = Group::made(3);
            let all = group.open_all().await;
            well(&group.dirs).await;
            let id = if all[0].raft().current_leader().await == Some(3) { 2 } else { 3 };
            group.network.2.cut_off.store(id, SeqCst);
            let dir = &group.dirs[usize::try_from(id).unwrap() - 1];
            assert_eq!(with(dir, "no_leader").await, (false, false));
            well(&group.dirs[..1]).await;
            group.network.2.cut_off.store(0, SeqCst);
            well(&group.dirs).await;
        }

        #[tokio::test(flavor = "multi_thread")]
        async fn a_learner_that_is_cut_off_is_not_ready_also_right_after_a_restart() {
            let (group, _leader) = with_learner().await;
            let learner = group.network.0.lock().unwrap().remove(&2).unwrap();
            assert_eq!(with(&group.dirs[1], "no_leader").await, (false, false));
            assert!(group.dirs[0].health().is_ready());
            learner.stop().await.unwrap();
            // Its stored vote names the leader, and is dated to this start.
            let learner = group.open(2, Rows::default()).await;
            for _ in 0..100 {
                assert!(!group.dirs[1].health().is_ready());
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
            group.network.0.lock().unwrap().insert(2, learner);
            well(&group.dirs).await;
        }

        #[tokio::test(flavor = "multi_thread")]
        async fn a_removed_follower_or_leader_is_not_ready() {
            for (removed, kept) in [(1, 0), (0, 1)] {
                let (group, leader) = with_learner().await;
                leader.raft().change_membership([1, 2], false).await.unwrap();
                leader.raft().change_membership([[1, 2][kept]], false).await.unwrap();
                assert_eq!(with(&group.dirs[removed], "no_leader").await, (false, false));
                until(async || group.dirs[kept].health().is_ready()).await;
            }
        }

        #[tokio::test(flavor = "multi_thread")]
        async fn a_leak_is_pending_from_its_declaration_to_its_last_duty() {
            let group = Group::made(1);
            let ((manager, _), dir) = (group.found().await, &group.dirs[0]);
            let recovery_keys = || value(dir, "nodeseal_recovery_keys", "cluster");
            let card = nodeseal::RecoveryKey::generate().unwrap().card();
            let change = async |intent| manager.change_keys("alice", &intent).await.unwrap();
            change(KeyIntent::enroll_recovery(&card, &group.key)).await;
            manager.keyring().attach("tls-key", b"old").unwrap();
            until(async || recovery_keys() == Some(1.0)).await;
            well(&group.dirs).await;

            let (mut key, mut done) = (UnlockKey::generate().unwrap(), 0);
            change(KeyIntent::leak(&key)).await;
            loop {
                manager.maintain().await.unwrap();
                let Some(first) = manager.duties().await.unwrap().first().cloned() else { break };
                if first == Duty::Maintain {
                    continue;
                }
                if first == Duty::EnrollRecoveryKey {
                    // The leak has ended, so no action counts as pending.
                    until(async || {
                        dir.health().to_string() == format!("recovery_key_lost: {first}")
                    })
                    .await;
                    assert_eq!(value(dir, "nodeseal_pending_actions", ""), Some(0.0));
                    assert!(!manager.view().lock_record().unwrap().has_recovery());
                    change(KeyIntent::decline_recovery()).await;
                    done += 1;
                    continue;
                }
                let line = format!("action_pending: {first}");
                until(async || dir.health().to_string().starts_with(&line)).await;
                assert!(dir.health().is_ready());
                assert!(value(dir, "nodeseal_pending_actions", "") >= Some(1.0));
                assert_eq!(value(dir, "nodeseal_leak_unfinished", ""), Some(1.0), "{first}");
                match first {
                    Duty::Replace(_) => manager.keyring().attach("tls-key", b"new").unwrap(),
                    Duty::ChangeUnlockKey => {
                        key = UnlockKey::generate().unwrap();
                        change(KeyIntent::rotate(&key)).await;
                    }
                    _ => drop(change(KeyIntent::confirm(&key)).await),
                }
                done += 1;
            }
            assert_eq!(done, 4);
            well(&group.dirs).await;
            assert_eq!(value(dir, "nodeseal_pending_actions", ""), Some(0.0));
            let version = manager.view().lock_record().unwrap().version();
            let version = f64::from(u8::try_from(version).unwrap());
            until(async || value(dir, "nodeseal_lock_record_version", "") == Some(version)).await;
            assert_eq!(recovery_keys(), Some(0.0));

            // A later rotation is no leak.
            change(KeyIntent::rotate(&UnlockKey::generate().unwrap())).await;
            let metrics = ["nodeseal_pending_actions", "nodeseal_leak_unfinished"];
            until(async || metrics.map(|name| value(dir, name, "")) == [Some(1.0), Some(0.0)])
                .await;
        }
    };
}
