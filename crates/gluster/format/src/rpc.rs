//! ONC RPC call and reply headers (RFC 5531), with GlusterFS's credentials.

use std::borrow::Cow;

use crate::Malformed;
use crate::xdr::{Bytes, Reader, Xdr, structures};

/// The credential flavor `GF_AUTH_GLUSTERFS_v2`, which has no timestamp.
const FLAVOR_V2: u32 = 390_039;

/// The credential flavor `GF_AUTH_GLUSTERFS_v3`, which adds a timestamp.
const FLAVOR_V3: u32 = 390_040;

/// The version of ONC RPC itself (`rpcvers`).
const RPC_VERSION: u32 = 2;

/// Limit on the supplementary groups in a credential (`GF_MAX_AUTH_GROUPS`).
const GROUPS_MAX: usize = 65_535;

/// Limit on the length of a lock owner (`GF_MAX_LOCK_OWNER_LEN`).
const LOCK_OWNER_BYTES_MAX: usize = 1024;

structures! {
    /// Wire form of a version 2 credential (`auth_glusterfs_parms_v2`).
    CallerV2<'a> { pid: i32, uid: u32, gid: u32, groups: Vec<u32>, lock_owner: Bytes<'a>, }

    /// Wire form of a version 3 credential (`auth_glusterfs_params_v3`), which adds the client's time of the
    /// call.
    CallerV3<'a> {
        pid: i32, uid: u32, gid: u32, flags: u32, time_nsec: u32, time_s: u64, groups: Vec<u32>, lock_owner: Bytes<'a>,
    }
}

/// The credentials of a call: process, user, groups and lock owner.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Caller<'a> {
    /// Negative for internal clients such as self-heal and rebalance (`GF_CLIENT_PID_*`).
    pub pid: i32,
    pub uid: u32,
    pub gid: u32,
    /// Supplementary group IDs.
    pub groups: Vec<u32>,
    /// `lk_owner`: an opaque value that identifies the owner of any lock that the call takes.
    pub lock_owner: Bytes<'a>,
    /// The client's timestamp of the call. Only version 3 credentials carry one.
    pub time: Option<CallTime>,
}

impl Caller<'_> {
    /// The same process, user and groups, for a later call.
    pub fn credentials(&self) -> Caller<'static> {
        Caller {
            pid: self.pid,
            uid: self.uid,
            gid: self.gid,
            groups: self.groups.clone(),
            ..Caller::default()
        }
    }
}

/// The bit in [`CallTime::changes`] that updates the inode's ctime (`MDATA_CTIME`).
pub const CTIME: u32 = 1;
/// The bit in [`CallTime::changes`] that updates the inode's mtime (`MDATA_MTIME`).
pub const MTIME: u32 = 2;
/// The bit in [`CallTime::changes`] that updates the inode's atime (`MDATA_ATIME`).
pub const ATIME: u32 = 4;

/// The time of a call by the client's clock. Bricks use it for inode timestamps, so that replicas agree
/// (`features.utime`).
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct CallTime {
    /// The whole seconds of the call's timestamp, counted from the Unix epoch.
    pub s: u64,
    pub nsec: u32,
    /// A mask of the timestamps to update (`MDATA_*`): the inode's ctime (1), mtime (2) and atime (4), and
    /// the parent's ctime (8) and mtime (16).
    pub changes: u32,
}

/// The header of an RPC call. The arguments follow it in the record.
#[derive(Clone, Debug, PartialEq)]
pub struct Call<'a> {
    /// The transaction ID, which the reply echoes.
    pub xid: u32,
    /// The program number, program version and procedure number.
    pub procedure: (u32, u32, u32),
    /// The credentials; `None` for `AUTH_NULL`.
    pub caller: Option<Caller<'a>>,
}

/// Why the server did not execute a call (`accept_stat`).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum AcceptError {
    /// `PROG_UNAVAIL`: the server does not offer the program.
    Program,
    /// `PROG_MISMATCH`, with the lowest and highest supported version.
    Version(u32, u32),
    /// `PROC_UNAVAIL`: the program has no such procedure.
    Procedure,
    /// `GARBAGE_ARGS`: the arguments cannot be decoded.
    Arguments,
    /// `SYSTEM_ERR`: an internal error in the server.
    System,
}

/// The header of an RPC reply. The results follow it if the call was executed.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Reply {
    /// The transaction ID of the call.
    pub xid: u32,
    /// `Ok` if the server executed the call, whatever the operation's own result.
    pub outcome: Result<(), AcceptError>,
}

/// The header at the start of an RPC record.
#[derive(Clone, Debug, PartialEq)]
pub enum Message<'a> {
    Call(Call<'a>),
    Reply(Reply),
}

impl<'a> Message<'a> {
    /// Decodes the header of a record. The arguments or results stay in the reader.
    ///
    /// # Errors
    /// If the header is invalid, or uses a feature that GlusterFS does not.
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
        let Cow::Borrowed(credential) = Bytes::read(from)? else {
            unreachable!("a reader always borrows from its input")
        };
        let caller = Caller::read(flavor, credential)?;
        from.at("call_body", "verf");
        u32::read(from)?;
        Bytes::read(from)?;
        Ok(Self { xid, procedure, caller })
    }

    /// Appends the encoded header. Credentials use version 3 if they have a timestamp, and version 2
    /// otherwise.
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
    /// The header of a reply to a call that was executed.
    pub const fn success(xid: u32) -> Self {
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
            1 => Err(AcceptError::Program),
            2 => Err(AcceptError::Version(u32::read(from)?, u32::read(from)?)),
            3 => Err(AcceptError::Procedure),
            4 => Err(AcceptError::Arguments),
            5 => Err(AcceptError::System),
            other => return Err(from.malformed(other, "a status from 0 to 5")),
        };
        Ok(Self { xid, outcome })
    }

    /// Appends the encoded header. The caller appends the results.
    pub fn write(&self, to: &mut Vec<u8>) {
        let status = match self.outcome {
            Ok(()) => 0,
            Err(AcceptError::Program) => 1,
            Err(AcceptError::Version(..)) => 2,
            Err(AcceptError::Procedure) => 3,
            Err(AcceptError::Arguments) => 4,
            Err(AcceptError::System) => 5,
        };
        for word in [self.xid, 1, 0, 0, 0, status] {
            word.write(to);
        }
        if let Err(AcceptError::Version(low, high)) = self.outcome {
            low.write(to);
            high.write(to);
        }
    }
}
