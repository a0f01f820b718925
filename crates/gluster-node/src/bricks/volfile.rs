//! What a brick's volfile says: the graph that `glusterd` writes for `glusterfsd`.

use std::path::PathBuf;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use gluster_brick::{Modes, Options, Policy, Reserve};
use gluster_engine::options::{boolean, seconds, size_bytes};
use gluster_format::Malformed;
use gluster_format::volfile::{self, Volume};
use uuid::Uuid;

use super::{Access, Squash};

const SERVER: &str = "protocol/server";
const POSIX: &str = "storage/posix";
const LOCKS: &str = "features/locks";
const UPCALL: &str = "features/upcall";

/// What some volumes have on, and bricks of ours do not do: files are served all the same.
const IDLE: [(&str, &str, &str); 9] = [
    ("features/trash", "trash", "keeping what is removed (`features.trash`)"),
    ("features/quota", "server-quota", "limiting how large directories get (`features.quota`)"),
    ("features/changelog", "changelog", "recording changes for georeplication (`changelog.changelog`)"),
    ("features/marker", "xtime", "marking changes for georeplication (`geo-replication.indexing`)"),
    ("features/worm", "worm-file-level", "retaining single files (`features.worm-file-level`)"),
    ("features/leases", "leases", "leases (`features.leases`)"),
    ("features/locks", "enforce-mandatory-lock", "mandatory locks (`features.enforce-mandatory-lock`)"),
    ("features/bitrot-stub", "bitrot", "looking for bits that rot (`features.bitrot`)"),
    (SERVER, "manage-gids", "looking up the groups of users (`server.manage-gids`)"),
];

/// A brick as clients know it.
#[derive(Debug)]
pub struct Served {
    /// `remote-subvolume` of its clients: its path.
    pub name: String,
    /// The volume that it belongs to.
    pub volume_id: Uuid,
    terms: RwLock<Arc<Terms>>,
}

/// Who may use it, and as whom.
#[derive(Debug, Default)]
pub struct Terms {
    /// Who may.
    pub access: Access,
    /// Who counts as somebody else.
    pub squash: Squash,
}

/// Why a volfile describes no brick.
#[derive(Debug)]
pub enum VolfileError {
    /// It is no volfile.
    Malformed(Malformed),
    /// Something is not in it.
    Missing(&'static str),
    /// It asks for something without which clients would be served wrongly, and which is not here.
    Unserved(&'static str),
}

impl std::error::Error for VolfileError {}

impl std::fmt::Display for VolfileError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Malformed(error) => error.fmt(f),
            Self::Unserved(what) => {
                write!(f, "{what} is not there in this program: the brick is not served without it")
            }
            Self::Missing(what) => write!(f, "the volfile of a brick has {what}, this one has not"),
        }
    }
}

impl Served {
    /// What is so now.
    pub fn terms(&self) -> Arc<Terms> {
        Arc::clone(&self.terms.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// From here on this is so.
    pub fn set_terms(&self, terms: Arc<Terms>) {
        *self.terms.write().unwrap_or_else(PoisonError::into_inner) = terms;
    }

    /// The brick of a volfile, and how its folder is to be used. `host` is this server's name.
    ///
    /// # Errors
    /// If the volfile describes no brick.
    pub fn of(text: &str, host: &str) -> Result<(Self, Options, Policy), VolfileError> {
        let volumes = volfile::parse(text).map_err(VolfileError::Malformed)?;
        let find = |kind: &str| volumes.iter().find(|volume| volume.kind == kind);
        let posix = find(POSIX).ok_or(VolfileError::Missing("a volume of type storage/posix"))?;
        let server = find(SERVER).ok_or(VolfileError::Missing("a volume of type protocol/server"))?;
        let directory = posix.get("directory").ok_or(VolfileError::Missing("`option directory`"))?;
        let id = posix.get("volume-id").and_then(|id| Uuid::try_parse(id).ok());
        let volume_id = id.ok_or(VolfileError::Missing("`option volume-id` with an identifier"))?;
        let name = server.subvolumes.first().ok_or(VolfileError::Missing("subvolumes below the server"))?;
        let is_on = |volume: &Volume, key: &str| volume.get(key).and_then(boolean) == Some(true);
        if is_on(server, "transport.socket.ssl-enabled") {
            return Err(VolfileError::Unserved("encryption of what clients and bricks say (`server.ssl`)"));
        }
        if find("features/cdc").is_some() {
            return Err(VolfileError::Unserved("compression of what clients send (`network.compression`)"));
        }
        for (kind, key, what) in IDLE {
            if find(kind).is_some_and(|volume| is_on(volume, key)) {
                tracing::warn!("brick {name}: {what} is on, and this program does not do it");
            }
        }
        let terms = Terms { access: access(server, name), squash: squash(server) };
        let served = Self { name: name.clone(), volume_id, terms: RwLock::new(Arc::new(terms)) };
        let options = Options {
            directory: PathBuf::from(directory),
            volume_id,
            volume: posix.name.strip_suffix("-posix").unwrap_or(&posix.name).to_owned(),
            host: host.to_owned(),
            server: None,
        };
        Ok((served, options, policy(&volumes)))
    }
}

/// What the options of the translators come to.
fn policy(volumes: &[Volume]) -> Policy {
    let own = Policy::default();
    let get = |kind: &str, key: &str| volumes.iter().find(|volume| volume.kind == kind)?.get(key);
    let is_on = |kind: &str, key: &str| get(kind, key).and_then(boolean);
    let number = |key: &str| get(POSIX, key).and_then(|value| value.parse().ok());
    let time = |kind: &str, key: &str, default: Duration| {
        let value = get(kind, key).and_then(seconds).and_then(|s| u64::try_from(s).ok());
        value.map_or(default, Duration::from_secs)
    };
    let id = |key: &str| get(POSIX, key).and_then(|value| value.parse::<u32>().ok());
    let mode = |key: &str| get(POSIX, key).and_then(|value| u32::from_str_radix(value, 8).ok());
    let modes = |kept: &str, forced: &str| Modes {
        kept: mode(kept).unwrap_or(own.file_modes.kept),
        forced: mode(forced).unwrap_or(own.file_modes.forced),
    };
    let health_interval = time(POSIX, "health-check-interval", Duration::from_secs(30));
    let contention_pause = time(LOCKS, "notify-contention-delay", Duration::from_secs(5));
    let cached_for = time(UPCALL, "cache-invalidation-timeout", Duration::from_secs(60));
    Policy {
        is_arbiter: volumes.iter().any(|volume| volume.kind == "features/arbiter"),
        is_read_only: is_on("features/read-only", "read-only").unwrap_or(own.is_read_only),
        is_write_once: is_on("features/worm", "worm").unwrap_or(own.is_write_once),
        reserve: get(POSIX, "reserve").and_then(reserve).unwrap_or(own.reserve),
        shared_by: number("shared-brick-count").unwrap_or(own.shared_by),
        owner: (id("brick-uid"), id("brick-gid")),
        file_modes: modes("create-mask", "force-create-mode"),
        directory_modes: modes("create-directory-mask", "force-directory-mode"),
        names_max: number("max-hardlinks").unwrap_or(own.names_max),
        health_interval: Some(health_interval).filter(|interval| !interval.is_zero()),
        health_timeout: time(POSIX, "health-check-timeout", own.health_timeout),
        contention_pause: is_on(LOCKS, "notify-contention").unwrap_or(true).then_some(contention_pause),
        cached_for: is_on(UPCALL, "cache-invalidation").unwrap_or(false).then_some(cached_for),
        keeps_times: is_on(POSIX, "ctime").unwrap_or(own.keeps_times),
        keeps_labels: volumes.iter().any(|volume| volume.kind == "features/selinux")
            && is_on("features/selinux", "selinux").unwrap_or(true),
    }
}

/// A share of the disk, or bytes: a number below 100 is a share.
fn reserve(value: &str) -> Option<Reserve> {
    if let Some(share) = value.strip_suffix('%') {
        return share.parse().ok().map(Reserve::Percent);
    }
    match (value.parse::<f64>(), size_bytes(value)) {
        (Ok(share), _) if share < 100.0 => Some(Reserve::Percent(share)),
        (_, bytes) => bytes.and_then(|bytes| u64::try_from(bytes).ok()).map(Reserve::Bytes),
    }
}

fn squash(server: &Volume) -> Squash {
    /// `nfsnobody`.
    const NOBODY: u32 = 65_534;
    let is_on = |key: &str| server.get(key).and_then(boolean) == Some(true);
    let id = |key: &str| server.get(key).and_then(|id| id.parse().ok()).unwrap_or(NOBODY);
    Squash { root: is_on("root-squash"), all: is_on("all-squash"), user: (id("anonuid"), id("anongid")) }
}

fn access(server: &Volume, brick: &str) -> Access {
    let list = |key: String| -> Vec<String> {
        let value = server.get(&key).unwrap_or_default();
        value.split(',').map(str::trim).filter(|word| !word.is_empty()).map(str::to_owned).collect()
    };
    let login = |user: String| {
        let password = server.get(&format!("auth.login.{user}.password"))?.to_owned();
        Some((user, password))
    };
    Access {
        allow: list(format!("auth.addr.{brick}.allow")),
        reject: list(format!("auth.addr.{brick}.reject")),
        logins: list(format!("auth.login.{brick}.allow")).into_iter().filter_map(login).collect(),
        needs_privileged_port: server.get("rpc-auth-allow-insecure").and_then(boolean) == Some(false),
    }
}
