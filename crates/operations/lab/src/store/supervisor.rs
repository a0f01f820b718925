//! The store's supervisor. It mounts the file system, holds its descriptors, and restarts the worker if that
//! is killed. The kernel then resends unanswered requests, so servers notice only a pause.
//!
//! The `supervisor` crate does not fit here. It executes each worker anew and stores descriptors that the
//! worker opened, so that the program can be upgraded. The store forks its worker with the FUSE sessions
//! already set up: a lab survives a rebuild of the program, and killing the supervisor kills the worker.

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::{Duration, Instant};

use control::Server;
use fuse::Session;
use fuse::abi::InitFlags;
use rustix::process::Signal;

use super::{daemon, fuse_server};
use crate::error::{Context, Error, Result};
use crate::layout::Lab;

/// The maximum number of FUSE threads. There is one per processor, each with its own descriptor.
const THREADS_MAX: usize = 4;

/// If the worker process of the lab's volume daemon exits sooner than this, its supervisor counts a failed
/// start.
const UPTIME_MIN: Duration = Duration::from_secs(1);

/// After this many consecutive failed starts of its worker, the lab's volume daemon exits, so that I/O to
/// volumes fails instead of hanging.
const FAILED_STARTS_MAX: u32 = 5;

/// The descriptors that the supervisor of the lab's volume daemon keeps open across restarts of its worker
/// process.
#[derive(Debug)]
pub struct Descriptors {
    /// The listener on the control socket of the FUSE daemon that serves the test lab's virtual disks.
    pub server: Server,
    /// One FUSE session per worker thread.
    pub sessions: Vec<Session>,
}

/// The worker's end of a pipe to the supervisor of the lab's volume daemon. A byte signals a deliberate exit.
/// End of file without a byte signals a crash.
#[derive(Debug)]
pub struct ExitPipe(OwnedFd);

impl ExitPipe {
    /// Exits the volume daemon's worker process, after telling its supervisor not to restart it.
    pub fn exit(&self) -> ! {
        // The supervisor may be gone.
        let _ = rustix::io::write(&self.0, b"e");
        std::process::exit(1)
    }
}

/// Runs the supervisor of the lab's volume daemon until its FUSE file system is unmounted or cannot be
/// served. Prints `up` or an error as one line on stdout, and then closes stdout.
pub fn run(lab: &Lab) -> Result<()> {
    // Detach from the caller's terminal.
    let _ = rustix::process::setsid();
    let begun = open_descriptors(lab);
    let line = begun.as_ref().map_or_else(|error| error.to_string().replace('\n', "; "), |_| "up".into());
    // The caller may have been interrupted.
    let _ = writeln!(io::stdout(), "{line}");
    if let Ok(null) = File::options().write(true).open("/dev/null") {
        let _ = rustix::stdio::dup2_stdout(&null);
    }
    supervise(lab, begun?)
}

fn open_descriptors(lab: &Lab) -> Result<Descriptors> {
    let mount = lab.store_mount();
    std::fs::create_dir_all(&mount).context(|| format!("create {}", mount.display()))?;
    let server = Server::bind(&lab.store_socket()).map_err(|error| Error::refused(error.to_string()))?;
    let session = fuse_server::mount(&mount).context(|| format!("mount the store on {}", mount.display()))?;
    let threads = std::thread::available_parallelism().map_or(1, usize::from).min(THREADS_MAX);
    let mut sessions = vec![session];
    while sessions.len() < threads {
        let another = sessions[0].try_clone().context(|| "clone the FUSE device".into())?;
        sessions.push(another);
    }
    Ok(Descriptors { server, sessions })
}

fn supervise(lab: &Lab, mut descriptors: Descriptors) -> Result<()> {
    // Let the kernel reap workers: the pipe reports their death earlier than wait(2) would.
    // SAFETY: no handler is installed.
    unsafe { libc::signal(libc::SIGCHLD, libc::SIG_IGN) };
    let can_resend = descriptors.sessions[0].negotiated().flags.contains(InitFlags::HAS_RESEND);
    let mut failed_starts = 0;
    let mut successor = false;
    loop {
        let begun = Instant::now();
        let mut ended;
        (descriptors, ended) = spawn(lab, descriptors, successor)?;
        let mut word = [0];
        let count = loop {
            match ended.read(&mut word) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                read => break read.context(|| "wait for the store's worker".into())?,
            }
        };
        failed_starts = if begun.elapsed() < UPTIME_MIN { failed_starts + 1 } else { 0 };
        if count > 0 || !can_resend || failed_starts >= FAILED_STARTS_MAX {
            return Err(Error::refused(
                "the store's worker exited and will not be restarted; volume I/O fails until `nova reboot --hard`",
            ));
        }
        eprintln!("lockstep lab store: the worker was killed; starting a new one");
        successor = true;
    }
}

/// Forks a worker process for the lab's volume daemon. Returns `descriptors` again, and a pipe that reaches
/// end of file when the worker dies.
///
/// A killed process closes its descriptors from the highest number down. The pipe has a high number, so the
/// next worker starts early enough to serve requests that the dying one is itself waiting for.
fn spawn(lab: &Lab, descriptors: Descriptors, successor: bool) -> Result<(Descriptors, File)> {
    let (ended, exit_pipe) =
        rustix::pipe::pipe_with(rustix::pipe::PipeFlags::CLOEXEC).context(|| "make a pipe".into())?;
    let supervisor = rustix::process::getpid();
    // SAFETY: this process has one thread, so the child may do whatever its parent could.
    match unsafe { libc::fork() } {
        -1 => Err(io::Error::last_os_error()).context(|| "start the store's worker".into()),
        0 => {
            drop(ended);
            // The worker must die with the supervisor, without which it could not be replaced.
            let bound = rustix::process::set_parent_process_death_signal(Some(Signal::KILL));
            if bound.is_err() || rustix::process::getppid() != Some(supervisor) {
                std::process::exit(1);
            }
            let exit_pipe = Arc::new(ExitPipe(fuse::raise_descriptor(exit_pipe)));
            let Err(error) = daemon::run(lab, descriptors, exit_pipe.clone(), successor);
            eprintln!("lockstep lab store: {error}");
            exit_pipe.exit()
        }
        _ => Ok((descriptors, File::from(ended))),
    }
}
