//! Keeps changes of the CIB that one node has accepted alone, if another node's CIB replaces them.
//!
//! With a witness or a quorum disk, each node of a pair can have quorum while the other is off. Neither keeps the CIB, so
//! both nodes can accept changes, and when they meet, only the higher version prevails.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use cluster_cib::Element;
use threads::Mutex;

use super::cib::{Cib, version};
use crate::host::Storage;

const DIRECTORY: &str = "/var/lib/pacemaker/cib";

/// Has the [`stamp`] of the CIB while no other node has that, and is empty otherwise.
const MARKER: &str = "cib.unshared";
const MARKER_BYTES_MAX: u64 = 4096;

const DISCARDED_PREFIX: &str = "cib-discarded-";

/// Tells the administrators' changes apart. The entry of a new node raises only the epoch.
fn stamp(cib: &Element) -> String {
    ["cib-last-written", "update-origin"].map(|name| cib.get(name).unwrap_or_default()).join(" ")
}

fn path(name: &str) -> PathBuf {
    Path::new(DIRECTORY).join(name)
}

pub struct UnsharedChanges {
    storage: Arc<dyn Storage>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    marker: String,
    saved_marker: String,
    /// The discarded CIBs that have yet to be saved, with their epochs.
    unsaved: Vec<(u64, String)>,
    /// Without it, the status stays away from a disk that may hang.
    may_have_files: bool,
}

impl UnsharedChanges {
    pub fn load(storage: Arc<dyn Storage>, cib: &Cib) -> Self {
        let saved_marker = storage.read(&path(MARKER), MARKER_BYTES_MAX).unwrap_or_default();
        let saved_marker = String::from_utf8(saved_marker).unwrap_or_default();
        // Pacemaker may have changed the CIB meanwhile.
        let marker = if saved_marker == stamp(cib.element()) { saved_marker.clone() } else { String::new() };
        let may_have_files = !list_discarded(&*storage).is_empty();
        let state = State { marker, saved_marker, may_have_files, ..State::default() };
        Self { storage, state: Mutex::new(state) }
    }

    /// Must precede the replacement of this node's CIB.
    pub fn note_replacement(&self, old: &Cib, new: &Element, is_alone: bool) {
        if stamp(new) == stamp(old.element()) {
            return;
        }
        let mut state = self.state.lock();
        if !is_alone && !state.marker.is_empty() {
            let [_, epoch, _] = version(old.element());
            tracing::warn!(
                file = ?discarded_path(epoch),
                "another node's configuration replaces changes that only this node had; compare the file with `crm configure show`"
            );
            state.unsaved.push((epoch, old.text().to_owned()));
        }
        state.marker = if is_alone { stamp(new) } else { String::new() };
    }

    /// Follows the agreement of several members on the CIB. Returns whether [`Self::save`] has work.
    pub fn note_shared(&self) -> bool {
        !std::mem::take(&mut self.state.lock().marker).is_empty()
    }

    /// Must precede the saving of the CIB. It holds no lock while it writes.
    pub fn save(&self) -> io::Result<()> {
        let unsaved = self.state.lock().unsaved.clone();
        for (epoch, cib) in unsaved {
            self.storage.replace_cib(&discarded_path(epoch), cib.as_bytes())?;
            let mut state = self.state.lock();
            state.unsaved.remove(0);
            state.may_have_files = true;
        }
        let state = self.state.lock();
        if state.marker == state.saved_marker {
            return Ok(());
        }
        let marker = state.marker.clone();
        drop(state);
        self.storage.replace_cib(&path(MARKER), marker.as_bytes())?;
        self.state.lock().saved_marker = marker;
        Ok(())
    }

    /// The files of the discarded CIBs that the administrator has not removed.
    pub fn discarded(&self) -> Vec<PathBuf> {
        let may_have_files = self.state.lock().may_have_files;
        if may_have_files { list_discarded(&*self.storage) } else { Vec::new() }
    }
}

fn discarded_path(epoch: u64) -> PathBuf {
    path(&format!("{DISCARDED_PREFIX}{epoch}.xml"))
}

fn list_discarded(storage: &dyn Storage) -> Vec<PathBuf> {
    let mut names = storage.names(Path::new(DIRECTORY)).unwrap_or_default();
    names.retain(|name| name.as_encoded_bytes().starts_with(DISCARDED_PREFIX.as_bytes()));
    names.into_iter().map(|name| Path::new(DIRECTORY).join(name)).collect()
}
