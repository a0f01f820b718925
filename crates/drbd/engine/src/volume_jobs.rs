//! Runs the jobs that borrow a single volume, [`Resyncer`] and [`Verifier`], and the work that they leave to others.

use drbd_format::wire::BlockRequest;
use units::SectorRange;

use crate::event::{Action, Payload, Tag};
use crate::handlers::Handler;
use crate::request::peer_requests::ReadKind;
use crate::request::range_locks::LockOwner;
use crate::resource::Resource;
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

impl Resource {
    /// Runs one step of a volume's resync.
    pub(crate) fn step_resync<R>(&mut self, volume: u16, step: impl FnOnce(&mut Resyncer<'_>) -> R) -> R {
        let device = &mut self.devices[volume];
        let mut then = Vec::new();
        let result = step(&mut Resyncer {
            ctx: &mut self.ctx,
            connection: &mut self.connection,
            device,
            volume,
            then: &mut then,
        });
        self.follow_up(volume, then);
        result
    }

    /// Runs one step of a volume's online verify.
    pub(crate) fn step_verify<R>(&mut self, volume: u16, step: impl FnOnce(&mut Verifier<'_>) -> R) -> R {
        let device = &mut self.devices[volume];
        let mut then = Vec::new();
        let result = step(&mut Verifier {
            ctx: &mut self.ctx,
            connection: &mut self.connection,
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
                FollowUp::Unlock(range) => self.unlock_range(volume, range),
                FollowUp::ReleaseGate(range) => self.release_gate(volume, range),
                FollowUp::LockAcquired(owner) => self.lock_acquired(volume, owner),
                FollowUp::GateAcquired(tag) => self.gate_acquired(volume, tag),
                FollowUp::ReadForVerify(request) => {
                    self.peer_read_received(volume, request, ReadKind::Verify)
                }
                FollowUp::FinishVerify => self.step_verify(volume, |verify| verify.finish()),
                FollowUp::Transition(next) => self.apply_state_change(volume, next),
                FollowUp::CallHandler(handler) => self.handler_runner().call(handler, volume),
                FollowUp::UnfenceIfInSync => self.unfence_if_in_sync(volume),
                FollowUp::DataIoFailed(range) => self.data_io_failed(volume, range),
                FollowUp::VerifyReadFailed(range) => self.verify_read_failed(volume, range),
                FollowUp::DiskFailed => self.disk_failed(volume),
                FollowUp::ProtocolError(why) => self.protocol_error(why),
            }
        }
    }
}
