//! Executes the steps of a snapshot that `glusterd` sends to a brick.

use std::ops::ControlFlow;
use std::path::Path;
use std::sync::{Arc, Weak};

use gluster_brick::disk::Local;
use gluster_brick::{Brick, SnapshotError};
use gluster_format::snapshot::{BrickReply, BrickRequest, BrickStep};
use uuid::Uuid;

use super::BrickService;

impl BrickService {
    pub(super) fn snapshot_step(
        &self,
        number: usize,
        brick: &Arc<Brick>,
        request: BrickRequest,
    ) -> BrickReply {
        let id = request.id;
        let done = |()| BrickReply::Done;
        let outcome = match request.step {
            BrickStep::Hold { limit } => brick.hold_changes(id, limit).map(done),
            BrickStep::Pass { keys } => {
                let (waiting, replies) = brick.pass_changes(id, keys);
                self.send_unblocked(replies);
                waiting.map(BrickReply::Waiting)
            }
            BrickStep::Capture { target } => self.capture(number, brick, id, Path::new(&target)).map(done),
            BrickStep::Release => {
                let (outcome, replies) = brick.release_changes(id);
                self.send_unblocked(replies);
                outcome.map(done)
            }
            BrickStep::Progress => {
                brick.capture_outcome(id).map_or(Ok(BrickReply::Copying), |it| it.map(done))
            }
            BrickStep::Cancel => {
                brick.cancel_capture(id);
                Ok(BrickReply::Done)
            }
        };
        outcome.unwrap_or_else(|error| BrickReply::Failed(error.to_string()))
    }

    fn capture(
        &self,
        number: usize,
        brick: &Arc<Brick>,
        id: Uuid,
        target: &Path,
    ) -> Result<(), SnapshotError> {
        brick.begin_capture(id, Local::root(target)?)?;
        let server = self.server.get().cloned();
        let copied = Arc::clone(brick);
        let copy = move || {
            copied.copy_capture(&mut || {
                let server = server.as_ref().and_then(Weak::upgrade);
                let is_served = server.is_some_and(|server| server.service.bricks[number].brick().is_some());
                if is_served { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            });
        };
        if std::thread::Builder::new().name("snapshot".into()).spawn(copy).is_err() {
            brick.copy_capture(&mut || ControlFlow::Break(()));
        }
        Ok(())
    }
}
