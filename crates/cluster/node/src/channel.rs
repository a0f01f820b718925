//! Message channels between cluster nodes over TCP.
//!
//! Both ends first send a greeting of 16 bytes, which is random but for a prefix that offers TLS. If both offer it,
//! the TLS handshake follows. Otherwise the cluster key, if any, protects each message.

mod frames;
#[cfg(test)]
mod tests;
mod tls_probe;

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Weak};
use std::time::Duration;

use observe::Subject;
use threads::Mutex;
use tls::{Mode, NodeTls};

pub use self::frames::{ChannelReceiver, ChannelSender};
use crate::admission::{Admission, Ticket};
use crate::host::{Network, Socket, SocketIo, Source};
use crate::peer_tls::{Connection, PeerTls, Side};
use crate::shutdown::Shutdown;
use crate::wire::Codec;

const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
/// The timeout for the handshake and the first message, so that an idle caller cannot hold a thread.
const GREETING_TIMEOUT: Duration = Duration::from_secs(5);
const GREETING_BYTES: usize = 16;
const TLS_OFFER: &[u8] = b"LKTLS1";

const MODE_POLL_INTERVAL: Duration = Duration::from_millis(200);

pub struct Channel {
    pub to: ChannelSender,
    pub from: ChannelReceiver,
    /// This node's mode when it sent its greeting.
    mode: Mode,
}

/// A channel that stays open. It appears in the status until this is dropped.
pub struct Link {
    socket: Arc<dyn Socket>,
    peer: IpAddr,

    uses_tls: bool,
    mode: Mode,
}

/// Opens and accepts this node's channels.
pub struct Channels {
    network: Arc<dyn Network>,
    codec: Arc<Codec>,
    tls: PeerTls,
    admission: Arc<Admission>,
    links: Mutex<Vec<Weak<Link>>>,
    /// Whether the last trial connection to each member has used TLS.
    probed: Mutex<BTreeMap<IpAddr, bool>>,
}

impl Channels {
    pub fn new(network: Arc<dyn Network>, codec: Arc<Codec>, tls: &'static NodeTls) -> Self {
        Self {
            network,
            codec,
            tls: PeerTls::new(tls),
            admission: Arc::default(),
            links: Mutex::default(),
            probed: Mutex::default(),
        }
    }

    pub fn codec(&self) -> &Arc<Codec> {
        &self.codec
    }

    /// The limit that all of this node's addresses share.
    pub fn admission(&self) -> &Arc<Admission> {
        &self.admission
    }

    /// Opens a channel to another node. Without a key, it connects from a privileged port.
    ///
    /// # Errors
    /// If the connection or the handshake fails or times out.
    pub fn connect(&self, address: SocketAddr) -> io::Result<Channel> {
        let channel = self.connect_without_linger(address)?;
        channel.to.socket().set_resetting(false)?;
        Ok(channel)
    }

    /// A refused or trial connection is reset, or it would hold one of the few privileged ports for a minute.
    fn connect_without_linger(&self, address: SocketAddr) -> io::Result<Channel> {
        let source = if self.codec.has_key() { Source::Any } else { Source::PrivilegedPort };
        let socket = self.network.connect(source, address, CONNECT_TIMEOUT)?;
        socket.set_resetting(true)?;
        self.handshake(socket, Side::Client, None)
    }

    /// Both ends of a channel within this daemon. It works whatever the firewall and the certificates do.
    ///
    /// # Errors
    /// If no descriptor is left.
    pub fn local(&self) -> io::Result<[Channel; 2]> {
        let codec = Arc::new(self.codec.without_key());
        let [client, server] = self.network.pair()?;
        Ok([(client, Side::Client), (server, Side::Server)].map(|(socket, side)| {
            let (to, from) = frames::split(Connection::in_clear(socket), &codec, &[], side, None);
            Channel { to, from, mode: Mode::Off }
        }))
    }

    /// Performs the handshake on an accepted connection.
    ///
    /// # Errors
    /// If the handshake fails, or if there is no key and the caller may be an unprivileged user.
    pub fn accept(&self, socket: Arc<dyn Socket>, ticket: Ticket) -> io::Result<Channel> {
        // The caller can make this node run any program as root.
        if !self.codec.has_key() && !capabilities::is_privileged_port(socket.peer_address()?.port()) {
            return Err(io::Error::new(
                io::ErrorKind::PermissionDenied,
                "without a key, connections must come from a port below 1024",
            ));
        }
        self.handshake(socket, Side::Server, Some(ticket))
    }

    fn handshake(&self, socket: Arc<dyn Socket>, side: Side, ticket: Option<Ticket>) -> io::Result<Channel> {
        let mode = self.tls.mode();
        let peer = socket.peer_address()?.ip().to_canonical();
        let [mut own, mut other]: [[u8; GREETING_BYTES]; 2] = Default::default();
        getrandom::fill(&mut own).expect("the kernel has random numbers");
        if mode != Mode::Off {
            own[..TLS_OFFER.len()].copy_from_slice(TLS_OFFER);
        }
        socket.set_write_timeout(Some(GREETING_TIMEOUT))?;
        socket.set_read_timeout(Some(GREETING_TIMEOUT))?;
        let mut greeter = SocketIo(Arc::clone(&socket));
        greeter.write_all(&own)?;
        greeter.read_exact(&mut other)?;
        let (connection, codec) = if mode != Mode::Off && other.starts_with(TLS_OFFER) {
            (self.tls.handshake(socket, side)?, Arc::new(self.codec.without_key()))
        } else if mode == Mode::Required {
            self.tls.failed(peer, &tls::Error::PeerInClear);
            return Err(tls::Error::PeerInClear.into());
        } else {
            (Connection::in_clear(socket), Arc::clone(&self.codec))
        };
        let greetings = if side == Side::Client { [own, other] } else { [other, own] }.concat();
        let (to, from) = frames::split(connection, &codec, &greetings, side, ticket);
        Ok(Channel { to, from, mode })
    }

    /// Registers a channel that its client opens again if it closes.
    ///
    /// # Errors
    /// If it has closed already.
    pub fn register(&self, channel: &Channel) -> io::Result<Arc<Link>> {
        let socket = Arc::clone(channel.to.socket());
        let peer = socket.peer_address()?.ip().to_canonical();

        let link = Arc::new(Link { socket, peer, uses_tls: channel.to.uses_tls(), mode: channel.mode });
        self.links.lock().push(Arc::downgrade(&link));
        Ok(link)
    }

    fn links(&self) -> Vec<Arc<Link>> {
        let mut links = self.links.lock();
        links.retain(|link| link.strong_count() > 0);
        links.iter().filter_map(Weak::upgrade).collect()
    }

    /// Whether a registered channel leads to one of these addresses.
    pub fn is_linked(&self, addresses: &[SocketAddr]) -> bool {
        self.links().iter().any(|link| addresses.iter().any(|address| address.ip() == link.peer))
    }

    /// Makes a trial connection to one of a node's addresses.
    ///
    /// # Errors
    /// The last address with its failure.
    pub fn probe(&self, addresses: &[SocketAddr]) -> Result<(), String> {
        let mut failure = String::new();
        for address in addresses {
            match self.connect_without_linger(*address) {
                Ok(_) => return Ok(()),
                Err(why) => failure = format!("{address}: {why}"),
            }
        }
        Err(failure)
    }

    /// Closes the registered channels without TLS whenever this node's mode changes, so that they are negotiated again.
    pub fn follow_mode(&self, shutdown: &Shutdown) {
        while !shutdown.is_set() {
            let mode = self.tls.mode();
            for link in self.links().iter().filter(|link| !link.uses_tls && link.mode != mode) {
                link.socket.shutdown();
            }
            threads::sleep(MODE_POLL_INTERVAL);
        }
    }

    /// Adds the state of the channels to `subject`. `name` names a peer.
    pub fn report(&self, subject: &mut Subject, name: impl Fn(IpAddr) -> String) {
        let mut links: Vec<(IpAddr, bool)> =
            self.links().iter().map(|link| (link.peer, link.uses_tls)).collect();
        links.extend(self.probed.lock().clone());
        self.tls.report(subject, &links, name);
    }
}
