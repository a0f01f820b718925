//! The error type of file operations.

use std::fmt;

/// A Linux error number, as in errno(3).
#[derive(Clone, Copy, Eq, PartialEq)]
pub struct Errno(pub i32);

pub type Result<T, E = Errno> = std::result::Result<T, E>;

macro_rules! errors {
    ($($name:ident = $number:literal,)*) => {
        impl Errno {
            $(pub const $name: Self = Self($number);)*
        }

        impl fmt::Debug for Errno {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                match self.0 {
                    $($number => f.write_str(concat!("E", stringify!($name))),)*
                    other => write!(f, "errno {other}"),
                }
            }
        }
    };
}

errors! {
    PERM = 1, NOENT = 2, IO = 5, BADF = 9, AGAIN = 11, EXIST = 17, NOTDIR = 20, ISDIR = 21, INVAL = 22, NOSPC = 28, NOTEMPTY = 39,
    NODATA = 61, BADFD = 77, NOTCONN = 107, STALE = 116,
    INTR = 4, NXIO = 6, BUSY = 16, FBIG = 27, OPNOTSUPP = 95, ACCES = 13, DQUOT = 122, MLINK = 31,
    BADMSG = 74, ROFS = 30, INPROGRESS = 115, TIMEDOUT = 110,
}

impl Errno {
    #[must_use]
    pub fn replace(self, from: Self, to: Self) -> Self {
        if self == from { to } else { self }
    }

    /// Picks the more informative of two bricks' errors (`afr_higher_errno`).
    #[must_use]
    pub fn higher(self, later: Self) -> Self {
        if later == Self::NOTCONN {
            return self;
        }
        let by_priority = [Self::NODATA, Self::NOENT, Self::STALE, Self::NOSPC];
        by_priority.into_iter().find(|errno| [self, later].contains(errno)).unwrap_or(later)
    }
}

/// Fails with `errno` unless the condition holds.
pub const fn ensure(condition: bool, errno: Errno) -> Result<()> {
    if condition { Ok(()) } else { Err(errno) }
}

/// Turns ENOENT and ESTALE into `Ok(None)`.
pub fn optional<T>(outcome: Result<T>) -> Result<Option<T>> {
    match outcome {
        Err(Errno::NOENT | Errno::STALE) => Ok(None),
        outcome => outcome.map(Some),
    }
}
