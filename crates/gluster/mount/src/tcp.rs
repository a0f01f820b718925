//! Opens TCP connections to `glusterd` and to bricks.

use std::io;
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::time::Duration;

use mount_options::glusterfs::Family;

/// The timeout for connecting, and for each blocking read or write.
pub const IO_TIMEOUT: Duration = Duration::from_secs(10);

/// Connects to the first address of `host` that accepts. Addresses of `family` are tried first.
///
/// # Errors
/// If the name cannot be resolved or no address accepts.
pub fn connect(host: &str, port: u16, family: Option<Family>) -> io::Result<TcpStream> {
    connect_with(host, port, family, |address| TcpStream::connect_timeout(&address, IO_TIMEOUT))
}

/// Like [`connect`], but from a port below 1024, which proves to a brick that the client is root
/// (`client.bind-insecure off`).
///
/// # Errors
/// Also if no such port is free, or without `CAP_NET_BIND_SERVICE`.
pub fn connect_privileged(host: &str, port: u16, family: Option<Family>) -> io::Result<TcpStream> {
    connect_with(host, port, family, |address| {
        capabilities::connect_from_privileged_port(address, IO_TIMEOUT)
    })
}

fn connect_with(
    host: &str,
    port: u16,
    family: Option<Family>,
    open: impl Fn(SocketAddr) -> io::Result<TcpStream>,
) -> io::Result<TcpStream> {
    let mut last = io::Error::new(io::ErrorKind::NotFound, format!("{host} has no address"));
    let mut addresses: Vec<SocketAddr> = (host, port).to_socket_addrs()?.collect();
    // `auth.allow` may list a client's addresses of one family only.
    addresses.sort_by_key(|address| family != Some(if address.is_ipv4() { Family::V4 } else { Family::V6 }));
    for address in addresses {
        match open(address) {
            Ok(stream) => {
                stream.set_nodelay(true)?;
                stream.set_read_timeout(Some(IO_TIMEOUT))?;
                stream.set_write_timeout(Some(IO_TIMEOUT))?;
                return Ok(stream);
            }
            Err(why) => last = why,
        }
    }
    Err(last)
}
