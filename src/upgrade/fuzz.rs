//! Feeds one input to a reader of the first release's formats.

use std::path::Path;

use super::audit::OldAudit;
use super::cluster::OldCluster;
use crate::audit_file::AuditKey;
use crate::crypto::{hkdf, hmac};
use crate::fs::SimFs;
use crate::length::wide;

/// The first byte selects the reader.
///
/// # Panics
///
/// Panics if a reader is wrong.
pub(crate) fn fuzz(data: &[u8]) {
    let Some((reader, data)) = data.split_first() else { return };
    match reader % 6 {
        0 => cluster(&[], data),
        1 => {
            let (len, rest) = data.split_first_chunk().unwrap_or((&[0; 2], &[]));
            let (state, commands) = rest.split_at(rest.len().min(u16::from_le_bytes(*len).into()));
            cluster(state, commands);
        }
        2 => audit(data),
        3 => super::store::fuzz(data),
        4 => super::fuzz_keys::fuzz(data),
        _ => super::swarm::fuzz(data),
    }
}

/// Applies commands, each after its length. A history from the empty state must convert.
fn cluster(state: &[u8], mut commands: &[u8]) {
    let mut old = OldCluster::decode(state).unwrap_or_default();
    while let [len, rest @ ..] = commands
        && let Some((command, rest)) = rest.split_at_checked((*len).into())
    {
        drop(old.apply(old.applied().saturating_add(1), command));
        commands = rest;
    }
    assert!(old.locked_with(None).is_ok() || !state.is_empty());
}

/// Authenticates the input's lines, which a fuzzer cannot. The last one stays as it is.
fn audit(data: &[u8]) {
    let derive = |label| hkdf::derive(&[1; 32], label, &[]);
    let (key, mut text, mut chain) = (derive("nodeseal/v1/audit-line"), Vec::new(), [0; 32]);
    let mut lines = data.split(|byte| *byte == b'\n');
    let (last, mut count) = (lines.next_back().unwrap_or_default(), 0_u64);
    for body in lines {
        (chain, count) = (hmac::code(&key, &[&chain, body]), count + 1);
        let mut digits = [0; 64];
        let digits = base16ct::lower::encode(&chain, &mut digits).unwrap_or_default();
        text.extend([body, b",\"chain\":\"", digits, b"\"}\n"].concat());
    }
    let mut mark = [&count.to_le_bytes()[..], &wide(text.len()).to_le_bytes(), &chain].concat();
    mark.extend(hmac::code(&derive("nodeseal/v1/audit-end"), &[&mark]));
    text.extend(last);
    let (disk, path) = (SimFs::new(), Path::new("/audit"));
    let written = disk.write_file(path, &text).and(disk.write_file(Path::new("/audit.end"), &mark));
    assert!(written.is_ok());
    let read =
        AuditKey::from_bytes(&[1; 32]).and_then(|key| OldAudit::read(&disk, path, &key, None));
    assert!(read.map_or(count > 0, |found| found.lines == count));
}

#[cfg(test)]
mod tests {
    use std::fs;

    #[test]
    fn the_readers_survive_changes_to_the_seeds() {
        let seeds =
            fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/fuzz/corpus/upgrade")).unwrap();
        let mut runs = 0;
        for seed in seeds.map(|entry| fs::read(entry.unwrap().path()).unwrap()) {
            for at in (0..seed.len()).step_by(seed.len() / 60 + 1) {
                let mut changed = seed.clone();
                changed[at] ^= 1 << (at % 8);
                super::fuzz(&changed);
                super::fuzz(&seed[..at]);
                runs += 1;
            }
        }
        assert!(runs > 100);
    }
}
