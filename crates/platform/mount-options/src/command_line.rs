//! The command line that mount(8) passes to a `mount.TYPE` helper (see EXTERNAL HELPERS in its manual).

use clap::builder::PossibleValue;
use clap::{Arg, ArgAction, ArgMatches, Command};
use cli::Keywords;
use support::Support;

use crate::table::{Row, Table};

/// The clap definition of a mount helper, whose help lists every option in `table`. `source` is the help text
/// of the first operand.
pub fn command<S>(name: &'static str, source: &'static str, table: &Table<S>) -> Command {
    let (refused, accepted): (Vec<&Row<S>>, Vec<&Row<S>>) =
        table.rows().iter().partition(|row| matches!(row.support(), Support::Unsupported(..)));
    let accepted: Keywords =
        accepted.iter().map(|row| PossibleValue::new(row.syntax()).help(row.help())).collect();
    let refused: Vec<String> =
        refused.iter().map(|row| format!("`{}`: {}", row.syntax(), row.help())).collect();
    let flag = |id: &'static str, letter| Arg::new(id).short(letter).action(ArgAction::SetTrue);
    let unused = [
        flag("no-mtab", 'n'),
        flag("sloppy", 's'),
        flag("verbose", 'v'),
        Arg::new("TYPE").short('t'),
        Arg::new("NAMESPACE").short('N'),
    ];
    let list = Arg::new("OPTIONS").short('o').action(ArgAction::Append).value_parser(accepted);
    Command::new(name)
        .version(env!("CARGO_PKG_VERSION"))
        .args_override_self(true)
        .arg(Arg::new("SOURCE").required(true).help(source))
        .arg(Arg::new("DIRECTORY").required(true).help("The mount point"))
        .arg(
            list.help(
                "Comma-separated options: the generic ones of mount(8), such as ro and noatime, and these",
            ),
        )
        .arg(flag("fake", 'f').help("Do everything except mount"))
        .arg(flag("ro", 'r').overrides_with("rw").help("Mount read-only"))
        .arg(flag("rw", 'w').help("Mount read-write (the default)"))
        .args(unused.map(|arg| arg.help("Passed by mount(8); ignored")))
        .after_help(format!("{}\n\n{}", refused.join("\n\n"), crate::generic::help()))
}

/// The parsed arguments of a mount helper.
pub struct Invocation<'m> {
    /// The device or volume to mount.
    pub source: &'m str,
    /// The mount point.
    pub directory: &'m str,
    /// The values of all `-o` options, then `ro` or `rw` for `-r` or `-w`, joined by commas.
    pub options: String,
    /// Whether `-f` asks to do everything except mount.
    pub is_fake: bool,
}

impl<'m> Invocation<'m> {
    /// Extracts the arguments from the matches of a [`command`].
    pub fn new(matches: &'m ArgMatches) -> Self {
        let operand = |id| matches.get_one::<String>(id).map_or("", String::as_str);
        let lists = matches.get_many::<String>("OPTIONS").into_iter().flatten().map(String::as_str);
        let access = ["ro", "rw"].into_iter().filter(|id| matches.get_flag(id));
        Self {
            source: operand("SOURCE"),
            directory: operand("DIRECTORY"),
            options: lists.chain(access).collect::<Vec<_>>().join(","),
            is_fake: matches.get_flag("fake"),
        }
    }
}
