//! The out-of-sync bitmap, with one bit for each 4 KiB block of the device.
//!
//! The layout is the same on disk and on the wire: little-endian 64-bit words, with block 0 in the lowest bit
//! of word 0.
//!
//! Upstream: drbd_bitmap.c, `__drbd_change_sync` (drbd_actlog.c).

mod page;
mod run_length;
#[cfg(test)]
mod tests;
mod transfer;

use units::SectorRange;

use crate::Malformed;

pub use page::Page;
pub use run_length::RunLengthCode;
pub use transfer::{BitmapReceiver, BitmapSender};

/// The number of sectors that one bit covers (`BM_SECT_PER_BIT`).
pub const SECTORS_PER_BIT: u64 = 8;

/// The unit in which the bitmap is written to disk.
pub const PAGE_BYTES: usize = 4096;

const WORDS_PER_PAGE: usize = PAGE_BYTES / 8;

/// A device's out-of-sync bitmap, which also tracks the pages that must be written to disk. Only pages
/// with both set and clear bits take memory, and a clone shares them.
///
/// Invariants: the bits from `bits` on are zero; `set` is the number of set bits; a page that has changed
/// since its last `load_page` or `take_dirty_page` is marked in `dirty`.
#[derive(Clone)]
pub struct Bitmap {
    pages: Vec<Page>,
    bits: u64,
    device_sectors: u64,
    set: u64,
    dirty: Vec<bool>,
    /// No page before this index is dirty.
    dirty_from: usize,
}

impl std::fmt::Debug for Bitmap {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Bitmap({} of {} bits set)", self.set, self.bits)
    }
}

impl Bitmap {
    /// Creates a clear bitmap with `bits` bits, for a device whose size is a multiple of 4 KiB.
    pub fn new(bits: u64) -> Self {
        Self::of_device(bits * SECTORS_PER_BIT)
    }

    /// Creates a clear bitmap for a device of `sectors` sectors. The last block may be partial.
    pub fn of_device(sectors: u64) -> Self {
        let bits = sectors.div_ceil(SECTORS_PER_BIT);
        let pages = bits.div_ceil(Page::BITS) as usize;
        let dirty = vec![false; pages];
        Self {
            pages: vec![Page::uniform(false); pages],
            bits,
            device_sectors: sectors,
            set: 0,
            dirty,
            dirty_from: pages,
        }
    }

    /// Returns the length of the bitmap, which is the device size in 4 KiB blocks.
    pub fn bits(&self) -> u64 {
        self.bits
    }

    /// Returns the length of the bitmap in 64-bit words.
    pub fn words(&self) -> u64 {
        self.bits.div_ceil(64)
    }

    fn word(&self, at: usize) -> u64 {
        self.pages[at / WORDS_PER_PAGE].words()[at % WORDS_PER_PAGE]
    }

    /// Returns the number of set bits, that is, of blocks that are out of sync.
    pub fn count(&self) -> u64 {
        self.set
    }

    /// Whether block `bit` is out of sync. False beyond the end of the device.
    pub fn is_set(&self, bit: u64) -> bool {
        bit < self.bits && self.word((bit / 64) as usize) >> (bit % 64) & 1 != 0
    }

    /// Returns the first set bit at or after `from`.
    pub fn next_set(&self, from: u64) -> Option<u64> {
        self.find(from, self.bits, true)
    }

    /// Returns the first clear bit at or after `from`.
    pub fn next_clear(&self, from: u64) -> Option<u64> {
        self.find(from, self.bits, false)
    }

    /// Returns the first bit in `from..to` that equals `is_set`.
    fn find(&self, mut from: u64, to: u64, is_set: bool) -> Option<u64> {
        let to = to.min(self.bits);
        let (invert, count_without): (u64, u64) = if is_set { (0, 0) } else { (!0, Page::BITS) };
        while from < to {
            if self.pages[(from / Page::BITS) as usize].count() == count_without {
                from = (from + 1).next_multiple_of(Page::BITS);
                continue;
            }
            let rest = (self.word((from / 64) as usize) ^ invert) >> (from % 64);
            if rest != 0 {
                return Some(from + u64::from(rest.trailing_zeros())).filter(|&bit| bit < to);
            }
            from = (from + 1).next_multiple_of(64);
        }
        None
    }

    /// Sets the bit of every block that `range` touches. Returns the number of bits that changed.
    pub fn set_range(&mut self, range: SectorRange) -> u64 {
        let end = range.start.saturating_add(range.count).min(self.device_sectors);
        if range.start >= end {
            return 0;
        }
        self.set_bits(range.start / SECTORS_PER_BIT, end.div_ceil(SECTORS_PER_BIT))
    }

    /// Clears the bits of the blocks that `range` covers completely, where the device's last block may be
    /// partial. Returns the number of bits that changed.
    pub fn clear_range(&mut self, range: SectorRange) -> u64 {
        let end = range.start.saturating_add(range.count);
        let end_bit = if end >= self.device_sectors { self.bits } else { end / SECTORS_PER_BIT };
        self.change_bits(range.start.div_ceil(SECTORS_PER_BIT), end_bit, false)
    }

    /// Sets the bits in `from..to`, and returns the number that changed.
    fn set_bits(&mut self, from: u64, to: u64) -> u64 {
        self.change_bits(from, to, true)
    }

    /// Sets or clears the bits in `from..to`, and returns the number that changed.
    fn change_bits(&mut self, mut from: u64, to: u64, is_set: bool) -> u64 {
        let to = to.min(self.bits);
        let before = self.set;
        while from < to {
            if from.is_multiple_of(Page::BITS) && to - from >= Page::BITS {
                self.replace_page((from / Page::BITS) as usize, Page::uniform(is_set));
                from += Page::BITS;
                continue;
            }
            let at = (from / 64) as usize;
            let end = (from + 1).next_multiple_of(64).min(to);
            let mask: u64 = !0 >> (64 - (end - from)) << (from % 64);
            self.replace(at, if is_set { self.word(at) | mask } else { self.word(at) & !mask });
            from = end;
        }
        self.set.abs_diff(before)
    }

    fn replace_page(&mut self, at: usize, page: Page) {
        if page != self.pages[at] {
            self.set = self.set - self.pages[at].count() + page.count();
            self.pages[at] = page;
            self.mark_dirty(at);
        }
    }

    /// Replaces the 64-bit bitmap word at index `at`, updates the number of set bits, and marks its page
    /// dirty if it changed.
    fn replace(&mut self, at: usize, word: u64) {
        let old = self.word(at);
        if word != old {
            self.pages[at / WORDS_PER_PAGE].set_word(at % WORDS_PER_PAGE, word);
            self.set = self.set - u64::from(old.count_ones()) + u64::from(word.count_ones());
            self.mark_dirty(at / WORDS_PER_PAGE);
        }
    }

    /// Marks the whole device as out of sync.
    pub fn set_all(&mut self) {
        self.set_bits(0, self.bits);
    }

    fn or_word(&mut self, at: usize, word: u64) {
        self.replace(at, self.word(at) | word & self.valid(at));
    }

    /// Returns the mask of the bits in word `at` that lie within the device.
    fn valid(&self, at: usize) -> u64 {
        let beyond = ((at as u64 + 1) * 64).saturating_sub(self.bits);
        !0 >> beyond
    }

    /// Returns the length of the bitmap in 4 KiB pages.
    pub fn pages(&self) -> u64 {
        self.dirty.len() as u64
    }

    /// Returns the indexes of the pages that must be written, in ascending order.
    pub fn dirty_pages(&self) -> impl Iterator<Item = u64> {
        self.dirty.iter().enumerate().filter(|(_, dirty)| **dirty).map(|(page, _)| page as u64)
    }

    /// Returns the first dirty page and marks it clean.
    pub fn take_dirty_page(&mut self) -> Option<u64> {
        self.dirty_from += self.dirty[self.dirty_from..].iter().take_while(|&&dirty| !dirty).count();
        let page = self.dirty_from;
        *self.dirty.get_mut(page)? = false;
        Some(page as u64)
    }

    /// Marks `page` clean, and returns whether it was dirty.
    pub fn take_dirty(&mut self, page: u64) -> bool {
        self.dirty.get_mut(page as usize).is_some_and(std::mem::take)
    }

    /// Whether any block that `range` touches is out of sync.
    pub fn any_set(&self, range: SectorRange) -> bool {
        let end = range.end().div_ceil(SECTORS_PER_BIT);
        self.find(range.start / SECTORS_PER_BIT, end, true).is_some()
    }

    /// Returns a copy for a device of `sectors` sectors. Added blocks are out of sync, and all pages are
    /// dirty.
    pub fn resized(&self, sectors: u64) -> Self {
        let mut new = Self::of_device(sectors);
        new.set_all();
        let whole = (self.bits.min(new.bits) / Page::BITS) as usize;
        for (at, page) in self.pages[..whole].iter().enumerate() {
            new.replace_page(at, page.clone());
        }
        // The last old word may cover both old and added blocks.
        for at in whole * WORDS_PER_PAGE..self.words().min(new.words()) as usize {
            let beyond_old = !self.valid(at);
            new.replace(at, (self.word(at) | beyond_old) & new.valid(at));
        }
        if self.device_sectors < sectors && self.bits > 0 {
            // If the last block was partial, it has grown.
            let tail = self.device_sectors / SECTORS_PER_BIT * SECTORS_PER_BIT;
            if tail < self.device_sectors {
                new.set_range(SectorRange::new(tail, sectors.min(tail + SECTORS_PER_BIT) - tail));
            }
        }
        for page in 0..new.dirty.len() {
            new.mark_dirty(page);
        }
        new
    }

    /// Like [`Self::resized`], but the added blocks are in sync (`--assume-clean`).
    pub fn resized_clean(&self, sectors: u64) -> Self {
        let mut new = self.resized(sectors);
        // A partial last block that was in sync stays in sync.
        let tail = self.device_sectors / SECTORS_PER_BIT;
        let first_new = if self.is_set(tail) { tail + 1 } else { tail };
        new.change_bits(first_new, new.bits, false);
        new
    }

    fn mark_dirty(&mut self, page: usize) {
        self.dirty[page] = true;
        self.dirty_from = self.dirty_from.min(page);
    }

    /// Returns a snapshot of `page`. It is clear beyond the end of the bitmap.
    pub fn page(&self, page: u64) -> Page {
        self.pages.get(page as usize).cloned().unwrap_or_else(|| Page::uniform(false))
    }

    /// Replaces `page` with bytes read from disk, and marks it clean. Bits beyond the end of the device are
    /// ignored, and missing bytes count as zero.
    pub fn load_page(&mut self, page: u64, bytes: &[u8]) {
        if page >= self.pages() {
            return;
        }
        let mut words: [u64; WORDS_PER_PAGE] = [0; _];
        let indexes = page as usize * WORDS_PER_PAGE..self.words() as usize;
        for ((word, chunk), at) in words.iter_mut().zip(bytes.chunks(8)).zip(indexes) {
            *word = word_of(chunk) & self.valid(at);
        }
        self.replace_page(page as usize, Page::from_words(&words));
        self.dirty[page as usize] = false;
    }

    /// Serializes the words from `from_word` on, up to `max_bytes`. The result is empty at the end of the
    /// bitmap.
    pub fn words_bytes(&self, from_word: u64, max_bytes: usize) -> Vec<u8> {
        (from_word..self.words())
            .take(max_bytes / 8)
            .flat_map(|at| self.word(at as usize).to_le_bytes())
            .collect()
    }

    /// Merges words from the peer into the bitmap, and returns the index of the next word. Bits beyond the
    /// end of the device are ignored, but words beyond the end of the bitmap are an error.
    pub fn or_words(&mut self, from_word: u64, bytes: &[u8]) -> Result<u64, Malformed> {
        let words = bytes.len() as u64 / 8;
        let next = from_word.saturating_add(words);
        if !bytes.len().is_multiple_of(8) || next > self.words() {
            let left = self.words().saturating_sub(from_word) * 8;
            return Err(Malformed::new(
                "P_BITMAP",
                "length",
                bytes.len(),
                format!("a multiple of 8, at most {left}"),
            ));
        }
        for (at, chunk) in (from_word as usize..).zip(bytes.chunks(8)) {
            self.or_word(at, word_of(chunk));
        }
        Ok(next)
    }

    /// Checks the count of set bits against the pages' counts, and that of `page` against its bits.
    ///
    /// # Panics
    /// If an invariant of the bitmap is broken.
    pub fn check_invariants(&self, page: u64) {
        assert_eq!(
            self.set,
            self.pages.iter().map(Page::count).sum::<u64>(),
            "the bitmap miscounts its set bits"
        );
        assert!(!self.dirty[..self.dirty_from].contains(&true), "a dirty bitmap page would never be written");
        if let Some(last) = (self.words() as usize).checked_sub(1) {
            assert_eq!(self.word(last) & !self.valid(last), 0, "a bit beyond the device is set");
        }
        if let Some(page) = self.pages.get(page as usize) {
            page.check_invariants();
        }
    }
}

/// Reads a little-endian word from up to 8 bytes.
fn word_of(bytes: &[u8]) -> u64 {
    if let Ok(whole) = bytes.try_into() {
        return u64::from_le_bytes(whole);
    }
    let mut word = [0; 8];
    word[..bytes.len()].copy_from_slice(bytes);
    u64::from_le_bytes(word)
}
