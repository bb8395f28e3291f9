//! Opens what builds with other kernels wrote.
//!
//! `.ci/full rustcrypto` runs this in turn with and without our kernels, on one directory in `NODESEAL_EXCHANGE`.
//! Otherwise a build reads only its own files.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::path::{Path, PathBuf};

use nodeseal::seal::{Era, LogId};
use nodeseal::store::{Change, Options};
use nodeseal::{DataKeys, Identity, Keyring, Protector, Store, UnlockKey, hazmat};

const LENGTHS: [usize; 6] = [0, 64, 300, 1100, 3000, 70_000];

fn text(len: usize) -> Vec<u8> {
    (0..251).cycle().take(len).collect()
}

fn me() -> Identity {
    Identity::new("prod", "m1").unwrap()
}

fn write(dir: &Path) {
    fs::create_dir(dir).unwrap();
    let put = |name: &str, bytes: &[u8]| {
        File::create(dir.join(name)).unwrap().write_all(bytes).unwrap();
    };
    let key = UnlockKey::generate().unwrap();
    put("unlock-key", key.to_text().as_bytes());

    let keyring =
        Keyring::create(dir.join("keys"), &me(), Protector::unlock_key(&key), &[]).unwrap();
    let store = Store::create(dir.join("log"), &keyring, Options::new("raft")).unwrap();
    let mut change = Change::new();
    for (index, len) in (1..).zip(LENGTHS) {
        let id = LogId::new(index, Era::term(1));
        change.push(id, |out| out.extend_from_slice(&text(len))).unwrap();
    }
    store.apply(change).unwrap();
    let app = keyring.keyspace("app").unwrap();
    let file = File::create(dir.join("stream")).unwrap();
    let mut stream = app.streams().create("stream", file).unwrap();
    stream.write_all(&text(70_000)).unwrap();
    stream.finish(LogId::START, b"").unwrap().1.durable();

    let stored = DataKeys::create("prod", &["rows"], &key).unwrap();
    let keys = DataKeys::unlock(&stored, "prod", &key).unwrap();
    put("data-keys", &stored);
    for len in LENGTHS {
        put(&format!("value-{len}"), &keys.seal("rows", "row", &text(len)).unwrap());
        let cell = app.cells().seal("cells", b"row", &text(len)).unwrap();
        put(&format!("cell-{len}"), cell.bytes());
        cell.durable();
    }
}

fn read(dir: &Path) {
    let get = |name: &str| fs::read(dir.join(name)).unwrap();
    let key = UnlockKey::from_text(str::from_utf8(&get("unlock-key")).unwrap()).unwrap();
    let keyring = Keyring::unlock(dir.join("keys"), &me(), &key).unwrap();
    let store = Store::open(dir.join("log"), &keyring, Options::new("raft")).unwrap();
    let keys = DataKeys::unlock(&get("data-keys"), "prod", &key).unwrap();
    let app = keyring.keyspace("app").unwrap();
    for (index, len) in (1..).zip(LENGTHS) {
        let entry = store.entry(index).unwrap().unwrap().1;
        let value = keys.open("rows", "row", &get(&format!("value-{len}"))).unwrap();
        let cell = app.cells().open("cells", b"row", &get(&format!("cell-{len}"))).unwrap();
        assert!([entry, value, cell].iter().all(|it| it.expose() == text(len)), "{dir:?} {len}");
    }
    let (file, mut stream) = (File::open(dir.join("stream")).unwrap(), Vec::new());
    app.streams().open("stream", file).unwrap().read_to_end(&mut stream).unwrap();
    assert!(stream == text(70_000), "{dir:?}");
}

#[test]
fn every_build_opens_what_the_others_wrote() {
    let temp = tempfile::tempdir().unwrap();
    let shared = std::env::var_os("NODESEAL_EXCHANGE").map_or(temp.path().into(), PathBuf::from);
    let own = shared.join(hazmat::kernel());
    if !own.exists() {
        write(&own);
    }
    fs::read_dir(shared).unwrap().for_each(|build| read(&build.unwrap().path()));
}
