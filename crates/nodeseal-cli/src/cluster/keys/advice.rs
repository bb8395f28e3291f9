//! The library's refusals and duties, in terms of commands.

use nodeseal::Error;
use nodeseal::cluster::{Duty, KeyRefusal};
use nodeseal::keyring::Exposed;

use crate::fail::Failure;

impl From<KeyRefusal> for Failure {
    fn from(refusal: KeyRefusal) -> Self {
        let advice = match refusal {
            KeyRefusal::WrongKey => return Error::WrongKey.into(),
            KeyRefusal::Cluster(refusal) => return refusal.into(),
            KeyRefusal::NotLocked => "; run `lock --to FILE` to lock it",
            KeyRefusal::AlreadyLocked => "; use `unlock-key rotate` to change its key",
            KeyRefusal::Pending => "; run `unlock-key confirm` or `unlock-key withdraw` first",
            KeyRefusal::NonePending => "; run `unlock-key rotate --to FILE` to start a change",
            KeyRefusal::KeepsLeakedKey => {
                "; run `unlock-key confirm`, or `unlock-key rotate --leaked --to FILE`"
            }
            KeyRefusal::Strands => {
                "; if that is lost, keep a pending one with `unlock-key confirm`, or run \
                 `unlock-key rotate` first and use the new one"
            }
            KeyRefusal::HasRecoveryKey => ", with `recovery drop`",
            KeyRefusal::Lagging(_) => "; run `status` to see what ends the exposure",
            _ => "",
        };
        Self::Refused(format!("{refusal}{advice}"))
    }
}

/// Describes a duty and the commands that fulfill it.
pub(in crate::cluster) fn duty(duty: &Duty) -> String {
    match duty {
        Duty::ConfirmUnlockKey => {
            "the old unlock key and the new one both open the store, until `unlock-key confirm` or `withdraw`"
        }
        Duty::ChangeUnlockKey => {
            "the unlock key was set while the store held exposed keys: change it once more with `unlock-key rotate`"
        }
        Duty::ReplaceRecoveryKey => {
            "the recovery key was exposed, too, and still opens the store: run `recovery drop` now"
        }
        Duty::EnrollRecoveryKey => {
            "the store has had a recovery key, and has none: when nothing else is due, run `recovery new`, \
             `recovery card` and `recovery enroll`, or else `recovery decline`"
        }
        Duty::DeclareLeak => "the unlock key has leaked: run `unlock-key rotate --leaked --to FILE`",
        Duty::BeginIncarnation => {
            "changes may have been lost: repeat their revocations, then run `deliver --new-incarnation`"
        }
        Duty::RepairAudit => "the audit file lacks events: the next change records them, or else run `audit restart`",
        Duty::Maintain => "the keys need maintenance, which the next change to the store runs, such as `payload-key rotate`",
        Duty::Replace(method @ (Exposed::Passphrases(_) | Exposed::Provider(_))) => return exposed(method),
        other => return other.to_string(),
    }
    .to_owned()
}

/// Describes an exposed key and the command that replaces it.
pub(super) fn exposed(exposed: &Exposed) -> String {
    match exposed {
        Exposed::Dek(id) => {
            format!("DEK {id}: `lock` ends that, or the steps that are due if the store is locked")
        }
        Exposed::Attachment(name) => {
            format!("{name}: `lock` ends that, or the next change if the store is locked")
        }
        Exposed::UnlockKey => "the unlock key: `unlock-key rotate --leaked`".to_owned(),
        Exposed::RecoveryKey => "the recovery key: `recovery drop`".to_owned(),
        Exposed::Passphrases(_) => {
            "the passphrase: `unlock-method rm`, then add it again".to_owned()
        }
        Exposed::Provider(name) => format!("{name}: `unlock-method rm`, then add it again"),
        other => other.to_string(),
    }
}
