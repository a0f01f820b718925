//! `lockstep drbd admit-logins`: keeps a server accessible while its boot waits for DRBD.
//!
//! Logins follow remote-fs.target, and that follows every `_netdev` line of fstab that lacks `nofail`. A drop-in cannot
//! remove an order, so the waiting jobs of the logins are made to ignore theirs. Services that follow the target keep
//! waiting for their data.

mod console;

use std::io;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use supervisor::logins::{GRACE, USER_SESSIONS};
use supervisor::systemd::{self, Jobs};

use console::{Answer, Console};

const DRBD: &str = "drbd.service";

const POLL: Duration = Duration::from_millis(500);

const PROMPT: &str = "\nDRBD waits for its peer. To log in, press Enter. To abort waiting enter 'yes': ";

fn is_login(unit: &str) -> bool {
    [USER_SESSIONS, console::GETTY].contains(&unit) || unit.contains("getty@")
}

/// A device's job outlasts drbd.service if this node is not promoted.
fn is_drbd(unit: &str) -> bool {
    unit == DRBD || unit.starts_with("dev-drbd") && unit.ends_with(".device")
}

pub fn admit_logins() -> io::Result<()> {
    let began = Instant::now();
    let jobs = loop {
        let jobs = Jobs::list()?;
        if !jobs.waiting().any(is_login) || !jobs.starting().any(is_drbd) {
            return Ok(());
        }
        if began.elapsed() >= GRACE {
            break jobs;
        }
        std::thread::sleep(POLL);
    };
    println!("the boot waits for DRBD; admitting logins meanwhile");
    let terminal = console::terminal_name();
    let (on_console, mut others): (Vec<&str>, Vec<&str>) =
        jobs.waiting().filter(|unit| is_login(unit)).partition(|unit| console::is_getty(unit, &terminal));
    others.sort_by_key(|unit| *unit != USER_SESSIONS);
    for unit in others {
        if let Err(error) = systemd::start_out_of_order(unit) {
            eprintln!("{error}");
        }
    }
    // The console's getty starts when this process exits. One that runs already must get all input.
    if on_console.is_empty() { Ok(()) } else { prompt() }
}

/// Lets the console end the wait for the peer. Returns when drbd.service has started, or a user wants to log in.
fn prompt() -> io::Result<()> {
    let mut console = None;
    let mut waiter = None;
    loop {
        if !waiter.is_some_and(waits_for_peer) {
            if !Jobs::list()?.starting().any(|unit| unit == DRBD) {
                return Ok(());
            }
            waiter = systemd::main_process(DRBD)?.filter(|&pid| waits_for_peer(pid));
        }
        let console = match &mut console {
            Some(console) => console,
            None => console.insert(Console::open(PROMPT)?),
        };
        match (console.answer(), waiter) {
            (None, _) => std::thread::sleep(POLL),
            (Some(Answer::Other), _) => return Ok(()),
            // drbd.service takes the signal for success, and goes on to the promotion.
            (Some(Answer::Yes), Some(pid)) => {
                println!("the wait for the peer was aborted at the console");
                return Ok(kill_process(pid, Signal::TERM)?);
            }
            (Some(Answer::Yes), None) => console.print("DRBD is not up yet. Enter 'yes' again later: "),
        }
    }
}

fn waits_for_peer(pid: Pid) -> bool {
    std::fs::read(format!("/proc/{pid}/cmdline")).is_ok_and(|words| words.ends_with(b"\0wait-con-int\0"))
}
