//! Tests that the command lines of the releases are still accepted. Hidden arguments and aliases count.

use std::collections::BTreeSet;
use std::fs;

use clap::error::ErrorKind;
use clap::{Arg, Command, FromArgMatches};

use crate::args::Args;
use crate::help;

/// Returns the lines that the releases since 964e6d2f have in their file of this name.
fn frozen(name: &str) -> String {
    ["964e6d2f", "5043cca3"].map(|release| read(&format!("{release}/command/{name}"))).concat()
}

fn read(name: &str) -> String {
    let dir = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/data/releases");
    let text = fs::read_to_string(format!("{dir}/{name}")).unwrap();
    assert!(!text.is_empty());
    text
}

/// Describes an argument under each name that it has.
fn argument(arg: &Arg) -> Vec<String> {
    let longs = arg.get_long().into_iter().chain(arg.get_all_aliases().unwrap_or_default());
    let shorts = arg.get_short().into_iter().chain(arg.get_all_short_aliases().unwrap_or_default());
    let takes_value = arg.get_action().takes_values();
    let mut facts = vec![if takes_value { "takes a value" } else { "is a switch" }.to_owned()];
    facts.extend(shorts.map(|short| format!("is also -{short}")));
    facts.extend(arg.get_env().map(|name| format!("reads {}", name.display())));
    if takes_value {
        let defaults = arg.get_default_values().iter();
        facts.extend(defaults.map(|value| format!("defaults to {}", value.display())));
    }
    let position = arg.get_index().map(|index| format!("<{index}>"));
    let names = longs.map(|long| format!("--{long}")).chain(position);
    names.flat_map(|name| facts.iter().map(move |fact| format!("{name} {fact}"))).collect()
}

fn describe(command: &Command, path: &str, facts: &mut BTreeSet<String>) {
    facts.insert(path.to_owned());
    facts.extend(command.get_arguments().flat_map(argument).map(|fact| format!("{path} {fact}")));
    for child in command.get_subcommands() {
        for name in child.get_all_aliases().chain([child.get_name()]) {
            describe(child, &format!("{path} {name}"), facts);
        }
    }
}

#[test]
fn every_released_argument_keeps_its_names_default_and_variable() {
    let (mut command, mut facts) = (help::command(), BTreeSet::new());
    command.build();
    describe(&command, "nodeseal", &mut facts);
    let released = frozen("arguments.txt");
    let gone: Vec<_> = released.lines().filter(|fact| !facts.contains(*fact)).collect();
    assert!(gone.is_empty(), "{gone:#?}");
}

/// The files have each argument with as few others as a release allowed, and with as many. So a new requirement or
/// conflict refuses one of their lines.
#[test]
fn every_released_command_line_is_accepted() {
    let mut command = help::command();
    for line in frozen("command-lines.txt").lines() {
        let matches = command.try_get_matches_from_mut(line.split(' '));
        let parsed = matches.and_then(|matches| Args::from_arg_matches(&matches));
        assert_eq!(parsed.err().map(|error| error.to_string()), None, "{line}");
    }
}

#[test]
fn every_subcommand_and_flag_of_the_first_release_is_known() {
    let mut root = help::command();
    let released = read("ad94381/cli-flags.txt");
    for line in released.lines() {
        // Without its value, a known flag is a different error.
        let words = ["nodeseal"].into_iter().chain(line.split(' '));
        let kind = root.try_get_matches_from_mut(words).err().map(|error| error.kind());
        let unknown = [ErrorKind::UnknownArgument, ErrorKind::InvalidSubcommand];
        assert!(!kind.is_some_and(|kind| unknown.contains(&kind)), "{line}");
    }
    let unknown = root.try_get_matches_from_mut(["nodeseal", "swarm", "attest", "--attested"]);
    assert_eq!(unknown.unwrap_err().kind(), ErrorKind::UnknownArgument);
}
