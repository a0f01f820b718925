//! Bindings to libcpg(3) and libquorum(3). They are loaded at run time, so only nodes that use Corosync need
//! them.

use std::cell::RefCell;
use std::ffi::{CStr, c_char, c_int, c_uint, c_void};
use std::mem;
use std::os::fd::BorrowedFd;
use std::ptr;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};

/// Result codes of Corosync's libraries (`cs_error_t`).
const CS_OK: c_int = 1;
const CS_ERR_TRY_AGAIN: c_int = 6;
/// `CS_DISPATCH_ALL`: makes Corosync's library run all pending callbacks without blocking.
const DISPATCH_ALL: c_int = 2;
/// `CPG_MODEL_V1`, and its flag `CPG_MODEL_V1_DELIVER_INITIAL_TOTEM_CONF`.
const MODEL_V1: c_int = 1;
const INITIAL_RING: c_uint = 1;
/// `CPG_TYPE_AGREED`: all members receive messages in the same order.
const AGREED: c_int = 2;
/// Reasons why a process left a Corosync group: `CPG_REASON_LEAVE` and `CPG_REASON_NODEDOWN`.
const REASON_LEAVE: u32 = 2;
const REASON_NODE_DOWN: u32 = 3;
/// Asks Corosync for the current quorum state and for later changes (`CS_TRACK_CURRENT | CS_TRACK_CHANGES`).
const TRACK: c_uint = 1 | 2;
/// The maximum length of a process group's name (`CPG_MAX_NAME_LENGTH`).
const NAME_BYTES_MAX: usize = 128;

/// Why Corosync cannot be used.
#[derive(Debug, Eq, PartialEq, thiserror::Error)]
pub enum CorosyncError {
    #[error("{0}")]
    Load(String),
    #[error("corosync: {what}: error {code} (cs_error_t)")]
    Call { what: &'static str, code: c_int },
    #[error("Corosync knows this server as node {actual}, but corosync.conf says {configured}")]
    NodeId { actual: u32, configured: u32 },
}

/// A member of the process group: its node id and process id.
pub type Process = (u32, u32);

/// A CPG or quorum callback. CPG events arrive in the same order on all members.
#[derive(Debug)]
pub enum CallbackEvent {
    /// The current members, and those that left cleanly. If a node was lost, a `Ring` event follows.
    ConfigChange { members: Vec<Process>, left: Vec<Process>, is_node_lost: bool },
    /// A new Totem ring has formed, with this sequence number (`cpg_ring_id`).
    Ring(u64),
    /// A quorum notification from Corosync: whether this node's partition is quorate, and the sequence number
    /// of the Totem ring that this applies to.
    Quorate(bool, u64),
    /// A member has multicast this message.
    Message(Vec<u8>),
}

/// The name of a Corosync process group (`struct cpg_name`).
#[repr(C)]
struct Name {
    len: u32,
    bytes: [u8; NAME_BYTES_MAX],
}

/// A member of a Corosync process group (`struct cpg_address`).
#[repr(C)]
struct Address {
    node: u32,
    process: u32,
    reason: u32,
}

/// The id of a Totem ring (`struct cpg_ring_id`).
#[repr(C)]
struct RingId {
    node: u32,
    number: u64,
}

type Deliver = unsafe extern "C" fn(u64, *const Name, u32, u32, *const u8, usize);
type Change = unsafe extern "C" fn(
    u64,
    *const Name,
    *const Address,
    usize,
    *const Address,
    usize,
    *const Address,
    usize,
);
/// The callback for quorum changes, which is the only member of Corosync's `quorum_callbacks_t`.
type QuorumChange = unsafe extern "C" fn(u64, u32, u64, u32, *const u32);
type RingChange = unsafe extern "C" fn(u64, RingId, u32, *const u32);

/// The callbacks that are registered with Corosync's CPG library (`cpg_model_v1_data_t`).
#[repr(C)]
struct Model {
    model: c_int,
    deliver: Deliver,
    change: Change,
    ring: RingChange,
    flags: c_uint,
}

thread_local! {
    /// Events collected by the callbacks, which run on the thread that calls `cpg_dispatch`.
    static EVENTS: RefCell<Vec<CallbackEvent>> = const { RefCell::new(Vec::new()) };
}

fn push_event(event: CallbackEvent) {
    EVENTS.with_borrow_mut(|all| all.push(event));
}

/// The CPG delivery callback.
///
/// # Safety
/// `bytes` must point to `len` readable bytes.
unsafe extern "C" fn on_message(_: u64, _: *const Name, _: u32, _: u32, bytes: *const u8, len: usize) {
    // SAFETY: guaranteed by the contract of `cpg_deliver_fn_t`. Our messages are never empty.
    push_event(CallbackEvent::Message(unsafe { std::slice::from_raw_parts(bytes, len) }.to_vec()));
}

/// The CPG configuration change callback.
///
/// # Safety
/// Each non-empty list must point to as many entries as its length says.
unsafe extern "C" fn on_change(
    _: u64,
    _: *const Name,
    members: *const Address,
    members_len: usize,
    left: *const Address,
    left_len: usize,
    _: *const Address,
    _: usize,
) {
    let list = |first: *const Address, len| {
        // SAFETY: guaranteed by the contract of `cpg_confchg_fn_t`. An empty list may be null, and is not
        // read.
        if len == 0 { &[] } else { unsafe { std::slice::from_raw_parts(first, len) } }
    };
    let process = |address: &Address| (address.node, address.process);
    let left = list(left, left_len);
    push_event(CallbackEvent::ConfigChange {
        members: list(members, members_len).iter().map(process).collect(),
        left: left.iter().filter(|address| address.reason == REASON_LEAVE).map(process).collect(),
        is_node_lost: left.iter().any(|address| address.reason == REASON_NODE_DOWN),
    });
}

unsafe extern "C" fn on_ring(_: u64, ring: RingId, _: u32, _: *const u32) {
    push_event(CallbackEvent::Ring(ring.number));
}

unsafe extern "C" fn on_quorum(_: u64, is_quorate: u32, ring: u64, _: u32, _: *const u32) {
    push_event(CallbackEvent::Quorate(is_quorate != 0, ring));
}

/// Pointers to the functions of Corosync's libcpg and libquorum, which are loaded at run time. The fields
/// have the functions' C names.
struct Functions {
    cpg_model_initialize: unsafe extern "C" fn(*mut u64, c_int, *mut Model, *mut c_void) -> c_int,
    cpg_finalize: unsafe extern "C" fn(u64) -> c_int,
    cpg_fd_get: unsafe extern "C" fn(u64, *mut c_int) -> c_int,
    cpg_join: unsafe extern "C" fn(u64, *const Name) -> c_int,
    cpg_leave: unsafe extern "C" fn(u64, *const Name) -> c_int,
    cpg_dispatch: unsafe extern "C" fn(u64, c_int) -> c_int,
    cpg_mcast_joined: unsafe extern "C" fn(u64, c_int, *const libc::iovec, c_uint) -> c_int,
    cpg_local_get: unsafe extern "C" fn(u64, *mut c_uint) -> c_int,
    quorum_initialize: unsafe extern "C" fn(*mut u64, *const QuorumChange, *mut u32) -> c_int,
    quorum_trackstart: unsafe extern "C" fn(u64, c_uint) -> c_int,
    quorum_fd_get: unsafe extern "C" fn(u64, *mut c_int) -> c_int,
    quorum_dispatch: unsafe extern "C" fn(u64, c_int) -> c_int,
    quorum_finalize: unsafe extern "C" fn(u64) -> c_int,
    quorum_getquorate: unsafe extern "C" fn(u64, *mut c_int) -> c_int,
}

impl Functions {
    fn load() -> Result<Self, CorosyncError> {
        let (cpg, quorum) = (open(c"libcpg.so.4")?, open(c"libquorum.so.5")?);
        // SAFETY: the types match corosync/cpg.h and corosync/quorum.h for these sonames.
        unsafe {
            Ok(Self {
                cpg_model_initialize: find(cpg, c"cpg_model_initialize")?,
                cpg_finalize: find(cpg, c"cpg_finalize")?,
                cpg_fd_get: find(cpg, c"cpg_fd_get")?,
                cpg_join: find(cpg, c"cpg_join")?,
                cpg_leave: find(cpg, c"cpg_leave")?,
                cpg_dispatch: find(cpg, c"cpg_dispatch")?,
                cpg_mcast_joined: find(cpg, c"cpg_mcast_joined")?,
                cpg_local_get: find(cpg, c"cpg_local_get")?,
                quorum_initialize: find(quorum, c"quorum_initialize")?,
                quorum_trackstart: find(quorum, c"quorum_trackstart")?,
                quorum_fd_get: find(quorum, c"quorum_fd_get")?,
                quorum_dispatch: find(quorum, c"quorum_dispatch")?,
                quorum_finalize: find(quorum, c"quorum_finalize")?,
                quorum_getquorate: find(quorum, c"quorum_getquorate")?,
            })
        }
    }
}

/// Loads a shared library, which is never unloaded.
fn open(name: &CStr) -> Result<*mut c_void, CorosyncError> {
    // SAFETY: `name` is a C string, and loading only runs the initialisers of a system library.
    let library = unsafe { libc::dlopen(name.as_ptr(), libc::RTLD_NOW) };
    if library.is_null() { Err(CorosyncError::Load(loader_error())) } else { Ok(library) }
}

/// Looks up a function in a loaded library.
///
/// # Safety
/// `F` must be the pointer type of the function called `name`.
unsafe fn find<F: Copy>(library: *mut c_void, name: &CStr) -> Result<F, CorosyncError> {
    // SAFETY: the library is loaded.
    let function = unsafe { libc::dlsym(library, name.as_ptr()) };
    if function.is_null() {
        return Err(CorosyncError::Load(loader_error()));
    }
    // SAFETY: the caller guarantees that `F` is this function's type.
    Ok(unsafe { mem::transmute_copy::<*mut c_void, F>(&function) })
}

fn loader_error() -> String {
    // SAFETY: `dlerror` returns null or a string that stays valid until the next loader call on this thread.
    let message: *const c_char = unsafe { libc::dlerror() };
    if message.is_null() {
        return "a library cannot be loaded".to_owned();
    }
    // SAFETY: the pointer is not null, and the string is NUL-terminated.
    unsafe { CStr::from_ptr(message) }.to_string_lossy().into_owned()
}

/// This process's membership in a CPG, with its quorum subscription. It must stay on the thread that joined.
pub struct Group {
    functions: Functions,
    name: Name,
    cpg: u64,
    quorum: u64,
    /// Makes the type `!Send`, because the callbacks use thread-local storage.
    _one_thread: std::marker::PhantomData<*const ()>,
}

fn checked(what: &'static str, code: c_int) -> Result<(), CorosyncError> {
    if code == CS_OK { Ok(()) } else { Err(CorosyncError::Call { what, code }) }
}

impl Group {
    /// Connects to Corosync, subscribes to quorum changes and joins the named group.
    ///
    /// # Errors
    /// If Corosync is not installed or not running.
    pub fn join(name: &str) -> Result<Self, CorosyncError> {
        let functions = Functions::load()?;
        let mut bytes = [0; NAME_BYTES_MAX];
        bytes[..name.len()].copy_from_slice(name.as_bytes());
        let mut model = Model {
            model: MODEL_V1,
            deliver: on_message,
            change: on_change,
            ring: on_ring,
            flags: INITIAL_RING,
        };
        let mut group = Self {
            functions,
            name: Name { len: name.len() as u32, bytes },
            cpg: 0,
            quorum: 0,
            _one_thread: std::marker::PhantomData,
        };
        let (f, mut kind) = (&group.functions, 0);
        let quorum: QuorumChange = on_quorum;
        // SAFETY: all pointers have the expected types and outlive the calls. The library copies the model.
        unsafe {
            let context = ptr::null_mut();
            checked("joining", (f.cpg_model_initialize)(&mut group.cpg, MODEL_V1, &mut model, context))?;
            checked("quorum", (f.quorum_initialize)(&mut group.quorum, &quorum, &mut kind))?;
            checked("quorum", (f.quorum_trackstart)(group.quorum, TRACK))?;
            checked("joining", (f.cpg_join)(group.cpg, &group.name))?;
        }
        Ok(group)
    }

    /// The node id that Corosync uses for this node.
    ///
    /// # Errors
    /// If the connection to Corosync is lost.
    pub fn own_node(&self) -> Result<u32, CorosyncError> {
        let mut node = 0;
        // SAFETY: the out-pointer refers to a live integer.
        checked("own node", unsafe { (self.functions.cpg_local_get)(self.cpg, &mut node) })?;
        Ok(node)
    }

    /// Waits up to `timeout` for callbacks, and returns the events that they delivered.
    ///
    /// # Errors
    /// If the connection to Corosync is lost.
    pub fn wait(&self, timeout: Duration) -> Result<Vec<CallbackEvent>, CorosyncError> {
        let (mut group, mut quorum) = (-1, -1);
        // SAFETY: both out-pointers refer to live integers.
        unsafe {
            checked("socket", (self.functions.cpg_fd_get)(self.cpg, &mut group))?;
            checked("socket", (self.functions.quorum_fd_get)(self.quorum, &mut quorum))?;
        }
        // SAFETY: the libraries keep these descriptors open until the handles are finalised.
        let sockets = [group, quorum].map(|socket| unsafe { BorrowedFd::borrow_raw(socket) });
        let timeout = Timespec { tv_sec: timeout.as_secs() as i64, tv_nsec: timeout.subsec_nanos().into() };
        let _ =
            poll(&mut sockets.each_ref().map(|socket| PollFd::new(socket, PollFlags::IN)), Some(&timeout));
        // SAFETY: the handles are valid, and the callbacks above run on this thread.
        let codes = unsafe {
            let f = &self.functions;
            [(f.cpg_dispatch)(self.cpg, DISPATCH_ALL), (f.quorum_dispatch)(self.quorum, DISPATCH_ALL)]
        };
        codes
            .into_iter()
            .filter(|code| *code != CS_ERR_TRY_AGAIN)
            .try_for_each(|code| checked("events", code))?;
        Ok(EVENTS.take())
    }

    /// Makes a round trip to Corosync's main loop, which shows that it is alive and has sent all earlier
    /// events.
    ///
    /// # Errors
    /// If the connection to Corosync is lost.
    pub fn ping(&self) -> Result<(), CorosyncError> {
        let mut is_quorate = 0;
        // SAFETY: the out-pointer refers to a live integer.
        checked("quorum", unsafe { (self.functions.quorum_getquorate)(self.quorum, &mut is_quorate) })
    }

    /// Sends a message to all members, including this one. Returns `false` if Corosync is busy and the caller
    /// must retry.
    ///
    /// # Errors
    /// If the connection to Corosync is lost.
    pub fn multicast(&self, message: &[u8]) -> Result<bool, CorosyncError> {
        let bytes = libc::iovec { iov_base: message.as_ptr().cast_mut().cast(), iov_len: message.len() };
        // SAFETY: the library only reads the message, and only during the call.
        let code = unsafe { (self.functions.cpg_mcast_joined)(self.cpg, AGREED, &bytes, 1) };
        if code == CS_ERR_TRY_AGAIN {
            return Ok(false);
        }
        checked("a message", code).map(|()| true)
    }

    /// Leaves the Corosync process group cleanly, which tells the other nodes that this one no longer writes.
    pub fn leave(self) {
        // SAFETY: the handle is valid and the group is joined.
        let _ = unsafe { (self.functions.cpg_leave)(self.cpg, &self.name) };
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        // SAFETY: the handles are not used again. The libraries reject a handle that was never initialised.
        unsafe {
            (self.functions.cpg_finalize)(self.cpg);
            (self.functions.quorum_finalize)(self.quorum);
        }
    }
}
