//! `gluster-rebalance`: one server's rebalance process. It retries [`Volume::rebalance`] until that
//! completes, and writes the counters to a state file.

use std::ffi::OsString;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use clap::{CommandFactory, Parser};
use futures_executor::block_on;
use gluster_api::rebalance::{NodeState, RebalanceMode, TaskStatus};
use gluster_client::{Errno, Volume};
use gluster_connections::connections::BrickConnections;
use gluster_connections::error::DaemonError;
use gluster_connections::volfile::{self, Overrides, Volfile};
use gluster_repair::{RebalancePlan, RebalanceProgress};
use observe::{Kind, Program, Progress, Subject};
use os::atomic_file::{AtomicFile, DEFAULT_MODE, Durability};
use parking_lot::Mutex;
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::iterator::Signals;

/// How often the rebalance process writes its progress to the state file for `glusterd`.
const REPORT_PERIOD: Duration = Duration::from_millis(500);
/// The pause before a failed rebalance is tried again. Attempts that fail because a brick is offline do not
/// count towards `ATTEMPTS_MAX`.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
const ATTEMPTS_MAX: u32 = 5;

/// Migrate files for a rebalance or remove-brick
///
/// Waits for offline bricks. Exits on SIGTERM, and resumes when started again.
#[derive(Parser)]
#[command(name = "gluster-rebalance", version)]
struct Arguments {
    /// The volfile that describes the volume to rebalance
    #[arg(short = 'f', long, value_name = "FILE")]
    volfile: PathBuf,
    /// The task and its counters, as glusterd's node_state.info; rewritten twice a second
    #[arg(long, value_name = "FILE")]
    state_file: PathBuf,
    /// The volume's new commit hash, the same for all processes of a task
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u32).range(8..))]
    commit_hash: u32,
    /// The number of files to migrate concurrently
    #[arg(long, value_name = "COUNT")]
    parallelism: usize,
    /// Log to this file, not to standard error
    #[arg(short = 'l', long, value_name = "FILE")]
    log_file: Option<PathBuf>,
    /// The subvolumes whose files this process migrates, counted from 0
    #[arg(required = true)]
    subvolumes: Vec<usize>,
}

/// The command-line definition of `gluster-rebalance`, for the manual page.
pub fn command_line() -> clap::Command {
    Arguments::command()
}

pub fn rebalance(args: Vec<OsString>) -> ExitCode {
    capabilities::restrict(capabilities::Daemon::GlusterClient);
    gluster_connections::use_upstream_process_name();
    let arguments = Arguments::parse_from(std::iter::once("gluster-rebalance".into()).chain(args));
    if let Err(why) = logging::Log::new("gluster-rebalance").file(arguments.log_file.as_deref()).start() {
        eprintln!("gluster-rebalance: {why}");
    }
    let mut state = match std::fs::read_to_string(&arguments.state_file) {
        Ok(text) => NodeState::read(&text),
        Err(why) => {
            tracing::error!("cannot read the state file {}: {why}", arguments.state_file.display());
            return ExitCode::FAILURE;
        }
    };
    state.status = run(&arguments, &mut state).unwrap_or_else(|why| {
        tracing::error!("{why}");
        TaskStatus::Failed
    });
    state.time_left_s = None;
    save(&arguments.state_file, &state);
    // Scripts search the log for this line of upstream's.
    let NodeState { files, bytes, scanned, failures, skipped, .. } = state;
    tracing::info!(
        "Files migrated: {files}, size: {bytes}, lookups: {scanned}, failures: {failures}, skipped: {skipped}"
    );
    tracing::info!("rebalance process exiting: {}", state.describe().1);
    if state.status == TaskStatus::Failed { ExitCode::FAILURE } else { ExitCode::SUCCESS }
}

fn run(arguments: &Arguments, state: &mut NodeState) -> Result<TaskStatus, DaemonError> {
    let mut signals = Signals::new([SIGTERM, SIGINT]).map_err(DaemonError::Signals)?;
    let text = volfile::load(&arguments.volfile).map_err(DaemonError::at(&arguments.volfile))?;
    let connections = BrickConnections::new("rebalance").map_err(DaemonError::Threads)?;
    let (volume, _) = Volfile::read(&text, &Overrides::default())?.build(&connections)?;
    let plan = RebalancePlan {
        commit_hash: arguments.commit_hash,
        moves_data: state.mode != Some(RebalanceMode::FixLayout),
        is_forced: state.mode == Some(RebalanceMode::Force),
        subvolumes: arguments.subvolumes.clone(),
        parallelism: arguments.parallelism,
    };
    tracing::info!(task = %state.id, ?plan, "rebalance started");
    let mut meter = Meter { earlier: state.clone(), started: Instant::now(), first_work: None };
    let progress = RebalanceProgress::default();
    let file = arguments.volfile.file_name().unwrap_or_default().to_string_lossy();
    let name = file.trim_end_matches("-rebalance.vol");
    let subject = Arc::new(Mutex::new(Subject::new(Kind::Volume, name, "")));
    let observed = Arc::clone(&subject);
    let _registration =
        observe::serve(Program::GlusterRebalance, name, move || vec![observed.lock().clone()]);
    std::thread::scope(|scope| {
        let (sender, receiver) = channel();
        let plan = &plan;
        let progress = &progress;
        scope.spawn(move || sender.send(run_with_retries(&volume, plan, progress)));
        loop {
            let ended = receiver.recv_timeout(REPORT_PERIOD);
            progress.stop.fetch_or(signals.pending().next().is_some(), Relaxed);
            *state = meter.read(progress);
            subject.lock().progress = Some(status_progress(state, progress));
            match ended {
                Ok(outcome) => return outcome,
                Err(RecvTimeoutError::Timeout) => save(&arguments.state_file, state),
                Err(RecvTimeoutError::Disconnected) => return Err(DaemonError::RebalancePanicked),
            }
        }
    })
}

/// The rebalance's completed fraction, rate and remaining time, for `lockstep status`. File counts are not
/// included: `glusterd` reports them, and still has them after this process exits.
fn status_progress(state: &NodeState, progress: &RebalanceProgress) -> Progress {
    let done = progress.work_done.load(Relaxed);
    let total = progress.work_total.load(Relaxed);
    Progress {
        activity: "rebalance".to_owned(),
        ratio: done.min(total) as f64 / total.max(1) as f64,
        bytes_per_second: state.bytes.checked_div(state.run_time_s),
        seconds_left: state.time_left_s,
    }
}

fn run_with_retries(
    volume: &Volume,
    plan: &RebalancePlan,
    progress: &RebalanceProgress,
) -> Result<TaskStatus, DaemonError> {
    let mut attempts = 0;
    let mut logged = None;
    loop {
        let errno = match block_on(plan.run(volume, progress)) {
            Ok(()) => return Ok(TaskStatus::Completed),
            // Only `glusterd` knows whether the rebalance is stopped for good.
            Err(Errno::INTR) => return Ok(TaskStatus::InProgress),
            Err(errno) => errno,
        };
        attempts += u32::from(errno != Errno::NOTCONN);
        if attempts == ATTEMPTS_MAX {
            return Err(DaemonError::Rebalance(errno));
        }
        let situation = Some((errno, progress.scanned.load(Relaxed)));
        if std::mem::replace(&mut logged, situation) != situation {
            tracing::warn!(?errno, "rebalance paused until all bricks answer; check 'gluster volume status'");
        }
        std::thread::sleep(RETRY_PAUSE);
    }
}

/// Adds this rebalance process's progress to that of earlier processes of the same task, and estimates the
/// time left.
struct Meter {
    earlier: NodeState,
    started: Instant,
    /// The time and value of the first progress sample in the current rebalance pass, from which the rate is
    /// computed.
    first_work: Option<(Instant, u64)>,
}

impl Meter {
    fn read(&mut self, progress: &RebalanceProgress) -> NodeState {
        let done = progress.work_done.load(Relaxed);
        let total = progress.work_total.load(Relaxed);
        self.first_work = self
            .first_work
            .filter(|(_, first)| *first <= done)
            .or((done > 0).then(|| (Instant::now(), done)));
        let time_left_s = self.first_work.filter(|(_, first)| *first < done).map(|(since, first)| {
            (since.elapsed().as_secs_f64() * total.saturating_sub(done) as f64 / (done - first) as f64) as u64
                + 1
        });
        let earlier = self.earlier.clone();
        NodeState {
            files: earlier.files + progress.files.load(Relaxed),
            bytes: earlier.bytes + progress.bytes.load(Relaxed),
            scanned: earlier.scanned + progress.scanned.load(Relaxed),
            skipped: earlier.skipped + progress.skipped.load(Relaxed),
            // Earlier failures are retried.
            failures: progress.failures.load(Relaxed),
            run_time_s: earlier.run_time_s + self.started.elapsed().as_secs(),
            time_left_s,
            ..earlier
        }
    }
}

/// Replaces the state file atomically. Data safety does not depend on it, so a failure is only logged.
fn save(path: &Path, state: &NodeState) {
    let durability =
        if state.status == TaskStatus::InProgress { Durability::Unsynced } else { Durability::Synced };
    let saved = AtomicFile::create(path, "mover", DEFAULT_MODE).and_then(|mut staged| {
        staged.file().write_all(state.store().to_string().as_bytes())?;
        staged.commit(durability)
    });
    if let Err(why) = saved {
        tracing::warn!("cannot write the state file {}: {why}", path.display());
    }
}
