//! The data of a regular file, stored in chunks.

use std::io::IoSlice;

/// The chunk size is below glibc's mmap threshold, so that the memory of deleted files is reused.
const CHUNK_BYTES: usize = 64 << 10;
static ZEROES: [u8; CHUNK_BYTES] = [0; CHUNK_BYTES];

/// A file's data as fixed-size chunks. Each stores bytes only up to its last write, and reads as zeroes
/// beyond; an empty chunk is a hole.
#[derive(Debug, Default)]
pub struct Content {
    chunks: Vec<Vec<u8>>,
    size: u64,
    allocated: usize,
}

/// Splits `start..end` at chunk boundaries, yielding each chunk's index and the range within it.
fn pieces(start: u64, end: u64) -> impl Iterator<Item = (usize, std::ops::Range<usize>)> {
    let chunk = CHUNK_BYTES as u64;
    (start / chunk..end.div_ceil(chunk)).filter(move |_| start < end).map(move |number| {
        let base = number * chunk;
        let within = (start.max(base) - base) as usize..(end.min(base + chunk) - base) as usize;
        (number as usize, within)
    })
}

impl Content {
    /// The file's size in bytes.
    pub fn size(&self) -> u64 {
        self.size
    }

    /// The number of bytes stored in memory, excluding holes.
    pub fn allocated(&self) -> u64 {
        self.allocated as u64
    }

    /// Returns up to `length` bytes at `offset` as slices, without copying.
    pub fn read(&self, offset: u64, length: u32) -> Vec<IoSlice<'_>> {
        let end = self.size.min(offset.saturating_add(u64::from(length)));
        let mut parts = Vec::new();
        for (number, within) in pieces(offset, end) {
            let chunk = self.chunks.get(number).map_or(&[][..], Vec::as_slice);
            let start = within.start.min(chunk.len());
            let written = within.end.min(chunk.len());
            parts.push(IoSlice::new(&chunk[start..written]));
            parts.push(IoSlice::new(&ZEROES[..within.len() - (written - start)]));
        }
        parts
    }

    /// Writes `bytes` at `offset`, extending the file if necessary.
    pub fn write(&mut self, offset: u64, mut bytes: &[u8]) {
        let end = offset + bytes.len() as u64;
        self.reach(end);
        for (number, within) in pieces(offset, end) {
            let chunk = &mut self.chunks[number];
            let before = chunk.len();
            if chunk.len() < within.start {
                chunk.resize(within.start, 0);
            }
            let (now, later) = bytes.split_at(within.len());
            let over = now.len().min(chunk.len() - within.start);
            chunk[within.start..within.start + over].copy_from_slice(&now[..over]);
            chunk.extend_from_slice(&now[over..]);
            self.allocated += chunk.len() - before;
            bytes = later;
        }
    }

    fn reach(&mut self, end: u64) {
        self.size = self.size.max(end);
        let chunks = self.size.div_ceil(CHUNK_BYTES as u64) as usize;
        if self.chunks.len() < chunks {
            self.chunks.resize_with(chunks, Vec::new);
        }
    }

    /// Truncates the file, or extends it with a hole.
    pub fn resize(&mut self, size: u64) {
        if size < self.size {
            self.zero(size, self.size);
            self.chunks.truncate(size.div_ceil(CHUNK_BYTES as u64) as usize);
            self.size = size;
        }
        self.reach(size);
    }

    /// Zeroes the part of `start..end` that lies within the file.
    pub fn zero(&mut self, start: u64, end: u64) {
        for (number, within) in pieces(start, end.min(self.size)) {
            let chunk = &mut self.chunks[number];
            if within.end >= chunk.len() {
                self.allocated -= chunk.len().saturating_sub(within.start);
                chunk.truncate(within.start);
                chunk.shrink_to_fit();
            } else {
                chunk[within].fill(0);
            }
        }
    }

    /// Returns the offset of the next data (if `data` is set) or hole at or after `offset`, at chunk
    /// granularity.
    pub fn seek(&self, offset: u64, data: bool) -> Option<u64> {
        if offset >= self.size {
            return None;
        }
        let found = pieces(offset, self.size).find(|&(number, _)| self.chunks[number].is_empty() != data);
        match found {
            Some((number, within)) => Some((number * CHUNK_BYTES + within.start) as u64),
            None => (!data).then_some(self.size),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{CHUNK_BYTES, Content};

    fn all(content: &Content) -> Vec<u8> {
        content.read(0, u32::MAX).iter().flat_map(|part| part.to_vec()).collect()
    }

    #[test]
    fn what_was_written_is_read() {
        let mut content = Content::default();
        let mut plain = Vec::new();
        let end = 3 * CHUNK_BYTES;
        for step in 0..200_usize {
            let at = step * 7919 * 13 % end;
            let bytes = vec![step as u8 + 1; step * 977 % (end - at)];
            if step % 5 == 4 {
                let size = step * 104_729 % end;
                content.resize(size as u64);
                plain.resize(size, 0);
            } else if step % 7 == 3 {
                content.zero(at as u64, (at + bytes.len()) as u64);
                let len = plain.len();
                plain[at.min(len)..(at + bytes.len()).min(len)].fill(0);
            } else {
                content.write(at as u64, &bytes);
                plain.resize(plain.len().max(at + bytes.len()), 0);
                plain[at..at + bytes.len()].copy_from_slice(&bytes);
            }
            assert!(all(&content) == plain, "step {step}");
        }
    }

    #[test]
    fn holes_are_found() {
        let mut content = Content::default();
        let chunk = CHUNK_BYTES as u64;
        content.write(chunk + 5, b"x");
        content.resize(4 * chunk);
        assert_eq!(content.seek(0, true), Some(chunk));
        assert_eq!(content.seek(chunk + 9, true), Some(chunk + 9));
        assert_eq!(content.seek(chunk + 9, false), Some(2 * chunk));
        assert_eq!(content.seek(2 * chunk, true), None);
        assert_eq!(content.seek(4 * chunk, false), None);
    }
}
