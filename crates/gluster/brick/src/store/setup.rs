//! Opens a directory as a brick and creates the `.glusterfs` structure in it.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use gluster_format::write_delegation::GRACE_MIN;
use gluster_format::{Gfid, ROOT, brick};
use rustix::fs::{Mode, XattrFlags};
use rustix::io::Errno;
use uuid::Uuid;

use super::Store;
use crate::disk::{EMPTY_PATH, Fd, SyncScope};
use crate::fd_table::OpenInodes;
use crate::handle::HandleTree;
use crate::object::Object;
use crate::policy::CurrentPolicy;
use crate::reservations::Reservations;
use crate::striped_locks::StripedLocks;

/// The directories that GlusterFS keeps in a brick's root, with their modes.
const PRIVATE_DIRECTORIES: [(&str, u32); 9] = [
    (brick::INTERNAL_DIR, 0o600),
    (".glusterfs/indices", 0o600),
    (".glusterfs/landfill", 0o755),
    (crate::parked::UNLINK_DIRECTORY, 0o600),
    (".glusterfs/changelogs", 0o600),
    (".glusterfs/changelogs/htime", 0o600),
    (".glusterfs/indices/xattrop", 0o600),
    (".glusterfs/indices/dirty", 0o600),
    (".glusterfs/indices/entry-changes", 0o600),
];

/// Creates those of the private directories that are missing below a brick's root.
pub fn create_private_directories(root: &Fd) -> Result<(), Errno> {
    for (directory, mode) in PRIVATE_DIRECTORIES {
        match root.mkdir(directory.as_bytes(), Mode::from_raw_mode(mode)) {
            Ok(()) | Err(Errno::EXIST) => {}
            Err(errno) => return Err(errno),
        }
    }
    Ok(())
}

/// The settings that identify a brick. They are fixed while it is open.
#[derive(Clone, Debug)]
pub struct BrickConfig {
    /// The absolute path of the brick's root.
    pub directory: PathBuf,
    /// Must match the root's `trusted.glusterfs.volume-id` xattr. Nil for a thin arbiter, which belongs to no volume.
    pub volume_id: Uuid,
    /// The volume's name, which is part of the names of the AFR changelog xattrs.
    pub volume: String,
    /// This server's host name, as reported in `pathinfo`.
    pub host: String,
    /// This server's UUID in the pool, as reported in `node-uuid`.
    pub server: Option<Uuid>,
}

/// Why a directory cannot be opened or configured as a brick.
#[derive(Debug, thiserror::Error)]
pub enum SetupError {
    /// A system call failed. Holds a description of the step, the brick's path and the error.
    #[error("{path}: {0}: {2}", path = .1.display())]
    System(&'static str, PathBuf, Errno),
    /// The directory is marked with this other volume's id.
    #[error(
        "{path} belongs to the volume with the id {1} (attribute {xattr}); check that the right file system is mounted there",
        path = .0.display(),
        xattr = brick::VOLUME_ID
    )]
    OtherVolume(PathBuf, Uuid),
}

impl Store {
    /// Creates `.glusterfs` if needed, and recovers from an earlier crash.
    pub fn open(root: Fd, config: BrickConfig, policy: &Arc<CurrentPolicy>) -> Result<Self, SetupError> {
        let path = config.directory.clone();
        let system = |step| {
            let path = path.clone();
            move |error| SetupError::System(step, path, error)
        };
        let tree = HandleTree::new(root);
        let root = tree.root.object();
        Self::claim_root(&root, &config, &path)?;
        // A snapshot of an earlier release lacks some of them, and must be readable on a full disk.
        let lacks_directories = match create_private_directories(&tree.root.fd) {
            Ok(()) => false,
            Err(Errno::NOSPC | Errno::DQUOT) => true,
            Err(error) => return Err(system("cannot create the .glusterfs directories")(error)),
        };
        let open_inodes = OpenInodes::default();
        let reservations = Reservations::default();
        if !lacks_directories || tree.root.fd.stat(crate::parked::UNLINK_DIRECTORY.as_bytes()).is_ok() {
            tree.finish_moves().map_err(system("cannot complete interrupted directory renames"))?;
            let kept =
                crate::parked::recover(&tree.root.fd).map_err(system("cannot empty .glusterfs/unlink"))?;
            reservations.add(
                kept.iter().map(|(gfid, fd, _)| (*gfid, Arc::clone(fd))),
                GRACE_MIN,
                &open_inodes,
            );
            kept.into_iter().for_each(|(gfid, _, link)| open_inodes.park(gfid, link));
        }
        let handle = brick::handle(&ROOT);
        for length in [brick::INTERNAL_DIR.len() + 3, brick::INTERNAL_DIR.len() + 6] {
            let _ = tree.root.fd.mkdir(&handle.as_bytes()[..length], Mode::RWXU);
        }
        match tree.root.fd.symlink(handle.as_bytes(), b"../../..") {
            Ok(()) | Err(Errno::EXIST) => {}
            Err(error) => return Err(system("cannot create the gfid handle of the root")(error)),
        }
        if let Err(errno) = Self::commit_journal(&tree) {
            tracing::warn!("{}: cannot flush what an earlier process has changed: {errno}", path.display());
        }
        Ok(Self {
            config,
            policy: Arc::clone(policy),
            tree,
            inode_locks: StripedLocks::default(),
            replacement_locks: StripedLocks::default(),
            open_inodes,
            reservations,
            lacks_directories: lacks_directories.into(),
        })
    }

    /// Creates the private directories for which the disk had no room when the brick was opened.
    pub fn complete_setup(&self) {
        if self.lacks_directories.load(Relaxed) && create_private_directories(&self.tree.root.fd).is_ok() {
            self.lacks_directories.store(false, Relaxed);
        }
    }

    /// Flushes the directory removals that an earlier process had postponed. Flushing a new change commits the file
    /// system's journal, without the wait for all file data that syncfs(2) has.
    fn commit_journal(tree: &HandleTree) -> Result<(), Errno> {
        let internal = tree.root.fd.open_directory(brick::INTERNAL_DIR.as_bytes())?;
        internal.chmod(Mode::from_raw_mode(internal.stat(EMPTY_PATH)?.st_mode))?;
        internal.sync(SyncScope::Inode)
    }

    /// Checks the root's volume id. Marks an unmarked root with the volume id and the root gfid.
    fn claim_root(root: &Object, config: &BrickConfig, path: &Path) -> Result<(), SetupError> {
        let system =
            |error| SetupError::System("cannot read or write extended attributes", path.to_owned(), error);
        let own = config.volume_id.as_bytes();
        match root.xattr(brick::VOLUME_ID).map_err(system)? {
            None if config.volume_id.is_nil() => {}
            None => root.set_xattr(brick::VOLUME_ID, own, XattrFlags::CREATE).map_err(system)?,
            Some(id) if id == own => {}
            Some(id) => {
                let id = Gfid::try_from(id).unwrap_or_default();
                return Err(SetupError::OtherVolume(path.to_owned(), Uuid::from_bytes(id)));
            }
        }
        if root.xattr(brick::GFID).map_err(system)?.is_none() {
            root.set_xattr(brick::GFID, &ROOT, XattrFlags::CREATE).map_err(system)?;
        }
        Ok(())
    }
}
