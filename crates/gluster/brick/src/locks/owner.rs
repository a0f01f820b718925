//! Whose a lock is.

/// A connection of a client, by a number that no other has had.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct ClientId(pub u64);

/// An owner of locks: for a client, whatever it says tells its owners apart (`lk_owner`).
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Owner {
    /// The client.
    pub client: ClientId,
    /// Its own word for the owner.
    pub name: Vec<u8>,
}

/// A call that waits for its answer.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Ticket {
    /// Who called.
    pub client: ClientId,
    /// The call's number there.
    pub xid: u32,
    /// What to answer when its turn has come.
    pub answer: Vec<u8>,
}
