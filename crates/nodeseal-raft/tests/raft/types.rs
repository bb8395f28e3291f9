//! What a stored command reads back as, after a change of its type.

mod node;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt::Debug;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use nodeseal::fs::SimFs;
use nodeseal::secret::SecretBytes;
use nodeseal_raft::format::{
    Entry, FormatError, LeaderId, LogId, Membership, Payload, SnapshotMeta,
};
use nodeseal_raft::machine::ClusterCommand;
use nodeseal_raft::{Data, Log};
use proptest::prelude::*;
use serde::{Deserialize, Serialize};

macro_rules! types {
    ($($item:item)*) => {$(#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)] $item)*};
}

types! {
    enum Old { Renew(String), Move { from: String, to: Option<String> }, Scale(u32) }
    enum Middle { Delete(String), Renew(String), Move { from: String, to: Option<String> }, Scale(u32) }
    enum Last { Renew(String), Move { from: String, to: Option<String> }, Scale(u64), Delete(String) }
    enum Renamed { Extend(String), Move { from: String, target: Option<String> }, Scale(i32) }
    enum Kept { #[serde(rename = "Renew")] Extend(String) }
    struct Node { raft: String, api: String }
    struct Swapped { api: String, raft: String }
    struct Skips { #[serde(default, skip_serializing_if = "is_zero")] a: u8, b: u32 }
}

#[derive(Serialize, Deserialize)]
struct Secret(#[serde(with = "nodeseal::secret::exposed")] SecretBytes);

fn is_zero(number: &impl Serialize) -> bool {
    postcard::to_stdvec(number).unwrap() == [0]
}

fn id(index: u64) -> LogId<u64> {
    LogId { leader: LeaderId { term: 1, node: None }, index }
}

/// Returns the bytes that a log stores for this payload.
fn stored<M: Data, D: Data>(payload: Payload<u64, M, D>) -> io::Result<Vec<u8>> {
    let store = nodeseal_testkit::open(Arc::new(SimFs::new()));
    let log = Log::new(store.clone())?;
    let runtime = tokio::runtime::Builder::new_current_thread().build()?;
    runtime.block_on(log.append([Entry { id: id(0), payload }], drop))?;
    let mut bytes = Vec::new();
    store.cursor(..)?.read(|_, plain| {
        bytes = plain.to_vec();
        Ok::<_, nodeseal::Error>(std::ops::ControlFlow::Continue(()))
    })?;
    Ok(bytes)
}

fn command(command: impl Data) -> Vec<u8> {
    stored(Payload::<_, (), _>::Normal(command)).unwrap()
}

fn decode<D: Data>(bytes: &[u8]) -> Result<D, FormatError> {
    let Payload::Normal(read) = Entry::<u64, (), D>::decode(0, bytes)?.payload else { panic!() };
    Ok(read)
}

fn read<D: Data>(written: impl Data) -> Result<D, FormatError> {
    decode(&command(written))
}

/// Returns the variant that the refusal names.
#[track_caller]
fn refused<D: Data + Debug>(written: impl Data) -> Option<&'static str> {
    let error = read::<D>(written).unwrap_err();
    assert!(!error.to_string().contains("hunter2"));
    let FormatError::TypesChanged { variant, .. } = error else { panic!("{error}") };
    variant
}

fn cause(error: &io::Error) -> &FormatError {
    error.get_ref().and_then(|it| it.downcast_ref()).unwrap_or_else(|| panic!("{error:?}"))
}

fn moved() -> Old {
    Old::Move { from: "a".into(), to: Some("hunter2".into()) }
}

fn members() -> Membership<u64, Node> {
    let node = Node { raft: "a".into(), api: "b".into() };
    Membership { configs: vec![[1].into()], nodes: [(1, node)].into() }
}

#[test]
fn a_change_that_would_be_misread_is_refused() {
    assert_eq!(refused::<Middle>(Old::Renew("hunter2".into())), Some("Delete"));
    refused::<Vec<Middle>>(vec![Old::Renew("hunter2".into())]);
    refused::<i32>(10_u32);
    refused::<bool>(1_u8);
    refused::<(i32, u32)>((2_u32, 2_i32));
    refused::<BTreeMap<u64, Swapped>>(members().nodes);
    refused::<Renamed>(moved());
}

#[test]
fn a_change_that_keeps_the_meaning_is_read() {
    assert_eq!(read(Old::Renew("a".into())), Ok(Kept::Extend("a".into())));
    assert_eq!(read(vec![2_u16, 1]), Ok(BTreeSet::from([1_u16, 2])));
    assert_eq!(read::<Secret>(vec![1_u8, 200]).unwrap().0.expose(), [1, 200]);
    assert_eq!(read::<Secret>("a".to_owned()).unwrap().0.expose(), b"a");
}

#[test]
fn serde_bytes_can_be_added_to_a_vector() {
    types! {
        enum Plain { Put(String, Vec<u8>) }
        enum Fast { Put(String, #[serde(with = "serde_bytes")] Vec<u8>) }
    }
    for bytes in [vec![], Vec::from_iter((0..=255).cycle().take(300))] {
        let (plain, fast) = (Plain::Put("a".into(), bytes.clone()), Fast::Put("a".into(), bytes));
        assert_eq!(command(plain.clone()), command(fast.clone()));
        assert_eq!(read(plain), Ok(fast));
    }
}

#[test]
fn values_come_back_unchanged() {
    fn same<D: Data + Debug + Clone>(written: D) {
        assert_eq!(format!("{:?}", read::<D>(written.clone()).unwrap()), format!("{written:?}"));
    }
    same((Some(None::<u8>), Some(()), Some(f64::NAN), u128::MAX, 'x'));
    same(BTreeMap::from([((1_u8, 2_u8), moved())]));
    same("127.0.0.1:80".parse::<SocketAddr>().unwrap());
    same(ClusterCommand::default());
    let unordered: HashMap<_, _> = (0..99_u8).map(|n| (n, (n % 2 == 0).then(moved))).collect();
    assert_eq!(read(unordered.clone()), Ok(unordered));
}

/// Such a type has another form in a format for people.
#[test]
fn an_address_is_hashed_as_postcard_stores_it() {
    let address = std::net::Ipv4Addr::LOCALHOST;
    assert_eq!(command(address), command(address.octets()));
}

#[test]
fn a_skipped_field_is_not_stored_as_another_value() {
    let written = Skips { a: 0, b: 300 };
    assert_eq!(
        postcard::from_bytes(&postcard::to_stdvec(&written).unwrap()),
        Ok(Skips { a: 172, b: 2 })
    );
    let error = stored(Payload::<_, (), _>::Normal(written)).unwrap_err();
    assert!(matches!(cause(&error), FormatError::NotEncoded { .. }), "{error}");
}

/// A string of 1 MiB, which is written 8,192 times.
#[derive(Deserialize)]
struct Huge;

impl Serialize for Huge {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(std::iter::repeat_n(&"x".repeat(1 << 20), 8192))
    }
}

#[test]
fn a_command_of_8_gib_is_refused_before_it_is_buffered() {
    let error = stored(Payload::<_, (), _>::Normal(Huge)).unwrap_err();
    assert!(
        matches!(cause(&error), FormatError::TooLarge { len, .. } if *len > 8 << 30),
        "{error}"
    );
    #[cfg(feature = "json")]
    {
        use futures_util::FutureExt;
        let store = nodeseal_testkit::open(Arc::new(SimFs::new()));
        nodeseal_raft::Encoding::Json.record(&store).unwrap();
        let (log, payload) = (Log::new(store).unwrap(), Payload::<_, (), _>::Normal(Huge));
        let error =
            log.append([Entry { id: id(0), payload }], drop).now_or_never().unwrap().unwrap_err();
        assert!(matches!(cause(&error), FormatError::NotEncoded { .. }), "{error}");
    }
}

/// The fixture was computed from the format's description, by `tests/data/version-3/generate.py`.
#[test]
fn version_3_has_the_bytes_of_its_fixture() {
    let numbers = (true, 7_u8, -1_i8, 300_u32, -2_i32, 0_f32, 0_f64, (), None::<u8>);
    let all = (numbers, vec![moved(), Old::Renew(String::new())], members().nodes);
    let fixture = include_bytes!("../data/version-3/command");
    assert_eq!((&*command(all.clone()), decode(fixture)), (&fixture[..], Ok(all)));

    let fixture = include_bytes!("../data/version-3/membership");
    assert_eq!(stored(Payload::<_, _, ()>::Membership(members())).unwrap(), fixture);
    assert!(matches!(
        Entry::<u64, Swapped, ()>::decode(0, fixture),
        Err(FormatError::TypesChanged { .. })
    ));

    let fixture = include_bytes!("../data/version-3/snapshot-meta");
    let meta = SnapshotMeta {
        last: Some(id(9)),
        membership_at: None,
        membership: members(),
        id: "s".into(),
    };
    assert_eq!(SnapshotMeta::decode(fixture), Ok(meta));
    assert!(matches!(
        SnapshotMeta::<u64, Swapped>::decode(fixture),
        Err(FormatError::TypesChanged { .. })
    ));
    assert_eq!(stored(Payload::<_, (), ()>::Blank).unwrap(), [3, 1, 0, 0, 0, 0, 0, 0]);
}

fn any_old() -> impl Strategy<Value = Old> {
    let text = || "[a-b]{0,2}";
    prop_oneof![
        text().prop_map(Old::Renew),
        (text(), proptest::option::of(text())).prop_map(|(from, to)| Old::Move { from, to }),
        (0..300_u32).prop_map(Old::Scale),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, failure_persistence: None, ..Default::default() })]

    /// JSON shows the names, so it tells whether the meaning is the same.
    #[test]
    fn a_changed_type_is_refused_or_reads_the_same_meaning(written in proptest::collection::vec(any_old(), 0..4)) {
        fn meaning<D: Data>(bytes: &[u8]) -> Option<serde_json::Value> {
            decode::<Vec<D>>(bytes).ok().map(|read| serde_json::to_value(read).unwrap())
        }
        let (bytes, meant) = (command(written.clone()), serde_json::to_value(&written).unwrap());
        for read in [meaning::<Old>(&bytes), meaning::<Last>(&bytes)] {
            prop_assert_eq!(read.as_ref(), Some(&meant));
        }
        for read in [meaning::<Middle>(&bytes), meaning::<Renamed>(&bytes), meaning::<Kept>(&bytes)] {
            prop_assert!(read.as_ref().is_none_or(|read| *read == meant), "{read:?}");
        }
    }
}
