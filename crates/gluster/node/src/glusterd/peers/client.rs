//! The client side of the peer protocol.

use std::io;
use std::ops::Range;

use gluster_format::xdr::{Bytes, Reader, Xdr};
use gluster_rpc::client::protocol_error;
use serde::Serialize;
use serde::de::DeserializeOwned;
use uuid::Uuid;

use super::auth::random;
use super::channel::{Channel, Route};
use super::{
    HELLO, Invitation, InvitationReply, JOIN, PeerReply, PeerRequest, REJOIN, REQUEST, RejoinReply,
    RejoinRequest, Secret, SessionAuth,
};
use crate::glusterd::consensus::LogCopy;

const PARTS_MAX: usize = 8;

/// The source ports that only root can bind, excluding those of well-known services.
pub const PRIVILEGED_PORTS: Range<u16> = 665..1024;

/// A larger call is not the first on its connection, because a server takes few of them from unidentified callers.
const FIRST_CALL_BYTES_MAX: usize = 8 << 10;

/// How many connections one call may need while the other server's TLS files are being replaced.
const ATTEMPTS: usize = 4;

/// An authenticated connection to another server of the pool. It carries one call at a time, and reconnects when
/// either server's TLS files change.
pub struct PeerConnection {
    route: Route,
    own: Uuid,
    secret: Secret,
    channel: Box<dyn Channel>,
    auth: SessionAuth,
    has_called: bool,
}

fn malformed_reply() -> io::Error {
    protocol_error("the peer's reply is malformed")
}

/// Whether the server has closed the connection, which is how it treats a request that it does not know.
pub fn is_closed(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset)
}

/// Repeats `attempt` while the server asks for a new connection.
fn until_executed<T>(attempt: impl FnMut(usize) -> io::Result<Option<T>>) -> io::Result<T> {
    let executed = (0..ATTEMPTS).map(attempt).find_map(Result::transpose);
    executed.unwrap_or_else(|| Err(io::Error::other("the peer's TLS files keep changing")))
}

/// Connects, exchanges nonces, and verifies that the other server knows the secret.
fn greet(route: &Route, own: Uuid, secret: &Secret) -> io::Result<(Box<dyn Channel>, SessionAuth)> {
    let mut channel = route.host.connect(route, 0)?;
    let nonce = random();
    let answer = channel.exchange(HELLO, &[own.as_bytes(), &nonce])?;
    let [other, proof] = &answer[..] else { return Err(malformed_reply()) };
    let auth = SessionAuth::new(secret, &nonce, other, channel.binding()?);
    if !auth.verify_proof(proof) {
        return Err(io::Error::new(
            io::ErrorKind::PermissionDenied,
            "the server does not know this pool's secret",
        ));
    }
    Ok((channel, auth))
}

/// Encodes byte strings as consecutive XDR opaques.
pub fn write_parts(parts: &[&[u8]], to: &mut Vec<u8>) {
    for part in parts {
        Bytes::from(*part).write(to);
    }
}

/// Decodes consecutive XDR opaques until the input ends. Each costs memory even if it is empty, so it stops
/// at a number that no call or reply has.
pub fn read_parts(mut from: Reader<'_>) -> Result<Vec<Vec<u8>>, gluster_format::Malformed> {
    let mut parts = Vec::new();
    while !from.rest().is_empty() && parts.len() < PARTS_MAX {
        parts.push(Bytes::read(&mut from)?.into_owned());
    }
    Ok(parts)
}

impl PeerConnection {
    /// # Errors
    /// If the server is unreachable or belongs to another pool.
    pub fn open(route: Route, own: Uuid, secret: &Secret) -> io::Result<Self> {
        let (channel, auth) = greet(&route, own, secret)?;
        Ok(Self { route, own, secret: secret.clone(), channel, auth, has_called: false })
    }

    pub fn is_encrypted(&self) -> bool {
        self.channel.is_encrypted()
    }

    /// # Errors
    /// `Unsupported` if the server closes the connection, as one of an obsolete release does.
    pub fn require_supported_release(&mut self) -> io::Result<()> {
        match self.request(&PeerRequest::IsAfterSecondRelease) {
            Err(error) if is_closed(&error) => Err(io::Error::new(
                io::ErrorKind::Unsupported,
                "it is stopping, or runs Lockstep 0.2.0 or earlier, which must be upgraded to 0.3.0 first",
            )),
            reply => reply.map(drop),
        }
    }

    /// # Errors
    /// As for [`Self::call`].
    pub fn request(&mut self, request: &PeerRequest) -> io::Result<PeerReply> {
        Ok(serde_json::from_slice(&self.call(REQUEST, &serde_json::to_vec(request)?)?)?)
    }

    /// Makes an authenticated call and verifies the reply.
    ///
    /// # Errors
    /// If no valid reply arrives. The connection is unusable afterwards.
    pub fn call(&mut self, procedure: u32, body: &[u8]) -> io::Result<Vec<u8>> {
        until_executed(|attempt| {
            if attempt > 0 || self.has_called && self.channel.is_outdated(self.route.node_tls) {
                (self.channel, self.auth) = greet(&self.route, self.own, &self.secret)?;
                self.has_called = false;
            }
            if !self.has_called && body.len() > FIRST_CALL_BYTES_MAX {
                self.call_once(REQUEST, &serde_json::to_vec(&PeerRequest::Ping)?)?;
            }
            self.call_once(procedure, body)
        })
    }

    fn call_once(&mut self, procedure: u32, body: &[u8]) -> io::Result<Option<Vec<u8>>> {
        self.has_called = true;
        let tag = self.auth.sign_call(procedure, body);
        match &mut self.channel.exchange(procedure, &[&tag, body])?[..] {
            // In the clear, a forged request to repeat the call would get it executed twice.
            [] if self.is_encrypted() => Ok(None),
            [tag, body] if self.auth.verify_reply(body, tag) => Ok(Some(std::mem::take(body))),
            [_, _] => Err(protocol_error("the peer's reply has an invalid MAC")),
            _ => Err(malformed_reply()),
        }
    }
}

/// Makes a call that needs no HELLO, on a connection of its own.
fn call_as_stranger<T: DeserializeOwned>(
    open: impl Fn() -> io::Result<Box<dyn Channel>>,
    procedure: u32,
    request: &impl Serialize,
) -> io::Result<T> {
    until_executed(|_| match &open()?.exchange(procedure, &[&serde_json::to_vec(request)?])?[..] {
        [] => Ok(None),
        [body] => Ok(Some(serde_json::from_slice(body)?)),
        _ => Err(malformed_reply()),
    })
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
    PeerConnection::open(route, own, secret)?.request(request)
}

/// A copy of another server's Raft log, if it answers and has one.
pub fn fetch_log(route: Route, own: Uuid, secret: &Secret) -> Option<LogCopy> {
    match send_request(route, own, secret, &PeerRequest::Log) {
        Ok(PeerReply::Log(copy)) => Some(copy),
        _ => None,
    }
}

/// Asks another server to join this server's trusted pool. The call is not authenticated.
///
/// # Errors
/// If no valid reply arrives.
pub fn send_invitation(route: Route, invitation: &Invitation) -> io::Result<InvitationReply> {
    call_as_stranger(|| route.host.connect(&route, 0), JOIN, invitation)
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
    let open = || {
        let mut attempts = PRIVILEGED_PORTS.map(|port| route.host.connect(&route, port));
        attempts.find(|attempt| !attempt.as_ref().is_err_and(is_taken)).ok_or(io::ErrorKind::AddrInUse)?
    };
    call_as_stranger(open, REJOIN, request)
}
