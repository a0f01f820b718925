//! The command line of `crm_simulate`.

use std::path::PathBuf;

use clap::{ArgAction, ArgGroup, Parser};

use crate::simulation::OperationSpec;

/// Show what the cluster would do, without doing it
#[derive(Parser)]
#[command(name = "crm_simulate")]
#[command(group(ArgGroup::new("source").args(["live_check", "xml_file", "xml_pipe"])))]
#[command(
    after_help = "An OPSPEC is RESOURCE_ACTION_INTERVAL@NODE=CODE, such as web_monitor_10000@node1=7. \
    The interval is in milliseconds, and CODE is an OCF exit code."
)]
pub struct CommandLine {
    /// Read the running cluster's CIB, or the file $CIB_file
    #[arg(short = 'L', long)]
    pub live_check: bool,
    /// Read the CIB from a file
    #[arg(short, long, value_name = "FILE")]
    pub xml_file: Option<PathBuf>,
    /// Read the CIB from standard input
    #[arg(short = 'p', long)]
    pub xml_pipe: bool,
    /// Show what the cluster would do
    #[arg(short = 'R', long)]
    pub run: bool,
    /// Also show each action, and the resulting status
    #[arg(short = 'S', long)]
    pub simulate: bool,
    /// Show the final scores of each resource on each node
    #[arg(short, long)]
    pub show_scores: bool,
    /// Show the nodes' capacities, and what resources use of them
    #[arg(short = 'U', long)]
    pub show_utilization: bool,
    /// Show node attributes
    #[arg(short = 'A', long)]
    pub show_attrs: bool,
    /// Show fail counts and failed actions
    #[arg(short = 'c', long)]
    pub show_failcounts: bool,
    /// Suppose that a node is online
    #[arg(short = 'u', long, value_name = "NODE")]
    pub node_up: Vec<String>,
    /// Suppose that a node has shut down cleanly
    #[arg(short = 'd', long, value_name = "NODE")]
    pub node_down: Vec<String>,
    /// Suppose that a node is lost
    #[arg(short = 'f', long, value_name = "NODE")]
    pub node_fail: Vec<String>,
    /// Suppose that an operation has had this result
    #[arg(short = 'i', long, value_name = "OPSPEC")]
    pub op_inject: Vec<OperationSpec>,
    /// Let an operation of the simulated transition have this result, which ends the transition
    #[arg(short = 'F', long, value_name = "OPSPEC")]
    pub op_fail: Vec<OperationSpec>,
    /// Suppose that the cluster has quorum (true or 1) or not (false or 0)
    #[arg(short, long, value_name = "BOOLEAN", value_parser = clap::builder::BoolishValueParser::new())]
    pub quorum: Option<bool>,
    /// Suppose that it is this time, in ISO 8601
    #[arg(short = 't', long, value_name = "DATETIME")]
    pub set_datetime: Option<String>,
    /// Save the CIB, with the supposed events, to a file
    #[arg(short = 'I', long, value_name = "FILE")]
    pub save_input: Option<PathBuf>,
    /// Save the resulting CIB to a file
    #[arg(short = 'O', long, value_name = "FILE")]
    pub save_output: Option<PathBuf>,
    /// Save the transition graph as XML
    #[arg(short = 'G', long, value_name = "FILE")]
    pub save_graph: Option<PathBuf>,
    /// Save the transition graph in Graphviz's DOT language
    #[arg(short = 'D', long, value_name = "FILE")]
    pub save_dotfile: Option<PathBuf>,
    /// Print only scores and utilization
    #[arg(short = 'Q', long)]
    pub quiet: bool,
    /// No effect: pending actions are always shown
    #[arg(short = 'j', long = "pending")]
    _pending: bool,
    /// Show node ids and each clone instance
    #[arg(short = 'V', long, action = ArgAction::Count)]
    pub verbose: u8,
}
