//! The `recovery` commands. A recovery key is generated offline and kept on paper.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Subcommand;
use nodeseal::fs::{Fs, RealFs};
use nodeseal::key::{RecoveryKey, RecoveryShare};
use nodeseal::secret::SecretBytes;

use crate::cluster::{self, args::Data};
use crate::fail::{Failure, Result};
use crate::new_key::{Destination, Home, Target};
use crate::stdio;

/// Digits of a share on a printed line, with their hyphens: eight groups.
const LINE: usize = 40;

#[derive(Subcommand)]
pub(crate) enum Recovery {
    /// Generates a recovery key.
    New {
        #[command(flatten)]
        to: Destination,
    },
    /// Writes a recovery key's card, which is all that a store needs to enroll the key. The card opens nothing.
    Card {
        #[command(flatten)]
        key: KeyFile,
        /// The file for the card (0600), which must not exist.
        #[arg(long, value_name = "FILE")]
        to: PathBuf,
    },
    /// Splits a recovery key into shares, one printable page each.
    Split {
        #[command(flatten)]
        key: KeyFile,
        /// The number of shares that are needed to recover the key.
        #[arg(long, value_name = "NUMBER")]
        threshold: u8,
        /// The number of shares.
        #[arg(long, value_name = "NUMBER")]
        shares: u8,
        /// The directory for the pages, `share-1.txt` and so on. It is created if it is missing.
        #[arg(long, value_name = "DIR")]
        to: PathBuf,
    },
    /// Combines shares into the recovery key. White space, hyphens and case do not matter.
    Combine {
        /// Files with shares, `-` for standard input.
        #[arg(required = true, value_name = "FILE|-")]
        shares: Vec<PathBuf>,
        #[command(flatten)]
        to: Destination,
    },
    /// Lets a recovery key open an embedded store and its later backups.
    ///
    /// The unlock key keeps working. A store has only one recovery key, so run `recovery drop` first to replace it.
    /// Only a key that a leak has exposed is replaced without that.
    Enroll {
        /// The file with the key's card.
        card: PathBuf,
        #[command(flatten)]
        data: Data,
    },
    /// Removes the recovery key from an embedded store for good.
    ///
    /// It and its shares then open only earlier backups, and it cannot be enrolled again. `status` then asks for a new
    /// one, until you run `recovery enroll` or `recovery decline`.
    Drop {
        #[command(flatten)]
        data: Data,
    },
    /// Keeps an embedded store without a new recovery key, so that `status` stops asking for one.
    ///
    /// If the unlock key is then lost, so are the secrets. You can still enroll a recovery key later.
    Decline {
        #[command(flatten)]
        data: Data,
    },
}

#[derive(clap::Args)]
pub(crate) struct KeyFile {
    /// The file that holds the recovery key (NSRECOVERY-1-…), `-` for standard input.
    #[arg(long, value_name = "FILE|-")]
    recovery_key_file: PathBuf,
}

impl KeyFile {
    fn read(&self) -> Result<RecoveryKey> {
        stdio::secret(&self.recovery_key_file, "recovery key", RecoveryKey::from_saved)
    }
}

pub(crate) fn run(command: Recovery) -> Result<ExitCode> {
    match command {
        Recovery::New { to } => {
            to.target().save(&RecoveryKey::generate()?.to_text(), Home::AnyStore)?
        }
        Recovery::Card { key, to } => {
            stdio::write_new(&to, &[key.read()?.card().to_bytes().expose()])?;
        }
        Recovery::Split { key, threshold, shares, to } => {
            let split = key.read()?.split(threshold, shares)?;
            Target::File(&to.join("share-1.txt")).check(Home::AnyStore)?;
            RealFs::default().create_dir_all(&to).map_err(Failure::io(&to))?;
            let mut written = Vec::new();
            for share in split {
                let file = to.join(format!("share-{}.txt", share.number()));
                stdio::write_new(&file, &[page(&share, shares).expose()]).inspect_err(|_| {
                    // Enough leftover shares would reveal the key.
                    written.iter().for_each(|file| drop(fs::remove_file(file)));
                })?;
                written.push(file);
            }
        }
        Recovery::Combine { shares, to } => {
            let shares = read_shares(&shares)?;
            to.target().save(&RecoveryKey::combine(&shares)?.to_text(), Home::AnyStore)?;
        }
        Recovery::Enroll { card, data } => {
            return cluster::enroll_recovery(&data, &stdio::card(&card)?);
        }
        Recovery::Drop { data } => return cluster::drop_recovery(&data),
        Recovery::Decline { data } => return cluster::decline_recovery(&data),
    }
    Ok(ExitCode::SUCCESS)
}

/// Returns a share as a page to print.
fn page(share: &RecoveryShare, count: u8) -> SecretBytes {
    let mut head = String::new();
    // Writing to a string does not fail.
    let _ = writeln!(
        head,
        "Recovery key, share {} of {count}. Any {} of them recover the key.\nSet {}\n",
        share.number(),
        share.threshold(),
        share.fingerprint(),
    );
    let text = share.to_text();
    let mut page = SecretBytes::with_capacity(head.len() + text.len() * 2 + 200);
    page.extend_from_slice(head.as_bytes());
    for line in text.as_bytes().chunks(LINE) {
        page.extend_from_slice(line);
        page.extend_from_slice(b"\n");
    }
    page.extend_from_slice(
        b"\nKeep it apart from the others. To use it: nodeseal recovery combine\n",
    );
    page
}

/// Reads shares from pages, or as they were typed. A file's further shares count only if they are new to the set.
fn read_shares(files: &[PathBuf]) -> Result<Vec<RecoveryShare>> {
    let (mut shares, mut further) = (Vec::new(), BTreeMap::new());
    for file in files {
        let mut found = stdio::secret(file, "share", RecoveryShare::all_from_saved)?.into_iter();
        shares.extend(found.next());
        let set = shares.first().map(RecoveryShare::fingerprint);
        let found = found.filter(|share| Some(share.fingerprint()) == set);
        further.extend(found.map(|share| (share.number(), share)));
    }
    further.retain(|number, _| shares.iter().all(|share| share.number() != *number));
    shares.extend(further.into_values());
    Ok(shares)
}
