//! The pages that a READ or WRITE lends to the server. The kernel registers them as buffer 0 of the ring that fetched
//! the request, and only io_uring operations can reach them.

use std::fs::File;
use std::io::{self, PipeReader, PipeWriter, Read};
use std::ops::Range;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::os::unix::fs::FileExt;

use io_uring::types::Fd;
use io_uring::{IoUring, opcode, squeue};
use rustix::fs::{MemfdFlags, memfd_create};

use super::execute;

/// The ring of one queue entry, with the pages of its current request.
pub struct Pages {
    ring: IoUring<squeue::Entry128>,
    /// The parts of the reply that are in the pages already.
    filled: Vec<Range<usize>>,
    /// Brings the data of a WRITE into memory. It is empty between requests.
    pipe: Option<(PipeReader, PipeWriter)>,
}

impl Pages {
    pub(super) fn new(is_zero_copy: bool) -> io::Result<Self> {
        let ring = IoUring::builder().build(2)?;
        if is_zero_copy {
            ring.submitter().register_buffers_sparse(1)?;
        }
        Ok(Self { ring, filled: Vec::new(), pipe: None })
    }

    /// Runs the command that fetches the next request, and returns its result.
    ///
    /// # Safety
    /// As for [`execute`].
    pub(super) unsafe fn fetch(&mut self, command: &squeue::Entry128) -> io::Result<i32> {
        self.filled.clear();
        // SAFETY: the caller's.
        unsafe { execute(&mut self.ring, command) }
    }

    /// Reads the bytes `part` of the reply from `file` at `offset`.
    ///
    /// # Errors
    /// From the read: EINVAL if `file` has `O_DIRECT` and the application's buffer is not aligned. That part must
    /// then be supplied in memory.
    pub fn read(&mut self, file: BorrowedFd<'_>, offset: u64, part: Range<usize>) -> io::Result<()> {
        // The address is an offset within the lent pages.
        let at: *mut u8 = std::ptr::without_provenance_mut(part.start);
        let read = opcode::ReadFixed::new(Fd(file.as_raw_fd()), at, part.len() as u32, 0);
        // SAFETY: the read does not touch this process's memory.
        match unsafe { execute(&mut self.ring, &read.offset(offset).build().into()) }? {
            error @ ..0 => Err(io::Error::from_raw_os_error(-error)),
            bytes if bytes as usize != part.len() => Err(io::ErrorKind::UnexpectedEof.into()),
            _ => {
                self.filled.push(part);
                Ok(())
            }
        }
    }

    /// Writes as much of the bytes `part` of a WRITE as `file` takes at once, and returns how many that is.
    fn write_some(&mut self, file: BorrowedFd<'_>, offset: u64, part: Range<usize>) -> io::Result<usize> {
        let at: *const u8 = std::ptr::without_provenance(part.start);
        let write = opcode::WriteFixed::new(Fd(file.as_raw_fd()), at, part.len() as u32, 0);
        // SAFETY: the write does not touch this process's memory.
        match unsafe { execute(&mut self.ring, &write.offset(offset).build().into()) }? {
            error @ ..0 => Err(io::Error::from_raw_os_error(-error)),
            0 => Err(io::ErrorKind::WriteZero.into()),
            bytes => Ok(bytes as usize),
        }
    }

    /// Writes the bytes `part` of a WRITE to `file` at `offset`.
    ///
    /// # Errors
    /// From the write, of which any part may have happened: EINVAL if `file` has `O_DIRECT` and the application's
    /// buffer is not aligned.
    pub fn write(&mut self, file: BorrowedFd<'_>, offset: u64, part: Range<usize>) -> io::Result<()> {
        let wanted = part.len();
        let is_whole = self.write_some(file, offset, part)? == wanted;
        if is_whole { Ok(()) } else { Err(io::ErrorKind::WriteZero.into()) }
    }

    /// Copies the start of a WRITE's data.
    ///
    /// # Errors
    /// If memory or descriptors have run out.
    pub fn copy_to(&mut self, into: &mut [u8]) -> io::Result<()> {
        // A write to a memfd would be left to another thread of the kernel.
        let (mut reader, writer) = self.pipe.take().map_or_else(io::pipe, Ok)?;
        let mut done: usize = 0;
        while done < into.len() {
            let bytes = self.write_some(writer.as_fd(), u64::MAX, done..into.len())?;
            reader.read_exact(&mut into[done..done + bytes])?;
            done += bytes;
        }
        self.pipe = Some((reader, writer));
        Ok(())
    }

    /// Copies all parts of `reply` that [`Self::read`] has not filled. The pages would otherwise expose old memory.
    pub(super) fn complete(&mut self, reply: &[u8]) -> io::Result<()> {
        let gaps = gaps(&mut self.filled, reply.len());
        if gaps.is_empty() {
            return Ok(());
        }
        let bounce: File = memfd_create("fuse-read", MemfdFlags::CLOEXEC)?.into();
        gaps.into_iter().try_for_each(|gap| {
            bounce.write_all_at(&reply[gap.clone()], 0)?;
            self.read(bounce.as_fd(), 0, gap)
        })
    }
}

fn gaps(filled: &mut [Range<usize>], len: usize) -> Vec<Range<usize>> {
    filled.sort_by_key(|part| part.start);
    let (mut gaps, mut done): (Vec<Range<usize>>, usize) = (Vec::new(), 0);
    for part in filled.iter().chain([&(len..len)]) {
        gaps.extend(Some(done..part.start.min(len)).filter(|gap| !gap.is_empty()));
        done = done.max(part.end);
    }
    gaps
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn exactly_the_unfilled_bytes_are_copied(parts in prop::collection::vec((0..30_usize, 0..9_usize), 0..5), len in 0..30_usize) {
            let mut filled: Vec<_> = parts.into_iter().map(|(start, len)| start..start + len).collect();
            let unfilled: Vec<_> = (0..len).filter(|at| !filled.iter().any(|part| part.contains(at))).collect();
            prop_assert_eq!(Vec::from_iter(super::gaps(&mut filled, len).into_iter().flatten()), unfilled);
        }
    }
}
