//! How a connection gains its server's trust, and TLS.

use std::sync::atomic::Ordering;

use gluster_format::record::MARK_BYTES;

use super::Connection;
use crate::LogLimit;

impl<S> Connection<S> {
    /// Records that the client has authenticated. No new connection displaces it, and the lower limits on its records
    /// and unsent replies end. If the server is full, the connection is closed instead.
    pub fn identify(&self) {
        static FULL: LogLimit = LogLimit::new();
        match self.establish(true) {
            Ok(()) => self.is_identified.store(true, Ordering::Release),
            Err(limit) => {
                if FULL.admits(None, limit) {
                    tracing::warn!(
                        "{limit} clients are connected, which is the limit; refusing a new connection"
                    );
                }
                self.close();
            }
        }
    }

    /// Records that an anonymous client has a reason to stay connected. No new connection displaces it, unless the
    /// server is nearly full.
    pub fn subscribe(&self) {
        let _ = self.establish(false);
    }

    fn establish(&self, is_identified: bool) -> Result<(), usize> {
        self.peer.map_or(Ok(()), |peer| self.admission.lock().establish(self.id, peer.ip(), is_identified))
    }

    pub fn is_identified(&self) -> bool {
        self.is_identified.load(Ordering::Acquire)
    }

    /// Whether the client is connected over TCP and not identified.
    pub(crate) fn is_anonymous(&self) -> bool {
        self.peer.is_some() && !self.is_identified()
    }

    /// Gives the socket its initial TLS session, if any. Only the first call runs `start`; all return whether it
    /// has succeeded.
    pub(crate) fn prepare(&self, start: impl FnOnce() -> Result<Option<tls::Session>, tls::Error>) -> bool {
        *self.is_prepared.get_or_init(|| {
            start()
                .inspect_err(|_| self.close_with_alert(&tls::Session::NOT_READY_ALERT))
                .is_ok_and(|session| session.is_none_or(|session| self.socket.start_tls(session)))
        })
    }

    /// Sends `reply` in the clear, and continues with TLS, or without a `session` with an alert. Returns false if the
    /// client has sent more than its call of `call_bytes`, because that input would pass for authenticated.
    pub(crate) fn start_tls(&self, call_bytes: usize, reply: &[u8], session: Option<tls::Session>) -> bool {
        // Held until the end, so that no thread reads the start of the handshake as clear text.
        let inbox = self.inbox.lock();
        if !inbox.is_empty() || self.bytes().0 != (MARK_BYTES + call_bytes) as u64 {
            return false;
        }
        self.send(&[reply]);
        if session.is_none() {
            self.close_with_alert(&tls::Session::NOT_READY_ALERT);
        }
        session.is_none_or(|session| self.socket.start_tls(session))
    }

    /// Closes a connection in the clear with a TLS alert, from which the client can tell the reason.
    pub(crate) fn close_with_alert(&self, alert: &[u8]) {
        self.socket.send_alert(alert);
        self.close();
    }
}
