//! Presents a device through ublk.

use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;

use block::Buffer;
use parking_lot::Mutex;
use rustix::fs::FileType;
use rustix::io::Errno;
use ublk::{Device, Operation, Queue, Tag};

use crate::batch::Batch;
use crate::extent::{Access, BadExtent, sectors};
use crate::inflight::InFlight;
use crate::node::StagedNode;
use crate::request::{Fault, Frontend, Op, Request, RequestId};

/// The requests of a ublk device. Only one thread may ever poll it, and the device can start once that thread has
/// called `send_replies`.
pub struct UblkQueue {
    device: Device,
    queue: Queue,
    size_bytes: Arc<AtomicU64>,
    in_flight: InFlight<Tag>,
}

impl UblkQueue {
    /// Opens the queue through a temporary device node beside `node`.
    ///
    /// # Errors
    /// If the device is gone or has another server.
    pub fn open(device: Device, node: &Path) -> io::Result<Self> {
        let number = device.queue_number()?;
        let file = StagedNode::beside(node)
            .and_then(|staged| staged.open(FileType::CharacterDevice, number, Access::ReadWrite))
            .map_err(io::Error::other)?;
        let size_bytes = Arc::new(device.geometry()?.size_bytes.into());
        Ok(Self { device, queue: Queue::new(file)?, size_bytes, in_flight: InFlight::new() })
    }

    pub fn resizer(&self) -> UblkResizer {
        UblkResizer { device: Mutex::new(self.device), size_bytes: Arc::clone(&self.size_bytes) }
    }

    fn validate(&self, request: &ublk::Request) -> Result<Op, BadExtent> {
        let range = sectors(request.offset_bytes, request.len_bytes, self.size_bytes.load(SeqCst));
        Ok(match request.operation {
            Operation::Read => Op::Read(range?),
            Operation::Write(_) => Op::Write { range: range?, fua: false },
            Operation::Flush => Op::Flush,
            // As on a loop device, a discarded range reads as zeroes.
            Operation::Discard => Op::WriteZeroes { range: range?, may_unmap: true },
            Operation::WriteZeroes { may_unmap } => Op::WriteZeroes { range: range?, may_unmap },
        })
    }
}

impl AsFd for UblkQueue {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.queue.as_fd()
    }
}

impl Frontend for UblkQueue {
    fn poll(&mut self, requests: &mut Vec<Request>) -> io::Result<()> {
        let mut batch = Batch::default();
        // The requests of a dropped queue wait for a recovery, which only a new worker starts.
        for request in self.queue.receive(|bytes| batch.add(bytes)).expect("the kernel accepts ublk commands")
        {
            match self.validate(&request) {
                Ok(op) => {
                    let payload =
                        if let Operation::Write(data) = request.operation { Some(data) } else { None };
                    requests.push(Request { id: self.in_flight.insert(request.tag), op, payload });
                }
                Err(bad) => self.queue.complete(request.tag, Err(bad.into())),
            }
        }
        Ok(())
    }

    fn complete(&mut self, id: RequestId, outcome: Result<Option<Buffer>, Fault>) {
        match self.in_flight.remove(id) {
            Some(tag) => self.queue.complete(tag, outcome.map_err(Errno::from)),
            None => tracing::error!(?id, "completion for a request that is not in flight"),
        }
    }

    fn send_replies(&mut self) {
        if let Err(why) = self.queue.submit() {
            tracing::error!(device = self.device.name(), %why, "cannot send ublk completions to the kernel");
        }
    }

    /// The kernel learns of the size through [`UblkResizer::update_size`].
    fn resize(&mut self, size_bytes: u64) {
        self.size_bytes.store(size_bytes, SeqCst);
    }
}

/// Gives a ublk device the current size of its [`UblkQueue`].
#[derive(Debug)]
pub struct UblkResizer {
    /// Locked during an update, so that an older size cannot overtake a newer one.
    device: Mutex<Device>,
    size_bytes: Arc<AtomicU64>,
}

impl UblkResizer {
    /// Must not be called from the thread that serves the queue.
    ///
    /// # Errors
    /// If the device is gone.
    pub fn update_size(&self) -> io::Result<()> {
        self.device.lock().set_size(self.size_bytes.load(SeqCst))
    }
}
