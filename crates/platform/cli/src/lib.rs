//! Command-line definitions shared by the tools.
//!
//! Help, manual pages and completions are generated from each tool's [`clap::Command`]. Syntax that clap cannot
//! parse, such as `-o a,b=c`, is defined by a table of [`Keyword`]s: the tool's parser dispatches on it with
//! [`find`], and [`Keywords`] attaches the same table to the `Command`.

#![forbid(unsafe_code)]

mod output;

use std::ffi::{OsStr, OsString};

use clap::builder::{PossibleValue, TypedValueParser};
use clap::{Arg, ArgMatches, Command, Parser};
pub use output::{CHANGES_STAY, exit_for_lost_output, print};

/// A command-line keyword with its documentation and its implementation.
pub struct Keyword<A> {
    /// The command-line keyword with the syntax of its value or arguments, as in `commit=SECONDS` or
    /// `restore-md [FILE]`.
    pub syntax: &'static str,
    /// The one-line description of the keyword that `--help` shows.
    pub help: &'static str,
    /// What the tool does when this keyword is given on its command line; usually a function to call.
    pub action: A,
}

impl<A> Keyword<A> {
    pub const fn new(syntax: &'static str, help: &'static str, action: A) -> Self {
        Self { syntax, help, action }
    }

    /// The command-line keyword without the syntax of its value: `commit` for `commit=SECONDS`.
    pub fn name(&self) -> &'static str {
        name_of(self.syntax)
    }

    /// Whether a value or argument may follow this command-line keyword, as in `commit=SECONDS`.
    pub fn takes_value(&self) -> bool {
        self.name() != self.syntax
    }
}

/// Extracts the bare keyword from a [`Keyword::syntax`]: `commit` from `commit=SECONDS`.
pub fn name_of(syntax: &str) -> &str {
    syntax.split(['=', ' ', '[']).next().unwrap_or(syntax)
}

/// Looks up a keyword in `table` by name.
pub fn find<'t, A>(table: &'t [Keyword<A>], name: &str) -> Option<&'t Keyword<A>> {
    table.iter().find(|keyword| keyword.name() == name)
}

/// A value parser that documents a keyword table but accepts any `String`, so that the tool can report errors
/// in upstream's wording.
#[derive(Clone)]
pub struct Keywords(Vec<PossibleValue>);

impl Keywords {
    /// Creates a parser whose help lists every keyword of `table`.
    pub fn of<A>(table: &[Keyword<A>]) -> Self {
        Self(table.iter().map(|keyword| PossibleValue::new(keyword.syntax).help(keyword.help)).collect())
    }
}

impl FromIterator<PossibleValue> for Keywords {
    fn from_iter<I: IntoIterator<Item = PossibleValue>>(values: I) -> Self {
        Self(values.into_iter().collect())
    }
}

impl TypedValueParser for Keywords {
    type Value = String;

    fn parse_ref(&self, _: &Command, _: Option<&Arg>, value: &OsStr) -> Result<String, clap::Error> {
        Ok(value.to_string_lossy().into_owned())
    }

    fn possible_values(&self) -> Option<Box<dyn Iterator<Item = PossibleValue> + '_>> {
        Some(Box::new(self.0.iter().cloned()))
    }
}

/// Parses the arguments that follow the program name.
///
/// Exits the process with 0 after `--help` or `--version`, and with `usage_status` after a usage error,
/// because the upstream tools differ in that status.
pub fn matches(
    command: Command,
    args: impl IntoIterator<Item = impl Into<OsString> + Clone>,
    usage_status: u8,
) -> ArgMatches {
    let name = command.get_name().to_owned();
    command.bin_name(name).no_binary_name(true).try_get_matches_from(args).unwrap_or_else(|error| {
        // The reader may have closed the pipe.
        let _ = error.print();
        std::process::exit(if error.use_stderr() { usage_status.into() } else { 0 })
    })
}

/// Like [`matches()`], for a type that derives [`Parser`].
pub fn parse<P: Parser>(args: Vec<OsString>, usage_status: u8) -> P {
    P::from_arg_matches(&matches(P::command(), args, usage_status)).unwrap_or_else(|error| error.exit())
}
