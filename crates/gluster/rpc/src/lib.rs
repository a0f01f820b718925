//! Serving ONC RPC: a few threads take turns at all connections.
//!
//! A thread waits for any connection, takes one record from it, and carries out the call; what comes meanwhile is another thread's.
//! So the calls of one client run side by side, and a call costs no change of threads.

pub mod caller;
mod connection;
mod offer;
mod server;
mod stream;

use std::sync::Arc;

use gluster_format::record::RECORD_BYTES_MAX;
use gluster_format::rpc::{Call, Reply, Unserved};
use gluster_format::xdr::Reader;

pub use connection::Connection;
pub use offer::Offer;
pub use server::{Listener, Server};
pub use stream::{Inbox, Outbox};

/// What a server does with calls.
pub trait Service: Send + Sync + 'static {
    /// What it keeps of each client.
    type Session: Send + Sync;

    /// The longest record that it takes from somebody whom it does not know yet (`Connection::is_known`).
    const STRANGERS_BYTES_MAX: usize = RECORD_BYTES_MAX;

    /// Somebody has connected.
    fn connected(&self, connection: &Connection<Self::Session>) -> Self::Session;

    /// Somebody calls. The answer may be given now, as `Outcome::Reply`, or later, through any connection.
    fn call(
        &self,
        connection: &Arc<Connection<Self::Session>>,
        call: &Call<'_>,
        arguments: Reader<'_>,
    ) -> Outcome;

    /// The connection is no more. No call of it runs any more, and none will.
    fn disconnected(&self, connection: &Connection<Self::Session>);
}

/// What a call comes to.
#[derive(Debug)]
pub enum Outcome {
    /// The results, and what follows them.
    Reply(Vec<u8>, Vec<u8>),
    /// The answer comes later.
    Later,
    /// It is not carried out.
    Unserved(Unserved),
    /// The client did what none does: it loses its connection.
    Hostile(String),
}

/// The header of the reply to a call.
pub(crate) fn header(xid: u32, outcome: Result<(), Unserved>) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(40);
    Reply { xid, outcome }.write(&mut bytes);
    bytes
}
