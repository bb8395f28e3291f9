//! The kinds of device, and the drivers that another package supplies for them.

use core::fmt;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use nodeseal::keyring::{Provider, WayError};
use nodeseal::secret::SecretBytes;
use serde::{Deserialize, Serialize};

use super::transit::TransitKey;

/// The drivers of this build.
pub(crate) static HARDWARE: OnceLock<Hardware> = OnceLock::new();

/// The drivers for devices, which need C libraries or an async runtime.
#[derive(Debug, Clone, Copy)]
pub struct Hardware {
    /// Returns the provider for a device.
    pub connect: fn(Connection) -> Result<Arc<dyn Provider>, WayError>,
    /// Returns the proxy that the environment names for a server's address.
    pub proxy_for: fn(&str) -> Option<String>,
}

/// Everything that a driver needs.
#[derive(Debug)]
#[non_exhaustive]
pub struct Connection {
    /// The device.
    pub device: Device,
    /// The time after which the command stops waiting.
    pub timeout: Duration,
    /// A token's PIN.
    pub pin: SecretBytes,
    /// The file in which a token's refusal of the PIN is recorded.
    pub refusal: PathBuf,
    /// A token is to get a new key first.
    pub generate_key: bool,
}

pub(crate) fn hardware() -> io::Result<Hardware> {
    let why = "this build has no hardware providers: use the one from `cargo install --locked --path providers/cli`";
    HARDWARE.get().copied().ok_or_else(|| io::Error::other(why))
}

/// A device that keeps the secret of a slot.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Device {
    /// A TPM 2.0.
    Tpm(TpmChip),
    /// A PKCS#11 token.
    Pkcs11(Pkcs11Token),
    /// A Kubernetes KMS v2 plugin.
    Kms(KmsPlugin),
    /// A key of the Transit engine of Vault or OpenBao.
    Transit(Box<TransitKey>),
}

/// The settings for a TPM.
#[derive(Debug, Clone, clap::Args, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct TpmChip {
    /// The PCRs that must keep their present values, such as 4,7. Include one that the firmware measures.
    #[arg(long, required = true, value_delimiter = ',', value_parser = clap::value_parser!(u8).range(..24))]
    pub pcrs: Vec<u8>,
    /// The connection to the TPM.
    #[arg(long, default_value = "device:/dev/tpmrm0")]
    pub tcti: String,
}

/// The settings for a token.
#[derive(Debug, Clone, clap::Args, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Pkcs11Token {
    /// The path of the token's library. Only root and this user may be able to change it.
    #[arg(long, value_name = "FILE")]
    pub module: PathBuf,
    /// The token's label.
    #[arg(long, value_name = "LABEL")]
    pub token: String,
    /// The label of the AES key on the token.
    #[arg(long, value_name = "LABEL", default_value = "nodeseal")]
    pub key_label: String,
    /// The file that holds the PIN. It is read each time that the store is opened.
    #[arg(long, value_name = "FILE")]
    pub pin_file: PathBuf,
}

/// The settings for a KMS plugin.
#[derive(Debug, Clone, clap::Args, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct KmsPlugin {
    /// The path of the plugin's Unix socket.
    #[arg(long, value_name = "FILE")]
    pub socket: PathBuf,
    /// The start of the key IDs to accept. Google: the key's name and `/`. Vault: an empty string. AWS and Azure: the
    /// whole ID. Can be repeated.
    #[arg(long = "key-id", required = true, value_name = "PREFIX")]
    pub key_ids: Vec<String>,
}

impl Device {
    pub(crate) const fn kind(&self) -> &'static str {
        match self {
            Self::Tpm(_) => "tpm",
            Self::Pkcs11(_) => "pkcs11",
            Self::Kms(_) => "kms",
            Self::Transit(_) => "transit",
        }
    }

    /// Makes the paths independent of the working directory.
    pub(crate) fn absolute(mut self) -> io::Result<Self> {
        let paths = match &mut self {
            Self::Tpm(_) => Vec::new(),
            Self::Pkcs11(token) => vec![&mut token.module, &mut token.pin_file],
            Self::Kms(plugin) => {
                let text = plugin.socket.to_string_lossy().into_owned();
                let path = text.strip_prefix("unix://").unwrap_or(&text);
                // The provider refuses an abstract socket, and says why.
                let is_path = !path.starts_with('@') && !text.starts_with("unix:///@");
                if is_path && path != text {
                    plugin.socket = path.into();
                }
                is_path.then_some(&mut plugin.socket).into_iter().collect()
            }
            Self::Transit(key) => key.files().map(|(_, path)| path).collect(),
        };
        for path in paths {
            *path = std::path::absolute(&*path)?;
        }
        Ok(self)
    }
}

impl fmt::Display for Device {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tpm(TpmChip { pcrs, tcti }) => write!(f, "PCRs {pcrs:?} of {tcti}"),
            Self::Pkcs11(Pkcs11Token { module, token, key_label, .. }) => {
                write!(f, "key {key_label:?} on token {token:?} of {}", module.display())
            }
            Self::Kms(KmsPlugin { socket, key_ids }) => {
                write!(f, "keys {key_ids:?} at {}", socket.display())
            }
            Self::Transit(it) => {
                write!(f, "key {:?} in {:?} at {:?}", it.key, it.mount, it.address)
            }
        }
    }
}
