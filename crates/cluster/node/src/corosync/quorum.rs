//! libquorum(3): the nodes of the cluster, and whether they have quorum.

use std::cell::RefCell;
use std::ffi::{c_int, c_uint, c_void};
use std::os::fd::BorrowedFd;

use super::{CorosyncError, DISPATCH_ALL, OneThread, accepted, checked, list};
use crate::shared_library::{find, open};

/// Asks for the current state and for later changes (`CS_TRACK_CURRENT | CS_TRACK_CHANGES`).
const TRACK: c_uint = 1 | 2;

/// A quorum notification.
#[derive(Debug)]
pub struct QuorumEvent {
    pub is_quorate: bool,
    /// The sequence number of the Totem ring that it applies to.
    pub ring: u64,
    pub members: Vec<u32>,
}

/// The only member of `quorum_callbacks_t`.
type Notify = unsafe extern "C" fn(u64, u32, u64, u32, *const u32);

thread_local! {
    static EVENTS: RefCell<Vec<QuorumEvent>> = const { RefCell::new(Vec::new()) };
}

/// # Safety
/// `members` must point to `len` node ids.
unsafe extern "C" fn on_quorum(_: u64, is_quorate: u32, ring: u64, len: u32, members: *const u32) {
    // SAFETY: guaranteed by the contract of `quorum_notification_fn_t`.
    let members: Vec<u32> = unsafe { list(members, len as usize) }.to_vec();
    EVENTS.with_borrow_mut(|all| all.push(QuorumEvent { is_quorate: is_quorate != 0, ring, members }));
}

/// The functions of libquorum, without the prefix `quorum_`.
struct Functions {
    initialize: unsafe extern "C" fn(*mut u64, *const Notify, *mut u32) -> c_int,
    trackstart: unsafe extern "C" fn(u64, c_uint) -> c_int,
    fd_get: unsafe extern "C" fn(u64, *mut c_int) -> c_int,
    dispatch: unsafe extern "C" fn(u64, c_int) -> c_int,
    finalize: unsafe extern "C" fn(u64) -> c_int,
    getquorate: unsafe extern "C" fn(u64, *mut c_int) -> c_int,
}

/// A subscription to quorum notifications. The first has the current state.
pub struct Quorum {
    functions: Functions,
    handle: u64,
    socket: c_int,
    _one_thread: OneThread,
}

impl Quorum {
    pub fn connect() -> Result<Self, CorosyncError> {
        let library: *mut c_void = open(c"libquorum.so.5")?;
        // SAFETY: the types match corosync/quorum.h for this soname.
        let functions: Functions = unsafe {
            Functions {
                initialize: find(library, c"quorum_initialize")?,
                trackstart: find(library, c"quorum_trackstart")?,
                fd_get: find(library, c"quorum_fd_get")?,
                dispatch: find(library, c"quorum_dispatch")?,
                finalize: find(library, c"quorum_finalize")?,
                getquorate: find(library, c"quorum_getquorate")?,
            }
        };
        let (mut handle, mut kind, notify): (u64, u32, Notify) = (0, 0, on_quorum);
        // SAFETY: the pointers have the expected types and outlive the call. The library copies the callback.
        checked("quorum", unsafe { (functions.initialize)(&mut handle, &notify, &mut kind) })?;
        let mut quorum: Self = Self { functions, handle, socket: -1, _one_thread: OneThread::default() };
        // SAFETY: the handle is valid, and the out-pointer refers to a live integer.
        unsafe {
            checked("socket", (quorum.functions.fd_get)(handle, &mut quorum.socket))?;
            checked("quorum", (quorum.functions.trackstart)(handle, TRACK))?;
        }
        Ok(quorum)
    }

    pub fn socket(&self) -> BorrowedFd<'_> {
        // SAFETY: the library keeps the descriptor open until the handle is finalised.
        unsafe { BorrowedFd::borrow_raw(self.socket) }
    }

    /// The notifications that have arrived. Fails if the connection to Corosync is lost.
    pub fn events(&self) -> Result<Vec<QuorumEvent>, CorosyncError> {
        // SAFETY: the handle is valid, and the callback runs on this thread.
        let code: c_int = unsafe { (self.functions.dispatch)(self.handle, DISPATCH_ALL) };
        let events: Vec<QuorumEvent> = EVENTS.take();
        accepted("events", code).map(|_| events)
    }

    /// Makes a round trip to Corosync's main loop, which shows that it is alive and has sent all earlier
    /// events.
    pub fn ping(&self) -> Result<(), CorosyncError> {
        let mut is_quorate: c_int = 0;
        // SAFETY: the out-pointer refers to a live integer.
        checked("quorum", unsafe { (self.functions.getquorate)(self.handle, &mut is_quorate) })
    }
}

impl Drop for Quorum {
    fn drop(&mut self) {
        // SAFETY: the handle is valid, and not used again.
        unsafe { (self.functions.finalize)(self.handle) };
    }
}
