//! The command line of `crm`.

use clap::{Args, Parser, Subcommand, ValueEnum};

const STATEMENTS: &str = "\
Any other words are one statement. Without words, statements are read from standard input:

  primitive ip IPaddr2 params ip=10.0.0.9 op monitor interval=10s
  group site fs ip web
  ms disks disk meta notify=true
  colocation site-with-data inf: site disks:Master
  order data-before-site inf: disks:promote site:start
  location home site 100: drbd0
  property maintenance-mode=true";

/// Configure and control cluster resources
#[derive(Parser)]
#[command(name = "crm", args_override_self = true)]
pub struct Crm {
    /// Wait until the cluster has finished acting on the change
    #[arg(short, long)]
    pub wait: bool,
    /// Allow several nodes to write the same data without working fencing
    #[arg(long)]
    pub i_accept_data_loss: bool,
    #[command(subcommand)]
    pub level: Level,
}

#[derive(Subcommand)]
pub enum Level {
    /// Show nodes, resources and failures
    Status,
    /// Show or change the configuration
    #[command(after_help = STATEMENTS)]
    Configure {
        #[command(subcommand)]
        command: Option<Configure>,
    },
    /// Control resources
    #[command(subcommand)]
    Resource(Resource),
    /// Control nodes
    #[command(subcommand)]
    Node(Node),
}

#[derive(Subcommand)]
pub enum Configure {
    /// Print the configuration
    Show {
        /// Print only these objects; `xml` prints everything as XML
        ids: Vec<String>,
    },
    /// Edit the configuration in $VISUAL or $EDITOR
    Edit,
    /// Load configuration statements from a file
    Load {
        /// Whether the statements are merged into the configuration or replace it
        method: Method,
        /// The file with statements in crm syntax
        file: String,
    },
    /// Write the configuration to a file
    Save {
        /// The file to write the configuration to, in crm syntax
        file: String,
    },
    /// Report unsupported or invalid settings in the configuration
    Verify,
    /// Delete resources, constraints or other objects
    Delete {
        /// The objects to delete
        #[arg(required = true)]
        ids: Vec<String>,
    },
    #[command(external_subcommand)]
    Statement(Vec<String>),
}

#[derive(Clone, Copy, Eq, PartialEq, ValueEnum)]
pub enum Method {
    /// Merge the statements into the existing configuration
    Update,
    /// Replace the configuration
    Replace,
}

#[derive(Args)]
pub struct Target {
    /// A resource, group or clone
    #[arg(value_name = "RESOURCE")]
    pub id: String,
}

#[derive(Subcommand)]
pub enum Resource {
    /// Start a resource
    Start(Target),
    /// Stop a resource
    Stop(Target),
    /// Stop a resource, wait, and restore its target role
    Restart(Target),
    /// Set the target role to Master
    Promote(Target),
    /// Set the target role to Slave
    Demote(Target),
    /// Put a resource under cluster control
    Manage(Target),
    /// Leave a resource as it is, outside cluster control
    Unmanage(Target),
    /// Move a resource by adding a location constraint
    #[command(visible_aliases = ["migrate"])]
    Move {
        #[command(flatten)]
        target: Target,
        /// The destination (default: away from the current node)
        node: Option<String>,
    },
    /// Remove the constraints that `move` added
    #[command(visible_aliases = ["unmove", "unmigrate"])]
    Clear(Target),
    /// Clear a resource's failures and probe it again
    Cleanup {
        /// The resource (default: all)
        resource: Option<String>,
        /// The node (default: all)
        node: Option<String>,
    },
    /// Show where a resource runs
    #[command(visible_aliases = ["locate"])]
    Status(Target),
}

#[derive(Subcommand)]
pub enum Node {
    /// Move all resources off a node
    Standby {
        /// The node (default: this one)
        node: Option<String>,
    },
    /// Let a node run resources again
    Online {
        /// The node (default: this one)
        node: Option<String>,
    },
    /// Fence a node
    Fence {
        /// The name of the node to fence
        node: String,
    },
    /// List the nodes
    #[command(visible_aliases = ["status"])]
    Show,
}
