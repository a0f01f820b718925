//! Calls to another server.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream};
use std::ops::Range;
use std::time::Duration;

use gluster_format::xdr::{Bytes, Reader, Xdr};
use socket2::{Domain, Socket, Type};
use uuid::Uuid;

use super::seal::random;
use super::{
    APPLY, ASK, Admission, Application, HELLO, Invitation, JOIN, PROGRAM, Question, Reply, Seal, Secret,
    Welcome,
};
use gluster_rpc::caller::{self, broken};

/// For a server that is there to take a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// For it to answer: it may have to make folders or start processes.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);

/// Source ports that only root can use, without those of well-known services.
pub const PRIVILEGED_PORTS: Range<u16> = 665..1024;

/// How another server is reached.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Route {
    /// Where it listens.
    pub to: SocketAddr,
    /// The address that this server was told to listen at, if it was: it calls from there, too, since it is known by that.
    pub from: Option<IpAddr>,
}

/// A connection to another server of the pool. One call at a time.
pub struct Link {
    stream: TcpStream,
    seal: Seal,
    xid: u32,
}

fn connect(route: Route) -> io::Result<TcpStream> {
    connect_from(route, 0)
}

/// From this port; 0 for any.
fn connect_from(route: Route, port: u16) -> io::Result<TcpStream> {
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
    stream.set_read_timeout(Some(ANSWER_TIMEOUT))?;
    stream.set_write_timeout(Some(ANSWER_TIMEOUT))?;
    Ok(stream)
}

/// Calls a procedure with these parts and returns those of the answer.
fn exchange(stream: &mut TcpStream, xid: u32, procedure: u32, parts: &[&[u8]]) -> io::Result<Vec<Vec<u8>>> {
    let (program, version) = PROGRAM;
    let mut arguments = Vec::new();
    write_parts(parts, &mut arguments);
    let answer = caller::call(stream, xid, (program, version, procedure), &arguments)?;
    read_parts(Reader::new(&answer)).map_err(broken)
}

/// Byte strings one after the other.
pub fn write_parts(parts: &[&[u8]], to: &mut Vec<u8>) {
    for part in parts {
        Bytes::from(*part).write(to);
    }
}

/// The other way round.
pub fn read_parts(mut from: Reader<'_>) -> Result<Vec<Vec<u8>>, gluster_format::Malformed> {
    let mut parts = Vec::new();
    while !from.rest().is_empty() {
        parts.push(Bytes::read(&mut from)?.into_owned());
    }
    Ok(parts)
}

impl Link {
    /// Connects and greets.
    ///
    /// # Errors
    /// If nobody answers there, or not one of this pool.
    pub fn open(route: Route, own: Uuid, secret: &Secret) -> io::Result<Self> {
        let mut stream = connect(route)?;
        let nonce = random();
        let answer = exchange(&mut stream, 1, HELLO, &[own.as_bytes(), &nonce])?;
        let [other, proof] = &answer[..] else { return Err(broken("an answer of another form")) };
        let seal = Seal::new(secret, &nonce, other);
        if !seal.is_proof(proof) {
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, "it is not of this pool"));
        }
        Ok(Self { stream, seal, xid: 1 })
    }

    /// Calls a procedure that is for the pool's servers only.
    ///
    /// # Errors
    /// If there is no answer. The connection is of no more use then.
    pub fn call(&mut self, procedure: u32, body: &[u8]) -> io::Result<Vec<u8>> {
        self.xid = self.xid.wrapping_add(1);
        let seal = self.seal.seal_call(procedure, body);
        let mut answer = exchange(&mut self.stream, self.xid, procedure, &[&seal, body])?;
        let (Some(body), Some(seal), true) = (answer.pop(), answer.pop(), answer.is_empty()) else {
            return Err(broken("an answer of another form"));
        };
        if !self.seal.takes_answer(&body, &seal) {
            return Err(broken("the answer is not of the one that was asked"));
        }
        Ok(body)
    }
}

/// Asks another server of the pool something.
///
/// # Errors
/// If there is no answer.
pub fn ask(route: Route, own: Uuid, secret: &Secret, question: &Question) -> io::Result<Reply> {
    let mut link = Link::open(route, own, secret)?;
    let answer = link.call(ASK, &serde_json::to_vec(question)?)?;
    Ok(serde_json::from_slice(&answer)?)
}

/// Asks a server that is not of the pool to join it.
///
/// # Errors
/// If there is no answer.
pub fn join(route: Route, invitation: &Invitation) -> io::Result<Welcome> {
    let mut stream = connect(route)?;
    let answer = exchange(&mut stream, 1, JOIN, &[&serde_json::to_vec(invitation)?])?;
    let [body] = &answer[..] else { return Err(broken("an answer of another form")) };
    Ok(serde_json::from_slice(body)?)
}

/// Asks a server of a pool to take this one back.
///
/// # Errors
/// If there is no answer, or no privileged port is free.
pub fn apply(route: Route, application: &Application) -> io::Result<Admission> {
    let is_taken = |error: &io::Error| {
        matches!(error.kind(), io::ErrorKind::AddrInUse | io::ErrorKind::AddrNotAvailable)
    };
    let mut attempts = PRIVILEGED_PORTS.map(|port| connect_from(route, port));
    let mut stream =
        attempts.find(|attempt| !attempt.as_ref().is_err_and(is_taken)).ok_or(io::ErrorKind::AddrInUse)??;
    let answer = exchange(&mut stream, 1, APPLY, &[&serde_json::to_vec(application)?])?;
    let [body] = &answer[..] else { return Err(broken("an answer of another form")) };
    Ok(serde_json::from_slice(body)?)
}
