//! The final check of geo-replication: the session catches up, and the volumes are equal.

use std::collections::BTreeMap;
use std::sync::Arc;

use gluster_client::{Errno, FileSystem, Inode};
use gluster_format::open_flags::O_RDONLY;
use gluster_format::rpc::Caller;
use gluster_format::{Gfid, shard};
use gluster_geo::Pace;
use gluster_repair::{BrickPosition, SelfHeal};

use super::{Session, Site, kept};
use crate::gluster::MS;
use crate::gluster::history::{Id, id};
use crate::gluster::mount::Mount;
use crate::gluster::runner::Runner;
use crate::gluster::xattrs::Attribute;

/// A round reads one of a journal's at most 64 segments.
const ROUNDS_MAX: usize = 80;
const FILE_BYTES_MAX: u32 = 1 << 16;

pub const KEPT: &str = "/.lockstep-geo-kept";
const PARKED: &str = "/.lockstep-geo-moving";
const SHARDS: &str = "/.shard";

#[derive(Debug, Eq, PartialEq)]
pub struct Description {
    pub inode: Id,
    mode: u32,
    xattrs: Vec<(Vec<u8>, Vec<u8>)>,
    pub contents: Vec<u8>,
}

pub type Tree = BTreeMap<String, Result<Description, Errno>>;

async fn describe(volume: &FileSystem, inode: &Arc<Inode>, mode: u32) -> Result<Description, Errno> {
    let caller = &Caller::default();
    let mut xattrs = volume.xattrs(caller, inode, b"").await?;
    xattrs.retain(|(name, _)| Attribute::ALL.iter().any(|it| it.name().as_bytes() == name));
    let mut contents = Vec::new();
    if !inode.is_directory() {
        xattrs.extend(volume.shard_xattrs(caller, inode).await?);
        let file = volume.open(caller, Arc::clone(inode), O_RDONLY).await?;
        let read = volume.read(caller, &file, 0, FILE_BYTES_MAX).await;
        volume.release(&file).await;
        contents = read?.bytes().to_vec();
    }
    xattrs.sort();
    Ok(Description { inode: id(&inode.gfid), mode, xattrs, contents })
}

async fn names(volume: &FileSystem, directory: &Arc<Inode>) -> Result<Vec<(Vec<u8>, Gfid)>, Errno> {
    let listing = volume.open_dir(Arc::clone(directory))?;
    let mut names = Vec::new();
    loop {
        let from = names.len() as u64;
        let take = |_, entry: &gluster_client::DirEntry| {
            names.push((entry.name.clone(), entry.attributes.gfid));
            true
        };
        if !volume.read_dir(&Caller::default(), &listing, from, take).await? {
            volume.close_dir(&listing).await;
            return Ok(names);
        }
    }
}

/// Shards are listed as files. Each volume keeps its markers of removed files for itself.
pub async fn tree(volume: &FileSystem) -> Result<Tree, Errno> {
    let caller = &Caller::default();
    let mut tree = Tree::new();
    let mut waiting = vec![(String::new(), volume.root(caller).await?)];
    while let Some((path, directory)) = waiting.pop() {
        for (name, _) in
            names(volume, &directory).await?.iter().filter(|(_, it)| *it != shard::MARKER_DIRECTORY)
        {
            let path = format!("{path}/{}", name.escape_ascii());
            let described = match volume.lookup(caller, &directory, name).await {
                Ok((inode, _)) if inode.gfid == shard::MARKER_DIRECTORY => continue,
                Ok((inode, found)) => {
                    waiting.extend(inode.is_directory().then(|| (path.clone(), Arc::clone(&inode))));
                    describe(volume, &inode, found.mode).await
                }
                Err(errno) => Err(errno),
            };
            tree.insert(path, described);
        }
    }
    Ok(tree)
}

/// Runs rounds until `is_done` holds after one. Returns false if that does not happen.
async fn run_until(session: &mut Session<'_>, is_done: impl Fn(&Session<'_>, Pace) -> bool) -> bool {
    for _ in 0..ROUNDS_MAX {
        session.flush_journals();
        if session.round().await.is_ok_and(|pace| is_done(session, pace)) {
            return true;
        }
        session.mount.sleep(10 * MS).await;
    }
    false
}

/// Does the work of the secondary's self-heal daemon, and of an administrator after a power cut.
pub async fn heal_secondary(mount: &Mount) {
    let shape = mount.world().shape.clone();
    let (_, volume) = mount.open_volume(&shape.secondary_graph());
    let replicas = shape.secondary.map_or(0, |it| it.replicas);
    for (is_full, replica) in
        [false, false, true, false].into_iter().flat_map(|it| (0..replicas).map(move |at| (it, at)))
    {
        // The comparison finds what remains.
        let _ = SelfHeal::of(&volume).heal_brick(BrickPosition { subvolume: 0, replica }, is_full).await;
    }
}

/// Each volume keeps these for itself. So it does with the shards of a file that has been kept.
fn is_own(path: &str, both: [&Tree; 2]) -> bool {
    let has_kept = both.iter().any(|tree| tree.contains_key(KEPT));
    let is_extra = !both[0].contains_key(path);
    path.starts_with(KEPT)
        || path.starts_with(PARKED)
        || is_extra && (path == SHARDS || has_kept && path.starts_with(SHARDS))
}

fn assert_equal(primary: &Tree, secondary: &Tree, when: &str) {
    for path in primary.keys().chain(secondary.keys()).filter(|path| !is_own(path, [primary, secondary])) {
        let model = primary.get(path);
        let copy = secondary.get(path);
        assert!(
            model == copy || model.is_some_and(Result::is_err),
            "{when}, {path} is {model:?}, but {copy:?} on the secondary"
        );
    }
}

/// Checks that a checkpoint completes, that the volumes are then equal, and that the session comes to rest. Returns the
/// secondary's tree, or `None` if the primary has a file that cannot be read.
pub async fn check_arrival(session: &mut Session<'_>) -> Option<Tree> {
    // A lookup can heal a name, which is another change.
    let _ = tree(&session.primary).await;
    session.checkpoint_s = Some(session.mount.world().session_time_s());
    let is_complete = run_until(session, |it, _| it.replicator.report().complete_s > it.checkpoint_s).await;
    let primary = tree(&session.primary).await.expect("the primary is at rest");
    // The checks of the primary have found a cause for each file that it cannot read.
    let is_readable = primary.values().all(Result::is_ok);
    assert!(is_complete || !is_readable, "no checkpoint completes: {:?}", session.replicator.report());
    if !is_complete {
        return None;
    }
    assert_equal(
        &primary,
        &tree(&session.secondary).await.expect("the secondary is at rest"),
        "at the checkpoint",
    );
    let is_idle = run_until(session, |_, pace| pace == Pace::Idle).await;
    assert!(is_idle, "the session never comes to rest: {:?}", session.replicator.report());
    let secondary = tree(&session.secondary).await.expect("the secondary is at rest");
    assert_equal(&primary, &secondary, "at rest");
    assert!(!secondary.contains_key(PARKED), "inodes stay parked: {:?}", secondary.keys());
    kept::assert_apart(&secondary);
    session.store_cursors();
    is_readable.then_some(secondary)
}

/// Returns whether both volumes can be read as a whole.
async fn check(mount: &Mount) -> bool {
    heal_secondary(mount).await;
    let Some(secondary) = check_arrival(&mut Session::new(mount, Site::Near)).await else { return false };
    let had_fault = mount.world().had_fault;
    assert!(
        had_fault || !secondary.contains_key(KEPT),
        "files are kept without a cause: {:?}",
        secondary.keys()
    );
    true
}

impl Runner {
    pub fn check_secondary(&mut self) {
        self.mount_again();
        if self.run_job(self.shape.replicator(), "geo-replication", check) {
            self.survive_disaster();
        }
    }
}
