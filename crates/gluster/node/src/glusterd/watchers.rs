//! Tracks which volfile each client has fetched, and notifies the client when it changes.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use gluster_format::program::Callback;
use xxhash_rust::xxh64::xxh64;

use super::service::Session;
use gluster_rpc::Connection;

/// A connection and the volfile that it last fetched.
struct Watcher {
    connection: Arc<Connection<Session>>,
    key: String,
    is_local: bool,
    digest: Option<u64>,
}

/// Stands for a volfile, so that a watcher's size does not depend on its volume's.
fn digest(text: Option<&str>) -> Option<u64> {
    text.map(|text| xxh64(text.as_bytes(), 0))
}

/// The clients that have fetched a volfile, by connection id.
#[derive(Default)]
pub struct Watchers(Mutex<HashMap<u64, Watcher>>);

impl Watchers {
    fn all(&self) -> MutexGuard<'_, HashMap<u64, Watcher>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records the volfile that a connection has fetched. `text` is `None` if there was no such volfile.
    pub fn add(&self, connection: &Arc<Connection<Session>>, key: &str, is_local: bool, text: Option<&str>) {
        let watcher = Watcher {
            connection: Arc::clone(connection),
            key: key.to_owned(),
            is_local,
            digest: digest(text),
        };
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
            let current: Option<u64> = digest(volfile(&watcher.key, watcher.is_local).as_deref());
            if current == watcher.digest {
                continue;
            }
            watcher.digest = current;
            watcher.connection.notify(Callback::FetchSpec, &[]);
        }
    }
}
