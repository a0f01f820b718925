//! The OCF resource agents, which cluster managers run as `ocf:lockstep:NAME`.

use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;

use clap::builder::PossibleValuesParser;
use clap::{Arg, Command};

/// The OCF exit status for invalid arguments.
const OCF_ERR_ARGS: u8 = 2;

/// The directory, below the installation prefix, of the OCF resource agents' symlinks to this program.
pub const DIRECTORY: &str = "lib/ocf/resource.d/lockstep";

/// An OCF resource agent's entry point. It takes the action, such as `start` or `monitor`.
type Agent = fn(&str) -> ExitCode;

/// The name and entry point of each OCF resource agent.
pub const AGENTS: &[(&str, Agent)] = &[
    ("drbd", drbd_tools::ocf),
    ("Filesystem", cluster_tools::ocf::filesystem),
    ("IPaddr2", cluster_tools::ocf::address),
    ("anything", cluster_tools::ocf::program),
    ("controld", cluster_tools::ocf::controld),
];

/// If `program` is the symlink of an OCF resource agent, returns the equivalent arguments of `lockstep ocf`.
pub fn called_as(program: &Path, args: &[OsString]) -> Option<Vec<OsString>> {
    let is_agent = program.parent().is_some_and(|directory| directory.ends_with(DIRECTORY));
    let name = program.file_name().filter(|_| is_agent)?;
    Some([&[name.to_owned()], args].concat())
}

/// The command line of `lockstep ocf`.
pub fn command_line() -> Command {
    let names = PossibleValuesParser::new(AGENTS.iter().map(|(name, _)| *name));
    let actions = "start, stop, monitor, validate-all or meta-data; for drbd also promote, demote and notify";
    Command::new("lockstep ocf")
        .about("Run an OCF resource agent")
        .arg(Arg::new("AGENT").required(true).value_parser(names).help("The agent ocf:lockstep:AGENT"))
        .arg(Arg::new("ACTION").required(true).help(actions))
        .after_help("Parameters are read from `OCF_RESKEY_NAME` variables; lockstep-agents(7) lists them.")
}

/// Runs one action of an OCF resource agent (`lockstep ocf AGENT ACTION`) and returns its OCF exit status.
pub fn ocf(args: Vec<OsString>) -> ExitCode {
    let matches = cli::matches(command_line(), args, OCF_ERR_ARGS);
    let word = |id| matches.get_one::<String>(id).map_or("", String::as_str);
    let agent = AGENTS.iter().find(|(name, _)| *name == word("AGENT"));
    agent.map_or(ExitCode::from(OCF_ERR_ARGS), |(_, agent)| agent(word("ACTION")))
}
