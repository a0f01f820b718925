//! A mount's path to the shared disk, with the checks on when it may write.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use block::Device;
use threads::simulation::now_ns;

use crate::gfs2::disk::Change;
use crate::gfs2::link::Lifeline;
use crate::gfs2::site::Site;
use crate::rng::Rng;
use crate::shared::Shared;

pub struct SimulatedDevice {
    site: Arc<Site>,
    lifeline: Lifeline,
    rng: Shared<Rng>,
    measured_bytes: Shared<u64>,
}

impl SimulatedDevice {
    pub fn new(site: Arc<Site>, lifeline: Lifeline, rng: Rng) -> Self {
        let size_bytes = site.disk.with(|disk| disk.image().size_bytes());
        Self { site, lifeline, rng: Shared::new(rng), measured_bytes: Shared::new(size_bytes) }
    }

    fn begin(&self, what: &str, offset: u64, length: u64) -> io::Result<()> {
        if !self.lifeline.is_alive() {
            return Err(io::Error::other("the process is dead"));
        }
        let block = offset / u64::from(self.site.plan.template.block_bytes);
        self.site.trace(&self.lifeline.link, || format!("{what} {length} bytes in block {block}"));
        self.site.progress.with(|progress| progress.last_request_ns = now_ns());
        self.site.disk.with(|disk| disk.image().check_range(offset, length))
    }

    fn inject_error(&self, is_write: bool) -> io::Result<()> {
        if self.lifeline.link.take_disk_error(is_write) {
            self.site.trace(&self.lifeline.link, || "gets an I/O error".to_owned());
            return Err(io::Error::other("the disk has failed"));
        }
        Ok(())
    }

    fn wait_for_disk(&self) {
        threads::sleep(Duration::from_nanos(self.rng.with(|rng| rng.below(self.site.plan.disk_ns))));
    }

    fn change(&self, what: &str, offset: u64, change: Change) -> io::Result<()> {
        self.begin(what, offset, change.length())?;
        self.inject_error(true)?;
        let fail = |when: &str| {
            let block = offset / u64::from(self.site.plan.template.block_bytes);
            self.site.fail(&self.lifeline.link, &format!("{what} block {block} {when}"));
        };
        if !self.lifeline.link.may_write() {
            fail("without a write lease");
        }
        let number = self.site.disk.with(|disk| disk.submit(self.lifeline.link.initiator, offset, change));
        self.wait_for_disk();
        if self.site.disk.with(|disk| disk.complete(number)) {
            self.site.progress.with(|progress| {
                progress.writes += 1;
                progress.last_writer = self.lifeline.link.initiator.node;
            });
            if self.lifeline.link.has_left() {
                fail("after it has left the lockspace");
            }
            if self.site.freezer.with(|freezer| freezer.as_ref().is_some_and(|link| link.is_healthy())) {
                fail("while the file system is frozen");
            }
        }
        Ok(())
    }
}

impl Device for SimulatedDevice {
    fn size_bytes(&self) -> u64 {
        self.measured_bytes.with(|bytes| *bytes)
    }

    fn measure(&self) -> io::Result<u64> {
        let size_bytes = self.site.disk.with(|disk| disk.image().size_bytes());
        self.measured_bytes.with(|bytes| *bytes = size_bytes);
        Ok(size_bytes)
    }

    fn read_at(&self, into: &mut [u8], offset: u64) -> io::Result<()> {
        self.begin("reads", offset, into.len() as u64)?;
        self.inject_error(false)?;
        // The result is as old as the request, or as new as its completion.
        let is_late = self.rng.with(|rng| rng.chance(50));
        if is_late {
            self.wait_for_disk();
        }
        self.site.disk.with(|disk| disk.read(self.lifeline.link.initiator, into, offset));
        if !is_late {
            self.wait_for_disk();
        }
        Ok(())
    }

    fn write_at(&self, from: &[u8], offset: u64) -> io::Result<()> {
        self.change("writes", offset, Change::Write(from.to_vec()))
    }

    fn flush(&self) -> io::Result<()> {
        if !self.lifeline.is_alive() {
            return Err(io::Error::other("the process is dead"));
        }
        self.site.trace(&self.lifeline.link, || "flushes".to_owned());
        let mark = self.site.disk.with(|disk| disk.begin_flush());
        self.wait_for_disk();
        self.site.disk.with(|disk| disk.end_flush(self.lifeline.link.initiator.node, mark));
        Ok(())
    }

    fn discard(&self, offset: u64, length: u64) -> io::Result<()> {
        self.change("discards", offset, Change::Discard(length))
    }
}
