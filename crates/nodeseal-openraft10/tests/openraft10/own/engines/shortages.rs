//! Small disks, and shortages of space and descriptors.

macro_rules! shortages {
    () => {
        /// Returns node 1, which leads as the only voter, on a disk of this size.
        async fn on_disk(group: &mut Group, size: u64) -> (Manager, Rows, Disk) {
            let (disk, alerts) = (Disk::of(&group.disks[0], size), group.sender.clone());
            group.dirs[0] = disk.dir(1, move |alert| drop(alerts.send(alert)));
            let (manager, rows) = group.found().await;
            well(&group.dirs[..1]).await;
            (manager, rows, disk)
        }

        /// Writes commands that leave the state as it is, from four clients.
        async fn churn(manager: &Manager, mebibytes: usize) {
            let command = scratch(256 << 10);
            let client = async || {
                for _ in 0..mebibytes {
                    manager.write(command.clone()).await.unwrap().unwrap();
                }
            };
            tokio::join!(client(), client(), client(), client());
        }

        #[tokio::test(flavor = "multi_thread")]
        async fn the_log_is_bounded_in_bytes_and_longer_for_a_member_that_lags() {
            let mut group = Group::made(2);
            let (leader, _, disk) = on_disk(&mut group, u64::MAX / 4).await;
            churn(&leader, 24).await;
            until(async || disk.used() < 12 * MIB).await;
            leader.raft().add_learner(2, raft::BasicNode::default(), false).await.unwrap();
            churn(&leader, 24).await;
            until(async || disk.used() < 24 * MIB).await;
            assert!(disk.used() > 16 * MIB, "{}", disk.used());
            write(std::slice::from_ref(&leader), "last").await;
            let (_learner, rows) = group.connect(2).await;
            until(async || group.dirs[1].health().is_ready()).await;
            assert_eq!(rows.all(), ["last"]);
        }

        #[tokio::test(flavor = "multi_thread")]
        async fn many_small_entries_cause_no_snapshot() {
            let group = Group::made(1);
            let (manager, _) = group.found().await;
            well(&group.dirs).await;
            let covered =
                async || manager.raft().get_snapshot().await.unwrap().map(|it| it.meta.last_log_id);
            let before = covered().await;
            // openraft's default asks for a snapshot after 5,000.
            for _ in 0..30 {
                let writes = (0..200).map(|_| manager.write(scratch(1)));
                futures_util::future::try_join_all(writes)
                    .await
                    .unwrap()
                    .into_iter()
                    .for_each(|it| drop(it.unwrap()));
            }
            assert_eq!(covered().await, before);
        }

        #[tokio::test(flavor = "multi_thread")]
        async fn an_idle_leader_replaces_its_log_by_a_snapshot_after_a_rejoin_has_raised_the_term()
        {
            let group = Group::made(1);
            let (manager, _) = group.found().await;
            well(&group.dirs).await;
            let (vote, entries) = (raft::Vote::new_committed(1_000_100, 2), Vec::new());
            let raised = raft::raft::AppendEntriesRequest {
                vote,
                prev_log_id: None,
                entries,
                leader_commit: None,
            };
            let _ = manager.raft().append_entries(raised).await.unwrap();
            let waiting = manager.raft().wait(Some(Duration::from_secs(120)));
            let purged = waiting
                .metrics(|it| it.purged.is_some_and(|id| id.leader_id.term > 1_000_100), "a purge");
            purged.await.unwrap();
        }

        #[tokio::test(flavor = "multi_thread")]
        async fn a_disk_below_the_bound_never_fills_also_while_a_member_lags() {
            let mut group = Group::made(2);
            let (leader, _, disk) = on_disk(&mut group, 12 * MIB).await;
            leader.raft().add_learner(2, raft::BasicNode::default(), false).await.unwrap();
            churn(&leader, 30).await;
            assert_eq!(disk.0.refused.load(SeqCst), 0);
            assert!(group.alerts.try_recv().is_err());
        }

        #[tokio::test(flavor = "multi_thread")]
        async fn a_follower_with_a_small_disk_and_a_slow_snapshot_keeps_up() {
            let mut group = Group::made(2);
            let small = Disk::of(&group.disks[1], 12 * MIB);
            group.dirs[1] = small.dir(2, drop);
            let ((leader, _), (_learner, rows)) = (group.found().await, group.connect(2).await);
            leader.raft().add_learner(2, raft::BasicNode::default(), true).await.unwrap();
            rows.holds_saves.store(true, SeqCst);
            churn(&leader, 14).await;
            tokio::time::sleep(Duration::from_secs(1)).await;
            rows.holds_saves.store(false, SeqCst);
            write(std::slice::from_ref(&leader), "last").await;
            until(async || rows.all() == ["last"]).await;
            assert_eq!(small.0.refused.load(SeqCst), 0);
        }

        #[tokio::test(flavor = "multi_thread")]
        async fn a_write_does_not_wait_for_space_that_a_purge_can_free() {
            let mut group = Group::made(1);
            let (manager, _, disk) = on_disk(&mut group, u64::MAX / 4).await;
            // The log is kept for it.
            manager.raft().add_learner(2, raft::BasicNode::default(), false).await.unwrap();
            churn(&manager, 14).await;
            let snapshot = async || manager.raft().get_snapshot().await.unwrap();
            until(async || {
                snapshot().await.is_some_and(|it| it.meta.last_log_id.unwrap().index > 32)
            })
            .await;
            // Another program takes all the rest, for good.
            disk.0.size.store(disk.used(), SeqCst);
            let written = manager.raft().client_write(scratch(3 << 20));
            tokio::time::timeout(Duration::from_secs(60), written).await.unwrap().unwrap();
            churn(&manager, 8).await;
            assert!(disk.0.refused.load(SeqCst) > 0);
        }

        #[tokio::test(flavor = "multi_thread")]
        async fn a_snapshot_that_does_not_fit_waits_for_room_while_the_writes_continue() {
            let mut group = Group::made(1);
            let (manager, _, disk) = on_disk(&mut group, u64::MAX / 4).await;
            write_kib(std::slice::from_ref(&manager), 3 << 10, 512).await;
            let has_snapshot = async || manager.raft().get_snapshot().await.unwrap().is_some();
            disk.0.size.store(disk.used() + 5 * MIB / 2, SeqCst);
            until(async || disk.0.refused.load(SeqCst) > 0).await;
            write(std::slice::from_ref(&manager), "meanwhile").await;
            tokio::time::sleep(Duration::from_secs(2)).await;
            assert!(disk.0.refused.load(SeqCst) < 8 && !has_snapshot().await);
            disk.0.size.fetch_add(4 * MIB, SeqCst);
            // Well before the minute for which it was put off.
            tokio::time::timeout(Duration::from_secs(40), until(has_snapshot)).await.unwrap();
        }

        #[tokio::test(flavor = "multi_thread")]
        async fn a_joiner_outlasts_a_shortage_that_meets_its_snapshot() {
            for of_space in [true, false] {
                let mut group = Group::made(2);
                let disk = Disk::of(&group.disks[1], u64::MAX / 4);
                group.dirs[1] = disk.dir(2, drop);
                let ((leader, _), (_joiner, rows)) = (group.found().await, group.connect(2).await);
                write(std::slice::from_ref(&leader), "row").await;
                change_unlock_key(&leader, &UnlockKey::generate().unwrap()).await;
                until(async || leader.duties().await.unwrap().is_empty()).await;
                run_short(&disk, of_space, true);
                leader.raft().add_learner(2, raft::BasicNode::default(), false).await.unwrap();
                tokio::time::sleep(Duration::from_millis(1500)).await;
                assert!(!group.dirs[1].health().needs_restart(), "{}", group.dirs[1].health());
                run_short(&disk, of_space, false);
                until(async || rows.all() == ["row"]).await;
            }
        }

        fn run_short(disk: &Disk, of_space: bool, is_short: bool) {
            disk.0.size.store(if is_short && of_space { 0 } else { u64::MAX / 4 }, SeqCst);
            disk.0.lacks_descriptors.store(is_short && !of_space, SeqCst);
        }

        /// Writes rows until one needs a new segment.
        fn write_rows(manager: Manager) -> tokio::task::JoinHandle<bool> {
            tokio::spawn(async move {
                for n in 0..4 {
                    let written = manager.write(add(&n.to_string().repeat(600_000))).await;
                    if !written.is_ok_and(|it| it.is_ok()) {
                        return false;
                    }
                }
                true
            })
        }

        #[tokio::test(flavor = "multi_thread")]
        async fn a_shortage_is_waited_out_with_an_alert_and_no_write_comes_twice() {
            for of_space in [true, false] {
                let mut group = Group::made(1);
                let (manager, rows, disk) = on_disk(&mut group, u64::MAX / 4).await;
                run_short(&disk, of_space, true);
                let written = write_rows(manager);
                assert_eq!(with(&group.dirs[0], "shortage").await, (false, false));
                let alert = group.alerts.recv_timeout(Duration::from_secs(60));
                assert!(matches!(alert, Ok(Alert::Shortage(_))), "{alert:?}");
                run_short(&disk, of_space, false);
                assert!(written.await.unwrap());
                well(&group.dirs).await;
                assert_eq!(String::from_iter(rows.all().iter().map(|row| &row[..1])), "0123");
            }
        }

        #[tokio::test(flavor = "multi_thread")]
        async fn a_stop_or_a_drop_ends_the_wait_and_frees_the_files() {
            for is_dropped in [false, true] {
                let mut group = Group::made(1);
                let (manager, _, disk) = on_disk(&mut group, u64::MAX / 4).await;
                run_short(&disk, true, true);
                let written = write_rows(manager);
                with(&group.dirs[0], "shortage").await;
                written.abort();
                let _ = written.await;
                let manager = group.network.0.lock().unwrap().remove(&1).unwrap();
                if is_dropped {
                    drop(manager);
                } else {
                    // It has no room for the audit file's position.
                    let _ = tokio::time::timeout(Duration::from_secs(60), manager.stop())
                        .await
                        .unwrap();
                }
                assert_eq!(with(&group.dirs[0], "closed").await, (false, false));
                // The wait has ended by now, or the log stays locked.
                tokio::time::sleep(Duration::from_millis(300)).await;
                run_short(&disk, true, false);
                group.connect(1).await;
                well(&group.dirs).await;
            }
        }

        #[tokio::test(flavor = "multi_thread")]
        async fn a_sync_that_finds_no_space_needs_a_restart_which_ends_the_problem() {
            let mut group = Group::made(1);
            let ((manager, _, disk), dir) =
                (on_disk(&mut group, u64::MAX / 4).await, &group.dirs[0]);
            disk.0.fails_syncs.store(true, SeqCst);
            assert!(manager.write(add("row")).await.unwrap().is_err());
            disk.0.fails_syncs.store(false, SeqCst);
            assert_eq!(with(dir, "raft_stopped").await, (false, true));
            drop((manager, group.network.0.lock().unwrap().remove(&1)));
            assert_eq!(with(dir, "closed").await, (false, true));
            group.connect(1).await;
            assert!(!dir.health().needs_restart());
            well(&group.dirs).await;
        }
    };
}
