//! The table of the store's open volumes, and the control requests that act on them.

use std::collections::BTreeMap;
use std::fs::OpenOptions;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use parking_lot::Mutex;
use uuid::Uuid;

use super::{OpenVolume, cut_marker, exchange_byte, node, parse_name};
use crate::layout::Lab;
use crate::state::{Records, Volume};

/// The open volumes, by inode number. A volume is opened on first use.
#[derive(Debug)]
pub struct Volumes {
    lab: Lab,
    open: Mutex<BTreeMap<u64, Arc<OpenVolume>>>,
}

impl Volumes {
    pub fn new(lab: Lab) -> Self {
        Self { lab, open: Mutex::default() }
    }

    fn lock(&self) -> parking_lot::MutexGuard<'_, BTreeMap<u64, Arc<OpenVolume>>> {
        self.open.lock()
    }

    fn open(&self, is_it: impl Fn(&Volume) -> bool) -> io::Result<Arc<OpenVolume>> {
        let records = Records::load(&self.lab).map_err(io::Error::other)?;
        let record = records.volumes.iter().find(|record| is_it(record)).ok_or(io::ErrorKind::NotFound)?;
        Ok(Arc::new(OpenVolume::open(&self.lab, record)?))
    }

    /// Resolves a file name to a volume, opening it if necessary. Fails with `NotFound` for an unknown name.
    pub fn look_up(&self, name: &str) -> io::Result<Arc<OpenVolume>> {
        let (volume, generation) = parse_name(name).ok_or(io::ErrorKind::NotFound)?;
        let mut open = self.lock();
        if let Some(existing) = open.get(&node(volume, generation)) {
            return Ok(existing.clone());
        }
        let opened = self.open(|record| record.id == volume && record.generation == generation)?;
        open.insert(opened.node(), opened.clone());
        Ok(opened)
    }

    /// Resolves an inode number to a volume, opening it if necessary: the kernel may have the number from a
    /// previous worker.
    pub fn by_inode(&self, number: u64) -> Option<Arc<OpenVolume>> {
        let mut open = self.lock();
        if let Some(existing) = open.get(&number) {
            return Some(existing.clone());
        }
        let opened = self.open(|record| node(record.id, record.generation) == number).ok()?;
        open.insert(number, opened.clone());
        Some(opened)
    }

    /// Returns all open files through which a virtual disk of the test lab is served. There can be several,
    /// because each forced detach of the disk creates a new one.
    fn generations(&self, volume: Uuid) -> Vec<Arc<OpenVolume>> {
        self.lock().values().filter(|open| open.id == volume).cloned().collect()
    }

    /// Makes all open files of a volume fail their I/O, as in a power cut. A volume that is not open has no
    /// I/O in flight.
    pub fn cut(&self, volume: Uuid) -> io::Result<()> {
        self.generations(volume).iter().try_for_each(|volume| volume.cut(&self.lab))
    }

    /// Lets a volume accept I/O again after a power cut. `generation`, the number of forced detaches, selects
    /// the volume's file.
    pub fn restore(&self, volume: Uuid, generation: u32) {
        // The marker exists only if the volume was cut.
        let _ = std::fs::remove_file(cut_marker(&self.lab, volume, generation));
        self.generations(volume)
            .iter()
            .filter(|volume| volume.generation == generation)
            .for_each(|volume| volume.restore());
    }

    /// Rereads the faults injected into a virtual disk from the test lab's saved state, and applies them to
    /// the disk's open files.
    pub fn read_faults(&self, volume: Uuid) -> io::Result<()> {
        let records = Records::load(&self.lab).map_err(io::Error::other)?;
        let record = records.volumes.iter().find(|record| record.id == volume);
        for open in self.generations(volume) {
            open.faults.set(record.map(|record| record.faults.clone()).unwrap_or_default());
        }
        Ok(())
    }

    /// Suspends or resumes writes to a volume, and waits for requests in flight.
    pub fn freeze(&self, volume: Uuid, frozen: bool) {
        for open in self.generations(volume) {
            open.faults.freeze(frozen);
            drop(open.lock_exclusive());
        }
    }

    /// Rereads the size of a volume's backing file. Returns the inode numbers whose cached size is now stale.
    pub fn resize(&self, volume: Uuid) -> io::Result<Vec<u64>> {
        let resize = |open: &Arc<OpenVolume>| {
            open.size_bytes.store(open.file.metadata()?.len(), Ordering::Relaxed);
            Ok(open.node())
        };
        self.generations(volume).iter().map(resize).collect()
    }

    /// Replaces the byte at offset `at` if it equals `expected`, and returns whether it did.
    pub fn exchange_byte(&self, volume: Uuid, at: u64, expected: u8, new: u8) -> io::Result<bool> {
        match self.generations(volume).iter().max_by_key(|open| open.generation) {
            Some(open) => open.exchange_byte(at, expected, new),
            None => {
                let file = OpenOptions::new().read(true).write(true).open(self.lab.volume_file(volume))?;
                exchange_byte(&file, at, expected, new)
            }
        }
    }

    /// Closes the open files of a volume that is being deleted, including those left over from forced
    /// detaches.
    pub fn close(&self, volume: Uuid) {
        self.lock().retain(|_, open| open.id != volume);
    }
}
