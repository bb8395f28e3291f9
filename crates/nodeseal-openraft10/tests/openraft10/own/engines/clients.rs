//! What a client can do through a route that passes its whole command to `client_write`.

macro_rules! clients {
    () => {
        /// Returns the key commands that a client could send, as a server would decode them.
        fn forged(manager: &Manager, key: &UnlockKey) -> [Command; 3] {
            let lock = |record| {
                let command = ClusterCommand::new("thief", Request::set_lock(record)).unwrap();
                from_value(json!(Command::Keys(command))).unwrap()
            };
            let next = manager.view().lock_record().map_or(0, |it| it.version()) + 1;
            let garbage = Command::Keys(from_value(json!([200, 1, 2])).unwrap());
            [lock(LockRecord::off(next)), lock(LockRecord::locked(next + 1, key)), garbage]
        }

        async fn leader_of(all: &[Manager]) -> &Manager {
            all[0].sync().await.unwrap();
            let leader = all[0].raft().current_leader().await.unwrap();
            all.iter().find(|it| it.keyring().identity().node() == format!("m{leader}")).unwrap()
        }

        /// Sends forged commands to the leader, and checks that they have changed nothing.
        async fn assert_unmoved(all: &[Manager], key: &UnlockKey) {
            let leader = leader_of(all).await;
            for command in forged(leader, &UnlockKey::generate().unwrap()) {
                assert!(
                    leader.raft().client_write(command).await.unwrap().data.into_own().is_none()
                );
            }
            write(all, "after").await;
            for manager in all {
                manager.maintain().await.unwrap();
                assert!(manager.view().lock_record().unwrap().is_for(key));
                assert!(manager.keyring().lock_record().is_for(key));
            }
        }

        #[tokio::test(flavor = "multi_thread")]
        async fn a_clients_key_command_changes_nothing_on_a_founder_or_after_a_restart() {
            let group = Group::made(3);
            assert_unmoved(&group.open_all().await, &group.key).await;
            let alert = group.alerts.recv_timeout(Duration::from_secs(60)).unwrap();
            assert!(matches!(alert, Alert::KeyCommandDropped { .. }), "{alert}");
            let mut all = Vec::new();
            for id in 1..=3 {
                group.stop(id).await;
            }
            for id in 1..=3 {
                all.push(group.connect(id).await.0);
            }
            assert_unmoved(&all, &group.key).await;
        }

        #[tokio::test(flavor = "multi_thread")]
        async fn a_clients_key_command_changes_nothing_on_a_joiner_that_leads() {
            let group = Group::made(2);
            let ((founder, _), (joiner, _)) = (group.found().await, group.connect(2).await);
            founder.raft().add_learner(2, raft::BasicNode::default(), true).await.unwrap();
            founder.raft().change_membership(BTreeSet::from([2]), false).await.unwrap();
            drop(founder);
            group.stop(1).await;
            until(async || joiner.raft().current_leader().await == Some(2)).await;
            assert_unmoved(&[joiner], &group.key).await;
        }

        #[tokio::test(flavor = "multi_thread")]
        async fn a_stream_of_key_commands_raises_one_alert() {
            let group = Group::made(1);
            let all = [group.found().await.0];
            assert_unmoved(&all, &group.key).await;
            group.alerts.recv_timeout(Duration::from_secs(60)).unwrap();
            assert_unmoved(&all, &group.key).await;
            assert!(group.alerts.recv_timeout(Duration::from_secs(2)).is_err());
        }

        /// A follower gets each key command as bytes, like those of a client.
        #[tokio::test(flavor = "multi_thread")]
        async fn a_key_change_through_any_manager_reaches_all() {
            let all = Group::made(3).open_all().await;
            for through in &all {
                let key = UnlockKey::generate().unwrap();
                change_unlock_key(through, &key).await;
                for manager in &all {
                    manager.sync().await.unwrap();
                    assert!(manager.view().lock_record().unwrap().is_for(&key));
                }
            }
        }

        #[tokio::test(flavor = "multi_thread")]
        async fn a_write_without_a_majority_ends_at_the_deadline() {
            let group = Group::made(2);
            let all = group.open_all().await;
            let leader = leader_of(&all).await.clone().with_deadline(Duration::from_millis(100));
            group.network.0.lock().unwrap().clear();
            let written = tokio::time::timeout(Duration::from_secs(20), leader.write(add("late")));
            let error = written.await.expect("it waits for ever").unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::TimedOut);
            assert!(matches!(error.downcast(), Ok(ManagerError::OutcomeUnknown)));
        }
    };
}
