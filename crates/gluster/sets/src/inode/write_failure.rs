//! Reports the loss of buffered changes through every descriptor that had the file open for writing.

use std::fmt;
use std::sync::Arc;

use gluster_format::Gfid;
use parking_lot::Mutex;

use crate::{Buffer, Errno, Handle, Result};

/// A failure to flush a file. It keeps one buffer, from which a restarted process learns of the failure.
pub struct WriteFailure {
    gfid: Gfid,
    errno: Errno,
    /// Absent if the file was never created, so that the next process cannot open it.
    record: Option<Box<dyn Buffer>>,
}

impl fmt::Debug for WriteFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.errno.fmt(f)
    }
}

impl WriteFailure {
    pub fn new(gfid: Gfid, errno: Errno, record: Option<Box<dyn Buffer>>) -> Arc<Self> {
        Arc::new(Self { gfid, errno, record })
    }

    /// Attaches the failure to an open file, if that could have written the changes.
    pub fn report_to(self: &Arc<Self>, handle: &Handle) {
        if handle.inode.gfid == self.gfid && handle.is_writable() {
            let state = &mut handle.writer.0.lock();
            if !state.is_released {
                state.failure.get_or_insert_with(|| Arc::clone(self));
                state.fails_next_write = true;
            }
        }
    }

    /// Drops a reference. The last one frees the buffer.
    pub fn release(self: Arc<Self>) {
        if let Some(record) = Arc::into_inner(self).and_then(|last| last.record) {
            record.discard();
        }
    }
}

#[derive(Debug, Default)]
pub struct WriterState(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// The file has been written through this handle since its last close(2).
    is_writing: bool,
    failure: Option<Arc<WriteFailure>>,
    fails_next_write: bool,
    is_released: bool,
}

impl WriterState {
    pub fn is_writing(&self) -> bool {
        self.0.lock().is_writing
    }

    pub fn set_writing(&self, is_writing: bool) {
        self.0.lock().is_writing = is_writing;
    }

    /// Fails once after each failure, so that a writer can go on when a full disk has been cleared.
    pub fn check_write(&self) -> Result<()> {
        let fails = std::mem::take(&mut self.0.lock().fails_next_write);
        if fails { self.check_close() } else { Ok(()) }
    }

    /// Keeps the failure, because a child process may close its copy of the descriptor first.
    pub fn check_close(&self) -> Result<()> {
        self.0.lock().failure.as_ref().map_or(Ok(()), |failure| Err(failure.errno))
    }

    pub fn take_failure(&self) -> Result<()> {
        let Some(failure) = self.0.lock().failure.take() else { return Ok(()) };
        let errno = failure.errno;
        failure.release();
        Err(errno)
    }

    pub fn release(&self) {
        self.0.lock().is_released = true;
        // close(2) has reported it.
        let _ = self.take_failure();
    }

    pub fn adopt(&self, old: &Self) {
        *self.0.lock() = std::mem::take(&mut old.0.lock());
    }
}
