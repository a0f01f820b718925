//! Code shared by the mount helpers: starting a supervised daemon, and handing its FUSE session over to the
//! next worker.

use std::io::{self, BufRead, BufReader, Write};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, ExitCode, Stdio};
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

use fuse::abi::InitFlags;
use fuse::{Negotiated, Operation, Server};
use observe::{Kind, Subject, metric};
use serde::{Deserialize, Serialize};

use crate::{HandoverRecord, SupervisorError, WorkerExit, logins, systemd};

/// Exit status of mount(8): incorrect invocation.
pub const USAGE_ERROR: u8 = 1;
/// Exit status of mount(8): out of memory, cannot fork.
pub const SYSTEM_ERROR: u8 = 2;
/// Exit status of mount(8): mount failure.
pub const FAILED: u8 = 32;

/// The line that a worker prints once the file system is mounted. Any other line without [`WAITING_PREFIX`]
/// is an error message.
pub const READY: &str = "ready";

/// The prefix of a line with which a starting mount daemon tells the mount helper what it is still waiting
/// for.
pub const WAITING_PREFIX: &str = "waits: ";

/// Counters of the FUSE requests and bytes that a mount has served.
#[derive(Debug, Default)]
pub struct Traffic {
    requests: AtomicU64,
    read_bytes: AtomicU64,
    written_bytes: AtomicU64,
    busy_ns: AtomicU64,
}

/// Without a vDSO, reading the clock twice costs as much as a small request. A prime does not lock onto an application's loop.
const TIMED_ONE_IN: u64 = 17;

/// Adds its own lifetime, for all the requests that it stands for, to the time that a mount has spent on requests.
#[derive(Debug)]
pub struct RequestTimer<'a> {
    busy_ns: &'a AtomicU64,
    started: Instant,
}

impl Drop for RequestTimer<'_> {
    fn drop(&mut self) {
        self.busy_ns.fetch_add(self.started.elapsed().as_nanos() as u64 * TIMED_ONE_IN, Relaxed);
    }
}

impl Traffic {
    /// Adds one request, and its size if it is a read or a write.
    pub fn count(&self, operation: &Operation<'_>) {
        self.requests.fetch_add(1, Relaxed);
        match operation {
            Operation::Read(read) => _ = self.read_bytes.fetch_add(read.size.into(), Relaxed),
            Operation::Write(write, _) => _ = self.written_bytes.fetch_add(write.size.into(), Relaxed),
            _ => {}
        }
    }

    /// Times a sample of the requests, without waits for a file lock: that measures the lock's holder, not the file system.
    pub fn time(&self, operation: &Operation<'_>) -> Option<RequestTimer<'_>> {
        (self.requests().is_multiple_of(TIMED_ONE_IN) && !matches!(operation, Operation::Setlkw(_)))
            .then(|| RequestTimer { busy_ns: &self.busy_ns, started: Instant::now() })
    }

    /// Number of FUSE requests that the mount has served so far.
    pub fn requests(&self) -> u64 {
        self.requests.load(Relaxed)
    }

    /// Describes a mount and its request and byte counters as one entry (subject) of `lockstep status`.
    pub fn subject(&self, directory: &Path, fs_type: &str, source: &str) -> Subject {
        let mut subject =
            Subject::new(Kind::Filesystem, directory.to_string_lossy(), format!("{fs_type} {source}"));
        subject.set("type", fs_type);
        subject.set("source", source);
        subject.measure(&metric::FILESYSTEM_OPERATIONS, self.requests());
        subject.measure(&metric::FILESYSTEM_OPERATION_MICROSECONDS, self.busy_ns.load(Relaxed) / 1000);
        subject.measure(&metric::FILESYSTEM_READ_BYTES, self.read_bytes.load(Relaxed));
        subject.measure(&metric::FILESYSTEM_WRITTEN_BYTES, self.written_bytes.load(Relaxed));
        subject
    }
}

/// Sends one line to the mount helper through standard output. Does nothing if the helper has exited.
pub fn notify_helper(what: &str) {
    let _ = writeln!(io::stdout(), "{}", what.replace('\n', " "));
}

/// Returns the mount(8) exit status and the error message for a mount daemon that cannot be started.
pub fn start_failure(why: io::Error) -> (u8, String) {
    (SYSTEM_ERROR, format!("cannot start the daemon: {why}"))
}

/// Builds the command that runs this executable as a mount's daemon.
///
/// If systemd has Lockstep's units, the daemon gets its own scope. In the caller's login session or service
/// it would be killed along with it, while still mounted. `lockstep-mounts.service` unmounts it at shutdown.
///
/// # Errors
/// If the path of this executable cannot be determined.
pub fn daemon_command(directory: &Path) -> io::Result<Command> {
    let program = std::env::current_exe()?;
    let mut start = Command::new("systemctl");
    start.args(["start", "--no-block", "--no-ask-password", "--job-mode=fail", "lockstep-mounts.service"]);
    // The test of sd_booted(3). With `LOCKSTEP_RUN` set, the daemon is not part of the system installation.
    let is_managed = Path::new("/run/systemd/system").is_dir()
        && std::env::var_os("LOCKSTEP_RUN").is_none()
        && start.output().is_ok_and(|output| output.status.success());
    // A mount unit's cgroup already lasts as long as the mount.
    if !is_managed || systemd::runs_in_mount_unit() {
        return Ok(Command::new(program));
    }
    let mut command = Command::new("systemd-run");
    command.args(["--scope", "--quiet", "--collect", "--property=DefaultDependencies=no"]);
    if scopes_have_oom_policy() {
        command.arg("--property=OOMPolicy=continue");
    }
    command.arg(format!("--description=Lockstep mount {}", directory.display())).arg(program);
    Ok(command)
}

/// Whether systemd stops a scope when the OOM killer takes one of its processes, as it does by default from late
/// versions of 252. Earlier ones refuse the property.
fn scopes_have_oom_policy() -> bool {
    let shown = Command::new("systemctl").args(["show", "--property=OOMPolicy", "init.scope"]).output();
    shown.is_ok_and(|shown| shown.stdout.starts_with(b"OOMPolicy="))
}

/// Logs the outcome of a supervisor's attempt to protect its mount from memory pressure.
pub fn report_memory_protection(protected: io::Result<()>) {
    if let Err(why) = protected {
        tracing::info!(%why, "not protected from memory pressure; the OOM killer may end this mount");
    }
}

/// The default size of a mount's cache: `bytes_max`, or on a small machine its memory divided by `divisor`.
pub fn memory_budget(bytes_max: u64, divisor: u64) -> u64 {
    let memory = rustix::system::sysinfo();
    bytes_max.min(memory.totalram * u64::from(memory.mem_unit) / divisor)
}

/// Starts a daemon and waits until it prints [`READY`]. Its progress lines are passed to `on_waiting`. If the wait
/// holds up a boot, logins are admitted meanwhile.
///
/// # Errors
/// An exit status for mount(8), and the reason.
pub fn launch(mut command: Command, on_waiting: impl Fn(&str)) -> Result<(), (u8, String)> {
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null());
    // In its own session, the daemon gets no signals from the terminal.
    // SAFETY: setsid(2) is safe between fork and exec.
    unsafe { command.pre_exec(|| rustix::process::setsid().map(drop).map_err(Into::into)) };
    let _watch =
        systemd::runs_in_mount_unit().then(logins::Watch::start).transpose().map_err(start_failure)?;
    let mut daemon = command.spawn().map_err(start_failure)?;
    for line in BufReader::new(daemon.stdout.take().expect("stdout is piped")).lines() {
        let message = line.map_err(start_failure)?;
        match message.strip_prefix(WAITING_PREFIX) {
            Some(what) => on_waiting(what),
            None if message == READY => return Ok(()),
            None => return Err((FAILED, message)),
        }
    }
    Err((FAILED, "the daemon exited without reporting a result; see its log".to_owned()))
}

/// The supervisor's exit status for the outcome of [`supervise`](crate::supervise()).
pub fn exit_code(outcome: Result<WorkerExit, SupervisorError>) -> ExitCode {
    match outcome {
        Ok(WorkerExit::Stopped) => ExitCode::SUCCESS,
        Ok(WorkerExit::Exited(status)) => ExitCode::from(u8::try_from(status).unwrap_or(FAILED)),
        Err(lost) => {
            tracing::error!(error = %lost, "cannot keep the mount's daemon running; unmount and mount again");
            ExitCode::from(SYSTEM_ERROR)
        }
    }
}

/// The parameters negotiated by FUSE `INIT`, as stored in the hand-over record.
#[derive(Deserialize, Serialize)]
struct SessionRecord {
    minor: u32,
    flags: u64,
    max_write_bytes: u32,
}

/// Serializes the negotiated FUSE parameters, to be stored with the server's descriptors.
pub fn session_data(server: &Server) -> Vec<u8> {
    let Negotiated { minor, flags, max_write_bytes } = server.negotiated();
    serde_json::to_vec(&SessionRecord { minor, flags: flags.0, max_write_bytes })
        .expect("integers always serialize")
}

/// Resumes a FUSE session that was stored with [`session_data`].
///
/// # Errors
/// `InvalidData` if the record is malformed; otherwise as [`Server::resume`].
pub fn resume_session(record: HandoverRecord) -> io::Result<Server> {
    let SessionRecord { minor, flags, max_write_bytes } = serde_json::from_slice(&record.data)?;
    Server::resume(record.fds, Negotiated { minor, flags: InitFlags(flags), max_write_bytes })
}
