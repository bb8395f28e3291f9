//! Restarts within one process.

macro_rules! restarts {
    () => {
        async fn start_in(
            dir: &str,
            network: &Network,
            disk: &SimFs,
            id: u64,
            rows: Rows,
        ) -> Manager {
            let store = nodeseal_testkit::open_in(Arc::new(disk.clone()), dir.as_ref(), 1 << 20).1;
            let config = raft::Config {
                election_timeout_min: 600,
                election_timeout_max: 1200,
                ..raft::Config::default()
            };
            let config = Arc::new(config.validate().unwrap());
            network.unmaintained(id, config, store, rows).await.unwrap()
        }

        async fn lead(manager: &Manager) {
            let alone = BTreeMap::from([(1, raft::BasicNode::default())]);
            manager.raft().initialize(alone).await.unwrap();
            manager.sync().await.unwrap();
        }

        /// Opening the files blocks the runtime's only thread.
        #[tokio::test]
        async fn a_leader_starts_right_after_its_stop() {
            restart_leader(async |manager| manager.stop().await.unwrap()).await;
        }

        #[tokio::test(flavor = "multi_thread")]
        async fn a_leader_starts_right_after_a_bare_shutdown() {
            restart_leader(async |manager| manager.raft().shutdown().await.unwrap()).await;
        }

        /// Its learner is frozen, so a task of openraft is amid a call when it stops.
        async fn restart_leader(stop: impl AsyncFn(Manager)) {
            let (network, disk) = (Network::new(0), SimFs::new());
            let frozen =
                tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            let learner = std::thread::scope(|scope| {
                let start =
                    || frozen.block_on(start_in("/", &network, &SimFs::new(), 2, Rows::default()));
                scope.spawn(start).join().unwrap()
            });
            network.0.lock().unwrap().insert(2, learner);
            // The wait for a lock cannot tell one path on two simulated disks apart.
            let dir = format!("/{:?}", std::thread::current().id());
            nodeseal::fs::Fs::create_dir(&disk, dir.as_ref()).unwrap();
            let mut manager = start_in(&dir, &network, &disk, 1, Rows::default()).await;
            lead(&manager).await;
            manager.raft().add_learner(2, raft::BasicNode::default(), false).await.unwrap();
            for count in 1..=4 {
                manager.sync().await.unwrap();
                manager.raft().client_write(add("row")).await.unwrap();
                stop(manager).await;
                let rows = Rows::default();
                manager = start_in(&dir, &network, &disk, 1, rows.clone()).await;
                assert_eq!(rows.all().len(), count);
            }
            frozen.shutdown_background();
        }
    };
}
