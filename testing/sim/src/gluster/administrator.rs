//! Changes a volume's bricks under its running applications, in the order in which `glusterd` and the mounts do it.

use std::cell::Cell;
use std::rc::Rc;

use gluster_repair::{BrickPosition, SelfHeal};
use rustix::fs::XattrFlags;

use super::MS;
use super::disk::Disk;
use super::membership::{BrickChange, Member};
use super::mount::Mount;
use super::runner::{Runner, rebalance};
use super::shape::{Phase, Rebalance};

/// The most rounds of crawls before a brick may leave.
const ROUNDS_MAX: usize = 12;

impl Runner {
    /// Runs all commands of the volume's change of bricks, at some point of the random workload.
    pub fn change_bricks_meanwhile(&mut self) {
        let steps_left = self.world.lock().rng.below(self.shape.steps);
        self.run_until("the workload", |runner| runner.world.lock().steps_left <= steps_left);
        for _ in 0..self.shape.commands() {
            let delay = self.world.lock().rng.below(6 * MS);
            self.wait(delay);
            self.run_command();
        }
        if self.shape.change == Some(BrickChange::Subvolumes) {
            let failures = self.run_beside(self.shape.rebalancer(), "the rebalance", rebalance);
            if failures == Ok(0) && self.shape.rebalance == Some(Rebalance::RemoveBrick) {
                self.commit_removal();
            }
        }
    }

    /// Runs the next command of the volume's change of bricks.
    pub fn run_command(&mut self) {
        let done = self.world.lock().commands_done;
        let before = self.all_members(done);
        let after = self.all_members(done + 1);
        let reset = matches!(self.shape.change, Some(BrickChange::Reset(_))).then(|| before[done].1);
        let is_in = |all: &[(BrickPosition, Member)], member: &Member| {
            Some(*member) != reset && all.iter().any(|(_, other)| other == member)
        };
        let leaving: Vec<_> = before.iter().filter(|(_, it)| !is_in(&after, it)).collect();
        let joining: Vec<_> = after.iter().filter(|(_, it)| !is_in(&before, it)).collect();
        if !leaving.is_empty() {
            self.await_heal(&before);
        }
        self.pause_mounts();
        if self.shape.is_dispersed() && self.lacks_fragments(&before, &leaving) {
            // `glusterd` refuses the command until the file is closed.
            self.resume_mounts();
            self.finish("the workload");
            self.await_heal(&before);
            self.pause_mounts();
        }
        for (_, member) in leaving {
            self.world.lock().stop_brick(member.brick);
        }
        self.wait(self.shape.outage + 10 * MS);
        self.world.lock().commands_done += 1;
        self.load_volfile(Phase::During);
        self.run_beside(self.shape.healer(), "the graph switch", self.graph_switch(self.shape.healer()));
        for &(position, member) in joining {
            let mark = async move |mount: &Mount| {
                SelfHeal::of(&mount.distribution()).mark_brick_empty(position).await
            };
            self.run_beside(self.shape.healer(), "marking", mark).expect("the other bricks run");
            let mut world = self.world.lock();
            world.servers[member.brick].disk = self.new_disk(member);
            world.start_brick(member.brick);
        }
        self.wait(self.shape.outage);
        self.resume_mounts();
    }

    /// An empty disk. A new replica blames itself for its root's metadata and entries.
    fn new_disk(&self, member: Member) -> Disk {
        let disk = Disk::default();
        let key = format!("trusted.afr.v-client-{}", member.id);
        if !self.shape.is_dispersed() {
            let counts = [0, 1, 1].map(u32::to_be_bytes).concat();
            disk.mount().set_xattr(b"", &key, &counts, XattrFlags::empty()).expect("the disk has space");
        }
        disk
    }

    /// `remove-brick commit`, unless `glusterd` would refuse it.
    pub fn commit_removal(&mut self) {
        let subvolume = self.shape.subvolumes - 1;
        self.await_heal(&self.all_members(self.shape.commands()));
        self.pause_mounts();
        let mut world = self.world.lock();
        let has_open_files =
            self.shape.bricks_of(subvolume).any(|brick| !world.unlinked_files(brick).is_empty());
        let may_commit = world.is_drained(subvolume) && !has_open_files;
        if may_commit {
            self.shape.bricks_of(subvolume).for_each(|brick| world.stop_brick(brick));
            world.has_lost_subvolume = true;
        }
        drop(world);
        if may_commit {
            self.wait(10 * MS);
            self.load_volfile(Phase::After);
        }
        self.resume_mounts();
    }

    fn all_members(&self, done: usize) -> Vec<(BrickPosition, Member)> {
        let of = |subvolume| {
            let members = self.shape.members(subvolume, done).into_iter().enumerate();
            members.map(move |(replica, member)| (BrickPosition { subvolume, replica }, member))
        };
        (0..self.shape.subvolumes).flat_map(of).collect()
    }

    /// Whether an unlinked open file would be left with too few fragments.
    fn lacks_fragments(&self, all: &[(BrickPosition, Member)], leaving: &[&(BrickPosition, Member)]) -> bool {
        let world = self.world.lock();
        let needed = self.shape.replicas() - self.shape.redundancy();
        let staying = || all.iter().filter(|it| !leaving.contains(it)).map(|(_, member)| member.brick);
        let mut files = all.iter().flat_map(|(_, member)| world.unlinked_files(member.brick));
        files.any(|file| {
            staying().filter(|brick| world.unlinked_files(*brick).contains(&file)).count() < needed
        })
    }

    /// Crawls until nothing is left to heal. The applications rest meanwhile, or they could finish before the command.
    fn await_heal(&mut self, members: &[(BrickPosition, Member)]) {
        self.pause_mounts();
        for round in 0.. {
            let mut is_clean = true;
            for &(position, _) in members {
                let crawl = async move |mount: &Mount| {
                    SelfHeal::of(&mount.distribution()).heal_brick(position, false).await
                };
                let stats = self.run_beside(self.shape.healer(), "healing", crawl).expect("all bricks run");
                is_clean &= stats.healed + stats.failed == 0;
            }
            if is_clean {
                return;
            }
            assert!(round < ROUNDS_MAX, "a new brick is never filled");
        }
    }

    fn pause_mounts(&mut self) {
        self.world.lock().note(|| "== the mounts pause".into());
        for client in 0..self.shape.clients() {
            self.mount(client).gate.set_closed(true);
            self.poll(client);
        }
        for client in 0..self.shape.clients() {
            self.run_until("a call before a pause", |runner| runner.mount(client).gate.is_drained());
            self.run_beside(client, "the pause", async |mount| mount.volume().quiesce().await);
        }
    }

    /// Lets each client switch to the current volfile and continue, without waiting for the others.
    fn resume_mounts(&mut self) {
        self.world.lock().note(|| "== the mounts continue".into());
        let left = Rc::new(Cell::new(self.shape.clients()));
        for client in 0..self.shape.clients() {
            let switch = self.graph_switch(client);
            let left = Rc::clone(&left);
            self.start_beside(client, async move |mount| {
                switch(mount).await;
                mount.volume().resume_buffering();
                mount.volume().resume_deletions();
                mount.gate.set_closed(false);
                left.set(left.get() - 1);
            });
        }
        self.run_until("the graph switch", |_| left.get() == 0);
    }
}
