//! A folder becomes a brick.

use std::path::{Path, PathBuf};
use std::sync::RwLock;
use std::sync::atomic::AtomicBool;

use gluster_format::{Gfid, ROOT, brick};
use rustix::fs::{Mode, XattrFlags};
use rustix::io::Errno;
use uuid::Uuid;

use crate::Brick;
use crate::attributes::Turns;
use crate::disk::{Fd, Local};
use crate::index::Index;
use crate::interest::Interests;
use crate::locks::Locks;
use crate::object::Object;
use crate::opened::Opened;
use crate::policy::Policy;
use crate::statistics::Statistics;
use crate::tree::Tree;

/// What GlusterFS keeps in a brick's root, and its permissions.
const FOLDERS: [(&str, u32); 6] = [
    (brick::PRIVATE, 0o600),
    (".glusterfs/indices", 0o600),
    (".glusterfs/landfill", 0o755),
    (crate::parked::FOLDER, 0o600),
    (".glusterfs/changelogs", 0o600),
    (".glusterfs/changelogs/htime", 0o600),
];

/// What the volume's configuration says of a brick.
#[derive(Clone, Debug)]
pub struct Options {
    /// The brick's root: an absolute path.
    pub directory: PathBuf,
    /// `trusted.glusterfs.volume-id` of the root.
    pub volume_id: Uuid,
    /// The volume's name: attributes that tell what other bricks lack are called after it.
    pub volume: String,
    /// What this server is called, in answers about where a file is.
    pub host: String,
    /// Which server of the pool this is, if it is told.
    pub server: Option<Uuid>,
}

/// Why a folder is no brick.
#[derive(Debug)]
pub enum SetupError {
    /// A system call failed.
    System(&'static str, PathBuf, Errno),
    /// It belongs to another volume.
    OtherVolume(PathBuf, Uuid),
}

impl std::error::Error for SetupError {}

impl std::fmt::Display for SetupError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::System(what, path, error) => write!(f, "{}: {what}: {error}", path.display()),
            Self::OtherVolume(path, id) => write!(
                f,
                "{} belongs to the volume with the id {id} (attribute {}); a brick is served for its own volume only",
                path.display(),
                brick::VOLUME_ID
            ),
        }
    }
}

impl Brick {
    /// Opens a brick: makes what GlusterFS keeps in its root, if it is not there yet.
    ///
    /// # Errors
    /// If the folder is not there, has no room for extended attributes, or belongs to another volume.
    pub fn open(options: Options, policy: Policy) -> Result<Self, SetupError> {
        let root = Local::root(&options.directory)
            .map_err(|error| SetupError::System("cannot be opened", options.directory.clone(), error))?;
        Self::open_on(root, options, policy)
    }

    /// Opens a brick whose root is open already, on whatever file system.
    ///
    /// # Errors
    /// As `open`.
    pub fn open_on(root: Fd, options: Options, policy: Policy) -> Result<Self, SetupError> {
        let path = options.directory.clone();
        let system = |what| {
            let path = path.clone();
            move |error| SetupError::System(what, path, error)
        };
        let tree = Tree::new(root);
        let root = tree.root.object();
        Self::mark(&root, &options, &path)?;
        for (folder, mode) in FOLDERS {
            match tree.root.fd.mkdir(folder.as_bytes(), Mode::from_raw_mode(mode)) {
                Ok(()) | Err(Errno::EXIST) => {}
                Err(error) => return Err(system("its private folders cannot be made")(error)),
            }
        }
        tree.finish_moves().map_err(system("its interrupted renames cannot be finished"))?;
        crate::parked::clear(&tree.root.fd).map_err(system("its unlinked files cannot be removed"))?;
        let handle = brick::handle(&ROOT);
        for length in [brick::PRIVATE.len() + 3, brick::PRIVATE.len() + 6] {
            let _ = tree.root.fd.mkdir(&handle.as_bytes()[..length], Mode::RWXU);
        }
        match tree.root.fd.symlink(handle.as_bytes(), b"../../..") {
            Ok(()) | Err(Errno::EXIST) => {}
            Err(error) => return Err(system("its root's handle cannot be made")(error)),
        }
        let index = Index::open(&tree, &options.volume).map_err(system("its index cannot be read"))?;
        let brick = Self {
            options,
            policy: RwLock::default(),
            tree,
            turns: Turns::default(),
            writes: Turns::default(),
            opened: Opened::default(),
            index,
            locks: Locks::default(),
            leases: crate::leases::Leases::default(),
            interests: Interests::default(),
            statistics: Statistics::default(),
            is_full: AtomicBool::new(false),
        };
        brick.change_policy(policy)?;
        Ok(brick)
    }

    /// The root says whose it is; a root that says nothing is taken.
    fn mark(root: &Object, options: &Options, path: &Path) -> Result<(), SetupError> {
        let system = |error| SetupError::System("extended attributes cannot be kept", path.to_owned(), error);
        let own = options.volume_id.as_bytes();
        match root.xattr(brick::VOLUME_ID).map_err(system)? {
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
