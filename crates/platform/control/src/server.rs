//! The server side of a control socket.

use std::fs::Permissions;
use std::io::{self, Read, Write};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use rustix::event::{EventfdFlags, PollFd, PollFlags, Timespec, eventfd, poll};
use rustix::net::{AddressFamily, SocketType, sockopt};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::audit::{self, Refusals};
use crate::client::Answer;
use crate::error::ControlError;
use crate::frame;
use crate::hello::{self, CLIENT_HELLO_BYTES, Verdict, Versions};
use crate::listener::bind_exclusive;
use crate::peer::{Credentials, Peer};
use crate::role::{Access, Role};

/// How long a client of the control socket may take to send its initial greeting, to finish a message that it
/// has begun, or to read a reply.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(10);

/// Stops a running [`Server`] from any thread. If called from a handler, that handler's answer is still sent.
#[derive(Clone, Debug)]
pub struct Stopper(Arc<OwnedFd>);

impl Stopper {
    /// Makes `serve` return once the requests being handled have been answered.
    pub fn stop(&self) {
        // The eventfd is never read, so every thread that polls it sees the stop. It cannot overflow.
        let _ = rustix::io::write(&*self.0, &1_u64.to_ne_bytes());
    }
}

/// A listening control socket that serves each client on its own thread.
#[derive(Debug)]
pub struct Server {
    listener: UnixListener,
    stop: Arc<OwnedFd>,
    refusals: Refusals,
}

impl Server {
    /// Listens on `path` with mode 0600, replacing a socket left by a dead daemon.
    ///
    /// # Errors
    /// [`ControlError::AlreadyServed`] if another daemon listens there; otherwise a system call's error.
    pub fn bind(path: &Path) -> Result<Self, ControlError> {
        Self::over(bind_exclusive(path)?, path)
    }

    /// Wraps a listening socket inherited from a previous worker or from socket activation.
    ///
    /// # Errors
    /// [`ControlError::NotAListener`] if the descriptor is anything else.
    pub fn inherit(socket: OwnedFd) -> Result<Self, ControlError> {
        let is_listener = sockopt::socket_acceptconn(&socket) == Ok(true)
            && sockopt::socket_domain(&socket) == Ok(AddressFamily::UNIX)
            && sockopt::socket_type(&socket) == Ok(SocketType::STREAM);
        if !is_listener {
            return Err(ControlError::NotAListener);
        }
        Self::over(UnixListener::from(socket), Path::new("inherited socket"))
    }

    fn over(listener: UnixListener, path: &Path) -> Result<Self, ControlError> {
        let system = |step| move |source: io::Error| ControlError::System { step, path: path.into(), source };
        listener.set_nonblocking(true).map_err(system("set mode of"))?;
        let stop = eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)
            .map_err(|errno| system("create an eventfd for")(errno.into()))?;
        Ok(Self { listener, stop: Arc::new(stop), refusals: Refusals::new() })
    }

    /// Returns a handle that makes [`Server::serve`] return.
    pub fn stopper(&self) -> Stopper {
        Stopper(Arc::clone(&self.stop))
    }

    /// Answers requests on the control socket with `handler`, using one thread per client. Only
    /// administrators may connect. Returns once the server is stopped and all clients have been answered. A
    /// client's error closes only its own connection.
    ///
    /// # Errors
    /// Only if the listening socket fails.
    pub fn serve<Q, R, H>(&self, handler: H) -> io::Result<()>
    where
        Q: DeserializeOwned,
        R: Serialize,
        H: Fn(Peer, Q) -> R + Send + Sync,
    {
        let access = |_: &Q| Role::Admin.into();
        // The client has either been notified of its error or is gone.
        self.each_client(Role::Admin, |stream, peer| drop(self.serve_client(stream, peer, &access, &handler)))
    }

    /// Like [`Server::serve`], but for every user who has a [`Role`]. The socket gets mode 0666, and a
    /// request reaches `handler` only if the client has the role that `access` returns for it.
    ///
    /// # Errors
    /// Only if the listening socket fails.
    pub fn serve_with_roles<Q: DeserializeOwned, R: Serialize, A: Into<Access>>(
        &self,
        access: impl Fn(&Q) -> A + Send + Sync,
        handler: impl Fn(Peer, Q) -> R + Send + Sync,
    ) -> io::Result<()> {
        if let Some(path) = self.listener.local_addr()?.as_pathname()
            && let Err(error) = std::fs::set_permissions(path, Permissions::from_mode(0o666))
        {
            tracing::warn!(path = %path.display(), %error, "cannot change the socket's mode; only root can use it");
        }
        let access = |request: &Q| access(request).into();
        self.each_client(Role::View, |stream, peer| drop(self.serve_client(stream, peer, &access, &handler)))
    }

    /// Passes each administrator's connection to `handler` on its own thread, after the greeting. Either side
    /// may then send [frames](frame) at any time. Returns once stopped and all handlers have returned.
    ///
    /// # Errors
    /// Only if the listening socket fails.
    pub fn serve_streams(&self, handler: impl Fn(Peer, UnixStream) + Send + Sync) -> io::Result<()> {
        self.each_client(Role::Admin, |stream, peer| {
            let clear_timeouts = |stream: &UnixStream| {
                stream.set_read_timeout(None).and_then(|()| stream.set_write_timeout(None)).is_ok()
            };
            if greet(&stream).is_ok_and(|is_welcome| is_welcome) && clear_timeouts(&stream) {
                handler(peer, stream);
            }
        })
    }

    fn each_client(&self, lowest: Role, handler: impl Fn(UnixStream, Peer) + Send + Sync) -> io::Result<()> {
        let clients = Role::ALL.map(|_| AtomicUsize::new(0));
        std::thread::scope(|scope| {
            while !self.stopped_before_readable(self.listener.as_fd())? {
                let stream = match self.listener.accept() {
                    Ok((stream, _)) => stream,
                    Err(e) if is_transient(&e) => continue,
                    Err(e) if is_exhaustion(&e) => {
                        self.pause_for_resources()?;
                        continue;
                    }
                    Err(e) => return Err(e),
                };
                let Ok(Credentials { pid, uid, role }) = Credentials::of(&stream) else { continue };
                let Some(role) = role.filter(|&role| role >= lowest) else {
                    self.refusals.log(uid, pid, "connect", lowest);
                    refuse(stream, Verdict::NotPermitted);
                    continue;
                };
                let peer = Peer { pid, uid, role };
                let clients = &clients[role as usize];
                if clients.load(Ordering::Acquire) >= role.clients_max() {
                    refuse(stream, Verdict::TooManyClients);
                } else {
                    let slot = ClientSlot::take(clients);
                    let handler = &handler;
                    let spawned =
                        std::thread::Builder::new().name("control".into()).spawn_scoped(scope, move || {
                            let _place = slot;
                            handler(stream, peer);
                        });
                    if spawned.is_err() {
                        self.pause_for_resources()?;
                    }
                }
            }
            Ok(())
        })
    }

    fn serve_client<Q, R, H>(
        &self,
        stream: UnixStream,
        peer: Peer,
        access: &impl Fn(&Q) -> Access,
        handler: &H,
    ) -> Result<(), ControlError>
    where
        Q: DeserializeOwned,
        R: Serialize,
        H: Fn(Peer, Q) -> R,
    {
        if !greet(&stream)? {
            return Ok(());
        }
        let timeout = Some(TRANSFER_TIMEOUT);
        let fault = |source| ControlError::transfer("request", timeout, source);
        while !self.stopped_before_readable(stream.as_fd()).map_err(fault)? {
            let limit_bytes = peer.role.request_bytes_max();
            let json = frame::receive_at_most(&mut Transfer::on(&stream), "request", timeout, limit_bytes)?;
            let answer = match frame::decode("request", &json) {
                Ok(request) => match self.authorize(peer, access(&request), &json) {
                    Ok(()) => Answer::Reply(handler(peer, request)),
                    Err(needed) => Answer::RoleRequired { needed, held: peer.role },
                },
                Err(error) => Answer::NotUnderstood(error.to_string()),
            };
            frame::send(&mut Transfer::on(&stream), "answer", timeout, &answer)?;
        }
        Ok(())
    }

    /// Checks the client's role for a request and logs the decision. The error is the role that the client
    /// lacks.
    fn authorize(&self, peer: Peer, access: Access, json: &[u8]) -> Result<(), Role> {
        if peer.role < access.role {
            self.refusals.log(peer.uid, peer.pid, &audit::request_name(json), access.role);
            return Err(access.role);
        }
        if access.role > Role::View && !access.is_periodic {
            audit::granted(peer, &audit::request_name(json));
        }
        Ok(())
    }

    /// Sleeps briefly after running out of descriptors or threads, to avoid a busy loop.
    fn pause_for_resources(&self) -> io::Result<()> {
        let pause = Timespec { tv_sec: 0, tv_nsec: 100_000_000 };
        match poll(&mut [PollFd::new(&*self.stop, PollFlags::IN)], Some(&pause)) {
            Ok(_) | Err(rustix::io::Errno::INTR) => Ok(()),
            Err(errno) => Err(errno.into()),
        }
    }

    /// Waits until `fd` is readable or the server is stopped. Returns true if it was stopped.
    fn stopped_before_readable(&self, fd: BorrowedFd<'_>) -> io::Result<bool> {
        loop {
            let mut fds =
                [PollFd::new(&*self.stop, PollFlags::IN), PollFd::from_borrowed_fd(fd, PollFlags::IN)];
            match poll(&mut fds, None) {
                Err(rustix::io::Errno::INTR) => {}
                Err(errno) => return Err(errno.into()),
                Ok(_) if !fds[0].revents().is_empty() => return Ok(true),
                Ok(_) if !fds[1].revents().is_empty() => return Ok(false),
                Ok(_) => {}
            }
        }
    }
}

impl AsFd for Server {
    /// The listening socket, to be stored with a supervisor.
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.listener.as_fd()
    }
}

/// One of a role's [`Role::clients_max`] slots. Released on drop, even if the handler panics.
struct ClientSlot<'a>(&'a AtomicUsize);

impl<'a> ClientSlot<'a> {
    fn take(clients: &'a AtomicUsize) -> Self {
        clients.fetch_add(1, Ordering::AcqRel);
        Self(clients)
    }
}

impl Drop for ClientSlot<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::AcqRel);
    }
}

/// A control socket stream on which [`TRANSFER_TIMEOUT`] applies to a whole message instead of each read or
/// write, so that a client that trickles bytes cannot keep the daemon from stopping.
struct Transfer<'a> {
    stream: &'a UnixStream,
    deadline: Instant,
}

impl<'a> Transfer<'a> {
    /// Maximum number of bytes per write to the control socket. The kernel restarts the send timeout for each
    /// buffer of about this size, so a longer write could overrun the deadline.
    const WRITE_BYTES_MAX: usize = 32 << 10;

    fn on(stream: &'a UnixStream) -> Self {
        Self { stream, deadline: Instant::now() + TRANSFER_TIMEOUT }
    }

    fn time_left(&self) -> io::Result<Duration> {
        self.deadline.checked_duration_since(Instant::now()).ok_or_else(|| io::ErrorKind::TimedOut.into())
    }
}

impl Read for Transfer<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.stream.set_read_timeout(Some(self.time_left()?))?;
        self.stream.read(buffer)
    }
}

impl Write for Transfer<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.stream.set_write_timeout(Some(self.time_left()?))?;
        self.stream.write(&bytes[..bytes.len().min(Self::WRITE_BYTES_MAX)])
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Exchanges greetings and returns whether the client was accepted.
fn greet(stream: &UnixStream) -> Result<bool, ControlError> {
    let timeout = Some(TRANSFER_TIMEOUT);
    let fault = |source| ControlError::transfer("greeting", timeout, source);
    stream.set_nonblocking(false).map_err(fault)?;
    let mut stream = Transfer::on(stream);
    let mut greeting = [0; CLIENT_HELLO_BYTES];
    stream.read_exact(&mut greeting).map_err(fault)?;
    let verdict = hello::check_client_hello(Versions::OURS, &greeting)?;
    stream.write_all(&hello::server_hello(Versions::OURS, verdict)).map_err(fault)?;
    Ok(verdict == Verdict::Welcome)
}

/// Tells a newly connected client of the control socket why it is refused, and closes the connection. This
/// cannot block, because the 16-byte message fits into any socket buffer.
fn refuse(mut stream: UnixStream, verdict: Verdict) {
    let _ = stream.write_all(&hello::server_hello(Versions::OURS, verdict));
}

/// Whether an `accept` error is transient or affects only one connection.
fn is_transient(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted | io::ErrorKind::ConnectionAborted
    )
}

/// Whether an `accept` error is a shortage of descriptors or memory, which may clear up.
fn is_exhaustion(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::EMFILE | libc::ENFILE | libc::ENOMEM | libc::ENOBUFS))
}
