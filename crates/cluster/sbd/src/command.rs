//! The command `sbd`. Its output is what fence_sbd, pcs and crmsh parse.

use std::ffi::OsString;
use std::process::ExitCode;

use clap::CommandFactory;

use crate::background::{self, Outcome};
use crate::create::create;
use crate::devices::{self, Results};
use crate::disk::{Disk, DiskError, Slot};
use crate::format::{Message, Timeouts};
use crate::obstacle::Obstacle;
use crate::settings::{Arguments, Settings, check_name};
use crate::{watch, watchdog};

pub const PROGRAM: &str = "sbd";

/// The clap definition of `sbd`, for manual pages and completions.
pub fn command_line() -> clap::Command {
    Arguments::command()
}

/// Runs `sbd` with the arguments that follow the command name.
pub fn sbd(args: Vec<OsString>) -> ExitCode {
    dispatch(&cli::parse(args, 1)).unwrap_or_else(|why| {
        eprintln!("{PROGRAM}: {why}");
        ExitCode::FAILURE
    })
}

fn dispatch(arguments: &Arguments) -> Result<ExitCode, String> {
    let words: Vec<&str> =
        [&arguments.command].into_iter().chain(&arguments.operands).map(String::as_str).collect();
    let is_daemon = words == ["watch"];
    let settings = Settings::of_command(&arguments.options, is_daemon).map_err(|why| why.to_string());
    if let Some(why) = settings.as_ref().err()
        && is_daemon
    {
        Obstacle::from(why.clone()).record();
    }
    let settings = &settings?;
    let recipient = |node: &str| {
        let node = if node == "LOCAL" { &settings.node } else { node };
        check_name(node).map(|()| node.to_owned())
    };
    let on_devices = |work: &dyn Fn(&mut Outcome)| {
        if settings.devices.is_empty() {
            return Err("no device is given: use -d DEVICE, or set SBD_DEVICE".to_owned());
        }
        Ok(background::complete(PROGRAM, || {
            let mut outcome = Outcome::default();
            work(&mut outcome);
            outcome
        }))
    };
    let deliver = |work: &dyn Fn() -> Result<(), String>| {
        on_devices(&|outcome| work().unwrap_or_else(|why| outcome.fail(PROGRAM, why)))
    };
    match words[..] {
        ["watch"] => Ok(watch::run(settings)),
        ["query-watchdog"] => Ok(Outcome { output: watchdog::describe_all(), ..Outcome::default() }.print()),
        ["test-watchdog"] => Err(
            "test-watchdog is not supported; to test the watchdog, kill a running `sbd watch` with SIGKILL"
                .to_owned(),
        ),
        ["create"] => on_devices(&|outcome| create(settings, outcome)),
        // fence_sbd appends Python's word for the arguments that it does not have.
        ["dump"] | ["dump", "None"] => on_devices(&|outcome| dump(settings, outcome)),
        ["list"] | ["list", "None"] => on_devices(&|outcome| list(settings, outcome)),
        ["allocate", node] => {
            let node = recipient(node)?;
            on_devices(&|outcome| allocate(settings, &node, outcome))
        }
        ["message", node, name] => {
            let message = Message::named(name).ok_or_else(|| {
                format!("`{name}` is no message: use test, reset, off, crashdump, clear or exit")
            })?;
            let node = recipient(node)?;
            deliver(&|| devices::send(settings, &node, message))
        }
        ["ping", node] => {
            let node = recipient(node)?;
            deliver(&|| devices::ping(settings, &node))
        }
        _ => Err(format!("`{}` is not a command with its arguments; see `sbd --help`", words.join(" "))),
    }
}

pub fn report_failures<T>(results: &Results<T>, outcome: &mut Outcome) {
    devices::failures(results).into_iter().for_each(|failure| outcome.fail(PROGRAM, failure));
}

fn dump(settings: &Settings, outcome: &mut Outcome) {
    let results = devices::all(settings, |disk| Ok((disk.header()?, disk.sector_bytes())));
    report_failures(&results, outcome);
    for (path, result) in &results {
        let path = path.display();
        outcome.output += &format!("==Dumping header on disk {path}\n");
        let Ok((header, sector_bytes)) = result else {
            outcome.errors += &format!("==Header on disk {path} NOT dumped\n");
            continue;
        };
        let Timeouts { watchdog_s, allocate_s, loop_s, msgwait_s } = header.timeouts;
        let rows = [
            ("Header version", header.version()),
            ("UUID", header.uuid.to_string()),
            ("Number of slots", header.slots.to_string()),
            ("Sector size", sector_bytes.to_string()),
            ("Timeout (watchdog)", watchdog_s.to_string()),
            ("Timeout (allocate)", allocate_s.to_string()),
            ("Timeout (loop)", loop_s.to_string()),
            ("Timeout (msgwait)", msgwait_s.to_string()),
        ];
        for (name, value) in rows.iter().filter(|(name, _)| *name != "UUID" || header.minor_version > 0) {
            outcome.output += &format!("{name:18} : {value}\n");
        }
        outcome.output += &format!("==Header on disk {path} is dumped\n");
    }
}

pub fn read_slots(disk: &Disk<'_>) -> Result<Vec<Slot>, DiskError> {
    disk.slots(&disk.header()?)
}

fn list(settings: &Settings, outcome: &mut Outcome) {
    let results = devices::all(settings, read_slots);
    for (path, result) in &results {
        for Slot { number, node, mailbox } in result.iter().flatten() {
            outcome.output += &format!("{number}\t{node}\t{}\t{}\n", mailbox.message_name(), mailbox.sender);
        }
        if result.is_err() {
            outcome.errors += &format!("== Slots on disk {} NOT dumped\n", path.display());
        }
    }
    report_failures(&results, outcome);
}

fn allocate(settings: &Settings, node: &str, outcome: &mut Outcome) {
    let name = node.to_owned();
    let results = devices::all(settings, move |disk| {
        let mut claims = String::new();
        disk.allocate(&disk.header()?, &name, |slot| {
            claims += &format!("slot {slot} is unused - trying to own\n")
        })?;
        Ok(claims)
    });
    for (path, result) in &results {
        outcome.output += &format!("Trying to allocate slot for {node} on device {}.\n", path.display());
        if let Ok(claims) = result {
            outcome.output += &format!("{claims}Slot for {node} has been allocated on {}.\n", path.display());
        }
    }
    report_failures(&results, outcome);
}
