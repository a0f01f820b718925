//! The checks that follow every event in a build with debug assertions, so that a simulation fails at the cause.
//!
//! Each owner of state checks its own invariants. This module adds those that span several owners.

use crate::device::Device;
use crate::metadata::activity_log::Extents;
use crate::request::disk_ops::DiskOpKind;
use crate::request::fragment::WriteFragment;
use crate::resource::Resource;
use crate::resync::session::Resync;
use crate::verify::session::Verify;

/// Returns the number and the sum of `extents`, which compare two multisets without an allocation.
fn tally(extents: impl Iterator<Item = u32>) -> (u64, u64) {
    extents.fold((0, 0), |(count, sum), extent| (count + 1, sum + u64::from(extent)))
}

/// Every entry of the resync gate belongs to an operation that will release it.
fn check_gate(device: &Device) {
    let orphans =
        device.disk_ops.kinds().filter(|kind| matches!(kind, DiskOpKind::OrphanedResyncWrite { .. }));
    let owned = device.requests.fragments().len()
        + device.resync.running().map_or(0, Resync::gate_entries)
        + device.verify.running().map_or(0, Verify::gate_entries)
        + device.peer_reads.gate_entries()
        + orphans.count();
    assert_eq!(device.gate.entries(), owned, "the resync gate does not match its users");
}

/// A write waits for the disk exactly while an operation of its own is pending there.
fn check_disk_ops(device: &Device) {
    let mut own = 0;
    let mut peers = 0;
    for kind in device.disk_ops.kinds() {
        own += usize::from(matches!(kind, DiskOpKind::Fragment));
        peers += usize::from(matches!(kind, DiskOpKind::PeerWrite { .. }));
    }
    let waiting = device.requests.fragments().filter_map(WriteFragment::awaits_disk_since).count();
    assert_eq!(own, waiting, "the disk operations do not match the application's writes");
    assert_eq!(peers, device.peer_writes.steps_left(), "the disk operations do not match the peer's writes");
}

impl Resource {
    /// Makes a build with debug assertions run even the long checks of its invariants after every event, so that a
    /// replayed failure stops at the event that causes it.
    pub fn check_exhaustively(&mut self) {
        self.step.lift_limit();
    }

    pub(super) fn check_invariants(&mut self) {
        self.step.advance();
        self.connection.check_invariants(self.step);
        self.suspension.check_invariants();
        for device in self.devices.iter() {
            device.check_invariants(self.step);
            let in_flight = device.requests.in_flight()
                + device.gate.entries()
                + device.disk_ops.count()
                + device.peer_writes.count()
                + device.peer_reads.count();
            if self.step.affords(in_flight) {
                check_gate(device);
                check_disk_ops(device);
                self.check_held_writes(device);
            }
            self.check_extents(device, in_flight);
        }
    }

    /// Every finished write waits in one place, from which it will be completed.
    fn check_held_writes(&self, device: &Device) {
        let held = self.waiters.held_writes(device.volume()) + device.resync.held_writes();
        assert_eq!(device.requests.writes_held_elsewhere(), held, "a finished write will never complete");
    }

    /// Every reference to an activity log extent belongs to one write, which keeps it until the peer has confirmed it.
    fn check_extents(&self, device: &Device, in_flight: usize) {
        let log = device.disk.as_ref().map(|disk| &disk.activity_log);
        let sent = &self.connection.transfer_log;
        let frozen = self.suspension.frozen();
        if !self.step.affords(in_flight + sent.entries() + frozen.len() + log.map_or(0, |log| log.entries()))
        {
            return;
        }
        let unconfirmed = sent.writes().chain(frozen).filter(|write| write.volume == device.volume());
        let claimed = unconfirmed
            .map(|write| write.extents)
            .chain(device.requests.fragments().map(WriteFragment::claimed_extents))
            .chain(device.requests.fragments().map(WriteFragment::extents_at_disk))
            .chain(device.peer_writes.claimed_extents());
        let logged = log.map_or((0, 0), |log| tally(log.claims()));
        assert_eq!(
            logged,
            tally(claimed.flat_map(Extents::numbers)),
            "the activity log's references do not match the writes"
        );
    }
}
