//! What programs on a node say to its lock manager, and hear from it.

use serde::{Deserialize, Serialize};

use super::mode::Mode;
use super::resource::{Answer, Flags, Lock, Value};

/// From a program. Locks have the numbers that it gives them.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum Order {
    /// First of all: which lockspace it uses.
    Join(String),
    /// A new lock.
    Lock {
        /// Its number from now on.
        lock: u64,
        /// What is locked: 1 to 64 bytes.
        name: Vec<u8>,
        /// How.
        mode: Mode,
        /// See [`Flags`].
        flags: Flags,
        /// The program wants to hear when it is in somebody's way.
        wants_notice: bool,
    },
    /// Another mode for one that is granted.
    Convert {
        /// Which.
        lock: u64,
        /// How from now on.
        mode: Mode,
        /// See [`Flags`].
        flags: Flags,
        /// For the next one, if the lock could write it and the flags say so.
        value: Value,
    },
    /// It is given up.
    Unlock {
        /// Which.
        lock: u64,
        /// See [`Flags`].
        flags: Flags,
        /// As with a conversion.
        value: Value,
    },
    /// It is not waited for any more.
    Cancel(u64),
    /// All orphans of this node are given up.
    Purge,
    /// Bytes of a file, for fcntl(2).
    Range {
        /// The program's number for this order.
        number: u64,
        /// What about them.
        act: RangeAct,
        /// Which.
        range: FileRange,
    },
    /// Such an order is not waited for any more.
    CancelRange(u64),
    /// What the program changes has to be put in order if it dies. Until it says that this is done, its locks go to nobody before the others have
    /// heard that it is gone; and it hears of others.
    Guard,
    /// Everything is in order.
    Unguard,
}

/// Some bytes of a file, and for whom.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct FileRange {
    /// The file.
    pub file: u64,
    /// The first byte.
    pub start: u64,
    /// The last one.
    pub end: u64,
    /// What the node tells those apart by who have locks there.
    pub owner: u64,
    /// His process.
    pub pid: u32,
    /// He is to have them alone.
    pub is_exclusive: bool,
}

/// What is to become of some bytes.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum RangeAct {
    /// They are locked now, or not at all (`F_SETLK`).
    Try,
    /// They are locked as soon as they can be (`F_SETLKW`).
    Wait,
    /// They are not locked any more (`F_UNLCK`).
    Unlock,
    /// Nothing: who has them? (`F_GETLK`)
    Test,
}

/// What became of an order about some bytes.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum RangeAnswer {
    /// It is done. Nobody has what was tested.
    Done,
    /// Others have this of it.
    Busy {
        /// The first byte.
        start: u64,
        /// The last one.
        end: u64,
        /// For themselves alone.
        is_exclusive: bool,
        /// Their process; 0: it runs on another node.
        pid: u32,
    },
    /// It was not waited for any more.
    Cancelled,
}

/// To a program.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum News {
    /// The lockspace runs, and this node is one of its members. It has this slot among them, from 1 on, for as long as it is one.
    Joined {
        /// GFS2 takes the journal of that number, less one.
        slot: u16,
    },
    /// An order has its end: the one that this lock had.
    Done {
        /// Which.
        lock: u64,
        /// What came of it.
        answer: Answer,
        /// How it is now; none: it is gone.
        state: Option<State>,
    },
    /// An order about bytes of a file has its end.
    Range {
        /// Its number.
        number: u64,
        /// What came of it.
        answer: RangeAnswer,
    },
    /// A lock is in the way of somebody who wants this mode.
    Blocking {
        /// Which.
        lock: u64,
        /// What for.
        mode: Mode,
    },
    /// Some who had the lockspace have it no more, and may have died over something. Nobody has got their locks yet.
    Gone,
    /// To a guarded one, again and again: until when this node may write, in nanoseconds of `CLOCK_BOOTTIME`. Afterwards others may have its locks.
    Permit(u64),
    /// An order makes no sense. Nothing has changed.
    Refused(String),
}

/// A lock as its program sees it.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct State {
    /// What it has.
    pub mode: Option<Mode>,
    /// What was last written there, if it was asked for.
    pub value: Value,
    /// Whoever could write it may have died before he did.
    pub is_value_invalid: bool,
    /// It was taken down to NL because of a deadlock.
    pub is_demoted: bool,
    /// It has the other mode that was asked for rather than to wait.
    pub is_alternative: bool,
}

impl From<&Lock> for State {
    fn from(lock: &Lock) -> Self {
        Self {
            mode: lock.granted,
            value: lock.value,
            is_value_invalid: lock.is_value_invalid,
            is_demoted: lock.is_demoted,
            is_alternative: lock.is_alternative,
        }
    }
}
