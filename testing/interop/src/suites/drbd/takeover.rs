//! Live migration of a working pair from the kernel's DRBD to Lockstep and back, one node at a time.
//!
//! After each replacement the workload pauses for a role swap, and the test reads both disk images. They must
//! be identical, and hold every acknowledged write and the first pair's data outside the workload's region.
//! The resync size is compared with what was written while the node was down, and drbdmeta checks the UUIDs
//! of each disk that is handed over.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};

use super::load::{REGION_BYTES, Writes};
use super::setup::UP;
use super::testbed::{Implementation, PairNode, Testbed};
use super::verify::{clear_log, log};
use crate::drbd_node::DrbdNode;
use crate::tutorial::{Host, ResourceConfig};

/// The time that protocol A writes may take to reach the Secondary's disk.
const ARRIVAL_TIME_MAX: Duration = Duration::from_secs(20);

/// How much more a resync may transfer than was written while the Secondary was down. The excess consists of
/// writes that the Secondary had acknowledged, but not confirmed as durable, when it stopped.
const UNCONFIRMED_KIB_MAX: u64 = 1024;

/// The state of a test that migrates a pair from the kernel's DRBD to Lockstep and back, with the expected
/// content of the disks.
struct Takeover<'a> {
    table: &'a mut Testbed,
    wish: &'a ResourceConfig,
    writes: Writes,
    /// The data that was written under the kernel's DRBD at the start of the test, in a part of the device
    /// that the test's ongoing writes do not touch. It must survive the migration to Lockstep and back.
    kept: Vec<u8>,
    /// The current UUID of each disk at the time it was moved to the other implementation.
    generations: Vec<u64>,
}

/// Parses a UUID from drbdmeta's output, and clears its Primary bit.
fn identifier(text: Option<&String>) -> anyhow::Result<u64> {
    let text = text.context("an identifier")?;
    Ok(u64::from_str_radix(text.trim().trim_start_matches("0x"), 16)? & !1)
}

impl Takeover<'_> {
    /// Starts a pair of kernel nodes in sync and fills the device. Returns the Primary first.
    fn begin(&mut self, primary: Host) -> anyhow::Result<[PairNode; 2]> {
        let mut nodes = [primary, primary.other()]
            .map(|seat| self.table.start_node(seat, Implementation::Kernel, self.wish));
        for node in nodes.iter_mut().flatten() {
            node.run(UP)?;
        }
        let [one, other] = nodes;
        let mut one = one?;
        let mut other = other?;
        one.await_state("Connected *")?;
        one.run("drbdadm primary --force r0")?;
        one.await_in_sync()?;
        other.await_in_sync()?;
        // dd stops at the end of the device.
        one.run("dd if=/dev/urandom of=/dev/drbd0 bs=1M oflag=direct 2>/dev/null; sync")?;
        self.kept = self.table.content(primary)?.split_off(REGION_BYTES);
        ensure!(self.kept.iter().any(|&byte| byte != 0), "the first pair has no data");
        self.check_disks()?;
        Ok([one, other])
    }

    /// Stops the Secondary `leaving`, and starts a node that runs `implementation` on the same disk, while
    /// the Primary keeps writing. Returns the new node.
    fn replace(
        &mut self,
        leaving: PairNode,
        implementation: Implementation,
        primary: &mut PairNode,
    ) -> anyhow::Result<PairNode> {
        let mut leaving = leaving;
        let seat = leaving.seat();
        let before = self.writes.log_lines()?;
        leaving.run("drbdadm down r0; sync")?;
        drop(leaving);
        let handed_over = self.check_generation(seat)?;
        self.generations.push(handed_over);
        primary.await_state("WFConnection Primary/Unknown UpToDate/*")?;
        clear_log(primary)?;
        let alone = self.writes.log_lines()?;
        let mut coming = self.table.take_over(seat, implementation)?;
        coming.configure(self.wish)?;
        ensure!(self.writes.log_lines()? > alone, "the writer waits while {} is replaced", seat.name());
        coming.run("drbdadm up r0")?;
        coming.await_in_sync()?;
        primary.await_in_sync()?;
        let sent = sent_kib(primary)?;
        let written = self.writes.kib_since(before)?;
        ensure!(
            (1..=written + UNCONFIRMED_KIB_MAX).contains(&sent),
            "{}: {sent} KiB were sent where {written} KiB were written meanwhile",
            seat.name()
        );
        Ok(coming)
    }

    /// Moves the Primary role to `to`. The workload pauses meanwhile, and the disks are checked.
    fn swap(&mut self, from: &mut PairNode, to: &mut PairNode) -> anyhow::Result<()> {
        self.writes.stop(from)?;
        self.check_disks()?;
        from.run("drbdadm secondary r0")?;
        to.run("drbdadm primary r0")?;
        self.writes.start(to)
    }

    /// Checks that both disks are identical and hold all expected data.
    fn check_disks(&self) -> anyhow::Result<()> {
        let begun = Instant::now();
        while let Err(error) = self.table.compare_disks() {
            ensure!(begun.elapsed() < ARRIVAL_TIME_MAX, "while the writer rests {error:#}");
            std::thread::sleep(Duration::from_millis(500));
        }
        for seat in Host::ALL {
            let content = self.table.content(seat)?;
            self.writes.check(&content).with_context(|| format!("on {}'s disk", seat.name()))?;
            ensure!(
                content[REGION_BYTES..] == self.kept,
                "{}'s disk has lost data outside the workload's region",
                seat.name()
            );
        }
        Ok(())
    }

    /// Checks the UUIDs on the detached disk of the test host `seat` with drbdmeta, and returns its current
    /// UUID. The disk must have no bitmap UUID. It must also be exactly one resync ahead of the disk that the
    /// test last switched between the kernel's DRBD and Lockstep.
    fn check_generation(&self, seat: Host) -> anyhow::Result<u64> {
        let found = self.table.generations(seat)?;
        let [current, bitmap, history] = [0, 1, 2].map(|at| identifier(found.get(at)));
        ensure!(bitmap? == 0, "{} owes its peer something: {found:?}", seat.name());
        if let Some(last) = self.generations.last() {
            ensure!(
                history? == last + RESYNC_OFFSET,
                "{} is of {found:?}, and {:x?} were handed over",
                seat.name(),
                self.generations
            );
        }
        current
    }
}

/// The difference between a bitmap UUID and the sync UUID derived from it (`UUID_NEW_BM_OFFSET`).
const RESYNC_OFFSET: u64 = 1 << 48;

/// Returns the total size of the resyncs that the source has logged.
fn sent_kib(source: &mut PairNode) -> anyhow::Result<u64> {
    let output = log(source)?;
    let resyncs =
        output.lines().filter_map(|line| line.split_once("(will sync ")?.1.split_once(" KB")?.0.parse().ok());
    let resyncs: Vec<u64> = resyncs.collect();
    ensure!(!resyncs.is_empty(), "{} announced no resync:\n{output}", source.seat().name());
    Ok(resyncs.iter().sum())
}

/// Net options with short timeouts, so that a stopped node is noticed quickly.
const SHORT_TIMEOUTS: &str = "timeout 20; ping-timeout 5;";

/// Tests a live migration from the kernel's DRBD to Lockstep and back, with the given replication protocol,
/// over IPv4 or IPv6.
pub fn with_protocol(table: &mut Testbed, protocol: char, ipv6: bool) -> anyhow::Result<()> {
    there_and_back(
        table,
        &ResourceConfig { protocol, ipv6, net: SHORT_TIMEOUTS, ..ResourceConfig::TUTORIAL },
        Host::First,
    )
}

/// Tests a live migration from the kernel's DRBD to Lockstep and back, with the DRBD tutorial's
/// configuration. `primary` is the node that is Primary at the start.
pub fn of_the_tutorial(table: &mut Testbed, primary: Host) -> anyhow::Result<()> {
    there_and_back(table, &ResourceConfig { net: SHORT_TIMEOUTS, ..ResourceConfig::TUTORIAL }, primary)
}

/// Replaces both kernel nodes with Lockstep and then the reverse, under load, without a full sync or a lost
/// write. Only the current Secondary is ever replaced.
fn there_and_back(table: &mut Testbed, wish: &ResourceConfig, primary: Host) -> anyhow::Result<()> {
    let mut takeover =
        Takeover { table, wish, writes: Writes::default(), kept: Vec::new(), generations: Vec::new() };
    let [mut one, other] = takeover.begin(primary)?;
    takeover.writes.start(&mut one)?;
    let mut other = takeover.replace(other, Implementation::Ours, &mut one)?;
    takeover.swap(&mut one, &mut other)?;
    let mut one = takeover.replace(one, Implementation::Ours, &mut other)?;
    takeover.swap(&mut other, &mut one)?;
    let mut other = takeover.replace(other, Implementation::Kernel, &mut one)?;
    takeover.swap(&mut one, &mut other)?;
    let one = takeover.replace(one, Implementation::Kernel, &mut other)?;
    takeover.writes.stop(&mut other)?;
    takeover.check_disks()?;
    other.run("drbdadm secondary r0")?;
    takeover.table.finish(ordered([one, other], primary))?;
    takeover.check_disks()?;
    for seat in Host::ALL {
        takeover.check_generation(seat)?;
    }
    Ok(())
}

/// Reorders the two test nodes so that the one on the host `seat` comes first.
fn ordered([first, second]: [PairNode; 2], seat: Host) -> [PairNode; 2] {
    match seat {
        Host::First => [first, second],
        Host::Second => [second, first],
    }
}
