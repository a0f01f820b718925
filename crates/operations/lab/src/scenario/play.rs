//! Executes a scenario's plan in real time.

use std::io::{self, IsTerminal, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use clap::Args;
use serde::Serialize;

use super::error::LineError;
use super::parser::{self, Script};
use super::plan::{Plan, Step, plan};
use super::{error_at, load};
use crate::error::{Context, Result};
use crate::events::{self, EventKind};
use crate::fault::list::{self, ActiveFault};
use crate::fault::{command::Fault, heal};
use crate::layout::Lab;
use crate::state::Records;

/// While waiting to inject the next fault, `lockstep lab play` checks this often whether a signal has
/// interrupted it.
const SIGNAL_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The signals that make `lockstep lab play` stop before it has injected all faults.
const STOP_SIGNALS: [i32; 3] = [libc::SIGINT, libc::SIGTERM, libc::SIGHUP];

/// The arguments of `lockstep lab play`.
#[derive(Args, Debug)]
pub struct PlayCommand {
    /// The scenario file
    file: PathBuf,
    /// Seed for times and choices; overrides the file's seed
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
    /// Print the schedule without running it
    #[arg(long)]
    dry_run: bool,
    /// Heal every fault at the end, even after an interrupt
    #[arg(long)]
    heal_after: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// When one of a scenario's faults was actually injected, and whether that failed.
#[derive(Debug, Serialize)]
struct Outcome<'a> {
    #[serde(flatten)]
    step: &'a Step,
    /// When the fault was actually injected, relative to the start of the scenario.
    began_ms: u64,
    /// The error message if `lockstep lab play` failed to inject this fault, or `None` if it succeeded.
    refused: Option<String>,
}

/// The output of `lockstep lab play --json`.
#[derive(Debug, Serialize)]
struct Report<'a> {
    seed: u64,
    steps: Vec<Outcome<'a>>,
    interrupted: bool,
    in_force: Vec<ActiveFault>,
}

/// Runs `lockstep lab play`, which injects the faults of a scenario file into the test lab at their scheduled
/// times, or with `--dry-run` prints the schedule. The exit status is 1 if an injection failed.
pub fn run(lab: &Lab, command: &PlayCommand) -> Result<ExitCode> {
    let file = &command.file;
    let script = load(file)?;
    let seed = command.seed.or(script.seed).unwrap_or_else(random_seed);
    let plan = plan(&script, seed).map_err(|LineError { line, error }| error_at(file, line, &error))?;
    if command.dry_run {
        let json = || serde_json::to_string_pretty(&plan).unwrap_or_default() + "\n";
        print(&if command.json { json() } else { plan.text() });
        return Ok(ExitCode::SUCCESS);
    }
    check_names(lab, file, &script)?;
    let ended = Arc::new(AtomicUsize::new(0));
    for signal in STOP_SIGNALS {
        signal_hook::flag::register_usize(signal, ended.clone(), signal as usize)
            .context(|| "wait for signals".into())?;
    }
    events::append(lab, EventKind::Play, &[file.display().to_string(), seed.to_string()])?;
    if !command.json {
        print(&format!("seed {seed}\n"));
    }
    let steps = execute(lab, file, &plan, command.json, &ended);
    let signal = ended.load(Ordering::Relaxed);
    if command.heal_after {
        heal::all(lab)?;
    }
    let active = list::active_faults(lab)?;
    let any_refused = steps.iter().any(|step| step.refused.is_some());
    if signal != 0 {
        eprintln!(
            "interrupted; {} of {} faults were done; in force:\n{}",
            steps.len(),
            plan.steps.len(),
            list::text(&active)
        );
    }
    if command.json {
        let report = Report { seed, steps, interrupted: signal != 0, in_force: active };
        print(&(serde_json::to_string_pretty(&report).unwrap_or_default() + "\n"));
    }
    Ok(match signal {
        // A shell's convention for a command that a signal terminated.
        1.. => ExitCode::from(128 + signal as u8),
        0 => ExitCode::from(u8::from(any_refused)),
    })
}

/// Returns a random seed that is short enough to type.
fn random_seed() -> u64 {
    uuid::Uuid::new_v4().as_u64_pair().0 >> 44
}

/// Checks that the test lab has the servers, networks and volumes that the faults in a scenario file name.
/// Every alternative of a random `one-of` choice is checked, so that the file's validity does not depend on
/// the seed.
fn check_names(lab: &Lab, file: &Path, script: &Script) -> Result<()> {
    let records = Records::load(lab)?;
    for entry in script.entries() {
        for words in entry.alternatives() {
            let fault = parser::fault(&words).map_err(|error| error_at(file, entry.line, &error))?;
            fault.check(&records).map_err(|error| error_at(file, entry.line, &error))?;
        }
    }
    Ok(())
}

/// Injects each of a scenario's faults at its scheduled time, until a signal arrives.
fn execute<'a>(lab: &Lab, file: &Path, plan: &'a Plan, quiet: bool, ended: &AtomicUsize) -> Vec<Outcome<'a>> {
    let begun = Instant::now();
    let mut outcomes = Vec::new();
    for step in &plan.steps {
        if !wait_until(begun, step, ended) {
            break;
        }
        let began_ms = begun.elapsed().as_millis() as u64;
        let refused = run_step(lab, &step.fault).map_err(|error| error.to_string()).err();
        match &refused {
            Some(why) => eprintln!("{}:{}: {why}", file.display(), step.line),
            None if !quiet => print(&format!("{}\n", step.text())),
            None => {}
        }
        outcomes.push(Outcome { step, began_ms, refused });
    }
    outcomes
}

fn run_step(lab: &Lab, fault: &Fault) -> Result<()> {
    fault.run(lab).map(drop)
}

/// Sleeps until the fault `step` of a scenario file is due, counting from `begun`, with a countdown if stderr
/// is a terminal. Returns false if a signal interrupted the wait.
fn wait_until(begun: Instant, step: &Step, ended: &AtomicUsize) -> bool {
    let due = Duration::from_millis(step.at_ms);
    let terminal = io::stderr().is_terminal();
    let mut shown_s = u64::MAX;
    let alive = loop {
        if ended.load(Ordering::Relaxed) != 0 {
            break false;
        }
        let left = due.saturating_sub(begun.elapsed());
        if left.is_zero() {
            break true;
        }
        if terminal && shown_s != left.as_secs() {
            shown_s = left.as_secs();
            eprint!("\r\x1b[Kin {} s: {}", shown_s + 1, step.words.join(" "));
        }
        std::thread::sleep(left.min(SIGNAL_POLL_INTERVAL));
    };
    if shown_s != u64::MAX {
        eprint!("\r\x1b[K");
    }
    alive
}

/// Writes to stdout and flushes, ignoring a closed pipe.
fn print(text: &str) {
    let mut stdout = io::stdout();
    let _ = stdout.write_all(text.as_bytes()).and_then(|()| stdout.flush());
}
