//! `crm_failcount`: prints or clears a resource's fail count on a node.

use std::ffi::OsString;
use std::process::ExitCode;
use std::time::Duration;

use clap::{ArgAction, ArgGroup, Parser};
use cluster_model::{NodeStatus, Score};

use crate::crm_resource::{FailureFilter, clean_up};
use crate::display::{Snapshot, base_name};
use crate::tool::{self, Failure, Output, OutputOptions};

/// Print or clear a resource's fail count on a node
#[derive(Debug, Parser)]
#[command(name = "crm_failcount", no_binary_name = true)]
#[command(group(ArgGroup::new("command").required(true)))]
struct CommandLine {
    /// Print the fail count
    #[arg(short = 'G', long, group = "command", alias = "get-value")]
    query: bool,
    /// Forget the failures, as `crm_resource --cleanup` does
    #[arg(short = 'D', long, group = "command", alias = "delete-attr")]
    delete: bool,
    /// The resource
    #[arg(short = 'r', long, value_name = "ID", alias = "resource-id")]
    resource: String,
    /// Only the failures of this operation
    #[arg(short = 'n', long)]
    operation: Option<String>,
    /// The interval of that operation (default: 0)
    #[arg(short = 'I', long, value_name = "DURATION", value_parser = tool::duration, requires = "operation")]
    interval: Option<Duration>,
    /// The node (default: the local one)
    #[arg(short = 'N', long, short_alias = 'U', alias = "uname")]
    node: Option<String>,
    /// Print only the value
    #[arg(short = 'q', long, short_alias = 'Q')]
    quiet: bool,
    /// No effect
    #[arg(short = 'V', long, action = ArgAction::Count)]
    verbose: u8,
}

/// The clap definition of `crm_failcount`, for manual pages and completions.
pub fn command_line() -> clap::Command {
    tool::command::<CommandLine>()
}

pub fn crm_failcount(args: Vec<OsString>) -> ExitCode {
    let line: CommandLine = tool::parse(&args);
    tool::run("crm_failcount", &args, &OutputOptions::default(), |output| line.execute(output))
}

impl CommandLine {
    fn execute(&self, output: &mut Output) -> Result<(), Failure> {
        let snapshot = Snapshot::load()?;
        let node = tool::node_name(self.node.as_deref())?;
        snapshot.configuration().node(&node).ok_or_else(|| Failure::no_node(&node))?;
        let id = base_name(&self.resource);
        if snapshot.instances(id).is_empty() {
            return Err(Failure::not_found(format!("Resource '{id}' not found")));
        }
        let members =
            snapshot.configuration().primitives_of(id).iter().map(|primitive| primitive.id.as_str());
        let operation = self.operation.as_deref().map(|name| (name, self.interval.unwrap_or_default()));
        let filter =
            FailureFilter { primitives: Some(members.chain([id]).collect()), node: Some(&node), operation };
        if self.delete {
            clean_up(&snapshot, &filter)?;
            if !self.quiet {
                output.line(format!("Cleaned up {id} on {node}"));
            }
            return Ok(());
        }
        let counts = snapshot.status().nodes.iter().flat_map(|own: &NodeStatus| filter.counts(own));
        let total =
            counts.filter_map(|(_, count)| Score::parse(count)).fold(Score::ZERO, |sum, count| sum + count);
        let key =
            operation.map(|(name, interval)| format!("#{name}_{}", interval.as_millis())).unwrap_or_default();
        output.line(if self.quiet {
            total.to_string()
        } else {
            format!("scope=status  name=fail-count-{id}{key} value={total}")
        });
        Ok(())
    }
}
