//! Privileged source ports. Without a key, they are the only evidence that a connection comes from root and
//! not from another user of that host.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream};
use std::time::Duration;

use socket2::{Domain, Socket, Type};

/// The lowest port that any user may bind (`IPPORT_RESERVED`).
const FIRST_UNPRIVILEGED: u16 = 1024;

/// Whether binding `port` takes `CAP_NET_BIND_SERVICE` on a host with default settings.
pub fn is_privileged_port(port: u16) -> bool {
    port < FIRST_UNPRIVILEGED
}

/// Connects from a port in the range of bindresvport(3).
///
/// # Errors
/// If no such port can be bound, or the connection fails.
pub fn connect_from_privileged_port(to: SocketAddr, timeout: Duration) -> io::Result<TcpStream> {
    let socket = Socket::new(Domain::for_address(to), Type::STREAM, None)?;
    let any: IpAddr = if to.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    if !(512..FIRST_UNPRIVILEGED).rev().any(|port| socket.bind(&SocketAddr::new(any, port).into()).is_ok()) {
        return Err(io::Error::other("cannot bind a port below 1024: all are in use, or this is not root"));
    }
    socket.connect_timeout(&to.into(), timeout)?;
    Ok(socket.into())
}
