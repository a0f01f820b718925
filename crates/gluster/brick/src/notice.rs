//! What clients are told without having asked.

use gluster_format::program::Callback;
use gluster_format::xdr::Xdr;

use crate::ClientId;

/// A call of the brick's to one of its clients, which is not answered.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Notice {
    /// Whom.
    pub client: ClientId,
    /// Which procedure of the client's.
    pub procedure: Callback,
    /// Its arguments.
    pub arguments: Vec<u8>,
}

impl Notice {
    /// A call with these arguments.
    pub(crate) fn new<'a>(client: ClientId, procedure: Callback, arguments: &impl Xdr<'a>) -> Self {
        let mut bytes = Vec::with_capacity(256);
        arguments.write(&mut bytes);
        Self { client, procedure, arguments: bytes }
    }
}
