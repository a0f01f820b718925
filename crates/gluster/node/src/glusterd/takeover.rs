//! Reads the store that GlusterFS's `glusterd` left on this server: its UUID, its peers and its volumes.

use std::fs;
use std::path::Path;

use anyhow::{Context, ensure};
use gluster_api::quota::QuotaRecord;
use gluster_conf::options::OP_VERSION_11;
use gluster_engine::pool::{Peer, Pool};
use gluster_engine::store;
use gluster_format::store::StoreFile;
use uuid::Uuid;

use super::settings::Settings;
use super::store_files::{read, write_atomically};

/// Reads this server's UUID (`MYUUID`) from `glusterd.info`, or creates one.
pub fn identity(settings: &Settings) -> anyhow::Result<Uuid> {
    let path = settings.directory.join("glusterd.info");
    if path.exists() {
        let file = read(&path)?;
        if let Some(id) = file.get("UUID").and_then(|id| Uuid::try_parse(id).ok()) {
            return Ok(id);
        }
        // A new UUID is harmless while no volume or peer refers to the old one.
        let is_empty = |name: &&str| {
            fs::read_dir(settings.directory.join(name)).map_or(true, |mut entries| entries.next().is_none())
        };
        let is_alone = ["vols", "peers"].iter().all(is_empty);
        ensure!(is_alone, "{}: `UUID=` is missing or is not a UUID", path.display());
    }
    let id = Uuid::new_v4();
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
    let files = |directory: &Path| -> Vec<_> {
        let entries = fs::read_dir(directory).into_iter().flatten().flatten();
        let mut paths: Vec<_> = entries.map(|entry| entry.path()).collect();
        paths.sort();
        paths
    };
    let mut volumes = Vec::new();
    for directory in files(&settings.directory.join("vols")) {
        let name = directory.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let bricks: Result<Vec<StoreFile>, _> =
            files(&directory.join("bricks")).iter().map(|path| read(path)).collect();
        let volume = store::read_volume(&name, &read(&directory.join("info"))?, &bricks?);
        let mut volume = volume.with_context(|| settings.directory.display().to_string())?;
        if let Some(record) = &mut volume.quota {
            read_limits(&directory, record)?;
        }
        volumes.push(volume);
    }
    let own = volumes.iter().flat_map(|volume| &volume.bricks).find(|brick| brick.server == id);
    let mut peers = vec![Peer { id, names: own.map(|brick| brick.host.clone()).into_iter().collect() }];
    for path in files(&settings.directory.join("peers")) {
        peers.push(store::read_peer(&read(&path)?).with_context(|| path.display().to_string())?);
    }
    let path = settings.directory.join("options");
    let file = if path.exists() { read(&path)? } else { StoreFile::default() };
    let (options, options_version) = store::read_options(&file);
    if volumes.is_empty() && peers.len() == 1 && options.is_empty() {
        return Ok(None);
    }
    let op_version: Option<u32> = op_version(settings)?;
    Ok(Some(Pool { peers, volumes, options, options_version, is_handed_back: false, op_version }))
}

/// Reads `quota.conf` and `quota.cksum` from a volume's directory. GlusterFS takes a missing file for an empty one.
fn read_limits(directory: &Path, record: &mut QuotaRecord) -> anyhow::Result<()> {
    let (conf, checksum) = (directory.join("quota.conf"), directory.join("quota.cksum"));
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

#[cfg(test)]
mod tests {
    use super::*;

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
