//! Converts the pool to and from the store files of GlusterFS's `glusterd` (`glusterd-store.c`). GlusterFS
//! can read every file written here.

mod geo;
pub mod quota;
mod snapshot;

use gluster_api::quota::QuotaRecord;
use gluster_api::rebalance::{RebalanceMode, Task};
use gluster_api::snapshot::LogicalVolume;
use gluster_api::{Brick, BrickSpec, Geometry, Refusal, Volume, VolumeState, volume_type};
use gluster_conf::findings::Finding;
use gluster_conf::options::{self, OP_VERSION_10, Release};
use gluster_conf::store::{FileKind, path_in_name};
use gluster_format::store::StoreFile;
use uuid::Uuid;

use crate::pool::{Peer, Pool};
pub use geo::{read_session_files, read_sessions, session_files, set_sessions};
pub use snapshot::{
    former_name, read_snapshot, served_volume, set_field, snapshot, snapshot_volume, writable_copy,
};

/// The op-version that introduced dispersed volumes.
const DISPERSE_OP_VERSION: u32 = 30_600;

const THIN_ARBITER_COUNT: &str = "thin_arbiter_count";
const THIN_ARBITER_BRICK: &str = "ta-brick-0";

/// Generates `glusterd.info`, which holds this server's UUID.
pub fn identity(id: Uuid) -> StoreFile {
    let mut file = StoreFile::default();
    file.push("UUID", id);
    file.push("operating-version", OP_VERSION_10);
    file
}

/// Generates `peers/UUID` for another server.
pub fn peer(peer: &Peer) -> StoreFile {
    let mut file = StoreFile::default();
    file.push("uuid", peer.id);
    file.push("state", gluster_api::PEER_IN_CLUSTER);
    for (number, name) in (1..).zip(&peer.names) {
        file.push(format!("hostname{number}"), name);
    }
    file
}

/// Parses `peers/UUID` into the server and its state.
///
/// # Errors
/// If the UUID or the state is missing.
pub fn read_peer(file: &StoreFile) -> Result<(Peer, u32), Refusal> {
    let id = file.get("uuid").and_then(|id| Uuid::try_parse(id).ok());
    let id = id.ok_or_else(|| Refusal("`uuid=` is missing or is not a UUID".into()))?;
    let state: Option<u32> = file.get("state").and_then(|state| state.parse().ok());
    let state = state.ok_or_else(|| Refusal("`state=` is missing or is not a number".into()))?;
    let names = file.0.iter().filter(|(key, _)| key.starts_with("hostname")).map(|(_, name)| name.clone());
    Ok((Peer { id, names: names.collect() }, state))
}

/// The key in glusterd's `options` file whose value counts the changes to that file.
const OPTIONS_VERSION: &str = "global-option-version";

/// Generates `options`, which holds the pool-wide options.
pub fn options(pool: &Pool) -> StoreFile {
    let mut file = StoreFile::default();
    file.push(OPTIONS_VERSION, pool.options_version);
    for (key, value) in &pool.options {
        file.push(key, value);
    }
    file
}

/// Parses glusterd's `options` file into the pool-wide options and their `global-option-version`.
pub fn read_options(file: &StoreFile) -> (Vec<(String, String)>, u32) {
    let version = file.get(OPTIONS_VERSION).and_then(|version| version.parse().ok()).unwrap_or_default();
    (file.0.iter().filter(|(key, _)| key != OPTIONS_VERSION).cloned().collect(), version)
}

/// Generates `vols/VOLUME/info`.
pub fn volume(volume: &Volume, release: Release) -> StoreFile {
    let mut file = standard_fields(volume, op_versions(volume));
    if !volume.preserved.is_empty() {
        restore_fields(&mut file, volume);
    }
    if let Some(record) = &volume.quota {
        replace_or_append(&mut file, "quota-version", &record.xattr_version.to_string());
    }
    let mut file = with_options_and_bricks(file, volume, release);
    if let Some(BrickSpec { host, path }) = &volume.thin_arbiter {
        let at = file.0.iter().position(|(key, _)| key == "disperse_count").unwrap_or_default();
        file.0.insert(at, (THIN_ARBITER_COUNT.to_owned(), "1".to_owned()));
        file.push(THIN_ARBITER_BRICK, format!("{host}:{}", path_in_name(path)));
    }
    file
}

/// The thin arbiter as the store describes it: a brick on no server.
pub fn thin_arbiter_brick(volume: &Volume) -> Option<Brick> {
    let BrickSpec { host, path } = volume.thin_arbiter.clone()?;
    Some(Brick { server: Uuid::nil(), host, path, id: volume.thin_arbiter_id(0), logical_volume: None })
}

/// Generates `vols/VOLUME/info` as Lockstep's first release did. Servers compare this form at a takeover, so
/// it must not change.
pub fn comparable_volume(volume: &Volume) -> StoreFile {
    let is_counted = |key: &&str| options::all().any(|option| option.key == *key && Release::V10.has(option));
    let (servers, clients) =
        options::op_versions(volume.options.iter().map(|(key, _)| key.as_str()).filter(is_counted));
    with_options_and_bricks(standard_fields(volume, OpVersions { servers, clients }), volume, Release::V10)
}

/// The `op-version` and `client-op-version` of a volume.
#[derive(Clone, Copy)]
struct OpVersions {
    servers: u32,
    clients: u32,
}

fn op_versions(volume: &Volume) -> OpVersions {
    let counted = volume.options.iter().filter(|(key, value)| options::raises_op_versions(key, value));
    let (servers, clients) = options::op_versions(counted.map(|(key, _)| key.as_str()));
    let least: u32 = if volume.is_dispersed() { DISPERSE_OP_VERSION } else { 0 };
    OpVersions { servers: servers.max(least), clients: clients.max(least) }
}

fn with_options_and_bricks(mut file: StoreFile, volume: &Volume, release: Release) -> StoreFile {
    // GlusterFS stores only the options that it knows. A setting that asks for something must survive anyway.
    let is_dropped = |key: &str, value: &str| {
        release.has_dropped(key) && Finding::of(FileKind::Info, key, value).is_none()
    };
    for (key, value) in volume.options.iter().filter(|(key, value)| !is_dropped(key, value)) {
        file.push(key, value);
    }
    for (number, brick) in volume.bricks.iter().enumerate() {
        file.push(format!("brick-{number}"), format!("{}:{}", brick.host, path_in_name(&brick.path)));
    }
    file
}

/// Restores the fields of a generated `info` file that Lockstep does not derive to the values that they had
/// when the volume was taken over from GlusterFS.
fn restore_fields(file: &mut StoreFile, volume: &Volume) {
    file.0.retain(|(key, _)| {
        key == "type" || FileKind::Info.is_written(key) || volume.preserved_field(key).is_some()
    });
    for (key, kept) in &volume.preserved {
        let Some((_, value)) = file.0.iter_mut().find(|(own, _)| own == key) else {
            file.push(key, kept);
            continue;
        };
        // An option set since the adoption may need a higher op-version.
        let has_risen: bool = key.ends_with("op-version") && value.parse::<u32>().ok() > kept.parse().ok();
        if !has_risen {
            kept.clone_into(value);
        }
    }
}

/// The fields of a volume's `info` file that Lockstep cannot derive from its own state, and so must remember
/// in order to write them back.
fn preserved_fields(file: &StoreFile) -> Vec<(String, String)> {
    let is_preserved = |(key, value): &&(String, String)| match key.as_str() {
        "type" => !value.parse().is_ok_and(|number| {
            [volume_type::DISTRIBUTE, volume_type::REPLICATE, volume_type::DISPERSE].contains(&number)
        }),
        key => FileKind::Info.has_field(key) && !FileKind::Info.is_written(key),
    };
    file.0.iter().filter(is_preserved).cloned().collect()
}

/// The fields that precede the options in `vols/VOLUME/info`, for a volume that Lockstep created rather than
/// took over from GlusterFS.
fn standard_fields(volume: &Volume, versions: OpVersions) -> StoreFile {
    let mut file = StoreFile::default();
    let sub_count = if volume.is_redundant() { volume.geometry.set_size() } else { 0 };
    let (disperse_count, redundancy_count) = volume.geometry.disperse_counts();
    file.push("type", volume.type_number());
    file.push("count", volume.bricks.len());
    file.push("status", volume.state as u32);
    file.push("sub_count", sub_count);
    file.push("replica_count", volume.geometry.replicas());
    if volume.geometry.has_arbiter() {
        file.push("arbiter_count", 1);
    }
    file.push("disperse_count", disperse_count);
    file.push("redundancy_count", redundancy_count);
    file.push("version", volume.version);
    file.push("transport-type", 0);
    file.push("volume-id", volume.id);
    file.push("username", &volume.user);
    file.push("password", &volume.password);
    file.push("op-version", versions.servers);
    file.push("client-op-version", versions.clients);
    file.push("quota-version", 0);
    file.push("tier-enabled", 0);
    file.push("parent_volname", "N/A");
    file.push("restored_from_snap", Uuid::nil());
    file.push("snap-max-hard-limit", 256);
    file
}

/// Updates a server-specific store file: takes the keys that Lockstep writes from `new`, and keeps all others
/// from `old`.
pub fn merged(kind: FileKind, old: &StoreFile, new: &StoreFile) -> StoreFile {
    let mut file = old.clone();
    // The keys of a finished task must disappear.
    file.0.retain(|(key, _)| kind != FileKind::NodeState || !kind.is_written(key) || new.get(key).is_some());
    for (key, value) in new.0.iter().filter(|(key, _)| old.0.is_empty() || kind.is_written(key)) {
        replace_or_append(&mut file, key, value);
    }
    file
}

fn replace_or_append(file: &mut StoreFile, key: &str, value: &str) {
    match file.0.iter_mut().find(|(own, _)| own == key) {
        Some((_, own)) => value.clone_into(own),
        None => file.push(key, value),
    }
}

/// The fields of a brick's store file that are not part of the replicated configuration.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct LocalBrickInfo {
    /// The port of the brick process, or 0 if it has none or runs on another server.
    pub port: u16,
    /// The brick's path with symbolic links resolved.
    pub real_path: String,
    /// The brick's path relative to its mount point, or `/` if it is the mount point.
    pub mount_directory: String,
    /// The `f_fsid` from statvfs(3), or 0 for a brick on another server.
    pub file_system: u64,
}

/// Generates `vols/VOLUME/bricks/HOST:-PATH`.
pub fn brick(volume: &Volume, brick: &Brick, local: &LocalBrickInfo) -> StoreFile {
    let mut file = StoreFile::default();
    file.push("uuid", brick.server);
    file.push("hostname", &brick.host);
    file.push("path", &brick.path);
    file.push("real_path", &local.real_path);
    file.push("listen-port", local.port);
    file.push("rdma.listen-port", 0);
    file.push("decommissioned", u8::from(volume.is_decommissioned(brick)));
    file.push("brick-id", &brick.id);
    if let Some(LogicalVolume { device, file_system, mount_options, mount_directory }) =
        brick.logical_volume.as_deref()
    {
        file.push("device_path", device);
        file.push("mount_dir", mount_directory);
        file.push("fs-type", file_system);
        file.push("mnt-opts", mount_options);
    } else {
        file.push("mount_dir", &local.mount_directory);
    }
    file.push("snap-status", 0);
    file.push("brick-fsid", local.file_system);
    file
}

/// Parses a volume from its `info` file and its bricks' files. Use [`Volume::findings`] to check whether
/// Lockstep can serve it. The caller adds the limits from `quota.conf`.
///
/// # Errors
/// If a required key or a brick's file is missing or malformed.
pub fn read_volume(name: &str, info: &StoreFile, bricks: &[StoreFile]) -> Result<Volume, Refusal> {
    let missing = |key: &str| Refusal(format!("vols/{name}/info: `{key}=` is missing or malformed"));
    let number =
        |key: &str| info.get(key).and_then(|value| value.parse::<u32>().ok()).ok_or_else(|| missing(key));
    let text = |key: &str| info.get(key).map(str::to_owned).ok_or_else(|| missing(key));
    let geometry = if number("type")? == volume_type::DISPERSE {
        Geometry::Dispersed {
            disperse_count: number("disperse_count")?,
            redundancy_count: number("redundancy_count")?,
        }
    } else if info.get("disperse_count").is_some_and(|count| count != "0") {
        return Refusal::new(format!(
            "vols/{name}/info: `disperse_count=` is set, but `type=` is not that of a dispersed volume"
        ));
    } else {
        Geometry::Replicated {
            replicas: number("replica_count")?.max(1),
            has_arbiter: info.get("arbiter_count").is_some_and(|count| count != "0"),
        }
    };
    geometry.check().map_err(|refusal| Refusal(format!("vols/{name}/info: {refusal}")))?;
    if number("count")? == 0 || !(number("count")? as usize).is_multiple_of(geometry.set_size()) {
        return Refusal::new(format!(
            "vols/{name}/info: `count=` is not a multiple of the {} count",
            geometry.keyword()
        ));
    }
    let find = |line: &str| {
        bricks.iter().find(|file| {
            let host = file.get("hostname").unwrap_or("");
            let path = file.get("path").unwrap_or("");
            line == format!("{host}:{}", path_in_name(path))
        })
    };
    let mut found = Vec::new();
    let mut leaving = Vec::new();
    for index in 0..number("count")? {
        let line = text(&format!("brick-{index}"))?;
        let file = find(&line)
            .ok_or_else(|| Refusal(format!("vols/{name}/bricks: no file describes the brick {line}")))?;
        let value = |key: &str| {
            file.get(key)
                .map(str::to_owned)
                .ok_or_else(|| Refusal(format!("vols/{name}/bricks: {line}: `{key}=` is missing")))
        };
        let server = Uuid::try_parse(&value("uuid")?);
        if file.get("decommissioned") == Some("1") {
            leaving.push(value("brick-id")?);
        }
        found.push(Brick {
            server: server
                .map_err(|_| Refusal(format!("vols/{name}/bricks: {line}: `uuid=` is not a UUID")))?,
            host: value("hostname")?,
            path: value("path")?,
            id: value("brick-id")?,
            logical_volume: read_logical_volume(file),
        });
    }
    let mut volume = Volume {
        name: name.to_owned(),
        id: Uuid::try_parse(&text("volume-id")?).map_err(|_| missing("volume-id"))?,
        geometry,
        bricks: found,
        options: info.0.iter().filter(|(key, _)| !FileKind::Info.has_field(key)).cloned().collect(),
        user: text("username")?,
        password: text("password")?,
        state: match number("status")? {
            0 => VolumeState::Created,
            1 => VolumeState::Started,
            _ => VolumeState::Stopped,
        },
        version: number("version")?,
        task: None,
        preserved: preserved_fields(info),
        quota: None,
        thin_arbiter: None,
    };
    if info.get(THIN_ARBITER_COUNT).is_some_and(|count| count != "0") {
        if number(THIN_ARBITER_COUNT)? != 1 || geometry != Geometry::replicated(2) {
            return Err(missing(THIN_ARBITER_COUNT));
        }
        let line = text(THIN_ARBITER_BRICK)?;
        let spec = |file: &StoreFile| {
            Some(BrickSpec { host: file.get("hostname")?.into(), path: file.get("path")?.into() })
        };
        let unknown = || Refusal(format!("vols/{name}/bricks: no file describes the thin arbiter {line}"));
        volume.thin_arbiter = Some(find(&line).and_then(spec).ok_or_else(unknown)?);
    } else if let Some(line) = info.get(THIN_ARBITER_BRICK) {
        volume.options.push((THIN_ARBITER_BRICK.to_owned(), line.to_owned()));
    }
    if volume.has_quota() {
        volume.quota = Some(QuotaRecord { xattr_version: volume.quota_version(), ..QuotaRecord::default() });
    }
    if volume.preserved == preserved_fields(&standard_fields(&volume, op_versions(&volume))) {
        volume.preserved.clear();
    }
    if !leaving.is_empty() {
        // GlusterFS's removal can be committed or stopped, but not continued, because its rebalance process
        // may still be running.
        volume.task =
            Some(Task { is_stopped: true, ..Task::new(&volume, volume.id, RebalanceMode::Force, leaving) });
    }
    Ok(volume)
}

fn read_logical_volume(file: &StoreFile) -> Option<Box<LogicalVolume>> {
    let text = |key: &str| file.get(key).unwrap_or_default().to_owned();
    Some(Box::new(LogicalVolume {
        device: file.get("device_path").filter(|device| device.starts_with("/dev/"))?.to_owned(),
        file_system: text("fs-type"),
        mount_options: text("mnt-opts"),
        mount_directory: text("mount_dir"),
    }))
}
