//! The requests, for the version of the client that the parent module names.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

use nodeseal::data_keys::{
    DataKeysError, Database, DatabaseResult, GuardedWrite, KEYS, RowChange, RowGuard, Transaction,
};

use super::client::CompareOp::{Equal, Greater, Less};
use super::client::{
    Client, Compare, Error, GetOptions, GetResponse, KeyValue, KvClient, PutOptions, Txn, TxnOp,
    TxnOpResponse, TxnResponse,
};
use super::grpc::Code;
use super::repeat;
use crate::prefixes::{Prefixes, end_of};
use crate::reach::Reach;

const PAGE_ROWS: i64 = 256;
/// After a full page of fewer bytes than this, the next may have four times the rows.
const SMALL_PAGE: usize = 256 << 10;
/// The length of the longest key, in bytes.
const MAX_KEY: usize = 2 << 10;
/// The part of a request that is kept for guards, keys and comparisons, in bytes.
const RESERVE: usize = 24 << 10;
/// The length of a sealed value's start that is compared, in bytes. It includes the nonce and the tag.
const COMPARED: usize = 128;

/// A client, and the prefixes in its cluster. It never compacts, and its writes keep a key's lease.
///
/// A key has at most 2 KiB, and a sealed value 24 KiB less than a request.
///
/// A request that reaches no member or a learner is repeated, and so is a read whose member or connection fails: up to 32
/// attempts, which begin within about five seconds. A write that may have arrived is never repeated. It fails, and may or may not
/// have been applied.
#[derive(Clone)]
pub struct Etcd {
    kv: KvClient,
    prefixes: Arc<Prefixes>,
    /// The number of rows to ask for, and where, by label. etcd builds a whole page before the client finds it too large.
    next_pages: Arc<Mutex<BTreeMap<String, (i64, Reach)>>>,
}

/// The guards of the values that were [sealed in](nodeseal::data_keys::SharedKeys::seal_in) it.
#[derive(Debug)]
#[must_use = "sealed values must be stored through `commit`"]
pub struct GuardedTxn {
    db: Etcd,
    guards: Vec<RowGuard>,
}

/// Tests the value itself, because a restore makes etcd use the same revisions again.
fn continues(key: &[u8], start: &[u8]) -> [Compare; 2] {
    [Compare::value(key, Greater, start), Compare::value(key, Less, end_of(start))]
}

/// Returns `true` for a response that is too large, and for a revision that is compacted or in the future.
fn is_out_of_range(error: &Error) -> bool {
    let Error::GRpcStatus(status) = error else { return false };
    // The gRPC proxy passes on only the message.
    status.code() == Code::OutOfRange || status.message().contains("mvcc: required revision")
}

impl Etcd {
    /// Uses the connection of `client`. It sends no request.
    ///
    /// # Errors
    ///
    /// Fails if prefixes overlap, a label is named twice, or the limits are too low.
    pub fn new(client: &Client, prefixes: Prefixes) -> DatabaseResult<Self> {
        prefixes.check()?;
        let kv = client
            .kv_client()
            .max_decoding_message_size(prefixes.max_request_bytes.saturating_add(4 << 20));
        Ok(Self { kv, prefixes: Arc::new(prefixes), next_pages: Arc::default() })
    }

    /// Begins a transaction for your own comparisons and operations.
    pub fn transaction(&self) -> GuardedTxn {
        GuardedTxn { db: self.clone(), guards: Vec::new() }
    }

    /// Runs the transactions in one step. Returns no response if a guard fails.
    async fn guarded(
        &self,
        guards: &[RowGuard],
        txns: Vec<Txn>,
    ) -> DatabaseResult<Vec<TxnResponse>> {
        let mut compares = Vec::new();
        for guard in guards {
            compares.extend(continues(&self.prefixes.key(&guard.label, &guard.id)?, &guard.stamp));
        }
        let txn =
            Txn::new().when(compares).and_then(Vec::from_iter(txns.into_iter().map(TxnOp::txn)));
        let responses = repeat::write(|| self.txn_once(&txn)).await?.op_responses().into_iter();
        Ok(responses
            .filter_map(|it| if let TxnOpResponse::Txn(it) = it { Some(it) } else { None })
            .collect())
    }

    async fn txn_once(&self, txn: &Txn) -> Result<TxnResponse, Error> {
        self.kv.clone().txn(txn.clone()).await
    }

    async fn range(&self, key: &[u8], options: GetOptions) -> Result<GetResponse, Error> {
        repeat::read(|| async { self.kv.clone().get(key, Some(options.clone())).await }).await
    }

    async fn read(&self, key: &[u8], options: GetOptions) -> Result<Option<KeyValue>, Error> {
        Ok(self.range(key, options).await?.take_kvs().pop())
    }

    /// Returns the transaction that changes one row, or `None` if the row has changed already.
    async fn change(
        &self,
        key: &[u8],
        row: &RowChange,
        overwrites: bool,
    ) -> Result<Option<Txn>, Error> {
        let exists = match overwrites {
            true => self.read(key, GetOptions::new().with_keys_only()).await?.is_some(),
            false => row.old.is_some(),
        };
        let compares = match row.old.as_deref().filter(|_| !overwrites) {
            None => vec![Compare::version(key, if exists { Greater } else { Equal }, 0)],
            Some(old) if old.len() <= COMPARED && nodeseal::DataKeys::is_sealed(old) => {
                vec![Compare::value(key, Equal, old)]
            }
            Some(old) if nodeseal::DataKeys::is_sealed(old) => {
                continues(key, &old[..COMPARED]).into()
            }
            // Comparing plaintext would double the request, and copy it into etcd's write-ahead log.
            Some(old) => match self.read(key, GetOptions::new()).await? {
                Some(found) if found.value() == old => {
                    vec![Compare::mod_revision(key, Equal, found.mod_revision())]
                }
                _ => return Ok(None),
            },
        };
        let operation = match row.new.as_deref() {
            Some(new) => {
                TxnOp::put(key, new, exists.then(|| PutOptions::new().with_ignore_lease()))
            }
            None => TxnOp::delete(key, None),
        };
        Ok(Some(Txn::new().when(compares).and_then([operation])))
    }
}

impl Database for Etcd {
    fn labels(&self) -> Vec<String> {
        self.prefixes.labels()
    }

    async fn get(&self, label: &str, id: &[u8]) -> DatabaseResult<Option<Vec<u8>>> {
        let found = self.read(&self.prefixes.key(label, id)?, GetOptions::new()).await?;
        Ok(found.map(|found| found.into_key_value().1))
    }

    async fn page(
        &self,
        label: &str,
        after: Option<&[u8]>,
    ) -> DatabaseResult<Vec<(Vec<u8>, Vec<u8>)>> {
        let (prefix, omitted) = self.prefixes.prefix(label)?;
        let from =
            after.map_or(Ok(prefix.into()), |id| self.prefixes.key(label, &[id, &[0]].concat()))?;
        let next = || self.next_pages.lock().unwrap_or_else(PoisonError::into_inner);
        let (mut limit, reach) = next().get(label).copied().unwrap_or((PAGE_ROWS, Reach::ALL));
        let (mut reach, mut empty) = (after.map_or(Reach::ALL, |_| reach), 0);
        let mut page = loop {
            let options =
                GetOptions::new().with_range(reach.end(&from, prefix.len())).with_limit(limit);
            match self.range(&from, options).await {
                Err(error) if is_out_of_range(&error) && limit > 1 => limit /= 4,
                // Only the whole rest of the label shows that no row is left.
                Ok(page) if page.kvs().is_empty() && reach != Reach::ALL => {
                    empty += 1;
                    reach = reach.wider(empty);
                }
                page => break page?,
            }
        };
        if page.more() && page.kvs().iter().map(|it| it.value().len()).sum::<usize>() < SMALL_PAGE {
            limit = PAGE_ROWS.min(limit * 4);
        }
        next().insert(label.into(), (limit, reach.after(page.count())));
        let rows = page.take_kvs().into_iter().map(KeyValue::into_key_value);
        Ok(rows.map(|(key, value)| (key.into_iter().skip(omitted).collect(), value)).collect())
    }

    async fn write(&self, write: &GuardedWrite) -> DatabaseResult<usize> {
        let Prefixes { max_request_bytes, max_txn_ops, .. } = *self.prefixes;
        let (mut txns, mut size, mut responses) = (Vec::new(), RESERVE, Vec::new());
        for row in &write.rows {
            let key = self.prefixes.key(&write.label, &row.id)?;
            let more = 3 * (key.len() + COMPARED) + row.new.as_ref().map_or(0, Vec::len);
            // The operations of a nested transaction count against what the outer one leaves.
            if !txns.is_empty()
                && (size + more > max_request_bytes || txns.len() == max_txn_ops / 2)
            {
                responses.extend(self.guarded(&write.guards, std::mem::take(&mut txns)).await?);
                size = RESERVE;
            }
            txns.extend(self.change(&key, row, write.overwrites).await?);
            size += more;
        }
        responses.extend(self.guarded(&write.guards, txns).await?);
        Ok(responses.iter().filter(|response| response.succeeded()).count())
    }

    fn accepts(&self, label: &str, id: &[u8], len: usize) -> DatabaseResult<()> {
        let limit = self.prefixes.max_request_bytes - RESERVE;
        if self.prefixes.key(label, id)?.len() > MAX_KEY || len > limit {
            return Err(
                format!("a key may have {MAX_KEY} bytes, and a sealed value {limit}").into()
            );
        }
        Ok(())
    }

    async fn revision(&self) -> DatabaseResult<u64> {
        let options = GetOptions::new().with_count_only();
        let response = self.range(&self.prefixes.key(KEYS, &[])?, options).await?;
        Ok(response.header().ok_or("etcd sent no revision")?.revision().try_into()?)
    }

    async fn is_compacted(&self, revision: u64) -> DatabaseResult<bool> {
        let before =
            GetOptions::new().with_count_only().with_revision(i64::try_from(revision)? - 1);
        match self.read(&self.prefixes.key(KEYS, &[])?, before).await {
            Err(error) if is_out_of_range(&error) => Ok(revision <= self.revision().await?),
            read => Ok(read.map(|_| false)?),
        }
    }
}

impl fmt::Debug for Etcd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Etcd").field("prefixes", &self.prefixes).finish_non_exhaustive()
    }
}

impl GuardedTxn {
    /// Runs `txn` if the keys are still those that sealed its values, and returns its response. etcd leaves the header
    /// of that response empty, so take the revision from the responses of its operations.
    ///
    /// The guards count against the server's `--max-txn-ops`: two for the stored keys, and two for each tenant. Of 128,
    /// that leaves 126 operations, or 42 if each is for another tenant.
    ///
    /// # Errors
    ///
    /// Fails with [`DataKeysError::Contended`], whose kind is `Busy`, if the keys have changed. Nothing was written then:
    /// seal again in a new transaction. The client's errors arrive as [`nodeseal::Error::Database`].
    pub async fn commit(self, txn: Txn) -> nodeseal::Result<TxnResponse> {
        let responses = self.db.guarded(&self.guards, vec![txn]).await;
        responses.map_err(nodeseal::Error::Database)?.pop().ok_or(DataKeysError::Contended.into())
    }
}

impl Transaction<Etcd> for GuardedTxn {
    async fn guard(
        &mut self,
        db: &Etcd,
        label: &str,
        id: &[u8],
        stamp: Option<&[u8]>,
    ) -> DatabaseResult<Option<Vec<u8>>> {
        let key = db.prefixes.key(label, id)?;
        // Without a read in it, etcd would answer the comparisons from a member that lags.
        let read = TxnOp::get(&key[..], Some(GetOptions::new().with_count_only()));
        let test = Txn::new().when(continues(&key, stamp.unwrap_or_default())).and_then([read]);
        let stored = match stamp {
            Some(stamp) if repeat::read(|| db.txn_once(&test)).await?.succeeded() => {
                Some(stamp.to_owned())
            }
            _ => db.get(label, id).await?,
        };
        let guard = stored.as_ref().map(|stored| RowGuard::new(label, id, stored));
        self.guards.extend(guard.filter(|guard| !self.guards.contains(guard)));
        Ok(stored)
    }
}
