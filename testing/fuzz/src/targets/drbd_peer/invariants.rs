//! Checks that every write that the node acknowledges, to the peer or the frontend, has really happened.

use std::collections::{BTreeMap, VecDeque};

use drbd_api::admin::ReplicationProtocol;
use drbd_engine::event::{IoRequest, IoRequestId, RequestError};
use drbd_format::wire::Packet;
use drbd_node::driver::DiskOp;
use units::SectorRange;

/// The number of sectors whose writes the fuzzer's invariant checker tracks. It exceeds the size of the
/// fuzzed DRBD device.
const SECTORS: usize = 20_000;

/// For each sector of the fuzzed DRBD device, the logical time of the last write to it.
struct WriteTimes(Vec<u32>);

impl Default for WriteTimes {
    fn default() -> Self {
        Self(vec![0; SECTORS])
    }
}

impl WriteTimes {
    fn places(range: SectorRange) -> std::ops::Range<usize> {
        let start = usize::try_from(range.start).unwrap_or(SECTORS).min(SECTORS);
        start..start.saturating_add(range.count as usize).min(SECTORS)
    }

    fn note(&mut self, range: SectorRange, when: u32) {
        self.0[Self::places(range)].fill(when);
    }

    fn since(&self, range: SectorRange, when: u32) -> bool {
        self.0[Self::places(range)].iter().all(|&done| done >= when)
    }
}

/// Tracks the writes and acknowledgements of the fuzzed DRBD node, and panics if it acknowledges a write that
/// has not happened.
#[derive(Default)]
pub struct Invariants {
    count: u32,
    /// For each sector, the logical time at which it was last written to the disk of the fuzzed DRBD node.
    here: WriteTimes,
    /// For each sector, the logical time at which it was last written to the disk of the fuzzed DRBD node or
    /// acknowledged by its peer.
    anywhere: WriteTimes,
    /// The logical times at which the simulated DRBD peer sent each write, keyed by sector and block ID.
    received: BTreeMap<(u64, u64), VecDeque<u32>>,
    submitted: BTreeMap<IoRequestId, (IoRequest, u32)>,
    two_primaries: bool,
    /// The simulated application has submitted at least one write to the fuzzed DRBD node.
    front_writes: bool,
    /// Protocol C is in use, so a write completes only after the peer's acknowledgement.
    waits_for_peer: bool,
    /// The simulated DRBD peer has sent raw fuzz bytes, which may have contained acknowledgements that this
    /// checker did not see.
    has_arbitrary_input: bool,
}

/// The sectors that an application's I/O request to the fuzzed DRBD node modifies, if any.
fn changed(op: IoRequest) -> Option<SectorRange> {
    match op {
        IoRequest::Read(_) | IoRequest::Flush => None,
        IoRequest::Write { range, .. } | IoRequest::Discard(range) | IoRequest::WriteZeroes { range, .. } => {
            Some(range)
        }
    }
}

fn range(sector: u64, bytes: u32) -> SectorRange {
    SectorRange::new(sector, u64::from(bytes) / 512)
}

impl Invariants {
    /// Records the replication protocol and dual-primary setting of the fuzzed DRBD node's connection.
    pub fn replication(&mut self, protocol: ReplicationProtocol, two_primaries: bool) {
        self.waits_for_peer = protocol == ReplicationProtocol::C;
        // With two primaries, one of two conflicting writes may be dropped, so the checks are disabled.
        self.two_primaries |= two_primaries;
    }

    /// Records that the simulated DRBD peer sent raw fuzz bytes, which the invariant checker cannot
    /// interpret.
    pub fn received_arbitrary_bytes(&mut self) {
        self.has_arbitrary_input = true;
    }

    /// Records a packet that the fuzzed DRBD node received from its simulated peer, with its payload length.
    pub fn received(&mut self, packet: &Packet, payload_bytes: usize) {
        self.count += 1;
        match packet {
            Packet::Data(data)
            | Packet::RsDataReply(data)
            | Packet::Trim { data, .. }
            | Packet::Zeroes { data, .. } => {
                self.received.entry((data.sector, data.block_id)).or_default().push_back(self.count);
            }
            Packet::WriteAck(ack)
            | Packet::RsWriteAck(ack)
            | Packet::RecvAck(ack)
            | Packet::Superseded(ack) => self.peer_acknowledged(ack.sector),
            Packet::DataReply(data) => {
                self.anywhere.note(range(data.sector, payload_bytes as u32), self.count);
            }
            _ => {}
        }
    }

    /// Records that the simulated DRBD peer acknowledged `sector`. This counts for the whole of any write
    /// containing that sector, since the length that a faulty peer reports cannot be trusted.
    fn peer_acknowledged(&mut self, sector: u64) {
        let Self { submitted, anywhere, count, .. } = self;
        for (op, _) in submitted.values() {
            if let Some(whole) = changed(*op).filter(|whole| (whole.start..whole.end()).contains(&sector)) {
                anywhere.note(whole, *count);
            }
        }
    }

    /// Records that a write has completed on the simulated data disk of the fuzzed DRBD node.
    pub fn written_locally(&mut self, op: &DiskOp) {
        self.count += 1;
        let (offset, bytes) = match op {
            DiskOp::Write { offset, data, .. } => (*offset, data.len as u64),
            DiskOp::Zero { offset, len, .. } => (*offset, *len),
            _ => return,
        };
        let range = SectorRange::new(offset / 512, bytes / 512);
        self.here.note(range, self.count);
        self.anywhere.note(range, self.count);
    }

    /// Asserts that a write which the fuzzed DRBD node acknowledges to its peer is on the node's simulated
    /// disk.
    pub fn acknowledged(&mut self, packet: &Packet) {
        let (Packet::WriteAck(ack) | Packet::RsWriteAck(ack)) = packet else { return };
        let sent_at = self.received.get_mut(&(ack.sector, ack.block_id)).and_then(VecDeque::pop_front);
        // A concurrent frontend write to the same sectors may supersede the peer's.
        let since = sent_at.filter(|_| !self.front_writes).unwrap_or(1);
        let is_done = self.here.since(range(ack.sector, ack.blksize), since);
        assert!(is_done || self.two_primaries, "{packet:?} is not on the disk");
    }

    /// Records an I/O request that the simulated application has submitted to the fuzzed DRBD node.
    pub fn submitted(&mut self, request: IoRequestId, op: IoRequest) {
        self.count += 1;
        self.front_writes |= changed(op).is_some();
        self.submitted.insert(request, (op, self.count));
    }

    /// Returns whether any I/O request that the simulated application submitted to the DRBD node is still
    /// unanswered.
    pub fn front_waits(&self) -> bool {
        !self.submitted.is_empty()
    }

    /// Checks a request that the fuzzed DRBD node completed to the application: a read must have the right
    /// length, and a protocol C write must be on the node's or the peer's disk.
    pub fn completed(&mut self, request: IoRequestId, outcome: Result<Option<u64>, RequestError>) {
        let (op, since) = self.submitted.remove(&request).expect("an answer to what was asked, once");
        let Ok(bytes) = outcome else { return };
        if let IoRequest::Read(range) = op {
            assert_eq!(bytes, Some(range.bytes()), "a read's length");
        }
        let is_done = changed(op).is_none_or(|range| self.anywhere.since(range, since));
        let is_known = self.waits_for_peer && !self.two_primaries && !self.has_arbitrary_input;
        assert!(is_done || !is_known, "{op:?} completes and is on no disk");
    }
}
