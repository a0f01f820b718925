//! Who has fetched which volfile: they are told when it is another one.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use gluster_format::program::Callback;

use super::service::Session;
use gluster_rpc::Connection;

/// A client and what it has fetched.
struct Watcher {
    connection: Arc<Connection<Session>>,
    key: String,
    is_local: bool,
    text: Option<String>,
}

/// All of them.
#[derive(Default)]
pub struct Watchers(Mutex<HashMap<u64, Watcher>>);

impl Watchers {
    fn all(&self) -> MutexGuard<'_, HashMap<u64, Watcher>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A client has fetched this.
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

    /// A client is gone.
    pub fn remove(&self, connection: u64) {
        self.all().remove(&connection);
    }

    /// Tells those whose volfile has changed to fetch it again.
    pub fn tell(&self, volfile: impl Fn(&str, bool) -> Option<String>) {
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
