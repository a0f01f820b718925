//! Connections to a volume at another site.

use std::io::{self, ErrorKind};
use std::net::TcpStream;
use std::time::Duration;

use gluster_format::volfile::Volume as Translator;
use gluster_rpc::TlsConfig;
use parking_lot::Mutex;
use tls::Stream;

pub use crate::connections::connect_brick;
use crate::management::{PORT, Server as Glusterd};
use crate::portmap;
use crate::tcp::prepare;

/// A connection through a tunnel carries a call at least this often. TCP's keepalive ends at the tunnel's far end, so
/// nothing else tells the other site that the client is alive.
pub const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(4);

/// Reaches one volume of another site, as if from one of its servers.
pub trait Tunnel: Send + Sync {
    /// Fetches the volume's current volfile.
    ///
    /// # Errors
    /// If the connection is lost, or the volume is gone.
    fn volfile(&self) -> io::Result<String>;

    /// Opens a connection to the brick of a `protocol/client` translator, ready for SETVOLUME.
    ///
    /// # Errors
    /// If the brick cannot be reached.
    fn connect_brick(&self, brick: &Translator) -> io::Result<Stream>;
}

/// Forwards TCP connections from a server of another site.
pub trait PortForwarder: Send + Sync {
    /// Opens a socket that leads to `port` of `host`. A failure may show only when the socket is used.
    ///
    /// # Errors
    /// If the forwarding cannot be started.
    fn forward(&self, host: &str, port: u16) -> io::Result<TcpStream>;
}

/// A tunnel that needs nothing at the other site but forwarded ports. TLS then ends on this host, with this
/// host's certificate.
pub struct ForwardingTunnel<F> {
    forwarder: F,
    volume: String,
    glusterd: Mutex<Glusterd>,
}

impl<F: PortForwarder> ForwardingTunnel<F> {
    /// Connects to the `glusterd` of `gateway`, the server that forwards.
    ///
    /// # Errors
    /// If the forwarding fails, or there is no such volume.
    pub fn connect(forwarder: F, gateway: &str, volume: &str) -> io::Result<Self> {
        let open = |stream: Stream| -> io::Result<Glusterd> {
            let mut glusterd = Glusterd::on(stream, gateway);
            glusterd.volfile(volume)?;
            Ok(glusterd)
        };
        // A `glusterd` with a bind address does not listen on the loopback interface.
        let glusterd = match ask_glusterd(&forwarder, "localhost", open) {
            Err(why) if is_closed(&why) => ask_glusterd(&forwarder, gateway, open)?,
            answer => answer?,
        };
        Ok(Self { forwarder, volume: volume.to_owned(), glusterd: Mutex::new(glusterd) })
    }
}

impl<F: PortForwarder> Tunnel for ForwardingTunnel<F> {
    fn volfile(&self) -> io::Result<String> {
        self.glusterd.lock().volfile(&self.volume)
    }

    fn connect_brick(&self, brick: &Translator) -> io::Result<Stream> {
        let host = brick.get("remote-host").unwrap_or_default();
        let path = brick.get("remote-subvolume").unwrap_or_default();
        let port = match brick.get("remote-port").and_then(|port| port.parse().ok()) {
            Some(port) => port,
            None => ask_glusterd(&self.forwarder, host, |stream| portmap::query(stream, host, path))?,
        };
        connect(&self.forwarder, host, port, TlsConfig::if_enabled(&brick.options).as_ref())
    }
}

fn connect(
    forwarder: &impl PortForwarder,
    host: &str,
    port: u16,
    tls: Option<&TlsConfig>,
) -> io::Result<Stream> {
    let context = tls.map(TlsConfig::context).transpose()?;
    prepare(forwarder.forward(host, port)?, context.as_ref())
}

/// Whether the other end has hung up on a call, as a server does that requires TLS.
fn is_closed(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::UnexpectedEof
            | ErrorKind::ConnectionReset
            | ErrorKind::BrokenPipe
            | ErrorKind::InvalidData
    )
}

/// Runs `call` on a new connection to a `glusterd` of another site, whose use of TLS need not be this host's.
fn ask_glusterd<T>(
    forwarder: &impl PortForwarder,
    host: &str,
    call: impl Fn(Stream) -> io::Result<T>,
) -> io::Result<T> {
    match connect(forwarder, host, PORT, None).and_then(&call) {
        Err(why) if is_closed(&why) => {}
        answer => return answer,
    }
    let stream = connect(forwarder, host, PORT, Some(&TlsConfig::default())).map_err(|why| {
        let message = format!("glusterd on {host} is down, or requires TLS, which fails: {why}");
        io::Error::new(ErrorKind::ConnectionReset, message)
    })?;
    call(stream)
}
