//! The final check of geo-replication: the session catches up, and the volumes are equal.

use std::collections::BTreeMap;
use std::sync::Arc;

use gluster_client::{BrickPosition, Errno, FileSystem, Inode};
use gluster_format::open_flags::O_RDONLY;
use gluster_format::rpc::Caller;
use gluster_format::{Gfid, shard};

use super::Session;
use crate::gluster::MS;
use crate::gluster::history::{Id, id};
use crate::gluster::mount::Mount;
use crate::gluster::runner::Runner;
use crate::gluster::xattrs::Attribute;

/// A round reads one of a journal's at most 64 segments.
const ROUNDS_MAX: usize = 80;
const FILE_BYTES_MAX: u32 = 1 << 16;

#[derive(Debug, Eq, PartialEq)]
struct Description {
    inode: Id,
    mode: u32,
    xattrs: Vec<(Vec<u8>, Vec<u8>)>,
    contents: Vec<u8>,
}

type Tree = BTreeMap<String, Result<Description, Errno>>;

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
    let (listing, mut names) = (volume.open_dir(Arc::clone(directory))?, Vec::new());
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
async fn tree(volume: &FileSystem) -> Result<Tree, Errno> {
    let (caller, mut tree) = (&Caller::default(), Tree::new());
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

/// Returns whether a round has found nothing to do.
async fn catch_up(session: &mut Session<'_>) -> bool {
    for _ in 0..ROUNDS_MAX {
        (0..session.places.len()).for_each(|brick| session.mount.world().flush_journal(brick));
        if session.round().await == Ok(true) {
            return true;
        }
        session.mount.sleep(10 * MS).await;
    }
    false
}

/// Does the work of the secondary's self-heal daemon, and of an administrator after a power cut.
async fn heal_secondary(mount: &Mount) {
    let shape = mount.world().shape.clone();
    let (_, volume) = mount.open_volume(&shape.secondary_graph());
    let replicas = shape.secondary.map_or(0, |it| it.replicas);
    for (is_full, replica) in
        [false, false, true, false].into_iter().flat_map(|it| (0..replicas).map(move |at| (it, at)))
    {
        // The comparison finds what remains.
        let _ = volume.healer().heal(BrickPosition { subvolume: 0, replica }, is_full).await;
    }
}

async fn check(mount: &Mount) {
    heal_secondary(mount).await;
    let mut session = Session::new(mount);
    // A lookup can heal a name, which is another change.
    let _ = tree(&mount.volume()).await;
    let has_caught_up = catch_up(&mut session).await;
    let primary = tree(&mount.volume()).await.expect("the primary is at rest");
    // The checks of the primary have found a cause for each file that it cannot read.
    let is_readable = primary.values().all(Result::is_ok);
    assert!(
        has_caught_up || !is_readable,
        "the session never catches up: {:?}",
        session.replicator.failure()
    );
    let secondary = tree(&session.secondary).await.expect("the secondary is at rest");
    for path in primary.keys().chain(secondary.keys()) {
        let (model, copy) = (primary.get(path), secondary.get(path));
        assert!(
            model == copy || model.is_some_and(Result::is_err),
            "{path} is {model:?}, but {copy:?} on the secondary"
        );
    }
}

impl Runner {
    pub fn check_secondary(&mut self) {
        self.mount_again();
        self.run_job(self.shape.replicator(), "geo-replication", check);
    }
}
