//! Lock modes, and what they allow each other.

use serde::{Deserialize, Serialize};

/// From the weakest to the strongest (`DLM_LOCK_…`), though neither of CW and PR contains the other.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
#[repr(u8)]
pub enum Mode {
    /// Null: it only keeps a place.
    Nl,
    /// Concurrent read.
    Cr,
    /// Concurrent write.
    Cw,
    /// Protected read: others read, too.
    Pr,
    /// Protected write: others read without protection.
    Pw,
    /// Exclusive.
    Ex,
}

/// What happens to the resource's value when a lock changes its mode.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Transfer {
    /// The lock's owner gets it.
    Read,
    /// The lock's owner sets it.
    Write,
    /// Nothing.
    Keep,
}

impl Mode {
    /// All of them.
    pub const ALL: [Self; 6] = [Self::Nl, Self::Cr, Self::Cw, Self::Pr, Self::Pw, Self::Ex];

    /// Whether two locks on the same resource may have these modes at a time.
    pub fn allows(self, other: Self) -> bool {
        use Mode::{Cr, Cw, Ex, Nl, Pr, Pw};
        match (self.min(other), self.max(other)) {
            (Nl, _) => true,
            (Cr, other) => other != Ex,
            (Cw, Cw) | (Pr, Pr) => true,
            (Cw | Pr | Pw | Ex, _) => false,
        }
    }

    /// What a change from `granted` (none: it is a new lock) to this mode does to the value (`dlm_lvb_operations`).
    pub(super) fn transfer(self, granted: Option<Self>) -> Transfer {
        match granted {
            Some(Self::Pw) if self == Self::Ex => Transfer::Read,
            Some(Self::Pw | Self::Ex) => Transfer::Write,
            Some(granted) if self < granted => Transfer::Keep,
            _ => Transfer::Read,
        }
    }

    /// Whether nobody has to be asked for the change from `other` to this mode (`down_conversion`).
    pub(super) fn is_weaker_than(self, other: Self) -> bool {
        self < other && (self, other) != (Self::Cw, Self::Pr)
    }

    /// Whether a conversion from `self` may ask to be queued (`DLM_LKF_QUECVT`): only to something stronger, or between CW and PR.
    pub fn may_queue_to(self, to: Self) -> bool {
        self < to || (self, to) == (Self::Pr, Self::Cw)
    }
}
