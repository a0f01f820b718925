//! The one place where a resource waits: for operations at disks, and for the readiness of everything else.
//!
//! Descriptors are watched by an epoll instance: closing a descriptor ends its watch, whereas a poll in an io_uring would keep
//! it open. Reads, writes and flushes go through io_uring where the kernel grants it, and to threads otherwise. Zeroing and
//! discards always go to threads.

mod disk;
#[cfg(test)]
mod tests;
mod threads;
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

use crate::shell::{DiskOp, DiskToken};
pub use disk::Disk;
use disk::Transfer;
use uring::Uring;

/// Descriptors reported in one turn at most; the others come in the next.
const EVENTS_PER_TURN: usize = 64;

/// Key of the eventfd by which threads say that a call has ended.
const THREADS: u64 = u64::MAX;

/// A longer timeout would need epoll_pwait2(2) of Linux 5.11.
const TIMEOUT_MAX: Duration = Duration::from_secs(3600);

/// What of a descriptor is watched.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Interest {
    /// That it can be read.
    pub readable: bool,
    /// That it can be written.
    pub writable: bool,
}

impl Interest {
    /// Only reading.
    pub const READ: Self = Self { readable: true, writable: false };
    /// Only writing.
    pub const WRITE: Self = Self { readable: false, writable: true };

    fn flags(self) -> EventFlags {
        let mut flags = EventFlags::empty();
        flags.set(EventFlags::IN, self.readable);
        flags.set(EventFlags::OUT, self.writable);
        flags
    }
}

/// What a wait brought.
#[derive(Debug)]
pub enum Completion {
    /// A disk has ended an operation.
    Disk {
        /// Which.
        token: DiskToken,
        /// The buffer of a read.
        outcome: Result<Option<Buffer>, IoFault>,
    },
    /// The descriptor of this key is ready, and is reported again as long as it is.
    Ready(u64),
}

/// The index of an entry, and how many bytes its call has transferred.
type Ended = (usize, io::Result<usize>);

enum Entry {
    Free { next: Option<usize> },
    Disk { token: DiskToken, disk: Rc<Disk>, op: DiskOp, done_bytes: usize },
}

/// The way from the disks' threads to the ring.
#[derive(Clone)]
struct Results {
    sender: Sender<Ended>,
    wake: Arc<OwnedFd>,
}

impl Results {
    fn send(&self, ended: Ended) {
        // The ring may be gone before a call that hung ends.
        if self.sender.send(ended).is_ok() {
            let _ = rustix::io::write(&*self.wake, &1_u64.to_ne_bytes());
        }
    }
}

/// The ring and what is under way on it.
pub struct Ring {
    uring: Option<Uring>,
    epoll: OwnedFd,
    results: Results,
    from_threads: Receiver<Ended>,
    entries: Vec<Entry>,
    free: Option<usize>,
    /// Room for what a wait brings, used again and again.
    events: Vec<epoll::Event>,
    ended: Vec<Ended>,
}

/// What hangs in a disk outlives the ring: the kernel may still write to its bytes, or read them.
impl Drop for Ring {
    fn drop(&mut self) {
        for entry in self.entries.drain(..) {
            if let Entry::Disk { op, .. } = entry {
                std::mem::forget(op);
            }
        }
    }
}

impl Ring {
    /// A ring for the calling thread.
    ///
    /// # Errors
    /// If the kernel grants no more descriptors.
    pub fn new() -> io::Result<Self> {
        let uring: Option<Uring> = Uring::new()
            .inspect_err(|error| tracing::info!(%error, "io_uring is not available; threads do the disk I/O"))
            .ok();
        let epoll: OwnedFd = epoll::create(CreateFlags::CLOEXEC)?;
        let wake = Arc::new(eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?);
        epoll::add(&epoll, &*wake, EventData::new_u64(THREADS), EventFlags::IN)?;
        let (sender, from_threads) = channel();
        Ok(Self {
            uring,
            epoll,
            results: Results { sender, wake },
            from_threads,
            entries: Vec::new(),
            free: None,
            events: Vec::with_capacity(EVENTS_PER_TURN),
            ended: Vec::new(),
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

    /// Gives an operation to a disk.
    pub fn disk(&mut self, token: DiskToken, disk: Rc<Disk>, op: DiskOp) {
        let index = self.insert(Entry::Disk { token, disk, op, done_bytes: 0 });
        self.issue(index);
    }

    fn issue(&mut self, index: usize) {
        let Entry::Disk { disk, op, done_bytes, .. } = &mut self.entries[index] else { return };
        let ended = || {
            let results: Results = self.results.clone();
            move |result| results.send((index, result))
        };
        let mut transfer = |call: Transfer| match &mut self.uring {
            Some(uring) => {
                uring.transfer(index, disk.as_fd(), call);
                Ok(())
            }
            None => disk.transfer(call, ended()),
        };
        let queued: io::Result<()> = match op {
            DiskOp::Read { offset, buffer } => {
                let (rest, offset) = (&mut buffer[*done_bytes..], *offset + *done_bytes as u64);
                transfer(Transfer::Read { into: rest.as_mut_ptr(), len: rest.len(), offset })
            }
            DiskOp::Write { offset, data, fua } => {
                let (rest, offset) = (&data.bytes()[*done_bytes..], *offset + *done_bytes as u64);
                let flags = if *fua { libc::RWF_DSYNC } else { 0 };
                transfer(Transfer::Write { from: rest.as_ptr(), len: rest.len(), offset, flags })
            }
            DiskOp::Flush => transfer(Transfer::Flush),
            DiskOp::Zero { offset, len, may_unmap } => {
                disk.zero(*offset..*offset + *len, *may_unmap, ended())
            }
        };
        if let Err(error) = queued {
            // A lack of threads is no fault of the disk: the holder starts a new worker process.
            tracing::error!(%error, "no thread for disk I/O");
            logging::flush();
            std::process::abort();
        }
    }

    /// Watches a descriptor until it is closed or `forget`.
    ///
    /// # Errors
    /// From epoll_ctl(2).
    pub fn watch(&mut self, key: u64, fd: impl AsFd, interest: Interest) -> io::Result<()> {
        Ok(epoll::add(&self.epoll, fd, EventData::new_u64(key), interest.flags())?)
    }

    /// Watches for something else from now on.
    ///
    /// # Errors
    /// From epoll_ctl(2).
    pub fn rewatch(&mut self, key: u64, fd: impl AsFd, interest: Interest) -> io::Result<()> {
        Ok(epoll::modify(&self.epoll, fd, EventData::new_u64(key), interest.flags())?)
    }

    /// Watches no longer.
    ///
    /// # Errors
    /// From epoll_ctl(2).
    pub fn forget(&mut self, fd: impl AsFd) -> io::Result<()> {
        Ok(epoll::delete(&self.epoll, fd)?)
    }

    /// Submits what is queued, and waits until something ends or the time is up.
    ///
    /// # Errors
    /// Of io_uring_enter(2) and epoll_wait(2), beside interruption.
    pub fn wait(&mut self, timeout: Option<Duration>, out: &mut Vec<Completion>) -> io::Result<()> {
        let mut ended: Vec<Ended> = std::mem::take(&mut self.ended);
        self.events.clear();
        match &mut self.uring {
            Some(uring) => {
                if uring.wait(self.epoll.as_fd(), timeout, &mut ended)? {
                    self.poll(Duration::ZERO)?;
                }
            }
            None => self.poll(timeout.unwrap_or(TIMEOUT_MAX).min(TIMEOUT_MAX))?,
        }
        if self.events.iter().any(|event| event.data.u64() == THREADS) {
            // Before the results are taken, so that a later one wakes the ring again.
            let _ = rustix::io::read(&*self.results.wake, &mut [0; 8]);
            ended.extend(self.from_threads.try_iter());
        }
        for (index, result) in ended.drain(..) {
            out.extend(self.completed(index, result));
        }
        self.ended = ended;
        let keys = self.events.iter().map(|event| event.data.u64());
        out.extend(keys.filter(|&key| key != THREADS).map(Completion::Ready));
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

    /// A call has ended. None: it was interrupted or done in part, and is issued again.
    fn completed(&mut self, index: usize, result: io::Result<usize>) -> Option<Completion> {
        let Entry::Disk { op, done_bytes, .. } = &mut self.entries[index] else { return None };
        let due_bytes: usize = match op {
            DiskOp::Read { buffer, .. } => buffer.len(),
            DiskOp::Write { data, .. } => data.len,
            DiskOp::Flush | DiskOp::Zero { .. } => 0,
        };
        let is_done: io::Result<bool> = match result {
            Err(error) if matches!(Errno::from_io_error(&error), Some(Errno::INTR | Errno::AGAIN)) => {
                Ok(false)
            }
            Err(error) => Err(error),
            // The end of the device.
            Ok(0) if *done_bytes < due_bytes => Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(bytes) => {
                *done_bytes += bytes;
                Ok(*done_bytes >= due_bytes)
            }
        };
        if matches!(is_done, Ok(false)) {
            self.issue(index);
            return None;
        }
        let Entry::Disk { token, op, .. } = self.remove(index) else { return None };
        let outcome = match (is_done, op) {
            (Err(error), _) => {
                tracing::error!(%error, "an operation at the backing device failed");
                Err(IoFault)
            }
            (Ok(_), DiskOp::Read { buffer, .. }) => Ok(Some(buffer)),
            (Ok(_), _) => Ok(None),
        };
        Some(Completion::Disk { token, outcome })
    }
}
