//! `dlm_tool`, with the output format of dlm 4.2.

mod controld;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fmt::Write;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::{CommandFactory, Parser, Subcommand};
use cluster_api::dlm::Mode;
use cluster_api::dlm::admin::{
    ControldStatus, LockStatus, LockspaceStatus, PlockStatus, Reply, Request, ResourceStatus,
};
use cluster_api::membership::Status;

use crate::CommandResult;
use crate::daemon::RequestError;
use crate::dlm::call;

/// The number of lock value block bytes on each line, without `-w`.
const LVB_BYTES_PER_LINE: usize = 32;

/// A join is normally immediate. After this long, the tool explains what it is waiting for.
const JOIN_NOTICE_AFTER: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Inspect the distributed lock manager
#[derive(Debug, Parser)]
#[command(name = "dlm_tool", no_binary_name = true)]
struct CommandLine {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List lockspaces and their members
    Ls {
        /// Show only this lockspace
        name: Option<String>,
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Show the nodes that the lock manager knows
    Status {
        /// Print every value as NAME=VALUE. Only for `dlm_controld`
        #[arg(short)]
        verbose: bool,
    },
    /// Confirm that a failed node is powered off. Check first: if it is not, both nodes may write
    #[command(name = "fence_ack")]
    FenceAck {
        /// The failed node's `nodeid`
        node: u32,
    },
    /// Show all locks of a lockspace that this node knows
    Lockdebug {
        /// The lockspace's name
        name: String,
        /// Add a summary with counts of resources and locks
        #[arg(short)]
        summary: bool,
        /// Print each lock value block on one line
        #[arg(short)]
        wide: bool,
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Show the POSIX (fcntl) locks that this node knows
    Plocks {
        /// The lockspace's name
        name: String,
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Show this node's recent lockspace events
    Dump,
    /// Join a lockspace
    Join {
        /// The lockspace's name, which must be the same on all nodes
        name: String,
    },
    /// Leave a lockspace
    Leave {
        /// The lockspace's name
        name: String,
    },
}

/// The clap definition of `dlm_tool`, for manual pages and completions.
pub fn command_line() -> clap::Command {
    CommandLine::command()
}

pub fn dlm_tool(args: Vec<OsString>) -> ExitCode {
    let line: CommandLine = cli::parse(args, 2);
    crate::exit_status("dlm_tool", run(line.command))
}

fn run(command: Command) -> CommandResult {
    match command {
        Command::Ls { name, json } => {
            let mut lockspace_list = lockspaces()?;
            if let Some(name) = name {
                lockspace_list.retain(|space| space.name == name);
                if lockspace_list.is_empty() {
                    return Err(format!("there is no lockspace `{name}` on this node").into());
                }
            }
            print!("{}", if json { as_json(&lockspace_list) } else { list(&lockspace_list) });
        }
        Command::Status { verbose } => {
            lockspaces()?;
            let now_s = os::clock::boottime().as_secs();
            let text: String = match controld_status() {
                Some(status) if verbose => controld::verbose(&status, now_s),
                Some(status) => controld::summary(&status, now_s, jiff::Timestamp::now().as_second()),
                None if verbose => return Err("-v is only for dlm_controld; see `lockstep status`".into()),
                None => nodes(&crate::status().ok_or("the cluster daemon does not answer")?, now_s),
            };
            print!("{text}");
        }
        Command::FenceAck { node } => drop(call(&Request::FenceAck(node))?),
        Command::Lockdebug { name, summary, wide, json } => {
            let Reply::Resources(resources) = call(&Request::Resources(name))? else {
                return Err(RequestError::UnexpectedReply.into());
            };
            let own = crate::status()
                .map(|status| status.node)
                .or_else(|| Some(controld_status()?.node))
                .unwrap_or(0);
            if json {
                print!("{}", as_json(&resources));
                return Ok(());
            }
            resources.iter().for_each(|resource| print!("\n{}", describe(resource, own, wide)));
            println!();
            if summary {
                print!("\n{}", count(&resources, own));
            }
        }
        Command::Plocks { name, json } => {
            let Reply::Plocks(ranges) = call(&Request::Plocks(name))? else {
                return Err(RequestError::UnexpectedReply.into());
            };
            if json {
                print!("{}", as_json(&ranges));
            } else {
                ranges.iter().for_each(|range| println!("{}", format_plock(range)));
            }
        }
        Command::Dump => {
            let Reply::Events(events) = call(&Request::Events)? else {
                return Err(RequestError::UnexpectedReply.into());
            };
            events.iter().for_each(|event| println!("{event}"));
        }
        Command::Join { name } => {
            println!("Joining lockspace \"{name}\"");
            call(&Request::Join(name.clone()))?;
            await_running(&name)?;
            println!("done");
        }
        Command::Leave { name } => {
            println!("Leaving lockspace \"{name}\"");
            call(&Request::Leave(name))?;
            println!("done");
        }
    }
    Ok(())
}

/// Waits without a timeout until the lockspace is running, and explains a long wait once.
fn await_running(name: &str) -> CommandResult {
    let begun = Instant::now();
    let mut has_warned = false;
    loop {
        match lockspaces()?.iter().find(|space| space.name == name && space.clients > 0) {
            Some(space) if space.is_running => return Ok(()),
            Some(_) => {}
            None => return Err("the lock manager has refused to join; `dlm_tool dump` shows why".into()),
        }
        if begun.elapsed() > JOIN_NOTICE_AFTER && !std::mem::replace(&mut has_warned, true) {
            eprintln!(
                "waiting for the lockspace: there is no quorum, a lost node is not fenced yet, or a member does not answer; see `crm status`"
            );
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

fn lockspaces() -> CommandResult<Vec<LockspaceStatus>> {
    match call(&Request::Status)? {
        Reply::Status(Some(lockspace_list)) => Ok(lockspace_list),
        _ => Err("the lock manager does not run on this node: `ocf:pacemaker:controld` starts it".into()),
    }
}

/// The state of a lock manager that speaks `dlm_controld`'s protocol.
fn controld_status() -> Option<ControldStatus> {
    if let Ok(Reply::Controld(status)) = call(&Request::Controld) { status } else { None }
}

fn as_json<T: serde::Serialize>(value: &T) -> String {
    serde_json::to_string_pretty(value).expect("status types are serializable") + "\n"
}

fn list(lockspace_list: &[LockspaceStatus]) -> String {
    let mut text = if lockspace_list.is_empty() { String::new() } else { "dlm lockspaces\n".to_owned() };
    for space in lockspace_list {
        let report = &space.report;
        let flags = match (report.members.is_empty(), report.is_wanted, space.is_running) {
            (true, _, _) => "0x00000020 join",
            (_, false, _) => "0x00000010 leave",
            (_, _, false) => "0x00000008 kern_stop",
            _ => "0x00000000 ",
        };
        let members: String = report.members.iter().map(|node| format!("{node} ")).collect();
        // Writing to a String does not fail.
        let _ = write!(
            text,
            "name          {}\nid            0x{:08x}\nflags         {flags}\n\
             change        member {} joined {} remove {} failed {} seq {seq},{seq}\nmembers       {members}\n{}\n",
            space.name,
            space.id,
            report.members.len(),
            space.last_change.joined,
            space.last_change.left,
            space.last_change.failed,
            space.pending.as_ref().map(controld::pending_change).unwrap_or_default(),
            seq = space.changes,
        );
    }
    text
}

fn nodes(status: &Status, now_s: u64) -> String {
    let (_, ring) = status.view;
    let is_quorate = u8::from(status.is_quorate());
    let mut text = format!(
        "cluster nodeid {} quorate {is_quorate} ring seq {ring} {ring}\ndaemon now {now_s} fence_pid 0 \n",
        status.node
    );
    for node in &status.nodes {
        let letter = if node.is_member { 'M' } else { 'X' };
        let times = &node.times;
        let _ = writeln!(
            text,
            "node {} {letter} add {} rem {} fail {} fence {} at 0 0",
            node.id, times.joined_s, times.gone_s, times.lost_s, times.fenced_s
        );
    }
    text
}

fn mode(mode: Option<Mode>) -> String {
    mode.map_or_else(|| "--".to_owned(), |mode| format!("{mode:?}").to_uppercase())
}

/// The name of the queue that a lock is on, as `dlm_tool lockdebug` prints it.
fn queue(lock: &LockStatus) -> &'static str {
    match (lock.granted, lock.requested) {
        (Some(_), None) => "Granted",
        (Some(_), Some(_)) => "Convert",
        _ => "Waiting",
    }
}

fn describe(resource: &ResourceStatus, own: u32, is_wide: bool) -> String {
    let name = &resource.name;
    let is_text = name.iter().all(|byte| (b' '..=b'~').contains(byte));
    let shown = match is_text {
        true => format!(" \"{}\"", String::from_utf8_lossy(name)),
        false => format!("hex {}", hex(name).concat()),
    };
    let master = match resource.master {
        Some(node) if node == own => "Master".to_owned(),
        Some(node) => format!("Master:{node}"),
        None => "Lookup".to_owned(),
    };
    let mut text = format!("Resource len {:2} {shown}\n{master:<16} \n", name.len());
    if let Some(value) = &resource.lvb {
        let _ = writeln!(text, "LVB len {}", value.len());
        let bytes = hex(value);
        for line in bytes.chunks(if is_wide { value.len() } else { LVB_BYTES_PER_LINE }) {
            let _ = writeln!(text, "{}", line.join(" "));
        }
    }
    for kind in ["Granted", "Convert", "Waiting"] {
        let mut locks = resource.locks.iter().filter(|lock| queue(lock) == kind).peekable();
        if locks.peek().is_some() {
            let _ = writeln!(text, "{kind}");
        }
        for lock in locks {
            let wanted = lock
                .requested
                .map_or_else(|| "    ".to_owned(), |wanted| format!("({})", mode(Some(wanted))));
            let other = match (lock.node == own, resource.master) {
                (false, _) => format!("Remote: {:3} {:08x}", lock.node, lock.remote_id),
                (true, Some(master)) if master != own => format!("Master: {master:3} {:08x}", lock.remote_id),
                _ => " ".repeat(20),
            };
            let _ = writeln!(text, "{:08x} {} {wanted} {other}", lock.id, mode(lock.granted));
        }
    }
    text
}

/// Formats a POSIX lock as `dlm_controld` does. Resource ownership (`rown`) is not used, so it is always 0.
fn format_plock(range: &PlockStatus) -> String {
    format!(
        "{} {} {}-{} nodeid {} pid {} owner {:x} rown 0{}",
        range.file,
        if range.is_exclusive { "WR" } else { "RD" },
        range.start,
        range.end,
        range.node,
        range.pid,
        range.owner,
        if range.is_waiting { " WAITING" } else { "" },
    )
}

fn hex(bytes: &[u8]) -> Vec<String> {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn count(resources: &[ResourceStatus], own: u32) -> String {
    let masters = resources.iter().filter(|resource| resource.master == Some(own)).count();
    let sought = resources.iter().filter(|resource| resource.master.is_none()).count();
    let values = resources.iter().filter(|resource| resource.lvb.is_some()).count();
    let mut queues: BTreeMap<&str, usize> = BTreeMap::new();
    for lock in resources.iter().flat_map(|resource| &resource.locks) {
        *queues.entry(queue(lock)).or_default() += 1;
    }
    let of = |kind| queues.get(kind).copied().unwrap_or_default();
    format!(
        "rsb\n  active        {}\n  master        {masters}\n  remote master {}\n  lookup master {sought}\n  with lvb      {values}\n\n\
         lkb\n  total         {}\n  granted       {}\n  convert       {}\n  waiting       {}\n",
        resources.len(),
        resources.len() - masters - sought,
        queues.values().sum::<usize>(),
        of("Granted"),
        of("Convert"),
        of("Waiting"),
    )
}
