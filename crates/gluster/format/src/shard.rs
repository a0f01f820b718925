//! What both clients and bricks know of sharded files (`features/shard`).

use uuid::{Uuid, uuid};

use crate::Gfid;

/// The gfid of `/.shard`, in which block N of a file is named `GFID.N`.
pub const DIRECTORY: Gfid = uuid!("be318638-e8a0-4c6d-977d-7a937aa84806").into_bytes();
/// The gfid of `/.shard/.remove_me`.
pub const MARKER_DIRECTORY: Gfid = uuid!("77dd5a45-dbf5-4592-b31b-b440382302e9").into_bytes();

/// The xattr of a base file with the size of its blocks, as a big-endian 64-bit number.
pub const BLOCK_SIZE: &str = "trusted.glusterfs.shard.block-size";

/// The xattr of a base file with four big-endian 64-bit counters. The first is the size of the whole file, and the
/// third the number of its allocated 512-byte blocks.
pub const FILE_SIZE: &str = "trusted.glusterfs.shard.file-size";

/// Whether a gfid is that of `/.shard` or of its marker directory.
pub fn is_internal_directory(gfid: Gfid) -> bool {
    [DIRECTORY, MARKER_DIRECTORY].contains(&gfid)
}

/// The gfid of the base file to which the shard of this name belongs.
pub fn base_of(name: &[u8]) -> Option<Gfid> {
    Some(Uuid::try_parse_ascii(name.split(|byte| *byte == b'.').next()?).ok()?.into_bytes())
}

/// The 512-byte blocks of the whole file according to a value of [`FILE_SIZE`]. Upstream's count can drift, so it is
/// limited to what the size allows.
pub fn allocated_blocks(value: &[u8]) -> Option<u64> {
    let (&[size, _, blocks, _], []) = value.as_chunks::<8>() else { return None };
    let [size, blocks] = [size, blocks].map(|word| i64::from_be_bytes(word).max(0) as u64);
    Some(blocks.min(size.div_ceil(512)))
}
