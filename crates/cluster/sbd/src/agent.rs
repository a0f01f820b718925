//! `fence_external_sbd`: what the Linux-HA plug-in `external/sbd` does, behind the interface of a fence agent.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::io::Read;
use std::process::ExitCode;

use clap::{CommandFactory, Parser};

use crate::background::{self, Outcome};
use crate::command::read_slots;
use crate::devices;
use crate::format::Message;
use crate::settings::{self, Settings};

const PROGRAM: &str = "fence_external_sbd";
const INPUT_BYTES_MAX: u64 = 1 << 16;

/// The exit status of `status` for a node that is off.
const STATUS_OFF: u8 = 2;

const KEYS: [&str; 7] = ["action", "nodename", "port", "plug", "sbd_device", "crashdump", "timeout_bypass"];

const METADATA: &str = r#"<?xml version="1.0"?>
<resource-agent name="fence_external_sbd" shortdesc="Fences a node by a message on the SBD devices">
<longdesc>Implements stonith:external/sbd. sbd must be running on every node.</longdesc>
<parameters>
<parameter name="sbd_device"><content type="string"/><shortdesc lang="en">Up to three devices, separated by semicolons. The default is SBD_DEVICE</shortdesc></parameter>
<parameter name="crashdump"><content type="boolean" default="false"/><shortdesc lang="en">Crash the node's kernel, for a dump</shortdesc></parameter>
<parameter name="timeout_bypass"><content type="boolean" default="false"/><shortdesc lang="en">No effect: the agent never changes stonith-timeout</shortdesc></parameter>
<parameter name="port"><content type="string"/><shortdesc lang="en">The name in the node's slot</shortdesc></parameter>
</parameters>
<actions>
<action name="reboot"/><action name="off"/><action name="status"/><action name="list"/><action name="monitor"/>
<action name="metadata"/><action name="validate-all"/>
</actions>
</resource-agent>
"#;

/// Fence a node by a message on the SBD devices, for stonith:external/sbd
///
/// The lines action=ACTION, port=NODE, sbd_device=DEVICE[;DEVICE…] and crashdump=BOOLEAN are read from standard input.
#[derive(Parser)]
#[command(name = PROGRAM)]
struct Arguments {
    /// reboot, off, status, list, monitor, metadata or validate-all. Only metadata needs no standard input
    #[arg(short = 'o', long)]
    action: Option<String>,
}

/// The clap definition of `fence_external_sbd`, for manual pages and completions.
pub fn agent_command_line() -> clap::Command {
    Arguments::command()
}

/// Runs `fence_external_sbd` with the arguments that follow the command name.
pub fn fence_external_sbd(args: Vec<OsString>) -> ExitCode {
    let Arguments { action } = cli::parse(args, 1);
    let mut input = String::new();
    if action.as_deref() != Some("metadata")
        && let Err(why) = std::io::stdin().take(INPUT_BYTES_MAX).read_to_string(&mut input)
    {
        eprintln!("{PROGRAM}: standard input: {why}");
        return ExitCode::FAILURE;
    }
    background::complete(PROGRAM, || {
        let mut outcome = Outcome::default();
        act(action.as_deref(), &input, &mut outcome).unwrap_or_else(|why| outcome.fail(PROGRAM, why));
        outcome
    })
}

fn parse(input: &str) -> Result<BTreeMap<&str, &str>, String> {
    let lines = input.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines
        .map(|line| match line.split_once('=').unwrap_or((line, "")) {
            (key, value) if KEYS.contains(&key) => Ok((key, value)),
            (key, _) => {
                Err(format!("`{key}` is not a parameter: use sbd_device, crashdump or timeout_bypass"))
            }
        })
        .collect()
}

fn act(action: Option<&str>, input: &str, outcome: &mut Outcome) -> Result<(), String> {
    let options = parse(input)?;
    let get = |key: &str| options.get(key).copied().filter(|value| !value.is_empty());
    let action = action.or(get("action")).unwrap_or("reboot");
    if action == "metadata" {
        outcome.output += METADATA;
        return Ok(());
    }
    let crashes =
        get("crashdump").map_or(Ok(false), settings::boolean).map_err(|why| format!("crashdump: {why}"))?;
    let settings = Settings::of_agent(get("sbd_device"))?;
    let node = || get("port").or(get("plug")).or(get("nodename")).ok_or("no node is given: add port=NODE");
    let slots = || {
        let results = devices::all(&settings, read_slots);
        (devices::failures(&results), results.into_iter().flat_map(|(_, slots)| slots).flatten())
    };
    let verdict = |failures: Vec<String>| if failures.is_empty() { Ok(()) } else { Err(failures.join("; ")) };
    match action {
        "validate-all" => Ok(()),
        "reboot" | "off" if crashes => devices::send(&settings, node()?, Message::Crashdump),
        "reboot" => devices::send(&settings, node()?, Message::Reset),
        "off" => devices::send(&settings, node()?, Message::Off),
        "monitor" => verdict(slots().0),
        "list" => {
            let (failures, slots) = slots();
            let lines: BTreeSet<String> = slots.map(|slot| slot.node + "\n").collect();
            outcome.output.extend(lines);
            verdict(failures).or_else(|why| if outcome.output.is_empty() { Err(why) } else { Ok(()) })
        }
        "status" => {
            let node = node()?;
            let slot = slots().1.find(|slot| slot.node.eq_ignore_ascii_case(node));
            let slot = slot.ok_or_else(|| format!("no readable device has a slot for {node}"))?;
            outcome.status = if slot.mailbox.message == Some(Message::Off) { STATUS_OFF } else { 0 };
            Ok(())
        }
        _ => Err(format!("`{action}` is no action: use reboot, off, status, list or monitor")),
    }
}
