//! Keeps `mkfs.gfs2` and `fsck.gfs2` from a file system that another node has mounted. (gfs2-utils checks only this node.)
//!
//! Only the lock manager can prove a mount. A journal proves nothing by itself: a crash leaves it dirty, and a mount
//! that has not written leaves it clean. Nor does a Primary peer, because both nodes are usually promoted before the
//! file system is made.

mod journals;
mod live_lock;

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use block::FileDevice;
use gfs2_format::Superblock;
use zerocopy::IntoBytes;

use crate::reader::Reader;
use live_lock::LiveLock;

/// What is known of other nodes' use of a device.
pub enum Use {
    None,
    /// This journal is dirty, and nothing says whether its node is alive.
    Dirty(String),
    Mounted {
        why: String,
        /// The case in which the evidence misleads.
        unless: &'static str,
        /// What then removes the evidence, and keeps the data.
        remedy: &'static str,
    },
}

pub fn find_use(device: &FileDevice, path: &Path) -> Use {
    let Ok(reader) = Reader::new(device) else { return Use::None };
    if !device.is_block_device() || Superblock::read(reader.superblock.as_bytes()).is_err() {
        return Use::None;
    }
    let table = reader.superblock.lock_table();
    let is_shared = reader.superblock.lock_proto() == "lock_dlm";
    match if is_shared { live_lock::probe(&table) } else { LiveLock::Unknown } {
        LiveLock::Free => Use::None,
        LiveLock::Held => Use::Mounted {
            why: format!("the file system {table} is mounted in the cluster"),
            unless: "this device is a copy of it",
            remedy: "run `tunegfs2 -o lockproto=lock_nolock` on the copy",
        },
        LiveLock::Refused(why) => Use::Mounted {
            why: format!("another node seems to have {table} mounted; its lockspace cannot be joined: {why}"),
            unless: "no node has this device mounted",
            remedy: "stop the lock manager on this node",
        },
        LiveLock::Unknown => match journals::first_dirty(&reader) {
            None => Use::None,
            Some(journal) if is_peer_primary(path) => Use::Mounted {
                why: format!(
                    "{journal} is in use and the DRBD peer is Primary, so the peer seems to have it mounted"
                ),
                unless: "a crash has left the journal in that state",
                remedy: "make the peer Secondary",
            },
            Some(journal) => Use::Dirty(journal),
        },
    }
}

/// Whether `path` is a device of Lockstep's DRBD or the kernel's, and its peer is Primary.
fn is_peer_primary(path: &Path) -> bool {
    let number = |path: &Path| path.metadata().ok().map(|metadata| metadata.rdev());
    let files: [PathBuf; 2] = [control::run_directory().join("proc/drbd"), "/proc/drbd".into()];
    let text: String = files.iter().filter_map(|file| std::fs::read_to_string(file).ok()).collect();
    let is_it = |minor: u32| {
        number(Path::new(&format!("/dev/drbd{minor}"))).is_some_and(|own| Some(own) == number(path))
    };
    text.lines().filter_map(minor_with_primary_peer).any(is_it)
}

fn minor_with_primary_peer(line: &str) -> Option<u32> {
    let (minor, state) = line.split_once(": cs:")?;
    let (_, peer) = state.split(' ').find_map(|field| field.strip_prefix("ro:"))?.split_once('/')?;
    minor.trim().parse().ok().filter(|_| peer == "Primary")
}

#[cfg(test)]
mod tests {
    use super::minor_with_primary_peer;

    #[test]
    fn only_the_peers_role_counts() {
        for (line, minor) in [
            (" 7: cs:Connected ro:Primary/Primary ds:UpToDate/UpToDate C r-----", Some(7)),
            (" 0: cs:Connected ro:Primary/Secondary ds:UpToDate/UpToDate C r-----", None),
            ("12: cs:Unconfigured", None),
            ("version: 8.4.11 (api:1/proto:86-101)", None),
        ] {
            assert_eq!(minor_with_primary_peer(line), minor, "{line}");
        }
    }
}
