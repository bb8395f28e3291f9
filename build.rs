//! Passes the optimization level to `crypto::stack`, because no `cfg` reveals it.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    if std::env::var("OPT_LEVEL").is_ok_and(|level| level == "3") {
        println!("cargo::rustc-env=NODESEAL_OPT_LEVEL_3=1");
    }
}
