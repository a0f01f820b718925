//! All queues of a mount on one io_uring, for a server with an event loop.

use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};

use io_uring::{IoUring, squeue};

use super::entry::{Entry, Reply, has_request};
use super::queues;
use crate::call::Call;
use crate::device::Device;
use crate::session::Negotiated;

const SUBMISSIONS: u32 = 256;

/// Exchanges replies for requests in batches. Its descriptor is readable while a request is pending.
///
/// A queue gets another entry whenever all of its own are in use, so requests that wait never hold up others.
pub struct Ring {
    ring: IoUring<squeue::Entry128>,
    device: Arc<Device>,
    negotiated: Negotiated,
    entries: Vec<Entry>,
    /// For each queue, the number of entries that wait for a request.
    idle: Vec<usize>,
    sender: Sender<(usize, Reply)>,
    replies: Receiver<(usize, Reply)>,
}

impl AsFd for Ring {
    fn as_fd(&self) -> BorrowedFd<'_> {
        // SAFETY: the io_uring owns the descriptor.
        unsafe { BorrowedFd::borrow_raw(self.ring.as_raw_fd()) }
    }
}

impl Ring {
    pub(crate) fn new(device: Arc<Device>, negotiated: Negotiated) -> io::Result<Self> {
        let (sender, replies) = channel::<(usize, Reply)>();
        let ring = IoUring::builder().setup_coop_taskrun().build(SUBMISSIONS)?;
        Ok(Self {
            ring,
            device,
            negotiated,
            entries: Vec::new(),
            idle: vec![0; queues()?.into()],
            sender,
            replies,
        })
    }

    fn push(&mut self, number: usize, command: squeue::Entry128) -> io::Result<()> {
        if self.ring.submission().is_full() {
            self.ring.submit()?;
        }
        self.idle[usize::from(self.entries[number].queue())] += 1;
        // SAFETY: an entry's memory is never freed.
        unsafe { self.ring.submission().push(&command.user_data(number as u64)) }.map_err(io::Error::other)
    }

    /// Sends the replies of all answered calls. The thread that receives must call this at the start, after
    /// [`Self::receive`], and after answering. The kernel copies the next requests on that thread.
    pub fn submit(&mut self) -> io::Result<()> {
        while let Ok((number, reply)) = self.replies.try_recv() {
            let command = self.entries[number].commit(&self.device, reply);
            self.push(number, command)?;
        }
        while let Some(queue) = self.idle.iter().position(|count| *count == 0) {
            let (number, sender) = (self.entries.len(), self.sender.clone());
            self.entries.push(Entry::new(queue as u16, self.negotiated, None, move |reply| {
                drop(sender.send((number, reply)))
            }));
            self.push(number, self.entries[number].register(&self.device))?;
        }
        if !self.ring.submission().is_empty() || self.ring.submission().cq_overflow() {
            self.ring.submit()?;
        }
        Ok(())
    }

    /// Passes the pending requests to `handler`. Returns false once the file system is unmounted.
    pub fn receive(&mut self, mut handler: impl FnMut(Call)) -> io::Result<bool> {
        let completions = self.ring.completion();
        for completed in completions {
            if !has_request(completed.result())? {
                return Ok(false);
            }
            let entry = &mut self.entries[completed.user_data() as usize];
            self.idle[usize::from(entry.queue())] -= 1;
            entry.take_call(self.negotiated).into_iter().for_each(&mut handler);
        }
        Ok(true)
    }
}
