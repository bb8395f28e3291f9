//! Nodes on real disks that are small, or full for a moment.

use std::fs::File;
use std::process::Command;
use std::sync::atomic::Ordering::SeqCst;
use std::{io, thread};

use nodeseal_testkit::tmpfs::Tmpfs;

use crate::caller::Request;
use crate::cluster::{Cluster, http};
use crate::until;

impl Cluster {
    /// Moves each node to a tmpfs of its own.
    fn shrink_disks(&mut self, mebibytes: u64) -> [Tmpfs; 3] {
        [1, 2, 3].map(|id| {
            let disk = Tmpfs::with_size(mebibytes);
            let (from, to) = (self.path(&format!("machines/{id}")), disk.path().join("node"));
            self.kill(id);
            assert!(Command::new("cp").arg("-a").args([&from, &to]).status().unwrap().success());
            self.moved.insert(id, to.display().to_string());
            self.start(id);
            disk
        })
    }

    /// Writes ten values of 60 KB again and again, each from a client of its own.
    fn overwrite(&self, times: usize) {
        let value = "x".repeat(60_000);
        let client = |name: String| {
            let mut to = self.client.connect(self.leader()).unwrap();
            for _ in 0..times / 10 {
                until(|| {
                    let is_written = matches!(to.ask(&Request::Put(&name, &value)), Ok(Some(_)));
                    if !is_written {
                        to = self.client.connect(self.leader()).unwrap();
                    }
                    is_written
                });
            }
        };
        thread::scope(|scope| {
            for name in 0..10 {
                scope.spawn(move || client(name.to_string()));
            }
        });
    }
}

#[test]
#[ignore = "needs root, for a tmpfs"]
fn overwritten_values_never_fill_a_disk_of_100_mib_also_while_a_member_lags() {
    // The disks are unmounted after the nodes have ended.
    let (_disks, mut cluster);
    cluster = Cluster::of(3);
    _disks = cluster.shrink_disks(100);
    cluster.overwrite(2000);
    let [_, _, slow] = cluster.by_role();
    cluster.links[&slow].mbits.store(2, SeqCst);
    cluster.overwrite(2000);
    cluster.links[&slow].mbits.store(0, SeqCst);
    for id in 1..=3 {
        let log = String::from_utf8(cluster.read(&format!("machines/{id}.log"))).unwrap();
        assert!(!log.contains("alert"), "{log}");
    }
    cluster.verify();
}

#[test]
#[ignore = "needs root, for a tmpfs"]
fn the_cluster_continues_by_itself_after_all_disks_were_full() {
    let (disks, mut cluster);
    cluster = Cluster::of(3);
    disks = cluster.shrink_disks(100);
    let (leader, fillers) = (cluster.leader(), disks.each_ref().map(|it| it.path().join("filler")));
    for path in &fillers {
        io::copy(&mut io::repeat(1), &mut File::create(path).unwrap()).unwrap_err();
    }
    thread::scope(|scope| {
        scope.spawn(|| cluster.overwrite(2000));
        let probe = |path| http(&cluster.probes(leader), path).unwrap();
        until(|| probe("/metrics").1.contains("{kind=\"shortage\"} 1\n"));
        let codes = ["/ready", "/live"].map(|path| probe(path).0);
        fillers.iter().for_each(|path| std::fs::remove_file(path).unwrap());
        assert_eq!(codes, [503, 200]);
    });
    cluster.verify();
}
