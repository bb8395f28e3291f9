//! The set of kernels.

use super::kernel::Kernel;

/// Think twice before adding one: each needs a review, cases in the self-test and hardware to run on.
const FROZEN: [&str; 6] =
    ["avx2", "avx2-integers", "avx512", "avx512-integers", "avx512f", "portable"];

/// Tests of wiping and of known answers loop over these, and would pass if there were none.
#[test]
fn the_available_kernels_are_those_of_the_build() {
    let names: Vec<_> = Kernel::available().map(Kernel::name).collect();
    if cfg!(nodeseal_kernel = "rustcrypto") {
        assert_eq!(names, ["rustcrypto"]);
    } else {
        assert!(names.ends_with(&["portable"]) && names.iter().all(|name| FROZEN.contains(name)));
    }
    assert!(names.contains(&crate::hazmat::kernel()));
    assert_eq!(crate::hazmat::failed_kernel(), None);
}
