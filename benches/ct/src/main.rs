//! Checks that control flow and timing do not depend on secrets.
//!
//! - `secrets KERNEL`, under valgrind: keys and plaintexts are marked as undefined memory, and memcheck
//!   reports every branch and every address that depends on them.
//! - `planted branch|index|opened|verdict-KERNEL`, under valgrind: a mistake that memcheck must find.
//! - `trace [KERNEL…]`, on x86-64: single-steps calls under different secrets, and compares their branches and addresses.
//! - `timing SAMPLES BYTES`: a statistical test of every kernel.

mod memcheck;
mod timing;
#[cfg(all(target_os = "linux", target_arch = "x86_64"))]
mod trace;
mod work;

use std::process::ExitCode;

fn main() -> ExitCode {
    let arguments: Vec<_> = std::env::args().skip(1).collect();
    let arguments: Vec<_> = arguments.iter().map(String::as_str).collect();
    match &*arguments {
        ["secrets", kernel] => memcheck::secrets(kernel),
        ["planted", mistake] => memcheck::planted(mistake),
        #[cfg(all(target_os = "linux", target_arch = "x86_64"))]
        ["trace", kernels @ ..] => trace::run(kernels),
        ["timing", samples, len] => match (samples.parse(), len.parse()) {
            (Ok(samples), Ok(len)) => timing::run(samples, len),
            _ => usage(),
        },
        _ => usage(),
    }
}

fn usage() -> ExitCode {
    eprintln!(
        "usage: secrets KERNEL | planted branch|index|opened|verdict-KERNEL | trace [KERNEL…] | timing SAMPLES BYTES"
    );
    ExitCode::from(2)
}
