//! Parses the volfile that `glusterd` writes for a brick.

mod features;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use gluster_api::Refusal;
use gluster_brick::{BrickConfig, Modes, Policy, QuotaPolicy, Reserve, TrashPolicy};
use gluster_conf::options::{self, ValueType, boolean, seconds, size_bytes};
use gluster_format::Malformed;
use gluster_format::rpc::Caller;
use gluster_format::volfile::{self, Volume};
use gluster_rpc::TlsConfig;
use parking_lot::RwLock;
use support::{Risk, Support, Unsupported};
use uuid::Uuid;

use super::groups::GroupCache;
use super::{Access, Squash};

const SERVER: &str = "protocol/server";
const POSIX: &str = "storage/posix";
const LOCKS: &str = "features/locks";
const MARKER: &str = "features/marker";
const QUOTA: &str = "features/quota";
const THIN_ARBITER: &str = "features/thin-arbiter";
const TRASH: &str = "features/trash";
const UPCALL: &str = "features/upcall";

/// A brick as clients see it when they connect: the name that they ask for, its volume id, and the current
/// rules on which clients may use it.
#[derive(Debug)]
pub struct Export {
    /// The `remote-subvolume` that clients ask for, which is the brick's path.
    pub name: String,
    /// Nil for a brick that serves any volume: a thin arbiter, or one whose volfile has no `volume-id`.
    pub volume_id: Uuid,
    access_policy: RwLock<Arc<AccessPolicy>>,
}

/// Which clients may use a brick, and how their credentials are mapped.
#[derive(Debug, Default)]
pub struct AccessPolicy {
    pub access: Access,
    pub squash: Squash,
    /// With `server.ssl`, the TLS options for new connections.
    pub tls: Option<Arc<TlsConfig>>,
    /// With `manage-gids`, the source of callers' supplementary groups.
    groups: Option<GroupCache>,
    /// `statedump-path`, which is an option of the same translator.
    pub statedump_directory: Option<PathBuf>,
}

impl AccessPolicy {
    /// Whether requests can run with other credentials than the client sends.
    pub const fn maps_callers(&self) -> bool {
        self.squash.is_on() || self.groups.is_some()
    }

    /// Applies squashing and `manage-gids`. Returns `None` if the caller's own credentials apply.
    pub fn map<'a>(&self, caller: &Caller<'a>, is_trusted: bool) -> Option<Caller<'a>> {
        let squashed = self.squash.apply(caller, is_trusted);
        let Some(groups) = &self.groups else { return squashed };
        let caller = squashed.unwrap_or_else(|| caller.clone());
        Some(Caller { groups: groups.of(caller.uid, caller.gid), ..caller })
    }
}

/// Why a volfile cannot be used to serve a brick.
#[derive(Debug, thiserror::Error)]
pub enum VolfileError {
    /// The volfile has a syntax error.
    #[error("{0}")]
    Malformed(Malformed),
    /// A required translator or option, described here, is absent.
    #[error("the brick's volfile lacks {0}")]
    Missing(&'static str),
    /// The volfile enables a feature that Lockstep lacks and cannot safely ignore.
    #[error("{0}")]
    Unsupported(Unsupported),
    /// A boolean option in the volfile has an invalid value.
    #[error("{0}")]
    Invalid(Refusal),
    /// An option has an invalid value. Holds the translator, the option and the value.
    #[error("option {1} of {0} has the invalid value '{2}'")]
    Value(&'static str, &'static str, String),
}

impl Export {
    /// A snapshot of the current access settings.
    pub fn access_policy(&self) -> Arc<AccessPolicy> {
        Arc::clone(&self.access_policy.read())
    }

    /// Replaces the access settings after a volfile reload.
    pub fn set_access_policy(&self, terms: Arc<AccessPolicy>) {
        *self.access_policy.write() = terms;
    }

    /// Parses a brick's volfile into its export, identity and options. `host` is this server's name.
    ///
    /// # Errors
    /// If the volfile is malformed, incomplete, or unsafe to serve.
    pub fn from_volfile(text: &str, host: &str) -> Result<(Self, BrickConfig, Policy), VolfileError> {
        let volumes = volfile::parse(text).map_err(VolfileError::Malformed)?;
        let find = |kind: &str| volumes.iter().find(|volume| volume.kind == kind);
        let posix = find(POSIX).ok_or(VolfileError::Missing("a volume of type storage/posix"))?;
        let server = find(SERVER).ok_or(VolfileError::Missing("a volume of type protocol/server"))?;
        let directory = posix.get("directory").ok_or(VolfileError::Missing("`option directory`"))?;
        // Without an id, only a directory that belongs to no volume can be served.
        let id = match posix.get("volume-id").filter(|_| find(THIN_ARBITER).is_none()) {
            None => Some(Uuid::nil()),
            Some(id) => Uuid::try_parse(id).ok().filter(|id| !id.is_nil()),
        };
        let volume_id = id.ok_or(VolfileError::Missing("`option volume-id` with a UUID"))?;
        let child =
            server.subvolumes.first().ok_or(VolfileError::Missing("a subvolume of protocol/server"))?;
        let name = server.get("auth-path").unwrap_or(child);
        check_support(&volumes, name)?;
        let terms = AccessPolicy {
            access: access(server, name),
            squash: squash(server),
            tls: TlsConfig::if_enabled(&server.options).map(Arc::new),
            groups: groups(server),
            statedump_directory: server.get("statedump-path").map(PathBuf::from),
        };
        let served = Self { name: name.to_owned(), volume_id, access_policy: RwLock::new(Arc::new(terms)) };
        let options = BrickConfig {
            directory: PathBuf::from(directory),
            volume_id,
            volume: posix.name.strip_suffix("-posix").unwrap_or(&posix.name).to_owned(),
            host: host.to_owned(),
            server: None,
        };
        Ok((served, options, policy(&volumes)?))
    }
}

/// Rejects a volfile that is unsafe to serve, and logs the other unsupported settings.
fn check_support(volumes: &[Volume], brick: &str) -> Result<(), VolfileError> {
    const OF_CLIENTS: Support =
        Support::Unsupported(Risk::Unsafe, "a brick cannot run a client's translator");
    let mut found: Vec<Unsupported> = Vec::new();
    for volume in volumes {
        if volume.kind.starts_with("cluster/") || volume.kind == "protocol/client" {
            found.extend(OF_CLIENTS.check(&volume.kind));
        }
        found.extend(options::unsupported_in(volume));
        let switches = options::all().filter(|option| {
            option.translator == volume.kind
                && option.support == Support::Implemented
                && matches!(option.value_type, ValueType::Boolean)
        });
        for option in switches {
            volume
                .get(option.name)
                .map_or(Ok(()), |value| option.check(value))
                .map_err(VolfileError::Invalid)?;
        }
    }
    if let Some(setting) = found.iter().find(|setting| setting.risk == Risk::Unsafe) {
        return Err(VolfileError::Unsupported(setting.clone()));
    }
    // The journal takes the place of the changelog.
    let has_journal = volumes.iter().any(|volume| volume.flag("xtime") == Some(true));
    for setting in found.iter().filter(|it| !has_journal || !it.setting.starts_with("changelog.changelog=")) {
        tracing::warn!("brick {brick} ignores a setting: {setting}");
    }
    Ok(())
}

/// Collects the options of the translators in a brick's volfile into a [`Policy`], the settings that govern
/// the brick's behaviour. Missing values get defaults, and so do invalid ones unless a default is unsafe.
fn policy(volumes: &[Volume]) -> Result<Policy, VolfileError> {
    let defaults = Policy::default();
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
        mask: mode(kept).unwrap_or(defaults.file_modes.mask),
        forced: mode(forced).unwrap_or(defaults.file_modes.forced),
    };
    let health_interval = time(POSIX, "health-check-interval", Duration::from_secs(30));
    let contention_pause = time(LOCKS, "notify-contention-delay", Duration::from_secs(5));
    let cached_for = time(UPCALL, "cache-invalidation-timeout", Duration::from_secs(60));
    Ok(Policy {
        is_arbiter: volumes.iter().any(|volume| volume.kind == "features/arbiter"),
        is_thin_arbiter: volumes.iter().any(|volume| volume.kind == THIN_ARBITER),
        is_release_11: volumes.iter().any(|volume| volume.kind == "features/simple-quota"),
        is_read_only: is_on("features/read-only", "read-only").unwrap_or(defaults.is_read_only),
        is_worm: is_on("features/worm", "worm").unwrap_or(defaults.is_worm),
        reserve: get(POSIX, "reserve").and_then(reserve).unwrap_or(defaults.reserve),
        shared_brick_count: number("shared-brick-count").unwrap_or(defaults.shared_brick_count),
        owner: (id("brick-uid"), id("brick-gid")),
        file_modes: modes("create-mask", "force-create-mode"),
        directory_modes: modes("create-directory-mask", "force-directory-mode"),
        max_hardlinks: number("max-hardlinks").unwrap_or(defaults.max_hardlinks),
        health_interval: Some(health_interval).filter(|interval| !interval.is_zero()),
        health_timeout: time(POSIX, "health-check-timeout", defaults.health_timeout),
        contention_interval: is_on(LOCKS, "notify-contention").unwrap_or(true).then_some(contention_pause),
        invalidation_timeout: is_on(UPCALL, "cache-invalidation").unwrap_or(false).then_some(cached_for),
        stores_times: is_on(POSIX, "ctime").unwrap_or(defaults.stores_times),
        stores_selinux_labels: volumes.iter().any(|volume| volume.kind == "features/selinux")
            && is_on("features/selinux", "selinux").unwrap_or(true),
        counts_parents: is_on(POSIX, "update-link-count-parent").unwrap_or(defaults.counts_parents),
        quota: quota(volumes)?,
        trash: trash(volumes)?,
        retention: features::retention(volumes)?,
        mandatory_locking: features::mandatory_locking(volumes)?,
        bitrot: features::bitrot(volumes)?,
        keeps_journal: is_on("features/marker", "xtime").unwrap_or(false),
        debugging: features::debugging(volumes)?,
        names_server_by_uuid: is_on(POSIX, "node-uuid-pathinfo").unwrap_or(defaults.names_server_by_uuid),
        statistics_interval: Some(time("debug/io-stats", "ios-dump-interval", Duration::ZERO))
            .filter(|interval| !interval.is_zero()),
    })
}

/// Reads an option of the translator of this kind. Fails if `parse` does not accept its value.
fn parsed<T>(
    volumes: &[Volume],
    kind: &'static str,
    key: &'static str,
    parse: impl FnOnce(&str) -> Option<T>,
) -> Result<Option<T>, VolfileError> {
    let value = volumes.iter().find(|volume| volume.kind == kind).and_then(|volume| volume.get(key));
    value
        .map(|value| parse(value).ok_or_else(|| VolfileError::Value(kind, key, value.to_owned())))
        .transpose()
}

fn percent(value: &str) -> Option<f64> {
    value.strip_suffix('%').unwrap_or(value).parse().ok().filter(|share| (0.0..=100.0).contains(share))
}

/// Reads the quota options. An invalid one is an error, because a default could suspend the limits unnoticed.
fn quota(volumes: &[Volume]) -> Result<QuotaPolicy, VolfileError> {
    let defaults = QuotaPolicy::default();
    let time = |key: &'static str| {
        parsed(volumes, QUOTA, key, |value| u64::try_from(seconds(value)?).ok().map(Duration::from_secs))
    };
    Ok(QuotaPolicy {
        is_accounted: parsed(volumes, MARKER, "quota", boolean)?.unwrap_or(defaults.is_accounted),
        is_enforced: parsed(volumes, QUOTA, "server-quota", boolean)?.unwrap_or(defaults.is_enforced),
        version: parsed(volumes, MARKER, "quota-version", |value| value.parse().ok())?
            .unwrap_or(defaults.version),
        volume: parsed(volumes, QUOTA, "volume-uuid", |name| Some(name.to_owned()))?.unwrap_or_default(),
        default_soft_percent: parsed(volumes, QUOTA, "default-soft-limit", percent)?
            .map_or(defaults.default_soft_percent, |share| share as i64),
        soft_timeout: time("soft-timeout")?.unwrap_or(defaults.soft_timeout),
        hard_timeout: time("hard-timeout")?.unwrap_or(defaults.hard_timeout),
        alert_interval: time("alert-time")?.unwrap_or(defaults.alert_interval),
        deems_statfs: parsed(volumes, QUOTA, "deem-statfs", boolean)?.unwrap_or(defaults.deems_statfs),
    })
}

fn trash(volumes: &[Volume]) -> Result<Option<TrashPolicy>, VolfileError> {
    if parsed(volumes, TRASH, "trash", boolean)? != Some(true) {
        return Ok(None);
    }
    let defaults = TrashPolicy::default();
    let name = |value: &str| TrashPolicy::accepts_directory(value).then(|| value.to_owned());
    let bytes = |value: &str| u64::try_from(size_bytes(value)?).ok();
    let paths =
        |value: &str| Some(value.split(',').filter(|path| !path.is_empty()).map(str::to_owned).collect());
    Ok(Some(TrashPolicy {
        directory: parsed(volumes, TRASH, "trash-dir", name)?.unwrap_or(defaults.directory),
        file_bytes_max: match parsed(volumes, TRASH, "trash-max-filesize", bytes)? {
            // `GF_DEFAULT_MAX_FILE_SIZE`
            Some(0) => 200 << 20,
            bytes => bytes.unwrap_or(defaults.file_bytes_max),
        },
        excluded: parsed(volumes, TRASH, "trash-eliminate-path", paths)?.unwrap_or_default(),
        keeps_internal: parsed(volumes, TRASH, "trash-internal-op", boolean)?
            .unwrap_or(defaults.keeps_internal),
    }))
}

/// Parses `storage.reserve`: a percentage or a size. A plain number below 100 is a percentage.
fn reserve(value: &str) -> Option<Reserve> {
    if let Some(share) = value.strip_suffix('%') {
        return share.parse().ok().map(Reserve::Percent);
    }
    match (value.parse::<f64>(), size_bytes(value)) {
        (Ok(share), _) if share < 100.0 => Some(Reserve::Percent(share)),
        (_, bytes) => bytes.and_then(|bytes| u64::try_from(bytes).ok()).map(Reserve::Bytes),
    }
}

fn groups(server: &Volume) -> Option<GroupCache> {
    let timeout_s: u64 = server.get("gid-timeout").and_then(|seconds| seconds.parse().ok()).unwrap_or(300);
    (server.flag("manage-gids") == Some(true)).then(|| GroupCache::new(Duration::from_secs(timeout_s)))
}

fn squash(server: &Volume) -> Squash {
    /// The uid and gid of `nfsnobody`.
    const ANONYMOUS_ID: u32 = 65_534;
    let is_on = |key: &str| server.get(key).and_then(boolean) == Some(true);
    let id = |key: &str| server.get(key).and_then(|id| id.parse().ok()).unwrap_or(ANONYMOUS_ID);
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
        certificate_names: server.get(&format!("auth.login.{brick}.ssl-allow")).map(|names| {
            names.split([' ', ',']).filter(|name| !name.is_empty()).map(str::to_owned).collect()
        }),
        needs_privileged_port: server.get("rpc-auth-allow-insecure").and_then(boolean) == Some(false),
        needs_login: server.flag("strict-auth-accept") == Some(true),
    }
}
