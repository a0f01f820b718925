//! Resolution of concurrent writes to the same range in dual-primary mode.
//!
//! Two overlapping writes from different nodes must be applied in the same order on both disks. The handshake
//! makes one node the resolver. The resolver orders its own unacknowledged write after any write that arrives
//! from the peer, so it writes only the parts of the peer's write that its own does not cover. The other node
//! delays the peer's write until its own is acknowledged, and then writes it on top. The resolver waits only
//! for its disk, so there is no deadlock.
//!
//! Upstream's resolver instead drops the write and replies `P_SUPERSEDED` (its own write covers it) or
//! `P_RETRY_WRITE`. It never confirms an epoch that contains such a write, and its peer disconnects ("BAD!
//! BarrierAck") when a later epoch is confirmed first. Lockstep therefore sends a plain acknowledgement,
//! which every peer understands, but accepts both replies: a superseded write is complete if the covering
//! write has arrived, and any other is retried.
//!
//! Upstream: `handle_write_conflicts`, `wait_for_and_update_peer_seq`, `restart_conflicting_writes`
//! (drbd_receiver.c).

use drbd_format::wire::BlockAck;
use units::SectorRange;

use crate::event::{Action, Tag};
use crate::request::peer_requests::OrphanedWrites;
use crate::request::range_locks::LockOwner;
use crate::resource::Resource;

impl Resource {
    /// Admits a peer write. The resolver first waits for all acknowledgements that the peer sent before the
    /// write, because it must know whether the peer's write or its own came first.
    pub(super) fn sequence_peer_write(&mut self, volume: u16, tag: Tag) {
        let must_sequence = self.connection.sockets.resolves_conflicts() && self.connection.two_primaries();
        let now = self.ctx.now;
        let device = &mut self.devices[volume];
        let Some(sequence) = device.peer_writes.get(tag).map(|write| write.sequence) else { return };
        if must_sequence {
            device.peer_writes.await_sequence(tag, now);
            return self.admit_early_writes(volume);
        }
        device.peer_writes.update_peer_seq(sequence);
        self.admit_peer_write(volume, tag);
    }

    /// Records the sequence number of a processed acknowledgement, and admits the peer writes that waited for
    /// it.
    pub(crate) fn ack_sequence_received(&mut self, volume: u16, sequence: u32) {
        let device = &mut self.devices[volume];
        device.peer_writes.update_peer_seq(sequence);
        self.admit_early_writes(volume);
    }

    fn admit_early_writes(&mut self, volume: u16) {
        while let Some(tag) = self.devices[volume].peer_writes.next_in_sequence(self.ctx.now) {
            self.admit_peer_write(volume, tag);
        }
    }

    /// Drops the peer writes that have not reached the disk when the connection is lost.
    ///
    /// The peer got no acknowledgement and marks them out of sync. Written later, they could overwrite newer
    /// application writes. Writes from a diskless peer, and writes that were acknowledged on receipt
    /// (protocol B), still proceed.
    pub(crate) fn drop_unwritten_peer_writes(&mut self, volume: u16) {
        let device = &mut self.devices[volume];
        let OrphanedWrites { dropped, early, conflicting } = device.peer_writes.connection_lost();
        let (waiting, mut admitted) = device
            .locks
            .withdraw(|owner| dropped.iter().any(|&(tag, _)| *owner == LockOwner::PeerWrite(tag)));
        for (tag, write) in dropped {
            if let Some(payload) = write.payload {
                self.ctx.out.push(Action::Release { payload });
            }
            // A write that waits neither for its sequence number nor for its range holds the lock, even if it
            // was granted only just now.
            let waits = early.contains(&tag) || waiting.contains(&LockOwner::PeerWrite(tag));
            if !waits {
                admitted.extend(device.locks.unlock(write.range));
            }
        }
        // The remaining writes waited for acknowledgements that can no longer arrive.
        for tag in conflicting {
            self.start_peer_write(volume, tag);
        }
        for owner in admitted {
            self.lock_acquired(volume, owner);
        }
        for tag in early {
            self.admit_peer_write(volume, tag);
        }
    }

    /// Continues a peer write that has acquired its range lock. If this node is not the resolver, the write
    /// first waits until all overlapping local writes are acknowledged.
    pub(super) fn peer_write_locked(&mut self, volume: u16, tag: Tag) {
        let resolves = self.connection.sockets.resolves_conflicts();
        let device = &mut self.devices[volume];
        if !resolves && device.peer_writes.conflicts(tag, &device.requests.unacked_ranges()) {
            device.peer_writes.await_conflict(tag);
            return;
        }
        self.start_peer_write(volume, tag);
    }

    /// Starts the peer writes that no longer overlap an unacknowledged local write.
    pub(crate) fn resume_conflicting_writes(&mut self, volume: u16) {
        let device = &mut self.devices[volume];
        for tag in device.peer_writes.take_resolved(|| device.requests.unacked_ranges()) {
            self.start_peer_write(volume, tag);
        }
    }

    /// Handles `P_SUPERSEDED` (`may_be_covered`) or `P_RETRY_WRITE`: the peer rejected a write that overlaps
    /// one of its own.
    ///
    /// `P_SUPERSEDED` is trusted only if the covering peer write is pending here. Upstream also sends it for
    /// a write that was issued after the peer's write had been applied, and that write would then be missing
    /// on the peer.
    pub(crate) fn fragment_rejected(&mut self, volume: u16, ack: BlockAck, may_be_covered: bool) {
        let tag = Tag(ack.block_id);
        let Self { devices, connection, .. } = self;
        let device = &mut devices[volume];
        let Some(fragment) = device.requests.fragment_mut(tag).filter(|f| f.awaits_ack_since().is_some())
        else {
            return self.protocol_error("Superseded or RetryWrite for a write that is not pending");
        };
        let range = SectorRange::new(ack.sector, u64::from(ack.blksize) / 512);
        if !fragment.record_ack(range, false) {
            return self.protocol_error("an acknowledgement does not match the range of its write");
        }
        if !(may_be_covered && device.peer_writes.covers(range)) {
            fragment.schedule_restart();
        }
        if let Some(epoch) = fragment.epoch() {
            connection.transfer_log.record_rejection(epoch);
        }
        self.finish_fragment_if_done(volume, tag);
    }
}
