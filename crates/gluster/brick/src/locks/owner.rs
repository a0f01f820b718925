//! Identifies lock owners.

use crate::client::{Call, ClientId};

/// A lock owner: a connection together with the `lk_owner` that its client chose.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Owner {
    pub client: ClientId,
    /// The opaque `lk_owner` bytes.
    pub name: Vec<u8>,
}

impl Owner {
    pub(crate) fn of(call: &Call<'_>) -> Self {
        Self { client: call.client.id, name: call.caller.lock_owner.to_vec() }
    }
}
