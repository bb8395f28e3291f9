//! The command definition with its examples, and the shell completions and manual pages generated from it.

use std::any::TypeId;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::builder::{PathBufValueParser, TypedValueParser};
use clap::error::{ContextKind, ErrorKind};
use clap::{Command, CommandFactory};
use clap_complete::Shell;

use crate::args::Args;
use crate::fail::{Failure, Result};
use crate::stdio;

/// One block for each command, separated by empty lines: the command's full name, then its indented examples.
const EXAMPLES: &str = include_str!("help/examples.txt");

/// Returns the command definition, with examples in the long help.
pub(crate) fn command() -> Command {
    with_examples(without_stray_dashes(Args::command()), "nodeseal")
}

/// Refuses `-` for every path whose help does not offer it. It would silently name a file instead of a stream.
fn without_stray_dashes(command: Command) -> Command {
    let refuse = |path: PathBuf| match path.to_str() {
        Some("-") => Err("this must be a path, not standard input or output"),
        _ => Ok(path),
    };
    let checked = command.mut_args(|arg| {
        // A variable may hold a key by mistake.
        let is_variable = arg.get_env().is_some();
        let arg = arg.hide_env_values(is_variable);
        let is_path = arg.get_value_parser().type_id() == TypeId::of::<PathBuf>();
        let names = arg.get_value_names().unwrap_or_default();
        if is_path && !names.iter().any(|name| name.ends_with("|-")) {
            arg.value_parser(PathBufValueParser::new().try_map(refuse))
        } else {
            arg
        }
    });
    checked.mut_subcommands(without_stray_dashes)
}

fn examples() -> impl Iterator<Item = (&'static str, &'static str)> {
    EXAMPLES.trim_end().split("\n\n").filter_map(|block| block.split_once('\n'))
}

fn with_examples(mut command: Command, path: &str) -> Command {
    if let Some((_, lines)) = examples().find(|(name, _)| *name == path) {
        command = command.after_long_help(format!("Examples:\n{lines}"));
    }
    command.mut_subcommands(|child| {
        let path = format!("{path} {}", child.get_name());
        with_examples(child, &path)
    })
}

/// Returns `true` if the command is Docker's `unlock`. clap would suggest commands that change the keys.
pub(crate) fn is_dockers_unlock(error: &clap::Error) -> bool {
    error.get(ContextKind::InvalidSubcommand).is_some_and(|name| name.to_string() == "unlock")
}

/// Lists follow Docker's spelling, and reports have their own.
pub(crate) fn tell_json_spelling(error: &clap::Error) {
    let option = error.get(ContextKind::InvalidArg).map(ToString::to_string);
    if error.kind() == ErrorKind::UnknownArgument
        && matches!(option.as_deref(), Some("--json" | "--format"))
    {
        tell!(
            "for JSON, `ls` and `versions` take `--format json`, and reports such as `status` take `--json`"
        );
    }
}

/// clap suggests `--keep-version` for `--keep`, whose count would then be taken for a version.
pub(crate) fn tell_keep_version(error: &clap::Error) {
    if error.get(ContextKind::SuggestedArg).is_some_and(|it| it.to_string() == "--keep-version") {
        tell!(
            "--keep-version takes a number from `secret versions`, not a count: repeat it for each version to keep"
        );
    }
}

pub(crate) fn completion(shell: Shell) -> Result<ExitCode> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut command(), "nodeseal", &mut script);
    stdio::write_out(&script)?;
    Ok(ExitCode::SUCCESS)
}

pub(crate) fn man(dir: &Path) -> Result<ExitCode> {
    let written = fs::create_dir_all(dir).and_then(|()| clap_mangen::generate_to(command(), dir));
    written.map_err(Failure::io(dir))?;
    Ok(ExitCode::SUCCESS)
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    /// Returns a command and all its descendants, with their full names.
    fn tree(command: &Command, path: &str) -> Vec<(String, Command)> {
        let mut all = vec![(path.to_owned(), command.clone())];
        for child in command.get_subcommands() {
            all.extend(tree(child, &format!("{path} {}", child.get_name())));
        }
        all
    }

    #[test]
    fn the_long_help_of_every_leaf_command_has_an_example_of_it() {
        let all = tree(&command(), "nodeseal");
        for (path, _) in all.iter().filter(|(_, command)| !command.has_subcommands()) {
            let words = path.split(' ').chain(["--help"]);
            let help = command().try_get_matches_from(words).unwrap_err().to_string();
            let (_, section) = help.split_once("\nExamples:").unwrap_or_default();
            assert!(section.contains(&format!("\n  {path} ")), "{path} has no example:\n{help}");
        }
    }

    #[test]
    fn every_block_of_examples_belongs_to_a_command_of_its_own() {
        let all = tree(&command(), "nodeseal");
        let shown = all.iter().filter(|(_, command)| command.get_after_long_help().is_some());
        assert_eq!(shown.count(), EXAMPLES.split("\n\n").count());
    }

    #[test]
    fn every_example_parses() {
        let lines = examples().flat_map(|(_, lines)| lines.lines()).map(str::trim);
        for line in lines.filter(|line| !line.starts_with('#') && !line.starts_with("mkdir ")) {
            assert!(line.starts_with("nodeseal "), "{line}");
            // The only shell syntax in the examples is output redirection and single quotes.
            let parts = line.split('\'').zip([false, true].into_iter().cycle());
            let words =
                parts.flat_map(|(part, is_quoted)| part.split(move |it| it == ' ' && !is_quoted));
            let parsed =
                Args::try_parse_from(words.filter(|it| !it.is_empty()).take_while(|it| *it != ">"));
            assert_eq!(parsed.err().map(|error| error.to_string()), None, "{line}");
        }
    }
}
