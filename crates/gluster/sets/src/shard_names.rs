//! The xattrs and directories of sharding, which the layers below it must recognize.

pub use gluster_format::shard::BLOCK_SIZE;
use gluster_format::shard::{self, FILE_SIZE};
use gluster_format::{Gfid, ROOT};

pub const XATTRS: [&str; 2] = [BLOCK_SIZE, FILE_SIZE];

/// The limits of `features.shard-block-size`.
pub const BLOCK_SIZE_MIN: u64 = 4 << 20;

pub const BLOCK_SIZE_MAX: u64 = 4 << 40;

/// A directory that is created with the same gfid in every volume. It is found by name, because self-heal gives
/// it a random one after a brick has crashed in the MKDIR.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct InternalDirectory {
    pub name: &'static [u8],
    pub path: &'static str,
    pub gfid: Gfid,
}

pub const SHARD_DIRECTORY: InternalDirectory =
    InternalDirectory { name: b".shard", path: "/.shard", gfid: shard::DIRECTORY };

/// Holds a *marker* for each removed file whose shards still exist. A marker is an empty file, named after the
/// gfid, with the removed file's xattrs.
pub const MARKER_DIRECTORY: InternalDirectory =
    InternalDirectory { name: b".remove_me", path: "/.shard/.remove_me", gfid: shard::MARKER_DIRECTORY };

/// The gfid that the directory `name` in `parent` must get, if it is an internal one.
pub fn reserved_gfid(parent: Gfid, name: &[u8]) -> Option<Gfid> {
    let all = [(ROOT, SHARD_DIRECTORY), (SHARD_DIRECTORY.gfid, MARKER_DIRECTORY)];
    all.into_iter().find(|(above, it)| (*above, it.name) == (parent, name)).map(|(_, it)| it.gfid)
}
