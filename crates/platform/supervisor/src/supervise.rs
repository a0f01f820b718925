//! The supervisor's main loop: starts the worker, stores its records, and restarts it when it crashes.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::{self, Read};
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec};
use rustix::io::{Errno, FdFlags};
use rustix::net::{AddressFamily, SocketFlags, SocketType};
use rustix::process::{Pid, PidfdFlags, Signal};
use thiserror::Error;

use crate::message::{self, Kind, Message};
use crate::{EXIT_RESTART, SOCKET_VARIABLE};

const RECORDS_MAX: usize = 8192;

/// If the supervised process ran for this long before crashing, the supervisor resets its count of
/// consecutive crashes.
const STABLE_UPTIME: Duration = Duration::from_secs(10);

/// The supervisor stops restarting its worker process after this many consecutive crashes that each came
/// within [`STABLE_UPTIME`] of the start.
const EARLY_CRASHES_MAX: u32 = 10;

/// `PIDFD_THREAD` (Linux 6.9): on some kernels, the pidfd reports the exit of the main thread while others remain.
const PIDFD_THREAD: PidfdFlags = PidfdFlags::from_bits_retain(0x80);

/// How long the other threads get to exit after the worker's main thread, before they count as stuck.
const THREAD_EXIT_GRACE: Duration = Duration::from_secs(1);

const POLL_INTERVAL: Timespec = Timespec { tv_sec: 1, tv_nsec: 0 };

const DELAY_MAX: Duration = Duration::from_secs(5);

/// The exit status of a Rust program that panicked.
const EXIT_PANIC: i32 = 101;

/// How a supervised daemon process ended, if it did not crash.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum WorkerExit {
    /// The supervised process exited with this status.
    Exited(i32),
    /// The supervised process was killed by a signal after SIGTERM or SIGINT had asked it to stop, so this is
    /// no crash.
    Stopped,
}

/// What to do when a crashed worker has a thread stuck in the kernel.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum StuckPolicy {
    /// If a crashed worker process has a thread stuck in the kernel, wait for that thread to exit before
    /// starting a new worker, because its last write may still be in flight.
    Wait,
    /// Like `Wait`, but do not wait for threads with this name, which do no disk I/O.
    WaitExceptFor(&'static str),
    /// Start the new worker at once. The old worker's stuck thread is waiting for a request to be answered,
    /// and the new worker frees it by answering.
    Restart,
    /// If a crashed worker process has a thread stuck in the kernel, wait at most this long for that thread
    /// to exit, then start the new worker.
    RestartAfter(Duration),
}

/// Why the supervisor could not keep a worker running. All stored descriptors have been closed.
#[derive(Debug, Error)]
pub enum SupervisorError {
    /// The worker could not be started.
    #[error("cannot start `{program}`: {source}")]
    Start {
        program: PathBuf,
        #[source]
        source: io::Error,
    },
    /// The supervised process crashed too many times in a row, each time soon after its start.
    #[error("`{program}` died {deaths} times, each within {} s of its start, last by {last}", STABLE_UPTIME.as_secs())]
    CrashLoop {
        program: PathBuf,
        deaths: u32,
        /// The exit status of the supervised process at its last crash.
        last: ExitStatus,
    },
    /// One of the supervisor's own system calls failed.
    #[error("the supervisor failed: {0}")]
    Io(#[from] io::Error),
}

/// The hand-over records: data and descriptors by name.
type Store = BTreeMap<String, (Vec<u8>, Vec<OwnedFd>)>;

/// Runs `program` with `arguments`, restarting it after each crash, until it terminates normally.
///
/// Termination is normal if the worker exits with any status other than those of a panic and a requested
/// restart, or dies after SIGTERM or SIGINT. These signals are forwarded to it; the worker can cancel their
/// effect. The first restart is immediate, and later ones are delayed increasingly. Each start opens
/// `program` anew, so a replaced executable takes effect.
///
/// If a crashed worker does not exit completely, `stuck` decides how long to wait for it.
///
/// The calling process must not start other children.
///
/// # Errors
/// If the worker cannot be started or keeps crashing.
pub fn supervise(
    program: &Path,
    arguments: &[OsString],
    stuck: StuckPolicy,
) -> Result<WorkerExit, SupervisorError> {
    supervise_forwarding(program, arguments, &[], stuck)
}

/// Like [`supervise`], but also forwards the signals `forwarded`, which do not ask the worker to stop.
///
/// # Errors
/// If the worker cannot be started or keeps crashing.
pub fn supervise_forwarding(
    program: &Path,
    arguments: &[OsString],
    forwarded: &[Signal],
    stuck: StuckPolicy,
) -> Result<WorkerExit, SupervisorError> {
    let mut signals = Signals::new(forwarded)?;
    let mut store = Store::new();
    let mut deaths = 0;
    let mut unreaped = Vec::new();
    loop {
        let started = Instant::now();
        let start = |source| SupervisorError::Start { program: program.to_owned(), source };
        let (mut child, socket) = spawn(program, arguments).map_err(start)?;
        let status = serve_worker(&mut child, &socket, &mut signals, &mut store, stuck)?;
        unreaped.push(child);
        unreaped.retain_mut(|child| matches!(child.try_wait(), Ok(None)));
        match status.code() {
            Some(EXIT_RESTART) if !signals.stop_requested => continue,
            Some(code) if code != EXIT_PANIC => return Ok(WorkerExit::Exited(code)),
            _ if signals.stop_requested => return Ok(WorkerExit::Stopped),
            _ => {}
        }
        deaths = if started.elapsed() >= STABLE_UPTIME { 1 } else { deaths + 1 };
        if deaths >= EARLY_CRASHES_MAX {
            return Err(SupervisorError::CrashLoop { program: program.to_owned(), deaths, last: status });
        }
        let delay = delay_after(deaths);
        tracing::error!(program = %program.display(), %status, signal = status.signal(), ?delay, "the worker died");
        if signals.wait(delay)? {
            return Ok(WorkerExit::Stopped);
        }
    }
}

/// How long the supervisor waits before restarting a process that has crashed `deaths` times in a row: not at
/// all after the first crash, then 100 ms, doubling up to [`DELAY_MAX`].
fn delay_after(deaths: u32) -> Duration {
    if deaths <= 1 {
        Duration::ZERO
    } else {
        (Duration::from_millis(100) * (1 << (deaths - 2).min(16))).min(DELAY_MAX)
    }
}

fn spawn(program: &Path, arguments: &[OsString]) -> io::Result<(Child, OwnedFd)> {
    let (ours, theirs) =
        rustix::net::socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, SocketFlags::CLOEXEC, None)?;
    rustix::io::ioctl_fionbio(&ours, true)?;
    // Only this child inherits the descriptor, because no other thread of this process starts children.
    rustix::io::fcntl_setfd(&theirs, FdFlags::empty())?;
    let child =
        Command::new(program).args(arguments).env(SOCKET_VARIABLE, theirs.as_raw_fd().to_string()).spawn()?;
    Ok((child, ours))
}

/// Answers the requests of the supervised process `child` and forwards signals to it, until it dies. Requests
/// sent before its death are still processed.
fn serve_worker(
    child: &mut Child,
    socket: &OwnedFd,
    signals: &mut Signals,
    store: &mut Store,
    stuck: StuckPolicy,
) -> io::Result<ExitStatus> {
    let pid = Pid::from_child(child);
    let pidfd = rustix::process::pidfd_open(pid, PIDFD_THREAD)
        .or_else(|_| rustix::process::pidfd_open(pid, PidfdFlags::empty()))?;
    let mut connected = true;
    loop {
        let mut fds = vec![PollFd::new(&pidfd, PollFlags::IN)];
        fds.extend(signals.poll_fds());
        if connected {
            fds.push(PollFd::new(socket, PollFlags::IN));
        }
        // Many kernels report only the exit of all threads, so the main thread's state is polled too.
        rustix::io::retry_on_intr(|| rustix::event::poll(&mut fds, Some(&POLL_INTERVAL)))?;
        let died = !fds[0].revents().is_empty() || is_zombie(child);
        for signal in signals.take_pending()? {
            // If the worker is already dead, that is detected below.
            let _ = rustix::process::pidfd_send_signal(&pidfd, signal);
        }
        while connected {
            connected = match handle_request(socket, store, &mut signals.stop_requested) {
                Ok(()) => true,
                Err(e) if Errno::from_io_error(&e) == Some(Errno::AGAIN) => break,
                Err(_) => false,
            };
        }
        if died {
            return wait_for_exit(child, stuck);
        }
    }
}

/// Whether the main thread of `child` has exited.
fn is_zombie(child: &Child) -> bool {
    let stat = std::fs::read_to_string(format!("/proc/{}/stat", child.id())).unwrap_or_default();
    stat.rsplit_once(") ").is_some_and(|(_, fields)| fields.starts_with('Z'))
}

/// Whether all threads that `child` has left, apart from its main thread, are called `name`.
fn has_only_threads_named(child: &Child, name: &str) -> bool {
    let main = child.id().to_string();
    let is_named = |task: std::fs::DirEntry| {
        task.file_name() == *main
            || std::fs::read_to_string(task.path().join("comm")).is_ok_and(|comm| comm.trim_end() == name)
    };
    std::fs::read_dir(format!("/proc/{main}/task"))
        .is_ok_and(|mut tasks| tasks.all(|task| task.is_ok_and(is_named)))
}

/// Waits for a worker whose main thread has exited. Another of its threads may be stuck in the kernel,
/// waiting for a reply that only the worker could send.
fn wait_for_exit(child: &mut Child, stuck: StuckPolicy) -> io::Result<ExitStatus> {
    if let Some(status) = wait_with_timeout(child, THREAD_EXIT_GRACE)? {
        return Ok(status);
    }
    let timeout = match stuck {
        StuckPolicy::Wait => return child.wait(),
        StuckPolicy::WaitExceptFor(name) => {
            while !has_only_threads_named(child, name) {
                if let Some(status) = wait_with_timeout(child, THREAD_EXIT_GRACE)? {
                    return Ok(status);
                }
            }
            Duration::ZERO
        }
        StuckPolicy::Restart => Duration::ZERO,
        StuckPolicy::RestartAfter(timeout) => timeout,
    };
    Ok(wait_with_timeout(child, timeout)?.unwrap_or(ExitStatus::from_raw(Signal::KILL.as_raw())))
}

fn wait_with_timeout(child: &mut Child, timeout: Duration) -> io::Result<Option<ExitStatus>> {
    let began = Instant::now();
    while began.elapsed() < timeout {
        if let Some(status) = child.try_wait()? {
            return Ok(Some(status));
        }
        std::thread::sleep(Duration::from_millis(1));
    }
    Ok(None)
}

/// Receives one request and replies to it.
///
/// # Errors
/// `WouldBlock` if no request is pending. Any other error ends the connection.
fn handle_request(socket: &OwnedFd, store: &mut Store, stop_requested: &mut bool) -> io::Result<()> {
    let mut bytes = Vec::new();
    let fds = message::receive(socket, &mut bytes)?;
    let plain = |kind, data| Message { kind, index: 0, name: "", data };
    let request = match Message::decode(&bytes) {
        Ok(request) => request,
        Err(why) => return message::send(socket, &plain(Kind::REFUSED, why.to_string().as_bytes()), &[]),
    };
    match request.kind {
        Kind::STORE if store.len() >= RECORDS_MAX && !store.contains_key(request.name) => {
            let why = format!("{RECORDS_MAX} records are already stored");
            message::send(socket, &plain(Kind::REFUSED, why.as_bytes()), &[])
        }
        Kind::STORE => {
            let fds = fds.into_iter().map(renumber).collect();
            store.insert(request.name.to_owned(), (request.data.to_vec(), fds));
            message::send(socket, &plain(Kind::DONE, &[]), &[])
        }
        Kind::REMOVE => {
            store.remove(request.name);
            message::send(socket, &plain(Kind::DONE, &[]), &[])
        }
        Kind::CANCEL_STOP => {
            *stop_requested = false;
            message::send(socket, &plain(Kind::DONE, &[]), &[])
        }
        Kind::FETCH => match store.iter().nth(request.index as usize) {
            Some((name, (data, fds))) => {
                let fds: Vec<_> = fds.iter().map(AsFd::as_fd).collect();
                message::send(socket, &Message { kind: Kind::RECORD, index: request.index, name, data }, &fds)
            }
            None => message::send(socket, &plain(Kind::END, &[]), &[]),
        },
        _ => message::send(socket, &plain(Kind::REFUSED, b"unknown message type"), &[]),
    }
}

/// Moves every descriptor except those of block devices to a high number. If the supervisor is killed, the
/// FUSE session behind a block device is then released before the device itself (see `fuse::Device`).
fn renumber(fd: OwnedFd) -> OwnedFd {
    let is_block = rustix::fs::fstat(&fd).is_ok_and(|stat| {
        rustix::fs::FileType::from_raw_mode(stat.st_mode) == rustix::fs::FileType::BlockDevice
    });
    if is_block { fd } else { fuse::raise_descriptor(fd) }
}

/// The signals that ask the worker to stop.
const STOP_SIGNALS: [Signal; 2] = [Signal::TERM, Signal::INT];

/// Receives the signals for the worker through sockets that can be polled.
struct Signals {
    sockets: Vec<(Signal, UnixStream)>,
    stop_requested: bool,
}

impl Signals {
    fn new(forwarded: &[Signal]) -> io::Result<Self> {
        let of = |signal: Signal| -> io::Result<(Signal, UnixStream)> {
            let (end, other) = UnixStream::pair()?;
            end.set_nonblocking(true)?;
            signal_hook::low_level::pipe::register(signal.as_raw(), other)?;
            Ok((signal, end))
        };
        let sockets = STOP_SIGNALS.iter().chain(forwarded).copied().map(of).collect::<io::Result<_>>()?;
        Ok(Self { sockets, stop_requested: false })
    }

    fn poll_fds(&self) -> impl Iterator<Item = PollFd<'_>> {
        self.sockets.iter().map(|(_, end)| PollFd::new(end, PollFlags::IN))
    }

    /// Returns the signals received since the last call.
    fn take_pending(&mut self) -> io::Result<Vec<Signal>> {
        let mut taken = Vec::new();
        for (signal, end) in &mut self.sockets {
            match end.read(&mut [0; 64]) {
                Ok(_) => taken.push(*signal),
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => {}
                Err(e) => return Err(e),
            }
        }
        self.stop_requested |= taken.iter().any(|signal| STOP_SIGNALS.contains(signal));
        Ok(taken)
    }

    /// Sleeps for `delay`. Returns true if a stop signal interrupted it.
    fn wait(&mut self, delay: Duration) -> io::Result<bool> {
        let timeout = Timespec { tv_sec: delay.as_secs() as i64, tv_nsec: i64::from(delay.subsec_nanos()) };
        let mut fds: Vec<_> = self.poll_fds().collect();
        rustix::io::retry_on_intr(|| rustix::event::poll(&mut fds, Some(&timeout)))?;
        self.take_pending().map(|_| self.stop_requested)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{DELAY_MAX, delay_after};

    #[test]
    fn the_first_restart_is_at_once_and_delays_are_bounded() {
        assert_eq!(delay_after(1), Duration::ZERO);
        assert_eq!(delay_after(2), Duration::from_millis(100));
        assert_eq!(delay_after(3), Duration::from_millis(200));
        assert_eq!(delay_after(u32::MAX), DELAY_MAX);
    }
}
