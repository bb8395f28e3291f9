//! Parsing the command line, so that no error repeats a key, and `-` names no file.

use std::any::TypeId;
use std::ffi::{OsStr, OsString};
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::process::exit;

use clap::builder::{PathBufValueParser, TypedValueParser, ValueParserFactory};
use clap::error::ErrorKind;
use clap::{Arg, ArgAction, ArgMatches, Command, FromArgMatches, Subcommand, value_parser};
use nodeseal::console::{self, Shown, hide_keys, is_key_in_arguments};
use nodeseal::secret::SecretBytes;

use super::{Subcommands, Task};
use crate::order::{Failure, Secret, check_text};

const JSON: &str = "json";
const CHECK: &str = "check";
const ATTACH: &str = "attach";
/// Takes any argument that is too many, which clap would repeat in its error.
const SURPLUS: &str = "surplus";
const DASH: &str =
    "`-` names no file here: pass a path, which may be /dev/stdin for a file that is read";

/// Parses your program's arguments like clap's `Parser::parse`, and exits with the code 2 if they are wrong. Unlike that call, it
/// repeats no key in an error, and refuses an argument that holds a key or an invitation.
///
/// It also refuses `-` for each `PathBuf`, unless the name of that value ends in `|-`, as in `FILE|-`. Pass your own errors
/// through [`hide_keys`].
///
/// # Examples
///
/// ```no_run
/// #[derive(clap::Parser)]
/// struct Arguments {
///     dir: std::path::PathBuf,
/// }
///
/// let Arguments { dir } = nodeseal_openraft10::parse_arguments();
/// ```
#[must_use]
pub fn parse_arguments<P: clap::Parser>() -> P {
    let mut command = P::command();
    let is_invitation = |it: OsString| it.to_string_lossy().contains("-invitation-1:");
    let parsed = if is_key_in_arguments() || std::env::args_os().any(is_invitation) {
        let why = "an argument holds a key or an invitation, where other users can see it: pass it in a file or on \
                   standard input; if they may have seen it, treat it as leaked";
        Err(clap::Error::raw(ErrorKind::InvalidValue, why))
    } else {
        let matches = command.try_get_matches_from_mut(std::env::args_os());
        matches.and_then(|matches| {
            let parsed = match has_dash(&command, &matches) {
                true => Err(clap::Error::raw(ErrorKind::InvalidValue, DASH)),
                false => P::from_arg_matches(&matches),
            };
            parsed.map_err(|error| error.format(&mut command))
        })
    };
    parsed.unwrap_or_else(|error| {
        // The help shows the values of variables.
        let text = String::from_iter(
            hide_keys(error.render()).lines().map(|it| format!("{}\n", Shown(it))),
        );
        let _ = match error.use_stderr() {
            true => io::stderr().write_all(text.as_bytes()),
            false => console::print(&text),
        };
        exit(error.exit_code())
    })
}

fn path_parser() -> impl TypedValueParser<Value = PathBuf> {
    PathBufValueParser::new()
        .try_map(|path| if path == Path::new("-") { Err(DASH) } else { Ok(path) })
}

fn takes<T: 'static>(argument: &Arg) -> bool {
    argument.get_value_parser().type_id() == TypeId::of::<T>()
}

/// Returns `true` if a path is `-`, and its help does not offer that. It would silently name a file in place of a stream.
fn has_dash(command: &Command, matches: &ArgMatches) -> bool {
    let is_dash = |argument: &Arg| {
        let mut values =
            matches.try_get_raw(argument.get_id().as_str()).ok().flatten().into_iter().flatten();
        let names = argument.get_value_names().unwrap_or_default();
        takes::<PathBuf>(argument)
            && !names.iter().any(|it| it.ends_with("|-"))
            && values.any(|it| it == "-")
    };
    let inner = matches
        .subcommand()
        .and_then(|(name, matches)| Some((command.find_subcommand(name)?, matches)));
    command.get_arguments().any(is_dash)
        || inner.is_some_and(|(command, matches)| has_dash(command, matches))
}

/// Reads a key or another secret. Its error does not name the file, because the name may be a key in another form.
pub(super) fn read(file: &Path, what: &str) -> Result<Secret, Failure> {
    check_text(&file.to_string_lossy())?;
    let read = if file == Path::new("-") {
        Err(io::Error::other(DASH))
    } else {
        console::read_file(file, what)
    };
    let failed = |error| Failure::invalid(format!("the file of the {what} was not read: {error}"));
    read.map(Secret::from).map_err(failed)
}

/// Replaces a [`Secret`] of [`Subcommands`], which holds only the name of its file so far, by that file's bytes.
pub(super) fn read_named(secret: &mut Secret, what: &str) -> Result<(), Failure> {
    read(OsStr::from_bytes(secret.expose()).as_ref(), what).map(|bytes| *secret = bytes)
}

/// Reads a [`Secret`] from the file that an argument names, for a program that flattens `Order` alone. clap's own errors would repeat
/// the argument.
#[doc(hidden)]
#[derive(Debug, Clone)]
pub struct FileParser;

impl TypedValueParser for FileParser {
    type Value = Secret;

    fn parse_ref(
        &self,
        _: &Command,
        argument: Option<&Arg>,
        file: &OsStr,
    ) -> Result<Secret, clap::Error> {
        let what = argument.map_or("key", |it| it.get_id().as_str()).replace('_', " ");
        read(file.as_ref(), &what)
            .map_err(|error| clap::Error::raw(ErrorKind::Io, format!("{error}\n")))
    }
}

impl ValueParserFactory for Secret {
    type Parser = FileParser;

    fn value_parser() -> FileParser {
        FileParser
    }
}

/// Adds the options to one of our subcommands. Its files are read only after the parsing, so that a failure has a report.
fn with_options(subcommand: Command) -> Command {
    let name_only =
        path_parser().map(|it| Secret::from(SecretBytes::from(it.as_os_str().as_bytes())));
    let subcommand = subcommand
        .mut_args(|it| if takes::<PathBuf>(&it) { it.value_parser(path_parser()) } else { it })
        .mut_args(|it| if takes::<Secret>(&it) { it.value_parser(name_only.clone()) } else { it });
    let flag = |name| Arg::new(name).long(name).action(ArgAction::SetTrue);
    let own = match subcommand.get_name() {
        "status" => Some(flag(CHECK).help("Fails unless all nodes are ok")),
        "found" | "join" | "restore" => Some(
            Arg::new(ATTACH)
                .long(ATTACH)
                .value_names(["NAME", "FILE"])
                .action(ArgAction::Append)
                .value_parser(path_parser())
                .help("Keeps this file's secret in the key file. Pass each attachment that the program declares"),
        ),
        _ => None,
    };
    let surplus = Arg::new(SURPLUS).num_args(1..).hide(true).value_parser(value_parser!(PathBuf));
    subcommand.args(own).args([flag(JSON).help("Prints the report as JSON"), surplus])
}

impl Subcommand for Subcommands {
    fn augment_subcommands(command: Command) -> Command {
        // On a command of their own, so that our description does not replace the program's.
        let ours = Task::augment_subcommands(Command::new(""));
        command.subcommands(ours.get_subcommands().cloned().map(with_options))
    }

    fn augment_subcommands_for_update(command: Command) -> Command {
        Self::augment_subcommands(command)
    }

    fn has_subcommand(name: &str) -> bool {
        Task::has_subcommand(name)
    }
}

impl FromArgMatches for Subcommands {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let (task, own) =
            (Task::from_arg_matches(matches)?, matches.subcommand().map(|(_, it)| it));
        if own.is_some_and(|it| it.contains_id(SURPLUS)) {
            return Err(clap::Error::raw(ErrorKind::TooManyValues, "there are too many arguments"));
        }
        let is_set = |flag| own.is_some_and(|it| matches!(it.try_get_one(flag), Ok(Some(true))));
        let pairs = own
            .and_then(|it| it.try_get_occurrences::<PathBuf>(ATTACH).ok()?)
            .into_iter()
            .flatten();
        let attachments = pairs.filter_map(|mut it| {
            Some((it.next()?.to_string_lossy().into_owned(), it.next()?.clone()))
        });
        let (is_json, is_check) = (is_set(JSON), is_set(CHECK));
        Ok(Self { task, is_json, is_check, attachments: attachments.collect(), addresses: None })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|new| *self = new)
    }
}
