//! Ranges and commands of locks.

use crate::xdr::{Bytes, structures};

structures! {
    /// `gf_proto_flock`: a range of bytes and who wants it.
    LockRange<'a> {
        /// `GF_LK_F_*`.
        kind: u32,
        /// As `l_whence`: 0 from the beginning.
        whence: u32,
        start: u64,
        /// 0: to the end, however far that will be.
        length: u64,
        pid: u32,
        owner: Bytes<'a>,
    }
    /// `gfs3_locklist`, without its link to the next: a lock that a program holds, and through which client.
    ActiveLock<'a> { range: LockRange<'a>, client: Bytes<'a>, flags: u32, }
    /// `gf_proto_lease`; `command` is `gf_lease_cmds_t`, `kind` `gf_lease_types_t`.
    LeaseOf { command: u32, kind: u32, id: [u8; 16], flags: u32, }
}

/// Numbers of upstream's enums.
macro_rules! numbered {
    ($($(#[$doc:meta])* $name:ident { $($(#[$variant_doc:meta])* $variant:ident = $number:literal,)* })*) => {
        $(
            $(#[$doc])*
            #[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
            #[repr(u32)]
            pub enum $name { $($(#[$variant_doc])* $variant = $number,)* }

            impl $name {
                /// The one of this number.
                pub const fn of(number: u32) -> Option<Self> {
                    match number { $($number => Some(Self::$variant),)* _ => None }
                }
            }
        )*
    };
}

numbered! {
    /// `glusterfs_lk_cmds_t`.
    LockCommand {
        /// Who is in the way.
        Get = 0,
        /// Now or not at all.
        Set = 1,
        /// Wait.
        SetWait = 2,
    }
    /// `glusterfs_lk_types_t`.
    LockKind {
        /// Others may read.
        Read = 0,
        /// Nobody else.
        Write = 1,
        /// No lock any more.
        Unlock = 2,
    }
    /// `entrylk_cmd`.
    EntryLockCommand {
        /// Wait.
        Lock = 0,
        /// No lock any more.
        Unlock = 1,
        /// Now or not at all.
        TryLock = 2,
    }
}
