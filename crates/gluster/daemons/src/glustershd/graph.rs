//! One volume's translator graph and brick connections in the self-heal daemon.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use gluster_client::{TranslatorState, Transport, Volume};
use gluster_connections::connections::BrickConnections;
use gluster_connections::error::DaemonError;
use gluster_connections::statedump;
use gluster_connections::volfile::{Findings, Overrides, Volfile};
use gluster_format::volfile::Volume as Translator;
use observe::Subject;
use parking_lot::Mutex;

/// The delay between attempts to reconnect to a brick. It is short because a volume has few healers, and
/// lacks redundancy until they connect.
const RECONNECT_DELAY: Duration = Duration::from_millis(100);

pub struct Graph {
    name: String,
    connections: Arc<BrickConnections>,
    /// What the last usable volfile describes.
    current: Mutex<Option<(Arc<Volume>, Vec<Translator>)>>,
    /// Why the latest volfile is unusable, if it is.
    refusal: Mutex<Findings>,
    is_closed: AtomicBool,
}

impl Graph {
    /// Creates the empty graph of the volume `name`, whose volfile has this `key` in `glusterd`.
    ///
    /// # Errors
    /// If a thread cannot be started.
    pub fn new(name: &str, key: &str) -> Result<Self, DaemonError> {
        let connections = BrickConnections::new(key).map_err(DaemonError::Threads)?;
        let _ = connections.retry.set(RECONNECT_DELAY);
        let (current, refusal, is_closed) = Default::default();
        Ok(Self { name: name.to_owned(), connections, current, refusal, is_closed })
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    /// The volume, once a volfile has been applied.
    pub fn volume(&self) -> Option<Arc<Volume>> {
        self.current.lock().as_ref().map(|(volume, _)| Arc::clone(volume))
    }

    /// The number of times that any brick has connected or disconnected.
    pub fn epoch(&self) -> u64 {
        self.connections.epoch()
    }

    /// Switches to the volfile `text`.
    ///
    /// # Errors
    /// If it is unusable. The bricks are then disconnected, so that nothing is healed under outdated settings.
    pub fn apply(&self, text: &str) -> Result<(), DaemonError> {
        let read = Volfile::read(text, &Overrides::default());
        *self.refusal.lock() = read.as_ref().err().cloned().unwrap_or_default();
        let volfile = read.inspect_err(|_| self.connections.disconnect_all_except(&[]))?;
        let (volume, bricks) = volfile.build(&self.connections)?;
        *self.current.lock() = Some((volume, volfile.translators().to_vec()));
        self.connections.disconnect_all_except(if self.is_closed.load(SeqCst) { &[] } else { &bricks });
        Ok(())
    }

    /// Disconnects from the bricks for good.
    pub fn close(&self) {
        self.is_closed.store(true, SeqCst);
        self.connections.disconnect_all_except(&[]);
    }

    /// Raises the conditions of an unusable volfile.
    pub fn raise(&self, subject: &mut Subject) {
        self.refusal.lock().raise(subject);
    }

    pub fn states(&self) -> Vec<TranslatorState> {
        let current = self.current.lock().clone();
        current.map_or_else(Vec::new, |(volume, translators)| {
            statedump::states(&translators, &volume, &self.connections)
        })
    }
}
