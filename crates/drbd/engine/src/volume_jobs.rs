//! Runs the jobs that borrow a single volume, [`Resyncer`] and [`Verifier`], and the work that they leave to others.

use drbd_format::wire::BlockRequest;
use units::SectorRange;

use crate::event::{Action, Payload, Tag};
use crate::handlers::Handler;
use crate::jobs::VolumeJobs;
use crate::request::peer_requests::ReadKind;
use crate::request::range_locks::LockOwner;
use crate::resync::run::Resyncer;
use crate::state::State;
use crate::verify::run::Verifier;

/// Work that a step of a resync or verify leaves to another job. It runs in order, directly after the step, and may
/// end that resync or verify.
#[derive(Debug)]
pub(crate) enum FollowUp {
    Release(Payload),
    Unlock(SectorRange),
    ReleaseGate(SectorRange),
    LockAcquired(LockOwner),
    GateAcquired(Tag),
    /// Serve the source's request for a block's digest.
    ReadForVerify(BlockRequest),
    FinishVerify,
    Transition(State),
    CallHandler(Handler),
    UnfenceIfInSync,
    DataIoFailed(SectorRange),
    VerifyReadFailed(SectorRange),
    DiskFailed,
    ProtocolError(&'static str),
}

impl VolumeJobs<'_> {
    /// Runs one step of a volume's resync.
    pub(crate) fn resync<R>(&mut self, volume: u16, step: impl FnOnce(&mut Resyncer<'_>) -> R) -> R {
        let device = &mut self.devices[volume];
        let mut then = Vec::new();
        let result = step(&mut Resyncer {
            ctx: self.ctx,
            connection: self.connection,
            device,
            volume,
            then: &mut then,
        });
        self.follow_up(volume, then);
        result
    }

    /// Runs one step of a volume's online verify.
    pub(crate) fn verify<R>(&mut self, volume: u16, step: impl FnOnce(&mut Verifier<'_>) -> R) -> R {
        let device = &mut self.devices[volume];
        let mut then = Vec::new();
        let result = step(&mut Verifier {
            ctx: self.ctx,
            connection: self.connection,
            device,
            volume,
            then: &mut then,
        });
        self.follow_up(volume, then);
        result
    }

    fn follow_up(&mut self, volume: u16, steps: Vec<FollowUp>) {
        for step in steps {
            match step {
                FollowUp::Release(payload) => self.ctx.out.push(Action::Release { payload }),
                FollowUp::Unlock(range) => self.locks().unlock(volume, range),
                FollowUp::ReleaseGate(range) => self.locks().release_gate(volume, range),
                FollowUp::LockAcquired(owner) => self.locks().lock_acquired(volume, owner),
                FollowUp::GateAcquired(tag) => self.locks().gate_acquired(volume, tag),
                FollowUp::ReadForVerify(request) => {
                    self.peer_reader().peer_read_received(volume, request, ReadKind::Verify)
                }
                FollowUp::FinishVerify => self.verify(volume, |verify| verify.finish()),
                FollowUp::Transition(next) => self.transitions().apply(volume, next),
                FollowUp::CallHandler(handler) => self.handler_runner().call(handler, volume),
                FollowUp::UnfenceIfInSync => self.fencer().unfence_if_in_sync(volume),
                FollowUp::DataIoFailed(range) => self.disk_failures().data_io_failed(volume, range),
                FollowUp::VerifyReadFailed(range) => self.disk_failures().verify_read_failed(volume, range),
                FollowUp::DiskFailed => self.disk_failures().disk_failed(volume),
                FollowUp::ProtocolError(why) => self.teardown().protocol_error(why),
            }
        }
    }
}
