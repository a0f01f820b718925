//! Prepares the directories of new bricks on their servers.

use gluster_api::{Refusal, outcome};
use gluster_engine::pool::NewBrick;
use uuid::Uuid;

use super::peers::PeerRequest;
use super::servers::{Phase, Servers};

/// Prepares the bricks' directories on their servers and calls `commit`. Undoes the preparation if that is
/// refused. A server that is not told undoes it when it expires. `step` selects the wording of errors.
pub fn with_prepared<T>(
    servers: &Servers,
    bricks: &[NewBrick],
    volume_id: Uuid,
    force: bool,
    step: Phase,
    commit: impl FnOnce() -> Result<T, Refusal>,
) -> Result<T, Refusal> {
    let mut prepared = 0;
    let result = bricks.iter().try_for_each(|brick| {
        let path = brick.path.clone();
        let host = brick.host.clone();
        let request = PeerRequest::PrepareBrick { path, host, volume_id, force };
        servers.require(brick.server, &brick.host, request, step)?;
        prepared += 1;
        Ok(())
    });
    let result = result.and_then(|()| commit());
    if result.as_ref().is_err_and(|refusal| !outcome::is_unknown(refusal)) {
        for brick in bricks[..prepared].iter().rev() {
            let _ = servers
                .request(brick.server, PeerRequest::ForgetBrick { path: brick.path.clone(), volume_id });
        }
    }
    result
}
