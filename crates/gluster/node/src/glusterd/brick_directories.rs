//! Prepares the directories of new bricks on their servers.

use gluster_api::Refusal;
use gluster_engine::pool::NewBrick;
use uuid::Uuid;

use super::peers::PeerRequest;
use super::servers::{Phase, Servers};

/// Prepares the bricks' directories on their servers and calls `commit`. Undoes the preparation on
/// failure. `step` selects the wording of errors.
pub fn with_prepared(
    servers: &Servers,
    bricks: &[NewBrick],
    volume_id: Uuid,
    force: bool,
    step: Phase,
    commit: impl FnOnce() -> Result<(), Refusal>,
) -> Result<(), Refusal> {
    let mut prepared = 0;
    let outcome = bricks.iter().try_for_each(|brick| {
        let (path, host) = (brick.path.clone(), brick.host.clone());
        let request = PeerRequest::PrepareBrick { path, host, volume_id, force };
        servers.require(brick.server, &brick.host, request, step)?;
        prepared += 1;
        Ok(())
    });
    let outcome = outcome.and_then(|()| commit());
    if outcome.is_err() {
        for brick in &bricks[..prepared] {
            let _ = servers
                .request(brick.server, PeerRequest::ForgetBrick { path: brick.path.clone(), volume_id });
        }
    }
    outcome
}
