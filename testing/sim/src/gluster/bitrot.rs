//! Bitrot detection: bricks sign and scrub between any two calls, and bits flip in signed files.

use std::ops::ControlFlow;
use std::time::Duration;

use gluster_brick::{BitrotPolicy, Brick};
use gluster_format::bitrot::{BAD_FILE, SIGNATURE, Signature, VERSION, Version};
use gluster_format::brick::{GFID, handle};
use rustix::fs::{Mode, OFlags};

use super::disk::{Damage, Image, Ino, Node};
use super::history::Id;
use super::replicas::id_of;
use super::world::World;

/// Files are signed at once, and scrubs run only on demand.
pub const POLICY: BitrotPolicy = BitrotPolicy {
    signing_delay: Duration::ZERO,
    scrub_interval: Duration::MAX,
    scrub_rest: 0,
    is_scrub_paused: false,
};

fn go_on(_: usize) -> ControlFlow<()> {
    ControlFlow::Continue(())
}

fn is_signed(node: &Node) -> bool {
    let version = node.xattr(VERSION).and_then(Version::decode).map(|it| it.number);
    version.is_some() && version == node.xattr(SIGNATURE).and_then(Signature::decode).map(|it| it.version)
}

/// The signed files that have contents, a handle and a name.
fn signed_files(image: &Image) -> impl Iterator<Item = (Ino, Id)> {
    let is_eligible = |node: &Node| node.names > 1 && !node.data.is_empty() && is_signed(node);
    image
        .nodes
        .iter()
        .enumerate()
        .filter(move |(_, node)| is_eligible(node))
        .filter_map(|(at, node)| Some((at, id_of(node)?)))
}

/// A copy that self-heal has created blames its own brick until it is filled. It has only what clients have written since.
fn is_unfilled(node: &Node, brick: usize) -> bool {
    let changelog = node.xattr(&format!("trusted.afr.v-client-{brick}"));
    changelog.and_then(<[u8]>::first_chunk::<4>).is_some_and(|data_count| *data_count != [0; 4])
}

fn damaged_files(image: &Image) -> Vec<Id> {
    image
        .nodes
        .iter()
        .filter(|node| node.names > 1 && node.xattr(BAD_FILE).is_some())
        .filter_map(id_of)
        .collect()
}

impl World {
    fn with_brick(&self, brick: usize, work: impl FnOnce(&Brick, Duration)) {
        if let Some(served) = &self.servers[brick].brick {
            work(served, Duration::from_nanos(self.now) + Duration::from_secs(1));
        }
    }

    pub fn sign(&self, brick: usize) {
        self.with_brick(brick, |served, now| served.sign_files(now, &mut go_on).expect("a working disk"));
    }

    /// No fault but a flipped bit may make a copy count as damaged.
    pub fn scrub(&self, brick: usize) {
        self.with_brick(brick, |served, now| {
            served.begin_scrub(now);
            served.scrub(&|| now, &mut go_on).expect("a working disk");
        });
        for inode in self.servers[brick].disk.inspect(damaged_files) {
            assert!(
                self.rotten.iter().any(|(on, hit, _)| (*on, *hit) == (brick, inode)),
                "b{brick} takes #{inode} for damaged"
            );
        }
    }

    pub fn maybe_sign_or_scrub(&mut self, brick: usize) {
        match self.shape.has_bitrot.then(|| self.rng.below(20)) {
            Some(0..4) => self.sign(brick),
            Some(4) => self.scrub(brick),
            _ => {}
        }
    }

    /// Damages a file that is healthy and signed on all bricks of its set, and has never been hit.
    pub fn rot(&mut self, brick: usize, how: Damage) {
        let set = self.shape.bricks_of(brick / self.shape.replicas());
        set.clone().for_each(|other| self.sign(other));
        let is_safe = |inode: Id| {
            let is_signed_on = |other: usize| {
                self.shape.is_arbiter(other)
                    || self.servers[other]
                        .disk
                        .inspect(|image| signed_files(image).any(|(_, it)| it == inode))
            };
            self.rotten.iter().all(|(_, hit, _)| *hit != inode)
                && set.clone().all(|other| is_signed_on(other) && !self.marked(other).contains(&inode))
        };
        let mut files: Vec<(Ino, Id)> =
            self.servers[brick].disk.inspect(|image| signed_files(image).collect());
        files.retain(|(_, inode)| is_safe(*inode));
        if !files.is_empty() {
            let (file, inode) = self.rng.pick(&files);
            self.note(|| format!("== {how:?} in #{inode} on b{brick}"));
            let backup = self.servers[brick].disk.inspect(|image| image.nodes[file].data.clone());
            self.servers[brick].disk.damage(file, how, &mut self.rng);
            self.rotten.push((brick, inode, backup));
        }
    }

    /// A removal that has missed the damaged copy can be undone by self-heal. Only a backup can then repair the file.
    pub fn restore_removed_files(&self, brick: usize) {
        let disk = &self.servers[brick].disk;
        let set = self.shape.bricks_of(brick / self.shape.replicas());
        let copy_on = |other: usize, inode: Id| {
            let is_it = |node: &&Node| {
                node.names > 1
                    && id_of(node) == Some(inode)
                    && !node.data.is_empty()
                    && !is_unfilled(node, other)
            };
            self.servers[other]
                .disk
                .inspect(|image| Some(handle(image.nodes.iter().find(is_it)?.xattr(GFID)?.try_into().ok()?)))
        };
        for (_, inode, backup) in self.rotten.iter().filter(|(on, ..)| *on == brick) {
            let is_last = set.clone().all(|other| other == brick || copy_on(other, *inode).is_none());
            if let Some(path) = copy_on(brick, *inode)
                && is_last
                && !self.history.survivors().contains(inode)
                && disk.inspect(damaged_files).contains(inode)
            {
                let file = disk.mount().open(path.as_bytes(), OFlags::WRONLY, Mode::empty());
                let restored = file.and_then(|file| {
                    file.truncate(0).and(file.write(0, backup)).and(file.remove_xattr(b"", BAD_FILE))
                });
                restored.expect("a working disk");
            }
        }
    }

    pub fn has_damaged_files(&self, brick: usize) -> bool {
        !self.servers[brick].disk.inspect(damaged_files).is_empty()
    }
}
