//! A supervisor process that restarts its worker and keeps descriptors open in between.
//!
//! [`supervise`] is the supervisor's main loop; [`Supervisor`] is the worker's connection to it. The worker
//! stores named records, each with opaque data and descriptors, and its successor fetches them. The
//! supervisor opens nothing, locks no memory and does not interpret the records.
//!
//! An upgrade replaces only the worker, so a new worker must stay compatible with the supervisors of every
//! release that `os::release` accepts.

pub mod logins;
mod message;
pub mod mount;
mod supervise;
pub mod systemd;

use std::io;
use std::os::fd::{BorrowedFd, FromRawFd, OwnedFd, RawFd};
use std::time::Duration;

use rustix::net::sockopt::{self, Timeout};

use message::{Kind, Message};
pub use supervise::{StuckPolicy, SupervisorError, WorkerExit, supervise, supervise_forwarding};

/// The environment variable that holds the number of the worker's socket to the supervisor.
const SOCKET_VARIABLE: &str = "LOCKSTEP_HOLDER";

/// How long to wait for the supervisor's reply. It only copies a few bytes, so a longer silence means that it
/// is stopped or dead.
const REPLY_TIMEOUT: Duration = Duration::from_secs(10);

/// Time that a worker gets to send its last reply before it exits for an upgrade.
const EXIT_DELAY: Duration = Duration::from_millis(100);

/// Kills this process after a short delay that lets pending replies go out. The supervisor then starts the
/// executable that is installed at that time.
pub fn exit_for_upgrade() {
    std::thread::spawn(|| {
        std::thread::sleep(EXIT_DELAY);
        observe::stop();
        // SAFETY: raises a signal in this process.
        unsafe { libc::raise(libc::SIGKILL) };
    });
}

/// The exit status of [`restart`] (`EX_TEMPFAIL`).
const EXIT_RESTART: i32 = 75;

/// Exits immediately. The supervisor restarts the worker without delay and does not count this as a crash.
pub fn restart() -> ! {
    observe::stop();
    std::process::exit(EXIT_RESTART)
}

/// A named set of bytes and file descriptors that a daemon's worker process deposits with its supervisor
/// process, so that a restarted worker can take them over.
#[derive(Debug)]
pub struct HandoverRecord {
    pub name: String,
    /// Bytes that the supervisor keeps without interpreting them, and that a restarted worker process needs
    /// in order to use the file descriptors stored with them.
    pub data: Vec<u8>,
    /// The file descriptors that a worker process deposited with its supervisor, in the order in which it
    /// passed them.
    pub fds: Vec<OwnedFd>,
}

/// The worker's connection to its supervisor.
#[derive(Debug)]
pub struct Supervisor {
    socket: OwnedFd,
}

impl Supervisor {
    /// Connects to the supervisor that started this process, or returns `None` if there is none. Call it
    /// once, early, because it takes ownership of the inherited descriptor.
    ///
    /// # Errors
    /// `InvalidInput` if the environment names a descriptor that is not a socket to the parent process.
    pub fn from_env() -> io::Result<Option<Self>> {
        let Ok(value) = std::env::var(SOCKET_VARIABLE) else { return Ok(None) };
        let bad = |why: &str| {
            io::Error::new(
                io::ErrorKind::InvalidInput,
                format!("environment `{SOCKET_VARIABLE}={value}`: {why}"),
            )
        };
        let number: RawFd = value.parse().map_err(|_| bad("not a descriptor number"))?;
        if number <= libc::STDERR_FILENO {
            return Err(bad("names a standard stream"));
        }
        // SAFETY: F_GETFD takes no pointer; it only tests whether the descriptor is open.
        if unsafe { libc::fcntl(number, libc::F_GETFD) } < 0 {
            return Err(bad("the descriptor is not open"));
        }
        // SAFETY: the descriptor is open (checked above), and the supervisor passed it for this process to
        // own. Nothing else in the process knows its number.
        let socket = unsafe { OwnedFd::from_raw_fd(number) };
        match Self::is_connected_to_parent(&socket) {
            Ok(true) => {
                sockopt::set_socket_timeout(&socket, Timeout::Recv, Some(REPLY_TIMEOUT))?;
                Ok(Some(Self { socket }))
            }
            // The variable was inherited from a more distant ancestor, so the descriptor is not ours to
            // close.
            Ok(false) | Err(_) => {
                std::mem::forget(socket);
                Err(bad("not a connection to the parent process"))
            }
        }
    }

    fn is_connected_to_parent(socket: &OwnedFd) -> io::Result<bool> {
        let peer = sockopt::socket_peercred(socket)?.pid;
        rustix::io::fcntl_setfd(socket, rustix::io::FdFlags::CLOEXEC)?;
        Ok(rustix::process::getppid() == Some(peer))
    }

    fn exchange(
        &mut self,
        message: &Message<'_>,
        fds: &[BorrowedFd<'_>],
    ) -> io::Result<(Vec<u8>, Vec<OwnedFd>)> {
        message::send(&self.socket, message, fds)?;
        let mut bytes = Vec::new();
        let fds = message::receive(&self.socket, &mut bytes)?;
        Ok((bytes, fds))
    }

    /// Sends a message and file descriptors to the supervisor process, and fails unless it replies `DONE`.
    fn request(&mut self, message: &Message<'_>, fds: &[BorrowedFd<'_>]) -> io::Result<()> {
        let (bytes, _) = self.exchange(message, fds)?;
        let reply = Message::decode(&bytes)?;
        if reply.kind == Kind::DONE { Ok(()) } else { Err(reply.refusal()) }
    }

    /// Stores `data` and copies of `fds` under `name`, replacing any earlier record. Once this returns, they
    /// outlive the worker.
    ///
    /// # Errors
    /// `InvalidInput` if a limit is exceeded (255 bytes of name, 64 KiB of data, 16 descriptors, 8192
    /// records); a socket error if the supervisor is gone.
    pub fn store(&mut self, name: &str, data: &[u8], fds: &[BorrowedFd<'_>]) -> io::Result<()> {
        self.request(&Message { kind: Kind::STORE, index: 0, name, data }, fds)
    }

    /// Makes the supervisor process discard the data and close the file descriptors that were stored with it
    /// under `name`, if any.
    ///
    /// # Errors
    /// If the supervisor cannot be reached.
    pub fn remove(&mut self, name: &str) -> io::Result<()> {
        self.request(&Message { kind: Kind::REMOVE, index: 0, name, data: &[] }, &[])
    }

    /// Reports that the worker keeps running despite a stop signal, because its device or mount is in use.
    /// The supervisor then restarts it again if it crashes.
    ///
    /// # Errors
    /// If the supervisor cannot be reached.
    pub fn cancel_stop(&mut self) -> io::Result<()> {
        self.request(&Message { kind: Kind::CANCEL_STOP, index: 0, name: "", data: &[] }, &[])
    }

    /// Fetches copies of all data and file descriptors that worker processes have stored with the supervisor,
    /// sorted by name. The supervisor keeps the originals.
    ///
    /// # Errors
    /// If the supervisor cannot be reached.
    pub fn restore(&mut self) -> io::Result<Vec<HandoverRecord>> {
        let mut all = Vec::new();
        for index in 0.. {
            let fetch = Message { kind: Kind::FETCH, index, name: "", data: &[] };
            let (bytes, fds) = self.exchange(&fetch, &[])?;
            let reply = Message::decode(&bytes)?;
            match reply.kind {
                Kind::RECORD => {
                    all.push(HandoverRecord { name: reply.name.to_owned(), data: reply.data.to_vec(), fds })
                }
                Kind::END => break,
                _ => return Err(reply.refusal()),
            }
        }
        Ok(all)
    }
}
