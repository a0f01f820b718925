//! The TLS handshake between cluster nodes, and the record of its failures.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::{IpAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use observe::{Subject, condition};
use threads::{Instant, Mutex, MutexGuard};
use tls::{Encryptor, Mode, NodeTls, Session, Stream};

use crate::host::{Socket, SocketIo};

/// How long a failure stays in the status, and out of the log, if no attempt follows it.
const FAILURE_LIFETIME: Duration = Duration::from_secs(30);

/// The server's first byte. In TLS 1.3 a client cannot otherwise tell that its certificate was accepted.
const ACCEPTED: [u8; 1] = [1];

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Side {
    Client,
    Server,
}

/// A connection to a node, with or without TLS.
pub struct Connection {
    pub socket: Arc<dyn Socket>,
    pub encryptor: Encryptor,
    pub reader: Box<dyn Read + Send>,
}

impl Connection {
    pub fn in_clear(socket: Arc<dyn Socket>) -> Self {
        Self { reader: Box::new(SocketIo(Arc::clone(&socket))), socket, encryptor: Encryptor::default() }
    }
}

/// Callers pass only the addresses of cluster nodes, which bounds the record.
pub struct PeerTls {
    node: &'static NodeTls,
    failures: Mutex<BTreeMap<IpAddr, (Instant, String)>>,
}

impl PeerTls {
    pub fn new(node: &'static NodeTls) -> Self {
        Self { node, failures: Mutex::default() }
    }

    pub fn mode(&self) -> Mode {
        self.node.mode()
    }

    fn failures(&self) -> MutexGuard<'_, BTreeMap<IpAddr, (Instant, String)>> {
        let mut failures = self.failures.lock();
        failures.retain(|_, (at, _)| at.elapsed() < FAILURE_LIFETIME);
        failures
    }

    /// Records why no link with `peer` is possible. Only the first failure of a series is logged.
    pub fn failed(&self, peer: IpAddr, why: &dyn std::fmt::Display) {
        if self.failures().insert(peer, (Instant::now(), why.to_string())).is_none() {
            tracing::error!(%peer, %why, "TLS with a cluster node failed; compare `lockstep tls status` on both nodes");
        }
    }

    /// The reason of a recent failure with `peer`.
    pub fn failure(&self, peer: &IpAddr) -> Option<String> {
        self.failures().get(peer).map(|(_, why)| why.clone())
    }

    /// Returns once both sides have accepted each other. The socket must have a read timeout.
    ///
    /// # Errors
    /// If the handshake fails.
    pub fn handshake(&self, socket: Arc<dyn Socket>, side: Side) -> io::Result<Connection> {
        let peer = socket.peer_address()?.ip().to_canonical();
        let result = self.try_handshake(socket.descriptor()?.try_clone_to_owned()?.into(), side);
        match &result {
            Ok(_) => _ = self.failures().remove(&peer),
            Err(why) if is_refusal(why) => self.failed(peer, why),
            Err(_) => {}
        }
        let (encryptor, reader) = result?.split()?;
        Ok(Connection { socket, encryptor, reader: Box::new(reader) })
    }

    fn try_handshake(&self, mut socket: TcpStream, side: Side) -> io::Result<Stream> {
        let context = self.node.context().inspect_err(|_| _ = socket.write(&Session::NOT_READY_ALERT))?;
        if side == Side::Client {
            let mut stream = Stream::new(socket, Some(&context))?;
            stream.read_exact(&mut [0; ACCEPTED.len()]).map(|()| stream)
        } else {
            let mut stream = Stream::accept(socket, &context)?;
            stream.write_all(&ACCEPTED).map(|()| stream)
        }
    }

    /// Adds to `subject` whether each of `links` is encrypted, and the recent failures. `name` names a peer.
    pub fn report(&self, subject: &mut Subject, links: &[(IpAddr, bool)], name: impl Fn(IpAddr) -> String) {
        self.node.report(subject, links.iter().map(|(peer, is_encrypted)| (name(*peer), *is_encrypted)));
        for (peer, (_, why)) in self.failures().iter() {
            let peer = name(*peer);
            subject.raise_for(&condition::TLS_FAILED, &peer, format!("with {peer}: {why}"));
        }
    }
}

/// Whether a handshake has failed because of either side's certificate.
pub fn is_refusal(why: &io::Error) -> bool {
    tls::Error::within(why).is_some_and(|why| !why.is_peer_without_tls())
}
