//! Carries the peer protocol over RPC, and negotiates its TLS.

use std::net::SocketAddr;
use std::sync::Arc;

use gluster_format::rpc::AcceptError;
use gluster_format::xdr::Reader;
use gluster_rpc::{Connection, Outcome};
use tls::{ChannelBinding, Mode, NodeTls};

use super::{ManagementService, Session, is_local, is_local_root};
use crate::glusterd::peer_service::{Caller, PeerCallError};
use crate::glusterd::peers::{self, read_parts, write_parts};

fn start_tls(connection: &Connection<Session>) -> Outcome {
    let context = NodeTls::system().context();
    if let Ok(context) = &context {
        let _ = connection.session().context.set(Arc::clone(context));
    }
    Outcome::StartTls(context)
}

fn reply(parts: &[Vec<u8>]) -> Outcome {
    let parts: Vec<&[u8]> = parts.iter().map(Vec::as_slice).collect();
    let mut bytes = Vec::new();
    write_parts(&parts, &mut bytes);
    Outcome::Reply(bytes, Vec::new())
}

impl Caller for Connection<Session> {
    fn address(&self) -> Option<SocketAddr> {
        self.peer
    }

    fn binding(&self) -> Result<Option<ChannelBinding>, PeerCallError> {
        let context = self.session().context.get();
        context.map(|_| self.channel_binding().ok_or(PeerCallError::OldTls)).transpose()
    }

    fn is_unprivileged_user(&self) -> bool {
        is_local(self) && !is_local_root(self)
    }

    fn identify(&self) {
        Connection::identify(self);
    }
}

impl ManagementService {
    /// Handles a call of the peer protocol. An error closes the connection.
    pub(super) fn serve_peer(
        &self,
        connection: &Connection<Session>,
        procedure: u32,
        from: Reader<'_>,
    ) -> Result<Outcome, PeerCallError> {
        let parts = read_parts(from)?;
        let mut session = connection.session().peer.lock();
        let mode = NodeTls::system().mode();
        if connection.is_in_clear() && mode != Mode::Off && procedure == peers::STARTTLS && parts.is_empty() {
            return Ok(start_tls(connection));
        }
        if connection.is_in_clear() && mode == Mode::Required {
            return Ok(Outcome::NeedsTls);
        }
        let context = connection.session().context.get();
        if procedure != peers::HELLO
            && context.is_some_and(|context| peers::is_superseded(NodeTls::system(), context))
        {
            return Ok(reply(&[]));
        }
        let results = self.peers.serve(&mut session, connection, procedure, &parts)?;
        Ok(results.map_or(Outcome::Rejected(AcceptError::Procedure), |parts| reply(&parts)))
    }
}
