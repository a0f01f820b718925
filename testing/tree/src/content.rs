//! Computes a file's content digest, which is independent of its holes, and lists its data extents.

use std::io;
use std::os::fd::AsFd;

use rustix::fs::SeekFrom;
use xxhash_rust::xxh64::Xxh64;

/// The unit in which the digest skips zeroes. No file system under test has larger blocks.
pub const PIECE_BYTES: usize = 4096;

/// Files up to this size are read completely, without trusting their reported holes.
const READ_WHOLE_BYTES_MAX: u64 = 64 << 20;

/// How many bytes are read at a time when a file's content is hashed.
const READ_BYTES: usize = 64 * PIECE_BYTES;

/// A hash of a file's content that ignores all-zero pieces, so that the holes of a sparse file need not be
/// read.
pub struct Digest(Xxh64);

impl Default for Digest {
    fn default() -> Self {
        Self(Xxh64::new(0))
    }
}

impl Digest {
    /// Hashes the data at `offset`, a multiple of [`PIECE_BYTES`]. Offsets must ascend, and only the file's
    /// last piece may be short.
    pub fn add(&mut self, offset: u64, bytes: &[u8]) {
        for (index, piece) in bytes.chunks(PIECE_BYTES).enumerate() {
            if piece.iter().any(|byte| *byte != 0) {
                self.0.update(&(offset + (index * PIECE_BYTES) as u64).to_le_bytes());
                self.0.update(piece);
            }
        }
    }

    /// The digest as 16 hexadecimal digits.
    pub fn text(&self) -> String {
        format!("{:016x}", self.0.digest())
    }
}

/// Returns the start and end of each data extent, according to `SEEK_DATA` and `SEEK_HOLE`.
pub fn extents(file: impl AsFd, size_bytes: u64) -> io::Result<Vec<(u64, u64)>> {
    let mut extents = Vec::new();
    let mut at = 0;
    while at < size_bytes {
        let start = match rustix::fs::seek(&file, SeekFrom::Data(at)) {
            Ok(start) => start,
            Err(rustix::io::Errno::NXIO) => break,
            Err(error) => return Err(error.into()),
        };
        let end = rustix::fs::seek(&file, SeekFrom::Hole(start))?;
        if end <= start || start < at {
            return Err(io::Error::other(format!("SEEK_DATA from {at} gives {start}, SEEK_HOLE {end}")));
        }
        extents.push((start, end));
        at = end;
    }
    Ok(extents)
}

/// Computes the digest of an open file. For a large file, reads only `extents`.
pub fn digest(file: impl AsFd, size_bytes: u64, extents: &[(u64, u64)]) -> io::Result<Digest> {
    let mut digest = Digest::default();
    if size_bytes <= READ_WHOLE_BYTES_MAX {
        add_range(&mut digest, &file, 0, size_bytes)?;
        return Ok(digest);
    }
    let piece = PIECE_BYTES as u64;
    // Two extents may share a piece, which must be hashed only once.
    let mut done = 0;
    for (start, end) in extents {
        let start = (start / piece * piece).max(done);
        done = end.next_multiple_of(piece).min(size_bytes).max(done);
        add_range(&mut digest, &file, start, done)?;
    }
    Ok(digest)
}

fn add_range(digest: &mut Digest, file: impl AsFd, mut at: u64, end: u64) -> io::Result<()> {
    let mut buffer = vec![0; READ_BYTES];
    while at < end {
        let wanted = buffer.len().min(usize::try_from(end - at).unwrap_or(usize::MAX));
        let mut filled = 0;
        while filled < wanted {
            match rustix::io::pread(&file, &mut buffer[filled..wanted], at + filled as u64)? {
                0 => {
                    return Err(io::Error::other(format!(
                        "unexpected end of file at {}",
                        at + filled as u64
                    )));
                }
                count => filled += count,
            }
        }
        digest.add(at, &buffer[..filled]);
        at += filled as u64;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{Digest, PIECE_BYTES, digest, extents};

    #[test]
    fn a_hole_reads_as_zeros() {
        use std::os::unix::fs::FileExt;
        let file = tempfile::tempfile().expect("a file");
        let size = 1 << 30;
        file.set_len(size).expect("its size");
        let far = 999 * PIECE_BYTES as u64;
        file.write_all_at(b"far", far).expect("a write");
        let extents = extents(&file, size).expect("extents");
        let mut expected = Digest::default();
        let mut piece = vec![0; PIECE_BYTES];
        expected.add(0, &piece);
        piece[..3].copy_from_slice(b"far");
        expected.add(far, &piece);
        assert_eq!(digest(&file, size, &extents).expect("a digest").text(), expected.text());
    }
}
