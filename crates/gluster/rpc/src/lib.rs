//! An ONC RPC server on a small thread pool, and a minimal blocking client.
//!
//! A daemon implements [`Service`] and runs a [`Server`]. All threads wait on one epoll instance. A thread
//! takes one record from a ready connection and executes the call itself, while other threads take the
//! records that follow, unless the call is brief. The calls of one client therefore run concurrently, and no call is handed between
//! threads. A TLS handshake advances in the same way, so a slow client occupies no thread.

mod admission;
pub mod client;
mod connection;
mod listener;
mod outbox;
mod programs;
mod retransmission;
mod server;
mod socket;
mod stream;
mod tls_config;

use std::io::PipeReader;
use std::sync::Arc;

use gluster_format::record::RECORD_BYTES_MAX;
use gluster_format::rpc::{AcceptError, Call, Reply};
use gluster_format::xdr::Reader;

pub use connection::Connection;
pub use listener::{LISTEN_BACKLOG, Listener};
pub use logging::LogLimit;
pub use outbox::Outbox;
pub use programs::ProgramTable;
pub use retransmission::limit_backoff;
pub use server::Server;
pub use socket::{Progress, Socket};
pub use stream::Inbox;
pub use tls_config::{SECURE_ACCESS, TLS_OPTION_PREFIX, TlsConfig, secure_access};

/// The application behind a [`Server`]: it executes calls and tracks clients.
pub trait Service: Send + Sync + 'static {
    /// The service's state for one connection.
    type Session: Send + Sync;

    /// The longest record accepted from a client that has not identified itself yet
    /// ([`Connection::identify`]). Only two such TCP clients at a time may exceed 16 KiB.
    const UNIDENTIFIED_RECORD_BYTES_MAX: usize = RECORD_BYTES_MAX;

    /// The TLS configuration for a new TCP connection, or `None` for clear text. Unix sockets never use TLS.
    fn tls(&self) -> Option<Arc<TlsConfig>> {
        None
    }

    /// Creates the state for a new connection, before its first call.
    fn connected(&self, connection: &Connection<Self::Session>) -> Self::Session;

    /// Executes a call. The service either returns the reply or sends it later with [`Server::reply`].
    fn call(
        &self,
        connection: &Arc<Connection<Self::Session>>,
        call: &Call<'_>,
        arguments: Reader<'_>,
    ) -> Outcome;

    /// Whether a call takes less time than waking a thread for the calls behind it would save. Such calls are executed in
    /// a row, and their replies are sent together.
    fn is_brief(&self, _call: &Call<'_>, _arguments: Reader<'_>) -> bool {
        false
    }

    /// Called once after a connection has closed and its last call has finished.
    fn disconnected(&self, connection: &Connection<Self::Session>);
}

/// What the server should do after [`Service::call`] returns.
#[derive(Debug)]
pub enum Outcome {
    /// Reply to the call with the XDR-encoded results in the first field, followed by the raw data in the
    /// second.
    Reply(Vec<u8>, Vec<u8>),
    /// Like [`Self::Reply`], with this many bytes of raw data in a pipe. Without TLS they are sent without a copy.
    Spliced(Vec<u8>, PipeReader, usize),
    /// Send nothing now: the service replies later.
    Later,
    /// Reply with an RPC-level error.
    Rejected(AcceptError),
    /// Log this reason and close the connection: no correct client sends such a call.
    ProtocolViolation(String),
    /// Reply without results, and continue with a TLS handshake, or with an alert if there is no context. The call
    /// must be the connection's first.
    StartTls(Result<Arc<tls::Context>, tls::Error>),
    /// Tell the client that the call is not served in the clear, and close the connection.
    NeedsTls,
}

/// Encodes the RPC reply header for the call `xid`.
pub(crate) fn header(xid: u32, outcome: Result<(), AcceptError>) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(40);
    Reply { xid, outcome }.write(&mut bytes);
    bytes
}
