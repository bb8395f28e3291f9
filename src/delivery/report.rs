//! The report on the protections that a delivery lacks.

use core::fmt;

/// The protections of a delivery's files, as read back from the kernel.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeliveryReport {
    pub(super) missing: Vec<Missing>,
}

impl DeliveryReport {
    pub(super) const NOTHING: Self = Self { missing: Vec::new() };

    /// Returns the protections that could not be applied.
    ///
    /// An empty list means that the files have their own size-limited, memory-backed file system that never swaps. It
    /// is mounted `ro`, `nodev`, `nosuid` and `noexec`, and does not propagate elsewhere.
    #[must_use]
    pub fn missing(&self) -> &[Missing] {
        &self.missing
    }
}

/// One protection that a delivery lacks.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Missing {
    /// Pages may reach swap. The kernel rejected `noswap`, which needs Linux 6.4 and root in the initial user
    /// namespace.
    NoSwap {
        /// `Some(true)` if swap is currently enabled, or `None` if the kernel does not report it.
        swap_in_use: Option<bool>,
    },
    /// The files have no file system of their own. They are stored in the given directory, without a size limit.
    OwnMount,
    /// The files are on a file system that is not memory-backed, as permitted by [`DeliveryOptions::allow_disk`].
    ///
    /// [`DeliveryOptions::allow_disk`]: super::DeliveryOptions::allow_disk
    Memory,
    /// The mount lacks a flag: `ro`, `nodev`, `nosuid` or `noexec`.
    Flag(&'static str),
    /// The parent mount is shared, so the mount also appears in other mount namespaces.
    Private,
    /// The parent mount is a slave, so the tmpfs does not reach its master's namespace, and a runtime there binds an
    /// empty directory. A systemd unit with `PrivateMounts=`, `PrivateTmp=`, `ProtectSystem=` or a similar option has
    /// such mounts. A runtime in this process's namespace is not affected.
    Propagation,
    /// An earlier release or a kernel before 5.12 attached the tmpfs writable, and other namespaces may have such a
    /// copy. The file system itself is therefore made read-only, except during a recovery, withdrawal or update,
    /// and afterward if a file is open that was removed or is being written.
    ReadOnlyElsewhere,
}

/// Returns what a tmpfs lacks because of the namespaces that it reaches or misses.
pub(super) fn spread(is_shared: bool, is_confined: bool, was_read_only: bool) -> Vec<Missing> {
    let all = [
        is_shared.then_some(Missing::Private),
        is_confined.then_some(Missing::Propagation),
        (is_shared && !was_read_only).then_some(Missing::ReadOnlyElsewhere),
    ];
    all.into_iter().flatten().collect()
}

impl fmt::Display for Missing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoSwap { swap_in_use } => {
                f.write_str("noswap is not set, so pages can reach swap")?;
                f.write_str(match swap_in_use {
                    Some(true) => " (swap is in use)",
                    Some(false) => " (no swap is in use now)",
                    None => "",
                })
            }
            Self::OwnMount => f.write_str("no tmpfs of its own and no limit on its size"),
            Self::Memory => f.write_str("the file system is not memory-backed"),
            Self::Flag(flag) => write!(f, "the mount is not {flag}"),
            Self::Private => f.write_str(
                "the directory is on a shared mount: other namespaces may see the tmpfs",
            ),
            Self::Propagation => f.write_str(
                "the directory is on a slave mount, as in a hardened systemd unit: a runtime \
                 outside this mount namespace gets an empty directory",
            ),
            Self::ReadOnlyElsewhere => f.write_str(
                "an earlier release or a kernel before 5.12 mounted a task's tmpfs: other \
                 namespaces may be able to write to it until the task is replaced",
            ),
        }
    }
}
