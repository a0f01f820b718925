//! The target and the result of a lookup.

use gluster_format::Gfid;
use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{Attributes, Lookup, Reply, Request};
use gluster_format::iatt::Iatt;

use crate::detach::Detach;
use crate::inode::{Readable, RequestedXattrs, is_link};
use crate::layout::{HashRange, LAYOUT, LINK, MDS, RENAME, VOLUME_COMMIT};
use crate::{RawReply, Result};

/// The part of an inode that a copy must have up to date in order to answer. For a directory, its entries are the data.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Aspect {
    Data,
    Metadata,
}

/// The target of a lookup (upstream's `loc_t`).
#[derive(Clone, Copy, Debug)]
pub enum Loc<'a> {
    Name(Gfid, &'a [u8]),
    /// An inode by gfid (a nameless lookup).
    Inode(Gfid),
}

impl<'a> Loc<'a> {
    pub fn request(self, xdata: Dict<'a>) -> Request<'a> {
        Request::Lookup(match self {
            Self::Name(parent, name) => Lookup { parent, name: name.into(), xdata, ..Lookup::default() },
            Self::Inode(gfid) => Lookup { gfid, xdata, ..Lookup::default() },
        })
    }
}

/// The combined result of a LOOKUP on the bricks of one subvolume.
#[derive(Clone, Debug)]
pub struct LookupResult {
    pub attributes: Iatt,
    pub readable: Readable,
    /// The largest size among the `readable` copies, which differ during and after an interrupted write.
    pub longest: u64,
    /// Whether every brick of the replica set answered the LOOKUP and has the inode.
    pub is_from_all: bool,
    /// Only a brick that has not answered can have good metadata.
    pub has_stale_metadata: bool,
    /// For a directory, this subvolume's hash range.
    pub range: Option<HashRange>,
    /// For a directory, the xattr `trusted.glusterfs.dht.rename`. It holds the old and new name of a rename
    /// that may be incomplete.
    pub rename: Option<Vec<u8>>,
    /// For the root directory, the volume's commit hash.
    pub commit: Option<u32>,
    /// Present if this subvolume is the directory's MDS, whose owner, mode and xattrs are authoritative. It
    /// counts the changes of xattrs that another subvolume has missed.
    pub missed_xattr_changes: Option<i32>,
    /// The `linkto` xattr: the subvolume with the data if this is a link file, or the destination if the file
    /// is being migrated.
    pub link_to: Option<String>,
    pub requested: RequestedXattrs,
}

impl LookupResult {
    /// The xattrs that a LOOKUP must request for [`Self::new`], and those for the layer above DHT.
    pub fn xattrs(requested: &[&'static str]) -> impl Iterator<Item = (&'static [u8], Value<'static>)> {
        let own = [(LAYOUT, 16), (MDS, 4), (LINK, 256), (VOLUME_COMMIT, 4), (RENAME, 1024)];
        let all = own.into_iter().chain(requested.iter().map(|key| (*key, 0)));
        all.map(|(key, size)| (key.as_bytes(), Value::Uint(size)))
    }

    /// The result that one copy's attributes and xattrs stand for, without the requested xattrs.
    pub fn new(attributes: &Iatt, xattrs: &Dict<'_>, readable: Readable) -> Self {
        let bytes = |key: &str| xattrs.get(key).and_then(Value::as_bytes);
        Self {
            attributes: attributes.clone(),
            readable,
            longest: attributes.size,
            is_from_all: true,
            has_stale_metadata: false,
            range: bytes(LAYOUT).and_then(HashRange::decode),
            commit: xattrs.text(VOLUME_COMMIT).and_then(|text| str::from_utf8(text).ok()?.parse().ok()),
            rename: bytes(RENAME).map(<[u8]>::to_vec),
            missed_xattr_changes: bytes(MDS).map(|count| count.try_into().map_or(0, i32::from_be_bytes)),
            link_to: xattrs.text(LINK).map(|name| String::from_utf8_lossy(name).into_owned()),
            requested: RequestedXattrs::default(),
        }
    }

    pub fn is_link_file(&self) -> bool {
        self.link_to.is_some() && is_link(&self.attributes)
    }
}

/// One copy's attributes, with the xattrs and other values that a lookup has asked for.
#[derive(Debug)]
pub struct Description {
    pub attributes: Iatt,
    pub xattrs: Dict<'static>,
}

impl Description {
    /// Decodes a brick's reply to a LOOKUP or STAT.
    pub fn decode(reply: &RawReply) -> Result<Self> {
        let (Reply { xdata, body, .. }, _) = reply.decode::<Reply<'_, Attributes>>()?;
        Ok(Self { attributes: body.attributes, xattrs: xdata.detach() })
    }
}
