//! The declared names of tables, logs and streams.

use std::collections::BTreeMap;

use sha2::{Digest, Sha256};

use crate::error::{DataKeysError, Error, Misuse, Result};
use crate::key::valid_name;
use crate::secret::SecretBytes;
use crate::wire::{Reader, Wire};

const MAX_NAMES: usize = 1024;

const NO_PLACE: Misuse = Misuse::State(
    "a log or a stream is named with the place that keeps it, as in raft@m1, so that a census asks \
     every place",
);

const PERMANENT: Misuse = Misuse::State(
    "a label is permanent: only a place can be forgotten, and only while the label has another name",
);

/// Each name, as `label` or `label@place`, and the hash of its label.
#[derive(Clone, Default)]
pub(super) struct Names(BTreeMap<String, [u8; 16]>);

/// The part of a declared name that data is bound to.
#[derive(Clone, Copy)]
pub(super) struct Label<'a> {
    pub(super) text: &'a str,
    pub(super) hash: &'a [u8; 16],
}

pub(super) fn has_place(name: &str) -> bool {
    name.contains('@')
}

fn label(name: &str) -> &str {
    name.split_once('@').map_or(name, |(label, _)| label)
}

fn valid(name: &str) -> Result<()> {
    name.splitn(2, '@').try_for_each(|part| valid_name("table, log, stream or place", part))
}

impl Names {
    pub(super) fn declare(&mut self, names: &[impl AsRef<str>]) -> Result<()> {
        for name in names.iter().map(AsRef::as_ref) {
            valid(name)?;
            let hash = Sha256::digest(label(name));
            self.0.insert(name.to_owned(), core::array::from_fn(|at| hash[at]));
            if self.0.len() > MAX_NAMES {
                return Err(Error::too_large("declared names", self.0.len(), MAX_NAMES));
            }
        }
        Ok(())
    }

    pub(super) fn forget(&mut self, names: &[&str]) -> Result<()> {
        names.iter().try_for_each(|name| self.get(name).map(drop))?;
        self.0.retain(|name, _| !names.contains(&name.as_str()));
        let stays =
            |name: &&str| has_place(name) && self.iter().any(|kept| label(kept) == label(name));
        if names.iter().all(stays) { Ok(()) } else { Err(PERMANENT.into()) }
    }

    pub(super) fn get<'a>(&'a self, name: &'a str) -> Result<Label<'a>> {
        match self.0.get(name) {
            Some(hash) => Ok(Label { text: label(name), hash }),
            None => valid(name).and(Err(DataKeysError::Undeclared(name.to_owned()).into())),
        }
    }

    /// Like [`Names::get`], for a log or a stream.
    pub(super) fn placed<'a>(&'a self, name: &'a str) -> Result<Label<'a>> {
        if has_place(name) { self.get(name) } else { Err(NO_PLACE.into()) }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &String> {
        self.0.keys()
    }
}

impl Wire for Names {
    fn put(&self, out: &mut SecretBytes) {
        self.iter().cloned().collect::<Vec<_>>().put(out);
    }

    fn get(input: &mut Reader<'_>) -> Result<Self> {
        let mut names = Self::default();
        names.declare(&Vec::<String>::get(input)?).map_err(|_| input.damaged())?;
        Ok(names)
    }
}
