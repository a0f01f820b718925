//! The six DLM lock modes and their compatibility.

use serde::{Deserialize, Serialize};

/// A lock mode (`DLM_LOCK_…`), ordered from weakest to strongest. CW and PR are really incomparable.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
#[repr(u8)]
pub enum Mode {
    /// Null: grants no access, but keeps the resource and its value block alive.
    Nl,
    /// Concurrent read: other holders may read and write.
    Cr,
    /// Concurrent write: other holders may read and write without protection.
    Cw,
    /// Protected read: other holders may only read.
    Pr,
    /// Protected write: other holders may only read without protection (CR).
    Pw,
    /// Exclusive: other holders may only have NL.
    Ex,
}

impl Mode {
    /// All modes, indexed by their wire value.
    pub const ALL: [Self; 6] = [Self::Nl, Self::Cr, Self::Cw, Self::Pr, Self::Pw, Self::Ex];

    /// Whether two locks on the same resource may be granted in these modes at the same time.
    pub fn is_compatible_with(self, other: Self) -> bool {
        use Mode::{Cr, Cw, Ex, Nl, Pr, Pw};
        match (self.min(other), self.max(other)) {
            (Nl, _) => true,
            (Cr, other) => other != Ex,
            (Cw, Cw) | (Pr, Pr) => true,
            (Cw | Pr | Pw | Ex, _) => false,
        }
    }

    /// Whether converting from `other` to this mode can never conflict, and so is granted at once
    /// (`down_conversion`).
    pub fn is_down_conversion_from(self, other: Self) -> bool {
        self < other && (self, other) != (Self::Cw, Self::Pr)
    }
}
