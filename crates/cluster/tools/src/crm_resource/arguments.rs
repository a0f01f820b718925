//! The command line of `crm_resource`.

use std::time::Duration;

use clap::{ArgAction, Args, Parser};

use crate::tool::{self, OutputOptions};

/// Query, change and control cluster resources
#[derive(Debug, Parser)]
#[command(name = "crm_resource", no_binary_name = true)]
pub struct CommandLine {
    /// Work on the CIB in this file instead of the cluster
    #[arg(short = 'x', long, value_name = "FILE")]
    pub xml_file: Option<std::path::PathBuf>,
    #[command(flatten)]
    pub command: Command,
    /// The resource
    #[arg(short = 'r', long, value_name = "ID")]
    pub resource: Option<String>,
    /// The node
    #[arg(short = 'N', long, short_alias = 'H', alias = "host-uname")]
    pub node: Option<String>,
    /// The value for --set-parameter
    #[arg(short = 'v', long, value_name = "VALUE", allow_hyphen_values = true)]
    pub parameter_value: Option<String>,
    /// Act on a meta-attribute instead of a parameter
    #[arg(short = 'm', long)]
    pub meta: bool,
    /// Act on the utilization instead of a parameter
    #[arg(short = 'z', long, conflicts_with = "meta")]
    pub utilization: bool,
    /// The id of the attribute set to change
    #[arg(short = 's', long, value_name = "ID")]
    pub set_name: Option<String>,
    /// The id of the <nvpair> to change
    #[arg(short = 'i', long, value_name = "ID")]
    pub nvpair: Option<String>,
    /// Follow colocations, with --constraints or --set-parameter --meta
    #[arg(long)]
    pub recursive: bool,
    /// How long a move or ban lasts, as an ISO 8601 duration such as PT10M
    #[arg(short = 'u', long, value_name = "DURATION")]
    pub lifetime: Option<String>,
    /// Move, ban or clear only the promoted role
    #[arg(long, visible_alias = "master")]
    pub promoted: bool,
    /// Clear only the constraints whose lifetime is over
    #[arg(short = 'e', long, requires = "clear")]
    pub expired: bool,
    /// The resource's tag, such as `primitive`, for --delete
    #[arg(short = 't', long, value_name = "TAG")]
    pub resource_type: Option<String>,
    /// Clean up only where this operation has failed
    #[arg(short = 'n', long)]
    pub operation: Option<String>,
    /// The interval of that operation (default: 0)
    #[arg(short = 'I', long, value_name = "DURATION", value_parser = tool::duration)]
    pub interval: Option<Duration>,
    /// The class of the agent to validate
    #[arg(long, requires_all = ["validate", "agent"], conflicts_with = "resource")]
    pub class: Option<String>,
    /// The provider of the agent to validate
    #[arg(long, requires = "class")]
    pub provider: Option<String>,
    /// The agent to validate
    #[arg(long, requires = "class")]
    pub agent: Option<String>,
    /// A parameter to validate
    #[arg(long, value_name = "NAME=VALUE", value_parser = assignment)]
    pub option: Vec<(String, String)>,
    /// Parameters that replace the configured ones, with --validate and --force-*
    #[arg(value_name = "NAME=VALUE", value_parser = assignment)]
    pub overrides: Vec<(String, String)>,
    /// Give up after this time, with --restart, --wait, --validate and --force-*
    #[arg(short = 'T', long, value_name = "DURATION", value_parser = tool::duration)]
    pub timeout: Option<Duration>,
    /// Act on the named resource alone, not on its group or clone; with --move, also ban the current node
    #[arg(short = 'f', long)]
    pub force: bool,
    /// Print less
    #[arg(short = 'Q', long)]
    pub quiet: bool,
    /// With --wait, print what is still to be done
    #[arg(short = 'V', long, action = ArgAction::Count)]
    pub verbose: u8,
    #[command(flatten)]
    pub output: OutputOptions,
}

#[derive(Debug, Args)]
#[group(multiple = false)]
pub struct Command {
    /// List the resources with their states (the default)
    #[arg(short = 'L', long)]
    pub list: bool,
    /// List the ids of all primitives and their instances
    #[arg(short = 'l', long)]
    pub list_raw: bool,
    /// List the operations since each resource's last start or stop
    #[arg(short = 'O', long)]
    pub list_operations: bool,
    /// List all recorded operations
    #[arg(short = 'o', long)]
    pub list_all_operations: bool,
    /// List the classes of agents
    #[arg(long)]
    pub list_standards: bool,
    /// List the providers of OCF agents
    #[arg(long)]
    pub list_ocf_providers: bool,
    /// List the providers that have this OCF agent
    #[arg(long, value_name = "AGENT")]
    pub list_ocf_alternatives: Option<String>,
    /// List the installed agents of a class or provider
    #[arg(long, value_name = "CLASS[:PROVIDER]")]
    pub list_agents: Option<String>,
    /// Print an agent's metadata
    #[arg(long, value_name = "CLASS[:PROVIDER]:AGENT")]
    pub show_metadata: Option<String>,
    /// Print the resource's XML, with its template expanded
    #[arg(short = 'q', long)]
    pub query_xml: bool,
    /// Print the resource's XML as it is written
    #[arg(short = 'w', long)]
    pub query_xml_raw: bool,
    /// Print a parameter
    #[arg(short = 'g', long, value_name = "NAME")]
    pub get_parameter: Option<String>,
    /// Set a parameter to the value of -v
    #[arg(short = 'p', long, value_name = "NAME")]
    pub set_parameter: Option<String>,
    /// Delete a parameter
    #[arg(short = 'd', long, value_name = "NAME")]
    pub delete_parameter: Option<String>,
    /// Print the nodes on which the resource runs
    #[arg(short = 'W', long)]
    pub locate: bool,
    /// Print the resource's location and colocation constraints
    #[arg(short = 'a', long)]
    pub constraints: bool,
    /// Same as --constraints --recursive
    #[arg(short = 'A', long)]
    pub stack: bool,
    /// Print why resources do not run
    #[arg(short = 'Y', long)]
    pub why: bool,
    /// Move the resource to --node, or else off its current node, with a constraint
    #[arg(short = 'M', long = "move")]
    pub relocate: bool,
    /// Keep the resource off --node, or else off its current node, with a constraint
    #[arg(short = 'B', long)]
    pub ban: bool,
    /// Remove the constraints of --move and --ban
    #[arg(short = 'U', long, alias = "un-move")]
    pub clear: bool,
    /// Forget the failures and the history of resources that have failed
    #[arg(short = 'C', long)]
    pub cleanup: bool,
    /// Forget the history of resources, so that they are probed again
    #[arg(short = 'R', long)]
    pub refresh: bool,
    /// Delete the resource from the CIB; needs --resource-type
    #[arg(short = 'D', long)]
    pub delete: bool,
    /// Record a failure of the resource
    #[arg(short = 'F', long)]
    pub fail: bool,
    /// Stop and start the resource, and what depends on it
    #[arg(long)]
    pub restart: bool,
    /// Wait until the cluster has nothing left to do
    #[arg(long)]
    pub wait: bool,
    /// Unsupported
    #[arg(long)]
    pub digests: bool,
    /// Run the agent's validate-all, with this OCF_CHECK_LEVEL
    #[arg(long, value_name = "LEVEL", num_args = 0..=1, require_equals = true, default_missing_value = "")]
    pub validate: Option<String>,
    /// Run the agent's monitor here, with this OCF_CHECK_LEVEL, bypassing the cluster
    #[arg(long, value_name = "LEVEL", num_args = 0..=1, require_equals = true, default_missing_value = "")]
    pub force_check: Option<String>,
    /// Start the resource here, bypassing the cluster
    #[arg(long)]
    pub force_start: bool,
    /// Stop the resource here, bypassing the cluster
    #[arg(long)]
    pub force_stop: bool,
    /// Promote the resource here, bypassing the cluster
    #[arg(long)]
    pub force_promote: bool,
    /// Demote the resource here, bypassing the cluster
    #[arg(long)]
    pub force_demote: bool,
}

fn assignment(text: &str) -> Result<(String, String), &'static str> {
    text.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned())).ok_or("expected NAME=VALUE")
}
