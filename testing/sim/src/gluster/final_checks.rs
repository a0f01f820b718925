//! The checks that must pass once faults and workload have stopped.

use std::collections::BTreeMap;

use gluster_client::Errno;
use gluster_repair::{BrickPosition, HealEntry, HealStatus, SelfHeal};

use super::history::{Id, Key, NOTHING, View, id};
use super::mount::{DIRECTORIES, FILES, Mount};
use super::runner::{Runner, rebalance};
use super::shape::{Phase, Rebalance};
use super::world::World;
use super::{MS, S};

/// The most crawls that self-heal may need. A directory is healed in one round, and its contents in the next.
const ROUNDS_MAX: u32 = 8;

impl Runner {
    pub fn check_at_rest(&mut self) {
        self.repair_damage();
        self.heal_marked(self.remaining_bricks());
        self.heal_unmarked();
        let has_shrunk = self.shape.rebalance.is_some()
            && self.finish_rebalance()
            && self.shape.rebalance == Some(Rebalance::RemoveBrick);
        // One reader has taken part in the workload and has warm caches; the other has never looked up a
        // name.
        let [first, second] = [0, self.shape.healer()].map(|client| {
            let walked = self.run_job(client, "reading everything", Mount::walk);
            walked.unwrap_or_else(|errno| panic!("c{client} gets {errno:?} at rest"))
        });
        let reported = self.reported_as_nameless();
        let world = self.world.lock();
        for (key, value) in &first {
            let other = second.get(key);
            let may_differ = matches!(key, Key::Block(..)) && world.history.is_exposed(*key);
            assert!(
                may_differ || other == Some(value),
                "two readers at rest: {key:?} is {value} and {other:?}"
            );
        }
        for survivor in world.history.survivors() {
            // A power cut has undone its rename on its subvolume, and another subvolume has a new file of its old name.
            let is_hidden = |name: &Key| {
                world.history.is_exposed(*name) && first.get(name).is_some_and(|other| *other != NOTHING)
            };
            assert!(
                first.contains_key(&Key::Mode(survivor))
                    || world.is_parked(survivor)
                        && reported.contains(&survivor)
                        && world.history.may_be_crowded_out(survivor)
                    || self.shape.subvolumes > 1 && world.file_names(survivor).iter().any(is_hidden),
                "#{survivor} was never removed and has no name"
            );
        }
        drop(world);
        let bricks = self.shape.bricks() - usize::from(has_shrunk) * self.shape.replicas();
        if self.shape.is_dispersed() {
            // Reading has marked the fragments that a power cut had left stale. The readers' locks time out first.
            self.wait(2 * S);
            self.heal_marked(bricks);
            self.check_redundancy(&second);
        }
        self.check_no_shard_leaked(bricks);
    }

    /// Scrubs all bricks. Index crawls must then repair every damaged copy.
    fn repair_damage(&mut self) {
        if !self.shape.has_bitrot {
            return;
        }
        for brick in 0..self.remaining_bricks() {
            self.world.lock().scrub(brick);
            self.world.lock().restore_removed_files(brick);
            for round in 0.. {
                if !self.world.lock().has_damaged_files(brick) {
                    break;
                }
                assert!(round < ROUNDS_MAX, "the damage on b{brick} is never repaired");
                self.shape
                    .bricks_of(brick / self.shape.replicas())
                    .for_each(|member| self.crawl(member, false));
            }
        }
    }

    /// The inodes that `heal info` shows as kept without a name.
    fn reported_as_nameless(&mut self) -> Vec<Id> {
        let world = self.world.lock();
        let has_parked = world.history.survivors().into_iter().any(|inode| world.is_parked(inode));
        drop(world);
        let bricks = if has_parked { self.remaining_bricks() } else { 0 };
        let replicas = self.shape.replicas();
        self.run_job(self.shape.healer(), "heal info", async move |mount| {
            let mut reported = Vec::new();
            for brick in (0..bricks).filter(|brick| brick / replicas < mount.subvolumes()) {
                let place = BrickPosition { subvolume: brick / replicas, replica: brick % replicas };
                let note = |entry: HealEntry| {
                    reported.extend((entry.status == HealStatus::Nameless).then(|| id(&entry.gfid)))
                };
                SelfHeal::of(&mount.distribution())
                    .heal_info(place, note)
                    .await
                    .expect("all bricks are connected");
            }
            reported
        })
    }

    /// Resumes the simulated rebalance, which must succeed. Any decommissioned subvolume is then removed, and
    /// no file may be missing afterwards. Returns whether the volume has its final topology.
    fn finish_rebalance(&mut self) -> bool {
        let world = self.world.lock();
        let may_commit = self.shape.rebalance == Some(Rebalance::RemoveBrick)
            && world.is_rebalanced
            && world.is_drained(self.shape.subvolumes - 1);
        drop(world);
        // An administrator would commit now. Another run would hide what the first one missed.
        if may_commit {
            self.remount(Phase::After);
            return true;
        }
        let failures = self.run_job(self.shape.rebalancer(), "the rebalance", rebalance);
        if failures == Ok(0) {
            self.remount(Phase::After);
            return true;
        }
        // Rebalance leaves duplicate names and split-brains to the administrator.
        let world = self.world.lock();
        assert!(
            failures.is_ok() && (world.history.may_have_doubles() || !world.unhealed().is_empty()),
            "the rebalance ends with {failures:?}"
        );
        false
    }

    pub fn crawl(&mut self, brick: usize, is_full: bool) {
        let place = BrickPosition {
            subvolume: brick / self.shape.replicas(),
            replica: brick % self.shape.replicas(),
        };
        let sweep = self.run_job(self.shape.healer(), "healing", async move |mount| {
            SelfHeal::of(&mount.distribution()).heal_brick(place, is_full).await
        });
        self.world.lock().note(|| format!("== sweep of b{brick}, full {is_full}: {sweep:?}"));
        self.wait(20 * MS);
    }

    /// At the end of a simulation, runs index crawls until all changelogs are clean. The bricks' indices must
    /// lead to every inode that needs healing, and none may be in split-brain.
    fn heal_marked(&mut self, bricks: usize) {
        for round in 0.. {
            if round == ROUNDS_MAX - 1 && self.shape.shard_bytes.is_some() {
                // A half-deleted shard has no source, and is the mounts' to remove.
                self.resume_deletions();
            }
            let mut is_clean = true;
            for brick in 0..bricks {
                let mut marked = self.world.lock().marked(brick);
                if round >= ROUNDS_MAX && !marked.is_empty() {
                    // A mount's background task may be in a transaction, which ends with its eager lock.
                    self.wait(2 * S);
                    let later = self.world.lock().marked(brick);
                    marked.retain(|inode| later.contains(inode));
                }
                if !marked.is_empty() {
                    let world = self.world.lock();
                    if round >= ROUNDS_MAX {
                        assert!(
                            marked
                                .iter()
                                .all(|inode| world.may_lack_source(*inode) || world.may_stay_torn(*inode)),
                            "{marked:?} on b{brick} is never healed"
                        );
                        continue;
                    }
                    // An inode may be waiting for a name that no changelog records.
                    let is_full = round == ROUNDS_MAX / 2
                        && world.differences().iter().any(|(key, _)| matches!(key, Key::Name(..)));
                    drop(world);
                    self.crawl(brick, is_full);
                    is_clean = false;
                }
            }
            if is_clean {
                return;
            }
        }
    }

    /// At the end of a simulation, runs full self-heal crawls until the replicas agree. Replicas can differ
    /// with clean changelogs after a power cut, or after an unacknowledged entry or metadata transaction,
    /// since these set no dirty mark while all bricks are up. Unsynced blocks may stay different, because a
    /// full crawl does not read files that look equal.
    fn heal_unmarked(&mut self) {
        for round in 0.. {
            let world = self.world.lock();
            let mut differences = world.differences();
            let unhealed = world.unhealed();
            differences.retain(|(key, _)| !unhealed.contains(&key.inode()));
            for (key, values) in &differences {
                // A sharded file's size is metadata.
                let is_data = matches!(key, Key::Block(..))
                    || matches!(key, Key::Covers(..)) && !world.history.has_failed_write(*key)
                    || matches!(key, Key::Covers(..)) && self.shape.shard_bytes.is_none();
                assert!(
                    !is_data || world.history.is_exposed(*key),
                    "replicas differ unmarked: {key:?} is {values:?}"
                );
                // One subvolume's value of a register need not be the volume's.
                let mut possible = world.history.possible(*key, View::since(world.now));
                possible.extend(world.may_be_half_healed(*key, View::since(world.now)).then_some(NOTHING));
                // A file's changelog leads the healer to one of its names only.
                let has_another_name = |file: &Id| world.file_names(*file).iter().any(|name| name != key);
                let is_legal = self.shape.subvolumes > 1
                    || matches!(key, Key::Name(..))
                        && (world.had_power_cut || world.history.has_failed_write(*key))
                        && possible.iter().any(has_another_name)
                    || world.is_remnant(key.inode())
                    || values.iter().all(|value| possible.contains(value));
                assert!(is_legal, "replicas after healing: {key:?} is {values:?}, and can be {possible:?}");
            }
            drop(world);
            differences.retain(|(key, _)| !matches!(key, Key::Block(..)));
            if differences.is_empty() {
                return;
            }
            assert!(round < 3 * self.shape.replicas(), "replicas differ after a full heal: {differences:?}");
            for subvolume in 0..self.shape.subvolumes {
                self.crawl(self.shape.bricks_of(subvolume).start + round % self.shape.replicas(), true);
            }
            self.heal_marked(self.remaining_bricks());
        }
    }

    fn remaining_bricks(&self) -> usize {
        self.shape.bricks() - usize::from(self.world.lock().has_lost_subvolume) * self.shape.replicas()
    }
}

impl Mount {
    /// Walks the simulated volume from the root, and returns the value of every name, block and attribute
    /// that it reaches.
    pub async fn walk(&self) -> Result<BTreeMap<Key, Id>, Errno> {
        self.seen.take();
        let mut directories = vec![self.look_up_root().await?];
        while let Some(directory) = directories.pop() {
            let mut names = Vec::new();
            for name in FILES.into_iter().chain(DIRECTORIES) {
                if !self.world().history.is_written(Key::Name(directory.id(), name)) {
                    continue;
                }
                let Some(found) = self.lookup(&directory, name).await? else { continue };
                names.push((name, found.id()));
                let mut outcome = self.stat(&found).await;
                if outcome.is_ok() && found.inode.is_directory() {
                    directories.push(found.clone());
                } else if outcome.is_ok() {
                    outcome = self.cat(&found).await;
                }
                let is_excused = |world: &World| {
                    world.may_lack_source(found.id()) || world.has_shard_without_source(found.id())
                };
                if outcome != Err(Errno::IO) || !is_excused(&self.world()) {
                    outcome?;
                }
            }
            let mut listed = self.list(&directory).await?;
            listed.sort_unstable();
            let is_same = listed.len() == names.len()
                && listed
                    .iter()
                    .zip(&names)
                    .all(|((name, id), found)| (*name, id.unwrap_or(found.1)) == *found);
            assert!(is_same, "at rest #{} lists {listed:?} and has {names:?}", directory.id());
        }
        Ok(self.seen.take())
    }
}
