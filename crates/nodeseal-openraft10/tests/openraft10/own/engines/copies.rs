//! A program whose `save` copies its sealed rows.

macro_rules! copies {
    () => {
        /// Returns the rows that a restore on another node finds in node 1's backup.
        fn restored(group: &Group) -> Vec<String> {
            let backup = crate::own::restore::open(&group.disks[0].after_kill(), &group.key);
            let home =
                |protector| (crate::own::create(&SimFs::new(), 9, protector), Rows::default());
            group.network.restore(backup, None, 9, &home).unwrap().1.all()
        }

        /// Returns the leader, and a learner with its rows, which are still sealed for the leader.
        async fn join_from_copied_rows(
            group: &Group,
            dir: &std::path::Path,
        ) -> (Manager, Manager, Rows) {
            let (leader, _) = with_database(group, 1, dir, Opens::Never).await;
            leader.initialize_all(1..=1).await;
            // A start would replace a snapshot without the cluster's keys.
            leader.maintain().await.unwrap();
            write_kib(std::slice::from_ref(&leader), 4, 1).await;
            let (joiner, rows) = with_database(group, 2, dir, Opens::Never).await;
            leader.raft().trigger().snapshot().await.unwrap();
            let built = leader
                .raft()
                .wait(None)
                .metrics(|it| it.snapshot.is_some(), "built")
                .await
                .unwrap();
            leader.raft().trigger().purge_log(built.snapshot.unwrap().index).await.unwrap();
            leader.raft().wait(None).metrics(|it| it.purged.is_some(), "purged").await.unwrap();
            leader.raft().add_learner(2, raft::BasicNode::default(), true).await.unwrap();
            joiner.sync().await.unwrap();
            (leader, joiner, rows)
        }

        #[tokio::test(flavor = "multi_thread")]
        async fn copied_rows_are_a_problem_and_fail_backups_until_the_program_opens_them() {
            let (mut group, dir) = (Group::made(1), tempfile::tempdir().unwrap());
            let (mut manager, mut rows) = with_database(&group, 1, dir.path(), Opens::Never).await;
            manager.initialize_all(1..=1).await;
            write_kib(std::slice::from_ref(&manager), 4, 1).await;
            // Without a snapshot, the log has every row.
            manager.backup(BACKUP).await.unwrap();
            let (written, good) = (rows.all(), group.disks[0].read_file(BACKUP.as_ref()));
            assert_eq!(restored(&group), written);
            group.key = UnlockKey::generate().unwrap();
            change_unlock_key(&manager, &group.key).await;
            until(async || manager.duties().await.unwrap().is_empty()).await;
            for opens in [Opens::Never, Opens::InSave] {
                assert!(matches!(manager.backup(BACKUP).await, Err(ManagerError::Failed(_))));
                assert_eq!(group.disks[0].read_file(BACKUP.as_ref()), good);
                until(async || with(&group.dirs[0], "rows_unopened").await == (true, false)).await;
                until(async || {
                    group.alerts.try_iter().any(|it| matches!(it, nodeseal::Alert::RowsUnopened))
                })
                .await;
                manager.backup_alone("/rescue").await.unwrap();
                drop(manager);
                group.stop(1).await;
                rows.database.unwrap().close();
                (manager, rows) = with_database(&group, 1, dir.path(), opens).await;
            }
            manager.backup(BACKUP).await.unwrap();
            assert_eq!(restored(&group), written);
            well(&group.dirs).await;
            let saves = rows.saves.load(SeqCst);
            manager.backup(BACKUP).await.unwrap();
            assert_eq!(rows.saves.load(SeqCst), saves);
        }

        #[tokio::test(flavor = "multi_thread")]
        async fn a_joiner_that_has_saved_nothing_yet_writes_no_backup_with_or_without_room_to_try()
        {
            let (mut group, dir) = (Group::made(2), tempfile::tempdir().unwrap());
            let disk = Disk::of(&group.disks[1], u64::MAX / 4);
            group.dirs[1] = disk.dir(2, drop);
            let (leader, joiner, rows) = join_from_copied_rows(&group, dir.path()).await;
            write(std::slice::from_ref(&leader), "row").await;
            joiner.sync().await.unwrap();
            assert_eq!(
                (rows.saves.load(SeqCst), rows.database.unwrap().loads.load(SeqCst)),
                (0, 1)
            );
            for (has_room, kind) in
                [(false, io::ErrorKind::StorageFull), (true, io::ErrorKind::InvalidData)]
            {
                disk.0.refuses_snapshots.store(!has_room, SeqCst);
                // More free space ends the pause after a snapshot that did not fit.
                tokio::time::sleep(Duration::from_secs(has_room.into())).await;
                disk.0.size.fetch_add(99 * MIB, SeqCst);
                until(async || match joiner.backup(BACKUP).await {
                    Err(ManagerError::Failed(error)) => error.kind() == kind,
                    other => panic!("{other:?}"),
                })
                .await;
            }
        }

        #[tokio::test(flavor = "multi_thread")]
        async fn a_joiner_with_another_nodes_rows_writes_no_backup_once_the_program_opens_them() {
            let (group, dir) = (Group::made(2), tempfile::tempdir().unwrap());
            let (_leader, joiner, rows) = join_from_copied_rows(&group, dir.path()).await;
            drop(joiner);
            group.stop(2).await;
            rows.database.unwrap().close();
            let (joiner, _) = with_database(&group, 2, dir.path(), Opens::InSave).await;
            assert!(matches!(joiner.backup(BACKUP).await, Err(ManagerError::Failed(_))));
            assert!(group.disks[1].read_file(BACKUP.as_ref()).is_none());
        }

        #[tokio::test(flavor = "multi_thread")]
        async fn a_program_that_opens_its_rows_on_other_threads_says_so_and_has_backups() {
            let (mut group, dir) = (Group::made(1), tempfile::tempdir().unwrap());
            let (manager, rows) =
                with_database(&group, 1, dir.path(), Opens::OnAnotherThread).await;
            rows.database.as_ref().unwrap().keys.trust_save();
            manager.initialize_all(1..=1).await;
            write_kib(std::slice::from_ref(&manager), 4, 1).await;
            group.key = UnlockKey::generate().unwrap();
            change_unlock_key(&manager, &group.key).await;
            until(async || manager.duties().await.unwrap().is_empty()).await;
            manager.backup(BACKUP).await.unwrap();
            assert_eq!(restored(&group), rows.all());
            well(&group.dirs).await;
        }
    };
}
