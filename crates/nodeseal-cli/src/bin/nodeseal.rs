//! The `nodeseal` command, without hardware providers.

fn main() -> std::process::ExitCode {
    nodeseal_cli::run()
}
