//! Messages for connection setup (GF-DUMP, handshake and port mapper) and for callbacks from servers to
//! clients.
//!
//! Every `xdata` and `dict` field here is a dictionary in the `dict_serialize` encoding.

use crate::fop::LockRange;
use crate::iatt::OldIatt;
use crate::xdr::{Bytes, Reader, Xdr, read_list, structures, write_list};
use crate::{Gfid, Malformed};

/// `GF_GETSPEC_FLAG_SERVERS_LIST`: the client also requests the list of other volfile servers.
pub const GETSPEC_SERVERS_LIST: u32 = 1;

/// Lockstep's GETSPEC key for the pause of mounts during a change of bricks. A mount that can pause sends 0, or 1 once it
/// has paused. The reply has the key while `glusterd` wants the mount to pause.
pub const PAUSE_KEY: &str = "lockstep.pause";

/// SETVOLUME key for a subdirectory mount: the path that the root gfid stands for on this connection.
pub const SUBDIRECTORY_KEY: &str = "subdir-mount";

/// Lockstep's SETVOLUME key for a random identifier shared by all connections of one mount, even across
/// restarts of its daemon.
pub const MOUNT_ID_KEY: &str = "lockstep.mount-id";

structures! {
    /// Asks for the activated snapshots of the volume `volname` (`gf_getsnap_name_uuid_req`).
    ListSnapshots<'a> { dict: Bytes<'a>, }
    /// The dictionary has `snap-count`, and `snapname.N` and `snap-volname.N` from 1 on (`gf_getsnap_name_uuid_rsp`).
    ListSnapshotsReply<'a> { result: i32, errno: i32, error: Bytes<'a>, dict: Bytes<'a>, }
    /// Asks which RPC programs a server offers (`gf_dump_req`).
    DumpRequest { gfs_id: u64, }
    /// One RPC program that a server offers (`gf_prog_detail`).
    Program<'a> { name: Bytes<'a>, number: u64, version: u64, }

    /// A reply with only a status and serialized xdata, as for PING (`gf_common_rsp`).
    Done<'a> { result: i32, errno: i32, xdata: Bytes<'a>, }

    /// Fetches the volfile named `key`, for a volume, brick or daemon (`gf_getspec_req`).
    GetSpec<'a> { flags: u32, key: Bytes<'a>, xdata: Bytes<'a>, }
    /// The fetched volfile (`gf_getspec_rsp`). `result` is its length.
    GetSpecReply<'a> { result: i32, errno: i32, spec: Bytes<'a>, xdata: Bytes<'a>, }

    /// Identifies the client and selects the brick that it attaches to (`gf_setvolume_req`).
    SetVolume<'a> { dict: Bytes<'a>, }
    /// The brick's acceptance or refusal of a client (`gf_setvolume_rsp`).
    SetVolumeReply<'a> { result: i32, errno: i32, dict: Bytes<'a>, }

    /// Announces the client's lock version (`gf_set_lk_ver_req`).
    SetLockVersion<'a> { uid: Bytes<'a>, version: i32, }
    /// Acknowledges a client's lock version (`gf_set_lk_ver_rsp`).
    SetLockVersionReply { result: i32, errno: i32, version: i32, }

    /// Reports an event, such as rebalance status, to `glusterd` (`gf_event_notify_req`).
    EventNotify<'a> { operation: i32, dict: Bytes<'a>, }

    /// Asks `glusterd` for a volume's UUID (`gf_get_volume_info_req`).
    GetVolumeInfo<'a> { dict: Bytes<'a>, }
    /// The reply to [`GetVolumeInfo`] (`gf_get_volume_info_rsp`).
    GetVolumeInfoReply<'a> { result: i32, errno: i32, error: Bytes<'a>, dict: Bytes<'a>, }

    /// Asks `glusterd` for a brick's TCP port (`pmap_port_by_brick_req`).
    PortByBrick<'a> { brick: Bytes<'a>, }
    /// The TCP port of the requested brick (`pmap_port_by_brick_rsp`).
    PortByBrickReply { result: i32, errno: i32, status: i32, port: i32, }
    /// Registers a brick's port with `glusterd` (`pmap_signin_req`).
    SignIn<'a> { brick: Bytes<'a>, port: i32, pid: i32, }
    /// Unregisters a brick's port (`pmap_signout_req`).
    SignOut<'a> { brick: Bytes<'a>, port: i32, rdma_port: i32, }
    /// The reply to [`SignIn`] and [`SignOut`] (`pmap_signin_rsp`, `pmap_signout_rsp`).
    SignedReply { result: i32, errno: i32, }

    /// Upcall that invalidates a client's cached state of an inode (`gfs3_cbk_cache_invalidation_req`).
    CacheInvalidation<'a> {
        gfid: Bytes<'a>, event: u32,
        /// A mask of `UP_*` bits that says which attributes changed.
        flags: u32,
        expire_time_s: u32, attributes: OldIatt, parent: OldIatt, old_parent: OldIatt, xdata: Bytes<'a>,
    }
    /// Upcall that recalls a lease (`gfs3_recall_lease_req`).
    RecallLease<'a> { gfid: Gfid, kind: u32, transaction: [u8; 16], xdata: Bytes<'a>, }
    /// Upcall to the holder of an INODELK: another client is waiting for it (`gfs4_inodelk_contention_req`).
    RangeContention<'a> { gfid: Gfid, range: LockRange<'a>, pid: u32, domain: Bytes<'a>, xdata: Bytes<'a>, }
    /// Upcall to the holder of an ENTRYLK: another client is waiting for it (`gfs4_entrylk_contention_req`).
    /// `kind` is `entrylk_type`.
    NameContention<'a> {
        gfid: Gfid, kind: u32, pid: u32, name: Bytes<'a>, domain: Bytes<'a>, xdata: Bytes<'a>,
    }
}

impl CacheInvalidation<'_> {
    /// `UP_EXPLICIT_LOOKUP`: the flag for a file that the client must look for on other subvolumes.
    pub const MIGRATED: u32 = 0x1000;

    /// The file, if this upcall says that it has migrated.
    pub fn migrated_file(&self) -> Option<Gfid> {
        let gfid = uuid::Uuid::try_parse_ascii(&self.gfid).ok()?;
        (self.flags & Self::MIGRATED != 0).then_some(gfid.into_bytes())
    }
}

/// The list of RPC programs that a server offers (`gf_dump_rsp`).
#[derive(Clone, Debug, Default, PartialEq)]
pub struct DumpReply<'a> {
    /// Echoes the `gfs_id` of the request.
    pub gfs_id: u64,
    /// `op_ret`: -1 on failure.
    pub result: i32,
    /// `op_errno`: a Linux error number.
    pub errno: i32,
    pub programs: Vec<Program<'a>>,
}

impl<'a> Xdr<'a> for DumpReply<'a> {
    fn read(from: &mut Reader<'a>) -> Result<Self, Malformed> {
        from.at("gf_dump_rsp", "prog");
        Ok(Self {
            gfs_id: Xdr::read(from)?,
            result: Xdr::read(from)?,
            errno: Xdr::read(from)?,
            programs: read_list(from)?,
        })
    }
    fn write(&self, to: &mut Vec<u8>) {
        self.gfs_id.write(to);
        self.result.write(to);
        self.errno.write(to);
        write_list(&self.programs, to);
    }
}
