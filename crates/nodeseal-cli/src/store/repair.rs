//! The `store repair` command: finds the risks that an operator must accept for a store to open again.

use std::process::ExitCode;

use nodeseal::store::{Accept, Corruption, Options};
use nodeseal::{Error, ErrorCause, ErrorKind, Keyring, Store};

use super::{StoreArgs, UNSUPPORTED, is_damage};
use crate::fail::{CORRUPTED, Failure, Result, cause};
use crate::keys::Access;

const ALL: [Accept; 6] = [
    Accept::HighWater,
    Accept::Snapshot,
    Accept::Corruption,
    Accept::Floor,
    Accept::Fence,
    Accept::Log,
];

pub(super) fn run(args: &StoreArgs, accept: bool) -> Result<ExitCode> {
    // Holding the keyring keeps other processes from opening the store.
    let keyring = args.keyring(if accept { Access::Write } else { Access::Read })?;
    let error = match args.open(&keyring, args.options()).map(|store| store.healed()) {
        Ok(damaged) => return mend(args, &keyring, &damaged, accept),
        Err(error) => error,
    };
    // If a newer version wrote it, the log must stay as it is.
    let is_unsupported = error.kind() == ErrorKind::Unsupported;
    let is_older = error.exact_cause() == Some(ErrorCause::OlderKeyFile);
    let is_earlier = matches!(error, Error::EarlierRelease { .. });
    if is_older || is_earlier || !is_unsupported && !is_damage(&error, &args.dir) {
        return Err(error.into());
    }
    say!("refused: {}", cause(&error))?;
    if is_unsupported {
        say!("{UNSUPPORTED}")?;
    }
    let needed = match plan(args, &keyring) {
        // The store does not open even with everything accepted.
        Err(Failure::Library(error))
            if error.kind() == ErrorKind::Unsupported || is_damage(&error, &args.dir) =>
        {
            vec![Accept::Corruption]
        }
        needed => needed?,
    };
    if is_unsupported
        || needed
            .iter()
            .any(|one| matches!(one, Accept::Snapshot | Accept::Corruption | Accept::Log))
    {
        tell!(
            "repair cannot recover lost data, so nothing was changed: restore a backup, or \
             let a peer's snapshot replace the log; for a store that `init` created, try \
             `backup --salvage` first"
        );
        return Ok(ExitCode::from(CORRUPTED));
    }
    if !accept {
        say!("planned only: nothing was changed")?;
        return Ok(ExitCode::SUCCESS);
    }
    drop(Store::open(&args.dir, &keyring, accepting(args, &needed))?);
    args.open(&keyring, args.options())?;
    tell!(
        "accepted these risks for good: the store is no longer refused for what it may have lost"
    );
    say!("done: the store opens")?;
    Ok(ExitCode::SUCCESS)
}

/// Replaces a damaged snapshot file with the intact copy, which risks nothing.
fn mend(
    args: &StoreArgs,
    keyring: &Keyring,
    damaged: &[Corruption],
    accept: bool,
) -> Result<ExitCode> {
    for damage in damaged {
        say!("to repair: {}{}", damage.what, damage.location)?;
    }
    if damaged.is_empty() {
        say!("the store opens: nothing to repair")?;
    } else if accept {
        drop(Store::open(&args.dir, keyring, args.options())?);
        if !args.open(keyring, args.options())?.healed().is_empty() {
            return Err(Failure::Refused(
                "the store opens, but that file cannot be replaced".into(),
            ));
        }
        say!("done: the store opens")?;
    } else {
        say!("planned only: nothing was changed")?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Finds the minimal set of risks to accept, and prints them.
fn plan(args: &StoreArgs, keyring: &Keyring) -> Result<Vec<Accept>> {
    let open = |what: &[Accept]| args.open(keyring, accepting(args, what));
    // This includes risks that were accepted earlier or that follow from others.
    let mut needed = open(&ALL)?.accepted();
    for one in ALL {
        let fewer: Vec<Accept> = needed.iter().copied().filter(|other| *other != one).collect();
        if fewer.len() < needed.len() && open(&fewer).is_ok() {
            needed = fewer;
        }
    }
    for one in &needed {
        say!("to accept: {}", meaning(*one))?;
    }
    let store = open(&needed)?;
    for damage in store.corruptions() {
        say!("corrupted: {}{}", damage.what, damage.location)?;
    }
    say!("the log ends with entry {}", store.state().last.index)?;
    Ok(needed)
}

fn accepting(args: &StoreArgs, what: &[Accept]) -> Options<'static> {
    what.iter().fold(args.options(), |options, one| options.accept(*one))
}

const fn meaning(accept: Accept) -> &'static str {
    match accept {
        Accept::HighWater => {
            "the end of the log may have been truncated; a raft node must not vote"
        }
        Accept::Snapshot => "the snapshot is missing or corrupted",
        Accept::Corruption => "entries are missing or corrupted",
        Accept::Floor => {
            "the log may have been replaced with an older copy; a raft node must not vote"
        }
        Accept::Fence => "the log may be forged: it is under a DEK that was exposed",
        Accept::Log => "the segments (*.wal) are missing or cut off, and only the snapshot is left",
        _ => "something that this version of the command does not know",
    }
}
