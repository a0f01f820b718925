//! Calls and replies of ONC RPC (RFC 5531), and who GlusterFS says is calling.

use std::borrow::Cow;

use crate::Malformed;
use crate::xdr::{Bytes, Reader, Xdr, structures};

/// `GF_AUTH_GLUSTERFS_v2`.
const FLAVOR_V2: u32 = 390_039;

/// `GF_AUTH_GLUSTERFS_v3`.
const FLAVOR_V3: u32 = 390_040;

/// `rpcvers`.
const RPC_VERSION: u32 = 2;

/// Groups that a call may name (`GF_MAX_AUTH_GROUPS`).
const GROUPS_MAX: usize = 65_535;

/// Bytes of a lock owner (`GF_MAX_LOCK_OWNER_LEN`).
const LOCK_OWNER_BYTES_MAX: usize = 1024;

structures! {
    /// `auth_glusterfs_parms_v2`.
    CallerV2<'a> { pid: i32, uid: u32, gid: u32, groups: Vec<u32>, lock_owner: Bytes<'a>, }

    /// `auth_glusterfs_params_v3`: also when the call was made, by the caller's clock.
    CallerV3<'a> {
        pid: i32, uid: u32, gid: u32, flags: u32, time_nsec: u32, time_s: u64, groups: Vec<u32>, lock_owner: Bytes<'a>,
    }
}

/// On whose behalf a call is made: a process, its user and groups, and the owner of the locks that it may take.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Caller<'a> {
    /// Negative for GlusterFS's own doings (`GF_CLIENT_PID_*`): self-heal, rebalance.
    pub pid: i32,
    /// User.
    pub uid: u32,
    /// Group.
    pub gid: u32,
    /// Further groups.
    pub groups: Vec<u32>,
    /// `lk_owner`: equal for all calls of one owner of locks.
    pub lock_owner: Bytes<'a>,
    /// When the call was made.
    pub time: Option<CallTime>,
}

/// `MDATA_CTIME`, in `CallTime::changes`.
pub const CTIME: u32 = 1;
/// `MDATA_MTIME`.
pub const MTIME: u32 = 2;
/// `MDATA_ATIME`.
pub const ATIME: u32 = 4;

/// When a call was made by the caller's clock, which the times of inodes are taken from (`features.utime`).
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct CallTime {
    /// Seconds since 1970.
    pub s: u64,
    /// Nanoseconds.
    pub nsec: u32,
    /// Which times the operation changes: the inode's ctime 1, mtime 2, atime 4, its directory's ctime 8, mtime 16 (`MDATA_*`).
    pub changes: u32,
}

/// The beginning of a call; the arguments follow.
#[derive(Clone, Debug, PartialEq)]
pub struct Call<'a> {
    /// The caller's number for it.
    pub xid: u32,
    /// Program, version, procedure.
    pub procedure: (u32, u32, u32),
    /// Who calls; none with `AUTH_NULL`.
    pub caller: Option<Caller<'a>>,
}

/// Why a call was not carried out (`accept_stat`).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Unserved {
    /// No such program here.
    Program,
    /// The program is there in versions from and to.
    Version(u32, u32),
    /// The program has no such procedure.
    Procedure,
    /// The arguments are none.
    Arguments,
    /// Something went wrong here.
    System,
}

/// The beginning of a reply; the results follow, if the call was served.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Reply {
    /// The call's number.
    pub xid: u32,
    /// Whether it was served.
    pub outcome: Result<(), Unserved>,
}

/// Either.
#[derive(Clone, Debug, PartialEq)]
pub enum Message<'a> {
    /// Somebody wants something.
    Call(Call<'a>),
    /// Somebody has an answer.
    Reply(Reply),
}

impl<'a> Message<'a> {
    /// The message at the beginning of a record; what follows is left to the reader.
    ///
    /// # Errors
    /// If it is none of GlusterFS's.
    pub fn read(from: &mut Reader<'a>) -> Result<Self, Malformed> {
        from.at("rpc_msg", "xid");
        let xid = u32::read(from)?;
        from.at("rpc_msg", "mtype");
        match u32::read(from)? {
            0 => Call::read(xid, from).map(Self::Call),
            1 => Reply::read(xid, from).map(Self::Reply),
            other => Err(from.malformed(other, "0 for a call, 1 for a reply")),
        }
    }
}

impl<'a> Call<'a> {
    fn read(xid: u32, from: &mut Reader<'a>) -> Result<Self, Malformed> {
        from.at("call_body", "rpcvers");
        let version = u32::read(from)?;
        if version != RPC_VERSION {
            return Err(from.malformed(version, "2"));
        }
        from.at("call_body", "prog");
        let procedure = (u32::read(from)?, u32::read(from)?, u32::read(from)?);
        from.at("call_body", "cred");
        let flavor = u32::read(from)?;
        let Cow::Borrowed(credential) = Bytes::read(from)? else { unreachable!("a reader lends") };
        let caller = Caller::read(flavor, credential)?;
        from.at("call_body", "verf");
        u32::read(from)?;
        Bytes::read(from)?;
        Ok(Self { xid, procedure, caller })
    }

    /// Appends it; the arguments are to follow. A caller with a time is told in version 3 of the credentials.
    pub fn write(&self, to: &mut Vec<u8>) {
        let (program, version, procedure) = self.procedure;
        for word in [self.xid, 0, RPC_VERSION, program, version, procedure] {
            word.write(to);
        }
        match &self.caller {
            None => [0u32, 0].iter().for_each(|word| word.write(to)),
            Some(caller) => caller.write(to),
        }
        [0u32, 0].iter().for_each(|word| word.write(to));
    }
}

impl<'a> Caller<'a> {
    fn read(flavor: u32, credential: &'a [u8]) -> Result<Option<Self>, Malformed> {
        let mut from = Reader::new(credential);
        let caller = match flavor {
            0 => return Ok(None),
            FLAVOR_V2 => {
                let CallerV2 { pid, uid, gid, groups, lock_owner } = CallerV2::read(&mut from)?;
                Self { pid, uid, gid, groups, lock_owner, time: None }
            }
            FLAVOR_V3 => {
                let CallerV3 {
                    pid,
                    uid,
                    gid,
                    flags: changes,
                    time_nsec: nsec,
                    time_s: s,
                    groups,
                    lock_owner,
                } = CallerV3::read(&mut from)?;
                Self { pid, uid, gid, groups, lock_owner, time: Some(CallTime { s, nsec, changes }) }
            }
            other => {
                from.at("call_body", "cred.flavor");
                return Err(from.malformed(other, "0, 390039 (GlusterFS v2) or 390040 (GlusterFS v3)"));
            }
        };
        from.at("call_body", "cred");
        if caller.groups.len() > GROUPS_MAX || caller.lock_owner.len() > LOCK_OWNER_BYTES_MAX {
            return Err(from.malformed("too long", "65,535 groups and 1,024 bytes of a lock owner at most"));
        }
        Ok(Some(caller))
    }

    fn write(&self, to: &mut Vec<u8>) {
        let Self { pid, uid, gid, groups, lock_owner, time } = self.clone();
        let mut credential = Vec::with_capacity(64);
        let flavor = match time {
            None => {
                CallerV2 { pid, uid, gid, groups, lock_owner }.write(&mut credential);
                FLAVOR_V2
            }
            Some(CallTime { s: time_s, nsec: time_nsec, changes: flags }) => {
                CallerV3 { pid, uid, gid, flags, time_nsec, time_s, groups, lock_owner }
                    .write(&mut credential);
                FLAVOR_V3
            }
        };
        flavor.write(to);
        Bytes::from(credential).write(to);
    }
}

impl Reply {
    /// The call was served; the results are to follow.
    pub const fn served(xid: u32) -> Self {
        Self { xid, outcome: Ok(()) }
    }

    fn read(xid: u32, from: &mut Reader<'_>) -> Result<Self, Malformed> {
        from.at("reply_body", "stat");
        let status = u32::read(from)?;
        if status != 0 {
            return Err(from.malformed(status, "0, an accepted call"));
        }
        from.at("accepted_reply", "verf");
        u32::read(from)?;
        Bytes::read(from)?;
        from.at("accepted_reply", "stat");
        let outcome = match u32::read(from)? {
            0 => Ok(()),
            1 => Err(Unserved::Program),
            2 => Err(Unserved::Version(u32::read(from)?, u32::read(from)?)),
            3 => Err(Unserved::Procedure),
            4 => Err(Unserved::Arguments),
            5 => Err(Unserved::System),
            other => return Err(from.malformed(other, "a status from 0 to 5")),
        };
        Ok(Self { xid, outcome })
    }

    /// Appends it.
    pub fn write(&self, to: &mut Vec<u8>) {
        let status = match self.outcome {
            Ok(()) => 0,
            Err(Unserved::Program) => 1,
            Err(Unserved::Version(..)) => 2,
            Err(Unserved::Procedure) => 3,
            Err(Unserved::Arguments) => 4,
            Err(Unserved::System) => 5,
        };
        for word in [self.xid, 1, 0, 0, 0, status] {
            word.write(to);
        }
        if let Err(Unserved::Version(low, high)) = self.outcome {
            low.write(to);
            high.write(to);
        }
    }
}
