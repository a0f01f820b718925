//! Models a file's content as extents of patterned data, with zeroes in between.

use std::cell::OnceCell;
use std::collections::BTreeMap;

use crate::content::{Digest, PIECE_BYTES};
use crate::pattern;

/// The expected content of a test file, stored as the seed from which the data of each written range is
/// generated.
#[derive(Clone, Debug, Default)]
pub struct Extents {
    size: u64,
    /// The written ranges of the modeled file. Maps each start offset to the end offset and the seed of the
    /// data. The ranges do not overlap.
    written: BTreeMap<u64, (u64, u64)>,
    /// The hash of the modeled file's current content, computed on first use.
    digest: OnceCell<String>,
}

impl Extents {
    /// The file's size in bytes.
    pub fn size(&self) -> u64 {
        self.size
    }

    /// The number of bytes in all extents, excluding holes.
    pub fn written_bytes(&self) -> u64 {
        self.written.iter().map(|(start, (end, _))| end - start).sum()
    }

    /// Records in the model that `bytes` bytes of test data, generated from the seed `stamp`, were written at
    /// `start`. Extends the file if necessary.
    pub fn write(&mut self, start: u64, bytes: u64, stamp: u64) {
        if bytes == 0 {
            return;
        }
        self.clear(start, start + bytes);
        self.written.insert(start, (start + bytes, stamp));
        self.size = self.size.max(start + bytes);
    }

    /// Zeroes the bytes from `start` to `end` in the model of a test file's content, without changing the
    /// file's size.
    pub fn clear(&mut self, start: u64, end: u64) {
        self.digest = OnceCell::new();
        let touched = self.written.range(..end).filter(|(_, (old_end, _))| *old_end > start);
        let touched: Vec<_> = touched.map(|(old_start, old)| (*old_start, *old)).collect();
        for (old_start, (old_end, stamp)) in touched {
            self.written.remove(&old_start);
            if old_start < start {
                self.written.insert(old_start, (start, stamp));
            }
            if old_end > end {
                self.written.insert(end, (old_end, stamp));
            }
        }
    }

    /// Truncates the file, or extends it with zeroes.
    pub fn resize(&mut self, size: u64) {
        self.clear(size, u64::MAX);
        self.size = size;
    }

    /// Returns the data that reading `bytes` bytes at `start` must produce.
    pub fn read(&self, start: u64, bytes: usize) -> Vec<u8> {
        let end = (start + bytes as u64).min(self.size);
        let mut found = vec![0; usize::try_from(end.saturating_sub(start)).unwrap_or_default()];
        for (old_start, (old_end, stamp)) in self.written.range(..end) {
            let from = start.max(*old_start);
            let to = end.min(*old_end);
            if from < to {
                pattern::fill(*stamp, from, &mut found[(from - start) as usize..(to - start) as usize]);
            }
        }
        found
    }

    /// Returns the hash of the test file's expected content. Scanning the real file must give the same hash.
    pub fn digest(&self) -> &str {
        self.digest.get_or_init(|| {
            let mut digest = Digest::default();
            let piece = PIECE_BYTES as u64;
            let mut done = 0;
            for (start, (end, _)) in &self.written {
                let mut at = (start / piece * piece).max(done);
                while at < *end {
                    digest.add(at, &self.read(at, PIECE_BYTES));
                    at += piece;
                }
                done = at;
            }
            digest.text()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::Extents;
    use crate::content::{Digest, PIECE_BYTES};

    /// Random operations on extents must match the same operations on a byte vector.
    #[test]
    fn as_plain_bytes() {
        let mut random = fastrand::Rng::with_seed(1);
        let mut extents = Extents::default();
        let mut plain: Vec<u8> = Vec::new();
        for stamp in 1..2_000 {
            let start = random.usize(..30_000);
            let bytes = random.usize(1..10_000);
            match random.u32(..4) {
                0 => {
                    extents.resize(start as u64);
                    plain.resize(start, 0);
                }
                1 => {
                    extents.clear(start as u64, (start + bytes) as u64);
                    let end = plain.len().min(start + bytes);
                    plain[start.min(end)..end].fill(0);
                }
                _ => {
                    extents.write(start as u64, bytes as u64, stamp);
                    plain.resize(plain.len().max(start + bytes), 0);
                    crate::pattern::fill(stamp, start as u64, &mut plain[start..start + bytes]);
                }
            }
            assert_eq!(extents.size(), plain.len() as u64, "after {stamp}");
            let end = plain.len().min(start + bytes);
            assert_eq!(extents.read(start as u64, bytes), plain[start.min(end)..end], "after {stamp}");
            if stamp % 100 == 0 {
                let mut digest = Digest::default();
                plain
                    .chunks(PIECE_BYTES)
                    .enumerate()
                    .for_each(|(i, piece)| digest.add((i * PIECE_BYTES) as u64, piece));
                assert_eq!(extents.digest(), digest.text(), "after {stamp}");
            }
        }
    }
}
