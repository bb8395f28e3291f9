//! Rows in a database, on disks that run short, under the managers' own maintenance.

macro_rules! rebuilds {
    () => {
        /// Opens a node whose database is in `dir`.
        async fn with_database(group: &Group, id: u64, dir: &std::path::Path, opens: Opens) -> (Manager, Rows) {
            let (node, keyring) = group.keyring(id).await;
            let (kind, keys) = (if id == 2 { Kind::Sqlite } else { Kind::Redb }, keyring.row_keys(Some(DATABASE.as_ref())));
            let mut rows = Rows::in_database(Database::open(kind, &dir.join(id.to_string()), keys));
            rows.opens = opens;
            let (config, network) = (adapter::config().into(), group.network.clone());
            let manager = Manager::open_with(id, config, network, node, keyring, rows.clone()).await.unwrap();
            group.network.0.lock().unwrap().insert(id, manager.clone());
            (manager, rows)
        }

        /// Opens each node on a disk with a size, and with a database in `dir`.
        async fn with_databases(group: &mut Group, dir: &std::path::Path) -> Vec<(Manager, Rows, Disk)> {
            let mut nodes = Vec::new();
            for (id, at) in (1..).zip(0..group.dirs.len()) {
                let (disk, alerts) = (Disk::of(&group.disks[at], u64::MAX / 4), group.sender.clone());
                group.dirs[at] = disk.dir(id, move |alert| drop(alerts.send(alert)));
                let (manager, rows) = with_database(group, id, dir, Opens::InSave).await;
                nodes.push((manager, rows, disk));
            }
            nodes[0].0.initialize_all((1..).take(nodes.len())).await;
            well(&group.dirs).await;
            nodes
        }

        #[tokio::test(flavor = "multi_thread")]
        async fn three_nearly_full_disks_put_the_rebuild_off_and_keep_serving() {
            let (mut group, dir) = (Group::made(3), tempfile::tempdir().unwrap());
            let nodes = with_databases(&mut group, dir.path()).await;
            let all = Vec::from_iter(nodes.iter().map(|it| it.0.clone()));
            let loads = || Vec::from_iter(nodes.iter().map(|it| it.1.database.as_ref().unwrap().loads.load(SeqCst)));
            write_kib(&all, 1536, 256).await;
            for (manager, _, disk) in &nodes {
                manager.sync().await.unwrap();
                // Room for a snapshot and its spare, but not for a second database.
                disk.0.size.store(disk.used() + 6 * MIB, SeqCst);
            }
            let leak = KeyIntent::leak(&UnlockKey::generate().unwrap());
            until(async || all[0].change_keys("alice", &leak).await.is_ok()).await;
            for manager in &all {
                let names_space = |it: &Duty| matches!(it, Duty::MakeRoom(bytes, _) if (6 * MIB..9 * MIB).contains(bytes));
                until(async || manager.duties().await.unwrap().iter().any(names_space)).await;
            }
            write(&all, "meanwhile").await;
            assert!(group.dirs.iter().all(|it| !it.health().needs_restart()));
            assert_eq!(loads(), [0, 0, 0]);

            // The others wait for the last node.
            for (left, (manager, _, disk)) in (0..3).rev().zip(&nodes) {
                disk.0.size.store(u64::MAX / 4, SeqCst);
                manager.sync().await.unwrap();
                until(async || {
                    let duties = all[0].duties().await.unwrap();
                    let awaits = |it: &Duty| matches!(it, Duty::AwaitActions(nodes) if nodes.len() == left);
                    if left > 0 { duties.iter().any(awaits) } else { duties == [Duty::ChangeUnlockKey] }
                })
                .await;
            }
            assert_eq!(loads(), [1, 1, 1]);
            assert!(nodes.iter().all(|it| it.1.all().ends_with(&["meanwhile".to_owned()])));
        }

        #[tokio::test(flavor = "multi_thread")]
        async fn a_call_that_a_rebuild_outlasts_does_not_blame_the_leader() {
            let (mut group, dir) = (Group::made(1), tempfile::tempdir().unwrap());
            let nodes = with_databases(&mut group, dir.path()).await;
            let (manager, database) = (&nodes[0].0, nodes[0].1.database.as_ref().unwrap());
            write(std::slice::from_ref(manager), "row").await;
            database.holds_loads.store(true, SeqCst);
            let leak = KeyIntent::leak(&UnlockKey::generate().unwrap());
            let meanwhile = async {
                until(async || database.loads.load(SeqCst) == 1).await;
                let late = manager.clone().with_deadline(Duration::from_millis(100)).change_keys("alice", &leak).await;
                let synced = manager.clone().with_deadline(Duration::from_millis(100)).sync().await;
                database.holds_loads.store(false, SeqCst);
                assert!(matches!(synced, Err(ManagerError::OutcomeUnknown)), "{synced:?}");
                late
            };
            let (changed, late) = tokio::join!(manager.change_keys("alice", &leak), meanwhile);
            assert!(matches!(&late, Err(ManagerError::Failed(it)) if it.kind() == io::ErrorKind::TimedOut), "{late:?}");
            changed.unwrap();
        }

        #[tokio::test(flavor = "multi_thread")]
        async fn a_first_row_waits_for_a_key_file_that_lags_behind_a_leak() {
            let (mut group, dir) = (Group::made(1), tempfile::tempdir().unwrap());
            let nodes = with_databases(&mut group, dir.path()).await;
            let (manager, rows, disk) = &nodes[0];
            disk.0.refuses_key_file.store(true, SeqCst);
            let version = manager.view().lock_record().unwrap().version() + 1;
            let record = LockRecord::locked(version, &UnlockKey::generate().unwrap()).with_leak();
            manager.propose("alice", Request::set_lock(record)).await.unwrap();
            let freed = async {
                with(&group.dirs[0], "shortage").await;
                disk.0.refuses_key_file.store(false, SeqCst);
            };
            tokio::join!(write(std::slice::from_ref(manager), "first"), freed);
            assert!(!manager.keyring().status().rows_exposed && rows.all() == ["first"]);
        }

        #[tokio::test(flavor = "multi_thread")]
        async fn a_key_file_without_space_seals_under_the_last_key_with_an_alert() {
            let (mut group, dir) = (Group::made(1), tempfile::tempdir().unwrap());
            let nodes = with_databases(&mut group, dir.path()).await;
            let (manager, rows, disk) = &nodes[0];
            let (all, database) = (std::slice::from_ref(manager), rows.database.as_ref().unwrap());
            write(all, "first").await;
            _ = manager.keyring().rotate_dek(Reason::Requested).unwrap();
            manager.maintain().await.unwrap();
            disk.0.refuses_key_file.store(true, SeqCst);
            write(all, "second").await;
            assert_eq!(with(&group.dirs[0], "old_row_key").await, (true, false));
            until(async || group.alerts.try_iter().any(|it| matches!(it, Alert::OldRowKey(_)))).await;
            disk.0.refuses_key_file.store(false, SeqCst);
            until(async || manager.sync().await.is_ok() && group.dirs[0].health().to_string() == "ok").await;
            write(all, "third").await;
            let keys = Vec::from_iter(database.sealed().unwrap().iter().map(|row| row[1..9].to_vec()));
            assert!(keys[0] == keys[1] && keys[1] != keys[2]);

            // A key file that cannot follow a leak still takes the leaked key for clean.
            disk.0.refuses_key_file.store(true, SeqCst);
            let version = manager.view().lock_record().unwrap().version() + 1;
            let record = LockRecord::locked(version, &UnlockKey::generate().unwrap()).with_leak();
            manager.propose("alice", Request::set_lock(record)).await.unwrap();
            let freed = async {
                with(&group.dirs[0], "shortage").await;
                assert_eq!(database.sealed().unwrap().len(), 3);
                disk.0.refuses_key_file.store(false, SeqCst);
            };
            tokio::join!(write(all, "fourth"), freed);
            assert!(!keys.contains(&database.sealed().unwrap()[3][1..9].to_vec()));
        }
    };
}
