//! An in-memory disk that records its writes, discards and flushes in order.

use std::collections::HashMap;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

use block::Device;
use parking_lot::{Mutex, MutexGuard};

use crate::zeroes::{ZEROES, is_zero};

const PAGE: usize = ZEROES.len();

/// Pages by their numbers.
type Pages = HashMap<usize, Box<[u8]>>;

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
    pages: Pages,
    events: Vec<Event>,
}

/// An in-memory disk: a base image plus modified pages. Clones share their contents; `fork` makes an
/// independent copy.
#[derive(Clone)]
pub struct Disk {
    /// The few pages of the image that are not zero.
    base: Arc<Pages>,
    size: usize,
    changes: Arc<Mutex<Changes>>,
}

impl Disk {
    /// Loads a fixture image made by gfs2-utils and the kernel's GFS2.
    pub fn image(name: &str) -> Self {
        let mut image = fixture(&format!("{name}.img"));
        let mut base = Pages::new();
        let mut page = ZEROES;
        let mut size = 0;
        while image.read(&mut page[..1]).expect("the fixture is complete") == 1 {
            image.read_exact(&mut page[1..]).expect("the image consists of whole pages");
            if !is_zero(&page) {
                base.insert(size / PAGE, page.into());
            }
            size += PAGE;
        }
        Self { base: Arc::new(base), size, changes: Arc::default() }
    }

    /// Returns a copy of the disk with `bytes` zero bytes appended.
    pub fn enlarged(&self, bytes: usize) -> Self {
        Self { size: self.size + bytes, ..self.fork() }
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
        Self { base: self.base.clone(), size: self.size, changes }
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
        file.set_len(self.size as u64)?;
        let changes = self.changes();
        let unchanged = self.base.iter().filter(|(number, _)| !changes.pages.contains_key(number));
        let mut pages = unchanged.chain(&changes.pages);
        pages.try_for_each(|(number, page)| file.write_all_at(page, (number * PAGE) as u64))
    }
}

impl Changes {
    fn write(&mut self, base: &Pages, mut from: &[u8], mut offset: usize) {
        while !from.is_empty() {
            let number = offset / PAGE;
            let within = offset % PAGE;
            let len = (PAGE - within).min(from.len());
            let page = self.pages.entry(number).or_insert_with(|| page_of(base, number).into());
            page[within..within + len].copy_from_slice(&from[..len]);
            from = &from[len..];
            offset += len;
        }
    }
}

fn page_of(base: &Pages, number: usize) -> &[u8] {
    base.get(&number).map_or(&ZEROES, |page| page)
}

/// Opens the fixture `tests/images/NAME.zst`.
fn fixture(name: &str) -> impl Read + use<> {
    let path = format!("{}/tests/images/{name}.zst", env!("CARGO_MANIFEST_DIR"));
    let file = std::fs::File::open(&path).unwrap_or_else(|why| panic!("{path}: {why}"));
    ruzstd::decoding::StreamingDecoder::new(file).expect("the fixture is compressed with zstd")
}

/// Decompresses the fixture `tests/images/NAME.zst`.
pub fn unpack(name: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    fixture(name).read_to_end(&mut bytes).expect("the fixture is complete");
    bytes
}

impl Device for Disk {
    fn size_bytes(&self) -> u64 {
        self.size as u64
    }

    fn read_at(&self, into: &mut [u8], offset: u64) -> io::Result<()> {
        let begin = offset as usize;
        let end = offset as usize + into.len();
        if end > self.size {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let changes = self.changes();
        for number in begin / PAGE..end.div_ceil(PAGE) {
            let page = changes.pages.get(&number).map_or_else(|| page_of(&self.base, number), |page| page);
            let from = begin.max(number * PAGE);
            let to = end.min((number + 1) * PAGE);
            into[from - begin..to - begin].copy_from_slice(&page[from - number * PAGE..to - number * PAGE]);
        }
        Ok(())
    }

    fn write_at(&self, from: &[u8], offset: u64) -> io::Result<()> {
        if offset as usize + from.len() > self.size {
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
