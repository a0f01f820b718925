//! Identifies lock owners and the calls that wait for locks.

/// Identifies one client connection. Numbers are never reused.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct ClientId(pub u64);

/// A lock owner: a connection together with the `lk_owner` that its client chose.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Owner {
    pub client: ClientId,
    /// The opaque `lk_owner` bytes.
    pub name: Vec<u8>,
}

/// The RPC reply to a client's blocking lock request, held back until the request no longer has to wait.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct PendingReply {
    pub client: ClientId,
    /// The RPC transaction id of the call.
    pub xid: u32,
    /// The RPC reply to the blocked lock request, already encoded for sending.
    pub reply: Vec<u8>,
}
