//! The OCI runtime mount entry for a delivery.

use std::path::PathBuf;

use oci_spec::runtime::Mount;

use super::Delivery;

impl Delivery {
    /// Returns the `mounts` entry that makes an OCI runtime (runc, crun, youki) mount these files at `destination`, for
    /// example `/run/secrets`.
    ///
    /// Requires the `oci` feature. The return type is from `oci-spec` 0.10.
    #[must_use]
    pub fn oci_mount(&self, destination: impl Into<PathBuf>) -> Mount {
        let options = ["bind", "ro", "nosuid", "nodev", "noexec"].map(str::to_owned).to_vec();
        let mut mount = Mount::default();
        mount
            .set_destination(destination.into())
            .set_typ(Some("bind".to_owned()))
            .set_source(Some(self.path().to_owned()))
            .set_options(Some(options));
        mount
    }
}
