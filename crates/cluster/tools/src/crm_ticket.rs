//! `crm_ticket`. Tickets are unsupported, but `pcs status --full` asks for them.

use std::ffi::OsString;
use std::process::ExitCode;

use clap::Parser;

use crate::manager;
use crate::tool::{self, Failure, OutputOptions};

/// List the tickets, of which there are none: tickets are unsupported
#[derive(Debug, Parser)]
#[command(name = "crm_ticket", no_binary_name = true)]
struct CommandLine {
    /// List the tickets
    #[arg(short = 'L', long, short_aliases = ['l', 'w'], aliases = ["info", "raw"])]
    details: bool,
    /// Unsupported
    #[arg(allow_hyphen_values = true, value_name = "OTHER OPTIONS")]
    others: Vec<String>,
}

/// The clap definition of `crm_ticket`, for manual pages and completions.
pub fn command_line() -> clap::Command {
    tool::command::<CommandLine>()
}

pub fn crm_ticket(args: Vec<OsString>) -> ExitCode {
    let line: CommandLine = tool::parse(&args);
    tool::run("crm_ticket", &args, &OutputOptions::default(), |_| {
        let cib = manager::query()?;
        let has_tickets =
            cib.descendants().iter().any(|own| ["ticket_state", "rsc_ticket"].contains(&own.name.as_str()));
        if has_tickets || !line.others.is_empty() {
            let option = line.others.first().map(|word| format!("{word}: ")).unwrap_or_default();
            let message = format!("{option}tickets are unsupported: run this cluster under Pacemaker itself");
            return Err(Failure::new(tool::exit::UNIMPLEMENTED, message));
        }
        Ok(())
    })
}
