//! The flags, value block and result of a lock operation.

use serde::{Deserialize, Serialize};

/// The size of a lock value block, for GFS2 and all other clients.
pub const LVB_BYTES: usize = 32;

/// A lock value block (LVB): a few bytes stored with a resource, through which lock holders pass data to each
/// other.
pub type Lvb = [u8; LVB_BYTES];

/// The options of a request, conversion or unlock (`DLM_LKF_…`).
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Flags(pub u32);

impl Flags {
    /// Fails instead of waiting (`DLM_LKF_NOQUEUE`).
    pub const NO_QUEUE: Self = Self(0x1);
    /// Marks the operation as a conversion (`DLM_LKF_CONVERT`).
    pub const CONVERSION: Self = Self(0x4);
    /// Reads or writes the lock value block, depending on the mode change (`DLM_LKF_VALBLK`).
    pub const VALBLK: Self = Self(0x8);
    /// Queues the conversion behind earlier conversions (`DLM_LKF_QUECVT`).
    pub const QUEUE_CONVERSION: Self = Self(0x10);
    /// Marks the lock value block as invalid (`DLM_LKF_IVVALBLK`).
    pub const IVVALBLK: Self = Self(0x20);
    /// Resolves a conversion deadlock by demoting this lock to NL while it waits (`DLM_LKF_CONVDEADLK`).
    pub const CONVDEADLK: Self = Self(0x40);
    /// Keeps the lock as an orphan when its client disconnects. Each conversion must repeat the flag
    /// (`DLM_LKF_PERSISTENT`).
    pub const PERSISTENT: Self = Self(0x80);
    /// Queues a conversion even if it deadlocks (`DLM_LKF_NODLCKWT`).
    pub const NO_DEADLOCK_CHECK: Self = Self(0x100);
    /// Grants a new NL lock at once, ahead of all waiters (`DLM_LKF_EXPEDITE`).
    pub const EXPEDITE: Self = Self(0x400);
    /// Sends blocking callbacks even if a `NO_QUEUE` request fails (`DLM_LKF_NOQUEUEBAST`).
    pub const NO_QUEUE_BAST: Self = Self(0x800);
    /// Puts the request at the head of its queue (`DLM_LKF_HEADQUE`).
    pub const HEAD_QUEUE: Self = Self(0x1000);
    /// Grants the request as soon as its mode is compatible, ignoring queue order (`DLM_LKF_NOORDER`).
    pub const NO_ORDER: Self = Self(0x2000);
    /// Adopts an orphan lock of this node instead of creating a lock (`DLM_LKF_ORPHAN`).
    pub const ORPHAN: Self = Self(0x4000);
    /// Accepts PR if the requested mode cannot be granted (`DLM_LKF_ALTPR`).
    pub const ALT_PR: Self = Self(0x8000);
    /// Accepts CW if the requested mode cannot be granted (`DLM_LKF_ALTCW`).
    pub const ALT_CW: Self = Self(0x1_0000);

    /// Whether all flags of `other` are set.
    pub fn has(self, other: Self) -> bool {
        self.0 & other.0 == other.0
    }

    /// The flags that are set in either operand.
    #[must_use]
    pub fn union(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

/// The result of a lock request, conversion, unlock or cancel.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum LockResult {
    /// The lock was granted in the requested or the alternate mode.
    Granted,
    /// The lock request cannot be granted yet, and waits in one of the lock resource's queues
    /// (`EINPROGRESS`).
    Queued,
    /// The request conflicts and had [`Flags::NO_QUEUE`] (`EAGAIN`).
    Busy,
    /// The conversion would deadlock, so the lock keeps its old mode (`EDEADLK`).
    Deadlock,
    /// The lock was released (`DLM_EUNLOCK`).
    Unlocked,
    /// A waiting request was removed, or a conversion was reverted to its granted mode (`DLM_ECANCEL`).
    Cancelled,
    /// The lock operation had no effect, because a cancel found nothing to cancel or the lock does not exist.
    #[serde(rename = "Nothing")]
    NoOp,
}
