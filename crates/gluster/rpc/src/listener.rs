//! Listening sockets.

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixListener;
use std::time::Duration;

use gluster_format::ping_timeout;

/// How many connections the kernel queues for accept(2). A client that finds the queue full tries again only after a
/// second.
pub const LISTEN_BACKLOG: i32 = 4096;

/// The defaults of upstream's `server.keepalive-time` and `server.keepalive-interval`.
const KEEPALIVE_TIME: Duration = Duration::from_secs(20);
pub(crate) const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(2);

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
                let keepalive =
                    socket2::TcpKeepalive::new().with_time(KEEPALIVE_TIME).with_interval(KEEPALIVE_INTERVAL);
                socket.set_tcp_keepalive(&keepalive)?;
                // This limits both unacknowledged data and unanswered keepalive probes.
                socket.set_tcp_user_timeout(Some(ping_timeout::DEFAULT))?;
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
