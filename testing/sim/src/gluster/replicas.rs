//! Inspects the bricks' disks directly, without a client.

use std::collections::{BTreeMap, BTreeSet};

use gluster_brick::UNLINK_DIRECTORY;
use gluster_format::brick;

use super::blocks::{BLOCKS, NUMBER_BYTES, number, writer};
use super::disk::{Image, Ino, Node, ROOT};
use super::fragments::{DIRTY, file_size};
use super::history::{Id, Key, NOTHING, id};
use super::mount::MODE;
use super::shape::VOLUME_ID;
use super::shards::{blocks_in, internal_directories, internal_files, recorded_size};
use super::world::World;
use super::xattrs::Attribute;

/// The names, blocks and attributes of all inodes that are reachable by path on one simulated brick.
#[derive(Default)]
struct Replica {
    registers: BTreeMap<Key, Id>,
    /// The inodes whose changelog or dirty mark is non-zero on this simulated brick.
    marked: Vec<Id>,
    shard_bytes: Option<u32>,
    block_bytes: u32,
}

pub fn id_of(node: &Node) -> Option<Id> {
    Some(id(node.xattr(brick::GFID)?.try_into().ok()?))
}

impl Replica {
    fn of(world: &World, brick: usize) -> Self {
        let mut replica = Self {
            shard_bytes: world.shape.shard_bytes,
            block_bytes: world.shape.block_bytes,
            ..Self::default()
        };
        let has_contents = !world.shape.is_arbiter(brick);
        world.servers[brick].disk.inspect(|image| {
            replica.add(image, ROOT, has_contents);
            replica.add_shards(image, has_contents);
        });
        replica
    }

    fn add_shards(&mut self, image: &Image, has_contents: bool) {
        let Some(shard_bytes) = self.shard_bytes else { return };
        for directory in internal_directories(image).map(|directory| &image.nodes[directory]) {
            let entries = directory.entries.iter().map(|entry| &image.nodes[entry.inode]);
            entries
                .filter(|node| !node.kind().is_dir())
                .chain([directory])
                .for_each(|node| self.add_marks(node));
        }
        for shard in internal_files(image) {
            let index = shard.index.filter(|_| has_contents && file_size(shard.node).is_none()).into_iter();
            let blocks = index.flat_map(|index| blocks_in(&shard.node.data, index, shard_bytes));
            self.registers.extend(blocks.map(|(at, value)| (Key::Block(shard.file, at), value)));
        }
    }

    fn add_marks(&mut self, node: &Node) {
        let is_set = |(name, value): &(String, Vec<u8>)| {
            (name.starts_with("trusted.afr.") || name == DIRTY) && value.iter().any(|byte| *byte != 0)
        };
        self.marked.extend(id_of(node).filter(|_| node.xattrs.iter().any(is_set)));
    }

    fn add(&mut self, image: &Image, inode: Ino, has_contents: bool) {
        let node = &image.nodes[inode];
        let Some(own) = id_of(node) else { return };
        self.add_marks(node);
        // A link file has no registers of its own.
        if node.mode & 0o7777 == 0o1000 {
            return;
        }
        self.registers.insert(Key::Mode(own), (node.mode ^ MODE) & 0o777);
        for attribute in Attribute::ALL {
            let value = node.xattr(attribute.name()).unwrap_or_default();
            self.registers.insert(Key::Xattr(own, attribute), number(value));
        }
        if node.kind().is_dir() {
            for name in super::mount::FILES.into_iter().chain(super::mount::DIRECTORIES) {
                let below = node.entry(&[name as u8]);
                self.registers.insert(
                    Key::Name(own, name),
                    below.and_then(|below| id_of(&image.nodes[below])).unwrap_or(NOTHING),
                );
                below.into_iter().for_each(|below| self.add(image, below, has_contents));
            }
        } else if let Some(size) = file_size(node) {
            // A fragment shows only that the file is there, and its size.
            let size = recorded_size(node).unwrap_or(size);
            for at in 0..BLOCKS {
                self.registers.insert(Key::Block(own, at), NOTHING);
                self.registers.insert(Key::Covers(own, at), (size > (at * self.block_bytes).into()).into());
            }
        } else if let Some((size, shard_bytes)) = recorded_size(node).zip(self.shard_bytes) {
            let blocks = blocks_in(&node.data, 0, shard_bytes).filter(|_| has_contents);
            self.registers.extend(blocks.map(|(at, value)| (Key::Block(own, at), value)));
            self.registers.extend(
                (0..BLOCKS).map(|at| (Key::Covers(own, at), (size > (at * NUMBER_BYTES).into()).into())),
            );
        } else if has_contents {
            for at in 0..BLOCKS {
                self.registers.insert(Key::Block(own, at), writer(&node.data, at, NUMBER_BYTES));
                self.registers
                    .insert(Key::Covers(own, at), (node.data.len() as u32 > at * NUMBER_BYTES).into());
            }
        }
    }
}

impl World {
    /// The names, blocks and attributes that differ between the simulated bricks of a subvolume, each with
    /// the values found.
    pub fn differences(&self) -> Vec<(Key, BTreeSet<Id>)> {
        let mut all: BTreeMap<(usize, Key), BTreeSet<Id>> = BTreeMap::new();
        for brick in 0..self.shape.bricks() {
            for (key, value) in Replica::of(self, brick).registers {
                all.entry((brick / self.shape.replicas(), key)).or_default().insert(value);
            }
        }
        all.into_iter()
            .filter(|(_, values)| values.len() > 1)
            .map(|((_, key), values)| (key, values))
            .collect()
    }

    /// Returns the directory entries that refer to `file`, from all simulated bricks that hold its data.
    pub fn file_names(&self, file: Id) -> Vec<Key> {
        let all = (0..self.shape.bricks()).map(|brick| Replica::of(self, brick).registers);
        let registers = all.filter(|registers| registers.contains_key(&Key::Block(file, 0))).flatten();
        registers
            .filter(|(key, value)| matches!(key, Key::Name(..)) && *value == file)
            .map(|(key, _)| key)
            .collect()
    }

    /// Whether a subvolume has nothing but directories and link files, as `remove-brick commit` demands.
    pub fn is_drained(&self, subvolume: usize) -> bool {
        let mut replicas = self.shape.bricks_of(subvolume).map(|brick| Replica::of(self, brick));
        replicas.all(|replica| !replica.registers.keys().any(|key| matches!(key, Key::Block(..))))
    }

    /// Whether self-heal has put the inode into the anonymous inode directory of any simulated data brick.
    pub fn is_parked(&self, inode: Id) -> bool {
        let name = format!("{}{VOLUME_ID}", brick::ANONYMOUS_INODE_DIR_PREFIX);
        let keeps = |image: &Image| {
            let gfid = image.nodes.iter().find(|node| id_of(node) == Some(inode))?.xattr(brick::GFID)?;
            let directory = &image.nodes[image.nodes[ROOT].entry(name.as_bytes())?];
            directory.entry(uuid::Uuid::from_slice(gfid).ok()?.to_string().as_bytes())
        };
        (0..self.shape.servers())
            .any(|brick| !self.shape.is_arbiter(brick) && self.servers[brick].disk.inspect(keeps).is_some())
    }

    /// The files, other than link files, that `brick` keeps only because they are open.
    pub fn unlinked_files(&self, brick: usize) -> Vec<Id> {
        self.servers[brick].disk.inspect(|image| {
            let directory = image.find(ROOT, UNLINK_DIRECTORY.as_bytes()).expect("the brick has run");
            let nodes = image.nodes[directory].entries.iter().map(|entry| &image.nodes[entry.inode]);
            nodes.filter(|node| node.mode & 0o7777 != 0o1000).filter_map(id_of).collect()
        })
    }

    /// The inodes of which `brick` has a copy.
    pub fn inodes(&self, brick: usize) -> Vec<Id> {
        let linked =
            |image: &Image| image.nodes.iter().filter(|node| node.names > 0).filter_map(id_of).collect();
        self.servers[brick].disk.inspect(linked)
    }

    /// The inodes whose last link `brick` has removed.
    pub fn removed(&self, brick: usize) -> Vec<Id> {
        let nameless =
            |image: &Image| image.nodes.iter().filter(|node| node.names == 0).filter_map(id_of).collect();
        self.servers[brick].disk.inspect(nameless)
    }

    /// Whether any brick has removed its copy of the inode, even if a power cut has undone that.
    pub fn has_lost_copy(&self, inode: Id) -> bool {
        self.once_removed.contains(&inode)
            || (0..self.shape.servers()).any(|brick| self.removed(brick).contains(&inode))
    }

    /// The inodes that have a non-zero changelog on any brick.
    pub fn unhealed(&self) -> Vec<Id> {
        (0..self.shape.bricks()).flat_map(|brick| self.marked(brick)).collect()
    }

    /// The inodes that have a dirty mark or pending count on `brick`.
    pub fn marked(&self, brick: usize) -> Vec<Id> {
        Replica::of(self, brick).marked
    }
}
