//! The file with the text that the kernel would show in /proc/drbd.

use std::path::PathBuf;

use os::atomic_file::{self, DEFAULT_MODE, Durability};
use parking_lot::Mutex;

use crate::registry::Registry;

pub struct ProcFile {
    path: PathBuf,
    is_era_2013: bool,
    /// Locked from reading the status until it is written, so that an older status never replaces a newer one.
    written: Mutex<String>,
}

impl ProcFile {
    pub fn new(path: PathBuf) -> Self {
        let is_era_2013 = std::env::var("LOCKSTEP_ERA").is_ok_and(|era| era == "2013");
        Self { path, is_era_2013, written: Mutex::default() }
    }

    /// A failure leaves the old text until the next call.
    pub fn refresh(&self, registry: &Registry) {
        let mut written = self.written.lock();
        let text = drbd_api::proc_drbd::render(&registry.status(), self.is_era_2013);
        if text != *written
            && atomic_file::replace(&self.path, text.as_bytes(), DEFAULT_MODE, Durability::Unsynced).is_ok()
        {
            *written = text;
        }
    }
}
