//! Resyncs of different resources take turns where they share a disk or a wire: `resync-after`.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use drbd_engine::admin::Refusal;
use drbd_engine::resync_order::{Notice, ResyncOrder, Standing};

use crate::worker::{Command, Handle};

#[derive(Debug, Default)]
struct Inner {
    order: ResyncOrder,
    /// Who has a minor, and as which volume.
    owners: BTreeMap<u32, (Handle, u16)>,
}

impl Inner {
    /// While the order is locked, so that nobody hears an older word after a newer one.
    fn tell(&self, notices: Vec<Notice>) {
        for Notice { minor, waits } in notices {
            if let Some((worker, volume)) = self.owners.get(&minor) {
                worker.send(Command::ResyncWaits { volume: *volume, waits });
            }
        }
    }
}

/// The order of the resyncs of all resources of this server, and the way to each.
#[derive(Debug, Default)]
pub struct ResyncGroups(Mutex<Inner>);

impl ResyncGroups {
    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A device is made.
    pub fn join(&self, minor: u32, worker: &Handle, volume: u16) {
        self.lock().owners.insert(minor, (worker.clone(), volume));
    }

    /// It is no more.
    pub fn leave(&self, minor: u32) {
        let mut inner = self.lock();
        inner.owners.remove(&minor);
        let notices = inner.order.forget(minor);
        inner.tell(notices);
    }

    /// Its resyncs come after those of another, or after nobody's.
    ///
    /// # Errors
    /// See [`ResyncOrder::depend`].
    pub fn depend(&self, minor: u32, after: Option<u32>) -> Result<(), Refusal> {
        let mut inner = self.lock();
        let notices = inner.order.depend(minor, after)?;
        inner.tell(notices);
        Ok(())
    }

    /// A device stands otherwise than before.
    pub fn stands(&self, minor: u32, standing: Standing) {
        let mut inner = self.lock();
        let notices = inner.order.stands(minor, standing);
        inner.tell(notices);
    }
}
