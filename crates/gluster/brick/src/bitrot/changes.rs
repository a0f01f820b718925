//! The files that have changed since they were signed.

use std::collections::BTreeMap;
use std::time::Duration;

use gluster_format::Gfid;

/// Further files are left to a search of the disk.
const FILES_MAX: usize = 200_000;

#[derive(Debug, Default)]
struct Changed {
    /// The requests that are changing the file now.
    writers: u32,
    /// When the signer first saw the file after its last change.
    quiet_since: Option<Duration>,
    /// The signer is reading the file, and nothing has changed it since that began.
    is_being_signed: bool,
}

/// No file in this table has a valid signature.
#[derive(Debug, Default)]
pub struct Changes {
    files: BTreeMap<Gfid, Changed>,
    has_overflowed: bool,
}

impl Changes {
    pub fn contains(&self, gfid: &Gfid) -> bool {
        self.files.contains_key(gfid)
    }

    pub fn count(&self) -> usize {
        self.files.len()
    }

    pub fn has_room(&self) -> bool {
        self.files.len() < FILES_MAX / 2
    }

    /// Adds a file that was found without a signature.
    pub fn add(&mut self, gfid: Gfid) {
        if self.files.len() < FILES_MAX {
            self.files.entry(gfid).or_default();
        } else {
            self.has_overflowed = true;
        }
    }

    pub fn begin_change(&mut self, gfid: Gfid) {
        let file = self.files.entry(gfid).or_default();
        *file = Changed { writers: file.writers + 1, ..Changed::default() };
    }

    pub fn end_change(&mut self, gfid: &Gfid) {
        let is_full = self.files.len() > FILES_MAX;
        let Some(file) = self.files.get_mut(gfid) else { return };
        file.writers -= 1;
        if file.writers == 0 && is_full {
            self.files.remove(gfid);
            self.has_overflowed = true;
        }
    }

    /// The files that have been unchanged for `delay`.
    pub fn due(&mut self, now: Duration, delay: Duration) -> Vec<Gfid> {
        let quiet = self.files.iter_mut().filter(|(_, file)| file.writers == 0);
        quiet
            .filter_map(|(gfid, file)| {
                (file.quiet_since.get_or_insert(now).abs_diff(now) >= delay).then_some(*gfid)
            })
            .collect()
    }

    /// Returns false if the file has changed since it was due.
    pub fn begin_signing(&mut self, gfid: &Gfid) -> bool {
        let file = self.files.get_mut(gfid).filter(|file| file.quiet_since.is_some());
        file.map(|file| file.is_being_signed = true).is_some()
    }

    pub fn is_being_signed(&self, gfid: &Gfid) -> bool {
        self.files.get(gfid).is_some_and(|file| file.is_being_signed)
    }

    /// Removes a file, unless it has changed since the signer began with it. Returns whether it is removed.
    pub fn end_signing(&mut self, gfid: &Gfid) -> bool {
        self.is_being_signed(gfid) && self.files.remove(gfid).is_some()
    }

    /// Makes a file wait for the whole delay again.
    pub fn postpone(&mut self, gfid: &Gfid) {
        if let Some(file) = self.files.get_mut(gfid) {
            *file = Changed { writers: file.writers, ..Changed::default() };
        }
    }

    /// Forgets a file that is gone or needs no tracking any more.
    pub fn forget(&mut self, gfid: &Gfid) {
        if self.files.get(gfid).is_some_and(|file| file.writers == 0) {
            self.files.remove(gfid);
        }
    }

    pub fn forget_all(&mut self) {
        self.files.retain(|_, file| file.writers > 0);
    }

    /// Records that the disk may have unsigned files that this table lacks.
    pub const fn note_unknown_files(&mut self) {
        self.has_overflowed = true;
    }

    pub const fn take_unknown_files(&mut self) -> bool {
        std::mem::replace(&mut self.has_overflowed, false)
    }
}
