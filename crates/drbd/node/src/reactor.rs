//! The single point at which a resource's thread waits for disk completions and descriptor readiness.
//!
//! Descriptors are watched with epoll, because closing a descriptor ends its watch, whereas an io_uring poll
//! would keep it open. Reads, writes and flushes use io_uring if the kernel permits it, and a thread pool
//! otherwise. Zeroing and discards always use a thread pool.

mod disk;
mod fixed_buffers;
#[cfg(test)]
mod tests;
mod uring;

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use block::Buffer;
use drbd_engine::event::IoFault;
use rustix::event::epoll::{self, CreateFlags, EventData, EventFlags};
use rustix::event::{EventfdFlags, Timespec, eventfd};
use rustix::io::Errno;

use crate::driver::{DiskOp, DiskToken};
pub use disk::Disk;
use disk::Transfer;
use uring::Uring;

/// Maximum number of ready descriptors reported by one wait. The rest are reported by the next.
const EVENTS_PER_TURN: usize = 64;

/// The epoll key of the eventfd through which the disk threads signal completions.
const THREADS_KEY: u64 = u64::MAX;

/// Longest single wait. A much longer timeout would need epoll_pwait2(2), which requires Linux 5.11.
const TIMEOUT_MAX: Duration = Duration::from_secs(3600);

/// The readiness events to watch a descriptor for.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Interest {
    pub readable: bool,
    pub writable: bool,
}

impl Interest {
    pub const READ: Self = Self { readable: true, writable: false };
    pub const WRITE: Self = Self { readable: false, writable: true };

    fn flags(self) -> EventFlags {
        let mut flags = EventFlags::empty();
        flags.set(EventFlags::IN, self.readable);
        flags.set(EventFlags::OUT, self.writable);
        flags
    }
}

/// An event returned by [`Reactor::wait`].
#[derive(Debug)]
pub enum Completion {
    /// A disk operation has finished.
    Disk {
        token: DiskToken,
        /// The result of the disk operation. A successful read returns its buffer.
        outcome: Result<Option<Buffer>, IoFault>,
    },
    /// The descriptor registered under this key is ready. Level-triggered: it is reported until it is no
    /// longer ready.
    Ready(u64),
}

/// A finished disk operation: its index in the reactor's table, and the number of bytes that its system call
/// transferred or the error.
type CallResult = (usize, io::Result<usize>);

enum Entry {
    Free { next: Option<usize> },
    Disk { token: DiskToken, disk: Rc<Disk>, op: DiskOp, done_bytes: usize },
}

/// The channel through which disk threads deliver results and wake the reactor.
#[derive(Clone)]
struct ResultSender {
    sender: Sender<CallResult>,
    wake: Arc<OwnedFd>,
}

impl ResultSender {
    fn send(&self, ended: CallResult) {
        // The reactor may have been dropped while this call was hanging.
        if self.sender.send(ended).is_ok() {
            let _ = rustix::io::write(&*self.wake, &1_u64.to_ne_bytes());
        }
    }
}

/// Submits disk operations, watches descriptors, and waits for both. Belongs to one thread.
///
/// The reactor owns the buffer of each operation until the operation completes, and reissues partial or
/// interrupted transfers.
pub struct Reactor {
    uring: Option<Uring>,
    epoll: OwnedFd,
    results: ResultSender,
    from_threads: Receiver<CallResult>,
    entries: Vec<Entry>,
    free: Option<usize>,
    /// Scratch space that is reused by every wait.
    events: Vec<epoll::Event>,
    finished: Vec<CallResult>,
}

/// Leaks the buffers of unfinished operations, because the kernel may still read or write them.
impl Drop for Reactor {
    fn drop(&mut self) {
        for entry in self.entries.drain(..) {
            if let Entry::Disk { op, .. } = entry {
                std::mem::forget(op);
            }
        }
    }
}

impl Reactor {
    /// Creates a reactor for the calling thread.
    ///
    /// # Errors
    /// If the epoll instance or the eventfd cannot be created.
    pub fn new() -> io::Result<Self> {
        let uring = Uring::new()
            .inspect_err(
                |error| tracing::info!(%error, "io_uring is not available; using threads for disk I/O"),
            )
            .ok();
        let epoll = epoll::create(CreateFlags::CLOEXEC)?;
        let wake = Arc::new(eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?);
        epoll::add(&epoll, &*wake, EventData::new_u64(THREADS_KEY), EventFlags::IN)?;
        let (sender, from_threads) = channel();
        Ok(Self {
            uring,
            epoll,
            results: ResultSender { sender, wake },
            from_threads,
            entries: Vec::new(),
            free: None,
            events: Vec::with_capacity(EVENTS_PER_TURN),
            finished: Vec::new(),
        })
    }

    fn insert(&mut self, entry: Entry) -> usize {
        match self.free {
            Some(index) => {
                let Entry::Free { next } = self.entries[index] else {
                    unreachable!("the free list holds free entries")
                };
                self.free = next;
                self.entries[index] = entry;
                index
            }
            None => {
                self.entries.push(entry);
                self.entries.len() - 1
            }
        }
    }

    fn remove(&mut self, index: usize) -> Entry {
        let entry = std::mem::replace(&mut self.entries[index], Entry::Free { next: self.free });
        self.free = Some(index);
        entry
    }

    /// Starts a disk operation. [`wait`](Self::wait) reports its completion under `token`.
    pub fn submit(&mut self, token: DiskToken, disk: Rc<Disk>, op: DiskOp) {
        let index = self.insert(Entry::Disk { token, disk, op, done_bytes: 0 });
        self.issue(index);
    }

    fn issue(&mut self, index: usize) {
        let Entry::Disk { disk, op, done_bytes, .. } = &mut self.entries[index] else { return };
        let ended = || {
            let results = self.results.clone();
            move |result| results.send((index, result))
        };
        let mut transfer = |call: Transfer, buffer: Option<&Buffer>| match &mut self.uring {
            Some(uring) => {
                uring.transfer(index, disk.as_fd(), call, buffer);
                Ok(())
            }
            None => disk.transfer(call, ended()),
        };
        let queued = match op {
            DiskOp::Read { offset, buffer } => {
                let rest = &mut buffer[*done_bytes..];
                let offset = *offset + *done_bytes as u64;
                transfer(Transfer::Read { into: rest.as_mut_ptr(), len: rest.len(), offset }, Some(buffer))
            }
            DiskOp::Write { offset, data, fua } => {
                let rest = &data.bytes()[*done_bytes..];
                let offset = *offset + *done_bytes as u64;
                let flags = if *fua { libc::RWF_DSYNC } else { 0 };
                transfer(
                    Transfer::Write { from: rest.as_ptr(), len: rest.len(), offset, flags },
                    Some(&data.buffer),
                )
            }
            DiskOp::Flush => transfer(Transfer::Flush, None),
            DiskOp::Zero { offset, len, may_unmap } => {
                disk.zero(*offset..*offset + *len, *may_unmap, ended())
            }
        };
        if let Err(error) = queued {
            // Running out of threads is not a disk error. Abort, so that the supervisor starts a new worker.
            tracing::error!(%error, "cannot start a thread for disk I/O; aborting the worker");
            logging::flush();
            std::process::abort();
        }
    }

    /// Watches a descriptor until it is closed or passed to [`unwatch`](Self::unwatch).
    ///
    /// # Errors
    /// From epoll_ctl(2).
    pub fn watch(&mut self, key: u64, fd: impl AsFd, interest: Interest) -> io::Result<()> {
        Ok(epoll::add(&self.epoll, fd, EventData::new_u64(key), interest.flags())?)
    }

    /// Changes the events that a watched descriptor is reported for.
    ///
    /// # Errors
    /// From epoll_ctl(2).
    pub fn rewatch(&mut self, key: u64, fd: impl AsFd, interest: Interest) -> io::Result<()> {
        Ok(epoll::modify(&self.epoll, fd, EventData::new_u64(key), interest.flags())?)
    }

    /// Stops watching a descriptor.
    ///
    /// # Errors
    /// From epoll_ctl(2).
    pub fn unwatch(&mut self, fd: impl AsFd) -> io::Result<()> {
        Ok(epoll::delete(&self.epoll, fd)?)
    }

    /// Submits the queued operations now if they have much data, so that the disk writes it while it is copied to
    /// the peer's socket. An error is left for [`wait`](Self::wait) to report.
    pub fn start_large_writes(&mut self) {
        if let Some(uring) = &mut self.uring {
            uring.start_large_writes();
        }
    }

    /// Submits the queued operations and waits for a completion, a ready descriptor or the timeout.
    ///
    /// # Errors
    /// From io_uring_enter(2) and epoll_wait(2), except for `EINTR`.
    pub fn wait(&mut self, timeout: Option<Duration>, out: &mut Vec<Completion>) -> io::Result<()> {
        let mut ended = std::mem::take(&mut self.finished);
        self.events.clear();
        match &mut self.uring {
            Some(uring) if !uring.is_better_left() => {
                if uring.wait(self.epoll.as_fd(), timeout, &mut ended)? {
                    self.poll(Duration::ZERO)?;
                }
            }
            _ => self.poll(timeout.unwrap_or(TIMEOUT_MAX).min(TIMEOUT_MAX))?,
        }
        if self.events.iter().any(|event| event.data.u64() == THREADS_KEY) {
            // Reset the eventfd before draining the channel, so that a later result wakes the reactor again.
            let _ = rustix::io::read(&*self.results.wake, &mut [0; 8]);
            ended.extend(self.from_threads.try_iter());
        }
        for (index, result) in ended.drain(..) {
            out.extend(self.completed(index, result));
        }
        self.finished = ended;
        let keys = self.events.iter().map(|event| event.data.u64());
        out.extend(keys.filter(|&key| key != THREADS_KEY).map(Completion::Ready));
        Ok(())
    }

    fn poll(&mut self, timeout: Duration) -> io::Result<()> {
        let timeout =
            Timespec { tv_sec: timeout.as_secs().cast_signed(), tv_nsec: timeout.subsec_nanos().into() };
        match epoll::wait(&self.epoll, rustix::buffer::spare_capacity(&mut self.events), Some(&timeout)) {
            Ok(_) | Err(Errno::INTR) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Handles the result of the system call for the disk operation at `index`. Returns `None` if the call
    /// was interrupted or partial and has been reissued.
    fn completed(&mut self, index: usize, result: io::Result<usize>) -> Option<Completion> {
        let Entry::Disk { op, done_bytes, .. } = &mut self.entries[index] else { return None };
        let total_bytes: usize = match op {
            DiskOp::Read { buffer, .. } => buffer.len(),
            DiskOp::Write { data, .. } => data.len,
            DiskOp::Flush | DiskOp::Zero { .. } => 0,
        };
        let is_done: io::Result<bool> = match result {
            Err(error) if matches!(Errno::from_io_error(&error), Some(Errno::INTR | Errno::AGAIN)) => {
                Ok(false)
            }
            Err(error) => Err(error),
            // The transfer reached the end of the device.
            Ok(0) if *done_bytes < total_bytes => Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(bytes) => {
                *done_bytes += bytes;
                Ok(*done_bytes >= total_bytes)
            }
        };
        if matches!(is_done, Ok(false)) {
            self.issue(index);
            return None;
        }
        let Entry::Disk { token, op, .. } = self.remove(index) else { return None };
        let outcome = match (is_done, op) {
            (Err(error), _) => {
                tracing::error!(%error, "I/O error on the backing device");
                Err(IoFault)
            }
            (Ok(_), DiskOp::Read { buffer, .. }) => Ok(Some(buffer)),
            (Ok(_), _) => Ok(None),
        };
        Some(Completion::Disk { token, outcome })
    }
}
