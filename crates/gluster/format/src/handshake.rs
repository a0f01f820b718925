//! How a client finds bricks and introduces itself: GF-DUMP, the handshake, the port map, and calls of servers to clients.

use crate::fop::LockRange;
use crate::iatt::OldIatt;
use crate::xdr::{Bytes, Reader, Xdr, read_list, structures, write_list};
use crate::{Gfid, Malformed};

/// `GF_GETSPEC_FLAG_SERVERS_LIST`: the client also wants to know who else could answer.
pub const GETSPEC_SERVERS_LIST: u32 = 1;

/// Key in SETVOLUME: the path of the directory that the client means by the root's gfid.
pub const SUBDIRECTORY_KEY: &str = "subdir-mount";

/// Lockstep's key in SETVOLUME: a random number that all connections of one mount share, also across restarts of its daemon.
pub const MOUNT_ID_KEY: &str = "lockstep.mount-id";

structures! {
    /// `gf_dump_req`.
    DumpRequest { gfs_id: u64, }
    /// `gf_prog_detail`: a program that is served here.
    Program<'a> { name: Bytes<'a>, number: u64, version: u64, }

    /// `gf_common_rsp`: the answer to a PING, which asks nothing. `xdata` is a serialized dictionary here and below.
    Done<'a> { result: i32, errno: i32, xdata: Bytes<'a>, }

    /// `gf_getspec_req`: the volfile of a volume, a brick or a daemon; `key` names it.
    GetSpec<'a> { flags: u32, key: Bytes<'a>, xdata: Bytes<'a>, }
    /// `gf_getspec_rsp`; `result` is the length of the volfile.
    GetSpecReply<'a> { result: i32, errno: i32, spec: Bytes<'a>, xdata: Bytes<'a>, }

    /// `gf_setvolume_req`: who the client is and which brick it wants.
    SetVolume<'a> { dict: Bytes<'a>, }
    /// `gf_setvolume_rsp`.
    SetVolumeReply<'a> { result: i32, errno: i32, dict: Bytes<'a>, }

    /// `gf_set_lk_ver_req`.
    SetLockVersion<'a> { uid: Bytes<'a>, version: i32, }
    /// `gf_set_lk_ver_rsp`.
    SetLockVersionReply { result: i32, errno: i32, version: i32, }

    /// `gf_event_notify_req`.
    EventNotify<'a> { operation: i32, dict: Bytes<'a>, }

    /// `gf_get_volume_info_req`.
    GetVolumeInfo<'a> { dict: Bytes<'a>, }
    /// `gf_get_volume_info_rsp`.
    GetVolumeInfoReply<'a> { result: i32, errno: i32, error: Bytes<'a>, dict: Bytes<'a>, }

    /// `pmap_port_by_brick_req`.
    PortByBrick<'a> { brick: Bytes<'a>, }
    /// `pmap_port_by_brick_rsp`.
    PortByBrickReply { result: i32, errno: i32, status: i32, port: i32, }
    /// `pmap_signin_req`: a brick says where it listens.
    SignIn<'a> { brick: Bytes<'a>, port: i32, pid: i32, }
    /// `pmap_signout_req`.
    SignOut<'a> { brick: Bytes<'a>, port: i32, rdma_port: i32, }
    /// `pmap_signin_rsp`, `pmap_signout_rsp`.
    SignedReply { result: i32, errno: i32, }

    /// `gfs3_cbk_cache_invalidation_req`: something that the client may have cached has changed.
    CacheInvalidation<'a> {
        gfid: Bytes<'a>, event: u32,
        /// `UP_*`: what has changed.
        flags: u32,
        expire_time_s: u32, attributes: OldIatt, parent: OldIatt, old_parent: OldIatt, xdata: Bytes<'a>,
    }
    /// `gfs3_recall_lease_req`: the client is to give back a lease.
    RecallLease<'a> { gfid: Gfid, kind: u32, transaction: [u8; 16], xdata: Bytes<'a>, }
    /// `gfs4_inodelk_contention_req`: somebody waits for a lock on a range that the client holds.
    RangeContention<'a> { gfid: Gfid, range: LockRange<'a>, pid: u32, domain: Bytes<'a>, xdata: Bytes<'a>, }
    /// `gfs4_entrylk_contention_req`: the same of a name; `kind` is `entrylk_type`.
    NameContention<'a> {
        gfid: Gfid, kind: u32, pid: u32, name: Bytes<'a>, domain: Bytes<'a>, xdata: Bytes<'a>,
    }
}

/// `gf_dump_rsp`.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct DumpReply<'a> {
    /// The number of the request.
    pub gfs_id: u64,
    /// `op_ret`.
    pub result: i32,
    /// `op_errno`.
    pub errno: i32,
    /// All that is served here.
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
