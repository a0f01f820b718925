//! Leases and compound calls: Lockstep's extension of the brick protocol (docs/dev/gluster-leases.md).
//!
//! A connection uses the extension only if both SETVOLUME and its reply carry [`FEATURE_KEY`]. A brick
//! recalls a lease with the `RecallLease` callback, whose argument is then a [`Recall`].

use std::time::Duration;

use crate::dict::Dict;
use crate::fop::{Listing, Request};
use crate::iatt::Iatt;
use crate::program::{FOP, Fop};
use crate::rpc::{Call, Caller, Message};
use crate::xdr::{Bytes, Reader, Xdr, structures};
use crate::{Gfid, Malformed};

/// The key in SETVOLUME and its reply that negotiates leases.
pub const FEATURE_KEY: &str = "lockstep.leases.v1";

/// The value of [`FEATURE_KEY`] in a brick's reply. Lower ones are those of releases up to 0.2.0.
pub const REVISION: i64 = 3;

/// The xdata key of an RMDIR that the brick must make durable before the name is used again.
pub const FLUSH_ON_REUSE_KEY: &str = "lockstep.flush-on-reuse";

/// The xdata key of a deferred LEASE that announces the removal of a directory with everything below it.
pub const TREE_REMOVAL_KEY: &str = "lockstep.tree-removal";

/// Program (from RFC 5531's range for local use), version and procedure of a [`Compound`].
pub const COMPOUND: (u32, u32, u32) = (0x2c4b_5350, 1, 1);

/// How long a client may rely on its leases, counted from when it sent the last call that was answered.
pub const TERM: Duration = Duration::from_secs(6);

/// A brick may revoke a lease that has not been returned this long after the recall. The margin over [`TERM`]
/// covers clock drift and the brick's coarse timer.
pub const RECALL_TIMEOUT: Duration = Duration::from_secs(8);

/// The longest time for which the kernel may cache a result that was served from a lease.
pub const KERNEL_CACHE_MAX: Duration = Duration::from_secs(1);

/// The lowest descriptor number that a client may choose itself, for a deferred OPEN.
pub const FIRST_CHOSEN_FD: i64 = 1 << 32;

/// The prefix of the xattrs that hold a sharded file's block size and file size.
pub const SHARD_XATTR_PREFIX: &str = "trusted.glusterfs.shard.";

/// The prefix of the xattrs that hold the state of a dispersed inode.
pub const DISPERSE_XATTR_PREFIX: &str = "trusted.ec.";

/// In the xdata of a WRITE or an XATTROP: the client has no use for the inode's [`Facts`]. A brick may send them anyway.
pub const NO_FACTS_KEY: &str = "lockstep.no-facts";

/// Whether [`Facts::xattrs`] includes the xattr of this name. It includes those of AFR, DHT, sharding and dispersal.
pub fn is_in_facts(xattr: &[u8]) -> bool {
    ["trusted.afr.", "trusted.glusterfs.dht", SHARD_XATTR_PREFIX, DISPERSE_XATTR_PREFIX]
        .iter()
        .any(|it| xattr.starts_with(it.as_bytes()))
}

structures! {
    /// Arguments of a compound call. The request of `procedure` and its payload follow.
    Compound<'a> {
        /// The number of earlier calls on this connection that carried deferred requests or returned leases.
        /// The brick finishes processing those first.
        preludes_before: u64,
        /// The deferred requests that the brick executes before the call's own request. The client has
        /// already predicted their results.
        deferred: Listing<Deferred<'a>>,
        /// The inodes whose leases the client gives back with this call. They are given back after the
        /// postponed requests that the call also carries.
        returned: Listing<Gfid>,
        survey: Option<Survey>,
        procedure: Option<Fop>,
    }
    /// Requests a page of a directory's entries, with a lease on each inode. `offset` is 0 or the previous
    /// page's `next`.
    Survey { directory: Gfid, offset: u64, names_max: u32, }
    /// Lease information that a brick sends with a reply: the leases that it grants, and the resulting state
    /// of the inodes and names that the call accessed.
    Statement<'a> { grants: Listing<Grant<'a>>, names: Listing<Binding<'a>>, page: Option<Page<'a>>, }
    /// The lease and lock delegation that a brick grants to a client on one inode, optionally with the
    /// inode's current state.
    Grant<'a> {
        gfid: Gfid,
        /// The brick grants the client a lease on the inode: no other client can change the inode, or its
        /// directory entries, until the lease is returned.
        is_leased: bool,
        /// In addition to the lease, no other client holds or can get an INODELK or ENTRYLK on the inode.
        is_delegated: bool,
        facts: Option<Facts<'a>>,
    }
    /// An inode's state as LOOKUP, STAT and GETXATTR would report it.
    Facts<'a> {
        attributes: Iatt,
        /// The inode's internal xattrs, such as changelogs and layouts. [`is_in_facts`] defines the exact set.
        xattrs: Dict<'a>,
        /// The inode has xattrs other than GlusterFS's internal ones.
        has_other_xattrs: bool,
    }
    /// A directory entry: the gfid that `name` resolves to, or `None` if the name does not exist.
    Binding<'a> { directory: Gfid, name: Bytes<'a>, gfid: Option<Gfid>, }
    /// One page of directory entries that a brick returns for a prefetch. `next` is the offset of the
    /// following page, or `None` at the end of the directory.
    Page<'a> { directory: Gfid, offset: u64, names: Listing<Binding<'a>>, next: Option<u64>, }
}

/// Which leases a brick asks for.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Recall {
    Inode(Gfid),
    /// A directory's, and those below it that the holder can spare. Earlier clients read only the gfid.
    Tree(Gfid),
}

impl Recall {
    pub const fn gfid(self) -> Gfid {
        let (Self::Inode(gfid) | Self::Tree(gfid)) = self;
        gfid
    }
}

impl<'a> Xdr<'a> for Recall {
    fn read(from: &mut Reader<'a>) -> Result<Self, Malformed> {
        let gfid = Gfid::read(from)?;
        Ok(if !from.rest().is_empty() && bool::read(from)? { Self::Tree(gfid) } else { Self::Inode(gfid) })
    }
    fn write(&self, to: &mut Vec<u8>) {
        self.gfid().write(to);
        if matches!(self, Self::Tree(_)) {
            true.write(to);
        }
    }
}

impl Compound<'_> {
    /// Whether the call carries deferred requests or returned leases (its prelude), which the brick must
    /// process before later calls.
    pub fn has_prelude(&self) -> bool {
        !self.deferred.0.is_empty() || !self.returned.0.is_empty()
    }
}

/// Marks a reply that starts with a [`Statement`]. It takes the position of `op_ret`, which is never below
/// -1.
const STATEMENT_MARKER: i32 = i32::MIN;

impl<'a> Statement<'a> {
    /// Encodes a brick's answer to a compound call (Lockstep's RPC that adds lease handling to a file
    /// operation): a marker, this lease information, and then the operation's own `reply`.
    pub fn encode_with_reply(&self, reply: &[u8]) -> Vec<u8> {
        let mut results = Vec::with_capacity(1024);
        STATEMENT_MARKER.write(&mut results);
        self.write(&mut results);
        results.extend_from_slice(reply);
        results
    }

    /// Decodes the statement that precedes a compound call's reply. Returns an empty one if there is none, as
    /// in the reply to a lock request that blocked.
    ///
    /// # Errors
    /// If the statement is truncated or invalid.
    pub fn take(from: &mut Reader<'a>) -> Result<Self, Malformed> {
        if i32::read(&mut from.clone())? != STATEMENT_MARKER {
            return Ok(Self::default());
        }
        i32::read(from)?;
        Self::read(from)
    }
}

structures! {
    /// A request that the client has postponed, and sends piggybacked on a later compound call.
    Deferred<'a> {
        /// If the postponed request is an OPEN, the descriptor number that the client chose itself instead of
        /// waiting for the brick to assign one.
        fd: Option<i64>,
        /// The encoded RPC call, without its record mark.
        call: Bytes<'a>,
    }
}

impl Deferred<'_> {
    /// Encodes a request and its payload for sending later.
    pub fn new(caller: &Caller<'_>, request: &Request<'_>, payload: &[u8]) -> Self {
        let mut call = Vec::with_capacity(320 + payload.len());
        let procedure = (FOP.0, FOP.1, request.procedure() as u32);
        Call { xid: 0, procedure, caller: Some(caller.clone()) }.write(&mut call);
        request.write(&mut call);
        call.extend_from_slice(payload);
        Self { fd: None, call: call.into() }
    }

    /// Decodes the caller, the request and its payload.
    ///
    /// # Errors
    /// If the bytes are not a call of a file operation.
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
