//! etcd as the database of [`SharedKeys`](nodeseal::data_keys::SharedKeys).
//!
//! Describe your keys with [`Prefixes`]. Each version of `etcd-client` has a feature and a module: `client-0_21` enables
//! `client_0_21::Etcd`, and `client-0_14` enables `client_0_14::Etcd`. The page "Databases" of nodeseal's manual covers
//! leases, limits and compaction.

#![cfg_attr(
    not(any(feature = "client-0_14", feature = "client-0_21")),
    allow(dead_code, reason = "only a client uses the prefixes")
)]
#![allow(clippy::duplicate_mod, reason = "one source serves each version of the client")]

mod prefixes;
mod reach;

pub use prefixes::{IdBytes, Prefixes};

/// The database for `etcd-client` 0.14. It is used like that for 0.21.
#[cfg(feature = "client-0_14")]
#[path = "."]
pub mod client_0_14 {
    use etcd_client_0_14 as client;
    use tonic_0_12 as grpc;
    mod etcd;
    mod repeat;
    pub use etcd::{Etcd, GuardedTxn};
}

/// The database for `etcd-client` 0.21.
///
/// # Examples
///
/// ```
/// use etcd_client::{Client, Txn, TxnOp};
/// use nodeseal::data_keys::{DatabaseResult, SharedKeys, StartOptions};
/// use nodeseal_etcd::{IdBytes, Prefixes, client_0_21::Etcd};
///
/// async fn example(client: &Client, key: nodeseal::UnlockKey) -> DatabaseResult<()> {
///     let db = Etcd::new(client, Prefixes::new().label("secrets", "/secrets/", IdBytes::Suffix))?;
///     let keys = SharedKeys::start(db.clone(), StartOptions::new("prod").key(key)).await?;
///     loop {
///         let mut tx = db.transaction();
///         let sealed = keys.seal_in(&mut tx, "secrets", "token", b"value").await?;
///         let txn = Txn::new().and_then([TxnOp::put("/secrets/token", sealed, None)]);
///         match tx.commit(txn).await {
///             Err(error) if error.kind() == nodeseal::ErrorKind::Busy => {}
///             response => return Ok(response.map(drop)?),
///         }
///     }
/// }
/// ```
#[cfg(feature = "client-0_21")]
#[path = "."]
pub mod client_0_21 {
    use etcd_client as client;
    use tonic as grpc;
    mod etcd;
    mod repeat;
    pub use etcd::{Etcd, GuardedTxn};
}
