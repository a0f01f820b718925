//! Decides which settings come from a snapshot, and which from its volume as it is today.

use gluster_api::Volume;
use gluster_api::quota::{DEEM_STATFS, INODE_QUOTA, QUOTA};
use gluster_api::snapshot::{HARD_LIMIT, Limits, Snapshot};
use gluster_conf::options::{self, SHARD};

use crate::pool::Pool;
use crate::store;

/// The options that say how files, counts and heal records are stored on the bricks.
const OF_CONTENTS: [&str; 8] = [
    QUOTA,
    INODE_QUOTA,
    DEEM_STATFS,
    "cluster.dht-xattr-name",
    "cluster.extra-hash-regex",
    "cluster.rsync-hash-regex",
    "cluster.granular-entry-heal",
    "features.ctime",
];

/// The options whose values suit only a certain number of bricks.
const OF_SHAPE: [&str; 6] = [
    "cluster.quorum-type",
    "cluster.quorum-count",
    "cluster.read-subvolume",
    "cluster.read-subvolume-index",
    "cluster.subvols-per-directory",
    "disperse.quorum-count",
];

/// The beginnings of the keys that decide who gets in, as which user, and with what encryption.
const ACCESS_RULES: [&str; 14] = [
    "auth.",
    "ssl.",
    "client.ssl",
    "server.ssl",
    "client.bind-insecure",
    "server.allow-insecure",
    "server.dynamic-auth",
    "server.root-squash",
    "server.all-squash",
    "server.anonuid",
    "server.anongid",
    "server.manage-gids",
    "features.acl",
    "nfs.rpc-auth-",
];

/// The options of `base`, in their order, except that the keys for which `is_taken` holds are as in `other`.
fn merge(
    base: &[(String, String)],
    other: &[(String, String)],
    is_taken: impl Fn(&str) -> bool,
) -> Vec<(String, String)> {
    let is_added = |(key, _): &&(String, String)| is_taken(key) && base.iter().all(|(own, _)| own != key);
    let mut merged: Vec<(String, String)> = other.iter().filter(is_added).cloned().collect();
    for option in base {
        if is_taken(&option.0) {
            merged.extend(other.iter().find(|(key, _)| *key == option.0).cloned());
        } else {
            merged.push(option.clone());
        }
    }
    merged
}

/// Gives a volume that was made from a snapshot all settings of `today` that suit the snapshot's bricks.
pub fn carry_over(today: &Volume, restored: &mut Volume) {
    let is_reshaped = restored.geometry != today.geometry || restored.bricks.len() != today.bricks.len();
    let has_shards = options::is_on(&restored.options, SHARD);
    restored.options = merge(&today.options, &restored.options, |key| {
        OF_CONTENTS.contains(&key) || (has_shards && key == SHARD) || (is_reshaped && OF_SHAPE.contains(&key))
    });
    store::set_field(restored, HARD_LIMIT, Limits::of(&[], Some(today)).volume_hard);
}

impl Pool {
    /// The snapshot as it is served and cloned. A host that its volume no longer admits must not read it either.
    pub fn with_current_access(&self, snapshot: &Snapshot) -> Snapshot {
        let mut served = snapshot.clone();
        if let Ok(origin) = self.volume(&snapshot.origin) {
            let is_rule = |key: &str| ACCESS_RULES.iter().any(|start| key.starts_with(start));
            served.volume.options = merge(&snapshot.volume.options, &origin.options, is_rule);
        }
        served
    }
}
