//! The data of a WRITE that is still in the application's or the kernel's pages.

use std::cell::{OnceCell, RefCell};
use std::io;
use std::ops::Range;
use std::os::fd::BorrowedFd;

use block::Buffer;
use fuse::Pages;
use gfs2_fs::LentData;
use parking_lot::MutexGuard;

pub struct LentPages<'a> {
    pages: RefCell<MutexGuard<'a, Pages>>,
    size_bytes: usize,
    copy: OnceCell<Buffer>,
}

impl<'a> LentPages<'a> {
    pub fn new(pages: MutexGuard<'a, Pages>, size_bytes: usize) -> Self {
        Self { pages: pages.into(), size_bytes, copy: OnceCell::new() }
    }
}

impl LentData for LentPages<'_> {
    fn size_bytes(&self) -> usize {
        self.size_bytes
    }

    fn write_to(&self, disk: BorrowedFd<'_>, offset: u64, part: Range<usize>) -> bool {
        self.pages.borrow_mut().write(disk, offset, part).is_ok()
    }

    fn bytes(&self) -> io::Result<&[u8]> {
        if let Some(copy) = self.copy.get() {
            return Ok(copy);
        }
        let mut copy = Buffer::new(self.size_bytes);
        self.pages.borrow_mut().copy_to(&mut copy)?;
        Ok(self.copy.get_or_init(|| copy))
    }
}
