//! What a brick's files carry beside their contents: extended attributes and the tree of gfids.

use uuid::Uuid;
use xxhash_rust::xxh64::xxh64;

use crate::iatt::Times;
use crate::xdr::{Reader, Xdr};
use crate::{Gfid, Malformed};

/// The gfid of an object.
pub const GFID: &str = "trusted.gfid";
/// On the root: which volume the brick belongs to.
pub const VOLUME_ID: &str = "trusted.glusterfs.volume-id";
/// Times that clients keep.
pub const MDATA: &str = "trusted.glusterfs.mdata";
/// Prefix of an attribute for each name of a file: `<gfid of the directory>/<name>`.
pub const GFID2PATH: &str = "trusted.gfid2path.";
/// Whether an attribute says what an inode is, and where: no client changes it.
pub fn is_identity(name: &str) -> bool {
    [GFID, VOLUME_ID].contains(&name) || name.starts_with(GFID2PATH)
}

/// `GF_PROTECT_FROM_EXTERNAL_WRITES`, on a file that is being copied here: somebody else has changed it since, so that whoever copies gives up.
pub const CHANGED: &str = "trusted.glusterfs.protect.writes";

/// The folder in a brick's root that belongs to GlusterFS.
pub const PRIVATE: &str = ".glusterfs";

/// `AFR_ANON_DIR_PREFIX`: in this folder a brick keeps what has lost its name there, and has another one elsewhere.
pub const RESCUED: &str = ".glusterfs-anonymous-inode-";

/// On a link file: the subvolume that has the contents. On a file that is being moved: its destination.
pub const LINK_TO: &str = "trusted.glusterfs.dht.linkto";

/// The place of an inode's handle below the brick's root: a hard link for files, a symbolic link for directories.
pub fn handle(gfid: &Gfid) -> String {
    let name = Uuid::from_bytes(*gfid).hyphenated().to_string();
    format!("{PRIVATE}/{}/{}/{name}", &name[..2], &name[2..4])
}

/// What the handle of a directory points to, seen from where the handle is: its name in the handle of its parent.
pub fn directory_target(parent: &Gfid, name: &[u8]) -> Vec<u8> {
    let parent = Uuid::from_bytes(*parent).hyphenated().to_string();
    [format!("../../{}/{}/{parent}/", &parent[..2], &parent[2..4]).as_bytes(), name].concat()
}

/// The attribute that tells one of a file's names: key and value.
pub fn gfid2path(parent: &Gfid, name: &[u8]) -> (String, Vec<u8>) {
    let value = [Uuid::from_bytes(*parent).hyphenated().to_string().as_bytes(), b"/", name].concat();
    (format!("{GFID2PATH}{:016x}", xxh64(&value, 0)), value)
}

/// `posix_mdata_disk_t`: a version, flags, then ctime, mtime, atime as seconds and nanoseconds of 8 bytes each.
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

/// The other way round.
///
/// # Errors
/// If it is of another length or version.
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
    let ((ctime, ctime_nsec), (mtime, mtime_nsec), (atime, atime_nsec)) = (time()?, time()?, time()?);
    Ok(Times { atime, mtime, ctime, atime_nsec, mtime_nsec, ctime_nsec })
}
