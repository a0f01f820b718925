//! Answers the requests with which a command's server reads the disks of this server's bricks.

use std::io;
use std::path::Path;

use gluster_api::{Refusal, Volume};
use uuid::Uuid;

use super::disk_probe;
use super::fragments::{Fragment, PAGE_MAX, dirty_page};
use super::inspection::{EXAMPLES_MAX, shown_path};
use super::names::{self, Position, RelativePath};
use crate::glusterd::local_server::LocalServer;
use crate::glusterd::peers::PeerReply;

/// Calls `read` with the root of this server's brick `path` of the volume `name`.
fn read_local(
    local: &LocalServer,
    name: &str,
    path: &str,
    read: impl FnOnce(&Path) -> io::Result<PeerReply>,
) -> PeerReply {
    let pool = local.pool();
    let is_own = |volume: &Volume| local.bricks(volume).any(|brick| brick.path == path);
    if !pool.volume(name).is_ok_and(is_own) {
        return PeerReply::Refused(Refusal(format!("{path} is not a brick of volume {name}")));
    }
    read(Path::new(path)).unwrap_or_else(|error| PeerReply::Refused(Refusal(format!("{path}: {error}"))))
}

pub fn local_dirty_inodes(local: &LocalServer, name: &str, path: &str, after: Uuid) -> PeerReply {
    read_local(local, name, path, |root| dirty_page(root, after).map(PeerReply::Inodes))
}

pub fn local_fragments(local: &LocalServer, name: &str, path: &str, gfids: &[Uuid]) -> PeerReply {
    read_local(local, name, path, |root| {
        Ok(PeerReply::Fragments {
            fragments: gfids.iter().take(PAGE_MAX).map(|gfid| Fragment::read(root, *gfid)).collect(),
            paths: gfids.iter().take(EXAMPLES_MAX).map(|gfid| shown_path(root, gfid.as_bytes())).collect(),
        })
    })
}

pub fn probe_local_disk(local: &LocalServer, name: &str, path: &str) -> PeerReply {
    read_local(local, name, path, |root| disk_probe::probe(root).map(|()| PeerReply::Done))
}

pub fn local_names(local: &LocalServer, name: &str, path: &str, from: Position) -> PeerReply {
    read_local(local, name, path, |root| Ok(PeerReply::Names(names::list(root, from))))
}

pub fn local_findings(
    local: &LocalServer,
    name: &str,
    path: &str,
    names: &[RelativePath],
    accused: &str,
) -> PeerReply {
    read_local(local, name, path, |root| Ok(PeerReply::Findings(names::examine(root, names, accused))))
}
