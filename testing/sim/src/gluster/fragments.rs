//! What a dispersed volume may lose, and the checks of its fragments.

use std::collections::BTreeMap;
use std::ops::Range;

use super::MS;
use super::blocks::BLOCKS;
use super::disk::{Image, Node};
use super::history::{Id, Key, NOTHING, View};
use super::mount::Mount;
use super::replicas::id_of;
use super::runner::Runner;
use super::shards::internal_files;
use super::world::World;

pub const DIRTY: &str = "trusted.ec.dirty";
pub const JOURNAL: &str = "trusted.ec.journal";

/// The size of the file of which `node` is a fragment.
pub fn file_size(node: &Node) -> Option<u64> {
    Some(u64::from_be_bytes(*node.xattr("trusted.ec.size")?.first_chunk()?))
}

impl World {
    /// The registers of the blocks that share a stripe with one of `blocks`.
    fn stripe_mates(&self, file: Id, blocks: Range<u32>) -> impl Iterator<Item = Key> {
        let per_stripe = self.shape.stripe_bytes() / self.shape.block_bytes;
        let whole = blocks.start / per_stripe * per_stripe..blocks.end.next_multiple_of(per_stripe);
        (whole.start..whole.end.min(BLOCKS)).map(move |at| Key::Block(file, at))
    }

    /// Whether a power cut came before the growth of a file to block `at` was synced.
    pub fn may_have_lost_growth(&self, file: Id, at: u32) -> bool {
        let covers = Key::Covers(file, at);
        self.history.is_exposed(covers)
            && self.history.possible(covers, View::since(self.now)).contains(&NOTHING)
    }

    /// Whether a stripe of `blocks` may be torn: too few of its fragments matched when a client examined it, and a
    /// write to it was interrupted, or a power cut came before it, or the growth of the file to it, was synced.
    pub fn may_be_torn(&self, file: Id, blocks: Range<u32>) -> bool {
        let is_uncertain = |key: Key| {
            // A full disk can refuse one fragment of a write whose others are stored.
            let was_cut_short = self.had_full_disk && self.history.has_failed_write(key);
            self.history.has_interrupted_write(key) || was_cut_short || self.history.is_exposed(key)
        };
        let may_be_lost = |at: u32| {
            self.may_have_lost_growth(file, at) || self.unconfirmed.contains(&Key::Covers(file, at))
        };
        blocks.clone().any(|at| self.unconfirmed.contains(&Key::Block(file, at)))
            && (blocks.clone().any(may_be_lost) || self.stripe_mates(file, blocks).any(is_uncertain))
    }

    /// Whether a power cut may have torn the stripe of a block while no spare fragment was there to show it.
    pub fn may_be_torn_unnoticed(&self, key: Key) -> bool {
        let Key::Block(file, at) = key else { return false };
        self.shape.is_dispersed()
            && self.disturbed.len() > self.shape.redundancy()
            && self.stripe_mates(file, at..at + 1).any(|mate| self.history.is_exposed(mate))
    }

    /// Whether the mark on `inode` stands for a stripe that may be torn, of that file or of the one whose shard it is.
    pub fn may_stay_torn(&self, inode: Id) -> bool {
        let has_journal = |image: &Image| {
            image.nodes.iter().any(|node| id_of(node) == Some(inode) && node.xattr(JOURNAL).is_some())
        };
        let owners = self.servers[..self.shape.servers()].iter().filter_map(|server| {
            server.disk.inspect(|image| internal_files(image).find(|it| it.own == inode).map(|it| it.file))
        });
        self.servers[..self.shape.servers()].iter().any(|server| server.disk.inspect(has_journal))
            && owners.chain([inode]).any(|file| self.may_be_torn(file, 0..BLOCKS))
    }
}

impl Runner {
    /// Reads the healed volume without as many bricks as each set can spare. The result must be `expected`.
    pub fn check_redundancy(&mut self, expected: &BTreeMap<Key, Id>) {
        let mut world = self.world.lock();
        if world.unhealed().into_iter().any(|inode| world.may_lack_source(inode)) {
            return;
        }
        for subvolume in 0..self.shape.subvolumes {
            let mut bricks: Vec<usize> = self.shape.bricks_of(subvolume).collect();
            for _ in 0..self.shape.redundancy() {
                let brick = bricks.swap_remove(world.rng.below(bricks.len() as u64) as usize);
                (0..self.shape.clients()).for_each(|client| world.cut(client, brick));
            }
        }
        drop(world);
        self.wait(20 * MS);
        let walked = self.run_job(0, "reading without spares", Mount::walk);
        let found = walked.unwrap_or_else(|errno| panic!("{errno:?} without spare bricks"));
        for (key, value) in expected {
            // Only a listing of all bricks shows that a name is absent.
            let other = found.get(key).or(matches!(key, Key::Name(..)).then_some(&NOTHING));
            let is_unsynced = self.world.lock().may_be_torn_unnoticed(*key);
            assert!(
                other == Some(value) || is_unsynced,
                "{key:?} is {value}, but {other:?} without spare bricks"
            );
        }
        self.world.lock().restore_connections();
        self.wait(20 * MS);
    }
}
