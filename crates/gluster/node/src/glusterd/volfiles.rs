//! Resolves the volfile ids that clients request.
//!
//! Before `adopt`, and for a held volume, the stored files are served. A generated volfile could lack a
//! translator or an option that GlusterFS's running bricks and clients rely on.

use std::path::Path;
use std::sync::Arc;

use gluster_api::{Brick, Volume};
use gluster_conf::findings::Component;
use gluster_conf::options::Release;
use gluster_engine::pool::Pool;
use gluster_engine::store;
use gluster_engine::volgen::{self, BrickContext, Trust};
use gluster_format::volfile;
use gluster_rpc::TlsConfig;

use super::consensus::Consensus;
use super::local_server::LocalServer;
use super::snapshots::wants_snapshot_daemon;
use super::{disks, settings, store_files, takeover};

/// The name of the volume in the volfile id of a mount.
pub(super) fn mounted_volume(key: &str) -> &str {
    let key = key.trim_start_matches('/');
    key.strip_suffix(".tcp-fuse").unwrap_or(key)
}

pub fn brick_of_volfile<'a>(pool: &'a Pool, id: &str) -> Option<(&'a Volume, &'a Brick)> {
    let all = pool.volumes.iter().flat_map(|volume| volume.bricks.iter().map(move |brick| (volume, brick)));
    all.into_iter().find(|(volume, brick)| settings::brick_volfile_id(&volume.name, brick) == id)
}

/// Chooses between stored and generated volfiles.
pub struct Volfiles {
    local: Arc<LocalServer>,
    consensus: Arc<Consensus>,
}

impl Volfiles {
    pub fn new(local: Arc<LocalServer>, consensus: Arc<Consensus>) -> Self {
        Self { local, consensus }
    }

    /// The volfile of a client or a daemon. Only root on this server (`is_local`) gets the bricks'
    /// credentials.
    pub fn client_volfile(&self, pool: &Pool, key: &str, is_local: bool) -> Option<String> {
        let key = key.trim_start_matches('/');
        if key == "gluster/quotad" {
            return if is_local {
                store_files::text(&self.local.settings.quota_daemon_volfile()).ok()
            } else {
                None
            };
        }
        if let Some(name) = key.strip_prefix("shd/") {
            let is_healed = |volume: &&Volume| volume.is_redundant() || volume.has_foreign_layout();
            let volume = pool.volume(name).ok().filter(|volume| is_local && is_healed(volume))?;
            let path = self.local.settings.volume_directory(name).join(format!("{name}-shd.vol"));
            return self.stored_or(volume, &path, || volgen::self_heal(volume));
        }
        if let Some(name) = key.strip_prefix("snapd/")
            && is_local
        {
            let volume = pool.volume(name).ok().filter(|volume| wants_snapshot_daemon(volume));
            let bind = self.local.settings.bind.map(|address| address.to_string());
            if let Some(volume) = volume {
                let path = self.local.settings.volume_directory(name).join(format!("{name}-snapd.vol"));
                return self.stored_or(volume, &path, || volgen::snapshot_daemon(volume, bind.as_deref()));
            }
        }
        if let Some((name, volume)) = key.strip_prefix("snaps/").and_then(|rest| rest.split_once('/')) {
            let snapshot = pool.snapshot(name).ok()?;
            // GlusterFS's snapshot daemon names the snapshot's volume twice.
            let volume =
                volume.split_once('/').filter(|(one, other)| one == other).map_or(volume, |(one, _)| one);
            let names = [&snapshot.origin, store::former_name(snapshot), &snapshot.volume.name];
            let is_meant = names.contains(&mounted_volume(volume));
            let trust = if is_local { Trust::Trusted } else { Trust::Untrusted };
            // Until the adoption, the snapshot's bricks have the rules of its time.
            let served = if self.consensus.is_member() {
                pool.with_current_access(snapshot)
            } else {
                snapshot.clone()
            };
            return is_meant.then(|| volgen::snapshot_client(&served, trust, pool.release()));
        }
        let name = mounted_volume(key);
        let volume = pool.volume(name).ok()?;
        let (trust, prefix) = if is_local { (Trust::Trusted, "trusted-") } else { (Trust::Untrusted, "") };
        let path = self.local.settings.volume_directory(name).join(format!("{prefix}{name}.tcp-fuse.vol"));
        self.stored_or(volume, &path, || volgen::client(volume, trust, pool.release()))
    }

    /// The volfile that `glusterd` serves to a brick process that runs GlusterFS's `glusterfsd`.
    pub fn served_brick_volfile(&self, volume: &Volume, brick: &Brick) -> Option<String> {
        let path = self.local.settings.brick_volfile(&volume.name, brick);
        self.stored_or(volume, &path, || self.brick_volfile(volume, brick, self.local.pool().release()))
    }

    fn stored_or(&self, volume: &Volume, path: &Path, generate: impl FnOnce() -> String) -> Option<String> {
        let is_held = volume.is_held(Component::Clients);
        if !is_held && self.consensus.is_member() {
            return Some(generate());
        }
        // A mount that has outlasted a restore would switch to the former bricks, and write beside the current files.
        if takeover::outlived_volume(vec![volume.clone()], self.local.id).is_some() {
            return None;
        }
        store_files::text(path).ok().or_else(|| (!is_held).then(generate))
    }

    /// Generates a brick's volfile with this server's local details.
    pub fn brick_volfile(&self, volume: &Volume, brick: &Brick, release: Release) -> String {
        let own = disks::file_system_id(Path::new(&brick.path));
        let shares = |other: &&Brick| disks::file_system_id(Path::new(&other.path)) == own;
        let shared_bricks =
            if brick.server == self.local.id { self.local.bricks(volume).filter(shares).count() } else { 0 };
        let bind = self.local.settings.bind.map(|address| address.to_string());
        let directory = self.local.settings.directory.to_string_lossy();
        let stored = store_files::text(&self.local.settings.brick_volfile(&volume.name, brick));
        // GlusterFS 11 has the translator at any op-version, and its running brick must keep its graph.
        let has_simple_quota =
            release == Release::V11 || stored.is_ok_and(|text| text.contains("type features/simple-quota"));
        volgen::brick(
            volume,
            brick,
            &BrickContext {
                directory: &directory,
                shared_bricks,
                bind_address: bind.as_deref(),
                has_simple_quota,
            },
        )
    }

    /// Checks that Lockstep's brick could use the TLS files, if the volume has `server.ssl`. OpenSSL accepts more
    /// kinds of key.
    pub fn check_tls_files(&self, volume: &Volume, brick: &Brick) -> Result<(), tls::Error> {
        let text = self.served_brick_volfile(volume, brick).unwrap_or_default();
        let translators = volfile::parse(&text).unwrap_or_default();
        let mut configs =
            translators.iter().filter_map(|translator| TlsConfig::if_enabled(&translator.options));
        configs.try_for_each(|config| config.context().map(drop))
    }
}
