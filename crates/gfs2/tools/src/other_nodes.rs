//! Keeps `mkfs.gfs2` from overwriting a file system that another node has mounted. (gfs2-utils checks only this node.)
//!
//! Only the lock manager can prove a mount. A journal proves nothing by itself: a crash leaves it dirty, and a mount
//! that has not written leaves it clean. Nor does a Primary peer, because both nodes are usually promoted before the
//! file system is made.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use block::FileDevice;
use gfs2_format::Superblock;
use zerocopy::IntoBytes;

use super::live_lock::{self, LiveLock};
use super::{Exit, journals};
use crate::reader::Reader;

/// Fails if the file system on `device` is mounted elsewhere, as far as that can be known, and warns if it may be.
pub fn check(device: &FileDevice, path: &Path) -> Result<(), Exit> {
    let Ok(reader) = Reader::new(device) else { return Ok(()) };
    if !device.is_block_device() || Superblock::read(reader.superblock.as_bytes()).is_err() {
        return Ok(());
    }
    let (name, table) = (path.display(), reader.superblock.lock_table());
    let refuse = |why: String, otherwise: &str| {
        let text =
            format!("{name}: {why}. Unmount it there first. If {otherwise}, run `wipefs --all {name}`.\n");
        Err(Exit::Failed(text, Exit::DEVICE))
    };
    let is_shared = reader.superblock.lock_proto() == "lock_dlm";
    match if is_shared { live_lock::probe(&table) } else { LiveLock::Unknown } {
        LiveLock::Free => return Ok(()),
        LiveLock::Held => {
            return refuse(
                format!("the file system {table} is mounted in the cluster"),
                "this device is a copy of it",
            );
        }
        LiveLock::Refused(why) => {
            return refuse(
                format!("another node seems to have {table} mounted; its lockspace cannot be joined: {why}"),
                "no node has this device mounted",
            );
        }
        LiveLock::Unknown => {}
    }
    let Some(journal) = journals::first_dirty(&reader) else { return Ok(()) };
    if is_peer_primary(path) {
        let why =
            format!("{journal} is in use and the DRBD peer is Primary, so the peer seems to have it mounted");
        return refuse(why, "a crash has left the journal in that state");
    }
    eprintln!(
        "Warning: {journal} on {name} is not clean. A node has crashed, or still has the file system mounted."
    );
    Ok(())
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
