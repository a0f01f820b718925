//! Looks at the disk to tell whether a brick of a snapshot is whole. It writes nothing, so it works on a full disk.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use gluster_api::Brick;
use gluster_api::snapshot::Snapshot;
use gluster_engine::pool::BrickCondition;
use gluster_format::ROOT;
use gluster_format::brick::{GFID, INTERNAL_DIR, VOLUME_ID, handle};
use uuid::Uuid;

use super::lvm::{self, Listing};
use crate::glusterd::{brick_path, replicas};

/// How many directories of handles a glance reads.
const SAMPLE_SIZE: usize = 16;

/// How far an examination has come.
#[derive(Debug, Eq, PartialEq)]
pub enum Finding {
    Complete(BrickCondition),
    /// Nothing is missing so far. It continues with the gfids that begin with these two bytes.
    Paused(u16),
}

/// Examines a brick's root and a sample of its files. A logical volume is not mounted for this.
pub fn glance(snapshot: &Snapshot, brick: &Brick, listing: &Listing) -> Option<String> {
    if let Some(copy) = brick.logical_volume.as_deref()
        && !lvm::is_mounted(brick)
    {
        return listing.require(copy).err().and_then(|why| BrickCondition::Lost(format!("{why:#}")).fault());
    }
    let mut directories = 0..SAMPLE_SIZE;
    match examine(snapshot, brick, 0, || directories.next().is_some()) {
        Finding::Complete(condition) => condition.fault(),
        Finding::Paused(_) => None,
    }
}

/// Examines a brick's root, and its files from the gfid prefix `from` on while `has_time` holds.
pub fn examine(snapshot: &Snapshot, brick: &Brick, from: u16, has_time: impl FnMut() -> bool) -> Finding {
    let root = Path::new(&brick.path);
    let condition = examine_root(snapshot, brick).unwrap_or_else(|error| {
        BrickCondition::Lost(format!("its directory cannot be read ({})", brick_path::reason(&error)))
    });
    // A brick that has served clients can have handles of files that were deleted, but a fresh copy has none.
    let is_exact = brick.is_reflink_copy() && !snapshot.is_undo_point();
    if !matches!(condition, BrickCondition::Whole { .. }) || (!is_exact && has_names(root)) {
        return Finding::Complete(condition);
    }
    match check_handles(root, from, has_time) {
        Ok(None) => Finding::Complete(condition),
        Ok(Some(finding)) => finding,
        Err(error) => Finding::Complete(BrickCondition::Damaged(format!(
            "{INTERNAL_DIR} cannot be read ({})",
            brick_path::reason(&error)
        ))),
    }
}

fn has_xattr(path: &Path, name: &str) -> bool {
    rustix::fs::lgetxattr(path, name, &mut [0_u8; 0]).is_ok()
}

fn has_names(root: &Path) -> bool {
    fs::read_dir(root).into_iter().flatten().flatten().any(|entry| entry.file_name() != INTERNAL_DIR)
}

fn examine_root(snapshot: &Snapshot, brick: &Brick) -> io::Result<BrickCondition> {
    let root = Path::new(&brick.path);
    fs::read_dir(root)?;
    // The path of a copy is unique, and the copy gets its id when it is first used.
    let is_marked = if brick.is_copy() {
        has_xattr(root, VOLUME_ID)
    } else {
        brick_path::is_marked(&brick.path, snapshot.brick_mark())
    };
    if !is_marked {
        return Ok(BrickCondition::Lost(format!("its directory lacks the volume's {VOLUME_ID}")));
    }
    if !has_xattr(root, GFID) || replicas::blames(root, &brick.id)? {
        return Ok(BrickCondition::Unfilled);
    }
    if root.join(handle(&ROOT)).symlink_metadata().is_err() {
        return Ok(if has_names(root) {
            BrickCondition::Damaged(format!("its {INTERNAL_DIR} has been removed"))
        } else {
            BrickCondition::Lost("its directory has been emptied".into())
        });
    }
    Ok(BrickCondition::Whole { has_pending_heals: replicas::heal_index(root)?.next().is_some() })
}

/// The numbers of a directory's subdirectories `00` to `ff`, in order.
fn fan_out(directory: &Path) -> io::Result<Vec<u8>> {
    let mut numbers = Vec::new();
    for entry in fs::read_dir(directory)? {
        let name = entry?.file_name();
        let digits = name.to_str().filter(|name| name.len() == 2);
        numbers.extend(digits.and_then(|digits| u8::from_str_radix(digits, 16).ok()));
    }
    numbers.sort_unstable();
    Ok(numbers)
}

/// Looks for a handle whose file has no name. Returns `None` if there is none from the gfid prefix `from` on.
fn check_handles(root: &Path, from: u16, mut has_time: impl FnMut() -> bool) -> io::Result<Option<Finding>> {
    let internal = root.join(INTERNAL_DIR);
    for high in fan_out(&internal)?.into_iter().filter(|high| *high >= from.to_be_bytes()[0]) {
        for low in fan_out(&internal.join(format!("{high:02x}")))? {
            let prefix = u16::from_be_bytes([high, low]);
            if prefix < from {
                continue;
            }
            if prefix > from && !has_time() {
                return Ok(Some(Finding::Paused(prefix)));
            }
            for entry in fs::read_dir(internal.join(format!("{high:02x}/{low:02x}")))? {
                let entry = entry?;
                let Ok(gfid) = Uuid::try_parse(&entry.file_name().to_string_lossy()) else { continue };
                if is_nameless(&entry.path())? {
                    let why = format!("files have been removed from it, such as <gfid:{gfid}>");
                    return Ok(Some(Finding::Complete(BrickCondition::Damaged(why))));
                }
            }
        }
    }
    Ok(None)
}

fn is_nameless(handle: &Path) -> io::Result<bool> {
    let found = handle.symlink_metadata()?;
    // Only a directory's handle has no gfid. It leads through the handle of the parent, which need not have one.
    if !found.is_symlink() || has_xattr(handle, GFID) {
        return Ok(found.nlink() == 1);
    }
    let target = handle.with_file_name(fs::read_link(handle)?);
    let is_missing = target.symlink_metadata().is_err_and(|error| error.kind() == io::ErrorKind::NotFound);
    Ok(is_missing && target.parent().is_some_and(Path::is_dir))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;
    use std::path::PathBuf;

    use gluster_api::snapshot::REFLINK_DIRECTORY;
    use gluster_api::{Geometry, Volume, VolumeState};
    use rustix::fs::XattrFlags;

    use super::*;

    const VOLUME: Uuid = Uuid::from_u128(7);
    const FILES: u8 = 40;

    /// A snapshot of one brick, with the empty directory `d` and the files `0`, `1` and so on.
    struct Sample {
        _top: tempfile::TempDir,
        root: PathBuf,
        snapshot: Snapshot,
    }

    impl Sample {
        fn new(is_undo_point: bool) -> Option<Self> {
            let top = tempfile::tempdir().unwrap();
            let root = top.path().join(if is_undo_point { "disk" } else { REFLINK_DIRECTORY }).join("brick");
            fs::create_dir_all(root.join("d")).unwrap();
            for (name, value) in [(VOLUME_ID, VOLUME.as_bytes()), (GFID, &ROOT)] {
                if let Err(errno) = rustix::fs::setxattr(&root, name, value, XattrFlags::empty()) {
                    println!("skip examination: cannot set {name}: {errno}");
                    return None;
                }
            }
            let place = |gfid| {
                let path = root.join(handle(&gfid));
                fs::create_dir_all(path.parent().unwrap()).unwrap();
                path
            };
            symlink("../../..", place(ROOT)).unwrap();
            symlink(format!("../../00/00/{}/d", Uuid::from_bytes(ROOT)), place([0xee; 16])).unwrap();
            for number in 0..FILES {
                let file = root.join(number.to_string());
                fs::write(&file, "text").unwrap();
                fs::hard_link(file, place([number + 1; 16])).unwrap();
            }
            let path = root.display().to_string();
            let volume = Volume {
                name: String::new(),
                id: Uuid::nil(),
                geometry: Geometry::replicated(1),
                bricks: vec![Brick {
                    server: Uuid::nil(),
                    host: "a".into(),
                    path,
                    id: "b".into(),
                    logical_volume: None,
                }],
                options: Vec::new(),
                user: String::new(),
                password: String::new(),
                state: VolumeState::Stopped,
                version: 1,
                task: None,
                preserved: Vec::new(),
                quota: None,
                thin_arbiter: None,
            };
            let snapshot = Snapshot {
                name: "s".into(),
                id: Uuid::nil(),
                description: None,
                created_s: 0,
                origin: "v".into(),
                volume,
                former_volume_id: is_undo_point.then_some(VOLUME),
            };
            Some(Self { _top: top, root, snapshot })
        }

        /// Examines the brick with a pause after each directory.
        fn condition(&self) -> BrickCondition {
            let mut from = 0;
            loop {
                match examine(&self.snapshot, &self.snapshot.volume.bricks[0], from, || false) {
                    Finding::Complete(condition) => return condition,
                    Finding::Paused(next) => from = next,
                }
            }
        }

        fn remove_names(&self) {
            fs::remove_dir(self.root.join("d")).unwrap();
            (0..FILES).for_each(|number| fs::remove_file(self.root.join(number.to_string())).unwrap());
        }
    }

    #[test]
    fn each_loss_from_a_copy_is_found() {
        type Harm = fn(&Sample);
        let harms: [(Harm, &str); 6] = [
            (|it| fs::remove_file(it.root.join("39")).unwrap(), "damaged: files have been removed"),
            (|it| fs::remove_dir(it.root.join("d")).unwrap(), "damaged: files have been removed"),
            (|it| fs::remove_dir_all(it.root.join(INTERNAL_DIR)).unwrap(), "damaged: its .glusterfs"),
            (|it| rustix::fs::removexattr(&it.root, VOLUME_ID).unwrap(), "lost: its directory lacks"),
            (|it| fs::remove_dir_all(&it.root).unwrap(), "lost: its directory cannot be read"),
            (
                |it| {
                    it.remove_names();
                    fs::remove_dir_all(it.root.join(INTERNAL_DIR)).unwrap();
                },
                "lost: its directory has been emptied",
            ),
        ];
        for (harm, expected) in harms {
            let Some(sample) = Sample::new(false) else { return };
            assert_eq!(sample.condition(), BrickCondition::Whole { has_pending_heals: false });
            harm(&sample);
            let fault = sample.condition().fault().unwrap_or_default();
            assert!(fault.contains(expected), "{fault:?} instead of {expected:?}");
        }
    }

    #[test]
    fn a_former_brick_may_have_stale_handles_but_not_only_those_or_another_id() {
        let Some(mut sample) = Sample::new(true) else { return };
        fs::write(sample.root.join(handle(&[1; 16])).with_file_name(VOLUME.to_string()), "").unwrap();
        assert_eq!(sample.condition().fault(), None);
        sample.remove_names();
        let fault = glance(&sample.snapshot, &sample.snapshot.volume.bricks[0], &Listing::default());
        assert!(fault.is_some_and(|fault| fault.contains("damaged")));
        sample.snapshot.former_volume_id = Some(Uuid::max());
        assert!(matches!(sample.condition(), BrickCondition::Lost(_)));
    }
}
