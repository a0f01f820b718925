//! The serving side of the peer protocol.

use std::sync::Arc;

use gluster_format::Malformed;
use gluster_format::rpc::AcceptError;
use gluster_format::xdr::Reader;
use gluster_rpc::{Connection, Outcome};
use tls::{ChannelBinding, Mode, NodeTls};
use uuid::Uuid;

use super::{ManagementService, Session, is_local, is_local_root};
use crate::glusterd::peers::{self, SessionAuth, random, read_parts, write_parts};

/// Why glusterd closes a connection on which it received a call of its server-to-server protocol. The message
/// is worded to follow the remote address in a log line.
#[derive(Debug, thiserror::Error)]
pub(super) enum PeerCallError {
    #[error(transparent)]
    Xdr(#[from] Malformed),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error(transparent)]
    RaftMessage(#[from] prost::DecodeError),
    #[error("is an unprivileged local user, and sent a pool invitation")]
    UnprivilegedInvitation,
    #[error("sent a request to rejoin over the Unix socket")]
    RejoinOverUnixSocket,
    #[error("sent a peer request before HELLO")]
    NoHello,
    #[error("does not know the pool's secret")]
    WrongSecret,
    #[error("uses TLS 1.2, but peer calls need TLS 1.3")]
    OldTls,
}

fn start_tls(connection: &Connection<Session>) -> Outcome {
    let context = NodeTls::system().context();
    if let Ok(context) = &context {
        let _ = connection.session().context.set(Arc::clone(context));
    }
    Outcome::StartTls(context)
}

/// `None` without STARTTLS.
fn binding(connection: &Connection<Session>) -> Result<Option<ChannelBinding>, PeerCallError> {
    let context = connection.session().context.get();
    context.map(|_| connection.channel_binding().ok_or(PeerCallError::OldTls)).transpose()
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
        let reply = |parts: &[&[u8]]| {
            let mut bytes = Vec::new();
            write_parts(parts, &mut bytes);
            Ok(Outcome::Reply(bytes, Vec::new()))
        };
        let mut peer = connection.session().peer.lock();
        let mode = NodeTls::system().mode();
        match (procedure, &parts[..]) {
            (peers::STARTTLS, []) if connection.is_in_clear() && mode != Mode::Off => {
                Ok(start_tls(connection))
            }
            _ if connection.is_in_clear() && mode == Mode::Required => Ok(Outcome::NeedsTls),
            (peers::HELLO, [caller, nonce]) => {
                let own = random();
                let auth = SessionAuth::new(&self.secret.current(), nonce, &own, binding(connection)?);
                let proof = auth.proof();
                *peer = Some((auth, Uuid::from_slice(caller).ok()));
                reply(&[&own, &proof])
            }
            _ if connection
                .session()
                .context
                .get()
                .is_some_and(|context| peers::is_superseded(NodeTls::system(), context)) =>
            {
                reply(&[])
            }
            (peers::JOIN, _) if is_local(connection) && !is_local_root(connection) => {
                Err(PeerCallError::UnprivilegedInvitation)
            }
            (peers::JOIN, [invitation]) => {
                let invitation = serde_json::from_slice(invitation)?;
                let invitation_reply =
                    self.membership.handle_invitation(&invitation, connection.peer.map(|peer| peer.ip()));
                reply(&[&serde_json::to_vec(&invitation_reply)?])
            }
            (peers::REJOIN, [rejoin_request]) => {
                let rejoin_request = serde_json::from_slice(rejoin_request)?;
                let rejoin_reply = self.peer_admin.handle_rejoin_request(
                    rejoin_request,
                    connection.peer.ok_or(PeerCallError::RejoinOverUnixSocket)?,
                );
                reply(&[&serde_json::to_vec(&rejoin_reply)?])
            }
            (peers::RAFT | peers::REQUEST, [tag, body]) => {
                let (auth, caller): &mut (SessionAuth, Option<Uuid>) =
                    peer.as_mut().ok_or(PeerCallError::NoHello)?;
                if !auth.verify_call(procedure, body, tag) {
                    return Err(PeerCallError::WrongSecret);
                }
                connection.identify();
                if let (Some(id), Some(address)) = (caller.take(), connection.peer) {
                    self.client.record_address(id, address.ip().to_canonical());
                }
                let answer = if procedure == peers::RAFT {
                    self.consensus.receive(body)?;
                    Vec::new()
                } else {
                    let request = serde_json::from_slice(body)?;
                    serde_json::to_vec(&self.peer_requests.handle(request))?
                };
                reply(&[&auth.sign_reply(&answer), &answer])
            }
            _ => Ok(Outcome::Rejected(AcceptError::Procedure)),
        }
    }
}
