//! Tracks which volfile each client has fetched, and notifies the client when it changes.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use gluster_format::program::Callback;

use super::service::Session;
use gluster_rpc::Connection;

/// A connection and the volfile that it last fetched.
struct Watcher {
    connection: Arc<Connection<Session>>,
    key: String,
    is_local: bool,
    text: Option<String>,
}

/// The clients that have fetched a volfile, by connection id.
#[derive(Default)]
pub struct Watchers(Mutex<HashMap<u64, Watcher>>);

impl Watchers {
    fn all(&self) -> MutexGuard<'_, HashMap<u64, Watcher>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records the volfile that a connection has fetched. `text` is `None` if there was no such volfile.
    pub fn add(
        &self,
        connection: &Arc<Connection<Session>>,
        key: &str,
        is_local: bool,
        text: Option<String>,
    ) {
        let watcher = Watcher { connection: Arc::clone(connection), key: key.to_owned(), is_local, text };
        self.all().insert(connection.id, watcher);
    }

    /// Forgets the client on a connection that has closed, so that it is no longer notified of volfile
    /// changes.
    pub fn remove(&self, connection: u64) {
        self.all().remove(&connection);
    }

    /// Sends FETCHSPEC to each client whose volfile has changed, which makes it fetch the file again.
    pub fn notify_changed(&self, volfile: impl Fn(&str, bool) -> Option<String>) {
        for watcher in self.all().values_mut() {
            let text = volfile(&watcher.key, watcher.is_local);
            if text == watcher.text {
                continue;
            }
            watcher.text = text;
            watcher.connection.notify(Callback::FetchSpec, &[]);
        }
    }
}
