//! Prerequisites of tests.
//!
//! A test that has one is marked `#[ignore = "needs …"]`, and begins with a call from here. So it is reported as
//! ignored unless it is asked for, and then it cannot pass without running.
//!
//! ```
//! nodeseal_testkit::needs::program("tar");
//! ```

use std::env;
use std::process::Command;

/// Panics unless the process runs as root.
#[track_caller]
pub fn root() {
    let id = Command::new("id").arg("-u").output().unwrap();
    assert!(id.stdout == b"0\n", "this test needs root");
}

/// Panics unless the program `name` is in `PATH`.
#[track_caller]
pub fn program(name: &str) {
    let path = env::var_os("PATH").unwrap_or_default();
    assert!(env::split_paths(&path).any(|dir| dir.join(name).is_file()), "this test needs {name}");
}

#[cfg(test)]
mod tests {
    #[test]
    #[should_panic(expected = "nodeseal-no-such-program")]
    fn a_missing_program_fails_the_test_and_is_named() {
        super::program("nodeseal-no-such-program");
    }
}
