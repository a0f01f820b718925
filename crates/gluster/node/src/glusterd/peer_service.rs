//! The serving side of the peer protocol, apart from its transport.

use std::net::SocketAddr;
use std::sync::Arc;

use gluster_format::Malformed;
use tls::ChannelBinding;
use uuid::Uuid;

use super::consensus::Consensus;
use super::membership::Membership;
use super::peer_admin::PeerAdmin;
use super::peer_client::PeerClient;
use super::peer_requests::PeerRequests;
use super::peers::{self, Secret, SessionAuth, random};
use super::pool_secret::PoolSecret;

/// Why glusterd closes a connection on which it received a call of its server-to-server protocol. The message
/// is worded to follow the remote address in a log line.
#[derive(Debug, thiserror::Error)]
pub enum PeerCallError {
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

/// The other end of a connection.
pub trait Caller {
    /// `None` on the Unix socket.
    fn address(&self) -> Option<SocketAddr>;

    /// `None` without STARTTLS.
    fn binding(&self) -> Result<Option<ChannelBinding>, PeerCallError>;

    /// Whether the caller is on this server, and is not root.
    fn is_unprivileged_user(&self) -> bool;

    /// Records that the caller knows the pool's secret.
    fn identify(&self);
}

/// What a connection's HELLO has established: the key of its later calls, the secret that this stems from, and the
/// UUID that the caller claims.
#[derive(Default)]
pub struct PeerSession(Option<(SessionAuth, Secret, Option<Uuid>)>);

/// Authenticates the calls of other servers, and passes each to the job that executes it.
pub struct PeerService {
    pub(super) consensus: Arc<Consensus>,
    pub(super) secret: Arc<PoolSecret>,
    pub(super) client: Arc<PeerClient>,
    pub(super) membership: Arc<Membership>,
    pub(super) peer_requests: Arc<PeerRequests>,
    pub(super) peer_admin: Arc<PeerAdmin>,
}

impl PeerService {
    /// Returns the parts of the reply, or `None` if there is no such procedure.
    ///
    /// # Errors
    /// If the connection must be closed.
    pub fn serve(
        &self,
        session: &mut PeerSession,
        caller: &dyn Caller,
        procedure: u32,
        parts: &[Vec<u8>],
    ) -> Result<Option<Vec<Vec<u8>>>, PeerCallError> {
        Ok(Some(match (procedure, parts) {
            (peers::HELLO, [id, nonce]) => {
                let own = random();
                let secret = self.secret.current();
                let auth = SessionAuth::new(&secret, nonce, &own, caller.binding()?);
                let proof = auth.proof();
                session.0 = Some((auth, secret, Uuid::from_slice(id).ok()));
                vec![own.to_vec(), proof]
            }
            (peers::JOIN, _) if caller.is_unprivileged_user() => {
                return Err(PeerCallError::UnprivilegedInvitation);
            }
            (peers::JOIN, [invitation]) => {
                let invitation = serde_json::from_slice(invitation)?;
                let from = caller.address().map(|address| address.ip());
                vec![serde_json::to_vec(&self.membership.handle_invitation(&invitation, from))?]
            }
            (peers::REJOIN, [request]) => {
                let request = serde_json::from_slice(request)?;
                let from = caller.address().ok_or(PeerCallError::RejoinOverUnixSocket)?;
                vec![serde_json::to_vec(&self.peer_admin.handle_rejoin_request(request, from))?]
            }
            (peers::RAFT | peers::REQUEST, [tag, body]) => {
                let (auth, secret, claimed_id) = session.0.as_mut().ok_or(PeerCallError::NoHello)?;
                // A connection can outlast this server's membership in the caller's pool.
                if !auth.verify_call(procedure, body, tag) || *secret != self.secret.current() {
                    return Err(PeerCallError::WrongSecret);
                }
                caller.identify();
                if let (Some(id), Some(address)) = (claimed_id.take(), caller.address()) {
                    self.client.record_address(id, address.ip().to_canonical());
                }
                let answer = if procedure == peers::RAFT {
                    let received = self.secret.while_current(secret, || self.consensus.receive(body));
                    received.ok_or(PeerCallError::WrongSecret)??;
                    Vec::new()
                } else {
                    let request = serde_json::from_slice(body)?;
                    serde_json::to_vec(&self.peer_requests.handle(request))?
                };
                vec![auth.sign_reply(&answer), answer]
            }
            _ => return Ok(None),
        }))
    }
}
