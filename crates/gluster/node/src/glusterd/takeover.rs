//! Reads the store that GlusterFS's `glusterd` left on this server: its UUID, its peers and its volumes.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, ensure};
use gluster_api::quota::{LimitKind, QuotaRecord};
use gluster_api::snapshot::Snapshot;
use gluster_api::{Brick, PEER_IN_CLUSTER, Refusal, Volume};
use gluster_conf::options::{self, OP_VERSION_11, SHARD};
use gluster_engine::pool::{Peer, Pool};
use gluster_engine::store;
use gluster_format::store::StoreFile;
use sha2::{Digest as _, Sha256};
use threads::mpsc::channel;
use uuid::Uuid;

use super::admission::ShardedFiles;
use super::consensus::RaftStorage;
use super::local_server::LocalServer;
use super::settings::Settings;
use super::store_files::{read, write_atomically};
use super::{brick_path, geo, raft_log_path, random, snapshots};
use crate::outline;

/// How long a starting `glusterd` waits for its bricks' disks, any of which may hang.
const OUTLINE_TIMEOUT: Duration = Duration::from_secs(3);

/// Reads this server's UUID (`MYUUID`) from `glusterd.info`, or creates one.
pub fn identity(settings: &Settings) -> anyhow::Result<Uuid> {
    let path = settings.directory.join("glusterd.info");
    if path.exists() {
        let file = read(&path)?;
        if let Some(id) = file.get("UUID").and_then(|id| Uuid::try_parse(id).ok())
            && !id.is_nil()
        {
            return Ok(id);
        }
        // A new UUID is harmless while no volume or peer refers to the old one.
        let is_empty = |name: &&str| {
            fs::read_dir(settings.directory.join(name)).map_or(true, |mut entries| entries.next().is_none())
        };
        let is_alone = ["vols", "peers"].iter().all(is_empty);
        ensure!(is_alone, "{}: `UUID=` is missing or is not a UUID", path.display());
    }
    let id = random::uuid();
    write_atomically(&path, store::identity(id).to_string().as_bytes(), 0o600)
        .with_context(|| path.display().to_string())?;
    Ok(id)
}

/// Reads the pool from the store. Returns `None` if the store has no volumes, peers or options. Changes
/// nothing.
///
/// # Errors
/// If the store cannot be read.
pub fn pool(settings: &Settings, id: Uuid) -> anyhow::Result<Option<Pool>> {
    let volumes = files(&settings.directory.join("vols"));
    let volumes: Vec<Volume> = volumes.iter().map(|it| read_volume(it)).collect::<Result<_, _>>()?;
    let snapshots =
        snapshots::stored_directories(settings).map(|directory| snapshots::read_stored(&directory));
    let mut snapshots: Vec<Snapshot> = snapshots.collect::<Result<_, _>>()?;
    snapshots.sort_by_cached_key(|snapshot| (snapshot.created_s, snapshot.name.clone()));
    let own = volumes.iter().flat_map(|volume| &volume.bricks).find(|brick| brick.server == id);
    let mut peers = vec![Peer { id, names: own.map(|brick| brick.host.clone()).into_iter().collect() }];
    let stored = peer_files(settings);
    let has_peers = !stored.is_empty();
    let bricks = || volumes.iter().flat_map(|volume| &volume.bricks);
    for (path, read) in stored {
        match read {
            // A second file for a server, such as an editor's backup, must not give it a second vote.
            Ok((peer, _)) if peers.iter().any(|known| known.id == peer.id) => {}
            Ok((peer, PEER_IN_CLUSTER)) => peers.push(peer),
            // GlusterFS rejects a peer whose volumes differ. The adoption compares them too.
            Ok((peer, _)) if bricks().any(|brick| brick.server == peer.id) => peers.push(peer),
            Ok(_) => tracing::warn!("{}: the server has not joined the pool", path.display()),
            Err(error) => tracing::error!("{} names no peer: {error:#}", path.display()),
        }
    }
    add_servers_of(bricks(), &mut peers);
    let path = settings.directory.join("options");
    let file = if path.exists() { read(&path)? } else { StoreFile::default() };
    let (options, options_version) = store::read_options(&file);
    if volumes.is_empty() && snapshots.is_empty() && !has_peers && options.is_empty() {
        return Ok(None);
    }
    let op_version = op_version(settings)?;
    let sessions = geo::read_sessions(settings, &volumes)?;
    let mut pool =
        Pool { peers, volumes, options, options_version, op_version, snapshots, sessions, ..Pool::default() };
    pool.disown_snapshots_of_deleted_volumes();
    Ok(Some(pool))
}

/// A server that has a brick belongs to the pool even if its file in `peers` is lost. Without it, the pool could be
/// adopted twice, each time with a part of the bricks.
fn add_servers_of<'a>(bricks: impl Iterator<Item = &'a Brick>, peers: &mut Vec<Peer>) {
    for brick in bricks {
        let is_known = |peer: &Peer| peer.id == brick.server || peer.names.contains(&brick.host);
        if !brick.server.is_nil() && !peers.iter().any(is_known) {
            peers.push(Peer { id: brick.server, names: vec![brick.host.clone()] });
        }
    }
}

fn files(directory: &Path) -> Vec<PathBuf> {
    let mut paths: Vec<PathBuf> =
        fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path()).collect();
    paths.sort();
    paths
}

/// The name of a stored volume that has a later version than the pool's log, or a quota limit that the log lacks. Only
/// GlusterFS's `glusterd` can have written that, if it ran without a hand-back.
pub fn changed_volume(settings: &Settings, log: &RaftStorage) -> Option<String> {
    let modified = |path: &Path| fs::metadata(path).and_then(|found| found.modified()).ok();
    let log_modified = modified(&raft_log_path(settings));
    let versions = log.highest_versions();
    let pool = log.latest_pool();
    let is_logged = |volume: &Volume, limit: &(Uuid, LimitKind)| {
        let logged = pool.volumes.iter().find(|logged| logged.id == volume.id);
        logged.and_then(|logged| logged.quota.as_ref()).is_some_and(|record| record.limits.contains(limit))
    };
    files(&settings.directory.join("vols")).into_iter().find_map(|directory| {
        // A crash can leave the store behind a log that has deleted a volume or a limit, or that was replaced.
        let is_newer = |file: &str| modified(&directory.join(file)) > log_modified;
        // A damaged definition is written again from the log.
        let volume = read_volume(&directory).ok()?;
        let is_later = versions.get(&volume.id).is_none_or(|version| volume.version > *version);
        let mut limits = volume.quota.iter().flat_map(|record| &record.limits);
        let has_changed = is_newer("info") && is_later
            || is_newer("quota.conf") && limits.any(|limit| !is_logged(&volume, limit));
        has_changed.then(|| volume.name.clone())
    })
}

/// Reads the volume that is stored in `directory`.
pub fn read_volume(directory: &Path) -> anyhow::Result<Volume> {
    let name = directory.file_name().unwrap_or_default().to_string_lossy();
    let bricks: Result<Vec<StoreFile>, _> =
        files(&directory.join("bricks")).iter().map(|path| read(path)).collect();
    let volume = store::read_volume(&name, &read(&directory.join("info"))?, &bricks?);
    let mut volume =
        volume.with_context(|| directory.ancestors().nth(2).unwrap_or(directory).display().to_string())?;
    if let Some(record) = &mut volume.quota {
        read_limits(directory, record)?;
    }
    Ok(volume)
}

/// A file in `peers`, with the server and its state, or the reason why it cannot be read.
pub type PeerFile = (PathBuf, anyhow::Result<(Peer, u32)>);

/// Reads the files in `peers`.
pub fn peer_files(settings: &Settings) -> Vec<PeerFile> {
    let mut paths = files(&settings.directory.join("peers"));
    // GlusterFS replaces a file through one with this extension, which a power cut can leave behind.
    paths.retain(|path| path.extension().is_none_or(|extension| extension != "tmp"));
    let parse = |path: &Path| anyhow::Ok(store::read_peer(&read(path)?)?);
    paths.into_iter().map(|path| (path.clone(), parse(&path))).collect()
}

/// One line for each file in `peers` that does not describe a member of `pool`. Adopting the pool without that server
/// could split it.
pub fn peer_problems(settings: &Settings, pool: &Pool) -> Vec<String> {
    let problem = |(path, read): PeerFile| match read {
        Ok((peer, _)) if pool.peer(peer.id).is_some() => None,
        Ok(_) => Some(format!(
            "{}: the server has no brick, and is not in the state 'Peer in Cluster': finish probing it with GlusterFS, or \
             remove the file and restart glusterd",
            path.display()
        )),
        Err(error) => {
            Some(format!("{}: {error:#}: repair or remove the file, and restart glusterd", path.display()))
        }
    };
    peer_files(settings).into_iter().filter_map(problem).collect()
}

/// The name of one of `volumes` whose brick on `server` has seen a later definition. They have then come from an older
/// copy of the configuration.
pub fn outlived_volume(volumes: Vec<Volume>, server: Uuid) -> Option<String> {
    let (found, answer) = channel();
    threads::spawn(move || {
        let is_outlived = |volume: &&Volume| {
            volume.bricks.iter().any(|brick| brick.server == server && outline::has_outlived(volume, brick))
        };
        drop(found.send(volumes.iter().find(is_outlived).map(|volume| volume.name.clone())));
    });
    answer.recv_timeout(OUTLINE_TIMEOUT).ok().flatten()
}

/// Refuses a stored volume that the directory of its local `brick` knows to be outdated.
pub fn check_definition(volume: &Volume, brick: &Brick) -> Result<(), Refusal> {
    outline::check_definition(volume, brick, brick_path::volume_id_of(&brick.path).ok())
}

/// Refuses a volume without sharding whose local `brick` has shards. GlusterFS lets the option be turned off at any time.
fn check_sharding(volume: &Volume, brick: &Brick) -> Result<(), Refusal> {
    if options::is_on(&volume.options, SHARD) || !ShardedFiles::has_shards(Path::new(&brick.path)) {
        return Ok(());
    }
    Refusal::new(format!(
        "{brick} has shards, but {SHARD} is off, so large files would read short. Start GlusterFS's glusterd, and run \
         'gluster volume set {} {SHARD} on'",
        volume.name
    ))
}

/// One line for each volume whose definition does not fit one of this server's bricks.
pub fn unfit_definitions(local: &LocalServer, pool: &Pool) -> Vec<String> {
    let check = |volume, brick| check_definition(volume, brick).and_then(|()| check_sharding(volume, brick));
    let refusal = |volume| local.bricks(volume).find_map(|brick| check(volume, brick).err());
    pool.volumes.iter().filter_map(refusal).map(|refusal| refusal.0).collect()
}

/// Reads `quota.conf` and `quota.cksum` from a volume's directory. GlusterFS takes a missing file for an empty one.
fn read_limits(directory: &Path, record: &mut QuotaRecord) -> anyhow::Result<()> {
    let conf = directory.join("quota.conf");
    let checksum = directory.join("quota.cksum");
    if conf.exists() {
        let limits = || anyhow::Ok(store::quota::read_conf(&fs::read(&conf)?)?);
        record.limits = limits().with_context(|| conf.display().to_string())?;
    }
    if checksum.exists()
        && let Some(version) = read(&checksum)?.get("version")
    {
        record.conf_version =
            version.parse().with_context(|| format!("{}: `version=` is not a number", checksum.display()))?;
    }
    Ok(())
}

/// Reads the `operating-version` from `glusterd.info`.
///
/// # Errors
/// If it is malformed, or that of a later GlusterFS than Lockstep knows.
pub fn op_version(settings: &Settings) -> anyhow::Result<Option<u32>> {
    let path = settings.directory.join("glusterd.info");
    let parse = |text: &str| {
        let version = text.parse::<u32>().ok().filter(|version| (1..=OP_VERSION_11).contains(version));
        version.with_context(|| {
            format!("{}: operating-version={text} is not a number from 1 to {OP_VERSION_11}", path.display())
        })
    };
    read(&path)?.get("operating-version").map(parse).transpose()
}

/// Each volume with the number of its changes, for a message.
pub fn versions(pool: &Pool) -> String {
    let each: Vec<String> =
        pool.volumes.iter().map(|volume| format!("{} {}", volume.name, volume.version)).collect();
    if each.is_empty() { "none".to_owned() } else { each.join(", ") }
}

/// A digest of all volumes' configuration. It proves that two servers have the same store, and outsiders
/// cannot compute it because it covers the volumes' passwords.
pub fn volumes_digest(pool: &Pool) -> [u8; 32] {
    let mut volumes: Vec<_> = pool.volumes.iter().collect();
    volumes.sort_by_key(|volume| &volume.name);
    let mut digest = Sha256::new();
    for volume in volumes {
        // The log keeps the options that the pool's release has dropped, and the store does not.
        let mut stored = volume.clone();
        stored.options.retain(|(key, _)| !pool.release().has_dropped(key));
        let text = store::comparable_volume(&stored).to_string();
        // The order of options differs between servers.
        let mut lines: Vec<&str> = text.lines().collect();
        lines.sort_unstable();
        digest.update(format!("{}\n{}\n", volume.name, lines.join("\n")));
    }
    pool.snapshots.iter().for_each(|snapshot| digest.update(snapshot.id.as_bytes()));
    digest.finalize().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_servers_that_have_joined_are_peers() {
        let temporary = tempfile::tempdir().expect("a temporary directory");
        let settings = Settings { directory: temporary.path().to_owned(), ..Settings::default() };
        let own = identity(&settings).expect("a UUID");
        let joined = Uuid::new_v4();
        let rejected = Uuid::new_v4();
        let peers = temporary.path().join("peers");
        fs::create_dir(&peers).expect("a directory");
        fs::write(peers.join("a"), format!("uuid={joined}\nstate=3\nhostname1=a\n")).expect("written");
        fs::write(peers.join("b"), format!("uuid={rejected}\nstate=6\nhostname1=b\n")).expect("written");
        fs::write(peers.join("c"), "notes").expect("written");
        fs::copy(peers.join("a"), peers.join("a.bak")).expect("copied");
        fs::write(peers.join("a.tmp"), "").expect("written");
        fs::write(peers.join("own"), format!("uuid={own}\nstate=3\nhostname1=own\n")).expect("written");
        let found = pool(&settings, own).expect("a readable store").expect("a pool");
        assert_eq!(found.peers.iter().map(|peer| peer.id).collect::<Vec<Uuid>>(), [own, joined]);
        assert_eq!(peer_problems(&settings, &found).len(), 2);
    }

    #[test]
    fn a_lost_uuid_is_replaced_only_without_volumes_and_peers() {
        let temporary = tempfile::tempdir().expect("a temporary directory");
        let settings = Settings { directory: temporary.path().to_owned(), ..Settings::default() };
        let first = identity(&settings).expect("a new one");
        assert_eq!(identity(&settings).expect("the same"), first);
        fs::write(temporary.path().join("glusterd.info"), "operating-version=100000\n").expect("written");
        assert_ne!(identity(&settings).expect("another one"), first);
        fs::write(temporary.path().join("glusterd.info"), "operating-version=100000\n").expect("written");
        fs::create_dir_all(temporary.path().join("vols/v")).expect("a volume");
        identity(&settings).expect_err("the volume's bricks refer to the old UUID");
    }
}
