//! A change of a Swarm manager's directory: everything in it passes through the memory.

use nodeseal::swarm::{Directory, KeyFile, ManagerChange};
use nodeseal::{Rekey, UnlockKey};
use nodeseal_testkit::capture::Capture;

use super::watch::wiped;

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for etcd's lock")]
fn a_directory_whose_keys_change() {
    let capture = Capture::unpack("1-autolocked");
    let (dir, old) = (capture.dir(), capture.key().unwrap());
    let text = std::fs::read(dir.join("certificates/swarm-node.key")).unwrap();
    let keys = KeyFile::parse(&text).unwrap().unlock(Some(&old)).unwrap();
    let dek = *keys.current.unwrap().expose();
    // The private scalar, in the middle of the DER.
    let tls_key = keys.tls_key.expose()[36..68].to_vec();
    let state = Directory::open(&dir, Some(&old)).and_then(|it| it.state()).unwrap();
    let secrets = state.objects.secrets.into_values();
    let payload = secrets.map(|one| one.payload).max_by_key(|payload| payload.len()).unwrap();
    let payload = payload.expose()[..64].to_vec();
    let old = *old.secret().expose();
    let new = UnlockKey::generate().unwrap();
    let watched: [(&str, &[u8]); 5] = [
        ("the old unlock key", &old),
        ("the new unlock key", new.secret().expose()),
        ("the DEK", &dek),
        ("the TLS key", &tls_key),
        ("a payload", &payload),
    ];
    wiped("another unlock key", &watched, || {
        let old = capture.key().unwrap();
        let directory = Directory::open(&*dir, Some(&old)).unwrap();
        let change = ManagerChange::RotateUnlockKey { new: &new, rekey: Rekey::NewDek };
        directory.change(change).unwrap().apply().unwrap();
    });
    wiped("autolock off, refused and done", &watched, || {
        let directory = Directory::open(&*dir, Some(&new)).unwrap();
        directory.change(ManagerChange::Lock { new: &new }).unwrap_err();
        directory.change(ManagerChange::AutolockOff).unwrap().apply().unwrap();
    });
}
