//! Leases and compound calls: Lockstep's extension of the brick protocol (docs/gluster-leases.md).
//!
//! A connection uses it only if SETVOLUME and its reply both carry [`AGREEMENT`]. A brick recalls a lease with the callback
//! `RecallLease`, whose argument is then the gfid alone.

use std::time::Duration;

use crate::dict::Dict;
use crate::fop::{Listing, Request};
use crate::iatt::Iatt;
use crate::program::{FOP, Fop};
use crate::rpc::{Call, Caller, Message};
use crate::xdr::{Bytes, Reader, Xdr, structures};
use crate::{Gfid, Malformed};

/// Key in the dictionaries of SETVOLUME and its reply.
pub const AGREEMENT: &str = "lockstep.leases.v1";

/// Program (from RFC 5531's range for local use), version and procedure of a [`Compound`].
pub const COMPOUND: (u32, u32, u32) = (0x2c4b_5350, 1, 1);

/// A client relies on its leases for this long after it sent a call that was answered.
pub const TERM: Duration = Duration::from_secs(6);

/// A brick disconnects a client that has not returned a lease this long after the recall. The margin over [`TERM`] covers clocks
/// that run at different rates, and the brick's coarse one.
pub const PATIENCE: Duration = Duration::from_secs(8);

/// For this long at most a client's user relies on an answer without asking again: the kernel's timeouts.
pub const HANDED_ON_MAX: Duration = Duration::from_secs(1);

/// Descriptors from here on are chosen by the client, for an OPEN that it has deferred.
pub const FIRST_CHOSEN_FD: i64 = 1 << 32;

/// Whether [`Facts::xattrs`] holds an extended attribute of this name: the records of replication and distribution.
pub fn is_stated(xattr: &[u8]) -> bool {
    xattr.starts_with(b"trusted.afr.") || xattr.starts_with(b"trusted.glusterfs.dht")
}

structures! {
    /// Arguments of a compound call. The request of `procedure` and its payload follow.
    Compound<'a> {
        /// How many earlier calls on this connection had a prelude. The brick finishes those preludes first.
        preludes_before: u64,
        /// First part of the prelude: requests whose answers the client has anticipated.
        deferred: Listing<Deferred<'a>>,
        /// Second part of the prelude: leases that end.
        returned: Listing<Gfid>,
        survey: Option<Survey>,
        procedure: Option<Fop>,
    }
    /// Asks for a page of a directory's names, with a lease on each inode. `offset` is 0 or a page's `next`.
    Survey { directory: Gfid, offset: u64, names_max: u32, }
    /// What a brick promises and states about the inodes and names that a call has touched, as they are after it.
    Statement<'a> { grants: Listing<Grant<'a>>, names: Listing<Binding<'a>>, page: Option<Page<'a>>, }
    /// The client's rights on one inode.
    Grant<'a> {
        gfid: Gfid,
        /// No other client changes the inode, or names in it, before the lease is returned.
        is_leased: bool,
        /// No other client has or gets an INODELK or ENTRYLK on it either.
        is_delegated: bool,
        facts: Option<Facts<'a>>,
    }
    /// What LOOKUP, STAT and GETXATTR would say of an inode.
    Facts<'a> {
        attributes: Iatt,
        /// All that [`is_stated`].
        xattrs: Dict<'a>,
        /// It has extended attributes that are not GlusterFS's own.
        has_other_xattrs: bool,
    }
    /// A name in a directory, and the inode that has it, if any.
    Binding<'a> { directory: Gfid, name: Bytes<'a>, gfid: Option<Gfid>, }
    /// Answer to a [`Survey`]; `next` is none at the end of the directory.
    Page<'a> { directory: Gfid, offset: u64, names: Listing<Binding<'a>>, next: Option<u64>, }
}

impl Compound<'_> {
    /// Whether later calls have to wait for a part of this one.
    pub fn has_prelude(&self) -> bool {
        !self.deferred.0.is_empty() || !self.returned.0.is_empty()
    }
}

/// Stands where a reply has `op_ret`, which is never less than -1, when a [`Statement`] precedes the reply.
const STATED: i32 = i32::MIN;

impl<'a> Statement<'a> {
    /// The results of a compound call: this, and then the reply to its request.
    pub fn before(&self, reply: &[u8]) -> Vec<u8> {
        let mut results = Vec::with_capacity(1024);
        STATED.write(&mut results);
        self.write(&mut results);
        results.extend_from_slice(reply);
        results
    }

    /// Reads it off the results of a compound call. The answer to a lock request that had to wait has an empty one.
    ///
    /// # Errors
    /// If the bytes are no statement.
    pub fn take(from: &mut Reader<'a>) -> Result<Self, Malformed> {
        if i32::read(&mut from.clone())? != STATED {
            return Ok(Self::default());
        }
        i32::read(from)?;
        Self::read(from)
    }
}

structures! {
    /// A request that is carried out later than it was made.
    Deferred<'a> {
        /// Of an OPEN: the descriptor that the file is to have.
        fd: Option<i64>,
        /// The call as it would be on the wire, without its record mark.
        call: Bytes<'a>,
    }
}

impl Deferred<'_> {
    /// Keeps a request, with the payload that follows it.
    pub fn new(caller: &Caller<'_>, request: &Request<'_>, payload: &[u8]) -> Self {
        let mut call = Vec::with_capacity(320 + payload.len());
        let procedure = (FOP.0, FOP.1, request.procedure() as u32);
        Call { xid: 0, procedure, caller: Some(caller.clone()) }.write(&mut call);
        request.write(&mut call);
        call.extend_from_slice(payload);
        Self { fd: None, call: call.into() }
    }

    /// Caller, request and payload.
    ///
    /// # Errors
    /// If it is no call of a file operation.
    pub fn unpack(&self) -> Result<(Caller<'_>, Request<'_>, &[u8]), Malformed> {
        let mut from = Reader::new(&self.call);
        let Message::Call(call) = Message::read(&mut from)? else {
            return Err(from.malformed("a reply", "a call"));
        };
        let request = Request::read(fop(&from, call.procedure.2)?, &mut from)?;
        Ok((call.caller.unwrap_or_default(), request, from.rest()))
    }
}

fn fop(from: &Reader<'_>, number: u32) -> Result<Fop, Malformed> {
    Fop::of(number).ok_or_else(|| from.malformed(number, "the number of a file operation"))
}

impl<'a> Xdr<'a> for Fop {
    fn read(from: &mut Reader<'a>) -> Result<Self, Malformed> {
        let number = u32::read(from)?;
        fop(from, number)
    }
    fn write(&self, to: &mut Vec<u8>) {
        (*self as u32).write(to);
    }
}
