//! The command line of `sbd`, whose options are also those of SBD_OPTS.

use std::path::PathBuf;

use clap::{ArgAction, Parser};
use cli::{Keyword, Keywords};

const COMMANDS: &[Keyword<()>] = &[
    Keyword::new("create", "Write a header and 255 empty slots over the start of each device", ()),
    Keyword::new("dump", "Print the headers", ()),
    Keyword::new("list", "Print the slots in use, with their messages", ()),
    Keyword::new("allocate NODE", "Give a node a slot", ()),
    Keyword::new(
        "message NODE MESSAGE",
        "Send test, reset, off, crashdump, clear or exit. LOCAL is this node",
        (),
    ),
    Keyword::new("ping NODE", "Check that a node reads its slots", ()),
    Keyword::new(
        "watch",
        "Run the daemon. Without options and SBD_ variables, it reads /etc/default/sbd or /etc/sysconfig/sbd",
        (),
    ),
    Keyword::new("query-watchdog", "List the watchdog devices, without arming them", ()),
];

/// Fence by a watchdog, or by messages on shared disks
#[derive(Debug, Parser)]
#[command(name = "sbd", args_override_self = true)]
pub struct Arguments {
    #[command(flatten)]
    pub options: Options,
    /// What to do
    #[arg(value_parser = Keywords::of(COMMANDS))]
    pub command: String,
    /// The command's arguments
    #[arg(value_name = "ARGUMENT")]
    pub operands: Vec<String>,
}

#[derive(Clone, Debug, Default, Parser, PartialEq)]
#[command(args_override_self = true, about = None, long_about = None)]
pub struct Options {
    /// A shared block device; up to three (SBD_DEVICE)
    #[arg(short = 'd', value_name = "DEVICE")]
    pub devices: Vec<PathBuf>,
    /// This node's name in the slots. The default is the host name
    #[arg(short = 'n')]
    pub node: Option<String>,
    /// The watchdog device, or /dev/null for none (SBD_WATCHDOG_DEV)
    #[arg(short = 'w', value_name = "DEVICE")]
    pub watchdog: Option<PathBuf>,
    /// Use the watchdog, which is the default. Twice: do not
    #[arg(short = 'W', action = ArgAction::Count)]
    pub watchdog_toggles: u8,
    /// Keep the timeout that the watchdog's driver has
    #[arg(short = 'T')]
    pub keeps_timeout: bool,
    /// Do without the devices while this node has quorum, which is the default. Twice: do not (SBD_PACEMAKER)
    #[arg(short = 'P', action = ArgAction::Count)]
    pub cluster_toggles: u8,
    /// With 1, do not start after having been fenced (SBD_STARTMODE)
    #[arg(short = 'S', value_name = "0|1", value_parser = clap::value_parser!(u8).range(0..=1))]
    pub start_mode: Option<u8>,
    /// How long to wait for the devices at the start (default 120)
    #[arg(short = 's', value_name = "SECONDS")]
    pub start_timeout_s: Option<u32>,
    /// Write the daemon's process id to this file (SBD_PIDFILE)
    #[arg(short = 'p', value_name = "FILE")]
    pub pid_file: Option<PathBuf>,
    /// What a timeout leads to: reboot, off or crashdump, and flush or noflush (SBD_TIMEOUT_ACTION)
    #[arg(short = 'r', value_name = "ACTION")]
    pub timeout_action: Option<String>,
    /// The watchdog timeout (default 5). The one in a device's header takes precedence (SBD_WATCHDOG_TIMEOUT)
    #[arg(short = '1', value_name = "SECONDS")]
    pub watchdog_s: Option<u32>,
    /// For create: the wait after claiming a slot (default 2)
    #[arg(short = '2', value_name = "SECONDS")]
    pub allocate_s: Option<u32>,
    /// For create: the pause between two reads of a slot (default 1)
    #[arg(short = '3', value_name = "SECONDS")]
    pub loop_s: Option<u32>,
    /// For create: msgwait, after which a message counts as obeyed (default 10)
    #[arg(short = '4', value_name = "SECONDS")]
    pub msgwait_s: Option<u32>,
    /// Warn when the watchdog has not been fed for this long; 0 for never. The default is 3/5 of its timeout
    #[arg(short = '5', value_name = "SECONDS")]
    pub warning_s: Option<u32>,
    /// The watchdog timeout during a crash dump. The default, 0, disarms the watchdog for it
    #[arg(short = 'C', value_name = "SECONDS")]
    pub crashdump_s: Option<u32>,
    /// The time limit for one read or write (default 3)
    #[arg(short = 'I', value_name = "SECONDS", value_parser = clap::value_parser!(u32).range(1..))]
    pub io_s: Option<u32>,
    /// Do not ask for real-time priority
    #[arg(short = 'R')]
    pub has_normal_priority: bool,
    /// Log more
    #[arg(short = 'v', action = ArgAction::Count)]
    pub verbosity: u8,
    /// No effect: a failed device is tried again once per loop timeout
    #[arg(short = 't', value_name = "SECONDS")]
    pub restart_interval_s: Option<u32>,
    /// No effect, like -t
    #[arg(short = 'F', value_name = "COUNT")]
    pub restart_count: Option<u32>,
    /// No effect: -P covers membership too
    #[arg(short = 'c', action = ArgAction::Count)]
    pub membership_toggles: u8,
    /// No effect: outside systemd, watch always goes into the background
    #[arg(short = 'D')]
    pub is_daemon: bool,
    /// Refused: there is no debug mode that skips the reset
    #[arg(short = 'Z', action = ArgAction::Count)]
    pub debug_mode: u8,
    /// Refused: readable devices always keep the node alive
    #[arg(short = 'z')]
    pub prefers_cluster: bool,
}
