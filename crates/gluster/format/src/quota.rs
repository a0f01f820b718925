//! Directory quota: the xattrs of `features/marker` and `features/quota`, and the aggregator protocol, with which
//! a brick asks `quotad` for a directory's usage in the whole volume.

use uuid::Uuid;

use crate::xdr::{Bytes, Xdr, structures};
use crate::{Gfid, Malformed};

/// The prefix of all quota xattrs.
pub const PREFIX: &str = "trusted.glusterfs.quota";
/// The [`Usage`] of a directory and everything below it.
pub const SIZE: &str = "trusted.glusterfs.quota.size";
/// A directory's [`Limit`] in bytes.
pub const LIMIT: &str = "trusted.glusterfs.quota.limit-set";
/// A directory's [`Limit`] on the number of files and directories.
pub const LIMIT_OBJECTS: &str = "trusted.glusterfs.quota.limit-objects";
/// The xattrs that clients see. Clients use these names, and a brick stores them under [`versioned`] names.
pub const PUBLIC: [&str; 3] = [SIZE, LIMIT, LIMIT_OBJECTS];
/// Marks a directory whose [`SIZE`] may differ from the sum of its entries' contributions. The value is `1` or
/// `0`, followed by a NUL.
pub const DIRTY: &str = "trusted.glusterfs.quota.dirty";
/// Setting this virtual xattr removes an inode's quota xattrs (`VIRTUAL_QUOTA_XATTR_CLEANUP_KEY`).
pub const CLEANUP: &str = "glusterfs.quota-xattr-cleanup";
/// The prefix of the xattrs that count a file's names in each parent directory, as a big-endian `u32`.
pub const PARENT_PREFIX: &str = "trusted.pgfid.";
/// A virtual xattr with an inode's paths in the volume (`GET_ANCESTRY_PATH_KEY`).
pub const ANCESTRY_PATH: &str = "glusterfs.ancestry.path";
/// The xdata key that asks Lockstep's bricks and `quotad` for the directories in which a file has a name. The answer is
/// their gfids, one after the other, and at most [`PARENTS_MAX`].
pub const PARENTS: &str = "lockstep.quota.parents";
pub const PARENTS_MAX: usize = 256;
/// The xdata key in a STATFS reply whose figures are those of a limit instead of a disk.
pub const DEEM_STATFS: &str = "quota-deem-statfs";
/// The xdata key with which STATFS asks for the disk's figures despite a limit.
pub const IGNORE_DEEM_STATFS: &str = "ignore-deem-statfs";

/// The Unix socket on which `quotad` serves the [`AGGREGATOR`] program.
pub const QUOTAD_SOCKET: &str = "/var/run/gluster/quotad.socket";
/// `GLUSTER_AGGREGATOR_PROGRAM` and its version.
pub const AGGREGATOR: (u32, u32) = (29_852_134, 1);
/// `GF_AGGREGATOR_LOOKUP`: takes an [`AggregatorLookup`] and returns an [`AggregatorReply`].
pub const AGGREGATOR_LOOKUP: u32 = 1;
/// The xdata key of an [`AggregatorLookup`] that selects the volume. Despite its name, it holds the volume's name.
pub const VOLUME_KEY: &str = "volume-uuid";

/// The name under which a brick stores an xattr. `version` is the volume's `quota-version`, which grows each time
/// quota is enabled, so that figures left from an earlier time do not count.
pub fn versioned(name: &str, version: u32) -> String {
    if version == 0 { name.to_owned() } else { format!("{name}.{version}") }
}

/// The version in the name of a stored quota xattr. `None` for another xattr, or one without a version.
pub fn version_of(stored_name: &str) -> Option<u32> {
    stored_name.strip_prefix(PREFIX)?.rsplit_once('.')?.1.parse().ok()
}

/// The name of the xattr with the [`Usage`] that an inode has added to the [`SIZE`] of `parent`.
pub fn contribution(parent: &Gfid, version: u32) -> String {
    versioned(&format!("{PREFIX}.{}.contri", Uuid::from_bytes(*parent)), version)
}

/// The name of the xattr that counts a file's names in `parent`.
pub fn parent_count(parent: &Gfid) -> String {
    format!("{PARENT_PREFIX}{}", Uuid::from_bytes(*parent))
}

/// Decodes the answer to [`PARENTS`].
pub fn decode_parents(value: &[u8]) -> Vec<Gfid> {
    value.as_chunks().0.iter().take(PARENTS_MAX).copied().collect()
}

/// Space and inodes in use (`quota_meta_t`), or a change of them. Arithmetic wraps, as XATTROP does.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Usage {
    pub bytes: i64,
    pub files: i64,
    /// A directory counts itself.
    pub directories: i64,
}

impl Usage {
    /// Decodes a size or a contribution. A file's contribution has no directory count, and a value from before
    /// GlusterFS 3.7 has only the bytes.
    ///
    /// # Errors
    /// If the value has another length.
    pub fn decode(value: &[u8]) -> Result<Self, Malformed> {
        let (words @ ([_] | [_, _] | [_, _, _]), []) = value.as_chunks::<8>() else {
            return Err(wrong_length("quota_meta_t", value, "8, 16 or 24 bytes"));
        };
        let word = |at: usize| words.get(at).copied().map_or(0, i64::from_be_bytes);
        Ok(Self { bytes: word(0), files: word(1), directories: word(2) })
    }

    /// Encodes the value for a directory, or without the directory count for another inode.
    pub fn encode(self, is_directory: bool) -> Vec<u8> {
        let words = &[self.bytes, self.files, self.directories][..2 + usize::from(is_directory)];
        words.iter().flat_map(|word| word.to_be_bytes()).collect()
    }
}

impl std::ops::Add for Usage {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            bytes: self.bytes.wrapping_add(other.bytes),
            files: self.files.wrapping_add(other.files),
            directories: self.directories.wrapping_add(other.directories),
        }
    }
}

impl std::ops::Sub for Usage {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        Self {
            bytes: self.bytes.wrapping_sub(other.bytes),
            files: self.files.wrapping_sub(other.files),
            directories: self.directories.wrapping_sub(other.directories),
        }
    }
}

/// The value of [`LIMIT`] or [`LIMIT_OBJECTS`] (`quota_limits_t`).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Limit {
    pub hard: i64,
    /// The soft limit as a percentage of the hard one. A negative number selects `default-soft-limit`.
    pub soft_percent: i64,
}

impl Limit {
    /// # Errors
    /// If the value does not have 16 bytes.
    pub fn decode(value: &[u8]) -> Result<Self, Malformed> {
        let (&[hard, soft], []) = value.as_chunks::<8>() else {
            return Err(wrong_length("quota_limits_t", value, "16 bytes"));
        };
        Ok(Self { hard: i64::from_be_bytes(hard), soft_percent: i64::from_be_bytes(soft) })
    }

    pub fn encode(self) -> Vec<u8> {
        let mut to: Vec<u8> = Vec::new();
        self.hard.write(&mut to);
        self.soft_percent.write(&mut to);
        to
    }
}

fn wrong_length(place: &'static str, value: &[u8], expected: &'static str) -> Malformed {
    Malformed { place, field: "length", found: format!("{} bytes", value.len()), expected }
}

structures! {
    /// An inode's attributes in the encoding of GlusterFS 3 (`gf_iatt`).
    LegacyIatt {
        gfid: Gfid, ino: u64, dev: u64, mode: u32, nlink: u32, uid: u32, gid: u32, rdev: u64, size: u64, blksize: u32,
        blocks: u64, atime: u32, atime_nsec: u32, mtime: u32, mtime_nsec: u32, ctime: u32, ctime_nsec: u32,
    }
    /// Asks `quotad` about the directory `gfid` (`gfs3_lookup_req`). `xdata` is a serialized dictionary with
    /// [`VOLUME_KEY`] and the [`PUBLIC`] xattrs that are wanted.
    AggregatorLookup<'a> { gfid: Gfid, parent: Gfid, flags: u32, name: Bytes<'a>, xdata: Bytes<'a>, }
    /// The answer to an [`AggregatorLookup`] (`gfs3_lookup_rsp`). `attributes` must have the directory's gfid, and
    /// `xdata` is a serialized dictionary with the xattrs.
    AggregatorReply<'a> { result: i32, errno: i32, attributes: LegacyIatt, parent: LegacyIatt, xdata: Bytes<'a>, }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usage_has_three_lengths() {
        let usage = Usage { bytes: 512, files: 2, directories: 3 };
        assert_eq!(Usage::decode(&usage.encode(true)), Ok(usage));
        assert_eq!(Usage::decode(&usage.encode(false)), Ok(Usage { directories: 0, ..usage }));
        assert_eq!(Usage::decode(&[0, 0, 0, 0, 0, 0, 2, 0]), Ok(Usage { bytes: 512, ..Usage::default() }));
        assert!([0, 7, 17, 32].iter().all(|&length| Usage::decode(&vec![0; length]).is_err()));
    }

    #[test]
    fn a_limit_is_two_big_endian_numbers() {
        let value: Vec<u8> = [[0, 0, 0, 0, 0, 0x10, 0, 0], [0xff; 8]].concat();
        let limit = Limit { hard: 1 << 20, soft_percent: -1 };
        assert_eq!((Limit::decode(&value), limit.encode()), (Ok(limit), value));
        assert!(Limit::decode(&[0; 8]).is_err());
    }

    #[test]
    fn names_carry_the_version_unless_it_is_zero() {
        assert_eq!(versioned(SIZE, 0), SIZE);
        let name = "trusted.glusterfs.quota.00000000-0000-0000-0000-000000000001.contri.2";
        assert_eq!(contribution(&crate::ROOT, 2), name);
        assert_eq!([name, SIZE, "user.size.3"].map(version_of), [Some(2), None, None]);
    }
}
