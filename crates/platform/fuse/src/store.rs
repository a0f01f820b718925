//! Resends requests on kernels that lack `FUSE_NOTIFY_RESEND` (before Linux 6.9).
//!
//! The kernel copies each request straight into a memfd that outlives the server, so a request that has been read is
//! never in private memory alone. It accepts the reply from any process that has the same /dev/fuse descriptor.
//!
//! Nothing here records a reply. The successor asks the kernel which of the stored requests still wait. That leaves
//! out those that were answered, those that need no answer, and those that the kernel failed while copying them.

mod slots;

use std::collections::BTreeMap;
use std::io::{self, IoSliceMut};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use parking_lot::Mutex;
use rustix::fs::{MemfdFlags, memfd_create};
use rustix::io::Errno;

use crate::abi::INTERRUPT_BIT;
use crate::device::Transport;
use crate::request::header;
use crate::session::send;
use slots::{Class, Slot, Slots};

/// The requests that a session has read, in shared memory. All threads of the session must use one descriptor.
#[derive(Debug)]
pub(crate) struct RequestStore {
    slots: Slots,
    /// The predecessor's unanswered requests that have not been delivered again, by id, which is the kernel's order.
    inherited: Mutex<BTreeMap<u64, (Slot, usize)>>,
    /// Spares the lock on `inherited` once it is empty.
    has_inherited: AtomicBool,
}

impl RequestStore {
    pub(crate) fn new() -> io::Result<Arc<Self>> {
        let (slots, _) = Slots::open(memfd_create("fuse-requests", MemfdFlags::CLOEXEC)?)?;
        Ok(Arc::new(Self { slots, inherited: Mutex::default(), has_inherited: false.into() }))
    }

    /// Opens the `memory` of a dead server, which read from `transport`.
    pub(crate) fn inherit(memory: OwnedFd, transport: &impl Transport) -> io::Result<Arc<Self>> {
        let (slots, used) = Slots::open(memory)?;
        let mut inherited = BTreeMap::new();
        for slot in used {
            let head = header(slot.bytes()).expect("a slot is larger than a header");
            // A request that was being moved to a smaller slot is complete in both.
            if head.len as usize <= slot.bytes().len()
                && !inherited.contains_key(&head.unique)
                && awaits_reply(transport, head.unique)?
            {
                repeat_interrupt(transport, head.unique);
                inherited.insert(head.unique, (slot, head.len as usize));
            } else {
                slots.discard(slot);
            }
        }
        tracing::info!(requests = inherited.len(), "taking over the previous worker's unanswered requests");
        let has_inherited = (!inherited.is_empty()).into();
        Ok(Arc::new(Self { slots, inherited: inherited.into(), has_inherited }))
    }

    pub(crate) fn has_inherited(&self) -> bool {
        self.has_inherited.load(Relaxed)
    }

    /// Returns the next inherited request, or else reads one.
    pub(crate) fn receive(self: &Arc<Self>, transport: &impl Transport) -> io::Result<StoredRequest> {
        let stored =
            |slot, class, len| StoredRequest { store: Arc::clone(self), slot: Some(slot), class, len };
        if let Some((slot, len)) = self.next_inherited() {
            return Ok(stored(slot, None, len));
        }
        let mut read = stored(self.slots.take(Class::LARGEST)?, Some(Class::LARGEST), 0);
        let slot = read.slot.as_mut().expect("set until dropped");
        read.len = transport.receive(&mut [IoSliceMut::new(slot.bytes_mut())])?;
        // A request that waits for long must not hold much more memory than it needs.
        let class = Class::of(read.len);
        if class != Class::LARGEST
            && let Ok(mut smaller) = self.slots.take(class)
        {
            smaller.publish(read.bytes());
            return Ok(stored(smaller, Some(class), read.len));
        }
        Ok(read)
    }

    fn next_inherited(&self) -> Option<(Slot, usize)> {
        let mut inherited = self.has_inherited().then(|| self.inherited.lock())?;
        let next = inherited.pop_first();
        self.has_inherited.store(!inherited.is_empty(), Relaxed);
        next.map(|(_, request)| request)
    }
}

impl AsFd for RequestStore {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.slots.as_fd()
    }
}

/// Whether the kernel waits for a reply to the request `unique`. It looks the request up for a reply to its INTERRUPT,
/// even if there was none, and does nothing more if that reply has no error.
fn awaits_reply(transport: &impl Transport, unique: u64) -> io::Result<bool> {
    if unique == 0 || unique & INTERRUPT_BIT != 0 {
        return Ok(false);
    }
    match send(transport, unique | INTERRUPT_BIT, 0, &[]) {
        Err(why) if matches!(Errno::from_io_error(&why), Some(Errno::NOENT | Errno::NODEV)) => Ok(false),
        sent => sent.map(|()| true),
    }
}

/// Has the kernel send the INTERRUPT for the request `unique` again, which the dead server may have read.
fn repeat_interrupt(transport: &impl Transport, unique: u64) {
    // EINVAL means that the request was not interrupted.
    let _ = send(transport, unique | INTERRUPT_BIT, -Errno::AGAIN.raw_os_error(), &[]);
}

/// A request in a [`RequestStore`]. Its memory is reused after the drop, so the reply must be sent first.
#[derive(Debug)]
pub(crate) struct StoredRequest {
    store: Arc<RequestStore>,
    slot: Option<Slot>,
    /// `None` for an inherited request.
    class: Option<Class>,
    len: usize,
}

impl StoredRequest {
    pub(crate) fn bytes(&self) -> &[u8] {
        &self.slot.as_ref().expect("set until dropped").bytes()[..self.len]
    }

    pub(crate) fn is_inherited(&self) -> bool {
        self.class.is_none()
    }
}

impl Drop for StoredRequest {
    fn drop(&mut self) {
        // After a panic, the request may be unanswered, and the successor needs it.
        let Some(slot) = self.slot.take().filter(|_| !std::thread::panicking()) else { return };
        match self.class {
            Some(class) => self.store.slots.release(slot, class),
            None => self.store.slots.discard(slot),
        }
    }
}
