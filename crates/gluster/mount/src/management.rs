//! The client's calls to `glusterd`: fetching and watching volfiles, and looking up brick ports.

use std::io;
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::sync::{Mutex, OnceLock};
use std::time::Duration;

use gluster_format::dict::{Dict, Value};
use gluster_format::handshake::{GetSpec, GetSpecReply, PortByBrick, PortByBrickReply};
use gluster_format::program::{HANDSHAKE, Handshake, PORTMAP, Portmap};
use gluster_format::xdr::{Reader, Xdr};
use gluster_rpc::client::{call, protocol_error, receive};
use mount_options::glusterfs::Family;
use supervisor::Table;
use xxhash_rust::xxh64::xxh64;

/// `glusterd`'s TCP port.
pub const PORT: u16 = 24007;

/// The range of op-versions that this client supports (`GD_OP_VERSION_MIN`, `GD_OP_VERSION_MAX`).
const OP_VERSIONS: (i64, i64) = (1, 100_000);

/// The timeout for connecting, and for each blocking read or write.
pub const IO_TIMEOUT: Duration = Duration::from_secs(10);

/// The volfile is fetched again after this long without a notification, because a silent server may be dead.
const REFETCH_INTERVAL: Duration = Duration::from_secs(60);

/// The delay between attempts to reach a volfile server.
const RETRY: Duration = Duration::from_secs(1);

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

/// A connection to `glusterd`, on which it serves volfiles and announces their changes.
pub struct Server {
    host: String,
    stream: TcpStream,
}

impl Server {
    /// Connects to the `glusterd` on `host`.
    ///
    /// # Errors
    /// If the host cannot be resolved or reached.
    pub fn connect(host: &str, port: u16, family: Option<Family>) -> io::Result<Self> {
        Ok(Self { host: host.to_owned(), stream: connect(host, port, family)? })
    }

    /// Fetches the volfile with the key `volume`.
    ///
    /// # Errors
    /// If `glusterd` does not reply, or refuses.
    pub fn volfile(&mut self, volume: &str) -> io::Result<String> {
        fetch_volfile(&mut self.stream, &self.host, volume)
    }

    /// Blocks until `glusterd` sends a notification or [`REFETCH_INTERVAL`] passes. The volfile should then
    /// be fetched again.
    ///
    /// # Errors
    /// If the connection closes.
    pub fn wait(&mut self) -> io::Result<()> {
        self.stream.set_read_timeout(Some(REFETCH_INTERVAL))?;
        let notification = receive(&mut self.stream);
        self.stream.set_read_timeout(Some(IO_TIMEOUT))?;
        match notification {
            Err(why) if matches!(why.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut) => Ok(()),
            Err(why) => Err(why),
            // The content does not matter: `glusterd` sends nothing unprompted except volfile changes.
            Ok(_) => Ok(()),
        }
    }
}

/// Fetches a volfile with GETSPEC over any stream to `glusterd`. `host` is used only in messages.
///
/// # Errors
/// If `glusterd` does not reply, or refuses.
pub fn fetch_volfile(
    stream: &mut (impl io::Read + io::Write),
    host: &str,
    volume: &str,
) -> io::Result<String> {
    let versions = Dict::from_iter([
        (&b"min-op-version"[..], Value::Int(OP_VERSIONS.0)),
        (&b"max-op-version"[..], Value::Int(OP_VERSIONS.1)),
    ]);
    let mut arguments = Vec::new();
    GetSpec { flags: 0, key: volume.as_bytes().into(), xdata: versions.serialize().into() }
        .write(&mut arguments);
    let procedure = (HANDSHAKE.0, HANDSHAKE.1, Handshake::GetSpec as u32);
    let answer = call(stream, 1, procedure, &arguments)?;
    let reply = GetSpecReply::read(&mut Reader::new(&answer)).map_err(protocol_error)?;
    if reply.result < 0 {
        let why = io::Error::from_raw_os_error(reply.errno.max(1));
        return Err(io::Error::new(
            why.kind(),
            format!("{host} has no volume `{volume}`, or refuses to send its volfile: {why}"),
        ));
    }
    Ok(conf::decode(&reply.spec))
}

/// Watches a volume's volfile, and calls `changed` whenever it differs from the last one, initially `text`.
/// Fails over between `servers`, and does not return.
pub fn watch(
    servers: &[String],
    (port, family): (u16, Option<Family>),
    volume: &str,
    mut text: String,
    changed: impl Fn(&str) -> Result<(), String>,
) {
    let mut watch_server = |server: &str| -> io::Result<()> {
        let mut server = Server::connect(server, port, family)?;
        loop {
            let now = server.volfile(volume)?;
            if now != text {
                match changed(&now) {
                    Ok(()) => tracing::info!("{volume} has changed"),
                    Err(why) => tracing::error!("{volume} is on hold until its volfile changes again: {why}"),
                }
                text = now;
            }
            server.wait()?;
        }
    };
    for server in servers.iter().cycle() {
        if let Err(why) = watch_server(server) {
            tracing::debug!("{server}: {why}");
        }
        std::thread::sleep(RETRY);
    }
}

/// The last known brick ports, which survive a restart of the daemon. A record is a hash of the brick's name,
/// and its port.
pub static BRICK_PORTS: OnceLock<Mutex<Table<2>>> = OnceLock::new();

/// Asks the `glusterd` on `host` for a brick's port. Bricks outlive `glusterd`, so if it is down a mount uses
/// the last known port.
///
/// # Errors
/// If `glusterd` is unreachable and no port is known, or the brick is not running.
pub fn brick_port(host: &str, path: &str, family: Option<Family>) -> io::Result<u16> {
    let queried = ask_port_map(host, path, family);
    let Some(mut ports) = BRICK_PORTS.get().map(crate::nodes::locked) else { return queried };
    let brick = xxh64(format!("{host}:{path}").as_bytes(), 0).max(1);
    let known = ports.iter().find(|(_, record)| record[0] == brick);
    match (&queried, known) {
        (Ok(port), Some((slot, _))) => ports.set(slot, 1, (*port).into()),
        (Ok(port), None) => _ = ports.insert([brick, (*port).into()]),
        (Err(why), Some((_, [_, port]))) if why.kind() == io::ErrorKind::ConnectionRefused => {
            return Ok(port as u16);
        }
        (Err(_), _) => {}
    }
    queried
}

fn ask_port_map(host: &str, path: &str, family: Option<Family>) -> io::Result<u16> {
    let mut stream = connect(host, PORT, family)?;
    let mut arguments = Vec::new();
    PortByBrick { brick: path.as_bytes().into() }.write(&mut arguments);
    let procedure = (PORTMAP.0, PORTMAP.1, Portmap::PortByBrick as u32);
    let answer = call(&mut stream, 1, procedure, &arguments)?;
    let reply = PortByBrickReply::read(&mut Reader::new(&answer)).map_err(protocol_error)?;
    let port = u16::try_from(reply.port).ok().filter(|port| reply.result >= 0 && *port != 0);
    port.ok_or_else(|| {
        io::Error::new(io::ErrorKind::NotConnected, format!("the brick {host}:{path} does not run"))
    })
}
