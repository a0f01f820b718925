//! Tracks which volfile each client has fetched, and notifies the client when it changes or should pause.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Instant;

use gluster_format::program::Callback;
use parking_lot::{Mutex, MutexGuard};
use xxhash_rust::xxh64::xxh64;

use super::service::Session;
use super::volfiles::mounted_volume;
use gluster_rpc::Connection;

/// A connection and the volfile that it last fetched.
struct Watcher {
    connection: Arc<Connection<Session>>,
    key: String,
    is_local: bool,
    digest: Option<u64>,
    /// What the client last reported; `None` if it cannot pause.
    is_paused: Option<bool>,
}

/// Stands for a volfile, so that a watcher's size does not depend on its volume's.
fn digest(text: Option<&str>) -> Option<u64> {
    text.map(|text| xxh64(text.as_bytes(), 0))
}

/// The clients that have fetched a volfile, and the volumes whose mounts should pause.
#[derive(Default)]
pub struct Watchers {
    by_connection: Mutex<HashMap<u64, Watcher>>,
    /// When each volume's pause ends. Locked after `by_connection`.
    pauses: Mutex<HashMap<String, Instant>>,
}

impl Watchers {
    fn all(&self) -> MutexGuard<'_, HashMap<u64, Watcher>> {
        self.by_connection.lock()
    }

    fn pauses(&self) -> MutexGuard<'_, HashMap<String, Instant>> {
        let mut pauses = self.pauses.lock();
        pauses.retain(|_, end| Instant::now() < *end);
        pauses
    }

    /// Records the volfile that a connection has fetched. `text` is `None` if there was no such volfile. Returns whether
    /// the client should pause.
    pub fn add(
        &self,
        connection: &Arc<Connection<Session>>,
        (key, is_local): (&str, bool),
        text: Option<&str>,
        is_paused: Option<bool>,
    ) -> bool {
        let mut all = self.all();
        let watcher = Watcher {
            connection: Arc::clone(connection),
            key: key.to_owned(),
            is_local,
            digest: digest(text),
            is_paused,
        };
        all.insert(connection.id, watcher);
        is_paused.is_some() && self.pauses().contains_key(mounted_volume(key))
    }

    /// Asks a volume's mounts, also those that connect meanwhile, to pause until `end`, or to continue if that is `None`.
    pub fn set_pause(&self, volume: &str, end: Option<Instant>) {
        match end {
            Some(end) => self.pauses().insert(volume.to_owned(), end),
            None => self.pauses().remove(volume),
        };
        for watcher in self.all().values() {
            if watcher.is_paused.is_some() && mounted_volume(&watcher.key) == volume {
                watcher.connection.notify(Callback::FetchSpec, &[]);
            }
        }
    }

    /// The number of a volume's mounts that can pause, and have not confirmed it.
    pub fn running_mounts(&self, volume: &str) -> usize {
        let is_running = |it: &&Watcher| it.is_paused == Some(false) && mounted_volume(&it.key) == volume;
        self.all().values().filter(is_running).count()
    }

    /// Forgets the client on a connection that has closed, so that it is no longer notified of volfile
    /// changes.
    pub fn remove(&self, connection: u64) {
        self.all().remove(&connection);
    }

    /// Sends FETCHSPEC to each client whose volfile has changed, which makes it fetch the file again.
    pub fn notify_changed(&self, volfile: impl Fn(&str, bool) -> Option<String>) {
        for watcher in self.all().values_mut() {
            let current = digest(volfile(&watcher.key, watcher.is_local).as_deref());
            if current == watcher.digest {
                continue;
            }
            watcher.digest = current;
            watcher.connection.notify(Callback::FetchSpec, &[]);
        }
    }
}
