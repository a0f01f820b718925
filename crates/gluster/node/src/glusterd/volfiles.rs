//! Resolves the volfile ids that clients request.
//!
//! Before `adopt`, and for a held volume, the stored files are served. A generated volfile could lack a
//! translator or an option that GlusterFS's running bricks and clients rely on.

use std::path::Path;

use gluster_api::{Brick, Volume};
use gluster_conf::findings::Component;
use gluster_engine::pool::Pool;
use gluster_engine::volgen::{self, Trust};

use super::server::Glusterd;
use super::store_files;

/// The name of the volume in the volfile id of a mount.
pub(super) fn mounted_volume(key: &str) -> &str {
    let key = key.trim_start_matches('/');
    key.strip_suffix(".tcp-fuse").unwrap_or(key)
}

impl Glusterd {
    /// The volfile of a client or a daemon. Only root on this server (`is_local`) gets the bricks'
    /// credentials.
    pub(super) fn client_volfile(&self, pool: &Pool, key: &str, is_local: bool) -> Option<String> {
        let key = key.trim_start_matches('/');
        if key == "gluster/quotad" {
            return store_files::text(&self.quota_daemon_volfile()).ok().filter(|_| is_local);
        }
        if let Some(name) = key.strip_prefix("shd/") {
            let is_healed = |volume: &&Volume| volume.is_redundant() || volume.has_foreign_layout();
            let volume = pool.volume(name).ok().filter(|volume| is_local && is_healed(volume))?;
            let path = self.settings.volume_directory(name).join(format!("{name}-shd.vol"));
            return self.stored_or(volume, &path, || volgen::self_heal(volume));
        }
        let name = mounted_volume(key);
        let volume = pool.volume(name).ok()?;
        let (trust, prefix) = if is_local { (Trust::Trusted, "trusted-") } else { (Trust::Untrusted, "") };
        let path = self.settings.volume_directory(name).join(format!("{prefix}{name}.tcp-fuse.vol"));
        self.stored_or(volume, &path, || volgen::client(volume, trust, pool.release()))
    }

    /// The volfile that `glusterd` serves to a brick process that runs GlusterFS's `glusterfsd`.
    pub(super) fn served_brick_volfile(&self, volume: &Volume, brick: &Brick) -> Option<String> {
        let path = self.settings.brick_volfile(&volume.name, brick);
        self.stored_or(volume, &path, || self.brick_volfile(volume, brick, self.pool().release()))
    }

    fn stored_or(&self, volume: &Volume, path: &Path, generate: impl FnOnce() -> String) -> Option<String> {
        let is_held = volume.is_held(Component::Clients);
        if !is_held && self.consensus().is_member() {
            return Some(generate());
        }
        store_files::text(path).ok().or_else(|| (!is_held).then(generate))
    }
}
