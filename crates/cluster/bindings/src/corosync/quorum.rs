//! libquorum(3): the nodes of the cluster, and whether they have quorum.

use std::cell::RefCell;
use std::ffi::{c_int, c_uint, c_void};
use std::os::fd::BorrowedFd;

use super::connection::Connection;
use super::{CorosyncError, checked, list};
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
    let members = unsafe { list(members, len as usize) }.to_vec();
    EVENTS.with_borrow_mut(|all| all.push(QuorumEvent { is_quorate: is_quorate != 0, ring, members }));
}

/// The functions of libquorum, without the prefix `quorum_`.
struct Functions {
    initialize: unsafe extern "C" fn(*mut u64, *const Notify, *mut u32) -> c_int,
    trackstart: unsafe extern "C" fn(u64, c_uint) -> c_int,
    getquorate: unsafe extern "C" fn(u64, *mut c_int) -> c_int,
}

/// A subscription to quorum notifications. The first has the current state.
pub struct Quorum {
    functions: Functions,
    connection: Connection,
}

impl Quorum {
    pub fn connect() -> Result<Self, CorosyncError> {
        let library: *mut c_void = open(c"libquorum.so.5")?;
        // SAFETY: the types match corosync/quorum.h for this soname.
        let functions = unsafe {
            Functions {
                initialize: find(library, c"quorum_initialize")?,
                trackstart: find(library, c"quorum_trackstart")?,
                getquorate: find(library, c"quorum_getquorate")?,
            }
        };
        let mut kind: u32 = 0;
        let notify: Notify = on_quorum;
        // SAFETY: the pointers have the expected types and outlive the call. The library copies the callback.
        let connection = unsafe {
            Connection::open(library, "quorum", |handle| (functions.initialize)(handle, &notify, &mut kind))?
        };
        // SAFETY: the handle is valid.
        checked("quorum", unsafe { (functions.trackstart)(connection.handle(), TRACK) })?;
        Ok(Self { functions, connection })
    }

    pub fn socket(&self) -> BorrowedFd<'_> {
        self.connection.socket()
    }

    /// The notifications that have arrived. Fails if the connection to Corosync is lost.
    pub fn events(&self) -> Result<Vec<QuorumEvent>, CorosyncError> {
        self.connection.dispatch(|| EVENTS.take())
    }

    /// Makes a round trip to Corosync's main loop, which shows that it is alive and has sent all earlier
    /// events.
    pub fn ping(&self) -> Result<(), CorosyncError> {
        let mut is_quorate: c_int = 0;
        // SAFETY: the out-pointer refers to a live integer.
        checked("quorum", unsafe { (self.functions.getquorate)(self.connection.handle(), &mut is_quorate) })
    }
}
