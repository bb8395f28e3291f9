//! The settings for Vault or OpenBao, their defaults, and the files that they may name.

use std::path::{Path, PathBuf};
use std::{env, fmt, fs};

use serde::{Deserialize, Serialize};

use crate::fail::{Failure, Result};
use crate::stdio;

/// The most symbolic links that Linux follows in one path.
const MAX_LINKS: usize = 40;

/// The settings for Vault or OpenBao.
#[derive(Clone, clap::Args, Serialize, Deserialize)]
#[command(group = clap::ArgGroup::new("login").args(["token_file", "role_id", "kubernetes_role"]))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct TransitKey {
    /// The server's address, such as `https://vault:8200`.
    #[arg(long, value_name = "URL", env = "VAULT_ADDR", hide_env_values = true)]
    pub address: String,
    /// The name of the Transit key.
    #[arg(long, value_name = "NAME")]
    pub key: String,
    /// The path at which the Transit engine is mounted.
    #[arg(long, value_name = "PATH", default_value = "transit")]
    pub mount: String,
    /// The namespace of the engine and the login. The default is `$VAULT_NAMESPACE`.
    #[arg(long, value_name = "PATH")]
    pub namespace: Option<String>,
    /// The file of a private CA, or of the server's own certificate. It is trusted in place of the system's CAs. The default is
    /// `$VAULT_CACERT`.
    #[arg(long, value_name = "FILE")]
    pub ca_file: Option<PathBuf>,
    /// Logs in with the token in this file. It is read and renewed each time that the store is opened. Name no login if an
    /// agent at the address adds the token.
    #[arg(long, value_name = "FILE")]
    pub token_file: Option<PathBuf>,
    /// Logs in with AppRole, under this role ID.
    #[arg(long, value_name = "ID", requires = "secret_id_file")]
    pub role_id: Option<String>,
    /// The file that holds the AppRole's secret ID.
    #[arg(long, value_name = "FILE", requires = "role_id", conflicts_with_all = ["token_file", "kubernetes_role"])]
    pub secret_id_file: Option<PathBuf>,
    /// Logs in with the pod's Kubernetes service account, under this role.
    #[arg(long, value_name = "ROLE")]
    pub kubernetes_role: Option<String>,
    /// The file that holds the service account's token, if it is not in the usual place.
    #[arg(long, value_name = "FILE", requires = "kubernetes_role", conflicts_with_all = ["token_file", "role_id"])]
    pub jwt_file: Option<PathBuf>,
    /// The path at which the login method is mounted, if it is not `approle` or `kubernetes`.
    #[arg(long, value_name = "PATH", conflicts_with = "token_file")]
    pub login_mount: Option<String>,
    /// The file of a client certificate, for a server that demands one. The default is `$VAULT_CLIENT_CERT`.
    #[arg(long, value_name = "FILE")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_cert_file: Option<PathBuf>,
    /// The file of that certificate's private key. The default is `$VAULT_CLIENT_KEY`.
    #[arg(long, value_name = "FILE")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_key_file: Option<PathBuf>,
    /// The proxy through which the server is reached, or an empty text for none. The default is `$HTTPS_PROXY`, unless
    /// `$NO_PROXY` lists the server. Loopback is never proxied. A user and a password are not saved: each command takes them from
    /// that variable, if it still names this proxy.
    #[arg(long, value_name = "URL")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub proxy: Option<String>,
}

impl TransitKey {
    /// Takes what the options leave open from the environment, and refuses what later commands must not rely on. `data` is the
    /// data directory.
    pub(crate) fn complete(
        &mut self,
        data: &Path,
        proxy_for: fn(&str) -> Option<String>,
    ) -> Result<()> {
        let usage = |why: &str| Err(Failure::Usage(why.to_owned()));
        // Before the audit file gets it.
        if self.address.contains(['@', '?', '#']) {
            return usage("--address must have neither a user nor a query");
        }
        if self.proxy.as_ref().is_some_and(|it| it.contains('@')) {
            return usage(
                "other users can see a password in --proxy: pass that proxy in HTTPS_PROXY",
            );
        }
        let namespace = self.namespace.take().or_else(|| env::var("VAULT_NAMESPACE").ok());
        self.namespace = namespace.filter(|it| !it.is_empty());
        let default = || proxy_for(&self.address).map(|it| without_login(&it));
        self.proxy = self.proxy.take().or_else(default).filter(|it| !it.is_empty());
        if !self.address.starts_with("http://") {
            for (file, variable) in [
                (&mut self.ca_file, "VAULT_CACERT"),
                (&mut self.client_cert_file, "VAULT_CLIENT_CERT"),
                (&mut self.client_key_file, "VAULT_CLIENT_KEY"),
            ] {
                let default =
                    || env::var_os(variable).filter(|it| !it.is_empty()).map(PathBuf::from);
                *file = file.take().or_else(default);
            }
        }
        if self.client_cert_file.is_some() != self.client_key_file.is_some() {
            return usage(
                "a client certificate needs both --client-cert-file and --client-key-file, or their variables",
            );
        }
        // The path is not repeated, because it may wrongly be the secret itself.
        self.files().try_for_each(|(what, path)| match fault(path, data) {
            Some(why) => Err(Failure::Refused(format!("the {what} file {why}"))),
            None => Ok(()),
        })
    }

    /// Returns the saved proxy, with the user and the password that `HTTPS_PROXY` has for it now. Version 0.3.0 saved them too.
    #[must_use]
    pub fn proxy_with_login(&self) -> Option<String> {
        let saved = self.proxy.as_deref()?;
        let variables =
            ["HTTPS_PROXY", "https_proxy"].into_iter().filter_map(|it| env::var(it).ok());
        Some(with_login(saved, variables))
    }

    pub(super) fn files(&mut self) -> impl Iterator<Item = (&'static str, &mut PathBuf)> {
        let all = [
            ("CA", &mut self.ca_file),
            ("token", &mut self.token_file),
            ("secret ID", &mut self.secret_id_file),
            ("service account token", &mut self.jwt_file),
            ("client certificate", &mut self.client_cert_file),
            ("client key", &mut self.client_key_file),
        ];
        all.into_iter().filter_map(|(what, path)| Some((what, path.as_mut()?)))
    }

    /// Returns `true` if version 1 of the settings cannot hold these.
    pub(super) const fn needs_version_2(&self) -> bool {
        let logs_in =
            self.token_file.is_some() || self.role_id.is_some() || self.kubernetes_role.is_some();
        !logs_in || self.client_cert_file.is_some() || self.proxy.is_some()
    }
}

impl fmt::Debug for TransitKey {
    /// Leaves out the proxy, which may hold a password.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TransitKey").field("key", &self.key).finish_non_exhaustive()
    }
}

/// Returns a proxy's URL without its user and password.
fn without_login(url: &str) -> String {
    let Some((before, place)) = url.rsplit_once('@') else { return url.to_owned() };
    before
        .split_once("://")
        .map_or_else(|| place.to_owned(), |(scheme, _)| format!("{scheme}://{place}"))
}

/// Returns the first of `urls` that adds a login to the proxy `saved`, or else `saved`. No other host or port gets that login.
fn with_login(saved: &str, mut urls: impl Iterator<Item = String>) -> String {
    let place = |url: &str| {
        url.to_ascii_lowercase().trim_start_matches("http://").trim_end_matches('/').to_owned()
    };
    let found = urls.find(|url| url.contains('@') && place(&without_login(url)) == place(saved));
    found.unwrap_or_else(|| saved.to_owned())
}

/// Says why later commands must not read `path`. The provider reports a missing file.
fn fault(path: &Path, data: &Path) -> Option<&'static str> {
    let stream = "is a pipe, a descriptor or a directory, but every later command reads it: name a regular file";
    if stdio::is_stdin(path) || fs::metadata(path).is_ok_and(|it| !it.is_file()) {
        return Some(stream);
    }
    let (mut hop, data) = (std::path::absolute(path).ok()?, fs::canonicalize(data).ok());
    // `/dev/stdin` can lead to a regular file, so each link on the way counts.
    for _ in 0..MAX_LINKS {
        let dir = fs::canonicalize(hop.parent()?).ok()?;
        if ["/proc", "/dev/fd"].iter().any(|it| hop.starts_with(it) || dir.starts_with(it)) {
            return Some(stream);
        } else if data.as_ref().is_some_and(|data| dir.starts_with(data)) {
            return Some(
                "is inside the data directory, so a thief of that would have it: move it to another volume",
            );
        }
        hop = dir.join(fs::read_link(&hop).ok()?);
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_login_is_not_saved_and_goes_only_to_the_saved_proxy() {
        let used = |saved, variable: &str| with_login(saved, [variable.to_owned()].into_iter());
        for (variable, saved) in [
            ("http://me:p@ss/word@proxy:3128", "http://proxy:3128"),
            ("https://me@[fd00::1]:3128/", "https://[fd00::1]:3128/"),
            ("me:hunter2@proxy", "proxy"),
        ] {
            assert_eq!((&*without_login(variable), &*used(saved, variable)), (saved, variable));
        }
        let saved = "http://proxy:3128";
        assert_eq!(used(saved, "me:new@PROXY:3128/"), "me:new@PROXY:3128/");
        for other in
            ["http://me:new@other:3128", "http://me:new@proxy:80", "https://me:new@proxy:3128", ""]
        {
            assert_eq!(used(saved, other), saved);
        }
        let released = "http://me:old@proxy:3128";
        assert_eq!(used(released, "http://me:new@proxy:3128"), released);
    }
}
