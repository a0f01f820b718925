//! The protocol between local clients and the node's lock manager (the role of libdlm).

use serde::{Deserialize, Serialize};

use super::lock::{Flags, LockResult, Lvb};
use super::mode::Mode;

/// A request from a local client to the lock manager. The client chooses its own lock ids.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum ClientRequest {
    /// Joins the named lockspace. This must be the first request on a connection.
    Join(String),
    /// Requests a new lock.
    Lock {
        /// The id by which the client will refer to this lock.
        lock: u64,
        /// The resource name, 1 to 64 bytes.
        name: Vec<u8>,
        mode: Mode,
        flags: Flags,
        /// The client wants a blocking callback (BAST) when this lock blocks another request.
        #[serde(rename = "wants_notice")]
        wants_bast: bool,
    },
    /// Converts a granted lock to another mode.
    Convert {
        lock: u64,
        /// The mode to convert to.
        mode: Mode,
        flags: Flags,
        /// The new lock value block. It is stored only with [`Flags::VALBLK`], and only from PW or EX.
        #[serde(rename = "value")]
        lvb: Lvb,
    },
    /// Releases a granted lock.
    Unlock {
        lock: u64,
        flags: Flags,
        /// The new lock value block. It is stored only with [`Flags::VALBLK`], and only from PW or EX.
        #[serde(rename = "value")]
        lvb: Lvb,
    },
    /// Cancels the pending request or conversion of the lock with this id.
    Cancel(u64),
    /// Releases all orphan locks of this node.
    Purge,
    /// Sets, clears or tests a POSIX byte-range lock (fcntl(2)).
    #[serde(rename = "Range")]
    Plock {
        /// The client's id for this request, which the completion repeats.
        number: u64,
        #[serde(rename = "act")]
        op: PlockOp,
        range: FileRange,
    },
    /// Cancels the waiting plock request with this id.
    #[serde(rename = "CancelRange")]
    CancelPlock(u64),
    /// Declares that the client changes shared data, which needs recovery if the client dies. In that case
    /// its locks stay held until the other nodes have been notified. The client in turn receives
    /// [`ClientEvent::NodeFailed`] and [`ClientEvent::WriteLease`].
    #[serde(rename = "Guard")]
    RequireRecovery,
    /// Declares that other nodes must see this node fail if the client dies, because the kernel's GFS2 does not
    /// recover a member that leaves. Valid only if [`ClientEvent::Joined`] had `has_kernel_peers`.
    RequireFencing,
    /// Reverts [`ClientRequest::RequireRecovery`] and [`ClientRequest::RequireFencing`]: the shared data is consistent, as after a clean unmount.
    #[serde(rename = "Unguard")]
    MarkClean,
    /// Subscribes to [`ClientEvent::RecoveryStarted`] and [`ClientEvent::RecoveryDone`] (`dlm_lockspace_ops`).
    /// The first event is a `RecoveryDone` with the current generation. Valid only if
    /// [`ClientEvent::Joined`] had `has_kernel_peers`.
    WatchRecovery,
    /// Lets a later connection take over this client with this random token.
    AllowResume(u64),
    /// In place of `Join`, takes over the client that allowed this token, with its locks and POSIX locks, and
    /// closes that client's connection. Its waiting lock requests are cancelled.
    ///
    /// The reply is a [`ClientEvent::HeldLock`] for each lock, then [`ClientEvent::Joined`], and then again the
    /// blocking callbacks and departures that the client has been sent.
    Resume(u64),
}

/// The byte range, owner and type of a POSIX lock request.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct FileRange {
    /// The number that identifies the file within the lockspace.
    pub file: u64,
    /// The offset of the first byte.
    pub start: u64,
    /// The offset of the last byte (inclusive).
    pub end: u64,
    /// The lock owner token, unique on this node.
    pub owner: u64,
    /// The owner's process id.
    pub pid: u32,
    /// `true` for a write lock, `false` for a read lock.
    pub is_exclusive: bool,
}

/// The fcntl(2) operation of a POSIX lock request.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum PlockOp {
    /// Locks the range, or fails at once if it conflicts (`F_SETLK`).
    Try,
    /// Locks the range, waiting for conflicting locks to be released (`F_SETLKW`).
    Wait,
    /// Unlocks the range (`F_UNLCK`).
    Unlock,
    /// Looks for a conflicting lock without changing anything (`F_GETLK`).
    Test,
}

/// The outcome of a POSIX lock request.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum PlockResult {
    /// The request succeeded. For [`PlockOp::Test`], no lock conflicts.
    Done,
    /// The request conflicts with this lock of another owner.
    Busy {
        /// The offset of the conflicting lock's first byte.
        start: u64,
        /// The offset of the conflicting lock's last byte (inclusive).
        end: u64,
        /// The conflicting lock is a write lock.
        is_exclusive: bool,
        /// The process that holds the conflicting lock, or 0 if it runs on another node.
        pid: u32,
    },
    /// The request was cancelled while it waited.
    Cancelled,
}

/// An event from the lock manager to a local client.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum ClientEvent {
    /// The lockspace is running with this node as a member.
    Joined {
        /// This node's slot, from 1 up, stable while the node is a member. GFS2 uses journal `slot - 1`.
        slot: u16,
        /// Nodes with the kernel's DLM can be members. GFS2 then
        /// coordinates journal recovery through its control lock.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        has_kernel_peers: bool,
        /// The lock manager knows [`ClientRequest::AllowResume`], as that of every supported release does.
        #[serde(default)]
        can_resume: bool,
    },
    /// A lock of a resumed client.
    HeldLock {
        lock: u64,
        name: Vec<u8>,
        /// `None` unless the lock is granted in some mode.
        state: Option<Lksb>,
        /// A [`ClientEvent::Completion`] for the lock follows.
        is_pending: bool,
    },
    /// Tells a resumed client the latest generation in which the member with this slot departed.
    EarlierDeparture { generation: u32, slot: u16 },
    /// The completion callback (AST) for a lock's request, conversion or unlock.
    #[serde(rename = "Done")]
    Completion {
        lock: u64,
        #[serde(rename = "answer")]
        result: LockResult,
        /// The lock's state after the operation, or `None` if the lock no longer exists.
        state: Option<Lksb>,
    },
    /// A POSIX lock request has completed.
    #[serde(rename = "Range")]
    PlockCompletion {
        /// The id that the client gave to the request.
        number: u64,
        #[serde(rename = "answer")]
        result: PlockResult,
    },
    /// A blocking callback (BAST): one of the client's locks blocks another request.
    Blocking {
        lock: u64,
        /// The mode that the blocked request wants.
        mode: Mode,
    },
    /// A member has left the lockspace and may have died in the middle of a change. Sent before any of its
    /// locks are granted to others.
    #[serde(rename = "Gone")]
    NodeFailed,
    /// The lockspace's members are changing (`recover_prep`). Sent before any lock of a departed member is
    /// granted to others.
    RecoveryStarted,
    /// The lockspace runs again after a change of members (`recover_slot` and `recover_done`).
    RecoveryDone {
        /// The number of this recovery, which is the same on all members.
        generation: u32,
        /// The slots of the members that have left or failed since the previous `RecoveryDone`.
        departed_slots: Vec<u16>,
    },
    /// The deadline of this node's write lease, in nanoseconds of `CLOCK_BOOTTIME`. After it, other nodes may
    /// take over the client's locks. Sent repeatedly to clients that requested
    /// [`ClientRequest::RequireRecovery`].
    #[serde(rename = "Permit")]
    WriteLease(u64),
    /// A request was invalid and had no effect. The text gives the reason.
    Refused(String),
}

/// The lock status block: a lock as its client sees it (`struct dlm_lksb`).
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Lksb {
    /// The granted mode, or `None` while a new request waits.
    pub mode: Option<Mode>,
    /// The lock value block, if the request had [`Flags::VALBLK`].
    #[serde(rename = "value")]
    pub lvb: Lvb,
    /// The value block may be stale, because a PW or EX holder died or invalidated it
    /// (`DLM_SBF_VALNOTVALID`).
    #[serde(rename = "is_value_invalid")]
    pub is_lvb_invalid: bool,
    /// The lock was demoted to NL to resolve a conversion deadlock (`DLM_SBF_DEMOTED`).
    pub is_demoted: bool,
    /// The lock was granted in the alternate mode that the request allowed (`DLM_SBF_ALTMODE`).
    #[serde(rename = "is_alternative")]
    pub is_alt_mode: bool,
}
