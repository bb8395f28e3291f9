//! Arguments of the `unlock-method` commands.

use std::path::PathBuf;

use clap::Subcommand;
use nodeseal::id::NodeId;

use super::{Data, List};
use crate::method::device::{KmsPlugin, Pkcs11Token, TpmChip};
use crate::method::transit::TransitKey;
use crate::method::{PASSPHRASE, PEERS};

#[derive(Subcommand)]
pub(crate) enum UnlockMethod {
    /// Adds a way to open the store, once it has proven to work. Backups still need the unlock key.
    ///
    /// A device's settings go into the directory that NODESEAL_METHODS_DIR names. Create one for each store, on another
    /// volume than its data, and set the variable for every command. While it is set, a store must be locked.
    #[command(subcommand)]
    Add(NewMethod),
    /// Lists the methods. Needs no key, and asks no device.
    Ls {
        #[command(flatten)]
        list: List,
        #[command(flatten)]
        data: Data,
    },
    /// Opens the key file with each method. Exits with code 3 if one fails, or is still under a previous key of its
    /// device.
    Test {
        /// The methods. Defaults to all.
        #[arg(value_name = "NAME")]
        names: Vec<String>,
        /// Tries a PIN although the token has refused it before. Never use it in a script: the token may lock itself.
        #[arg(long)]
        retry_pin: bool,
        #[command(flatten)]
        data: Data,
    },
    /// Removes a method and its settings for good, and re-seals the store under a new DEK.
    ///
    /// A key or another method must open the store.
    ///
    /// If the method's secret has leaked, run `unlock-key rotate --leaked` instead, which removes all methods.
    Rm {
        /// The method.
        name: String,
        #[command(flatten)]
        data: Data,
    },
}

#[derive(Subcommand)]
pub(crate) enum NewMethod {
    /// Adds a passphrase of at least 8 characters.
    Passphrase {
        /// The file that holds it, `-` for standard input. On a terminal, it is asked for twice.
        #[arg(long, value_name = "FILE|-", default_value = "-")]
        new_passphrase_file: PathBuf,
        #[command(flatten)]
        data: Data,
    },
    /// Adds a TPM 2.0. Needs the build with hardware providers.
    Tpm {
        #[command(flatten)]
        chip: TpmChip,
        #[command(flatten)]
        new: NewDevice,
    },
    /// Adds a PKCS#11 token, such as an HSM. Needs the build with hardware providers.
    Pkcs11 {
        #[command(flatten)]
        token: Pkcs11Token,
        /// Generates a key on the token first. All stores that use this label move to the new key.
        #[arg(long)]
        generate_key: bool,
        /// Tries a PIN although the token has refused it before. Never use it in a script: the token may lock itself.
        #[arg(long)]
        retry_pin: bool,
        #[command(flatten)]
        new: NewDevice,
    },
    /// Adds a key management service, through its Kubernetes KMS v2 plugin. Needs the build with hardware providers.
    Kms {
        #[command(flatten)]
        plugin: KmsPlugin,
        #[command(flatten)]
        new: NewDevice,
    },
    /// Adds a key of the Transit engine of Vault or OpenBao. Needs the build with hardware providers.
    Transit {
        #[command(flatten)]
        key: Box<TransitKey>,
        #[command(flatten)]
        new: NewDevice,
    },
}

#[derive(clap::Args)]
pub(crate) struct NewDevice {
    /// The method's name. Defaults to its kind.
    #[arg(long, value_parser = name)]
    pub(crate) name: Option<String>,
    /// The time that a command waits for the device before it tries the next method.
    #[arg(long, value_name = "SECONDS", default_value_t = 10, value_parser = clap::value_parser!(u16).range(1..=600))]
    pub(crate) timeout: u16,
    #[command(flatten)]
    pub(crate) data: Data,
}

/// Checks a name, which becomes part of a path.
fn name(text: &str) -> Result<String, &'static str> {
    if [PASSPHRASE, PEERS].contains(&text) {
        return Err("this name is reserved");
    }
    let why = "expected up to 64 letters, digits, `.`, `_` and `-`, with a letter or digit first";
    NodeId::new(text).map(|_| text.to_owned()).map_err(|_| why)
}
