//! The serving side of the peer protocol.

use std::sync::PoisonError;

use gluster_format::Malformed;
use gluster_format::rpc::AcceptError;
use gluster_format::xdr::Reader;
use uuid::Uuid;

use super::{ManagementService, Session, is_local, is_local_root};
use crate::glusterd::consensus::raft_id;
use crate::glusterd::peers::{self, SessionMac, random, read_parts, write_parts};
use gluster_rpc::{Connection, Outcome};

/// Why glusterd closes a connection on which it received a call of its server-to-server protocol. The message
/// is worded to follow the remote address in a log line.
#[derive(Debug, thiserror::Error)]
pub(super) enum PeerCallError {
    #[error(transparent)]
    Xdr(#[from] Malformed),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error(transparent)]
    RaftMessage(#[from] protobuf::ProtobufError),
    #[error("is an unprivileged local user, and sent a pool invitation")]
    UnprivilegedInvitation,
    #[error("sent a request to rejoin over the Unix socket")]
    RejoinOverUnixSocket,
    #[error("sent a peer request before HELLO")]
    NoHello,
    #[error("does not know the pool's secret")]
    WrongSecret,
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
        let mut session_mac = connection.session().mac.lock().unwrap_or_else(PoisonError::into_inner);
        match (procedure, &parts[..]) {
            (peers::HELLO, [caller, nonce]) => {
                let own = random();
                let new = SessionMac::new(&self.0.secret(), nonce, &own);
                let proof = new.proof();
                *session_mac = Some(new);
                if let (Ok(id), Some(peer)) = (Uuid::from_slice(caller), connection.peer) {
                    self.0.address_book.record(raft_id(id), peer.ip().to_canonical());
                }
                reply(&[&own, &proof])
            }
            (peers::JOIN, _) if is_local(connection) && !is_local_root(connection) => {
                Err(PeerCallError::UnprivilegedInvitation)
            }
            (peers::JOIN, [invitation]) => {
                let invitation = serde_json::from_slice(invitation)?;
                let invitation_reply =
                    self.0.handle_invitation(&invitation, connection.peer.map(|peer| peer.ip()));
                reply(&[&serde_json::to_vec(&invitation_reply)?])
            }
            (peers::REJOIN, [rejoin_request]) => {
                let rejoin_request = serde_json::from_slice(rejoin_request)?;
                let rejoin_reply = self.0.handle_rejoin_request(
                    rejoin_request,
                    connection.peer.ok_or(PeerCallError::RejoinOverUnixSocket)?,
                );
                reply(&[&serde_json::to_vec(&rejoin_reply)?])
            }
            (peers::RAFT | peers::REQUEST, [mac, body]) => {
                let session_mac = session_mac.as_mut().ok_or(PeerCallError::NoHello)?;
                if !session_mac.verify_call(procedure, body, mac) {
                    return Err(PeerCallError::WrongSecret);
                }
                let answer = if procedure == peers::RAFT {
                    self.0.consensus().receive(body)?;
                    Vec::new()
                } else {
                    let request = serde_json::from_slice(body)?;
                    serde_json::to_vec(&self.0.handle_peer_request(request))?
                };
                reply(&[&session_mac.sign_reply(&answer), &answer])
            }
            _ => Ok(Outcome::Rejected(AcceptError::Procedure)),
        }
    }
}
