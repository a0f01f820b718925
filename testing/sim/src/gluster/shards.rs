//! Inspects the shards on the bricks' disks, and checks that none has leaked.

use std::collections::BTreeMap;

use gluster_format::brick;

use super::S;
use super::blocks::{BLOCKS, NUMBER_BYTES};
use super::disk::{Image, Ino, Node, ROOT};
use super::history::{Id, id};
use super::mount::FILES;
use super::replicas::id_of;
use super::runner::Runner;
use super::world::World;

pub const FILE_SIZE: &str = "trusted.glusterfs.shard.file-size";

/// The size that a base file records, or `None` if the file is not sharded.
pub fn recorded_size(node: &Node) -> Option<u64> {
    Some(u64::from_be_bytes(*node.xattr(FILE_SIZE)?.first_chunk()?))
}

/// The simulated blocks that end in shard `index`, with their values. A block that begins in the previous shard
/// has only zeros there, because operations have small numbers.
pub fn blocks_in(data: &[u8], index: u32, shard_bytes: u32) -> impl Iterator<Item = (u32, Id)> {
    let byte = move |offset: u32| {
        let found = data.get((offset % shard_bytes) as usize).filter(|_| offset / shard_bytes == index);
        found.copied().unwrap_or_default()
    };
    let own = (0..BLOCKS).filter(move |at| ((at + 1) * NUMBER_BYTES - 1) / shard_bytes == index);
    own.map(move |at| (at, Id::from_be_bytes(std::array::from_fn(|n| byte(at * NUMBER_BYTES + n as u32)))))
}

/// The inodes of `/.shard` and `/.shard/.remove_me`, as far as they exist.
pub fn internal_directories(image: &Image) -> impl Iterator<Item = Ino> {
    [&b".shard"[..], b".shard/.remove_me"].into_iter().filter_map(|path| image.find(ROOT, path).ok())
}

/// A file in one of the internal directories.
pub struct InternalFile<'a> {
    pub node: &'a Node,
    pub own: Id,
    /// The base file.
    pub file: Id,
    /// `None` for a marker.
    pub index: Option<u32>,
}

/// The shards and markers on one brick, without link files.
pub fn internal_files(image: &Image) -> impl Iterator<Item = InternalFile<'_>> {
    internal_directories(image).flat_map(|directory| &image.nodes[directory].entries).filter_map(|entry| {
        let name = str::from_utf8(&entry.name).ok()?;
        let (gfid, index) =
            name.split_once('.').map_or((name, None), |(gfid, index)| (gfid, index.parse().ok()));
        let node = &image.nodes[entry.inode];
        let file = id(gfid.parse::<uuid::Uuid>().ok()?.as_bytes());
        let own = id_of(node).unwrap_or_default();
        (node.mode & 0o7777 != 0o1000).then_some(InternalFile { node, own, file, index })
    })
}

impl World {
    /// Whether a shard of `file` is still marked, and may have lost its only good copy.
    pub fn has_shard_without_source(&self, file: Id) -> bool {
        let shards = |image: &Image| -> Vec<Id> {
            let own = internal_files(image).filter(|it| it.file == file && it.index.is_some());
            own.map(|it| it.own).collect()
        };
        let mut shards =
            self.servers[..self.shape.servers()].iter().flat_map(|server| server.disk.inspect(shards));
        shards.any(|shard| self.may_lack_source(shard) && self.unhealed().contains(&shard))
    }

    /// The shards and markers that belong to no file, or lie beyond its end.
    fn leaked(&self, bricks: usize, shard_bytes: u32) -> Vec<(usize, Id, Option<u32>)> {
        let mut sizes: BTreeMap<Id, u64> = BTreeMap::new();
        let mut named: Vec<Id> = Vec::new();
        let mut found: Vec<(usize, Id, Option<u32>)> = Vec::new();
        for (brick, server) in self.servers[..bricks].iter().enumerate() {
            server.disk.inspect(|image| {
                for node in image.nodes.iter().filter(|node| node.names > 0) {
                    let gfid = node.xattr(brick::GFID).and_then(|gfid| gfid.try_into().ok());
                    named.extend(gfid.map(id));
                    if let Some((gfid, size)) = gfid.zip(recorded_size(node)) {
                        let largest = sizes.entry(id(gfid)).or_default();
                        *largest = size.max(*largest);
                    }
                }
                found.extend(internal_files(image).map(|it| (brick, it.file, it.index)));
            });
        }
        let markers: Vec<Id> = found.iter().filter(|it| it.2.is_none()).map(|it| it.1).collect();
        found.retain(|(_, file, index)| {
            // Block 0 is the base file, so this is the temporary name of an orphaned handle.
            if *index == Some(0) {
                return true;
            }
            // A listing may miss a marker whose creation or removal was interrupted. No shard depends on it.
            let is_partial = markers.iter().filter(|other| *other == file).count() < self.shape.replicas();
            if index.is_none() && self.had_fault && is_partial {
                return false;
            }
            // A marker waits as long as a brick has the file, which an interrupted removal may have left there.
            if index.is_none() && self.is_remnant(*file) && sizes.contains_key(file) {
                return false;
            }
            // If that copy had yet to be healed, it has no size, and the marker stands for all shards.
            if self.is_remnant(*file) && named.contains(file) && !sizes.contains_key(file) {
                return !markers.contains(file);
            }
            index
                .is_none_or(|index| sizes.get(file).is_none_or(|size| *size < u64::from(index * shard_bytes)))
        });
        found
    }
}

impl Runner {
    /// Looks up a name, as a real mount does soon after its start, and waits for the deletions that this resumes.
    pub fn resume_deletions(&mut self) {
        let found = self.run_job(0, "resuming deletions", async |mount| {
            mount
                .volume()
                .lookup(&mount.caller, &mount.root().await?.inode, &[FILES[0] as u8])
                .await
                .map(drop)
        });
        self.world.lock().note(|| format!("== deletions resume: {found:?}"));
        self.wait(4 * S);
    }

    /// Mounts the volume again, which resumes every deletion, and checks that all shards then belong to a file.
    /// `bricks` is the number of bricks that the volume still has.
    pub fn check_no_shard_leaked(&mut self, bricks: usize) {
        let Some(shard_bytes) = self.shape.shard_bytes else { return };
        if self.shape.replicas() > 1 {
            // A crawl removes the files that an earlier one has parked in the anonymous inode directory.
            (0..bricks).for_each(|brick| self.crawl(brick, false));
        }
        self.mount_again();
        self.resume_deletions();
        let world = self.world.lock();
        // Markers and sizes are not flushed before the shards that they lead to.
        let leaked = if world.had_power_cut { Vec::new() } else { world.leaked(bricks, shard_bytes) };
        assert!(leaked.is_empty(), "leaked (brick, file, shard or marker): {leaked:?}");
    }
}
