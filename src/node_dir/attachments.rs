//! The attachments that an operator may supply and replace.

use std::sync::Arc;

use subtle::ConstantTimeEq;

use super::NodeDir;
use crate::keyring::{Exposed, Keyring, is_own_attachment};

pub(super) type Check = dyn Fn(&[u8]) -> Result<(), String> + Send + Sync;

impl NodeDir {
    /// Declares an [attachment](crate::Keyring::attach) that an operator supplies as a file, such as a TLS key. The subcommands of the
    /// adapter for openraft 0.10 then demand it for each new node, and the order `attach` replaces it.
    ///
    /// `check` refuses bytes that your program could not start with. Its text goes to the operator, so it must not quote them.
    ///
    /// **Do not declare an attachment that encrypts data**, because the order overwrites the old one. nodeseal's own attachments
    /// cannot be declared: `audit-key`, `storage-id`, `peer-file`, `peer-shares`, and the names that begin with `nodeseal.`.
    ///
    /// # Examples
    ///
    /// ```
    /// # use nodeseal::{Identity, NodeDir};
    /// # let dir = NodeDir::new("/var/lib/node", Identity::new("prod", "m1")?, drop);
    /// let dir = dir.declare_attachment("tls-key", |pem| match pem.starts_with(b"-----BEGIN ") {
    ///     true => Ok(()),
    ///     false => Err("it is not in PEM".to_owned()),
    /// });
    /// # Ok::<(), nodeseal::Error>(())
    /// ```
    #[must_use]
    pub fn declare_attachment(
        mut self,
        name: &str,
        check: impl Fn(&[u8]) -> Result<(), String> + Send + Sync + 'static,
    ) -> Self {
        if !is_own_attachment(name) {
            self.declared.insert(name.to_owned(), Arc::new(check));
        }
        self
    }

    /// Returns the declared names. It is public for the adapters.
    #[doc(hidden)]
    pub fn declared_attachments(&self) -> impl Iterator<Item = &str> {
        self.declared.keys().map(String::as_str)
    }

    /// Says why an operator may not attach these bytes under this name. It is public for the adapters.
    #[doc(hidden)]
    pub fn check_attachment(&self, name: &str, bytes: &[u8]) -> Result<(), String> {
        let names = Vec::from_iter(self.declared_attachments()).join(", ");
        match self.declared.get(name) {
            None if is_own_attachment(name) => Err(format!(
                "the attachment {name} is nodeseal's own, and the node maintains it by itself"
            )),
            None if names.is_empty() => Err("the program has declared no attachment".to_owned()),
            None => Err(format!("the program has declared only these attachments: {names}")),
            Some(_) if bytes.is_empty() => {
                Err(format!("the file for the attachment {name} is empty"))
            }
            Some(check) => check(bytes)
                .map_err(|why| format!("the program refuses the attachment {name}: {why}")),
        }
    }

    /// Like [`NodeDir::check_attachment`], and also refuses the bytes that a leak has exposed. It is public for the adapters.
    #[doc(hidden)]
    pub fn check_replacement(
        &self,
        keyring: &Keyring,
        name: &str,
        bytes: &[u8],
    ) -> Result<(), String> {
        self.check_attachment(name, bytes)?;
        let is_same = keyring.attachment(name).is_some_and(|old| old.expose().ct_eq(bytes).into());
        if is_same && keyring.status().exposed().contains(&Exposed::Attachment(name.to_owned())) {
            return Err(format!(
                "this file has the attachment {name} that was exposed: make a new secret"
            ));
        }
        Ok(())
    }
}
