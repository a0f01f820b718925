//! Listening sockets.

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixListener;
use std::time::Duration;

/// How many connections the kernel queues for accept(2). A client that finds the queue full tries again only after a
/// second.
pub const LISTEN_BACKLOG: i32 = 4096;

/// How long sent data may stay unacknowledged before the connection is dropped and the client's locks are
/// released (`transport.tcp-user-timeout`).
const TCP_USER_TIMEOUT_MS: u32 = 42_000;

/// A listening socket that a [`crate::Server`] accepts clients from.
#[derive(Debug)]
pub enum Listener {
    Tcp(TcpListener),
    Unix(UnixListener),
}

impl AsFd for Listener {
    fn as_fd(&self) -> std::os::fd::BorrowedFd<'_> {
        match self {
            Self::Tcp(listener) => listener.as_fd(),
            Self::Unix(listener) => listener.as_fd(),
        }
    }
}

impl Listener {
    pub(crate) fn accept(&self) -> io::Result<(OwnedFd, Option<SocketAddr>)> {
        match self {
            Self::Tcp(listener) => {
                let (stream, peer) = listener.accept()?;
                stream.set_nodelay(true)?;
                stream.set_nonblocking(true)?;
                let socket = socket2::SockRef::from(&stream);
                let keepalive = socket2::TcpKeepalive::new()
                    .with_time(Duration::from_secs(20))
                    .with_interval(Duration::from_secs(2))
                    .with_retries(9);
                socket.set_tcp_keepalive(&keepalive)?;
                // TCP sends no keepalive probes while data is unacknowledged, so that case needs its own
                // timeout.
                rustix::net::sockopt::set_tcp_user_timeout(&stream, TCP_USER_TIMEOUT_MS)?;
                Ok((stream.into(), Some(peer)))
            }
            Self::Unix(listener) => {
                let (stream, _) = listener.accept()?;
                stream.set_nonblocking(true)?;
                Ok((stream.into(), None))
            }
        }
    }
}
