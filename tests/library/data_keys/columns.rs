//! Sealed bytes and stored keys in columns that alter them.

use base64ct::{Base64, Base64UrlUnpadded, Encoding};
use nodeseal::data_keys::{KeyChange, Resealer, STAMP_LEN};
use nodeseal::{DataKeys, Error};

use super::{Node, flipped, key, refused};

fn migrate(keys: &DataKeys, stored: &[u8]) -> Resealer<'static> {
    let mut pass = Resealer::new("t").migrate(|_, plain| Some(plain.into()));
    pass.value(keys, "r", stored, |_, _| Ok::<_, Error>(true)).unwrap();
    pass
}

fn as_text(sealed: &[u8]) -> Vec<Vec<u8>> {
    let hex: String = sealed.iter().map(|byte| format!("{byte:02x}")).collect();
    let latin1 = |bytes: &[u8]| bytes.iter().copied().map(char::from).collect::<String>();
    let lossy = String::from_utf8_lossy(sealed);
    let texts = [
        format!("\\x{hex}"),
        format!("0x{}", hex.to_uppercase()),
        format!("X'{hex}'"),
        hex,
        Base64::encode_string(sealed),
        format!("\"{}\"", Base64::encode_string(sealed)),
        Base64UrlUnpadded::encode_string(sealed),
        "\\301nsea\\377\\001\\003".to_owned(),
        latin1(sealed),
        latin1(latin1(sealed).as_bytes()),
        lossy.to_string(),
        lossy.replace('\u{fffd}', "?"),
        lossy.replace('\u{fffd}', ""),
        // GBK and Big5 take the first two bytes for one character.
        lossy.replacen("\u{fffd}n", "羘", 1),
    ];
    let utf16 = lossy.encode_utf16().flat_map(u16::to_le_bytes).collect();
    texts.into_iter().map(String::into_bytes).chain([utf16]).collect()
}

#[test]
fn sealed_bytes_that_went_through_text_never_pass_for_plaintext() {
    let keys = Node::new(&["t"]).keys;
    for text in as_text(&keys.seal("t", "r", b"v").unwrap()) {
        let copy = |plain: &[u8]| Ok::<_, Error>(plain.into());
        refused!(keys.open_or("t", "r", &text, copy), Corrupted { .. });
        assert_eq!(migrate(&keys, &text).unreadable, 1);
        assert!(!DataKeys::is_sealed(&text));
    }
    for text in ["", "unsealed", "?nsea?", "Ánseaÿ", "c16e73", "wW5z", "0xc1", "\\x00", "海sea"]
    {
        assert_eq!(migrate(&keys, text.as_bytes()).replaced, 1, "{text}");
    }
}

#[test]
fn a_migration_lists_rows_that_were_cut_or_padded() {
    let node = Node::new(&["t"]);
    let value = node.keys.seal("t", "r", &[7; 32]).unwrap();
    let tenant = node.keys.create_tenant(&node.stored, "t", "r").unwrap();
    for whole in [value, tenant, node.stored] {
        assert_eq!(migrate(&node.keys, &whole).current, 1);
        for len in (3..whole.len().min(200)).chain([whole.len() + 1, whole.len() + 40]) {
            let mut stored = whole.clone();
            stored.resize(len, 0);
            assert_eq!(migrate(&node.keys, &stored).unreadable, 1, "{len} of {}", whole.len());
        }
    }
}

#[test]
fn follow_refuses_damaged_keys_and_the_handle_can_rebuild_them() {
    let Node { stored, mut keys, .. } = Node::new(&["t"]);
    let sealed = keys.seal("t", "r", b"v").unwrap();
    let cut = (0..stored.len()).filter(|len| *len != STAMP_LEN).map(|len| stored[..len].to_vec());
    let flips = (0..stored.len()).map(|at| flipped(&stored, at));
    for damaged in cut.chain(flips).chain([[&stored[..], &[0]].concat()]) {
        refused!(keys.follow(&damaged, &key(1)), Corrupted { .. });
    }
    keys.follow(&stored[..STAMP_LEN], &key(1)).unwrap();
    assert!(!keys.reload(&stored[..255], &key(1)).unwrap());
    assert_eq!(keys.open("t", "r", &sealed).unwrap().expose(), b"v");

    let rebuilt = keys.change(&keys.stamp(), KeyChange::Declare(&[])).unwrap();
    super::unlock(&rebuilt).open("t", "r", &sealed).unwrap();
}
