//! An in-memory disk that records its writes, discards and flushes in order.

use std::collections::HashMap;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

use block::Device;
use parking_lot::{Mutex, MutexGuard};

const PAGE: usize = 4096;

/// The fill byte of discarded ranges. It is not zero, so that reading discarded blocks is detected.
const DISCARDED: u8 = 0xdd;

/// One recorded request to a disk.
#[derive(Clone, Debug)]
pub enum Event {
    Write { offset: u64, bytes: Arc<[u8]> },
    Discard { offset: u64, len: u64 },
    Flush,
}

#[derive(Default)]
struct Changes {
    pages: HashMap<usize, Box<[u8]>>,
    events: Vec<Event>,
}

/// An in-memory disk: a base image plus modified pages. Clones share their contents; `fork` makes an
/// independent copy.
#[derive(Clone)]
pub struct Disk {
    base: Arc<Vec<u8>>,
    /// The numbers of the few pages that were non-zero in this in-memory disk's initial image.
    filled: Arc<Vec<usize>>,
    changes: Arc<Mutex<Changes>>,
}

impl Disk {
    /// Loads a fixture image made by gfs2-utils and the kernel's GFS2.
    pub fn image(name: &str) -> Self {
        let base = unpack(&format!("{name}.img"));
        let pages = base.chunks(PAGE).enumerate();
        let filled = pages.filter(|(_, page)| page.iter().any(|byte| *byte != 0)).map(|(number, _)| number);
        Self { filled: Arc::new(filled.collect()), base: Arc::new(base), changes: Arc::default() }
    }

    /// Returns a copy of the disk with `bytes` zero bytes appended.
    pub fn enlarged(&self, bytes: usize) -> Self {
        let mut base = self.base.to_vec();
        base.resize(base.len() + bytes, 0);
        Self { base: base.into(), ..self.fork() }
    }

    fn changes(&self) -> MutexGuard<'_, Changes> {
        self.changes.lock()
    }

    /// Returns the requests recorded since the previous call.
    pub fn take_events(&self) -> Vec<Event> {
        std::mem::take(&mut self.changes().events)
    }

    /// Returns an independent disk with the same contents and no recorded events.
    pub fn fork(&self) -> Self {
        let pages = self.changes().pages.clone();
        let changes = Arc::new(Mutex::new(Changes { pages, events: Vec::new() }));
        Self { base: self.base.clone(), filled: self.filled.clone(), changes }
    }

    pub fn apply(&self, event: &Event) {
        match event {
            Event::Write { offset, bytes } => self.changes().write(&self.base, bytes, *offset as usize),
            Event::Discard { offset, len } => {
                self.changes().write(&self.base, &vec![DISCARDED; *len as usize], *offset as usize);
            }
            Event::Flush => {}
        }
    }

    /// Writes the disk's contents to a sparse image file at `path`.
    pub fn save(&self, path: &Path) -> io::Result<()> {
        let file = std::fs::File::create(path)?;
        file.set_len(self.base.len() as u64)?;
        let changes = self.changes();
        let unchanged = self.filled.iter().filter(|number| !changes.pages.contains_key(number));
        let unchanged = unchanged.map(|number| (number, &self.base[number * PAGE..][..PAGE]));
        let changed = changes.pages.iter().map(|(number, page)| (number, &page[..]));
        unchanged
            .chain(changed)
            .try_for_each(|(number, page)| file.write_all_at(page, (number * PAGE) as u64))
    }
}

impl Changes {
    fn write(&mut self, base: &[u8], mut from: &[u8], mut offset: usize) {
        while !from.is_empty() {
            let number = offset / PAGE;
            let within = offset % PAGE;
            let len = (PAGE - within).min(from.len());
            let page = self.pages.entry(number).or_insert_with(|| base[number * PAGE..][..PAGE].into());
            page[within..within + len].copy_from_slice(&from[..len]);
            from = &from[len..];
            offset += len;
        }
    }
}

/// Decompresses the fixture `tests/images/NAME.zst`.
pub fn unpack(name: &str) -> Vec<u8> {
    let path = format!("{}/tests/images/{name}.zst", env!("CARGO_MANIFEST_DIR"));
    let file = std::fs::File::open(&path).unwrap_or_else(|why| panic!("{path}: {why}"));
    let mut decoder =
        ruzstd::decoding::StreamingDecoder::new(file).expect("the fixture is compressed with zstd");
    let mut bytes = Vec::new();
    io::Read::read_to_end(&mut decoder, &mut bytes).expect("the fixture is complete");
    bytes
}

impl Device for Disk {
    fn size_bytes(&self) -> u64 {
        self.base.len() as u64
    }

    fn read_at(&self, into: &mut [u8], offset: u64) -> io::Result<()> {
        let from = self
            .base
            .get(offset as usize..offset as usize + into.len())
            .ok_or(io::ErrorKind::UnexpectedEof)?;
        into.copy_from_slice(from);
        let changes = self.changes();
        let begin = offset as usize;
        let end = offset as usize + into.len();
        for number in begin / PAGE..end.div_ceil(PAGE) {
            if let Some(page) = changes.pages.get(&number) {
                let from = begin.max(number * PAGE);
                let to = end.min((number + 1) * PAGE);
                into[from - begin..to - begin]
                    .copy_from_slice(&page[from - number * PAGE..to - number * PAGE]);
            }
        }
        Ok(())
    }

    fn write_at(&self, from: &[u8], offset: u64) -> io::Result<()> {
        if offset as usize + from.len() > self.base.len() {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let mut changes = self.changes();
        changes.write(&self.base, from, offset as usize);
        changes.events.push(Event::Write { offset, bytes: from.into() });
        Ok(())
    }

    fn flush(&self) -> io::Result<()> {
        self.changes().events.push(Event::Flush);
        Ok(())
    }

    fn discard(&self, offset: u64, len: u64) -> io::Result<()> {
        let event = Event::Discard { offset, len };
        self.apply(&event);
        self.changes().events.push(event);
        Ok(())
    }
}
