//! The command line of `stonith_admin`.

use clap::{ArgAction, Args, Parser};

use crate::tool::OutputOptions;

/// Fence nodes, query fence devices, and show the fencing history
#[derive(Debug, Parser)]
#[command(name = "stonith_admin", no_binary_name = true, disable_help_flag = true)]
pub struct Arguments {
    #[command(flatten)]
    pub command: Command,
    /// With --history: forget the finished actions on all nodes
    #[arg(short = 'c', long, requires = "history")]
    pub cleanup: bool,
    /// With --history: collect it from all nodes first
    #[arg(short = 'b', long)]
    pub broadcast: bool,
    /// The fence agent, for --metadata and --validate
    #[arg(short = 'a', long, value_name = "AGENT")]
    pub agent: Option<String>,
    /// A parameter for --validate
    #[arg(short = 'o', long, value_name = "NAME=VALUE")]
    pub option: Vec<String>,
    /// A parameter for --validate whose value is in the variable OCF_RESKEY_NAME
    #[arg(short = 'e', long, value_name = "NAME")]
    pub env_option: Vec<String>,
    /// A name for the caller in the history
    #[arg(short = 'T', long, value_name = "TAG")]
    pub tag: Option<String>,
    /// The time limit for each device that has none of its own
    #[arg(short = 't', long, value_name = "SECONDS", default_value = "120", value_parser = duration_ms)]
    pub timeout: u64,
    /// Wait before fencing, in addition to the devices' delays; -1 disables those
    #[arg(short = 'y', long, value_name = "SECONDS", default_value_t = 0, allow_negative_numbers = true)]
    #[arg(value_parser = clap::value_parser!(i32).range(-1..))]
    pub delay: i32,
    /// Do nothing if the same action has succeeded within this time
    #[arg(long, value_name = "SECONDS", default_value = "0", value_parser = duration_ms)]
    pub tolerance: u64,
    /// With --last: the node is given by its id
    #[arg(short = 'n', long)]
    pub as_node_id: bool,
    #[command(flatten)]
    pub output: OutputOptions,
    /// With --history: show all actions, not only the last successful one
    #[arg(short = 'V', long, action = ArgAction::Count)]
    pub verbose: u8,
    /// Print only the values that were asked for
    #[arg(short = 'q', long)]
    pub quiet: bool,
    #[arg(short = 'i', long, hide = true)]
    index: Option<String>,
    #[arg(short = 'v', long, hide = true)]
    device: Vec<String>,
    /// Print help
    #[arg(long, action = ArgAction::Help)]
    help: Option<bool>,
}

#[derive(Args, Debug)]
#[group(required = true, multiple = false)]
pub struct Command {
    /// Power a node off
    #[arg(short = 'F', long, value_name = "NODE")]
    pub fence: Option<String>,
    /// Reboot a node
    #[arg(short = 'B', long, value_name = "NODE")]
    pub reboot: Option<String>,
    /// Power a node on, or give it its storage back
    #[arg(short = 'U', long, value_name = "NODE")]
    pub unfence: Option<String>,
    /// Confirm that a lost node is powered off; if it is not, data can be lost
    #[arg(short = 'C', long, value_name = "NODE")]
    pub confirm: Option<String>,
    /// List the devices with which this node can fence another
    #[arg(short = 'l', long, value_name = "NODE")]
    pub list: Option<String>,
    /// List the devices that this node may use
    #[arg(short = 'L', long)]
    pub list_registered: bool,
    /// List the installed fence agents
    #[arg(short = 'I', long)]
    pub list_installed: bool,
    /// Ask a device for its ports
    #[arg(short = 's', long, value_name = "DEVICE")]
    pub list_targets: Option<String>,
    /// Ask a device whether it works
    #[arg(short = 'Q', long, value_name = "DEVICE")]
    pub query: Option<String>,
    /// Print an agent's metadata
    #[arg(short = 'M', long, requires = "agent")]
    pub metadata: bool,
    /// Have an agent check its parameters
    #[arg(short = 'K', long, requires = "agent")]
    pub validate: bool,
    /// Show the last successful fencing of a node, or of any with `*`
    #[arg(short = 'H', long, value_name = "NODE")]
    pub history: Option<String>,
    /// Show when a node was last fenced
    #[arg(short = 'h', long, value_name = "NODE")]
    pub last: Option<String>,
    #[arg(short = 'R', long, hide = true)]
    register: Option<String>,
    #[arg(short = 'D', long, hide = true)]
    deregister: Option<String>,
    #[arg(short = 'r', long, hide = true)]
    register_level: Option<String>,
    #[arg(short = 'd', long, hide = true)]
    deregister_level: Option<String>,
}

impl Arguments {
    /// The first option that concerns a device or level outside the CIB.
    pub fn unsupported(&self) -> Option<&'static str> {
        let given = [
            ("--register", self.command.register.is_some()),
            ("--deregister", self.command.deregister.is_some()),
            ("--register-level", self.command.register_level.is_some()),
            ("--deregister-level", self.command.deregister_level.is_some()),
            ("--index", self.index.is_some()),
            ("--device", !self.device.is_empty()),
        ];
        given.into_iter().find(|(_, is_given)| *is_given).map(|(name, _)| name)
    }
}

fn duration_ms(text: &str) -> Result<u64, String> {
    crate::tool::duration(text).map(|duration| duration.as_millis() as u64)
}
