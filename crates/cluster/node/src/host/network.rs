//! The daemon's sockets.

use std::io::{self, Read, Write};
use std::net::{IpAddr, SocketAddr};
use std::os::fd::BorrowedFd;
use std::sync::Arc;
use std::time::Duration;

use tls::NodeTls;

pub trait Network: Send + Sync {
    /// Fails with `AddrNotAvailable` if the address is not local.
    fn bind(&self, address: SocketAddr) -> io::Result<Arc<dyn Datagrams>>;

    /// Waits until one of the sockets may have a datagram.
    fn await_datagram(&self, sockets: &[Arc<dyn Datagrams>], timeout: Duration) -> io::Result<()>;

    fn listen(&self, address: SocketAddr) -> io::Result<Arc<dyn Listener>>;

    fn connect(&self, source: Source, target: SocketAddr, timeout: Duration) -> io::Result<Arc<dyn Socket>>;

    /// Both ends of a connection that no firewall sees.
    fn pair(&self) -> io::Result<[Arc<dyn Socket>; 2]>;

    fn tls(&self) -> &'static NodeTls;
}

/// The local end of a new connection.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Source {
    Any,
    Address(IpAddr),
    PrivilegedPort,
}

/// A UDP socket that never blocks.
pub trait Datagrams: Send + Sync {
    /// A failure counts as packet loss.
    fn send_to(&self, datagram: &[u8], target: SocketAddr);

    fn receive_from(&self, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)>;

    fn descriptor(&self) -> io::Result<BorrowedFd<'_>>;
}

pub trait Listener: Send + Sync {
    fn address(&self) -> SocketAddr;

    /// The next connection and its caller, or `None` once the listener has been stopped.
    fn accept(&self) -> Option<(Arc<dyn Socket>, IpAddr)>;

    fn stop(&self);
}

/// A TCP or Unix connection. Over TCP it sends without delay, and fails after three seconds without an acknowledgement:
/// the membership would not notice the failure of one of several links.
pub trait Socket: Send + Sync {
    fn receive(&self, buffer: &mut [u8]) -> io::Result<usize>;

    /// Unless it `may_block`, this fails with `WouldBlock` while the buffer is full.
    fn send(&self, bytes: &[u8], may_block: bool) -> io::Result<usize>;

    /// Shuts down both directions, which wakes the threads that wait for either.
    fn shutdown(&self);

    fn set_read_timeout(&self, timeout: Option<Duration>) -> io::Result<()>;

    fn set_write_timeout(&self, timeout: Option<Duration>) -> io::Result<()>;

    /// Whether closing the socket resets the connection, which frees its port at once.
    fn set_resetting(&self, resets: bool) -> io::Result<()>;

    fn peer_address(&self) -> io::Result<SocketAddr>;

    /// For TLS, and for the next daemon.
    fn descriptor(&self) -> io::Result<BorrowedFd<'_>>;
}

/// Blocking reads and writes of a socket.
pub struct SocketIo(pub Arc<dyn Socket>);

impl Read for SocketIo {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.receive(buffer)
    }
}

impl Write for SocketIo {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.send(bytes, true)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
