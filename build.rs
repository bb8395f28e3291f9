//! Tells the sources what no `cfg` reveals.

use std::env;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    // For `crypto::stack`.
    if let Ok(level) = env::var("OPT_LEVEL") {
        println!("cargo::rustc-env=NODESEAL_OPT_LEVEL_{level}=1");
    }
    // `cfg(fuzzing)` alone must change nothing: embedders set it too, and `nodeseal_fuzzing` weakens Swarm's key files.
    if env::var_os("CARGO_CFG_FUZZING").is_some() {
        println!("cargo::rerun-if-env-changed=NODESEAL_OWN_BUILD");
        if env::var_os("NODESEAL_OWN_BUILD").is_some() {
            println!("cargo::rustc-cfg=nodeseal_fuzzing");
        }
    }
}
