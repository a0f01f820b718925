//! A step that corrupts one disk behind DRBD's back and runs an online verify.

use std::collections::BTreeSet;

use drbd_engine::event::AdminCommand;
use drbd_format::names::ConnectionState as C;

use crate::drbd::image::Sector;
use crate::drbd::node::Node;
use crate::drbd::scenario::Step;
use crate::drbd::stamp::{self, SECTOR};
use crate::drbd::world::{VOLUME, World};
use crate::world::{MS, S};

/// The number of sectors in a bitmap block.
const BLOCK: u64 = 8;

/// The first test pattern number for deliberately corrupted blocks. The simulated workload's own numbers
/// never reach it.
const FOREIGN_STAMPS: u64 = 1 << 40;

fn is_verifying(node: &Node) -> bool {
    matches!(node.connection(), C::VerifyS | C::VerifyT)
}

/// Corrupts some blocks, and checks that an online verify finds exactly those.
pub const VERIFY: Step = Step { name: "verify", run: World::verify };

impl World {
    /// Returns the blocks whose content differs between the two disks.
    fn differing_blocks(&self) -> BTreeSet<u64> {
        let [a, b] = self.nodes.each_ref().map(|n| &n.disk.sectors()[..n.size_sectors as usize]);
        let same = |a: &Sector, b: &Sector| a == b;
        (0..)
            .zip(a.iter().zip(b))
            .filter(|(_, (a, b))| !same(a, b))
            .map(|(at, _)| at / BLOCK)
            .collect::<BTreeSet<u64>>()
    }

    /// Corrupts up to three random blocks of a node's disk, and returns their numbers.
    fn plant(&mut self, node: usize) -> BTreeSet<u64> {
        let sectors = self.nodes[node].size_sectors;
        let mut planted = BTreeSet::new();
        for n in 0..self.rng.below(4) {
            let sector = self.rng.below(sectors);
            let mut bytes = [0; SECTOR];
            stamp::fill(&mut bytes, FOREIGN_STAMPS + n, sector);
            self.nodes[node].disk.overwrite(sector * SECTOR as u64, &bytes);
            planted.insert(sector / BLOCK);
        }
        planted
    }

    /// Corrupts some blocks on the simulated Secondary's disk, and checks that an online verify reports
    /// exactly those, even under application I/O. Then resyncs the two nodes.
    fn verify(&mut self) {
        // Only a Secondary's disk may be corrupted, or the workload would read the corruption.
        let one_serves = self.nodes.iter().filter(|n| n.is_primary()).count() == 1;
        let quiet = self.was_in_sync && !self.is_cut() && self.plan.failing.is_none() && one_serves;
        let Some(primary) = self.primary().filter(|_| quiet && !self.plan.net.verify_alg.is_empty()) else {
            return;
        };
        let victim = 1 - primary;
        self.cancel_disk_failures();
        self.run_for(S);
        // Writes in flight could hide a planted difference or look like one.
        self.stop_work();
        if !self.run_until(60 * S, |w| w.work.pending() == 0 && w.nodes.iter().all(|n| n.disk.busy() == 0)) {
            return;
        }
        let planted = self.plant(victim);
        self.note(|| format!("blocks {planted:?} of node {victim} are changed"));
        for node in &mut self.nodes {
            node.found_differing.clear();
        }
        if self.rng.chance(70) {
            self.start_work(primary);
        }
        let source = self.rng.below(2) as usize;
        let connections = self.connections.len();
        let start_sector = Some(0);
        let answer = self
            .run_command(source, AdminCommand::Verify { volume: VOLUME, start_sector, stop_sector: None });
        if matches!(answer, Some(Ok(_))) {
            if self.rng.chance(20) {
                self.interrupt_and_resume(source);
            }
            let timeout = self.plan.sync_timeout().as_nanos() as u64;
            let over = |w: &Self| !w.nodes.iter().any(is_verifying);
            if !self.run_until(timeout, over) && self.fault.is_none() {
                return self.expect(Err(("a_verify_ends", "it does not".to_owned())));
            }
            self.stop_work();
            self.run_until(60 * S, |w| w.work.pending() == 0);
            // With protocols A and B, completed writes may still be in flight.
            self.run_for(2 * S);
            self.run_until(60 * S, |w| w.nodes.iter().all(|n| n.disk.busy() == 0));
            // A verify that lost its connection has not compared every block.
            if self.connections.len() == connections
                && self.nodes.iter().all(|n| n.connection() >= C::Connected)
            {
                self.check_what_was_found(&planted);
            }
        }
        self.make_equal(victim);
    }

    /// Invalidates the deliberately corrupted disk of the simulated node `victim`, so that a full resync
    /// overwrites it. Retries if a `before-resync-*` handler refuses the resync.
    fn make_equal(&mut self, victim: usize) {
        let timeout = self.plan.sync_timeout().as_nanos() as u64;
        let mut is_ordered = false;
        for _ in 0..6 {
            self.stop_work();
            self.reconnect();
            self.resume_sync();
            let in_sync = self.run_until(timeout, |w| w.was_in_sync);
            if is_ordered && in_sync || self.fault.is_some() {
                return;
            }
            if !is_ordered {
                let answer = self.run_command(victim, AdminCommand::Invalidate { volume: VOLUME });
                is_ordered = matches!(answer, Some(Ok(_)));
                if is_ordered {
                    self.disk_left(victim);
                }
            }
        }
        self.expect(Err(("a_verify_leaves_the_pair_usable", "the resync after it does not end".to_owned())));
    }

    /// Stops the running verify early, and starts another that continues from there.
    fn interrupt_and_resume(&mut self, source: usize) {
        let time = self.rng.within(1, 30 * MS);
        self.run_for(time);
        if !is_verifying(&self.nodes[source]) {
            return;
        }
        self.run_command(
            source,
            AdminCommand::Verify { volume: VOLUME, start_sector: None, stop_sector: Some(BLOCK) },
        );
        if self.run_until(60 * S, |w| !w.nodes.iter().any(is_verifying)) {
            self.run_command(
                source,
                AdminCommand::Verify { volume: VOLUME, start_sector: None, stop_sector: None },
            );
        }
    }

    fn check_what_was_found(&mut self, planted: &BTreeSet<u64>) {
        let there = self.differing_blocks();
        for node in 0..2 {
            let found = self.nodes[node].found_differing.clone();
            if self.fault.is_none() && !(there.is_subset(&found) && found.is_subset(planted)) {
                self.expect(Err((
                    "a_verify_finds_what_differs",
                    format!("node {node} found {found:?}; differing {there:?}, planted {planted:?}"),
                )));
            }
        }
    }
}
