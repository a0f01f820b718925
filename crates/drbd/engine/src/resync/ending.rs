//! [`ResyncEnding`]: protects the writes of a sync target's applications while the end of the resync is not
//! durable on both nodes.
//!
//! If either node crashes before its superblock records the end, the next handshake repeats the resync in the same
//! direction (rule 34, or an Inconsistent disk). That undoes every write that is durable only on the target. So
//! during this time a write completes only when the source has confirmed its epoch, as if a flush followed it.
//! (Upstream completes such writes as usual.)

use drbd_format::names::ConnectionState as C;

use crate::device::Device;
use crate::event::IoRequestId;
use crate::resource::Resource;

/// What a sync target waits for after it has reported the end of a resync, and the writes that it holds back.
///
/// Invariant: the barrier of `proof` follows the report on the data socket. A source confirms such an epoch only
/// after it has recorded the end.
#[derive(Debug, Default)]
pub struct ResyncEnding {
    /// The epoch whose confirmation shows that the source has recorded the end of the resync.
    proof: Option<u32>,
    /// Finished writes, each with the epoch that must be confirmed before it completes.
    held: Vec<(IoRequestId, u32)>,
}

impl ResyncEnding {
    /// Records that the end of the resync was reported to the source while `open_epoch` was open.
    pub fn reported(&mut self, open_epoch: u32) {
        self.proof = Some(open_epoch);
    }

    /// Removes and returns the held writes whose epochs no longer await the peer's confirmation.
    fn take_settled(&mut self, is_settled: impl Fn(u32) -> bool) -> Vec<IoRequestId> {
        self.proof.take_if(|epoch| is_settled(*epoch));
        self.held.extract_if(.., |(_, epoch)| is_settled(*epoch)).map(|(request, _)| request).collect()
    }

    pub fn held_writes(&self) -> usize {
        self.held.len()
    }
}

impl Device {
    /// Whether the target has finished a resync from this node, and the local superblock does not record that yet.
    pub(crate) fn is_resync_end_unrecorded(&self) -> bool {
        self.resync.running.as_ref().is_some_and(|resync| resync.has_target_finished())
            || self.disk.as_ref().is_some_and(|disk| disk.sync.is_resync_end_pending())
    }

    /// Whether a crash could make this node the target of a resync that it has finished or is finishing.
    fn may_repeat_resync(&self) -> bool {
        self.resync.running.as_ref().is_some_and(|resync| resync.is_draining())
            || self.resync.ending.proof.is_some()
            || self.disk.as_ref().is_some_and(|disk| disk.sync.is_own_resync_pending())
    }
}

impl Resource {
    /// Completes a finished write, or holds it until the peer confirms it if a repeated resync could undo it.
    pub(crate) fn complete_or_hold_write(&mut self, volume: u16, request: IoRequestId) {
        let Self { devices, ctx, connection, .. } = self;
        let device = &mut devices[volume];
        if device.may_repeat_resync() {
            connection.flush_epoch(ctx);
            if let Some(epoch) = connection.transfer_log.newest_closed() {
                return device.resync.ending.held.push((request, epoch));
            }
        }
        self.complete_write(volume, request);
    }

    /// Completes the held writes whose epochs the peer has confirmed, or that were lost with the connection.
    /// Like a flush, they do not wait for a peer that is Behind.
    pub(crate) fn complete_held_writes(&mut self, volume: u16) {
        let Self { devices, connection, .. } = self;
        let device = &mut devices[volume];
        let is_ahead = device.state().conn == C::Ahead;
        let is_settled = |epoch: u32| is_ahead || connection.transfer_log.is_settled(epoch);
        for request in device.resync.ending.take_settled(is_settled) {
            self.complete_write(volume, request);
        }
    }
}
