//! Bitrot detection: the signatures on a brick's files, the options, and Lockstep's requests for a repair.
//!
//! A file has a version, which rises before its contents change, and a signature that names the version which it
//! covers. The signature is valid while the two are equal.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::Gfid;

/// The prefix of the three xattrs. They belong to one copy, so clients neither see nor change them.
pub const PREFIX: &str = "trusted.bit-rot.";
pub const VERSION: &str = "trusted.bit-rot.version";
pub const SIGNATURE: &str = "trusted.bit-rot.signature";
/// Marks a damaged copy. Its value does not matter.
pub const BAD_FILE: &str = "trusted.bit-rot.bad-file";
pub const BAD_FILE_VALUE: &[u8] = b"1\0";

/// The directory with an entry for each damaged copy, named by its gfid.
pub const QUARANTINE: &str = ".glusterfs/quarantine";
/// The empty file in [`QUARANTINE`] of which the entries are hard links.
pub const QUARANTINE_BASE: &str = "stub-00000000-0000-0000-0000-000000000008";

/// The handshake key of a client that avoids a copy whose attributes come with [`DAMAGED`]. Other clients get EIO
/// instead of the attributes.
pub const KNOWS_DAMAGE: &str = "lockstep.knows-damage";
/// `GLUSTERFS_BAD_INODE`: the xdata key in a reply that describes a damaged copy.
pub const DAMAGED: &str = "glusterfs.bad-inode";
/// A virtual xattr of the root: the gfids of the brick's damaged copies.
pub const DAMAGED_FILES: &str = "lockstep.damaged-files";
/// A virtual xattr that makes the brick compare a file with its signature. Reading it fails with EIO if the copy is
/// damaged, and with EINPROGRESS until a large file has been read.
pub const VERIFY: &str = "lockstep.verify";
/// A virtual xattr: the digest that a copy's contents should have, even if it is damaged. ENODATA if it is not signed.
pub const SIGNED_DIGEST: &str = "lockstep.signed-digest";
/// The xdata key of an FTRUNCATE to zero that turns a damaged copy into an empty one. Its value is the name of the
/// changelog that blames this replica, or is empty for a fragment.
pub const DISCARD: &str = "lockstep.discard-damaged";

const SHA256: u8 = 1;

/// The value of [`VERSION`] (`br_version_t`).
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Version {
    pub number: u64,
    /// Seconds since the Unix epoch. GlusterFS stores when the brick started.
    pub since_s: u32,
}

impl Version {
    pub fn encode(self) -> Vec<u8> {
        [&self.number.to_ne_bytes()[..], &self.since_s.to_be_bytes(), &[0; 4]].concat()
    }

    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (number, time) = bytes.split_first_chunk()?;
        let [a, b, c, d, _, _, _, _] = *time else { return None };
        Some(Self { number: u64::from_ne_bytes(*number), since_s: u32::from_be_bytes([a, b, c, d]) })
    }
}

/// The value of [`SIGNATURE`] (`br_signature_t`).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Signature {
    pub version: u64,
    /// The SHA-256 hash of the copy's contents.
    pub digest: [u8; 32],
}

impl Signature {
    pub fn encode(self) -> Vec<u8> {
        [&[SHA256][..], &self.version.to_ne_bytes(), &self.digest].concat()
    }

    /// Returns `None` for any other kind of signature, such as the void one of early releases of GlusterFS.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (version, digest) = bytes.strip_prefix(&[SHA256])?.split_first_chunk()?;
        Some(Self { version: u64::from_ne_bytes(*version), digest: digest.try_into().ok()? })
    }
}

/// The values of `scrub-frequency`, each with the time from the end of one scrub to the start of the next.
pub const FREQUENCIES: [(&str, Duration); 6] = [
    ("hourly", Duration::from_hours(1)),
    ("daily", Duration::from_hours(24)),
    ("weekly", Duration::from_hours(7 * 24)),
    ("biweekly", Duration::from_hours(14 * 24)),
    ("monthly", Duration::from_hours(30 * 24)),
    ("minute", Duration::from_mins(1)),
];

/// The values of `scrub-throttle`, each with how many times as long as it has worked the scrubber rests.
pub const THROTTLES: [(&str, u32); 3] = [("lazy", 4), ("normal", 1), ("aggressive", 0)];

/// What one brick's scrubber has done and found.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct ScrubReport {
    pub is_running: bool,
    /// The files that the running or the last scrub has compared with their signatures.
    pub scrubbed_files: u64,
    /// The files that it has left out, because they had no valid signature.
    pub skipped_files: u64,
    /// When the last scrub ended, in seconds since the Unix epoch.
    pub ended_s: Option<u64>,
    pub duration_s: u64,
    /// The number of damaged copies.
    pub damaged_count: u64,
    /// The first of those, each with its path if the brick knows it.
    pub damaged: Vec<(Gfid, Option<String>)>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg(target_endian = "little")]
    fn xattrs_have_the_layout_of_glusterfs() {
        let stored = [2, 0, 0, 0, 0, 0, 0, 0, 0x6b, 0x3c, 0x8a, 0x10, 0, 3, 0x2c, 0x51];
        let version = Version::decode(&stored).unwrap();
        assert_eq!(version, Version { number: 2, since_s: 0x6b3c_8a10 });
        assert_eq!(version.encode()[..12], stored[..12]);
        let stored = [&[1, 2, 0, 0, 0, 0, 0, 0, 0][..], &[7; 32]].concat();
        let signature = Signature::decode(&stored).unwrap();
        assert_eq!((signature, signature.encode()), (Signature { version: 2, digest: [7; 32] }, stored));
    }

    #[test]
    fn other_values_are_no_signature() {
        for length in (0..64).filter(|length| ![16, 41].contains(length)) {
            assert_eq!(
                (Version::decode(&vec![1; length]), Signature::decode(&vec![1; length])),
                (None, None)
            );
        }
        assert_eq!(Signature::decode(&[0xff; 41]), None);
    }
}
