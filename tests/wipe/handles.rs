//! The handles with `zeroize`, `subtle` and serde.

use nodeseal::secret::{GuardedBytes, SecretBytes, SecretKey};
use subtle::ConstantTimeEq;
use zeroize::{Zeroize, ZeroizeOnDrop, Zeroizing};

use super::watch::wiped;

const SECRET: &str = "%7%: a password of some length %7%";
const SECRETS: &[(&str, &[u8])] = &[("the password", SECRET.as_bytes())];

const fn wipes_itself<T: ZeroizeOnDrop>() {}

const _: () = {
    use nodeseal::key::{Passphrase, RecoveryKey, RecoveryShare, UnlockKey};
    wipes_itself::<(
        SecretKey,
        SecretBytes,
        GuardedBytes,
        UnlockKey,
        Passphrase,
        RecoveryKey,
        RecoveryShare,
    )>();
    wipes_itself::<nodeseal::Protector>();
    #[cfg(feature = "cluster")]
    wipes_itself::<(nodeseal::grant::NodeKey, nodeseal::audit_file::AuditKey)>();
};

#[test]
fn an_owned_string_or_vector_is_wiped_beyond_its_length() {
    wiped("conversions", SECRETS, || {
        let mut text = SECRET.repeat(2);
        text.truncate(3);
        let mut bytes = SecretBytes::from(text);
        assert_eq!(bytes.expose(), b"%7%");
        bytes.zeroize();
        assert!(bytes.is_empty());
        drop(Zeroizing::new(SecretBytes::from(Vec::from(SECRET))));
    });
}

#[test]
fn handles_compare_like_their_bytes() {
    fn same<T: ConstantTimeEq>([one, other]: [T; 2]) -> bool {
        one.ct_eq(&other).into()
    }
    let all = [&b""[..], b"a", b"ab", b"ac"];
    for pair in all.into_iter().flat_map(|one| all.map(|other| [one, other])) {
        let keys = || pair.map(|it| SecretKey::init(|key| key[..it.len()].copy_from_slice(it)));
        let unlock_keys = keys().map(nodeseal::UnlockKey::from_key);
        let found = [
            same(pair.map(SecretBytes::from)),
            same(pair.map(GuardedBytes::from)),
            same(keys()),
            same(unlock_keys),
        ];
        assert_eq!(found, [pair[0] == pair[1]; 4]);
    }
}

#[test]
#[cfg(feature = "serde")]
fn a_secret_field_is_encoded_like_a_vector_and_leaves_no_copy() {
    #[derive(Debug, serde::Serialize, serde::Deserialize)]
    struct Field(#[serde(with = "nodeseal::secret::exposed")] SecretBytes);

    let plain = Vec::from(SECRET.repeat(9));
    let (json, packed) =
        (serde_json::to_vec(&plain).unwrap(), postcard::to_allocvec(&plain).unwrap());
    let text = format!("\"{}\"", SECRET.repeat(9));
    wiped("serde", SECRETS, || {
        let (field, mut out) = (Field(plain[..].into()), SecretBytes::new());
        serde_json::to_writer(&mut out, &field).unwrap();
        assert_eq!(out.expose(), json);
        assert_eq!(postcard::to_slice(&field, out.expose_mut()).unwrap(), packed);
        let read: [Field; 3] = [
            serde_json::from_slice(&json).unwrap(),
            serde_json::from_str(&text).unwrap(),
            postcard::from_bytes(&packed).unwrap(),
        ];
        assert!(read.iter().all(|field| field.0.expose() == plain));
        serde_json::from_slice::<Field>(&json[..json.len() - 1]).unwrap_err();
    });
    for wrong in ["987654", "[\"987654\"]"] {
        assert!(!serde_json::from_str::<Field>(wrong).unwrap_err().to_string().contains("987654"));
    }
}
