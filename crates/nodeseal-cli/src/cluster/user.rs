//! The user who runs the command.

/// Identifies the user who runs the command, for the audit file.
pub(super) fn current_user() -> String {
    format!("uid {}", rustix::process::geteuid().as_raw())
}
