//! Corosync's own libraries, libcpg(3) and libquorum(3), loaded when they are wanted: who does not run Corosync needs none.

use std::cell::RefCell;
use std::ffi::{CStr, c_char, c_int, c_uint, c_void};
use std::mem;
use std::os::fd::BorrowedFd;
use std::ptr;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};

/// `cs_error_t`.
const CS_OK: c_int = 1;
const CS_ERR_TRY_AGAIN: c_int = 6;
/// `CS_DISPATCH_ALL`.
const DISPATCH_ALL: c_int = 2;
/// `CPG_MODEL_V1`, and its flag `CPG_MODEL_V1_DELIVER_INITIAL_TOTEM_CONF`.
const MODEL_V1: c_int = 1;
const INITIAL_RING: c_uint = 1;
/// `CPG_TYPE_AGREED`: the same order everywhere.
const AGREED: c_int = 2;
/// `CPG_REASON_LEAVE` and `CPG_REASON_NODEDOWN`.
const REASON_LEAVE: u32 = 2;
const REASON_NODE_DOWN: u32 = 3;
/// `CS_TRACK_CURRENT | CS_TRACK_CHANGES`.
const TRACK: c_uint = 1 | 2;
/// `CPG_MAX_NAME_LENGTH`.
const NAME_BYTES_MAX: usize = 128;

/// A program in the group: its node and its process.
pub type Process = (u32, u32);

/// What has happened in the group, in the order that everybody gets.
#[derive(Debug)]
pub enum Told {
    /// Who is in it now, and who has left it in order. With a node the ring is lost: the next one's number follows.
    Group { members: Vec<Process>, left: Vec<Process>, is_node_lost: bool },
    /// The ring has this number now (`cpg_ring_id`).
    Ring(u64),
    /// Whether it has quorum in the ring of that number.
    Quorate(bool, u64),
    /// A member has said something.
    Said(Vec<u8>),
}

/// `struct cpg_name`.
#[repr(C)]
struct Name {
    len: u32,
    bytes: [u8; NAME_BYTES_MAX],
}

/// `struct cpg_address`.
#[repr(C)]
struct Address {
    node: u32,
    process: u32,
    reason: u32,
}

/// `struct cpg_ring_id`.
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
/// `quorum_callbacks_t` has this one alone.
type QuorumChange = unsafe extern "C" fn(u64, u32, u64, u32, *const u32);
type RingChange = unsafe extern "C" fn(u64, RingId, u32, *const u32);

/// `cpg_model_v1_data_t`.
#[repr(C)]
struct Model {
    model: c_int,
    deliver: Deliver,
    change: Change,
    ring: RingChange,
    flags: c_uint,
}

thread_local! {
    /// Callbacks are called by `cpg_dispatch` on the thread that calls it.
    static TOLD: RefCell<Vec<Told>> = const { RefCell::new(Vec::new()) };
}

fn tell(told: Told) {
    TOLD.with_borrow_mut(|all| all.push(told));
}

/// # Safety
/// As C has it: `len` bytes are at `bytes`.
unsafe extern "C" fn on_message(_: u64, _: *const Name, _: u32, _: u32, bytes: *const u8, len: usize) {
    // SAFETY: by the contract of `cpg_deliver_fn_t`; a message of ours is never empty.
    tell(Told::Said(unsafe { std::slice::from_raw_parts(bytes, len) }.to_vec()));
}

/// # Safety
/// As C has it: each list has as many entries as are told.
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
        // SAFETY: by the contract of `cpg_confchg_fn_t`; an empty list may be nowhere.
        if len == 0 { &[] } else { unsafe { std::slice::from_raw_parts(first, len) } }
    };
    let process = |address: &Address| (address.node, address.process);
    let left = list(left, left_len);
    tell(Told::Group {
        members: list(members, members_len).iter().map(process).collect(),
        left: left.iter().filter(|address| address.reason == REASON_LEAVE).map(process).collect(),
        is_node_lost: left.iter().any(|address| address.reason == REASON_NODE_DOWN),
    });
}

unsafe extern "C" fn on_ring(_: u64, ring: RingId, _: u32, _: *const u32) {
    tell(Told::Ring(ring.number));
}

unsafe extern "C" fn on_quorum(_: u64, is_quorate: u32, ring: u64, _: u32, _: *const u32) {
    tell(Told::Quorate(is_quorate != 0, ring));
}

/// The functions that are used, by their names in C.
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
    fn load() -> Result<Self, String> {
        let (cpg, quorum) = (open(c"libcpg.so.4")?, open(c"libquorum.so.5")?);
        // SAFETY: the types are those of corosync/cpg.h and corosync/quorum.h, whose versions the libraries' names stand for.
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

/// A library that stays loaded.
fn open(name: &CStr) -> Result<*mut c_void, String> {
    // SAFETY: it runs the initialisers of a system library.
    let library = unsafe { libc::dlopen(name.as_ptr(), libc::RTLD_NOW) };
    if library.is_null() { Err(loader_error()) } else { Ok(library) }
}

/// # Safety
/// `F` is the type of a pointer to the function of that name.
unsafe fn find<F: Copy>(library: *mut c_void, name: &CStr) -> Result<F, String> {
    // SAFETY: the library is loaded.
    let function = unsafe { libc::dlsym(library, name.as_ptr()) };
    if function.is_null() {
        return Err(loader_error());
    }
    // SAFETY: by the caller's promise.
    Ok(unsafe { mem::transmute_copy::<*mut c_void, F>(&function) })
}

fn loader_error() -> String {
    // SAFETY: text of the loader's own, until its next call on this thread.
    let said: *const c_char = unsafe { libc::dlerror() };
    if said.is_null() {
        return "a library cannot be loaded".to_owned();
    }
    // SAFETY: it is not null, and ends with a zero.
    unsafe { CStr::from_ptr(said) }.to_string_lossy().into_owned()
}

/// A group of programs, one on each node, of which this one is a member. For one thread.
pub struct Group {
    functions: Functions,
    name: Name,
    cpg: u64,
    quorum: u64,
    /// Callbacks are for the thread that has joined.
    _one_thread: std::marker::PhantomData<*const ()>,
}

fn checked(what: &str, code: c_int) -> Result<(), String> {
    if code == CS_OK { Ok(()) } else { Err(format!("corosync: {what}: error {code} (cs_error_t)")) }
}

impl Group {
    /// Joins it.
    ///
    /// # Errors
    /// Corosync is not installed, or does not run.
    pub fn join(name: &str) -> Result<Self, String> {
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
        // SAFETY: all pointers are to what is asked for, and live until the call returns; the model is copied.
        unsafe {
            let context = ptr::null_mut();
            checked("joining", (f.cpg_model_initialize)(&mut group.cpg, MODEL_V1, &mut model, context))?;
            checked("quorum", (f.quorum_initialize)(&mut group.quorum, &quorum, &mut kind))?;
            checked("quorum", (f.quorum_trackstart)(group.quorum, TRACK))?;
            checked("joining", (f.cpg_join)(group.cpg, &group.name))?;
        }
        Ok(group)
    }

    /// The number that Corosync knows this node by.
    ///
    /// # Errors
    /// Corosync is gone.
    pub fn own_node(&self) -> Result<u32, String> {
        let mut node = 0;
        // SAFETY: a number is written to where one is.
        checked("own node", unsafe { (self.functions.cpg_local_get)(self.cpg, &mut node) })?;
        Ok(node)
    }

    /// What has happened, or nothing within that time.
    ///
    /// # Errors
    /// Corosync is gone.
    pub fn wait(&self, patience: Duration) -> Result<Vec<Told>, String> {
        let (mut group, mut quorum) = (-1, -1);
        // SAFETY: numbers are written to where such are.
        unsafe {
            checked("socket", (self.functions.cpg_fd_get)(self.cpg, &mut group))?;
            checked("socket", (self.functions.quorum_fd_get)(self.quorum, &mut quorum))?;
        }
        // SAFETY: the library keeps them open for as long as the group is joined.
        let sockets = [group, quorum].map(|socket| unsafe { BorrowedFd::borrow_raw(socket) });
        let patience =
            Timespec { tv_sec: patience.as_secs() as i64, tv_nsec: patience.subsec_nanos().into() };
        let _ =
            poll(&mut sockets.each_ref().map(|socket| PollFd::new(socket, PollFlags::IN)), Some(&patience));
        // SAFETY: the callbacks are those above, and this is their thread.
        let codes = unsafe {
            let f = &self.functions;
            [(f.cpg_dispatch)(self.cpg, DISPATCH_ALL), (f.quorum_dispatch)(self.quorum, DISPATCH_ALL)]
        };
        codes
            .into_iter()
            .filter(|code| *code != CS_ERR_TRY_AGAIN)
            .try_for_each(|code| checked("events", code))?;
        Ok(TOLD.take())
    }

    /// Has Corosync's main loop answer something: then it is alive, and has said what there is to say.
    ///
    /// # Errors
    /// It is gone.
    pub fn is_alive(&self) -> Result<(), String> {
        let mut is_quorate = 0;
        // SAFETY: a number is written to where one is.
        checked("quorum", unsafe { (self.functions.quorum_getquorate)(self.quorum, &mut is_quorate) })
    }

    /// Says something to all members, this one included. False if it has to be said later.
    ///
    /// # Errors
    /// Corosync is gone.
    pub fn say(&self, message: &[u8]) -> Result<bool, String> {
        let bytes = libc::iovec { iov_base: message.as_ptr().cast_mut().cast(), iov_len: message.len() };
        // SAFETY: the message is only read, and before the call returns.
        let code = unsafe { (self.functions.cpg_mcast_joined)(self.cpg, AGREED, &bytes, 1) };
        if code == CS_ERR_TRY_AGAIN {
            return Ok(false);
        }
        checked("a message", code).map(|()| true)
    }

    /// Leaves in order: what ran here does not any more.
    pub fn leave(self) {
        // SAFETY: it is joined.
        let _ = unsafe { (self.functions.cpg_leave)(self.cpg, &self.name) };
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        // SAFETY: nothing uses them any more. One that was never made is refused.
        unsafe {
            (self.functions.cpg_finalize)(self.cpg);
            (self.functions.quorum_finalize)(self.quorum);
        }
    }
}
