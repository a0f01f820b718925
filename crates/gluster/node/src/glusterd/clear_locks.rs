//! `volume clear-locks`: makes the bricks that have a file drop its locks.

use std::path::{Component, Path};

use gluster_api::{Implementation, Refusal, VolumeState};
use gluster_engine::pool::Pool;
use gluster_format::brick::GFID;
use uuid::Uuid;

use super::brick_ops;
use super::peers::{PeerReply, PeerRequest};
use super::server::Glusterd;

/// Reads the gfid of `path` from the disk of the brick at `root`. Follows no symbolic link, because its target
/// could lie outside the brick.
fn gfid_on_disk(root: &Path, path: &str) -> Option<Uuid> {
    let mut at = root.to_owned();
    for component in Path::new(path).components() {
        match component {
            Component::RootDir | Component::CurDir => {}
            Component::Normal(name) if at == root || at.symlink_metadata().ok()?.is_dir() => at.push(name),
            _ => return None,
        }
    }
    let mut gfid = [0_u8; 16];
    // The final dot resolves a root that is a symbolic link.
    let len = rustix::fs::lgetxattr(if at == root { root.join(".") } else { at }, GFID, &mut gfid).ok()?;
    (len == gfid.len()).then_some(Uuid::from_bytes(gfid))
}

impl Glusterd {
    /// Clears the `locks` of `path` on all running bricks, and returns their summaries.
    pub(super) fn clear_locks(
        &self,
        pool: &Pool,
        name: &str,
        path: &str,
        locks: &str,
    ) -> Result<String, Refusal> {
        let volume = pool.volume(name)?;
        if volume.state != VolumeState::Started {
            return Refusal::new(format!("Volume {name} is not started"));
        }
        let (mut summaries, mut failures): (Vec<String>, Vec<String>) = Default::default();
        for brick in &volume.bricks {
            let [volume, brick_path, path, locks] = [name, &brick.path, path, locks].map(str::to_owned);
            match self
                .request(brick.server, PeerRequest::ClearLocks { volume, brick: brick_path, path, locks })
            {
                Ok(PeerReply::Cleared(summary)) => summaries.extend(summary),
                Ok(PeerReply::Refused(refusal)) => failures.push(refusal.0),
                _ => failures.push(format!("{brick}: its server is down, or runs an earlier release")),
            }
        }
        if summaries.is_empty() && failures.is_empty() {
            return Refusal::new("clear-locks getxattr command failed. Reason: No such file or directory");
        }
        let text = [&summaries[..], &failures[..]].concat().join("\n");
        if failures.is_empty() { Ok(text) } else { Refusal::new(text) }
    }

    /// Clears locks on this server's brick `root`. Returns no summary if the brick is down or lacks the file.
    pub(super) fn clear_local_locks(
        &self,
        name: &str,
        root: &str,
        path: &str,
        locks: &str,
    ) -> Result<Option<String>, Refusal> {
        let pool = self.pool();
        let brick = self.local_bricks(pool.volume(name)?).find(|brick| brick.path == root);
        let brick = brick.ok_or_else(|| Refusal(format!("{root} is not a brick of volume {name}")))?;
        let (Some(running), Some(gfid)) =
            (self.processes.brick(name, brick), gfid_on_disk(Path::new(root), path))
        else {
            return Ok(None);
        };
        if running.implementation != Implementation::Lockstep {
            return Refusal::new(format!(
                "{brick}: GlusterFS's glusterfsd serves it. Switch it with 'gluster adopt {brick}', which also drops its locks"
            ));
        }
        let cleared =
            brick_ops::clear_locks(&self.processes.brick_socket(name, brick), &brick.into(), gfid, locks);
        cleared.map(Some).map_err(|error| Refusal(format!("{brick}: {error}")))
    }
}
