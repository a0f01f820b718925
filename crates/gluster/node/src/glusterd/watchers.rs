//! Tracks which volfile each client has fetched, and notifies the client when it changes or should pause.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use gluster_format::program::Callback;
use gluster_rpc::Connection;
use threads::{Instant, Mutex, MutexGuard};
use xxhash_rust::xxh64::xxh64;

use super::local_server::LocalServer;
use super::service::Session;
use super::volfiles::mounted_volume;

/// How long a command waits for the mounts to pause. It then proceeds without those that are frozen or cut off.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(10);

/// The longest pause, for the case that the command's server is lost.
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// How long a server keeps its mounts paused until it has applied the change.
const LAG_MAX: Duration = Duration::from_secs(10);

const POLL: Duration = Duration::from_millis(10);

/// Waits until `is_done`, and returns false if `timeout` passes first.
fn wait_until(timeout: Duration, is_done: impl Fn() -> bool) -> bool {
    let deadline = Instant::now() + timeout;
    while !is_done() {
        if Instant::now() >= deadline {
            return false;
        }
        threads::sleep(POLL);
    }
    true
}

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
        key: &str,
        is_local: bool,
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
    fn set_pause(&self, volume: &str, end: Option<Instant>) {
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
    fn running_mounts(&self, volume: &str) -> usize {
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

    /// Pauses the volume's mounts, and waits until they confirm that.
    pub fn pause_mounts(&self, name: &str) {
        self.set_pause(name, Some(Instant::now() + PAUSE_MAX));
        if !wait_until(CONFIRMATION_TIMEOUT, || self.running_mounts(name) == 0) {
            let count = self.running_mounts(name);
            tracing::warn!("{count} mounts of {name} have not paused; changing its bricks anyway");
        }
    }

    /// Pauses the volume's mounts for at most `limit`, and waits up to `patience` for them. `None` lets them continue.
    pub fn pause_briefly(&self, name: &str, limit: Option<Duration>, patience: Duration) {
        self.set_pause(name, limit.map(|limit| Instant::now() + limit.min(PAUSE_MAX)));
        wait_until(patience, || limit.is_none() || self.running_mounts(name) == 0);
    }

    /// Lets the volume's mounts continue, once this server has that `version` of it.
    pub fn resume_mounts(&self, local: &LocalServer, name: &str, version: u32) {
        wait_until(LAG_MAX, || local.pool().volume(name).ok().is_none_or(|volume| volume.version >= version));
        self.set_pause(name, None);
    }
}
