//! Callbacks from the brick to its clients.

use gluster_format::program::Callback;
use gluster_format::xdr::Xdr;

use crate::client::ClientId;

/// A one-way RPC from the brick to a client: a cache invalidation, a lock contention notice or a lease
/// recall.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Upcall {
    pub client: ClientId,
    pub procedure: Callback,
    /// The XDR-encoded arguments of the upcall's RPC.
    pub arguments: Vec<u8>,
}

impl Upcall {
    pub(crate) fn new<'a>(client: ClientId, procedure: Callback, arguments: &impl Xdr<'a>) -> Self {
        let mut bytes = Vec::with_capacity(256);
        arguments.write(&mut bytes);
        Self { client, procedure, arguments: bytes }
    }
}
