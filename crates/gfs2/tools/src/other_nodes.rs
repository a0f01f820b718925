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

use gfs2_reader::Reader;
use live_lock::LiveLock;
pub use live_lock::has_lock_manager;

/// What is known of other nodes' use of a device.
#[derive(Debug, Eq, PartialEq)]
pub enum Use {
    None,
    /// This journal is dirty, and its node may be alive. A file system for one node has no `doubt`: after its crash,
    /// nothing could ever tell.
    Dirty {
        journal: String,
        doubt: Option<Doubt>,
    },
    Mounted(Evidence),
}

/// Why the node of a dirty journal may be alive.
#[derive(Debug, Eq, PartialEq, thiserror::Error)]
pub enum Doubt {
    #[error("no lock manager can tell this node whether another has it mounted")]
    NoLockManager,
    #[error("the cluster has not seen these nodes leave, nor fenced them: {}", .0.join(", "))]
    Unfenced(Vec<String>),
    /// The lock manager knows a mount only by its lock table, which a mount option can replace.
    #[error("the DRBD peer is Primary, and may have it mounted with another lock table")]
    PrimaryPeer,
}

/// Why another node has a file system mounted, or seems to.
#[derive(Debug, Eq, PartialEq, thiserror::Error)]
pub enum Evidence {
    #[error("the file system {table} is mounted in the cluster")]
    LiveLock { table: String },
    /// Unlike the device of [`Self::LiveLock`], this one is no copy.
    #[error("the file system {table} is mounted in the cluster, and the DRBD peer is Primary")]
    LiveLockOfMirror { table: String },
    #[error("another node seems to have {table} mounted; its lockspace cannot be joined: {why}")]
    Lockspace { table: String, why: String },
    #[error("{journal} is in use and the DRBD peer is Primary, so the peer seems to have it mounted")]
    PrimaryPeer { journal: String },
}

impl Evidence {
    /// Whether the evidence concerns this very device, and not only a file system of the same name.
    pub fn is_of_this_device(&self) -> bool {
        matches!(self, Self::LiveLockOfMirror { .. } | Self::PrimaryPeer { .. })
    }

    /// The case in which no other node has the device mounted after all.
    pub fn misleads_if(&self) -> &'static str {
        match self {
            Self::LiveLock { .. } => "this device is a copy of it",
            Self::LiveLockOfMirror { .. } => "this mirror is a copy of it",
            Self::Lockspace { .. } => "no node has this device mounted",
            Self::PrimaryPeer { .. } => "a crash has left the journal in that state",
        }
    }
}

/// Looks for a dirty journal by itself. It misses one that damage hides, and ignores those behind a wiped superblock.
pub fn find_use(device: &FileDevice, path: &Path) -> Use {
    let reader = Reader::new(device).ok().filter(|own| Superblock::read(own.superblock.as_bytes()).is_ok());
    let journal = reader.as_ref().and_then(journals::first_dirty);
    find_use_with(device, path, journal)
}

/// `dirty_journal` names a journal that the caller has found dirty.
pub fn find_use_with(device: &FileDevice, path: &Path, dirty_journal: Option<String>) -> Use {
    if !device.is_block_device() {
        return Use::None;
    }
    let stored = Reader::new(device).ok().map(|reader| reader.superblock);
    let superblock = stored.and_then(|stored| Superblock::read(stored.as_bytes()).ok());
    // A damaged superblock may have been a shared one, and a repair renames the protocol to `fsck_nolock`.
    let is_shared = superblock.is_none_or(|own| !own.lock_proto().ends_with("_nolock"));
    let table = superblock.map(|own| own.lock_table()).unwrap_or_default();
    let lock = is_shared.then(|| live_lock::probe(&table));
    judge(table, lock, dirty_journal, is_peer_primary(path))
}

/// `lock` is `None` for a file system that was made for one node.
fn judge(table: String, lock: Option<LiveLock>, dirty_journal: Option<String>, is_peer_primary: bool) -> Use {
    match (lock, dirty_journal) {
        (Some(LiveLock::Held), _) if is_peer_primary => Use::Mounted(Evidence::LiveLockOfMirror { table }),
        (Some(LiveLock::Held), _) => Use::Mounted(Evidence::LiveLock { table }),
        (Some(LiveLock::Refused(why)), _) => Use::Mounted(Evidence::Lockspace { table, why }),
        (_, None) => Use::None,
        (Some(LiveLock::Free { unfenced }), Some(journal)) if unfenced.is_empty() => match is_peer_primary {
            true => Use::Dirty { journal, doubt: Some(Doubt::PrimaryPeer) },
            false => Use::None,
        },
        (_, Some(journal)) if is_peer_primary => Use::Mounted(Evidence::PrimaryPeer { journal }),
        (Some(LiveLock::Free { unfenced }), Some(journal)) => {
            Use::Dirty { journal, doubt: Some(Doubt::Unfenced(unfenced)) }
        }
        (Some(LiveLock::Unknown), Some(journal)) => Use::Dirty { journal, doubt: Some(Doubt::NoLockManager) },
        (None, Some(journal)) => Use::Dirty { journal, doubt: None },
    }
}

/// Whether `path` is a device of Lockstep's DRBD or the kernel's, and its peer is Primary.
pub fn is_peer_primary(path: &Path) -> bool {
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
    use super::*;

    #[test]
    fn only_a_free_lock_in_a_cluster_without_unfenced_nodes_explains_a_dirty_journal() {
        let journal = || "journal1".to_owned();
        let dirty = |lock, is_peer_primary| judge("a:b".to_owned(), lock, Some(journal()), is_peer_primary);
        let doubted = |doubt| Use::Dirty { journal: journal(), doubt };
        let lost = || vec!["bravo".to_owned()];
        assert_eq!(dirty(Some(LiveLock::Free { unfenced: Vec::new() }), false), Use::None);
        assert_eq!(
            dirty(Some(LiveLock::Free { unfenced: Vec::new() }), true),
            doubted(Some(Doubt::PrimaryPeer))
        );
        assert_eq!(
            dirty(Some(LiveLock::Free { unfenced: lost() }), false),
            doubted(Some(Doubt::Unfenced(lost())))
        );
        assert_eq!(dirty(Some(LiveLock::Unknown), false), doubted(Some(Doubt::NoLockManager)));
        assert_eq!(dirty(None, false), doubted(None));
        assert_eq!(dirty(None, true), Use::Mounted(Evidence::PrimaryPeer { journal: journal() }));
        assert_eq!(judge("a:b".to_owned(), Some(LiveLock::Unknown), None, true), Use::None);
    }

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
