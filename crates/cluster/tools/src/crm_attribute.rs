//! `crm_master` and `crm_attribute --promotion`, with which agents set a resource's promotion score on this
//! node.

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{CommandFactory, Parser};
use cluster_resources::admin::Request;

use crate::{CommandResult, old_manager as manager};

/// Set a resource's promotion score on this node
#[derive(Debug, Parser)]
#[command(name = "crm_master", no_binary_name = true)]
struct CommandLine {
    /// Set the promotion score; the node with the highest score is promoted
    #[arg(short = 'v', long, allow_hyphen_values = true, required_unless_present = "delete")]
    update: Option<String>,
    /// Delete the score, which prevents promotion
    #[arg(short = 'D', long)]
    delete: bool,
    /// Ignored: nothing is printed on success
    #[arg(short = 'Q', long)]
    quiet: bool,
    /// Ignored: a score always lasts until reboot
    #[arg(short = 'l', long)]
    lifetime: Option<String>,
    /// The resource (default: OCF_RESOURCE_INSTANCE from the environment)
    #[arg(short = 'p', long, num_args = 0..=1, default_missing_value = "")]
    promotion: Option<String>,
}

/// The clap definition of `crm_master` and `crm_attribute`, for manual pages and completions.
pub fn command_line() -> clap::Command {
    CommandLine::command()
}

/// Runs `crm_attribute` or `crm_master` with the given arguments.
pub fn crm_attribute(args: Vec<OsString>) -> ExitCode {
    crate::pacemaker_exit_status("crm_attribute", set_score(&cli::parse(args, 2)))
}

fn set_score(line: &CommandLine) -> CommandResult {
    let named = line.promotion.clone().filter(|name| !name.is_empty());
    let resource = named.or_else(|| std::env::var("OCF_RESOURCE_INSTANCE").ok());
    let resource = resource
        .ok_or("OCF_RESOURCE_INSTANCE is not set: this command is meant to be run by resource agents")?;
    let score = match &line.update {
        Some(text) => Some(cluster_cib::score(text).ok_or_else(|| format!("`{text}` is not a valid score"))?),
        None => None,
    };
    manager::call(&Request::Score { resource, score })?;
    Ok(())
}
