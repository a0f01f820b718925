//! Message channels between cluster nodes over TCP.
//!
//! Both ends first send a greeting of 16 bytes, which is random but for a prefix that offers TLS. If both offer it,
//! the TLS handshake follows. Otherwise the cluster key, if any, protects each message, as release 0.1.0 expects.

mod frames;
mod survey;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::{IpAddr, Shutdown, SocketAddr, TcpStream};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use observe::Subject;
use rustix::net::sockopt;
use tls::{Mode, NodeTls, Stream};

pub use self::frames::{ChannelReceiver, ChannelSender};
use crate::admission::{Admission, Ticket};
use crate::peer_tls::{PeerTls, Side};
use crate::wire::Codec;

const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
/// The timeout for the handshake and the first message, so that an idle caller cannot hold a thread.
const GREETING_TIMEOUT: Duration = Duration::from_secs(5);
const GREETING_BYTES: usize = 16;
const TLS_OFFER: &[u8] = b"LKTLS1";

/// The TCP keepalive interval, and the time without a response after which the connection is closed.
const KEEPALIVE: Duration = Duration::from_secs(1);
const SILENCE_MS_MAX: u32 = 3000;

const MODE_POLL_INTERVAL: Duration = Duration::from_millis(200);

pub struct Channel {
    pub to: ChannelSender,
    pub from: ChannelReceiver,
    /// This node's mode when it sent its greeting.
    mode: Mode,
}

/// A channel that stays open. It appears in the status until this is dropped.
pub struct Link {
    socket: TcpStream,
    peer: IpAddr,
    is_local: bool,
    uses_tls: bool,
    mode: Mode,
}

/// Opens and accepts this node's channels.
pub struct Channels {
    codec: Arc<Codec>,
    tls: PeerTls,
    admission: Arc<Admission>,
    links: Mutex<Vec<Weak<Link>>>,
    /// Whether the last trial connection to each member has used TLS.
    surveyed: Mutex<BTreeMap<IpAddr, bool>>,
}

impl Channels {
    pub fn new(codec: Arc<Codec>, tls: &'static NodeTls) -> Self {
        Self {
            codec,
            tls: PeerTls::new(tls),
            admission: Arc::default(),
            links: Mutex::default(),
            surveyed: Mutex::default(),
        }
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
        let channel: Channel = self.connect_without_linger(address)?;
        sockopt::set_socket_linger(channel.to.clone_stream()?, None)?;
        Ok(channel)
    }

    /// A refused or trial connection is reset, or it would hold one of the few privileged ports for a minute.
    fn connect_without_linger(&self, address: SocketAddr) -> io::Result<Channel> {
        let socket: TcpStream = if self.codec.has_key() {
            TcpStream::connect_timeout(&address, CONNECT_TIMEOUT)?
        } else {
            capabilities::connect_from_privileged_port(address, CONNECT_TIMEOUT)?
        };
        sockopt::set_socket_linger(&socket, Some(Duration::ZERO))?;
        self.handshake(socket, Side::Client, None)
    }

    /// Performs the handshake on an accepted connection.
    ///
    /// # Errors
    /// If the handshake fails, or if there is no key and the caller may be an unprivileged user.
    pub fn accept(&self, socket: TcpStream, ticket: Ticket) -> io::Result<Channel> {
        // The caller can make this node run any program as root.
        if !self.codec.has_key() && !capabilities::is_privileged_port(socket.peer_addr()?.port()) {
            return Err(io::Error::new(
                io::ErrorKind::PermissionDenied,
                "without a key, connections must come from a port below 1024",
            ));
        }
        self.handshake(socket, Side::Server, Some(ticket))
    }

    fn handshake(&self, mut socket: TcpStream, side: Side, ticket: Option<Ticket>) -> io::Result<Channel> {
        let (mode, peer): (Mode, IpAddr) = (self.tls.mode(), socket.peer_addr()?.ip().to_canonical());
        let [mut own, mut other]: [[u8; GREETING_BYTES]; 2] = Default::default();
        getrandom::fill(&mut own).expect("the kernel has random numbers");
        if mode != Mode::Off {
            own[..TLS_OFFER.len()].copy_from_slice(TLS_OFFER);
        }
        socket.set_nodelay(true)?;
        enable_keepalive(&socket)?;
        socket.set_write_timeout(Some(GREETING_TIMEOUT))?;
        socket.set_read_timeout(Some(GREETING_TIMEOUT))?;
        socket.write_all(&own)?;
        socket.read_exact(&mut other)?;
        let (stream, codec): (Stream, Arc<Codec>) = if mode != Mode::Off && other.starts_with(TLS_OFFER) {
            (self.tls.handshake(socket, side)?, Arc::new(self.codec.without_key()))
        } else if mode == Mode::Required {
            self.tls.failed(peer, &tls::Error::PeerInClear);
            return Err(tls::Error::PeerInClear.into());
        } else {
            (Stream::new(socket, None)?, Arc::clone(&self.codec))
        };
        let greetings: Vec<u8> = if side == Side::Client { [own, other] } else { [other, own] }.concat();
        let (to, from): (ChannelSender, ChannelReceiver) =
            frames::split(stream, &codec, &greetings, side, ticket)?;
        Ok(Channel { to, from, mode })
    }

    /// Registers a channel that its client opens again if it closes.
    ///
    /// # Errors
    /// If it has closed already, or no descriptor is left.
    pub fn register(&self, channel: &Channel) -> io::Result<Arc<Link>> {
        let socket: TcpStream = channel.to.clone_stream()?;
        let peer: IpAddr = socket.peer_addr()?.ip().to_canonical();
        let is_local: bool = peer == socket.local_addr()?.ip().to_canonical();
        let link: Arc<Link> =
            Arc::new(Link { socket, peer, is_local, uses_tls: channel.to.uses_tls(), mode: channel.mode });
        self.links.lock().unwrap_or_else(PoisonError::into_inner).push(Arc::downgrade(&link));
        Ok(link)
    }

    fn all_links(&self) -> Vec<Arc<Link>> {
        let mut links = self.links.lock().unwrap_or_else(PoisonError::into_inner);
        links.retain(|link| link.strong_count() > 0);
        links.iter().filter_map(Weak::upgrade).collect()
    }

    /// The registered channels to other nodes.
    fn links(&self) -> Vec<Arc<Link>> {
        self.all_links().into_iter().filter(|link| !link.is_local).collect()
    }

    /// Whether a registered channel leads to one of these addresses.
    pub fn is_linked(&self, addresses: &[SocketAddr]) -> bool {
        self.all_links().iter().any(|link| addresses.iter().any(|address| address.ip() == link.peer))
    }

    /// Makes a trial connection to one of a node's addresses.
    ///
    /// # Errors
    /// The last address with its failure.
    pub fn probe(&self, addresses: &[SocketAddr]) -> Result<(), String> {
        let mut failure: String = String::new();
        for address in addresses {
            match self.connect_without_linger(*address) {
                Ok(_) => return Ok(()),
                Err(why) => failure = format!("{address}: {why}"),
            }
        }
        Err(failure)
    }

    /// Closes the registered channels without TLS whenever this node's mode changes, so that they are negotiated again.
    pub fn follow_mode(&self, shutdown: &AtomicBool) {
        while !shutdown.load(Relaxed) {
            let mode: Mode = self.tls.mode();
            for link in self.links().iter().filter(|link| !link.uses_tls && link.mode != mode) {
                let _ = link.socket.shutdown(Shutdown::Both);
            }
            std::thread::sleep(MODE_POLL_INTERVAL);
        }
    }

    /// Adds the state of the channels to `subject`. `name` names a peer.
    pub fn report(&self, subject: &mut Subject, name: impl Fn(IpAddr) -> String) {
        let mut links: Vec<(IpAddr, bool)> =
            self.links().iter().map(|link| (link.peer, link.uses_tls)).collect();
        links.extend(self.surveyed.lock().unwrap_or_else(PoisonError::into_inner).clone());
        self.tls.report(subject, &links, name);
    }
}

/// Enables TCP keepalives, so that the connection closes when the peer is silent. Membership would not notice
/// this if only one of several network links has failed.
pub fn enable_keepalive(stream: &TcpStream) -> io::Result<()> {
    sockopt::set_socket_keepalive(stream, true)?;
    sockopt::set_tcp_keepidle(stream, KEEPALIVE)?;
    sockopt::set_tcp_keepintvl(stream, KEEPALIVE)?;
    Ok(sockopt::set_tcp_user_timeout(stream, SILENCE_MS_MAX)?)
}
