//! A step in which a full resync meets a sector that its source cannot read.

use drbd_engine::event::{AdminCommand, IoRequest};
use drbd_format::names::{ConnectionState as C, DiskState as D};
use units::SectorRange;

use crate::drbd::node::Node;
use crate::drbd::scenario::Step;
use crate::drbd::stamp::{self, SECTOR};
use crate::drbd::world::{VOLUME, World};
use crate::world::S;

/// Checks that the sector costs only itself, and that neither node serves the target's stale content of it.
pub const BAD_SECTOR: Step = Step { name: "bad_sector", run: World::bad_sector };

/// The test pattern of the target's copy of the sector. The model permits it nowhere.
const STALE_STAMP: u64 = 1 << 41;

fn waits_for(node: &Node, sector: u64) -> bool {
    node.device().is_some_and(|device| {
        device.awaits_unreadable
            && device.unreadable.iter().any(|range| range.overlaps(SectorRange::new(sector, 1)))
    })
}

impl World {
    fn bad_sector(&mut self) {
        let Some(source) = self.quiet_primary() else { return };
        let target = 1 - source;
        let sector = self.rng.below(self.nodes[source].size_sectors);
        self.note(|| format!("node {source}: sector {sector} is unreadable"));
        self.nodes[source].disk.failures.bad_sectors.insert(sector);
        if matches!(self.run_command(target, AdminCommand::Invalidate { volume: VOLUME }), Some(Ok(_))) {
            self.disk_left(target);
            self.sync_around(source, sector);
        } else {
            self.nodes[source].disk.failures.bad_sectors.clear();
        }
    }

    /// Returns the only Primary of a healthy pair, once its application has stopped.
    fn quiet_primary(&mut self) -> Option<usize> {
        self.plan.altered_per_10000 = 0;
        let primary = self.primary().filter(|&node| !self.nodes[1 - node].is_primary())?;
        self.stop_work();
        self.run_until(60 * S, |w| w.work.pending() == 0);
        self.run_for(S);
        (self.was_in_sync && self.work.pending() == 0).then_some(primary)
    }

    fn sync_around(&mut self, source: usize, sector: u64) {
        let target = 1 - source;
        let mut stale = [0; SECTOR];
        stamp::fill(&mut stale, STALE_STAMP, sector);
        self.nodes[target].disk.overwrite(sector * SECTOR as u64, &stale);
        if self.rng.chance(50) {
            self.run_until(self.sync_timeout(), |w| w.nodes[source].connection() == C::SyncSource);
            self.start_work(source);
            self.pause();
            self.stop_work();
            self.run_until(60 * S, |w| w.work.pending() == 0);
        }
        if !self.await_rest_of_resync(source, sector) {
            return;
        }
        if self.rng.chance(30) {
            self.power_cut(target);
            self.repair();
            if !self.await_rest_of_resync(source, sector) {
                return;
            }
        }
        self.read_block(source, sector);
        match self.rng.below(3) {
            0 => self.repair_by_writing(source, sector),
            1 => self.force_target(source, sector),
            // The sector stays bad during the next steps.
            _ => {}
        }
    }

    /// Waits until the resync lacks only the bad sector. Returns false if the application has repaired that.
    fn await_rest_of_resync(&mut self, source: usize, sector: u64) -> bool {
        let is_repaired = |w: &Self| w.nodes[source].disk.failures.bad_sectors.is_empty();
        let waits = |w: &Self| w.nodes.iter().all(|node| waits_for(node, sector));
        if !self.run_until(2 * self.sync_timeout(), |w| is_repaired(w) || waits(w)) {
            self.bad_sector_fault("the resync does not go on, or does not name the sector");
        }
        self.fault.is_none() && !is_repaired(self)
    }

    fn bad_sector_fault(&mut self, why: &str) {
        self.expect(Err(("a_bad_sector_costs_only_itself", why.to_owned())));
    }

    fn block_of(&self, node: usize, sector: u64) -> SectorRange {
        let start = sector / 8 * 8;
        SectorRange::new(start, (self.nodes[node].size_sectors - start).min(8))
    }

    /// Reads the sector's block, and returns whether that has succeeded. The workload checks the data.
    fn read_block(&mut self, node: usize, sector: u64) -> bool {
        let reads = self.work.reads;
        self.submit(node, IoRequest::Read(self.block_of(node, sector)));
        self.run_until(60 * S, |w| w.work.pending() == 0);
        if self.nodes[node].disk_state() != D::UpToDate {
            self.bad_sector_fault("the read has cost the disk");
        }
        self.work.reads > reads
    }

    fn write_block(&mut self, node: usize, sector: u64) {
        self.submit(node, IoRequest::Write { range: self.block_of(node, sector), fua: true });
        self.run_until(60 * S, |w| w.work.pending() == 0);
        if !self.read_block(node, sector) {
            self.bad_sector_fault("the sector is still unreadable after a write");
        }
    }

    fn repair_by_writing(&mut self, source: usize, sector: u64) {
        self.write_block(source, sector);
        if !self.run_until(self.sync_timeout(), |w| w.was_in_sync) {
            self.bad_sector_fault("the resync does not end after the write");
        }
    }

    /// Loses both nodes, and fails over to the restarted target by force. The source then gets a new disk.
    fn force_target(&mut self, source: usize, sector: u64) {
        let target = 1 - source;
        if !self.demote(source) {
            return;
        }
        self.run_for(S);
        self.power_cut(source);
        self.power_cut(target);
        self.start_daemon(target);
        self.attach(target);
        if let Some(model) = &mut self.model {
            // The demotion has flushed everything on the target too.
            model.in_sync(u64::MAX);
            model.disk_left(source);
        }
        if self.promote(target, false) || !self.promote(target, true) {
            return self.bad_sector_fault("the target is not promoted exactly if it is forced");
        }
        self.read_block(target, sector);
        self.nodes[source].disk.failures.bad_sectors.clear();
        self.create_md(source);
        self.up(source);
        self.connect(target, false);
        self.pause();
        self.repair_by_writing(target, sector);
    }
}
