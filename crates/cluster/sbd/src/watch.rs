//! The daemon `sbd watch`.

pub mod health;
mod mailbox;
mod start;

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
use crate::format::{Timeouts, seconds};
use crate::machine::{self, Reset};
use crate::obstacle::Obstacle;
use crate::protocol::{self, Request, Status};
use crate::settings::Settings;
use crate::watchdog::Watchdog;
use health::{Health, Verdict};

const TICK: Duration = Duration::from_millis(100);
const FLUSH_TIME_MAX: Duration = Duration::from_secs(2);

/// What the daemon's threads share.
struct Watcher {
    settings: Settings,
    timeouts: Timeouts,
    state: Mutex<State>,
}

struct State {
    health: Health,
    /// Why each device has failed since it was last read.
    failures: Vec<Option<DiskError>>,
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
        let Err(obstacle) = watch(settings, &mut foreground) else { return ExitCode::SUCCESS };
        obstacle.record();
        let advice = obstacle.remedy.map(|command| format!("; run `{command}`, and start again"));
        obstacle.reason + &advice.unwrap_or_default()
    };
    let mut outcome = Outcome::default();
    outcome.fail("sbd", why);
    foreground.into_iter().for_each(|foreground| foreground.finish(&outcome));
    outcome.print()
}

fn watch(settings: &Settings, foreground: &mut Option<Foreground>) -> Result<(), Obstacle> {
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
    let state = State { health, failures: (0..count).map(|_| None).collect(), is_exit_logged: false };
    let watcher = Arc::new(Watcher { settings: settings.clone(), timeouts, state: Mutex::new(state) });
    for device in 0..count {
        let watcher = Arc::clone(&watcher);
        std::thread::spawn(move || mailbox::Reader::new(&watcher, device).run());
    }
    start::await_mailboxes(&watcher)?;
    let is_signalled = handle_signals().map_err(|why| format!("cannot handle signals: {why}"))?;
    let directory = control::run_directory();
    control::create_socket_directory(&directory).map_err(|why| format!("{}: {why}", directory.display()))?;
    let server = Server::bind(&protocol::socket()).map_err(|why| why.to_string())?;
    let result = arm(settings, &timeouts).map(|watchdog| {
        let timeout = watchdog.as_ref().map(|own| own.timeout().max(seconds(timeouts.watchdog_s)));
        watcher.state().health.arm(boottime());
        let served = Arc::clone(&watcher);
        std::thread::spawn(move || {
            server.serve_with_roles(access, |_, request| served.answer(request, timeout))
        });
        Obstacle::clear();
        tracing::info!(devices = count, watchdog_timeout_s = timeout.map(|own| own.as_secs()), "watching");
        readiness::notify("READY=1\nSTATUS=Watching");
        foreground.take().into_iter().for_each(|foreground| foreground.finish(&Outcome::default()));
        watcher.feed(watchdog, &is_signalled);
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

/// Returns the flag for a request to exit. The signals that would otherwise kill the daemon, and so reset the node, are
/// caught: the original takes SIGUSR1 as a hint to try its devices again.
fn handle_signals() -> std::io::Result<Arc<AtomicBool>> {
    let (exits, ignored) = (Arc::default(), Arc::default());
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

    /// Returns when the daemon may exit.
    fn feed(&self, mut watchdog: Option<Watchdog>, is_signalled: &AtomicBool) {
        let timeout = seconds(self.timeouts.watchdog_s);
        let warning_after = self.settings.warning_after.unwrap_or(timeout * 3 / 5);
        let mut has_warned = false;
        loop {
            if is_signalled.swap(false, Relaxed) {
                self.request_exit();
            }
            let (mut state, now) = (self.state(), boottime());
            let (verdict, starved) = (state.health.judge(now), now.saturating_sub(state.health.fed_at()));
            drop(state);
            match verdict {
                Verdict::Feed => {
                    watchdog.iter_mut().for_each(Watchdog::feed);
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
                Verdict::Exit => return watchdog.into_iter().for_each(Watchdog::disarm),
            }
            std::thread::sleep(TICK);
        }
    }

    /// `left` is the time until the watchdog expires.
    fn reset(&self, mut watchdog: Option<Watchdog>, ordered: Option<Reset>, why: &str, left: Duration) -> ! {
        let (kind, why) = (ordered.unwrap_or(self.settings.timeout_action), why.to_owned());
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
            (Reset::Crashdump, 0) => watchdog.take().into_iter().for_each(Watchdog::disarm),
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

    fn request_exit(&self) {
        let mut state = self.state();
        if state.health.request_exit() && !std::mem::replace(&mut state.is_exit_logged, true) {
            drop(state);
            tracing::info!("exiting when the cluster daemon has stopped");
        }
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
                None if state.health.is_read(device, boottime()) => return None,
                None => "it does not answer".to_owned(),
            };
            Some((path.display().to_string(), format!("{}: {why}", path.display())))
        };
        self.settings.devices.iter().enumerate().filter_map(problem).collect()
    }

    /// `timeout` is that of the watchdog, if there is one.
    fn answer(&self, request: Request, timeout: Option<Duration>) -> Status {
        let mut state = self.state();
        state.health.handle(request, boottime());
        let (mut problems, has_devices) = (self.device_problems(&state), !self.settings.devices.is_empty());
        let msgwait_s = self.timeouts.msgwait_s;
        let grace = seconds(self.timeouts.loop_s) + self.settings.io_timeout;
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
        Status { resets_after: timeout.filter(|_| !has_devices), slot_name, problems }
    }
}
