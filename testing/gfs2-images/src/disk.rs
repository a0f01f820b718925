//! A sparse disk in memory, which is cheap to copy and records its writes.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

use block::Device;
use parking_lot::Mutex;

const PAGE_BYTES: usize = 4096;
const ZEROS: [u8; PAGE_BYTES] = [0; PAGE_BYTES];

/// An offset, and what was written there.
pub type Write = (u64, Vec<u8>);

#[derive(Default)]
struct State {
    pages: BTreeMap<u64, Arc<[u8; PAGE_BYTES]>>,
    /// The writes between one flush and the next, if they are recorded.
    epochs: Option<Vec<Vec<Write>>>,
}

/// Clones are the same disk.
#[derive(Clone)]
pub struct Disk {
    bytes: u64,
    state: Arc<Mutex<State>>,
}

impl Disk {
    pub fn new(bytes: u64) -> Self {
        Self { bytes, state: Arc::default() }
    }

    pub fn load(path: &Path) -> io::Result<Self> {
        let bytes = std::fs::read(path)?;
        let disk = Self::new(bytes.len() as u64);
        disk.write_at(&bytes, 0).map(|()| disk)
    }

    pub fn save(&self, path: &Path) -> io::Result<()> {
        let file = File::create(path)?;
        self.state
            .lock()
            .pages
            .iter()
            .try_for_each(|(page, bytes)| file.write_all_at(&**bytes, page * PAGE_BYTES as u64))?;
        file.set_len(self.bytes)
    }

    pub fn copy(&self) -> Self {
        Self {
            bytes: self.bytes,
            state: Arc::new(Mutex::new(State { pages: self.state.lock().pages.clone(), epochs: None })),
        }
    }

    pub fn has_content_of(&self, other: &Self) -> bool {
        let pages = other.state.lock().pages.clone();
        self.state.lock().pages == pages
    }

    /// Returns the writes of `work`, divided by its flushes.
    pub fn record(&self, work: impl FnOnce()) -> Vec<Vec<Write>> {
        self.state.lock().epochs = Some(vec![Vec::new()]);
        work();
        self.state.lock().epochs.take().unwrap_or_default()
    }

    /// Each page of a range, with the place and the length of the range's part in it.
    fn parts(&self, offset: u64, len: usize) -> io::Result<impl Iterator<Item = (u64, usize, usize)>> {
        let end = offset
            .checked_add(len as u64)
            .filter(|end| *end <= self.bytes)
            .ok_or(io::ErrorKind::UnexpectedEof)?;
        Ok((offset / PAGE_BYTES as u64..end.div_ceil(PAGE_BYTES as u64)).map(move |page| {
            let start = page * PAGE_BYTES as u64;
            (
                page,
                offset.saturating_sub(start) as usize,
                (end.min(start + PAGE_BYTES as u64) - offset.max(start)) as usize,
            )
        }))
    }
}

impl Device for Disk {
    fn size_bytes(&self) -> u64 {
        self.bytes
    }

    fn read_at(&self, into: &mut [u8], offset: u64) -> io::Result<()> {
        let state = self.state.lock();
        let mut done = 0;
        for (page, at, len) in self.parts(offset, into.len())? {
            into[done..][..len]
                .copy_from_slice(&state.pages.get(&page).map_or(&ZEROS, |page| page)[at..][..len]);
            done += len;
        }
        Ok(())
    }

    fn write_at(&self, from: &[u8], offset: u64) -> io::Result<()> {
        let mut state = self.state.lock();
        let mut done = 0;
        for (page, at, len) in self.parts(offset, from.len())? {
            let mut bytes = state.pages.remove(&page).map_or(ZEROS, |bytes| *bytes);
            bytes[at..][..len].copy_from_slice(&from[done..][..len]);
            state.pages.extend((bytes != ZEROS).then(|| (page, Arc::new(bytes))));
            done += len;
        }
        if let Some(epoch) = state.epochs.as_mut().and_then(|epochs| epochs.last_mut()) {
            epoch.push((offset, from.to_vec()));
        }
        Ok(())
    }

    fn flush(&self) -> io::Result<()> {
        self.state.lock().epochs.iter_mut().for_each(|epochs| epochs.push(Vec::new()));
        Ok(())
    }

    fn discard(&self, _offset: u64, _len: u64) -> io::Result<()> {
        Ok(())
    }
}
