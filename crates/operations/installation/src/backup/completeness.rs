//! Checks that a backup has the whole GlusterFS pool. `glusterd` runs from memory, so it does not notice that its files
//! have been removed or damaged, and it writes them a moment after each change.

use std::path::Path;

use anyhow::{Context, bail};
use control::ControlError;
use gluster_api::{PeerStatus, Request, Response, Volume};
use gluster_format::store::StoreFile;

use super::contents::{Entries, POOL};
use crate::glusterd;

/// The pool as the running `glusterd` knows it.
pub struct RunningPool {
    this_server: PeerStatus,
    peers: Vec<PeerStatus>,
    volumes: Vec<Volume>,
}

impl RunningPool {
    /// `None` if Lockstep's `glusterd` does not run, or has a working directory that is not saved.
    pub fn query() -> anyhow::Result<Option<Self>> {
        match glusterd::call(&Request::WorkingDirectory) {
            Ok(Response::Done { remark: Some(directory) })
                if Path::new(&directory) == Path::new("/").join(POOL) => {}
            Ok(_) => return Ok(None),
            Err(error) if matches!(error.downcast_ref(), Some(ControlError::NotRunning { .. })) => {
                return Ok(None);
            }
            Err(error) => return Err(error),
        }
        let Response::Peers(mut peers) = glusterd::call(&Request::Peers)? else {
            bail!("glusterd does not list its peers")
        };
        let this_server = peers.pop().context("glusterd does not list itself")?;
        peers.retain(|peer| peer.unjoined_state.is_none());
        Ok(Some(Self { this_server, peers, volumes: glusterd::volumes()? }))
    }

    /// Describes each part of the pool that `entries` lack.
    pub fn missing_from(&self, entries: &Entries) -> Vec<String> {
        let mut missing = Vec::new();
        let id = self.this_server.id.to_string();
        if !has_pair(entries, "glusterd.info", "UUID", &id) {
            missing.push(format!("the line UUID={id} in glusterd.info"));
        }
        for peer in &self.peers {
            let id = peer.id.to_string();
            if !has_pair(entries, "peers", "uuid", &id) {
                missing.push(format!("peers/{id}"));
            }
        }
        let incomplete = self.volumes.iter().filter(|volume| !has_volume(entries, volume));
        missing.extend(incomplete.map(|volume| format!("the current files of vols/{}", volume.name)));
        missing
    }
}

fn has_volume(entries: &Entries, volume: &Volume) -> bool {
    let info = format!("vols/{}/info", volume.name);
    let bricks = format!("vols/{}/bricks", volume.name);
    has_pair(entries, &info, "volume-id", &volume.id.to_string())
        && has_pair(entries, &info, "version", &volume.version.to_string())
        && volume.bricks.iter().all(|brick| {
            let file = format!("{bricks}/{}:{}", brick.host, gluster_conf::store::path_in_name(&brick.path));
            has_pair(entries, &file, "path", &brick.path)
        })
}

/// Whether the store file at `path` in the working directory, or one below it, has `key=value`.
fn has_pair(entries: &Entries, path: &str, key: &str, value: &str) -> bool {
    let top = Path::new(POOL).join(path);
    let below = entries.range(top.clone()..).take_while(|(path, _)| path.starts_with(&top));
    below
        .filter_map(|(_, entry)| StoreFile::parse(&conf::decode(entry.contents.as_ref()?)).ok())
        .any(|file| file.get(key) == Some(value))
}
