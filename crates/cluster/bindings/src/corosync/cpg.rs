//! libcpg(3): closed process groups, whose members get all messages and changes in the same order.

use std::cell::RefCell;
use std::ffi::{c_int, c_uint, c_void};
use std::os::fd::BorrowedFd;
use std::ptr;

use cluster_format::controld::{LeaveReason, MEMBERS_MAX};

use super::connection::Connection;
use super::{CorosyncError, accepted, checked, list};
use crate::shared_library::{find, open};

/// `CPG_MODEL_V1`, and its flag `CPG_MODEL_V1_DELIVER_INITIAL_TOTEM_CONF`.
const MODEL_V1: c_int = 1;
const INITIAL_RING: c_uint = 1;
/// `CPG_TYPE_AGREED`: all members receive messages in the same order.
const AGREED: c_int = 2;
/// Reasons why a process left a group: `CPG_REASON_LEAVE` and `CPG_REASON_NODEDOWN`.
const REASON_LEAVE: u32 = 2;
const REASON_NODE_DOWN: u32 = 3;
/// The maximum length of a group's name (`CPG_MAX_NAME_LENGTH`).
const NAME_BYTES_MAX: usize = 128;

/// A member of a group: its node id and process id.
pub type Process = (u32, u32);

/// A callback of libcpg.
#[derive(Debug)]
pub enum GroupEvent {
    /// If a node was lost, a `Ring` event follows.
    ConfigChange { members: Vec<Process>, left: Vec<(Process, LeaveReason)>, joined: Vec<Process> },
    /// A new Totem ring has formed, with this sequence number (`cpg_ring_id`).
    Ring(u64),
    /// The member on this node has multicast this message.
    Message(u32, Vec<u8>),
}

/// `struct cpg_name`.
#[repr(C)]
struct Name {
    len: u32,
    bytes: [u8; NAME_BYTES_MAX],
}

/// `struct cpg_address`.
#[derive(Clone, Copy, Default)]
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
    /// Events collected by the callbacks, which run on the thread that calls `cpg_dispatch`.
    static EVENTS: RefCell<Vec<GroupEvent>> = const { RefCell::new(Vec::new()) };
}

fn push_event(event: GroupEvent) {
    EVENTS.with_borrow_mut(|all| all.push(event));
}

/// # Safety
/// `bytes` must point to `len` readable bytes.
unsafe extern "C" fn on_message(_: u64, _: *const Name, node: u32, _: u32, bytes: *const u8, len: usize) {
    // SAFETY: guaranteed by the contract of `cpg_deliver_fn_t`.
    push_event(GroupEvent::Message(node, unsafe { list(bytes, len) }.to_vec()));
}

/// # Safety
/// Each non-empty list must point to as many entries as its length says.
unsafe extern "C" fn on_change(
    _: u64,
    _: *const Name,
    members: *const Address,
    members_len: usize,
    left: *const Address,
    left_len: usize,
    joined: *const Address,
    joined_len: usize,
) {
    // SAFETY: guaranteed by the contract of `cpg_confchg_fn_t`.
    let [members, left, joined] =
        unsafe { [list(members, members_len), list(left, left_len), list(joined, joined_len)] };
    let process = |address: &Address| (address.node, address.process);
    let reason = |address: &Address| match address.reason {
        REASON_LEAVE => LeaveReason::Left,
        REASON_NODE_DOWN => LeaveReason::NodeDown,
        _ => LeaveReason::ProcessDown,
    };
    push_event(GroupEvent::ConfigChange {
        members: members.iter().map(process).collect(),
        left: left.iter().map(|address| (process(address), reason(address))).collect(),
        joined: joined.iter().map(process).collect(),
    });
}

unsafe extern "C" fn on_ring(_: u64, ring: RingId, _: u32, _: *const u32) {
    push_event(GroupEvent::Ring(ring.number));
}

/// The functions of libcpg, without the prefix `cpg_`.
struct Functions {
    model_initialize: unsafe extern "C" fn(*mut u64, c_int, *mut Model, *mut c_void) -> c_int,
    join: unsafe extern "C" fn(u64, *const Name) -> c_int,
    leave: unsafe extern "C" fn(u64, *const Name) -> c_int,
    mcast_joined: unsafe extern "C" fn(u64, c_int, *const libc::iovec, c_uint) -> c_int,
    local_get: unsafe extern "C" fn(u64, *mut c_uint) -> c_int,
    membership_get: unsafe extern "C" fn(u64, *const Name, *mut Address, *mut c_int) -> c_int,
}

/// A connection for one group. To the other members, dropping it without leaving is the death of this process.
pub struct ProcessGroup {
    functions: Functions,
    name: Name,
    connection: Connection,
}

impl ProcessGroup {
    /// Connects to Corosync, without joining yet.
    ///
    /// # Panics
    /// If the name is longer than 128 bytes.
    pub fn connect(name: &[u8]) -> Result<Self, CorosyncError> {
        let library: *mut c_void = open(c"libcpg.so.4")?;
        // SAFETY: the types match corosync/cpg.h for this soname.
        let functions = unsafe {
            Functions {
                model_initialize: find(library, c"cpg_model_initialize")?,
                join: find(library, c"cpg_join")?,
                leave: find(library, c"cpg_leave")?,
                mcast_joined: find(library, c"cpg_mcast_joined")?,
                local_get: find(library, c"cpg_local_get")?,
                membership_get: find(library, c"cpg_membership_get")?,
            }
        };
        let mut bytes: [u8; NAME_BYTES_MAX] = [0; NAME_BYTES_MAX];
        bytes[..name.len()].copy_from_slice(name);
        let name = Name { len: name.len() as u32, bytes };
        let mut model = Model {
            model: MODEL_V1,
            deliver: on_message,
            change: on_change,
            ring: on_ring,
            flags: INITIAL_RING,
        };
        // SAFETY: the pointers have the expected types and outlive the call. The library copies the model.
        let connection = unsafe {
            Connection::open(library, "cpg", |handle| {
                (functions.model_initialize)(handle, MODEL_V1, &mut model, ptr::null_mut())
            })?
        };
        Ok(Self { functions, name, connection })
    }

    pub fn socket(&self) -> BorrowedFd<'_> {
        self.connection.socket()
    }

    /// The node id that Corosync uses for this node.
    pub fn own_node(&self) -> Result<u32, CorosyncError> {
        let mut node: c_uint = 0;
        // SAFETY: the out-pointer refers to a live integer.
        checked("own node", unsafe { (self.functions.local_get)(self.connection.handle(), &mut node) })?;
        Ok(node)
    }

    /// The nodes that have a member of the group, whether or not this connection has joined it.
    pub fn nodes(&self) -> Result<Vec<u32>, CorosyncError> {
        let mut all = [Address::default(); MEMBERS_MAX];
        let mut count = MEMBERS_MAX as c_int;
        // SAFETY: the library only reads the name, and writes the count and at most `MEMBERS_MAX` addresses.
        checked("a group's members", unsafe {
            (self.functions.membership_get)(
                self.connection.handle(),
                &self.name,
                all.as_mut_ptr(),
                &mut count,
            )
        })?;
        Ok(all.iter().take(usize::try_from(count).unwrap_or(0)).map(|address| address.node).collect())
    }

    /// Joins the group. Returns `false` if Corosync is busy and the caller must retry.
    pub fn join(&self) -> Result<bool, CorosyncError> {
        // SAFETY: the handle is valid, and the library only reads the name.
        accepted("joining", unsafe { (self.functions.join)(self.connection.handle(), &self.name) })
    }

    /// Leaves the group cleanly. Returns `false` if Corosync is busy and the caller must retry.
    pub fn leave(&self) -> Result<bool, CorosyncError> {
        // SAFETY: the handle is valid, and the library only reads the name.
        accepted("leaving", unsafe { (self.functions.leave)(self.connection.handle(), &self.name) })
    }

    /// Sends a message to all members, including this one. Returns `false` if Corosync is busy and the caller
    /// must retry.
    pub fn multicast(&self, message: &[u8]) -> Result<bool, CorosyncError> {
        let bytes = libc::iovec { iov_base: message.as_ptr().cast_mut().cast(), iov_len: message.len() };
        // SAFETY: the library only reads the message, and only during the call.
        accepted("a message", unsafe {
            (self.functions.mcast_joined)(self.connection.handle(), AGREED, &bytes, 1)
        })
    }

    /// The events that have arrived. Fails if the connection to Corosync is lost.
    pub fn events(&self) -> Result<Vec<GroupEvent>, CorosyncError> {
        self.connection.dispatch(|| EVENTS.take())
    }
}
