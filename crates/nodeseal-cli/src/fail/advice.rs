//! The next step after an error, as a suffix for its message.
//!
//! The library's advice cannot name commands or options, so they are added here. The suffix is empty if the message already says
//! what to do.

use std::io::{self, ErrorKind};
use std::path::Path;

use nodeseal::cluster::{ObjectKind, Refusal};
use nodeseal::{Error, ErrorCause, Misuse};
use rustix::io::Errno;

/// Returns the next step after a library error.
pub(super) fn after_error(error: &Error) -> String {
    let own = match error {
        Error::Exposed(_) => {
            "; restore a backup or, if nobody else could write to the disk, see the options with \
             `store repair --dry-run`"
        }
        Error::Unsupported { cause: Some(ErrorCause::Swap), .. } => {
            "; omit --require-no-swap if the secrets may be swapped"
        }
        Error::Unsupported { cause: Some(ErrorCause::Propagation), .. } => {
            "; run `deliver` outside the sandbox, use --in-place, or pass --same-namespace if the runtime is inside it"
        }
        Error::Unsupported { cause: Some(ErrorCause::OwnerOffset), .. } => {
            "; check --uid-offset and --gid-offset"
        }
        Error::Unsupported { cause: Some(ErrorCause::SelinuxContext), .. } => {
            "; check --selinux-context, or omit it if SELinux is off"
        }
        Error::RolledBack { cause: Some(ErrorCause::OlderKeyFile), .. } => {
            "; if it is, move node.keys away and run `keys restore`; otherwise keep node.keys, run \
             `backup FILE --salvage --accept-older-key-file`, and `restore` that new backup with `--to FILE`"
        }
        Error::Corrupted { cause: Some(ErrorCause::OtherKeyspace), .. } => {
            "; the log or the key file is another store's: if it is the key file, move it away and \
             run `keys restore`"
        }
        Error::Missing(path) if path.ends_with("node.keys") => {
            "; check the path, and that its volume is mounted; if node.keys.spare is there, run \
             `keys restore`"
        }
        Error::Missing(path) if path.parent().is_some_and(lacks_directory) => {
            "; its directory does not exist: check the path, and that its volume is mounted"
        }
        Error::Corrupted { cause: Some(ErrorCause::ShortStream), .. } => {
            "; the file is truncated: keep it, and use an intact copy or backup"
        }
        Error::Corrupted { cause: Some(ErrorCause::NothingToSalvage), .. } => {
            "; if it has another manager's files, pass that manager's directory with --with, and \
             its key with --with-unlock-key-file if that differs"
        }
        Error::Exists(path) if path.ends_with("node.keys.spare") => {
            "; it may be the last copy of a store's keys: run `keys restore`"
        }
        Error::Compacted { .. } => "; if another process was writing, try again",
        Error::Io { op: "mount", .. } => {
            "; run the command as root, which names the way for another user's store, or use \
             --in-place with a directory on a tmpfs"
        }
        Error::Io { op: "read", path, source }
            if Errno::from_io_error(source) == Some(Errno::IO)
                && path
                    .extension()
                    .is_some_and(|it| it == "wal" || it == "snap" || it == "high-water") =>
        {
            "; check the disk, and save what is intact with `backup --salvage FILE`, or for a \
             manager with `swarm salvage`"
        }
        Error::Misuse(Misuse::ForeignMount) => "; unmount it, then try again",
        Error::Misuse(Misuse::SameUnlockKey) => "; use a different key",
        Error::Misuse(Misuse::ManagerNotLocked) => {
            "; check --state-dir if you expected a locked one"
        }
        Error::Misuse(Misuse::OnlyManager) => "; check --state-dir if you expected several",
        Error::Misuse(Misuse::UnreachableAddress) => {
            "; pass this node's own IP address and a port other than 0"
        }
        Error::Misuse(Misuse::RemovedManager) => {
            "; use the directory of a manager that is still a member"
        }
        _ => return error.advice().map(|advice| format!("; {advice}")).unwrap_or_default(),
    };
    own.to_owned()
}

fn lacks_directory(dir: &Path) -> bool {
    !dir.as_os_str().is_empty() && !dir.exists()
}

/// Returns the next step after an I/O error.
pub(super) fn after_io(error: &io::Error) -> String {
    // An error of no known kind and without a code is one of ours, and has its own text.
    if error.raw_os_error().is_none()
        && matches!(
            error.kind(),
            ErrorKind::Other
                | ErrorKind::Interrupted
                | ErrorKind::InvalidInput
                | ErrorKind::InvalidData
        )
    {
        return String::new();
    }
    after_error(&Error::Stream(error.kind().into()))
}

/// Returns the next step after the store refused a request.
pub(super) fn after_refusal(refusal: &Refusal) -> &'static str {
    match refusal {
        Refusal::Exists { kind: ObjectKind::Secret, .. } => {
            "; choose another name, or give it a new payload with `secret rotate`"
        }
        Refusal::Exists { .. } => "; choose another name",
        Refusal::NotFound { kind, .. } => after_not_found(*kind),
        Refusal::SecretsNotFound { .. } => after_not_found(ObjectKind::Secret),
        // `secret rm` adds the commands that release a secret.
        Refusal::InUse { kind: ObjectKind::Node | ObjectKind::Service, .. } => {
            "; find its tasks with `task ls`, and stop them with `task stop`"
        }
        Refusal::Denied { .. } => "; compare its labels with the policy in `secret inspect`",
        Refusal::OutOfSequence { .. } | Refusal::PayloadKey { .. } => "; run the command again",
        _ => "",
    }
}

/// Returns the next step after an object was not found.
const fn after_not_found(kind: ObjectKind) -> &'static str {
    match kind {
        ObjectKind::Secret => "; run `secret ls` to list the secrets",
        ObjectKind::Version => "; run `secret versions` to list the versions",
        ObjectKind::Service => "; run `service ls` to list the services",
        ObjectKind::Task => "; run `task ls` to list the tasks",
        ObjectKind::Node => "; run `node ls` to list the nodes",
        _ => "",
    }
}

#[cfg(test)]
mod tests {
    use nodeseal::RecoveryFault;

    use super::*;
    use crate::fail::Failure;

    /// Fails unless `message` is `start` and a next step, whose commands and options exist.
    fn check(message: &str, start: &str) {
        let advice = message.strip_prefix(start).unwrap();
        assert!(advice.starts_with("; "), "{message}");
        let root = crate::help::command();
        for quoted in advice.split('`').skip(1).step_by(2) {
            let mut command = &root;
            for word in quoted.split(' ').filter(|word| *word != "FILE") {
                match word.strip_prefix("--") {
                    Some(long) => {
                        let mut options = command.get_arguments();
                        assert!(options.any(|it| it.get_long() == Some(long)), "{message}");
                    }
                    None => command = command.find_subcommand(word).expect(message),
                }
            }
        }
    }

    #[test]
    fn a_library_error_ends_with_the_next_step() {
        let source = || io::Error::other("failed");
        let errors = [
            Error::UnknownDek("00".into()),
            Error::UnknownKeyspace("log".into()),
            Error::Recovery(RecoveryFault::Twice),
            Error::Unauthentic,
            Error::Exposed("file".into()),
            Error::Missing("file".into()),
            Error::Exists("file".into()),
            Error::Busy("file".into()),
            Error::Compacted { upto: 1 },
            Error::Unprotected("may be swapped".into()),
            Error::Unrecorded { store: "log".into(), source: Box::new(Error::Poisoned) },
            Error::Unanchored("timed out".into()),
            Error::Io { op: "open", path: "file".into(), source: source() },
            Error::Stream(source()),
            Error::Random,
            Error::OutOfMemory,
            Error::Misuse(Misuse::ReadOnly),
        ];
        let states = [
            Misuse::ForeignMount,
            Misuse::SameUnlockKey,
            Misuse::ManagerNotLocked,
            Misuse::OnlyManager,
            Misuse::UnreachableAddress,
            Misuse::RemovedManager,
        ]
        .map(Error::Misuse);
        for error in errors.into_iter().chain(states) {
            let start = error.to_string();
            check(&Failure::from(error).to_string(), &start);
        }
    }

    #[test]
    fn a_truncated_stream_has_advice_of_its_own() {
        let (dir, me) = (tempfile::tempdir().unwrap(), nodeseal::Identity::new("c", "n").unwrap());
        let keyring = nodeseal::Keyring::create(&dir, &me, nodeseal::Protector::none(), &[]);
        let streams = keyring.unwrap().keyspace("files").unwrap().streams();
        let open = |len| streams.open("file", io::Cursor::new(vec![0; len])).unwrap_err();
        let (truncated, damaged) = (open(1), open(4096));
        assert_eq!(truncated.kind(), damaged.kind());
        assert_ne!(after_error(&truncated), after_error(&damaged));
    }

    #[test]
    fn a_system_error_ends_with_the_next_step() {
        for code in 1..40 {
            let error = io::Error::from_raw_os_error(code);
            let start = format!("file: {error}");
            check(&Failure::Io("file".into(), error).to_string(), &start);
        }
    }

    #[test]
    fn a_refusal_ends_with_the_next_step() {
        use ObjectKind::{Node, Secret, Service, Task, Version};
        let name = || "name".to_owned();
        let refusals = [
            Refusal::Exists { kind: Secret, name: name() },
            Refusal::InUse { kind: Node, name: name(), by: Vec::new(), more: 0 },
            Refusal::Denied { secret: name(), kind: Service, name: name() },
        ];
        let kinds = [Secret, Version, Service, Task, Node];
        let not_found = kinds.map(|kind| Refusal::NotFound { kind, id: name() });
        for refusal in refusals.into_iter().chain(not_found) {
            let start = refusal.to_string();
            check(&Failure::from(refusal).to_string(), &start);
        }
    }
}
