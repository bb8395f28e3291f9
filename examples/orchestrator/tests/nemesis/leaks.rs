//! A search for secrets in everything that a thief could have: disks, directories, core dumps and packets.

use std::fs::{self, File};
use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use nodeseal::UnlockKey;
use nodeseal_example_orchestrator::Result;

use super::client::MARK;
use super::world::World;

/// Searches the managers' disks, the workers' directories and all frames for payloads, unlock keys and `needles`. Also
/// fails if there is a core dump.
pub(crate) fn none(world: &World, mut needles: Vec<Vec<u8>>) -> Result<()> {
    needles.push(MARK.as_bytes().to_vec());
    for key in world.told.keys() {
        needles.push(UnlockKey::from_text(&key)?.secret().expose()[..16].to_vec());
        needles.push(key.as_bytes()[..key.len().min(30)].to_vec());
    }
    // Disks are full of zeros: what begins with one would be compared at each of them.
    for needle in &mut needles {
        needle.drain(..needle.iter().take_while(|byte| **byte == 0).count());
    }
    let _ = std::process::Command::new("sync").status();
    let base = world.base.path();
    let mut paths = Vec::new();
    files(base, &mut paths)?;
    for path in paths {
        // Whatever key was in it is another one by now.
        if path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("core")) {
            return Err("a daemon left a core dump".into());
        }
        if let Some(needle) = find(&path, &needles)? {
            return Err(
                format!("{} has {:?}", path.display(), needle.escape_ascii().to_string()).into()
            );
        }
    }
    Ok(())
}

/// Adds the files in `dir`, which include the managers' disks, but not what is mounted there.
fn files(dir: &Path, found: &mut Vec<PathBuf>) -> Result<()> {
    let device = fs::metadata(dir)?.dev();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let (path, about) = (entry.path(), entry.metadata()?);
        if about.is_dir() && about.dev() == device {
            files(&path, found)?;
        } else if about.is_file() {
            found.push(path);
        }
    }
    Ok(())
}

/// Returns the first of `needles` that a file contains.
fn find<'a>(path: &Path, needles: &'a [Vec<u8>]) -> Result<Option<&'a [u8]>> {
    let mut first = [false; 256];
    needles.iter().for_each(|needle| first[usize::from(needle[0])] = true);
    let (mut file, mut buffer, mut kept) = (File::open(path)?, vec![0; 4 << 20], 0);
    loop {
        let read = file.read(&mut buffer[kept..])?;
        let end = kept + read;
        // A match that begins in the last bytes may continue in the next part, if there is one.
        let searched = if read == 0 { end } else { end.saturating_sub(64) };
        for at in 0..searched {
            if first[usize::from(buffer[at])] {
                let found = needles.iter().find(|needle| buffer[at..end].starts_with(needle));
                if found.is_some() {
                    return Ok(found.map(Vec::as_slice));
                }
            }
        }
        if read == 0 {
            return Ok(None);
        }
        kept = end.min(64);
        buffer.copy_within(end - kept..end, 0);
    }
}
