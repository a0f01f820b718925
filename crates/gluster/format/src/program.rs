//! RPC program and procedure numbers (upstream's `protocol-common.h`). Each program constant is a pair of
//! number and version.

/// `GLUSTER_DUMP_PROGRAM`: lists a server's programs and answers pings.
pub const DUMP: (u32, u32) = (123_451_501, 1);
/// `GLUSTER_HNDSK_PROGRAM`: fetches volfiles and attaches clients to bricks.
pub const HANDSHAKE: (u32, u32) = (14_398_633, 2);
/// `GLUSTER_PMAP_PROGRAM`: maps bricks to TCP ports.
pub const PORTMAP: (u32, u32) = (34_123_456, 1);
/// `GLUSTER_CBK_PROGRAM`: one-way callbacks from a server to its clients.
pub const CALLBACK: (u32, u32) = (52_743_234, 1);
/// `GLUSTER_FOP_PROGRAM`: file operations.
pub const FOP: (u32, u32) = (1_298_437, 400);
/// `GLUSTER_CLI_PROGRAM`: commands from `gluster` to `glusterd`.
pub const CLI: (u32, u32) = (1_238_463, 2);
/// `GD_MGMT_PROGRAM` version 2: management transactions between peers.
pub const MANAGEMENT: (u32, u32) = (1_238_433, 2);
/// `GD_MGMT_PROGRAM` version 3: multi-phase management transactions between peers.
pub const MANAGEMENT_V3: (u32, u32) = (1_238_433, 3);
/// `GD_FRIEND_PROGRAM`: pool membership.
pub const FRIEND: (u32, u32) = (1_238_437, 2);
/// `GD_MGMT_HNDSK_PROGRAM`: op-version negotiation between peers.
pub const MANAGEMENT_HANDSHAKE: (u32, u32) = (1_239_873, 1);
/// `GD_BRICK_PROGRAM`: commands from `glusterd` to a brick.
pub const BRICK: (u32, u32) = (4_867_634, 2);

/// Defines an enum of procedures for each program, and a conversion from the procedure number.
macro_rules! procedures {
    ($($(#[$doc:meta])* $name:ident { $($procedure:ident = $number:literal,)* })*) => {
        $(
            $(#[$doc])*
            #[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
            #[repr(u32)]
            pub enum $name { $($procedure = $number,)* }

            impl $name {
                /// Converts a procedure number. Returns `None` for an unknown one.
                pub const fn of(number: u32) -> Option<Self> {
                    match number { $($number => Some(Self::$procedure),)* _ => None }
                }
            }
        )*
    };
}

procedures! {
    /// Procedures of the [`DUMP`] program (`gf_dump_procnum`).
    Dump { Dump = 1, Ping = 2, }
    /// Procedures of the [`HANDSHAKE`] program (`gf_handshake_procnum`).
    Handshake { SetVolume = 1, GetSpec = 2, Ping = 3, SetLockVersion = 4, EventNotify = 5, GetVolumeInfo = 6, GetSnapshotInfo = 7, }
    /// Procedures of the [`PORTMAP`] program (`gf_pmap_procnum`).
    Portmap { PortByBrick = 1, BrickByPort = 2, SignIn = 4, SignOut = 5, }
    /// Procedures of the [`CALLBACK`] program (`gf_cbk_procnum`).
    Callback {
        FetchSpec = 1, InodeFlush = 2, EventNotify = 3, GetSnapshots = 4, CacheInvalidation = 5, ChildUp = 6, ChildDown = 7,
        RecallLease = 8, Statedump = 9, InodeLockContention = 10, EntryLockContention = 11,
    }
    /// Procedures of the [`FOP`] program (`gf_fop_procnum`).
    Fop {
        Stat = 1, ReadLink = 2, MkNod = 3, MkDir = 4, Unlink = 5, RmDir = 6, SymLink = 7, Rename = 8, Link = 9, Truncate = 10,
        Open = 11, Read = 12, Write = 13, StatFs = 14, Flush = 15, Fsync = 16, SetXattr = 17, GetXattr = 18, RemoveXattr = 19,
        OpenDir = 20, FsyncDir = 21, Access = 22, Create = 23, FTruncate = 24, FStat = 25, Lk = 26, Lookup = 27, ReadDir = 28,
        InodeLk = 29, FInodeLk = 30, EntryLk = 31, FEntryLk = 32, XattrOp = 33, FXattrOp = 34, FGetXattr = 35, FSetXattr = 36,
        RChecksum = 37, SetAttr = 38, FSetAttr = 39, ReadDirP = 40, Release = 41, ReleaseDir = 42, FRemoveXattr = 43,
        Fallocate = 44, Discard = 45, ZeroFill = 46, Ipc = 47, Seek = 48, Lease = 50, GetActiveLk = 51, SetActiveLk = 52,
        ICreate = 53, NameLink = 54, Put = 55, CopyFileRange = 56,
    }
    /// Procedures of the [`CLI`] program (`gluster_cli_procnum`).
    Cli {
        Probe = 1, Deprobe = 2, ListFriends = 3, CreateVolume = 4, GetVolume = 5, GetNextVolume = 6, DeleteVolume = 7,
        StartVolume = 8, StopVolume = 9, DefragVolume = 11, SetVolume = 12, AddBrick = 13, RemoveBrick = 14, ReplaceBrick = 15,
        LogRotate = 16, GetSpec = 17, PortByBrick = 18, SyncVolume = 19, ResetVolume = 20, FsmLog = 21, GsyncSet = 22,
        ProfileVolume = 23, Quota = 24, TopVolume = 25, GetWd = 26, StatusVolume = 27, StatusAll = 28, Mount = 29, Umount = 30,
        HealVolume = 31, StatedumpVolume = 32, ListVolume = 33, ClearLocks = 34, UuidReset = 35, UuidGet = 36, CopyFile = 37,
        SysExec = 38, Snap = 39, BarrierVolume = 40, GetVolumeOption = 41, Ganesha = 42, Bitrot = 43, AttachTier = 44, Tier = 45,
        GetState = 46, ResetBrick = 47,
    }
    /// Procedures of the [`BRICK`] program (`glusterd_brick_procnum`).
    Brick {
        Terminate = 1, XlatorInfo = 2, XlatorOp = 3, Status = 4, Op = 5, XlatorDefrag = 6, NodeProfile = 7, NodeStatus = 8,
        VolumeBarrierOp = 9, Barrier = 10, NodeBitrot = 11, Attach = 12, DumpMetrics = 13, SvcAttach = 14, SvcDetach = 15,
    }
    /// Procedures of the [`MANAGEMENT`] program (`glusterd_mgmt_procnum`).
    Management { ClusterLock = 1, ClusterUnlock = 2, StageOp = 3, CommitOp = 4, }
    /// Procedures of the [`MANAGEMENT_V3`] program (`glusterd_mgmt_v3_procnum`).
    ManagementV3 { Lock = 1, PreValidate = 2, BrickOp = 3, Commit = 4, PostValidate = 5, Unlock = 6, PostCommit = 7, }
    /// Procedures of the [`FRIEND`] program (`glusterd_friend_procnum`).
    Friend { ProbeQuery = 1, Add = 2, Remove = 3, Update = 4, }
    /// Procedures of the [`MANAGEMENT_HANDSHAKE`] program (`glusterd_mgmt_hndsk_procnum`).
    ManagementHandshake { Versions = 1, VersionsAck = 2, }
}

impl Fop {
    /// The operation's index in profile statistics (`glusterfs_fop_t`). From FORGET on it differs from the
    /// procedure number, because some operations have no procedure.
    pub const fn operation(self) -> usize {
        let later = match self {
            Self::Release | Self::ReleaseDir | Self::Lease => 1,
            Self::FRemoveXattr
            | Self::Fallocate
            | Self::Discard
            | Self::ZeroFill
            | Self::Ipc
            | Self::Seek => 2,
            Self::GetActiveLk | Self::SetActiveLk | Self::CopyFileRange => 2,
            Self::ICreate | Self::NameLink => 3,
            _ => 0,
        };
        self as usize + later
    }
}

#[cfg(test)]
mod tests {
    use super::Fop;
    use crate::statistics::OPERATIONS;

    #[test]
    fn procedures_are_counted_under_their_names() {
        for number in 1..=56 {
            let Some(procedure) = Fop::of(number) else { continue };
            let name = OPERATIONS[procedure.operation()].replace('_', "");
            assert_eq!(format!("{procedure:?}").to_uppercase(), name);
        }
    }
}
