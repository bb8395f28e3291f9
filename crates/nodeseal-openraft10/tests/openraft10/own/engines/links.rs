//! Followers behind slow links, with the timeouts of `config`.

macro_rules! links {
    () => {
        async fn write_kib(all: &[Manager], kib: usize, each: usize) {
            for n in 0..kib / each {
                write(all, &format!("{n:0width$}", width = 1024).repeat(each)).await;
            }
        }

        /// A voter that was down and a joiner each lack 2 MiB.
        async fn catch_up(mbits: u64) {
            let mut group = Group::made(4);
            let joiner = group.dirs.pop().unwrap();
            let mut all = group.open_all().await;
            group.dirs.push(joiner);
            all.pop();
            group.stop(3).await;
            write_kib(&all, 2048, 8).await;
            let mut behind = Vec::new();
            for id in [3, 4] {
                group.network.2.slow_down(id, mbits);
                behind.push(group.connect(id).await.1);
            }
            until(async || {
                let leader = all[0].raft().current_leader().await.filter(|id| *id < 3);
                let Some(leader) = leader.and_then(|id| group.network.peer(id).ok()) else {
                    return false;
                };
                leader.raft().add_learner(4, raft::BasicNode::default(), false).await.is_ok()
            })
            .await;
            let has_all = |rows: &Rows| BTreeSet::from_iter(rows.all()).len() == 256;
            until(async || behind.iter().all(has_all)).await;
        }

        #[tokio::test(flavor = "multi_thread")]
        async fn followers_catch_up_at_40_mbits() {
            catch_up(40).await;
        }

        #[tokio::test(flavor = "multi_thread")]
        async fn followers_catch_up_at_4_mbits() {
            catch_up(4).await;
        }

        #[tokio::test(flavor = "multi_thread")]
        #[ignore = "slow: the snapshot takes twelve seconds"]
        async fn a_joiner_gets_a_snapshot_at_4_mbits() {
            let group = Group::made(2);
            let (leader, written) = group.found().await;
            write_kib(std::slice::from_ref(&leader), 6 << 10, 512).await;
            // A new unlock key purges the log.
            change_unlock_key(&leader, &UnlockKey::generate().unwrap()).await;
            until(async || leader.duties().await.unwrap().is_empty()).await;
            group.network.2.slow_down(2, 4);
            let (_joiner, rows) = group.connect(2).await;
            leader.raft().add_learner(2, raft::BasicNode::default(), false).await.unwrap();
            until(async || rows.all().len() == written.all().len()).await;
        }
    };
}
