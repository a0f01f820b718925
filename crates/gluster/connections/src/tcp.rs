//! Opens TCP connections to `glusterd` and to bricks.

use std::io;
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::sync::{Arc, LazyLock, OnceLock};
use std::time::Duration;

use gluster_mount_options::Family;
use gluster_rpc::TlsConfig;
use tls::Stream;

/// The timeout for connecting, and for each blocking read or write.
pub const IO_TIMEOUT: Duration = Duration::from_secs(10);

/// How to turn on TLS for connections to `glusterd`.
pub const MANAGEMENT_TLS_ADVICE: &str = "create /var/lib/glusterd/secure-access on this host";

/// The mount option `secure-mgmt`, which overrides the file `secure-access` for this process.
pub static SECURE_MANAGEMENT: OnceLock<bool> = OnceLock::new();

/// Connects to the `glusterd` on `host`, with TLS if this host has management encryption turned on. That is checked
/// for each connection, because mounts and self-heal daemons outlive the restart of `glusterd` that changes it.
///
/// # Errors
/// As [`connect`].
pub fn connect_glusterd(host: &str, port: u16, family: Option<Family>) -> io::Result<Stream> {
    static DEFAULT_FILES: LazyLock<TlsConfig> = LazyLock::new(TlsConfig::default);
    let is_secure = match SECURE_MANAGEMENT.get() {
        Some(is_secure) => *is_secure,
        None => gluster_rpc::secure_access()?.is_some(),
    };
    connect(host, port, family, is_secure.then(|| &*DEFAULT_FILES))
}

/// Sets the options of a connected socket, and completes the TLS handshake if there is a `context`.
///
/// # Errors
/// If TLS fails.
pub fn prepare(stream: TcpStream, context: Option<&Arc<tls::Context>>) -> io::Result<Stream> {
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(IO_TIMEOUT))?;
    stream.set_write_timeout(Some(IO_TIMEOUT))?;
    Stream::new(stream, context)
}

/// Connects to the first address of `host` that accepts. Addresses of `family` are tried first.
///
/// # Errors
/// If the name cannot be resolved, no address accepts, or TLS fails.
pub fn connect(host: &str, port: u16, family: Option<Family>, tls: Option<&TlsConfig>) -> io::Result<Stream> {
    connect_with(host, port, family, tls, |address| TcpStream::connect_timeout(&address, IO_TIMEOUT))
}

/// Like [`connect`], but from a port below 1024, which proves to a brick that the client is root
/// (`client.bind-insecure off`).
///
/// # Errors
/// Also if no such port is free, or without `CAP_NET_BIND_SERVICE`.
pub fn connect_privileged(
    host: &str,
    port: u16,
    family: Option<Family>,
    tls: Option<&TlsConfig>,
) -> io::Result<Stream> {
    connect_with(host, port, family, tls, |address| {
        capabilities::connect_from_privileged_port(address, IO_TIMEOUT)
    })
}

/// Runs `call`, which may be the first on its connection. If the server seems to expect TLS, the error ends with `advice`.
/// GlusterFS's servers close such a connection without a word.
///
/// # Errors
/// As [`gluster_rpc::client::call`].
pub fn with_tls_advice<T>(
    stream: &mut Stream,
    advice: &str,
    call: impl FnOnce(&mut Stream) -> io::Result<T>,
) -> io::Result<T> {
    call(stream).map_err(|why| match why.kind() {
        _ if stream.is_encrypted() => why,
        io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset => {
            io::Error::new(why.kind(), format!("the server closed the connection; if it uses TLS, {advice}"))
        }
        kind if tls::Error::within(&why).is_some() => io::Error::new(kind, format!("{why}; {advice}")),
        _ => why,
    })
}

fn connect_with(
    host: &str,
    port: u16,
    family: Option<Family>,
    tls: Option<&TlsConfig>,
    open: impl Fn(SocketAddr) -> io::Result<TcpStream>,
) -> io::Result<Stream> {
    let context = tls.map(TlsConfig::context).transpose()?;
    let mut last = io::Error::new(io::ErrorKind::NotFound, format!("{host} has no address"));
    let mut addresses: Vec<SocketAddr> = (host, port).to_socket_addrs()?.collect();
    // `auth.allow` may list a client's addresses of one family only.
    addresses.sort_by_key(|address| family != Some(if address.is_ipv4() { Family::V4 } else { Family::V6 }));
    for address in addresses {
        match open(address) {
            Ok(stream) => return prepare(stream, context.as_ref()),
            Err(why) => last = why,
        }
    }
    Err(last)
}
