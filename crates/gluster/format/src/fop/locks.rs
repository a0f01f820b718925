//! Lock ranges, lock commands and lease descriptions on the wire.

use crate::xdr::{Bytes, structures};

structures! {
    /// A byte-range lock and its owner (`gf_proto_flock`).
    LockRange<'a> {
        /// A [`LockKind`] as a number (`GF_LK_F_*`).
        kind: u32,
        /// `l_whence`: 0 means that `start` counts from the beginning of the file.
        whence: u32,
        start: u64,
        /// Length in bytes; 0 extends the lock to the end of the file, however it grows.
        length: u64,
        pid: u32,
        owner: Bytes<'a>,
    }
    /// A granted POSIX lock and the client that holds it (`gfs3_locklist`).
    ActiveLock<'a> { range: LockRange<'a>, client: Bytes<'a>, flags: u32, }
    /// A lease in upstream's LEASE fop (`gf_proto_lease`). `command` is `gf_lease_cmds_t`, `kind` is
    /// `gf_lease_types_t`.
    LeaseOf { command: u32, kind: u32, id: [u8; 16], flags: u32, }
}

/// Defines enums with upstream's discriminants, and a conversion from the number.
macro_rules! numbered {
    ($($(#[$doc:meta])* $name:ident { $($(#[$variant_doc:meta])* $variant:ident = $number:literal,)* })*) => {
        $(
            $(#[$doc])*
            #[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
            #[repr(u32)]
            pub enum $name { $($(#[$variant_doc])* $variant = $number,)* }

            impl $name {
                /// Converts a wire value. Returns `None` for an unknown one.
                pub const fn of(number: u32) -> Option<Self> {
                    match number { $($number => Some(Self::$variant),)* _ => None }
                }
            }
        )*
    };
}

numbered! {
    /// The command of an LK or INODELK request (`glusterfs_lk_cmds_t`).
    LockCommand {
        /// `F_GETLK`: report a conflicting lock.
        Get = 0,
        /// `F_SETLK`: fail if the lock conflicts.
        Set = 1,
        /// `F_SETLKW`: block until the lock is granted.
        SetWait = 2,
    }
    /// The type of a byte-range lock (`glusterfs_lk_types_t`).
    LockKind {
        /// A shared lock (`F_RDLCK`).
        Read = 0,
        /// An exclusive lock (`F_WRLCK`).
        Write = 1,
        /// Releases the range (`F_UNLCK`).
        Unlock = 2,
    }
    /// The command of an ENTRYLK request (`entrylk_cmd`).
    EntryLockCommand {
        /// Block until the lock is granted.
        Lock = 0,
        Unlock = 1,
        /// Fail instead of blocking if the lock conflicts.
        TryLock = 2,
    }
}
