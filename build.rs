//! Passes the optimization level to `crypto::stack`, because no `cfg` reveals it.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    if let Ok(level) = std::env::var("OPT_LEVEL") {
        println!("cargo::rustc-env=NODESEAL_OPT_LEVEL_{level}=1");
    }
}
