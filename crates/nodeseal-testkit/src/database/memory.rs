//! A database in memory.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use nodeseal::data_keys::{
    Database, DatabaseResult, GuardedWrite, RowChange, RowGuard, SharedKeys, Transaction, block_on,
};

use super::{SECRETS, Subject, TENANTS};

type Rows = BTreeMap<(String, Vec<u8>), Vec<u8>>;

/// A database in memory with the labels `secrets` and `tenants`, whose pages have seven rows. Clones share the rows.
#[derive(Debug, Clone, Default)]
pub struct Memory(Arc<Mutex<Rows>>);

impl Memory {
    /// Returns the stored bytes by label and id, to copy, restore or damage them.
    pub fn rows(&self) -> MutexGuard<'_, Rows> {
        self.0.lock().unwrap()
    }
}

impl Database for Memory {
    fn labels(&self) -> Vec<String> {
        vec![SECRETS.into(), TENANTS.into()]
    }

    async fn get(&self, label: &str, id: &[u8]) -> DatabaseResult<Option<Vec<u8>>> {
        Ok(self.rows().get(&(label.into(), id.into())).cloned())
    }

    async fn page(
        &self,
        label: &str,
        after: Option<&[u8]>,
    ) -> DatabaseResult<Vec<(Vec<u8>, Vec<u8>)>> {
        let from = (label.to_owned(), after.map_or(Vec::new(), |id| [id, &[0]].concat()));
        let rows = self.rows();
        let page = rows.range(from..).take(7).filter(|((of, _), _)| of == label);
        Ok(page.map(|((_, id), value)| (id.clone(), value.clone())).collect())
    }

    async fn write(&self, write: &GuardedWrite) -> DatabaseResult<usize> {
        write.apply(
            &mut *self.rows(),
            |rows, label, id| Ok(rows.get(&(label.into(), id.into())).cloned()),
            |rows, label, id, value| {
                match value {
                    Some(value) => rows.insert((label.into(), id.into()), value.into()),
                    None => rows.remove(&(label.into(), id.into())),
                };
                Ok(())
            },
        )
    }
}

struct Guards(Vec<RowGuard>);

impl Transaction<Memory> for Guards {
    async fn guard(
        &mut self,
        db: &Memory,
        label: &str,
        id: &[u8],
        _: Option<&[u8]>,
    ) -> DatabaseResult<Option<Vec<u8>>> {
        let stored = db.get(label, id).await?;
        self.0.extend(stored.as_ref().map(|stored| RowGuard::new(label, id, stored)));
        Ok(stored)
    }
}

impl Subject for Memory {
    type Database = Self;

    fn connect(&self) -> Self {
        self.clone()
    }

    fn put_in_transaction(
        &self,
        keys: &SharedKeys<Self>,
        id: &[u8],
        value: &[u8],
        before_commit: &mut dyn FnMut(),
    ) -> bool {
        let mut guards = Guards(Vec::new());
        let Ok(sealed) = block_on(keys.seal_in(&mut guards, SECRETS, id, value)) else {
            return false;
        };
        before_commit();
        let rows = vec![RowChange { id: id.into(), old: None, new: Some(sealed) }];
        let write = GuardedWrite {
            guards: guards.0,
            label: SECRETS.into(),
            rows,
            overwrites: true,
            as_caller: true,
        };
        block_on(self.write(&write)).unwrap() == 1
    }
}
