//! The command line of the example: see the library beside it.

use std::io::Write;
use std::process::ExitCode;

fn main() -> ExitCode {
    match nodeseal_example_orchestrator::main() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            // `eprintln!` panics if nobody reads standard error.
            let _ = writeln!(std::io::stderr(), "error: {}", nodeseal::console::hide_keys(error));
            ExitCode::FAILURE
        }
    }
}
