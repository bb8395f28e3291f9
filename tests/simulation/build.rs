fn main() {
    // The crate `getrandom` looks the scheduler's function up with `dlsym`.
    println!("cargo::rustc-link-arg-bins=-Wl,--export-dynamic-symbol=getrandom");
    println!("cargo::rerun-if-changed=build.rs");
}
