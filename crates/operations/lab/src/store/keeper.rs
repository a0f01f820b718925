//! The store's supervisor. It mounts the file system, holds its descriptors, and restarts the worker if that
//! is killed. The kernel then resends unanswered requests, so servers notice only a pause.

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::{Duration, Instant};

use control::Server;
use fuse::Session;
use fuse::abi::InitFlags;
use rustix::process::Signal;

use super::{daemon, served};
use crate::error::{Doing, Error, Result};
use crate::place::Lab;

/// The maximum number of FUSE threads. There is one per processor, each with its own descriptor.
const THREADS_MAX: usize = 4;

/// A worker that exits sooner than this counts as a failed start.
const LIFE_MIN: Duration = Duration::from_secs(1);

/// After this many consecutive failed starts the supervisor exits, so that volumes fail instead of hanging.
const IN_VAIN_MAX: u32 = 5;

/// The descriptors that the supervisor keeps open across worker restarts.
#[derive(Debug)]
pub struct Kept {
    /// The control socket.
    pub server: Server,
    /// One FUSE session per worker thread.
    pub sessions: Vec<Session>,
}

/// The worker's end of a pipe to the supervisor. A byte signals a deliberate exit; end of file alone, a
/// crash.
#[derive(Debug)]
pub struct Farewell(OwnedFd);

impl Farewell {
    /// Tells the supervisor not to restart the worker, and exits.
    pub fn exit(&self) -> ! {
        // The supervisor may be gone.
        let _ = rustix::io::write(&self.0, b"e");
        std::process::exit(1)
    }
}

/// Runs the supervisor until the file system is unmounted or cannot be served. Prints `up` or an error as one
/// line on stdout, and then closes stdout.
pub fn run(lab: &Lab) -> Result<()> {
    // Detach from the caller's terminal.
    let _ = rustix::process::setsid();
    let begun = begin(lab);
    let line = begun.as_ref().map_or_else(|error| error.to_string().replace('\n', "; "), |_| "up".into());
    // The caller may have been interrupted.
    let _ = writeln!(io::stdout(), "{line}");
    if let Ok(null) = File::options().write(true).open("/dev/null") {
        let _ = rustix::stdio::dup2_stdout(&null);
    }
    keep(lab, begun?)
}

fn begin(lab: &Lab) -> Result<Kept> {
    let mount = lab.store_mount();
    std::fs::create_dir_all(&mount).doing(|| format!("create {}", mount.display()))?;
    let server = Server::bind(&lab.store_socket()).map_err(|error| Error::refused(error.to_string()))?;
    let session = served::mount(&mount).doing(|| format!("mount the store on {}", mount.display()))?;
    let threads = std::thread::available_parallelism().map_or(1, usize::from).min(THREADS_MAX);
    let mut sessions = vec![session];
    while sessions.len() < threads {
        let another = sessions[0].another().doing(|| "clone the FUSE device".into())?;
        sessions.push(another);
    }
    Ok(Kept { server, sessions })
}

fn keep(lab: &Lab, mut kept: Kept) -> Result<()> {
    // Let the kernel reap workers: the pipe reports their death earlier than wait(2) would.
    // SAFETY: no handler is installed.
    unsafe { libc::signal(libc::SIGCHLD, libc::SIG_IGN) };
    let can_repeat = kept.sessions[0].agreed().flags.contains(InitFlags::HAS_RESEND);
    let mut in_vain = 0;
    let mut successor = false;
    loop {
        let begun = Instant::now();
        let mut ended;
        (kept, ended) = spawn(lab, kept, successor)?;
        let mut word = [0];
        let said = loop {
            match ended.read(&mut word) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                read => break read.doing(|| "wait for the store's worker".into())?,
            }
        };
        in_vain = if begun.elapsed() < LIFE_MIN { in_vain + 1 } else { 0 };
        if said > 0 || !can_repeat || in_vain >= IN_VAIN_MAX {
            return Err(Error::refused("the store's worker exited and will not be restarted; volume I/O fails until `nova reboot --hard`"));
        }
        eprintln!("lockstep lab store: the worker was killed; starting a new one");
        successor = true;
    }
}

/// Forks a worker. Returns the descriptors, and a pipe that reaches end of file when the worker dies.
///
/// A killed process closes its descriptors from the highest down. The pipe's is high, so the next worker
/// starts early enough to serve requests that the dying one is itself waiting for.
fn spawn(lab: &Lab, kept: Kept, successor: bool) -> Result<(Kept, File)> {
    let (ended, farewell) =
        rustix::pipe::pipe_with(rustix::pipe::PipeFlags::CLOEXEC).doing(|| "make a pipe".into())?;
    let keeper = rustix::process::getpid();
    // SAFETY: this process has one thread, so the child may do whatever its parent could.
    match unsafe { libc::fork() } {
        -1 => Err(io::Error::last_os_error()).doing(|| "start the store's worker".into()),
        0 => {
            drop(ended);
            // The worker must die with the supervisor, without which it could not be replaced.
            let bound = rustix::process::set_parent_process_death_signal(Some(Signal::KILL));
            if bound.is_err() || rustix::process::getppid() != Some(keeper) {
                std::process::exit(1);
            }
            let farewell = Arc::new(Farewell(fuse::raise(farewell)));
            let Err(error) = daemon::run(lab, kept, farewell.clone(), successor);
            eprintln!("lockstep lab store: {error}");
            farewell.exit()
        }
        _ => Ok((kept, File::from(ended))),
    }
}
