//! The command line of `crm`.

use std::ffi::OsString;

use clap::{Args, Parser, Subcommand, ValueEnum};

const STATEMENTS: &str = "\
Any other words are one statement. Without words, statements and commands are read from standard input:

  primitive ip IPaddr2 params ip=10.0.0.9 op monitor interval=10s
  group site fs ip web
  clone disks disk meta promotable=true notify=true
  colocation site-with-data inf: site disks:Promoted
  order data-before-site Mandatory: disks:promote site:start
  location home site 100: drbd0
  location connected site rule -inf: not_defined pingd or pingd lte 0
  property maintenance-mode=true";

/// Configure and control cluster resources
///
/// Commands may be abbreviated. Without a command, commands are read from standard input.
#[derive(Parser)]
#[command(name = "crm", version, args_override_self = true, infer_subcommands = true)]
pub struct Crm {
    #[command(flatten)]
    pub options: Options,
    /// Read commands from this file
    #[arg(short, long)]
    pub file: Option<String>,
    /// Work on this shadow CIB instead of the cluster
    #[arg(short, long, value_name = "NAME")]
    pub cib: Option<String>,
    /// No effect: the output is always plain
    #[arg(short = 'D', long, value_name = "TYPE", value_parser = ["plain", "color"])]
    display: Option<String>,
    /// No effect: there is no debug output
    #[arg(short, long)]
    debug: bool,
    #[command(flatten)]
    pub refused: Refused,
    #[command(subcommand)]
    pub level: Option<Level>,
}

/// The options of crm shell that Lockstep lacks.
#[derive(Args)]
pub struct Refused {
    /// Unsupported
    #[arg(short, long, hide = true)]
    no: bool,
    /// Unsupported
    #[arg(short = 'R', long, hide = true)]
    regression_tests: bool,
    /// Unsupported
    #[arg(short = 'H', long, hide = true)]
    history: Option<String>,
    /// Unsupported
    #[arg(long, hide = true)]
    scriptdir: Option<String>,
    /// Unsupported
    #[arg(short = 'X', hide = true)]
    profile: Option<String>,
    /// Unsupported
    #[arg(short, long, hide = true)]
    opt: Option<String>,
}

impl Refused {
    pub fn first(&self) -> Option<&'static str> {
        let given = [
            ("--no", self.no),
            ("--regression-tests", self.regression_tests),
            ("--history", self.history.is_some()),
            ("--scriptdir", self.scriptdir.is_some()),
            ("-X", self.profile.is_some()),
            ("--opt", self.opt.is_some()),
        ];
        given.into_iter().find_map(|(name, is_given)| is_given.then_some(name))
    }
}

/// crm shell's words for options of `crm_mon`.
pub const STATUS_VIEWS: [(&str, &str); 14] = [
    ("full", "-ncrft"),
    ("bynode", "-n"),
    ("inactive", "-r"),
    ("ops", "-o"),
    ("timing", "-t"),
    ("failcounts", "-f"),
    ("verbose", "-V"),
    ("quiet", "-Q"),
    ("xml", "--as-xml"),
    ("simple", "-s"),
    ("tickets", "-c"),
    ("noheaders", "-D"),
    ("detail", "-R"),
    ("brief", "-b"),
];

#[derive(Args, Clone, Copy)]
pub struct Options {
    /// Wait until the cluster has finished acting on the change; fail if a start, stop, promotion, move or standby has not had its effect, or if an operation fails after `configure`
    #[arg(short, long)]
    pub wait: bool,
    /// Accept unknown agents and parameters, rename or erase resources that are running, and ask no questions
    #[arg(short = 'F', long)]
    pub force: bool,
    /// Allow several nodes to write the same data without working fencing
    #[arg(long)]
    pub i_accept_data_loss: bool,
}

/// Configure and control cluster resources
#[derive(Parser)]
#[command(name = "crm", no_binary_name = true, infer_subcommands = true)]
pub struct SessionCommand {
    #[command(subcommand)]
    pub level: Level,
}

#[derive(Subcommand)]
pub enum Level {
    /// Show nodes, resources and failures
    Status {
        /// Show it as crm_mon does with the corresponding option
        #[arg(value_name = "VIEW", value_parser = STATUS_VIEWS.map(|(word, _)| word))]
        views: Vec<String>,
    },
    /// Show or change the configuration
    #[command(after_help = STATEMENTS)]
    Configure {
        #[command(subcommand)]
        command: Option<Configure>,
    },
    /// Control resources
    Resource {
        #[command(subcommand)]
        command: Option<Resource>,
    },
    /// Control nodes
    Node {
        #[command(subcommand)]
        command: Option<Node>,
    },
    /// List and describe the installed agents
    Ra {
        #[command(subcommand)]
        command: Option<Agents>,
    },
    /// Suspend the management of the cluster or of a resource
    Maintenance {
        #[command(subcommand)]
        command: Option<Maintenance>,
    },
}

impl Level {
    /// The level's name, if no command follows it.
    pub fn entered(&self) -> Option<&'static str> {
        match self {
            Self::Configure { command: None } => Some("configure"),
            Self::Resource { command: None } => Some("resource"),
            Self::Node { command: None } => Some("node"),
            Self::Ra { command: None } => Some("ra"),
            Self::Maintenance { command: None } => Some("maintenance"),
            _ => None,
        }
    }
}

#[derive(Subcommand)]
pub enum Configure {
    /// Print the configuration
    Show(Selection),
    /// Edit the configuration in $VISUAL or $EDITOR
    Edit(Selection),
    /// Load statements or XML from a file
    Load {
        /// Whether the file is merged into the configuration or replaces it
        method: Method,
        /// The file, or `-` for standard input
        file: String,
    },
    /// Write the configuration to a file
    Save {
        /// What `show` takes, and then the file
        #[arg(required = true, value_name = "FILE")]
        words: Vec<String>,
    },
    /// Report unsupported or invalid settings in the configuration
    Verify,
    /// Store the changes so far. In a script, consecutive `configure` commands are stored together
    Commit,
    /// Discard the changes of this session
    Refresh,
    /// Delete objects, with their members and constraints
    #[command(visible_alias = "rm")]
    Delete {
        /// Also delete a resource whose stop has failed, or that runs unmanaged. A deleted resource is stopped
        #[arg(long)]
        force: bool,
        /// The objects to delete
        #[arg(required = true)]
        ids: Vec<String>,
    },
    /// Delete everything but the nodes
    Erase {
        /// Delete the nodes instead
        #[arg(value_parser = ["nodes"])]
        nodes: Option<String>,
    },
    /// Give an object another id
    Rename {
        /// The resource, template, constraint or tag
        old: String,
        /// Its new id
        new: String,
    },
    /// Add a primitive to a group, or remove one from it
    Modgroup {
        /// The group
        group: String,
        /// What to do
        #[arg(value_parser = ["add", "remove"])]
        action: String,
        /// The primitive
        member: String,
        /// The side of NEIGHBOUR on which it is added (default: at the end)
        #[arg(value_parser = ["before", "after"], requires = "neighbour")]
        side: Option<String>,
        /// A member of the group
        neighbour: Option<String>,
    },
    /// Add a recurring monitor to a primitive
    Monitor {
        /// The primitive, and the role in which the monitor runs
        #[arg(value_name = "RESOURCE[:ROLE]")]
        resource: String,
        /// How often the monitor runs, and how long it may take
        #[arg(value_name = "INTERVAL[:TIMEOUT]")]
        times: String,
    },
    #[command(external_subcommand)]
    Statement(Vec<String>),
}

#[derive(Args)]
pub struct Selection {
    /// Only these objects: ids with `*` for any text, `type:KEYWORD`, `tag:ID`, `related:ID`. `xml` as the first word selects XML
    #[arg(value_name = "IDS")]
    pub words: Vec<String>,
}

#[derive(Clone, Copy, Eq, PartialEq, ValueEnum)]
pub enum Method {
    /// Merge the statements into the existing configuration
    Update,
    /// Replace the configuration
    #[value(alias = "push")]
    Replace,
}

/// Drops the `xml` of `load xml METHOD FILE`: the file's contents tell its format.
pub fn without_load_format(mut args: Vec<OsString>) -> Vec<OsString> {
    let is_method = |word: &OsString| word.to_str().is_some_and(|word| Method::from_str(word, false).is_ok());
    if matches!(&args[..], [.., load, xml, method, _] if load == "load" && xml == "xml" && is_method(method))
    {
        args.remove(args.len() - 3);
    }
    args
}

#[derive(Args)]
pub struct Target {
    /// A resource, group or clone
    #[arg(value_name = "RESOURCE")]
    pub id: String,
}

#[derive(Args)]
pub struct Targets {
    /// Resources, groups, clones or tags
    #[arg(value_name = "RESOURCE", required = true)]
    pub ids: Vec<String>,
}

#[derive(Args)]
pub struct Relocation {
    #[command(flatten)]
    pub target: Target,
    /// The node (default: away from the current one), a lifetime such as PT10M, and `force` to also ban the current node
    #[arg(value_name = "NODE", num_args = 0..=3)]
    pub words: Vec<String>,
}

#[derive(Args)]
pub struct Scope {
    /// The resource (default: all)
    pub resource: Option<String>,
    /// The node (default: all)
    pub node: Option<String>,
    /// No effect: only the named resource is affected anyway
    #[arg(value_parser = ["force"])]
    pub force: Option<String>,
}

#[derive(Clone, Copy, Eq, PartialEq, ValueEnum)]
pub enum Access {
    /// Print the value
    Show,
    /// Change the value
    Set,
    /// Remove the value
    Delete,
}

#[derive(Args)]
pub struct Attribute {
    /// The resource or node that has the attribute
    pub owner: String,
    /// What to do
    pub access: Access,
    /// The attribute's name; for `failcount`, the node
    pub name: String,
    /// The value to set
    #[arg(allow_hyphen_values = true, required_if_eq("access", "set"))]
    pub value: Option<String>,
}

impl Attribute {
    /// The value of `set`.
    ///
    /// # Errors
    /// If `show` or `delete` has a value.
    pub fn new_value(&self) -> Result<Option<&str>, String> {
        match (self.access, &self.value) {
            (Access::Show | Access::Delete, Some(value)) => {
                Err(format!("unexpected word `{value}`: only `set` takes a value"))
            }
            (_, value) => Ok(value.as_deref()),
        }
    }
}

#[derive(Subcommand)]
pub enum Resource {
    /// Start resources
    Start(Targets),
    /// Stop resources
    Stop(Targets),
    /// Stop resources, wait, and restore their target roles
    Restart(Targets),
    /// Set the target role to Master
    Promote(Targets),
    /// Set the target role to Slave
    Demote(Targets),
    /// Put resources under cluster control
    Manage(Targets),
    /// Leave resources as they are, outside cluster control
    Unmanage(Targets),
    /// Leave a resource as it is, and pause its monitors
    Maintenance {
        #[command(flatten)]
        target: Target,
        /// Whether maintenance begins or ends
        #[arg(value_parser = ["on", "off", "true", "false"], default_value = "on")]
        state: String,
    },
    /// Move a resource by adding a location constraint
    #[command(visible_aliases = ["migrate"])]
    Move(Relocation),
    /// Keep a resource off a node by adding a location constraint
    Ban(Relocation),
    /// Remove the constraints that `move` and `ban` added
    #[command(visible_aliases = ["unmove", "unmigrate", "unban"])]
    Clear(Target),
    /// Clear a resource's failures and probe it again
    #[command(visible_aliases = ["refresh", "reprobe"])]
    Cleanup(Scope),
    /// Show or reset a resource's fail count on a node
    Failcount(Attribute),
    /// Show or change a resource's parameter
    Param(Attribute),
    /// Show or change a resource's meta-attribute
    Meta(Attribute),
    /// Show or change the capacity that a resource needs
    Utilization(Attribute),
    /// Show where resources run
    #[command(visible_aliases = ["locate", "show", "list"])]
    Status {
        /// Resources, groups, clones or tags (default: list all)
        #[arg(value_name = "RESOURCE")]
        ids: Vec<String>,
    },
}

#[derive(Args)]
pub struct Nodes {
    /// The nodes (default: this one)
    #[arg(value_name = "NODE")]
    pub names: Vec<String>,
}

#[derive(Subcommand)]
pub enum Node {
    /// Move all resources off nodes; with `reboot` as the last word, only until they restart
    Standby(Nodes),
    /// Let nodes run resources again
    Online(Nodes),
    /// Leave the resources on nodes as they are, and pause their monitors
    Maintenance(Nodes),
    /// End the maintenance of nodes
    Ready(Nodes),
    /// Show or change a permanent attribute of a node
    Attribute(Attribute),
    /// Show or change an attribute that lasts until the node restarts
    StatusAttr(Attribute),
    /// Show or change a node's capacity
    Utilization(Attribute),
    /// Fence a node
    Fence {
        /// The name of the node to fence
        node: String,
    },
    /// Confirm that an absent node is powered off; for a member, forget its failures
    Clearstate {
        /// The node (default: this one)
        node: Option<String>,
    },
    /// List the nodes
    #[command(visible_aliases = ["status", "list"])]
    Show {
        /// Only this node
        node: Option<String>,
    },
}

#[derive(Subcommand)]
pub enum Agents {
    /// List the classes of agents, and the OCF providers
    Classes,
    /// List the agents of a class
    List {
        /// A class, such as ocf, systemd or stonith
        class: String,
        /// Only the agents of this OCF provider
        provider: Option<String>,
    },
    /// List the providers that have an OCF agent
    Providers {
        /// The agent's name
        name: String,
    },
    /// Describe an agent's parameters and actions
    #[command(visible_alias = "meta")]
    Info {
        /// The agent
        #[arg(value_name = "[CLASS:[PROVIDER:]]NAME")]
        agent: String,
    },
}

#[derive(Subcommand)]
pub enum Maintenance {
    /// Begin maintenance
    On {
        /// The resource (default: the whole cluster)
        resource: Option<String>,
    },
    /// End maintenance
    Off {
        /// The resource (default: the whole cluster)
        resource: Option<String>,
    },
}
