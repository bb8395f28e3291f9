//! Unlocking through Vault, in a build with the feature `vault`.

#[cfg(feature = "vault")]
use std::path::PathBuf;

use nodeseal::NodeDir;

/// The provider's name in the key file.
pub(crate) const PROVIDER: &str = "vault";
/// What to do with a node that has no slot for Vault.
pub(crate) const ENROLL: &str =
    "start the node with --with-key, and once it is a member, run `kv-server enroll`";

/// The options of `create` and `run`.
#[cfg(feature = "vault")]
#[derive(clap::Args)]
pub(crate) struct Vault {
    /// Unlock through the Vault at this address, such as `https://vault:8200`.
    #[arg(long, value_name = "URL", requires_all = ["role_id", "secret_id_file"])]
    vault: Option<String>,
    /// The certificate of Vault's CA, or Vault's own if that is self-signed. The default is the system's CAs.
    #[arg(long, value_name = "FILE", requires = "vault")]
    vault_ca: Option<PathBuf>,
    /// The name of the Transit key.
    #[arg(long, value_name = "NAME", default_value = "nodeseal")]
    vault_key: String,
    /// The ID of this node's AppRole, on the mount `auth/nodeseal`.
    #[arg(long, value_name = "ID", requires = "vault")]
    role_id: Option<String>,
    /// The file of that role's secret ID. Keep it off the disk that holds the node's directory.
    #[arg(long, value_name = "FILE", requires = "vault")]
    secret_id_file: Option<PathBuf>,
}

#[cfg(feature = "vault")]
impl Vault {
    pub(crate) const fn is_set(&self) -> bool {
        self.vault.is_some()
    }

    pub(crate) fn add_to(&self, dir: NodeDir) -> NodeDir {
        use nodeseal_transit::{Login, TransitProvider};

        let (Some(address), Some(role), Some(secret)) =
            (&self.vault, &self.role_id, &self.secret_id_file)
        else {
            return dir;
        };
        let provider =
            TransitProvider::new(address, &self.vault_key, Login::app_role(role, secret));
        let provider =
            self.vault_ca.iter().fold(provider.login_mount("nodeseal"), TransitProvider::ca_file);
        dir.provider(PROVIDER, std::sync::Arc::new(provider))
    }
}

/// This build has no such options.
#[cfg(not(feature = "vault"))]
#[derive(clap::Args)]
pub(crate) struct Vault {}

#[cfg(not(feature = "vault"))]
impl Vault {
    pub(crate) const fn is_set(&self) -> bool {
        false
    }

    pub(crate) const fn add_to(&self, dir: NodeDir) -> NodeDir {
        dir
    }
}
