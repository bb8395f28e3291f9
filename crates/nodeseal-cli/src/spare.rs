//! Reports on the spare of a key file. They need no key, so they come before any refusal.

use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::sync::{Arc, Once};

use nodeseal::fs::RealFs;
use nodeseal::keyring::{KeyFileInspection, Location};
use nodeseal::secret::SecretKey;
use nodeseal::{Error, Keyring};
use zeroize::Zeroizing;

/// Keeps the path as it was typed, for messages.
pub(crate) fn at(dir: &Path) -> Location {
    Location::on(Arc::new(RealFs::default()), dir)
}

/// Warns if the spare in `dir` is damaged, or is not a copy of the key file.
pub(crate) fn report(dir: &Path) {
    // A command may open the key file many times while it waits for another.
    static REPORTED: Once = Once::new();
    REPORTED.call_once(|| finding(dir).into_iter().for_each(|text| tell!("{text}")));
}

fn finding(dir: &Path) -> Option<String> {
    let (file, spare) = (dir.join("node.keys"), dir.join("node.keys.spare"));
    let (name, restore) = (spare.display(), format!("run `keys restore --dir {}`", dir.display()));
    let before = match KeyFileInspection::read(&spare) {
        Ok(_) => digest(&spare),
        Err(Error::Missing(_)) => return None,
        Err(Error::Corrupted { .. } | Error::Unsupported { .. })
            if KeyFileInspection::read(&file).is_ok() =>
        {
            return Some(format!(
                "{name} is damaged, and a change heals it from the key file: check the disk"
            ));
        }
        Err(error) => {
            return spare
                .exists()
                .then(|| format!("the spare of the key file cannot be used: {error}"));
        }
    };
    let is_as_before = |path| match (digest(path), &before) {
        (Some(now), Some(before)) => now.ct_eq(before),
        (now, before) => now.is_none() && before.is_none(),
    };
    // A writer removes the spare before it replaces the key file.
    if is_as_before(&file) || !is_as_before(&spare) {
        return None;
    }
    let [owner, spares_owner] =
        [&file, &spare].map(|it| KeyFileInspection::read(it).ok().map(|it| it.identity));
    Some(if Keyring::newer_spare(at(dir)).is_some() && (owner.is_none() || owner == spares_owner) {
        format!(
            "node.keys is missing or older than {name}: unless that is on purpose, move any \
             node.keys away, keep it, and {restore}"
        )
    } else if KeyFileInspection::read(&file).is_err() && Keyring::inspect(at(dir)).is_ok() {
        format!(
            "{} is damaged, and a change heals it from {name}, which is intact: check the disk",
            file.display()
        )
    } else {
        format!(
            "{name} is intact, and differs from node.keys: compare them with `keys inspect` and, if \
             the spare is the right one, move node.keys away, keep it, and {restore}"
        )
    })
}

/// Returns the SHA-256 of an intact key file, which holds its key unless it is locked.
fn digest(path: &Path) -> Option<SecretKey> {
    let mut bytes = Zeroizing::new(vec![0; KeyFileInspection::read(path).ok()?.file_bytes]);
    File::open(path).and_then(|mut file| file.read_exact(&mut bytes)).ok()?;
    Some(SecretKey::init(|digest| *digest = nodeseal::hazmat::sha256(&bytes)))
}
