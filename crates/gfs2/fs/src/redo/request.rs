//! Tracks which request each thread is executing, for the redo records that it writes.

use std::cell::Cell;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use parking_lot::Mutex;
use threads::thread_local;

/// Number of request IDs that fit into one 4 KiB page of the redo log.
pub(super) const THREAD_SLOTS: usize = 4096 / size_of::<u64>();

/// The index of the slot in the redo log where a thread stores the ID of its last FUSE request. Another
/// thread may reuse the slot once this one exits, since that request has been answered by then.
struct ThreadSlot(usize);

static FREE_SLOTS: Mutex<Vec<usize>> = Mutex::new(Vec::new());
static USED_SLOTS: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    static REQUEST: Cell<u64> = const { Cell::new(0) };
    static THREAD_SLOT: ThreadSlot = ThreadSlot::new();
}

impl ThreadSlot {
    fn new() -> Self {
        let free = FREE_SLOTS.lock().pop();
        Self(free.unwrap_or_else(|| USED_SLOTS.fetch_add(1, Relaxed) % THREAD_SLOTS))
    }
}

impl Drop for ThreadSlot {
    fn drop(&mut self) {
        FREE_SLOTS.lock().push(self.0);
    }
}

/// Runs `operations` on behalf of the request with ID `request`, so that a resend after a crash is recognized
/// as completed. ID 0 means no request.
pub fn for_request<T>(request: u64, operations: impl FnOnce() -> T) -> T {
    let before = REQUEST.replace(request);
    let done = operations();
    REQUEST.set(before);
    done
}

/// Returns the ID of the FUSE request that this thread is executing, or 0 if there is none, and the index of
/// the redo log slot in which this thread stores that ID.
pub(super) fn current_request() -> (u64, u64) {
    match REQUEST.get() {
        0 => (0, 0),
        request => (request, THREAD_SLOT.with(|slot| slot.0 as u64)),
    }
}
