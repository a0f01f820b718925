//! System calls on the data of files.

use std::ops::Range;
use std::time::Duration;

use gfs2_fs::{Error, FileRequest, HandoverKey, WriteMode};

use super::kernel::Inode;
use super::session::{Outcome, Session};
use super::supervisor::Request;
use crate::gfs2::cells::{self, CELLS};
use crate::gfs2::history::{CallId, Object, Seen, Value};

/// The number of cells in a page of the kernel's cache.
const PAGE_CELLS: u32 = 8;

impl Session {
    fn announce_write(&self, call: CallId, file: &Inode, cells: Range<u32>, stamp: u32) {
        self.announce(call, Object::Extent(file.tag), 0..cells.end, Value::Is(1));
        self.announce(call, Object::Data(file.tag), cells, Value::Is(stamp));
    }

    /// Reads a file past the page cache.
    pub fn read_directly(&self, file: &Inode, cells: Range<u32>) -> Outcome {
        self.call(format_args!("read({file:?}, {cells:?})"), &[], |call| {
            let mut bytes = cells::fill(u32::MAX, cells.len() as u32);
            let length = self
                .request(|request| request.files.read(file.ino, cells::offset_of(cells.start), &mut bytes))?;
            self.judge(|history| cells::read_data(history, call, file.tag, cells.start, &bytes[..length]));
            if length < bytes.len() {
                let end = cells.start + cells::count(length as u64);
                self.judge(|history| history.read(call, Object::Extent(file.tag), end..end + 1, 0));
            }
            Ok(())
        })
    }

    /// Reads the page with this cell through the page cache, and returns whether the cell exists.
    pub fn read_page(&self, file: &Inode, cell: u32) -> Outcome<bool> {
        let first = cell - cell % PAGE_CELLS;
        self.call(format_args!("read_page({file:?}, {first})"), &[], |call| {
            let page: Vec<u8> = match self.kernel.page(file, first.into()) {
                Some(cached) => cached,
                None => self.kernel.with_busy_page(file, || {
                    self.supervisor.request(|request| self.request_page(&request.files, file, first))
                })?,
            };
            self.judge(|history| cells::read_data(history, call, file.tag, first, &page));
            Ok(first + cells::count(page.len() as u64) > cell)
        })
    }

    fn request_page(&self, files: &FileRequest<'_>, file: &Inode, first: u32) -> Result<Vec<u8>, Error> {
        let since = self.kernel.version();
        let mut page = cells::fill(u32::MAX, PAGE_CELLS);
        let length = files.read_for_page_cache(file.ino, cells::offset_of(first), &mut page)?.len;
        page.truncate(length);
        threads::sleep(Duration::ZERO);
        self.kernel.cache_page(file, first.into(), &page, since);
        Ok(page)
    }

    fn request_write(&self, file: &Inode, offset: Option<u64>, bytes: &[u8]) -> Result<u64, Error> {
        // The handler checks the file's flags first, and holds no glock between that and the write.
        self.request(|request| request.files.attributes_for_change(file.ino))?;
        self.request(|Request { server, files, .. }| {
            files.write_once(&*server.handover, file.ino, offset, bytes, WriteMode::Cached)
        })
    }

    pub fn write(&self, file: &Inode, cells: Range<u32>) -> Outcome {
        self.write_cells(file, cells, false)
    }

    fn write_cells(&self, file: &Inode, cells: Range<u32>, is_writeback: bool) -> Outcome {
        let stamp = self.new_stamp();
        self.call(format_args!("write({file:?}, {cells:?}, {stamp})"), &[], |call| {
            self.announce_write(call, file, cells.clone(), stamp);
            let bytes = cells::fill(stamp, cells.len() as u32);
            let request = || self.request_write(file, Some(cells::offset_of(cells.start)), &bytes).map(drop);
            if is_writeback {
                self.kernel.write_back(file, request)
            } else {
                self.kernel.change(&[file], request)
            }
        })
    }

    pub fn append(&self, file: &Inode, length: u32) -> Outcome<u32> {
        let stamp = self.new_stamp();
        self.call(format_args!("append({file:?}, {length} cells of {stamp})"), &[], |call| {
            // Until the call returns, the data may go anywhere.
            self.announce_write(call, file, 0..CELLS, stamp);
            let offset = self
                .kernel
                .change(&[file], || self.request_write(file, None, &cells::fill(stamp, length)))?;
            let first = cells::count(offset);
            if first < CELLS {
                self.judge(|history| history.check(call, (Object::Extent(file.tag), first), Seen::Is(0)));
            }
            self.site.history.with(|history| history.retract(call));
            self.announce_write(call, file, first..first + length, stamp);
            Ok(first)
        })
    }

    /// Changes a cell through a shared mapping. The dirty page is written back after at most `delay`.
    pub fn store(&self, file: &Inode, cell: u32, delay: Duration) -> Outcome {
        let mapping = self.call(format_args!("mmap({file:?})"), &[], |_| {
            self.request(|Request { server, files, .. }| {
                let mapping = HandoverKey::Mapping { ino: file.ino, open_file: self.new_stamp().into() };
                files.add_mapping(file.ino)?;
                server.handover.set(mapping, 0);
                Ok(mapping)
            })
        })?;
        let stored: Outcome = self.read_page(file, cell).and_then(|exists| {
            if !exists || self.kernel.page(file, (cell - cell % PAGE_CELLS).into()).is_none() {
                return Ok(());
            }
            self.kernel.with_busy_page(file, || {
                self.kernel.wait_for_writeback(delay);
                self.write_cells(file, cell..cell + 1, true)
            })
        });
        self.request(|Request { server, .. }| {
            server.handover.remove(mapping).map(|_| server.fs.glocks().remove_mapping(file.ino))
        });
        stored
    }

    pub fn truncate(&self, file: &Inode, length: u32) -> Outcome {
        self.call(format_args!("truncate({file:?}, {length})"), &[], |call| {
            self.announce(call, Object::Extent(file.tag), 0..length, Value::Is(1));
            self.announce(call, Object::Extent(file.tag), length..CELLS, Value::Is(0));
            self.announce(call, Object::Data(file.tag), length..CELLS, Value::Is(0));
            self.change(file, |files| files.resize(file.ino, cells::offset_of(length))).map(drop)
        })
    }

    pub fn punch_hole(&self, file: &Inode, cells: Range<u32>) -> Outcome {
        self.call(format_args!("punch_hole({file:?}, {cells:?})"), &[], |call| {
            self.announce(call, Object::Data(file.tag), cells.clone(), Value::Is(0));
            self.change(file, |files| files.punch_hole(file.ino, cells::bytes_of(&cells)))
        })
    }

    /// Allocates blocks without changing the size or the data.
    pub fn preallocate(&self, file: &Inode, cells: Range<u32>) -> Outcome {
        self.call(format_args!("fallocate({file:?}, {cells:?})"), &[], |_| {
            self.change(file, |files| files.allocate(file.ino, cells::bytes_of(&cells), true))
        })
    }
}
