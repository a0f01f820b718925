//! The primary's end of a relay, and the choice between the relay and forwarded ports.

use std::io::{self, BufReader, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::time::Duration;

use anyhow::anyhow;
use gluster_api::geo::Session;
use gluster_connections::tunnel::{ForwardingTunnel, Tunnel};
use gluster_format::volfile::Volume as Translator;
use threads::Mutex;

use super::login::{Forwarder, Login, socket_pair};
use super::relay::protocol::{self, REPLY_BYTES_MAX, Reply, Request, socket_path};
use super::{BUFFER_BYTES, keys};

/// Longer than a relay may need to look up a brick's port, to connect, and to complete TLS.
const BRICK_TIMEOUT: Duration = Duration::from_secs(45);

/// A gateway whose `glusterd` hangs is given up after this time.
const VOLFILE_TIMEOUT: Duration = Duration::from_secs(15);

/// The timeout of the SETVOLUME that follows.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(15);

/// A tunnel through the relay of the secondary's `glusterd`.
struct RelayTunnel {
    login: Arc<Login>,
    /// The connection on which the volfile is fetched. It also keeps the login open.
    control: Mutex<UnixStream>,
}

fn ask(stream: &mut UnixStream, request: &Request) -> io::Result<Reply> {
    let timeout = match request {
        Request::Volfile => VOLFILE_TIMEOUT,
        Request::Brick { .. } => BRICK_TIMEOUT,
    };
    stream.set_read_timeout(Some(timeout))?;
    stream.set_write_timeout(Some(timeout))?;
    protocol::send(stream, request)?;
    protocol::receive(stream, REPLY_BYTES_MAX)
}

/// The relay's reply to a request for the volfile, or `None` if the login reaches no relay.
pub fn probe(login: &Login) -> Option<Reply> {
    ask(&mut login.connect_relay().ok()?, &Request::Volfile).ok()
}

impl Tunnel for RelayTunnel {
    fn volfile(&self) -> io::Result<String> {
        ask(&mut self.control.lock(), &Request::Volfile)?.outcome.map_err(io::Error::other)
    }

    fn connect_brick(&self, brick: &Translator) -> io::Result<tls::Stream> {
        let mut relay = self.login.connect_relay()?;
        let reply = ask(&mut relay, &Request::Brick { translator: brick.name.clone() })?;
        reply.outcome.map_err(|why| io::Error::other(format!("from {}: {why}", self.login.gateway)))?;
        relay.set_read_timeout(None)?;
        relay.set_write_timeout(None)?;
        let (own, other) = socket_pair()?;
        own.set_nodelay(true)?;
        own.set_read_timeout(Some(HANDSHAKE_TIMEOUT))?;
        own.set_write_timeout(Some(HANDSHAKE_TIMEOUT))?;
        let ends = Arc::new((other, relay));
        let same_ends = Arc::clone(&ends);
        threads::spawn_named("geo-tunnel", move || carry(&ends.0, &ends.1, &ends))?;
        threads::spawn_named("geo-tunnel", move || carry(&same_ends.1, &same_ends.0, &same_ends))?;
        tls::Stream::new(own, None)
    }
}

/// Copies one direction of a connection, and then ends both. The client reports that end, whatever its cause.
fn carry(from: impl Read, mut to: impl Write, ends: &(TcpStream, UnixStream)) {
    let _ = io::copy(&mut BufReader::with_capacity(BUFFER_BYTES, from), &mut to);
    let _ = ends.0.shutdown(Shutdown::Both);
    let _ = ends.1.shutdown(Shutdown::Both);
}

pub struct Route {
    pub tunnel: Arc<dyn Tunnel>,
    /// Why the tunnel forwards ports, and what follows from that. `None` if it uses the relay.
    pub detour: Option<String>,
}

/// Reaches the secondary through its relay. GlusterFS and earlier releases have none, and need forwarded ports.
pub fn open(login: &Arc<Login>, session: &Session) -> anyhow::Result<Route> {
    let gateway = &login.gateway;
    let volume = &session.secondary.volume;
    let mut control = login.connect_relay()?;
    let detour = match ask(&mut control, &Request::Volfile).map(|reply| reply.outcome) {
        Ok(Ok(_)) => {
            let tunnel = RelayTunnel { login: Arc::clone(login), control: Mutex::new(control) };
            return Ok(Route { tunnel: Arc::new(tunnel), detour: None });
        }
        Ok(Err(refusal)) => {
            format!("The relay on {gateway} refuses: {refusal}. {}", keys::admission(session))
        }
        Err(_) => format!(
            "No relay for {volume} answers at {gateway}:{}. Without one, a secondary that uses TLS must trust \
             this server's certificate",
            socket_path(volume).display()
        ),
    };
    match ForwardingTunnel::connect(Forwarder(Arc::clone(login)), gateway, volume) {
        Ok(tunnel) => Ok(Route { tunnel: Arc::new(tunnel), detour: Some(detour) }),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Err(error.into()),
        Err(_) if login.has_forwarding_failed() => Err(anyhow!(
            "sshd on {gateway} does not connect to port 24007: glusterd is down there, AllowTcpForwarding is off, \
             or the key is confined to other volumes until 'create push-pem' adds {volume}. {detour}"
        )),
        Err(error) => Err(anyhow!("{error}. {detour}")),
    }
}
