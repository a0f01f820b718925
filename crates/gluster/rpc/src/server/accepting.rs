//! Takes new connections, and makes room for them.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use rustix::event::epoll::{self, EventData};

use super::{CONNECTION_EVENTS, Server, log_refusal};
use crate::{Connection, LISTEN_BACKLOG, LogLimit, Service, Socket, TlsConfig};

/// The pause after a failed accept(2). The listener stays ready, for example while descriptors have run out.
const ACCEPT_RETRY: Duration = Duration::from_millis(10);

/// The longest record that any number of unidentified clients may send.
const SMALL_RECORD_BYTES_MAX: usize = 16 << 10;

static FAILURES: LogLimit = LogLimit::new();

impl<S: Service> Server<S> {
    /// Empties the listener's queue before it spends time on any one connection. A full queue drops real clients and
    /// others alike, whereas displacement tells addresses apart.
    pub(super) fn accept(&self, listener: usize) {
        for _ in 0..LISTEN_BACKLOG {
            match self.listeners[listener].accept() {
                Ok((socket, peer)) => self.add(Socket::new(socket, None), peer),
                Err(error) if error.kind() == ErrorKind::WouldBlock => return,
                Err(error) => {
                    if FAILURES.admits(None, &error) {
                        tracing::warn!("cannot accept a client connection: {error}");
                    }
                    return std::thread::sleep(ACCEPT_RETRY);
                }
            }
        }
    }

    /// Starts the service's TLS at a connection's first event. Returns false if the connection must not be served.
    pub(super) fn prepare(&self, connection: &Connection<S::Session>) -> bool {
        connection.prepare(|| {
            let start = |config: Arc<TlsConfig>| config.context()?.accept();
            let config = connection.peer.and_then(|_| self.service.tls());
            config.map(start).transpose().inspect_err(|why| log_refusal(connection.peer, why))
        })
    }

    fn add(&self, socket: Socket, peer: Option<SocketAddr>) {
        let id = self.next.fetch_add(1, Ordering::Relaxed);
        let connection = Arc::new(Connection::new(id, peer, socket, Arc::clone(&self.admission)));
        let session = self.service.connected(&connection);
        assert!(connection.session.set(session).is_ok(), "a new connection has no session");
        self.table().insert(id, Arc::clone(&connection));
        self.displace(peer.and_then(|peer| self.admission.lock().enter(id, peer.ip())));
        if let Err(error) = epoll::add(&self.epoll, &*connection, EventData::new_u64(id), CONNECTION_EVENTS) {
            if FAILURES.admits(None, error) {
                tracing::warn!("cannot add a client connection to epoll; closing it: {error}");
            }
            self.disconnect(&connection);
        }
    }

    /// Whether a client may go on sending a record of `bytes`.
    pub(super) fn admits_record(&self, connection: &Connection<S::Session>, bytes: usize) -> bool {
        if bytes > S::UNIDENTIFIED_RECORD_BYTES_MAX {
            return connection.is_identified();
        }
        if bytes > SMALL_RECORD_BYTES_MAX && connection.is_anonymous() {
            // A displaced connection can still have input, with which it must not displace another.
            if self.connection(connection.id).is_none() {
                return false;
            }
            let displaced = self.admission.lock().allow_large(connection.id);
            self.displace(displaced);
        }
        true
    }

    fn displace(&self, id: Option<u64>) {
        static DISPLACED: LogLimit = LogLimit::new();
        let Some(connection) = id.and_then(|id| self.connection(id)) else { return };
        if let Some(peer) = connection.peer
            && DISPLACED.admits(None, "")
        {
            tracing::warn!(
                "too many connections have not identified themselves; closing the oldest, such as one from {}",
                peer.ip().to_canonical()
            );
        }
        self.disconnect(&connection);
    }
}
