//! On-disk metadata of a brick: extended attributes and the gfid handles under `.glusterfs`.

use uuid::Uuid;
use xxhash_rust::xxh64::xxh64;

use crate::iatt::Times;
use crate::xdr::{Reader, Xdr};
use crate::{Gfid, Malformed};

/// Name of the xattr that holds an inode's gfid.
pub const GFID: &str = "trusted.gfid";
/// Name of the xattr on a brick's root that identifies the brick's volume.
pub const VOLUME_ID: &str = "trusted.glusterfs.volume-id";
/// Name of the xattr that holds the client-assigned ctime, mtime and atime.
pub const MDATA: &str = "trusted.glusterfs.mdata";
/// Prefix of the xattrs that record a file's hard links, one each. The value is `<parent gfid>/<name>`.
pub const GFID2PATH: &str = "trusted.gfid2path.";
/// With mandatory locking, a file that has this xattr serves only the I/O of a lock's holder.
pub const FENCED: &str = "trusted.glusterfs.enforce-mandatory-lock";
/// Whether an xattr records an inode's identity or location. Clients may not change these.
pub fn is_identity(name: &str) -> bool {
    [GFID, VOLUME_ID].contains(&name) || name.starts_with(GFID2PATH)
}

/// `GF_PROTECT_FROM_EXTERNAL_WRITES`: marks the destination of a file migration that another client has
/// modified, so that the rebalance process abandons the migration.
pub const PROTECT_WRITES: &str = "trusted.glusterfs.protect.writes";

/// The xdata key that makes Lockstep's bricks flush the inode before they answer an XATTROP. Upstream ignores it.
pub const SYNC_XATTROP: &str = "lockstep.sync-xattrop";

/// The xdata key with which a LOOKUP asks whether a client has the file open for writing, other than with
/// `O_APPEND`. GlusterFS's bricks ignore it.
pub const HAS_OVERWRITER: &str = "lockstep.has-overwriter";

/// `GF_UNLINKED_LOOKUP`: the xdata key with which a LOOKUP by gfid also finds a file that is unlinked but still
/// open. Clients keep the shards of such a file.
pub const UNLINKED_LOOKUP: &str = "unlinked-lookup";

/// The xdata key of a LOOKUP that asks only whether a file exists, has a name or is open. Lockstep's bricks answer it
/// without waiting for a mount's buffered writes.
pub const ASKS_PRESENCE: &str = "lockstep.asks-presence";

/// `GLUSTERFS_OPEN_FD_COUNT`: the xdata key that asks how often a file is open on a brick.
pub const OPEN_COUNT: &str = "glusterfs.open-fd-count";

/// The xdata key with which self-heal links a file that other replicas have under that name. Lockstep's brick then
/// accepts a file that has lost all its names there and is still open.
pub const RESTORES_NAME: &str = "lockstep.restores-name";

/// The directory in a brick's root that holds GlusterFS's internal files.
pub const INTERNAL_DIR: &str = ".glusterfs";

/// `AFR_ANON_DIR_PREFIX`: name prefix of the directory in which entry self-heal temporarily keeps an inode
/// that has lost its name on this brick but has another name on the source.
pub const ANONYMOUS_INODE_DIR_PREFIX: &str = ".glusterfs-anonymous-inode-";

/// Name of the xattr that points to another subvolume: on a link file, the one with the data; on a file under
/// migration, the destination.
pub const LINK_TO: &str = "trusted.glusterfs.dht.linkto";

/// The directory of the trash that keeps what self-heal and rebalance remove.
pub const INTERNAL_TRASH_GFID: Gfid = 6_u128.to_be_bytes();

/// The gfid of the trash directory.
pub const TRASH_GFID: Gfid = 5_u128.to_be_bytes();

/// Path of an inode's gfid handle, relative to the brick's root. The handle is a hard link for a file and a
/// symbolic link for a directory.
pub fn handle(gfid: &Gfid) -> String {
    let name = Uuid::from_bytes(*gfid).hyphenated().to_string();
    format!("{INTERNAL_DIR}/{}/{}/{name}", &name[..2], &name[2..4])
}

/// Eight bytes of a gfid, which fit into a FUSE node ID: the two that select the directory of its handle, and the last six.
pub const fn short_id(gfid: &Gfid) -> u64 {
    let [a, b, .., c, d, e, f, g, h] = *gfid;
    u64::from_be_bytes([a, b, c, d, e, f, g, h])
}

/// The prefix of the virtual xattrs with which Lockstep's bricks list the gfids that have a [`short_id`].
const SHORT_ID_PREFIX: &str = "lockstep.gfids.";

pub fn short_id_key(id: u64) -> String {
    format!("{SHORT_ID_PREFIX}{id:016x}")
}

pub fn parse_short_id_key(key: &[u8]) -> Option<u64> {
    u64::from_str_radix(str::from_utf8(key).ok()?.strip_prefix(SHORT_ID_PREFIX)?, 16).ok()
}

/// The directory of the handles of the gfids with this [`short_id`].
pub fn handle_directory(id: u64) -> String {
    let [a, b, ..] = id.to_be_bytes();
    format!("{INTERNAL_DIR}/{a:02x}/{b:02x}")
}

/// Target of the symbolic link that is a directory's gfid handle: the directory's name under its parent's
/// handle.
pub fn directory_target(parent: &Gfid, name: &[u8]) -> Vec<u8> {
    let parent = Uuid::from_bytes(*parent).hyphenated().to_string();
    [format!("../../{}/{}/{parent}/", &parent[..2], &parent[2..4]).as_bytes(), name].concat()
}

/// Key and value of the `trusted.gfid2path` xattr that records the link `name` in `parent`.
pub fn gfid2path(parent: &Gfid, name: &[u8]) -> (String, Vec<u8>) {
    let value = [Uuid::from_bytes(*parent).hyphenated().to_string().as_bytes(), b"/", name].concat();
    (format!("{GFID2PATH}{:016x}", xxh64(&value, 0)), value)
}

/// The parent's gfid and the name in the value of a [`GFID2PATH`] xattr.
pub fn parse_gfid2path(value: &[u8]) -> Option<(Gfid, &[u8])> {
    Some((Uuid::try_parse_ascii(value.get(..36)?).ok()?.into_bytes(), value.get(37..)?))
}

/// Encodes `posix_mdata_disk_t`: a version, flags, then ctime, mtime and atime, each as 8 bytes of seconds
/// and 8 of nanoseconds.
pub fn encode_mdata(times: &Times) -> Vec<u8> {
    let mut to = vec![1];
    0u64.write(&mut to);
    for (s, nsec) in
        [(times.ctime, times.ctime_nsec), (times.mtime, times.mtime_nsec), (times.atime, times.atime_nsec)]
    {
        s.write(&mut to);
        u64::from(nsec).write(&mut to);
    }
    to
}

/// Decodes the value of the [`MDATA`] xattr (`posix_mdata_disk_t`).
///
/// # Errors
/// If the length or version is wrong.
pub fn decode_mdata(bytes: &[u8]) -> Result<Times, Malformed> {
    let malformed = |found: String| Malformed {
        place: "posix_mdata_disk_t",
        field: "version",
        found,
        expected: "version 1 in 57 bytes",
    };
    let ([1, rest @ ..], 57) = (bytes, bytes.len()) else {
        return Err(malformed(format!("{:?} in {} bytes", bytes.first(), bytes.len())));
    };
    let mut from = Reader::new(rest);
    u64::read(&mut from)?;
    let mut time = || -> Result<(i64, u32), Malformed> {
        let s = i64::read(&mut from)?;
        let nsec = u64::read(&mut from)?;
        let nsec = u32::try_from(nsec).map_err(|_| malformed(format!("with {nsec} nanoseconds")))?;
        Ok((s, nsec))
    };
    let (ctime, ctime_nsec) = time()?;
    let (mtime, mtime_nsec) = time()?;
    let (atime, atime_nsec) = time()?;
    Ok(Times { atime, mtime, ctime, atime_nsec, mtime_nsec, ctime_nsec })
}
