//! `crm`, the cluster manager's shell, and `crm_mon`.

mod configure;
mod show;

use std::ffi::OsString;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use cluster_cib::find_resource;
use cluster_resources::Role;
use cluster_resources::admin::{Adjustment, Move, Request, Status};

use crate::manager;

/// What `--help` prints.
pub const USAGE: &str = "\
Usage: crm [-w] status
       crm [-w] configure [show [xml] [NAME…] | edit | load update|replace FILE | save FILE | verify | delete NAME… | STATEMENT]
       crm [-w] resource start|stop|restart|promote|demote|manage|unmanage|status RESOURCE
       crm [-w] resource move RESOURCE [NODE] | clear RESOURCE | cleanup [RESOURCE [NODE]]
       crm [-w] node standby|online [NODE] | fence NODE | show

What runs where in the cluster. Without a word after it `configure` reads statements from standard input:

  primitive ip IPaddr2 params ip=10.0.0.9 op monitor interval=10s
  group site fs ip web
  ms disks disk meta notify=true
  colocation site-with-data inf: site disks:Master
  order data-before-site inf: disks:promote site:start
  location home site 100: drbd0
  property maintenance-mode=true

  -w  return when everything that follows from it is done
  --i-accept-data-loss  let several nodes write to the same data where none can be turned off
";

const OPTIONS: [&str; 3] = ["--i-accept-data-loss", "-w", "--wait"];

/// What `crm_mon --help` prints.
pub const CRM_MON_USAGE: &str = "\
Usage: crm_mon [-1] [-r]

  -r, --inactive  also what does not run

What runs where in the cluster, once. `watch crm_mon -1` shows it again and again.
";

const ONCE: [&str; 2] = ["-1", "--one-shot"];
const WITH_INACTIVE: [&str; 4] = ["-r", "--inactive", "-1r", "-r1"];

/// What follows from a change is waited for so long.
const SETTLED_WITHIN: Duration = Duration::from_secs(300);
const LOOK_INTERVAL: Duration = Duration::from_millis(100);

/// The personality `crm`.
pub fn crm(args: Vec<OsString>) -> ExitCode {
    let args: Vec<String> = args.into_iter().map(|word| word.to_string_lossy().into_owned()).collect();
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    let (options, args) = args.split_at(args.iter().take_while(|word| OPTIONS.contains(word)).count());
    let accepts_data_loss = options.contains(&OPTIONS[0]);
    let waits = options.iter().any(|option| OPTIONS[1..].contains(option));
    let done = match args {
        ["-h" | "--help" | "help", ..] => {
            print!("{USAGE}");
            return ExitCode::SUCCESS;
        }
        ["status"] => print_status(true),
        ["configure", rest @ ..] => configure::configure(rest, accepts_data_loss),
        ["resource", rest @ ..] => resource(rest),
        ["node", rest @ ..] => node(rest),
        _ => {
            if let Some(word) = args.first() {
                eprintln!("crm: `{word}` is no command, or not with these words\n");
            }
            eprint!("{USAGE}");
            return ExitCode::from(2);
        }
    };
    crate::ended("crm", if waits { done.and_then(|()| settle()) } else { done })
}

/// The personality `crm_mon`.
pub fn crm_mon(args: Vec<OsString>) -> ExitCode {
    match args.iter().map(|word| word.to_str().unwrap_or_default()).collect::<Vec<_>>()[..] {
        ["-h" | "--help"] => {
            print!("{CRM_MON_USAGE}");
            ExitCode::SUCCESS
        }
        ref words if words.iter().all(|word| ONCE.contains(word) || WITH_INACTIVE.contains(word)) => {
            let is_full = words.iter().any(|word| WITH_INACTIVE.contains(word));
            crate::ended_as_pacemaker("crm_mon", print_status(is_full))
        }
        _ => {
            eprint!("{CRM_MON_USAGE}");
            ExitCode::from(2)
        }
    }
}

fn print_status(is_full: bool) -> Result<(), String> {
    let status = manager::status()?;
    print!(
        "{}",
        show::show(&status, &manager::cib(&status).unwrap_or_else(|_| cluster_cib::empty()), is_full)
    );
    Ok(())
}

fn settle() -> Result<(), String> {
    let began = Instant::now();
    while !manager::is_settled(&manager::status()?) {
        if began.elapsed() > SETTLED_WITHIN {
            return Err(format!(
                "not everything is done after {} s: `crm status` shows it",
                SETTLED_WITHIN.as_secs()
            ));
        }
        std::thread::sleep(LOOK_INTERVAL);
    }
    Ok(())
}

fn adjust(adjustment: Adjustment) -> Result<(), String> {
    manager::ask(&Request::Adjust(adjustment)).map(drop)
}

fn resource(args: &[&str]) -> Result<(), String> {
    let target =
        |id: &str, role: Option<&str>| adjust(Adjustment::TargetRole(id.into(), role.map(Into::into)));
    let manage = |id: &str, is_managed| adjust(Adjustment::Managed(id.into(), is_managed));
    let relocate = |id: &str, place| adjust(Adjustment::Move(id.into(), place));
    match args {
        ["start", id] => target(id, Some("Started")),
        ["stop", id] => target(id, Some("Stopped")),
        ["promote", id] => target(id, Some("Master")),
        ["demote", id] => target(id, Some("Slave")),
        ["manage", id] => manage(id, true),
        ["unmanage", id] => manage(id, false),
        ["restart", id] => {
            let mut before = manager::cib(&manager::status()?)?;
            target(id, Some("Stopped"))?;
            settle()?;
            target(id, find_resource(&mut before, id)?.pair("meta_attributes", "target-role"))
        }
        ["move" | "migrate", id, node] => relocate(id, Some(Move::To((*node).to_owned()))),
        ["move" | "migrate", id] => {
            let node = nodes_of(&manager::status()?, id)?.into_iter().next();
            relocate(id, Some(Move::From(node.ok_or_else(|| format!("`{id}` does not run: say where to"))?)))
        }
        ["clear" | "unmove" | "unmigrate", id] => relocate(id, None),
        ["cleanup", rest @ ..] if rest.len() <= 2 => {
            let [resource, node] = [0, 1].map(|at| rest.get(at).map(|word| (*word).to_owned()));
            manager::ask(&Request::CleanUp { resource, node }).map(drop)
        }
        ["status" | "locate", id] => {
            let nodes = nodes_of(&manager::status()?, id)?;
            match &nodes[..] {
                [] => println!("resource {id} is NOT running"),
                _ => nodes.iter().for_each(|node| println!("resource {id} is running on: {node}")),
            }
            Ok(())
        }
        _ => Err(format!("this is not understood\n{USAGE}")),
    }
}

/// Where a resource, or the last of a group, runs.
fn nodes_of(status: &Status, id: &str) -> Result<Vec<String>, String> {
    let mut cib = manager::cib(status)?;
    let found = find_resource(&mut cib, id)?;
    let inner = found.descendants().into_iter().rfind(|element| element.name == "primitive");
    let inner = inner.ok_or_else(|| format!("there is nothing in `{id}`"))?.id();
    let runs =
        status.reports.iter().filter(|(_, report)| report.get(inner).is_some_and(|i| i.role > Role::Stopped));
    Ok(runs.map(|(node, _)| node.clone()).collect())
}

fn node(args: &[&str]) -> Result<(), String> {
    let set = |standby: bool, node: &[&str]| {
        let own = rustix::system::uname().nodename().to_string_lossy().into_owned();
        let node = node.first().map_or(own, |node| (*node).to_owned());
        adjust(Adjustment::Standby(node, standby))
    };
    match args {
        ["standby", node @ ..] if node.len() <= 1 => set(true, node),
        ["online", node @ ..] if node.len() <= 1 => set(false, node),
        ["fence", node] => manager::ask(&Request::Fence { node: (*node).to_owned() }).map(drop),
        ["show" | "status"] => {
            let status = manager::status()?;
            for node in &status.nodes {
                println!("{node}: {}", if status.reports.contains_key(node) { "online" } else { "OFFLINE" });
            }
            Ok(())
        }
        _ => Err(format!("this is not understood\n{USAGE}")),
    }
}
