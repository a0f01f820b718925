//! The client side of the peer protocol.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use gluster_format::xdr::{Bytes, Reader, Xdr};
use socket2::{Domain, Socket, Type};
use tls::{Context, Stream};
use uuid::Uuid;

use super::auth::random;
use super::{
    HELLO, Invitation, InvitationReply, JOIN, PROGRAM, PeerReply, PeerRequest, REJOIN, REQUEST, RejoinReply,
    RejoinRequest, Secret, SessionMac,
};
use gluster_rpc::TlsConfig;
use gluster_rpc::client::{self, protocol_error};

/// How long a reachable server may take to accept a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// How long a server may take to reply. It may have to create directories or start processes.
const REPLY_TIMEOUT: Duration = Duration::from_secs(30);

/// The source ports that only root can bind, excluding those of well-known services.
pub const PRIVILEGED_PORTS: Range<u16> = 665..1024;

/// The two ends of a connection to another server.
#[derive(Debug)]
pub struct Route {
    /// The other server's address and management port.
    pub to: SocketAddr,
    /// This server's bind address, if configured. Peers know the server by that address, so it is also the
    /// source address.
    pub from: Option<IpAddr>,
    /// `None` for clear text.
    pub tls: Option<Arc<TlsConfig>>,
}

/// An authenticated connection to another server of the pool. It carries one call at a time.
pub struct PeerConnection {
    stream: Stream,
    mac: SessionMac,
    xid: u32,
}

fn connect(route: Route) -> io::Result<Stream> {
    connect_from(&route, 0)
}

/// Connects from the source port `port`, or from any port if it is 0.
fn connect_from(route: &Route, port: u16) -> io::Result<Stream> {
    let context: Option<Arc<Context>> = route.tls.as_deref().map(TlsConfig::context).transpose()?;
    let socket = Socket::new(Domain::for_address(route.to), Type::STREAM, None)?;
    let own: Option<IpAddr> = route.from.filter(|own| own.is_ipv4() == route.to.is_ipv4());
    if own.is_some() || port != 0 {
        let any: IpAddr =
            if route.to.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
        socket.bind(&SocketAddr::new(own.unwrap_or(any), port).into())?;
    }
    socket.connect_timeout(&route.to.into(), CONNECT_TIMEOUT)?;
    let stream = TcpStream::from(socket);
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(REPLY_TIMEOUT))?;
    stream.set_write_timeout(Some(REPLY_TIMEOUT))?;
    Stream::new(stream, context.as_ref())
}

/// Makes one call, whose arguments and results are sequences of byte strings.
fn exchange(stream: &mut Stream, xid: u32, procedure: u32, parts: &[&[u8]]) -> io::Result<Vec<Vec<u8>>> {
    let (program, version) = PROGRAM;
    let mut arguments = Vec::new();
    write_parts(parts, &mut arguments);
    let answer = client::call(stream, xid, (program, version, procedure), &arguments)?;
    read_parts(Reader::new(&answer)).map_err(protocol_error)
}

/// Encodes byte strings as consecutive XDR opaques.
pub fn write_parts(parts: &[&[u8]], to: &mut Vec<u8>) {
    for part in parts {
        Bytes::from(*part).write(to);
    }
}

/// Decodes consecutive XDR opaques until the input ends.
pub fn read_parts(mut from: Reader<'_>) -> Result<Vec<Vec<u8>>, gluster_format::Malformed> {
    let mut parts = Vec::new();
    while !from.rest().is_empty() {
        parts.push(Bytes::read(&mut from)?.into_owned());
    }
    Ok(parts)
}

impl PeerConnection {
    /// Connects, exchanges nonces, and verifies that the other server knows the secret.
    ///
    /// # Errors
    /// If the server is unreachable or belongs to another pool.
    pub fn open(route: Route, own: Uuid, secret: &Secret) -> io::Result<Self> {
        let mut stream = connect(route)?;
        let nonce = random();
        let answer = exchange(&mut stream, 1, HELLO, &[own.as_bytes(), &nonce])?;
        let [other, proof] = &answer[..] else { return Err(protocol_error("the peer's reply is malformed")) };
        let mac = SessionMac::new(secret, &nonce, other);
        if !mac.verify_proof(proof) {
            return Err(io::Error::new(
                io::ErrorKind::PermissionDenied,
                "the server does not know this pool's secret",
            ));
        }
        Ok(Self { stream, mac, xid: 1 })
    }

    /// Makes an authenticated call and verifies the reply.
    ///
    /// # Errors
    /// If no valid reply arrives. The connection is unusable afterwards.
    pub fn call(&mut self, procedure: u32, body: &[u8]) -> io::Result<Vec<u8>> {
        self.xid = self.xid.wrapping_add(1);
        let seal = self.mac.sign_call(procedure, body);
        let mut answer = exchange(&mut self.stream, self.xid, procedure, &[&seal, body])?;
        let (Some(body), Some(seal), true) = (answer.pop(), answer.pop(), answer.is_empty()) else {
            return Err(protocol_error("the peer's reply is malformed"));
        };
        if !self.mac.verify_reply(&body, &seal) {
            return Err(protocol_error("the peer's reply has an invalid MAC"));
        }
        Ok(body)
    }
}

/// Sends a request to another server of the pool on a new connection.
///
/// # Errors
/// If no valid reply arrives.
pub fn send_request(
    route: Route,
    own: Uuid,
    secret: &Secret,
    request: &PeerRequest,
) -> io::Result<PeerReply> {
    let mut connection = PeerConnection::open(route, own, secret)?;
    let answer = connection.call(REQUEST, &serde_json::to_vec(request)?)?;
    Ok(serde_json::from_slice(&answer)?)
}

/// Asks another server to join this server's trusted pool. The call is not authenticated.
///
/// # Errors
/// If no valid reply arrives.
pub fn send_invitation(route: Route, invitation: &Invitation) -> io::Result<InvitationReply> {
    let mut stream = connect(route)?;
    let answer = exchange(&mut stream, 1, JOIN, &[&serde_json::to_vec(invitation)?])?;
    let [body] = &answer[..] else { return Err(protocol_error("the peer's reply is malformed")) };
    Ok(serde_json::from_slice(body)?)
}

/// Asks a server of a pool to invite this one again. Connects from a privileged port, to show that the caller
/// is root.
///
/// # Errors
/// If no valid reply arrives, or no privileged port is free.
pub fn send_rejoin_request(route: Route, request: &RejoinRequest) -> io::Result<RejoinReply> {
    let is_taken = |error: &io::Error| {
        matches!(error.kind(), io::ErrorKind::AddrInUse | io::ErrorKind::AddrNotAvailable)
    };
    let mut attempts = PRIVILEGED_PORTS.map(|port| connect_from(&route, port));
    let mut stream =
        attempts.find(|attempt| !attempt.as_ref().is_err_and(is_taken)).ok_or(io::ErrorKind::AddrInUse)??;
    let answer = exchange(&mut stream, 1, REJOIN, &[&serde_json::to_vec(request)?])?;
    let [body] = &answer[..] else { return Err(protocol_error("the peer's reply is malformed")) };
    Ok(serde_json::from_slice(body)?)
}
