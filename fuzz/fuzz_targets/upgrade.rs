//! The readers of the first release's formats. The first byte selects one.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| {
    nodeseal::fuzzing::upgrade(data);
    let _ = nodeseal_raft::upgrade::ends_with_command(data);
});
