//! Options for the storage and layout of secret files.

/// Options for storing and laying out secret files.
///
/// # Examples
///
/// ```
/// use nodeseal::delivery::DeliveryOptions;
///
/// // At most 1 MiB per task, never swapped out.
/// let options = DeliveryOptions::new().size_limit(1 << 20).require_no_swap();
/// ```
///
/// The [`Deliveries` example](crate::delivery::Deliveries#examples) shows where to pass the options.
#[derive(Debug, Clone, Default)]
#[must_use]
pub struct DeliveryOptions {
    pub(super) size: Option<u64>,
    pub(super) no_swap: bool,
    pub(super) in_place: bool,
    pub(super) disk: bool,
    pub(super) plain: bool,
    pub(super) context: Option<String>,
    pub(super) same_namespace: bool,
    pub(super) offset: (u32, u32),
}

impl DeliveryOptions {
    /// Returns the defaults: a tmpfs per task, sized for two copies of its files at the maximum payload size, with
    /// `noswap` if the kernel accepts it.
    pub fn new() -> Self {
        Self::default()
    }

    /// Limits the files in each task's tmpfs to `bytes`, rounded up to whole pages. During an update, the old and new
    /// versions both count.
    pub const fn size_limit(mut self, bytes: u64) -> Self {
        self.size = Some(bytes);
        self
    }

    /// Refuses to deliver if the kernel does not accept `noswap` or, with [`DeliveryOptions::in_place`], if the directory
    /// is on a tmpfs that was mounted without it. A recovered delivery without `noswap` keeps its files but gets no new ones.
    pub const fn require_no_swap(mut self) -> Self {
        self.no_swap = true;
        self
    }

    /// Declares that the runtime runs in this process's mount namespace.
    ///
    /// Otherwise a tmpfs that lacks [`Missing::Propagation`](super::Missing::Propagation) is neither delivered nor
    /// updated, and the call fails with [`Error::Unsupported`](crate::Error::Unsupported). Withdrawals continue.
    ///
    /// # Examples
    ///
    /// ```
    /// let options = nodeseal::delivery::DeliveryOptions::new().same_namespace();
    /// ```
    pub const fn same_namespace(mut self) -> Self {
        self.same_namespace = true;
        self
    }

    /// Adds `uid` and `gid` to each grant's owner, for containers in a user namespace whose ids begin there, as with
    /// Docker's `userns-remap`. After the offset changes, a task's next update replaces its files.
    ///
    /// A delivery or update fails with [`Error::Unsupported`](crate::Error::Unsupported) if a sum is not below
    /// 4294967295.
    ///
    /// # Examples
    ///
    /// ```
    /// // `/etc/subuid` and `/etc/subgid` say `dockremap:100000:65536`.
    /// let options = nodeseal::delivery::DeliveryOptions::new().id_offset(100_000, 100_000);
    /// ```
    pub const fn id_offset(mut self, uid: u32, gid: u32) -> Self {
        self.offset = (uid, gid);
        self
    }

    /// Stores the files in the directory itself, for processes that may not mount. The directory must be memory-backed,
    /// for example under `/run` or `/dev/shm`.
    pub const fn in_place(mut self) -> Self {
        self.in_place = true;
        self
    }

    /// Lets [`DeliveryOptions::in_place`] use a directory that is not memory-backed.
    ///
    /// # Security
    ///
    /// Payloads then reach the disk unencrypted. They are overwritten on removal, but the file system or the disk may
    /// keep copies.
    pub const fn allow_disk(mut self) -> Self {
        self.disk = true;
        self
    }

    /// Stores the files directly in the task's directory, as Docker Swarm does. By default they are behind a symbolic
    /// link, as in Kubernetes (see [layouts](super#layouts)).
    ///
    /// All new files are complete before the first is renamed into place, but they are renamed one at a time. A reader
    /// can briefly see a new certificate with an old key. A task keeps the layout of its first delivery.
    pub const fn plain_files(mut self) -> Self {
        self.plain = true;
        self
    }

    /// Sets the SELinux context of every task's tmpfs (`context=` in mount(8)).
    ///
    /// For example, containers may read `system_u:object_r:container_file_t:s0`. The mount is read-only, so it cannot
    /// be relabeled later.
    ///
    /// If the kernel rejects the context, every delivery fails with [`Error::Unsupported`](crate::Error::Unsupported).
    /// Only that failure has been tested: the option is untested on a machine with SELinux.
    pub fn selinux_context(mut self, context: impl Into<String>) -> Self {
        self.context = Some(context.into());
        self
    }
}
