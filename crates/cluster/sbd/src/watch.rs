//! The daemon `sbd watch`.

mod farewell;
pub mod health;
mod mailbox;
mod start;
mod timeouts;

use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use control::{Access, Client, Role, Server, readiness};
use os::clock::boottime;
use parking_lot::{Mutex, MutexGuard};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM, SIGUSR1};
use tracing::level_filters::LevelFilter;

use crate::background::{self, Foreground, Outcome};
use crate::disk::DiskError;
use crate::format::{Header, Timeouts, seconds};
use crate::machine::{self, Reset};
use crate::obstacle::Obstacle;
use crate::protocol::{self, Request, Status};
use crate::settings::Settings;
use crate::watchdog::Watchdog;
use health::{Health, Verdict};
use timeouts::DeviceTimeouts;

const TICK: Duration = Duration::from_millis(100);
const FLUSH_TIME_MAX: Duration = Duration::from_secs(2);

/// What the daemon's threads share.
struct Watcher {
    settings: Settings,
    state: Mutex<State>,
}

struct State {
    health: Health,
    timeouts: DeviceTimeouts,
    /// When the watchdog resets the node at the latest, if there is one.
    resets_after: Option<Duration>,
    /// Why each device has failed since it was last read.
    failures: Vec<Option<DiskError>>,
    /// The ids in each device's first and latest header. Headers of version 2.0 have none.
    disk_ids: Vec<Option<[u64; 2]>>,
    is_exit_logged: bool,
}

/// Runs the daemon: in the foreground under systemd, and otherwise in the background once it has started.
pub fn run(settings: &Settings) -> ExitCode {
    if std::env::var_os("NOTIFY_SOCKET").is_some() {
        return run_here(settings, None);
    }
    background::run("sbd", |foreground| {
        let _ = rustix::process::setsid();
        run_here(settings, Some(foreground))
    })
}

fn run_here(settings: &Settings, mut foreground: Option<Foreground>) -> ExitCode {
    capabilities::restrict(capabilities::Daemon::Sbd);
    let log = logging::Log::new("lockstep-sbd");
    let log = if foreground.is_some() { log.or_default_file() } else { log };
    if let Err(why) =
        log.level(if settings.is_verbose { LevelFilter::DEBUG } else { LevelFilter::INFO }).start()
    {
        eprintln!("sbd: {why}");
    }
    let why = if Client::connect(&protocol::socket(), seconds(1)).is_ok() {
        "sbd is already running".to_owned()
    } else {
        let obstacle = match watch(settings, &mut foreground) {
            Ok(status) => return status,
            Err(obstacle) => obstacle,
        };
        obstacle.record();
        let advice = obstacle.remedy.map(|command| format!("; run `{command}`, and start again"));
        obstacle.reason + &advice.unwrap_or_default()
    };
    let mut outcome = Outcome::default();
    outcome.fail("sbd", why);
    foreground.into_iter().for_each(|foreground| foreground.finish(&outcome));
    outcome.print()
}

fn watch(settings: &Settings, foreground: &mut Option<Foreground>) -> Result<ExitCode, Obstacle> {
    Obstacle::clear();
    let timeouts = start::find_timeouts(settings)?;
    if timeouts.watchdog_s == 0 {
        return Err("the watchdog timeout must be at least 1 second".to_owned().into());
    }
    start::delay(settings, &timeouts);
    if settings.is_real_time {
        avoid_delays();
    }
    let count = settings.devices.len();
    let health = Health::new(seconds(timeouts.watchdog_s), count, settings.trusts_cluster, boottime());
    let state = State {
        health,
        timeouts: DeviceTimeouts::new(count, timeouts),
        resets_after: None,
        failures: (0..count).map(|_| None).collect(),
        disk_ids: vec![None; count],
        is_exit_logged: false,
    };
    let watcher = Arc::new(Watcher { settings: settings.clone(), state: Mutex::new(state) });
    for device in 0..count {
        let watcher = Arc::clone(&watcher);
        std::thread::spawn(move || mailbox::Reader::new(&watcher, device).run());
    }
    start::await_mailboxes(&watcher)?;
    let is_signalled = handle_signals().map_err(|why| format!("cannot handle signals: {why}"))?;
    let directory = control::run_directory();
    control::create_socket_directory(&directory).map_err(|why| format!("{}: {why}", directory.display()))?;
    let server = Server::bind(&protocol::socket()).map_err(|why| why.to_string())?;
    let timeouts = watcher.state().timeouts.due().unwrap_or(timeouts);
    let result = arm(settings, &timeouts).map(|watchdog| {
        let timeout = watcher.note_armed(watchdog.as_ref(), timeouts);
        let served = Arc::clone(&watcher);
        std::thread::spawn(move || server.serve_with_roles(access, |_, request| served.answer(request)));
        Obstacle::clear();
        tracing::info!(devices = count, watchdog_timeout_s = timeout.map(|own| own.as_secs()), "watching");
        readiness::notify("READY=1\nSTATUS=Watching");
        foreground.take().into_iter().for_each(|foreground| foreground.finish(&Outcome::default()));
        watcher.feed(watchdog, &is_signalled)
    });
    settings.pid_file.iter().chain([&protocol::socket()]).for_each(|path| drop(std::fs::remove_file(path)));
    Ok(result?)
}

fn access(request: &Request) -> Access {
    Access { role: Role::Admin, is_periodic: matches!(request, Request::Report(_)) }
}

fn arm(settings: &Settings, timeouts: &Timeouts) -> Result<Option<Watchdog>, String> {
    if let Some(path) = &settings.pid_file {
        std::fs::write(path, format!("{}\n", std::process::id()))
            .map_err(|why| format!("{}: {why}", path.display()))?;
    }
    let arm = |path: &std::path::Path| {
        Watchdog::arm(path, timeouts.watchdog_s, settings.sets_watchdog_timeout)
            .map_err(|why| format!("watchdog {}: {why}", path.display()))
    };
    settings.watchdog().map(arm).transpose()
}

/// Returns the daemon's exit status.
fn disarm(watchdog: Option<Watchdog>) -> ExitCode {
    let Some(watchdog) = watchdog else { return ExitCode::SUCCESS };
    let timeout_s = watchdog.timeout().as_secs();
    match watchdog.disarm() {
        Ok(()) => ExitCode::SUCCESS,
        Err(why) => {
            tracing::error!(%why, timeout_s, "cannot disarm the watchdog; it is about to reset this node");
            ExitCode::FAILURE
        }
    }
}

/// Returns the flag for a request to exit. The signals that would otherwise kill the daemon, and so reset the node, are
/// caught: the original takes SIGUSR1 as a hint to try its devices again.
fn handle_signals() -> std::io::Result<Arc<AtomicBool>> {
    let exits = Arc::default();
    let ignored = Arc::default();
    for (signal, flag) in [(SIGTERM, &exits), (SIGINT, &exits), (SIGHUP, &ignored), (SIGUSR1, &ignored)] {
        signal_hook::flag::register(signal, Arc::clone(flag))?;
    }
    Ok(exits)
}

/// Locks the pages in use into memory, and gives this thread and those that it starts real-time priority.
fn avoid_delays() {
    use rustix::mm::{MlockAllFlags, mlockall};
    // Under a limit, a later allocation would fail.
    let is_exempt = rustix::thread::capabilities(None)
        .is_ok_and(|sets| sets.effective.contains(rustix::thread::CapabilitySet::IPC_LOCK));
    if !is_exempt
        || mlockall(MlockAllFlags::CURRENT | MlockAllFlags::FUTURE | MlockAllFlags::ONFAULT).is_err()
    {
        tracing::info!("memory is not locked; swapping can get this node reset");
    }
    // SAFETY: all zeroes are a valid `sched_param`.
    let mut parameter: libc::sched_param = unsafe { std::mem::zeroed() };
    parameter.sched_priority = 10;
    // SAFETY: the kernel only reads `parameter`. musl has no working wrapper for this call.
    if unsafe { libc::syscall(libc::SYS_sched_setscheduler, 0, libc::SCHED_RR, &raw const parameter) } != 0 {
        tracing::info!("real-time priority is not granted; load can get this node reset");
    }
}

impl Watcher {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Records that the watchdog has just been given `timeouts`. Returns when it resets the node at the latest.
    fn note_armed(&self, watchdog: Option<&Watchdog>, timeouts: Timeouts) -> Option<Duration> {
        let timeout = seconds(timeouts.watchdog_s);
        let mut state = self.state();
        state.health.arm(timeout, boottime());
        state.timeouts.note_applied(timeouts);
        state.resets_after = watchdog.map(|own| own.timeout().max(timeout));
        state.resets_after
    }

    fn note_header(&self, device: usize, header: &Header) {
        let mut state = self.state();
        state.timeouts.note_header(device, header.timeouts);
        if let Some(id) = header.disk_id() {
            state.disk_ids[device].get_or_insert([id; 2])[1] = id;
        }
    }

    /// Takes up the timeouts of changed headers. That feeds the watchdog, so the node must be healthy.
    fn follow_headers(&self, watchdog: &mut Option<Watchdog>) {
        let Some(timeouts) = self.state().timeouts.due() else { return };
        let set = match watchdog {
            Some(watchdog) if self.settings.sets_watchdog_timeout => {
                watchdog.set_timeout(timeouts.watchdog_s)
            }
            _ => Ok(()),
        };
        self.note_armed(watchdog.as_ref(), timeouts);
        if let Err(why) = set {
            tracing::warn!(%why, "cannot set the watchdog timeout; it keeps the former one");
        }
        let Timeouts { watchdog_s, msgwait_s, .. } = timeouts;
        tracing::info!(watchdog_s, msgwait_s, "the devices have new timeouts");
    }

    /// Returns the exit status when the daemon may exit.
    fn feed(&self, mut watchdog: Option<Watchdog>, is_signalled: &AtomicBool) -> ExitCode {
        let mut has_warned = false;
        loop {
            if is_signalled.swap(false, Relaxed) {
                self.request_exit();
            }
            let mut state = self.state();
            let now = boottime();
            let verdict = state.health.judge(now);
            let starved = now.saturating_sub(state.health.fed_at());
            let timeout = seconds(state.timeouts.in_effect().watchdog_s);
            drop(state);
            let warning_after = self.settings.warning_after.unwrap_or(timeout * 3 / 5);
            match verdict {
                Verdict::Feed => {
                    watchdog.iter_mut().for_each(Watchdog::feed);
                    self.follow_headers(&mut watchdog);
                    has_warned = false;
                }
                Verdict::Starve(why)
                    if !has_warned && !warning_after.is_zero() && starved >= warning_after =>
                {
                    tracing::warn!(why, "the watchdog is not being fed; this node is reset unless that ends");
                    has_warned = true;
                }
                Verdict::Starve(_) => {}
                Verdict::Reset(kind, why) => {
                    self.reset(watchdog, kind, &why, timeout.saturating_sub(starved))
                }
                Verdict::Exit => {
                    let status = disarm(watchdog);
                    farewell::mark_mailboxes(&self.settings);
                    return status;
                }
            }
            std::thread::sleep(TICK);
        }
    }

    /// `left` is the time until the watchdog expires.
    fn reset(&self, mut watchdog: Option<Watchdog>, ordered: Option<Reset>, why: &str, left: Duration) -> ! {
        let kind = ordered.unwrap_or(self.settings.timeout_action);
        let why = why.to_owned();
        // A log that blocks must not keep a node without a watchdog running.
        let logged =
            std::thread::Builder::new().spawn(move || tracing::error!(why, ?kind, "resetting this node"));
        if logged.is_ok() {
            std::thread::sleep(TICK);
        }
        if ordered.is_some() || self.settings.flushes {
            machine::flush(left.saturating_sub(TICK * 2).min(FLUSH_TIME_MAX));
        }
        // The watchdog would cut the dump short.
        match (kind, self.settings.crashdump_timeout_s) {
            (Reset::Crashdump, 0) => {
                // A failure is logged, and the reset follows either way.
                let _ = disarm(watchdog.take());
            }
            (Reset::Crashdump, timeout_s) => {
                watchdog.iter_mut().for_each(|own| drop(own.set_timeout(timeout_s)))
            }
            _ => {}
        }
        loop {
            if let Err(why) = machine::reset(kind) {
                tracing::error!(%why, "cannot reset this node; unless its watchdog does, turn it off");
            }
            std::thread::sleep(seconds(1));
        }
    }

    /// Returns whether the exit has to wait for the cluster daemon.
    fn request_exit(&self) -> bool {
        let mut state = self.state();
        let waits = state.health.request_exit();
        if waits && !std::mem::replace(&mut state.is_exit_logged, true) {
            drop(state);
            tracing::info!("exiting when the cluster daemon has stopped");
        }
        waits
    }

    fn note_read(&self, device: usize, counts_until: Duration) {
        let mut state = self.state();
        state.health.note_read(device, counts_until);
        state.failures[device] = None;
    }

    fn note_failure(&self, device: usize, failure: DiskError) {
        let why = failure.to_string();
        let before = self.state().failures[device].replace(failure);
        if before.is_none_or(|before| before.to_string() != why) {
            tracing::warn!(device = %self.settings.devices[device].display(), why, "cannot use an SBD device");
        }
    }

    fn device_problems(&self, state: &State) -> Vec<(String, String)> {
        let problem = |(device, path): (usize, &std::path::PathBuf)| {
            let why = match &state.failures[device] {
                Some(failure) => failure.to_string(),
                None if !state.health.is_read(device, boottime()) => "it does not answer".to_owned(),
                None if state.timeouts.is_overridden(device) => {
                    "another device has shorter timeouts, which apply; give all the same with `sbd create`"
                        .to_owned()
                }
                None => return None,
            };
            Some((path.display().to_string(), format!("{}: {why}", path.display())))
        };
        self.settings.devices.iter().enumerate().filter_map(problem).collect()
    }

    fn answer(&self, request: Request) -> Status {
        let mut state = self.state();
        state.health.handle(request, boottime());
        let mut problems = self.device_problems(&state);
        let has_devices = !self.settings.devices.is_empty();
        let timeout = state.resets_after;
        let in_effect = state.timeouts.in_effect();
        let msgwait_s = in_effect.msgwait_s;
        let grace = seconds(in_effect.pause_s()) + self.settings.io_timeout;
        let gap = match timeout {
            None => Some("sbd runs without a watchdog, so a node that hangs is not reset".to_owned()),
            Some(timeout) if has_devices && seconds(msgwait_s) < timeout + grace => Some(format!(
                "msgwait ({msgwait_s} s) must be longer than the watchdog's {} s, by the {} s that it takes to notice a hung disk",
                timeout.as_secs(),
                grace.as_secs()
            )),
            Some(_) => None,
        };
        problems.extend(gap.map(|why| ("watchdog".to_owned(), why)));
        let slot_name = has_devices.then(|| self.settings.node.clone());
        let disks = state.disk_ids.iter().flatten().flatten().copied().map(protocol::disk_name).collect();
        let msgwait = has_devices.then(|| seconds(msgwait_s));
        let resets_after = if has_devices { None } else { timeout };
        let devices = self.settings.devices.clone();
        Status { resets_after, slot_name, disks, devices, msgwait, problems }
    }
}
