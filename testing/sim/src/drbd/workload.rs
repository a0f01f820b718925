//! The simulated applications, which submit random I/O on the Primaries and check the results against the
//! model.

use std::collections::BTreeMap;

use block::Buffer;
use drbd_engine::event::{Event as EngineEvent, IoRequest, IoRequestId, RequestError};
use drbd_format::names::{ConnectionState as C, DiskState as D};
use drbd_node::driver::Chunk;
use units::SectorRange;

use crate::drbd::check;
use crate::drbd::model::{BOTH, Model, bit};
use crate::drbd::stamp;
use crate::drbd::world::{Event, VOLUME, World};
use crate::rng::Rng;
use crate::world::MS;

/// The number of requests that a simulated application submits at full speed after it starts. Later ones are
/// sparse, so that long waits stay cheap to simulate.
const BURST: u64 = 20;

/// An application request in flight.
#[derive(Debug)]
pub enum Pending {
    /// A simulated read of this range, and the logical time at which it was submitted. That time determines
    /// which data the read may correctly return.
    Read(SectorRange, u64),
    /// A write by the simulated application, with its index in the reference model and its FUA flag.
    Change(usize, bool),
    /// A flush, with the time of its submission on the reference model's logical clock.
    Flush(u64),
}

/// The state of the simulated application that submits I/O on one node.
#[derive(Debug, Default)]
pub struct Application {
    /// The I/O requests that the simulated application has submitted and that have not completed yet.
    pub pending: BTreeMap<IoRequestId, Pending>,
    /// The operation of each pending request, and the stamp of its data.
    operations: BTreeMap<IoRequestId, (IoRequest, u64)>,
    /// The requests that a dead worker did not answer, which the kernel sends to the next one.
    held: BTreeMap<IoRequestId, Pending>,
    /// Incremented whenever the simulated application starts, so that events from an earlier start are
    /// ignored.
    generation: u64,
    running: bool,
    /// The simulated application has reached its queue depth, and submits its next request after a
    /// completion.
    stalled: bool,
    /// The number of requests that the simulated application has submitted since it was last started.
    submitted: u64,
}

/// The simulated applications on both nodes, and the counts of their completed reads and writes.
#[derive(Debug)]
pub struct Workload {
    rng: Rng,
    /// The simulated application on each node, indexed by node.
    pub applications: [Application; 2],
    next_request: u64,
    next_stamp: u64,
    /// The number of writes that completed successfully.
    pub acked: u64,
    /// The number of reads whose data was checked.
    pub reads: u64,
}

impl Workload {
    /// Creates the simulated applications that submit I/O on the two DRBD nodes. Both start out stopped.
    pub fn new(rng: Rng) -> Self {
        let applications = [Application::default(), Application::default()];
        Self { rng, applications, next_request: 1, next_stamp: 1000, acked: 0, reads: 0 }
    }

    /// Returns the number of requests in flight on both nodes.
    pub fn pending(&self) -> usize {
        self.applications.iter().map(|application| application.pending.len()).sum()
    }
}

impl World {
    /// Starts or restarts the application on `node`, with a burst of requests.
    pub fn start_work(&mut self, node: usize) {
        let application = &mut self.work.applications[node];
        application.running = true;
        application.generation += 1;
        application.submitted = 0;
        application.stalled = false;
        let generation = application.generation;
        self.after(0, Event::Work { node, generation });
    }

    /// Makes the simulated application on each Primary submit a new burst of requests, so that the next fault
    /// hits I/O in flight.
    pub fn stir(&mut self) {
        for node in 0..2 {
            if self.nodes[node].is_primary() && self.work.applications[node].running {
                self.start_work(node);
            }
        }
        let time = self.rng.within(1, 5 * MS);
        self.run_for(time);
    }

    /// Stops submitting requests on both nodes. Requests in flight continue.
    pub fn stop_work(&mut self) {
        self.stop_work_on(0);
        self.stop_work_on(1);
    }

    /// Makes the simulated application on `node` stop submitting I/O requests.
    pub fn stop_work_on(&mut self, node: usize) {
        self.work.applications[node].running = false;
    }

    /// Returns the reference model against which the I/O of the simulated application on `node` is checked.
    /// After a split brain each node has its own.
    pub fn model_of(&mut self, node: usize) -> Option<&mut Model> {
        match &mut self.rival {
            Some((rival, model)) if *rival == node => Some(model),
            _ => self.model.as_mut(),
        }
    }

    /// Abandons the requests of an application that has stopped. Its writes may still reach the other node,
    /// as long as that one is connected.
    pub fn abandon_requests(&mut self, node: usize) {
        self.stop_work_on(node);
        let is_peer_connected = self.nodes[1 - node].connection() >= C::Connected;
        for (_, pending) in std::mem::take(&mut self.work.applications[node].pending) {
            let Pending::Change(index, _) = pending else { continue };
            if is_peer_connected {
                self.orphaned_writes[node].push(index);
            } else if let Some(model) = self.model_of(node) {
                model.ended(index);
            }
        }
    }

    /// Stops the application on `node`, and keeps its unanswered requests for the next worker.
    pub(crate) fn hold_requests(&mut self, node: usize) {
        let application = &mut self.work.applications[node];
        application.running = false;
        application.held = std::mem::take(&mut application.pending);
    }

    /// Submits the requests again that [`Self::hold_requests`] has kept.
    pub(crate) fn resend_requests(&mut self, node: usize) {
        for (request, pending) in std::mem::take(&mut self.work.applications[node].held) {
            self.work.applications[node].pending.insert(request, pending);
            self.send_request(node, request);
        }
    }

    fn send_request(&mut self, node: usize, request: IoRequestId) {
        let Some(&(op, stamp)) = self.work.applications[node].operations.get(&request) else { return };
        self.note(|| format!("node {node}: submits {request:?} {op:?} stamp {stamp}"));
        let mut bytes: Option<Buffer> = None;
        if let IoRequest::Write { range, .. } = op {
            stamp::fill(bytes.insert(Buffer::new(range.bytes() as usize)), stamp, range.start);
        }
        self.drive(node, |driver| {
            let payload = bytes.map(|buffer| driver.store_payload(buffer));
            driver.handle(EngineEvent::Submit { volume: VOLUME, request, op, payload });
        });
    }

    pub(crate) fn work(&mut self, node: usize, generation: u64) {
        let application = &self.work.applications[node];
        if !application.running || application.generation != generation {
            return;
        }
        let stalled = application.pending.len() >= self.plan.depth;
        self.work.applications[node].stalled = stalled;
        if stalled {
            return;
        }
        if self.nodes[node].is_primary() {
            self.submit_random_request(node);
        }
        self.next_work(node);
    }

    fn next_work(&mut self, node: usize) {
        let generation = self.work.applications[node].generation;
        let (low, high) = self.plan.pause_ns;
        let pause = self.work.rng.within(low, high);
        // A node that is not Primary is polled occasionally, in case it was promoted.
        let in_burst = self.nodes[node].is_primary() && self.work.applications[node].submitted < BURST;
        let pause = if in_burst { pause } else { pause.max(MS) * 500 };
        self.after(pause, Event::Work { node, generation });
    }

    /// Picks a random range of at most `sectors_max` sectors. It usually lies near the start of the device,
    /// so that requests overlap.
    fn random_range(&mut self, node: usize, sectors_max: u64) -> SectorRange {
        let size = self.nodes[node].size_sectors;
        let rng = &mut self.work.rng;
        let count = (rng.within(1, sectors_max / 8 + 1) * 8).min(size);
        let count = if rng.chance(15) { rng.within(1, count + 1) } else { count };
        let reach =
            if rng.chance(80) { self.plan.hot_sectors.min(size - count + 1) } else { size - count + 1 };
        let start = rng.below(reach);
        let start = if rng.chance(85) { start / 8 * 8 } else { start };
        SectorRange::new(start.min(size - count), count)
    }

    /// Picks the range for a read or write. Most are short, so that a run has time for more of them.
    fn random_short_range(&mut self, node: usize) -> SectorRange {
        let longest = if self.work.rng.chance(25) { 128 } else { 24 };
        self.random_range(node, longest)
    }

    fn submit_random_request(&mut self, node: usize) {
        let kind = self.work.rng.below(100);
        match kind {
            0..25 => {
                let range = self.random_short_range(node);
                self.submit(node, IoRequest::Read(range));
            }
            25..35 => self.submit(node, IoRequest::Flush),
            35..40 => {
                let longest = if self.work.rng.chance(20) { 20_000 } else { 256 };
                let range = self.random_range(node, longest);
                let op = if self.work.rng.chance(50) {
                    IoRequest::Discard(range)
                } else {
                    IoRequest::WriteZeroes { range, may_unmap: self.work.rng.chance(50) }
                };
                self.submit(node, op);
            }
            _ => {
                let range = self.random_short_range(node);
                let fua = self.work.rng.chance(15);
                self.submit(node, IoRequest::Write { range, fua });
            }
        }
    }

    /// Submits an I/O request from the simulated application on `node`, and records it in the reference
    /// model.
    pub fn submit(&mut self, node: usize, op: IoRequest) {
        let Self { model, rival, work, .. } = self;
        let model = match rival {
            Some((rival, model)) if *rival == node => Some(model),
            _ => model.as_mut(),
        };
        let Some(model) = model else { return };
        let request = IoRequestId(work.next_request);
        work.next_request += 1;
        work.applications[node].submitted += 1;
        let pending = match op {
            IoRequest::Read(range) => Pending::Read(range, model.now()),
            IoRequest::Flush => Pending::Flush(model.now()),
            IoRequest::Write { range, fua } => {
                work.next_stamp += 1;
                Pending::Change(model.begin(node, work.next_stamp, range), fua)
            }
            IoRequest::Discard(range) | IoRequest::WriteZeroes { range, .. } => {
                Pending::Change(model.begin(node, 0, range), false)
            }
        };
        work.applications[node].operations.insert(request, (op, work.next_stamp));
        work.applications[node].pending.insert(request, pending);
        self.send_request(node, request);
    }

    /// Returns a bit mask of the simulated nodes that must have a write that `node` completes now, judging by
    /// the disk states that `node` reports.
    fn holders(&self, node: usize) -> u8 {
        let Some(state) = self.nodes[node].driver.as_ref().and_then(|s| s.engine.state(VOLUME)) else {
            return 0;
        };
        let here = if state.disk == D::UpToDate { bit(node) } else { 0 };
        let there = state.conn >= C::Connected && state.pdsk == D::UpToDate;
        here | if there { bit(1 - node) } else { 0 }
    }

    /// Returns the logical time at which the oldest simulated read in flight was submitted, or `u64::MAX` if
    /// there is none.
    pub(crate) fn oldest_read(&self) -> u64 {
        let pending = self.work.applications.iter().flat_map(|a| a.pending.values().chain(a.held.values()));
        let reads = pending.filter_map(|pending| match pending {
            Pending::Read(_, since) => Some(*since),
            _ => None,
        });
        reads.min().unwrap_or(u64::MAX)
    }

    pub(crate) fn completed(
        &mut self,
        node: usize,
        request: IoRequestId,
        outcome: Result<Option<Chunk>, RequestError>,
    ) {
        let holders = self.holders(node);
        self.note(|| {
            format!(
                "node {node}: completes {request:?} {} held by {holders:02b}",
                match &outcome {
                    Ok(_) => "ok".to_owned(),
                    Err(e) => format!("{e:?}"),
                }
            )
        });
        let Some(pending) = self.work.applications[node].pending.remove(&request) else {
            return self.expect(Err(("requests_complete_once", format!("node {node}: {request:?} again"))));
        };
        self.work.applications[node].operations.remove(&request);
        if self.is_spared && outcome.is_err() {
            return self.expect(Err(("a_restart_is_harmless", format!("node {node}: {request:?} failed"))));
        }
        if std::mem::take(&mut self.work.applications[node].stalled) {
            self.next_work(node);
        }
        let oldest_read = self.oldest_read();
        let synchronous = self.plan.net.protocol == drbd_api::admin::ReplicationProtocol::C;
        if matches!((&pending, &outcome), (Pending::Change(..), Ok(_))) {
            self.work.acked += 1;
            self.acked_alone[node] |= self.rival.is_some() && self.nodes[node].connection() < C::Connected;
        }
        let replicates_fua = self.plan.replicates_fua();
        let is_peer_connected = self.nodes[1 - node].connection() >= C::Connected;
        let Some(model) = self.model_of(node) else { return };
        model.oldest_read = oldest_read;
        match (pending, outcome) {
            (Pending::Read(range, since), Ok(Some(chunk))) => {
                let checked = check::read_is_permitted(
                    model,
                    since,
                    range.start,
                    check::stamps(chunk.bytes(), range.start),
                );
                self.work.reads += 1;
                self.expect(checked);
            }
            (Pending::Read(range, _), Ok(None)) => {
                self.expect(Err(("read_is_permitted", format!("a read of {range:?} without bytes"))));
            }
            (Pending::Change(index, fua), Ok(_)) => {
                let held_by = if synchronous { holders } else { holders & bit(node) };
                let stable_on = match fua {
                    true if replicates_fua => BOTH,
                    true => bit(node),
                    false => 0,
                };
                model.acked(index, held_by, stable_on);
            }
            // A write that failed on a node without disk and connection may still reach the other node.
            (Pending::Change(index, _), Err(_)) if is_peer_connected => {
                self.orphaned_writes[node].push(index)
            }
            (Pending::Change(index, _), Err(_)) => model.ended(index),
            (Pending::Flush(since), Ok(_)) => model.flushed(node, since, holders),
            (Pending::Read(..) | Pending::Flush(_), Err(_)) => {}
        }
    }
}
