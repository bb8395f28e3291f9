//! Starting a node, and creating the keys.

use std::sync::Arc;

use super::SharedKeys;
use super::access::swap;
use super::database::{Database, KEYS, RowChange};
use super::node::Node;
use super::options::StartOptions;
use super::trial::Trial;
use crate::data_keys::{DataKeys, KeyChange};
use crate::error::{DataKeysError, Error, ErrorKind, Misuse, Result};
use crate::key::valid_name;

impl<D: Database> SharedKeys<D> {
    /// Unlocks the stored keys, and declares the database's labels in them. If there are none, it reads all rows and
    /// then creates them. Nodes may do that at the same time. It migrates nothing. [`SharedKeys`] has an example.
    ///
    /// Without [`StartOptions::tenants`], it reads one page of each label, to learn whether [`SharedKeys::put`] has rows
    /// of tenants to spare.
    ///
    /// # Errors
    ///
    /// Fails with:
    ///
    /// - [`DataKeysError::NeedsRepair`] if the stored keys are damaged, or are missing although rows are sealed.
    /// - [`DataKeysError::NoRowOpens`] at a first start beside rows, unless [`StartOptions::unsealed`] opens at least
    ///   one in twenty of at least one label. Empty rows do not count.
    /// - [`Misuse::State`] at a first start without an unlock key.
    /// - The other errors of [`DataKeys::create`] and [`DataKeys::unlock`].
    pub async fn start(db: D, options: StartOptions) -> Result<Self> {
        let labels = db.labels();
        labels.iter().try_for_each(|label| valid_name("label", label))?;
        if let Some(label) = options.tenants.as_ref().filter(|label| !labels.contains(label)) {
            return Err(DataKeysError::Unmapped(label.clone()).into());
        }
        let names: Vec<_> = labels.iter().map(String::as_str).collect();
        let stored = match db.get_unfiltered(KEYS, &[]).await.map_err(Error::Database)? {
            Some(stored) => stored,
            None => {
                // Another node may have been faster, and may have sealed rows already.
                let refusal = create(&db, &options, &names).await.err();
                let stored = db.get_unfiltered(KEYS, &[]).await.map_err(Error::Database)?;
                stored.ok_or_else(|| refusal.unwrap_or(DataKeysError::Contended.into()))?
            }
        };
        let node = Node::start(options, labels.clone(), stored).await.map_err(|error| {
            if error.kind() == ErrorKind::Corrupted {
                DataKeysError::NeedsRepair.into()
            } else {
                error
            }
        })?;
        let keys = Self { db: Arc::new(db), node: Arc::new(node), tenant: None };
        if names.iter().any(|name| keys.node.keys().names.get(name).is_err()) {
            keys.change(KeyChange::Declare(&names)).await?;
        }
        keys.look_for_tenants().await;
        Ok(keys)
    }
}

async fn create(db: &impl Database, options: &StartOptions, labels: &[&str]) -> Result<()> {
    const NO_KEY: Misuse =
        Misuse::State("the database has no keys yet: give the first start an unlock key");
    let (mut has_rows, mut has_opened) = (false, false);
    for label in labels {
        let trial = Trial::of(db, options, label).await?;
        if trial.has_sealed {
            return Err(DataKeysError::NeedsRepair.into());
        }
        has_rows |= trial.rows != 0;
        has_opened |= trial.opened != 0 && !trial.is_noise();
    }
    if has_rows && !has_opened {
        return Err(DataKeysError::NoRowOpens.into());
    }
    let key = options.unlockers.unlock_key().ok_or(NO_KEY)?;
    let new = Some(DataKeys::create(&options.cluster, labels, key)?);
    swap(db, Vec::new(), KEYS, vec![RowChange { id: Vec::new(), old: None, new }]).await.map(drop)
}
