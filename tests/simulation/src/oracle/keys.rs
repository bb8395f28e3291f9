//! The rules for the moment at which no node lists a pending action.

use std::sync::Arc;

use node::Id;
use nodeseal::NodeDir;
use nodeseal::fs::SimFs;
use nodeseal::keyring::Location;

use crate::cluster::Running;
use crate::database::SealedRow;
use crate::disk::is_among_keys;
use crate::life::{identity, path};
use crate::operator::safe::Key;
use crate::report::count;

/// A shorter file among the keys is a lock or a hash.
const LEAST_KEY_FILE: usize = 100;

/// Checks the node's disk as a power cut at this moment would leave it.
pub fn check_disk(node: &Running, valid: &[Key], void: &[Key]) {
    let id = node.id;
    for key in valid {
        ensure!(unlocks(id, node.disk.durable_image(), key), Keys, "the {key} does not open m{id}");
    }
    let image = node.disk.durable_image();
    for key in void {
        ensure!(!opens_any_file(id, &image, key), Keys, "an old {key} opens a file of m{id}");
    }
}

fn unlocks(id: Id, fs: SimFs, key: &Key) -> bool {
    let dir = NodeDir::new(Location::on(Arc::new(fs), path(id)), identity(id), drop);
    dir.unlock(Some(key.way()), || true).is_ok()
}

/// Tries each file among the keys in the place of all of them, as a thief could.
fn opens_any_file(id: Id, image: &SimFs, key: &Key) -> bool {
    let paths = image.paths().into_iter().filter(|path| is_among_keys(path));
    let files = paths.filter_map(|path| Some((image.read_file(&path)?, path)));
    let files = Vec::from_iter(files.filter(|(bytes, _)| bytes.len() >= LEAST_KEY_FILE));
    files.iter().any(|(bytes, _)| {
        let fs = SimFs::new();
        for (_, path) in &files {
            fs.write_file(path, bytes).expect("a new disk has no faults");
        }
        unlocks(id, fs, key)
    })
}

pub async fn check_leaked_row(node: &Running, row: SealedRow) {
    let database = node.database.clone();
    let opens = node.process.block(move || database.opens(&row)).await;
    ensure!(opens != Some(true), Keys, "m{} still opens a row from before a leak", node.id);
    count("leaked rows refused");
}
