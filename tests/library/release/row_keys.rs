//! Key files with row keys, the rows that release 3a447242 sealed under them, and those that cb857bb4 saved.

use std::fs;

use nodeseal::keyring::RowKeys;
use nodeseal::secret::SecretKey;
use nodeseal::{Error, Keyring, Misuse, UnlockKey};

use super::{fixture, identity, unpack};

/// The rows from before the leak. Each is under a key of its own.
const EARLIER: [(&str, &[u8]); 3] =
    [("first", b""), ("second", b"\0\xff\n"), ("third", &[b'x'; 300])];

struct Node {
    keyring: Keyring,
    keys: RowKeys,
    dir: tempfile::TempDir,
}

impl Node {
    /// Opens the key file `name` as a node with a state machine would.
    fn open(name: &str, key: u8) -> Self {
        let dir = unpack("3a447242/row-keys/rows.tar.xz");
        let key = UnlockKey::from_key(SecretKey::init(|bytes| bytes.fill(key)));
        let path = dir.path().join(name).join("keys");
        let keyring = Keyring::unlock(path, &identity("m1"), &key).unwrap();
        keyring.manage_rows();
        Self { keys: keyring.row_keys(None), keyring, dir }
    }

    fn sealed(&self, name: &str) -> Vec<u8> {
        fs::read(self.dir.path().join(name)).unwrap()
    }

    fn read(&self, name: &str) -> nodeseal::Result<Vec<u8>> {
        self.keys.open("table", name, &self.sealed(name)).map(|value| value.expose().to_vec())
    }

    /// Seals a new row, and returns the names of the released rows that have the same key.
    fn seals_like(&self) -> Vec<&'static str> {
        let sealed = self.keys.seal("table", "later", b"value").unwrap();
        assert_eq!(self.keys.open("table", "later", &sealed).unwrap().expose(), b"value");
        let names = ["first", "second", "third", "fourth"].into_iter();
        names.filter(|name| self.sealed(name)[1..9] == sealed[1..9]).collect()
    }
}

#[test]
fn rows_open_under_every_row_key_and_the_newest_still_seals() {
    let node = Node::open("rotated", 3);
    for (name, value) in EARLIER {
        assert_eq!(node.read(name).unwrap(), value);
    }
    assert!(!node.keyring.status().rows_exposed);
    assert_eq!(node.seals_like(), ["third"]);
}

#[test]
fn leaked_row_keys_open_until_the_rebuild_but_seal_nothing() {
    let node = Node::open("leaked", 4);
    for (name, value) in EARLIER {
        assert_eq!(node.read(name).unwrap(), value);
    }
    assert!(node.keyring.status().rows_exposed);
    assert!(node.seals_like().is_empty());
}

#[test]
fn row_keys_that_were_refused_after_a_rebuild_stay_refused() {
    let node = Node::open("rebuilt", 4);
    for (name, value) in EARLIER {
        assert!(matches!(node.read(name), Err(Error::Misuse(Misuse::State(_)))), "{name}");
        let rescued = node.keys.open_leaked("table", name, &node.sealed(name)).unwrap();
        assert_eq!(rescued.expose(), value);
    }
    assert_eq!(node.read("fourth").unwrap(), b"after the leak");
    assert!(!node.keyring.status().rows_exposed);
    assert_eq!(node.seals_like(), ["fourth"]);
}

#[test]
fn saved_rows_load_under_the_keys_of_another_node() {
    let (node, mut rows) = (Node::open("rotated", 3), Vec::new());
    let saved = fs::read(fixture("cb857bb4/saved-rows.bin")).unwrap();
    let loaded = node.keys.load_rows(&mut &saved[..], |table, name, sealed| {
        let value = node.keys.open(table, name, sealed).unwrap();
        rows.push((table.to_owned(), name.to_vec(), value.expose().to_vec()));
        Ok::<_, std::io::Error>(())
    });
    loaded.unwrap();
    let expected: [(&str, &[u8], &[u8]); 4] = [
        ("jobs", b"first", b""),
        ("jobs", b"\0\xff", &[b'x'; 300]),
        ("nœuds", b"", b"\0\xff\n"),
        ("jobs", b"last", b"value"),
    ];
    assert!(rows.iter().map(|(table, name, value)| (&**table, &**name, &**value)).eq(expected));
}
