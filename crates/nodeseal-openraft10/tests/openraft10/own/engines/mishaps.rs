//! What the duties, alerts and errors say after a mishap.

macro_rules! mishaps {
    () => {
        async fn change_unlock_key(manager: &Manager, key: &UnlockKey) {
            for intent in [KeyIntent::rotate(key), KeyIntent::confirm(key)] {
                manager.change_keys("alice", &intent).await.unwrap();
            }
        }

        #[tokio::test(flavor = "multi_thread")]
        async fn the_duties_last_until_the_old_entries_are_purged() {
            let mut group = Group::made(1);
            let (manager, rows) = group.found().await;
            until(async || manager.duties().await.unwrap().is_empty()).await;
            rows.holds_saves.store(true, SeqCst);
            // The snapshot that a first secret calls for removes no key.
            let secret = nodeseal::cluster::NewSecret::new("s".parse().unwrap(), "s");
            let request = manager.view().payload_key().unwrap().create_secret(secret, b"x");
            manager.propose("alice", request.unwrap()).await.unwrap();
            assert_eq!(manager.duties().await.unwrap(), []);

            let old = manager.view().applied();
            group.key = UnlockKey::generate().unwrap();
            change_unlock_key(&manager, &group.key).await;
            let during = manager.duties().await.unwrap();
            rows.holds_saves.store(false, SeqCst);
            assert_eq!(during, [Duty::Maintain]);
            until(async || manager.duties().await.unwrap().is_empty()).await;
            drop(manager);
            group.stop(1).await;
            let (dir, keyring) = group.keyring(1).await;
            assert!(dir.open(&keyring).unwrap().state().purged.index > old);
        }

        #[tokio::test(flavor = "multi_thread")]
        #[ignore = "slow: it waits for a snapshot"]
        async fn the_purge_does_not_chase_the_commands_that_arrive_during_a_slow_snapshot() {
            let group = Group::made(1);
            let (manager, rows) = group.found().await;
            rows.saves_slowly.store(true, SeqCst);
            change_unlock_key(&manager, &UnlockKey::generate().unwrap()).await;
            until(async || {
                tokio::time::sleep(Duration::from_millis(200)).await;
                let request = Request::put_node("w1".parse().unwrap(), BTreeMap::new(), None);
                manager.propose("alice", request).await.unwrap();
                manager.duties().await.unwrap().is_empty()
            })
            .await;
        }

        #[tokio::test(flavor = "multi_thread")]
        async fn a_key_command_that_does_not_decode_is_named_and_the_application_can_take_it() {
            // The first byte is the version of the format.
            for version in [1, 200] {
                let mut group = Group::made(1);
                let bytes = [&[version], module_path!().as_bytes()].concat();
                let command: ClusterCommand = from_value(json!(bytes)).unwrap();
                let (manager, _) = group.found().await;
                write(std::slice::from_ref(&manager), "before").await;
                drop(manager);
                group.stop(1).await;

                // As a leader without the check would have committed it.
                let index = {
                    use nodeseal_raft::format::{Entry, Payload};
                    let (dir, keyring) = group.keyring(1).await;
                    let log = nodeseal_raft::Log::<u64>::new(dir.open(&keyring).unwrap()).unwrap();
                    let mut id = log.ends().await.unwrap().last.unwrap();
                    id.index += 1;
                    let payload = Payload::<_, raft::BasicNode, _>::Normal(Command::Keys(command));
                    log.append([Entry { id: id.clone(), payload }], drop).await.unwrap();
                    log.save_committed(Some(id.clone())).await.unwrap();
                    log.save_vote(log.vote().unwrap().unwrap()).await.unwrap();
                    id.index
                };
                let refused = group.try_open(1, Rows::default()).await.unwrap_err();
                assert!(refused.to_string().contains(&format!("entry {index}")), "{refused}");

                Rows::take_as_own(&bytes, true);
                let (manager, _) = group.connect(1).await;
                write(std::slice::from_ref(&manager), "after").await;
                group.key = UnlockKey::generate().unwrap();
                change_unlock_key(&manager, &group.key).await;
                until(async || manager.duties().await.unwrap().is_empty()).await;
                drop(manager);
                group.stop(1).await;
                Rows::take_as_own(&bytes, false);
                let (manager, rows) = group.connect(1).await;
                manager.sync().await.unwrap();
                assert_eq!(rows.all(), ["before", IGNORED, "after"]);
            }
        }

        fn maintenance_alert(group: &Group, seconds: u64) -> io::Error {
            match group.alerts.recv_timeout(Duration::from_secs(seconds)) {
                Ok(Alert::Maintenance(error)) => error,
                other => panic!("{other:?}"),
            }
        }

        #[tokio::test(flavor = "multi_thread")]
        #[ignore = "slow: the alerts come after three minutes"]
        async fn the_alerts_name_a_leader_that_is_cut_off_in_either_direction() {
            let groups = [Group::made(2), Group::made(2)];
            let mut learners = Vec::new();
            for group in &groups {
                let ((leader, _), (learner, _)) = (group.found().await, group.connect(2).await);
                leader.raft().add_learner(2, raft::BasicNode::default(), true).await.unwrap();
                learner.sync().await.unwrap();
                learners.push(learner);
            }
            groups[0].network.2.refuses_forwards.store(true, SeqCst);
            groups[1].network.0.lock().unwrap().remove(&2);
            // This begins a round of the maintenance.
            learners.iter().for_each(|it| _ = it.keyring().rotate_dek(Reason::Requested).unwrap());
            let texts = groups.each_ref().map(|group| maintenance_alert(group, 400).to_string());
            assert!(texts[0] != texts[1] && texts.iter().all(|it| it.contains(" 1 ")), "{texts:?}");
        }
    };
}
