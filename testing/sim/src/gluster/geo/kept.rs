//! What a session keeps must be whole, and must never change.

use std::collections::BTreeSet;

use gluster_client::{Errno, Payload};
use gluster_format::open_flags::{O_RDONLY, O_RDWR};
use gluster_format::rpc::Caller;

use super::comparison::{KEPT, Tree, tree};
use super::overwriting::{NAME, open_sharded};
use super::{APPLICATION_PID, Site};
use crate::gluster::mount::Mount;

const DIRECTORY: &[u8] = b"archive";

/// A replicated name of a kept inode would let the session change it.
pub fn assert_apart(secondary: &Tree) {
    let inodes = |is_kept: bool| -> BTreeSet<_> {
        let own = secondary.iter().filter(|(path, _)| path.starts_with(KEPT) == is_kept);
        own.filter_map(|(_, file)| Some(file.as_ref().ok()?.inode)).collect()
    };
    assert!(inodes(true).is_disjoint(&inodes(false)), "a kept inode has a name in use: {secondary:?}");
}

/// Reads a file as an application does.
async fn read(mount: &Mount, site: Site, path: &str) -> Result<Vec<u8>, Errno> {
    let volume = open_sharded(mount, site);
    let caller = &Caller::default();
    let mut inode = volume.root(caller).await?;
    for name in path.split('/').skip(1) {
        inode = volume.lookup(caller, &inode, name.as_bytes()).await?.0;
    }
    if inode.is_directory() {
        return Ok(Vec::new());
    }
    let file = volume.open(caller, inode, O_RDONLY).await?;
    let read = volume.read(caller, &file, 0, 1 << 10).await;
    volume.release(&file).await;
    Ok(read?.bytes().to_vec())
}

/// The paths and contents of all that a site has kept.
pub async fn versions(mount: &Mount, site: Site) -> BTreeSet<(String, Vec<u8>)> {
    let all = tree(&site.open(mount)).await.expect("the volume is at rest");
    let mut versions = BTreeSet::new();
    for path in all.into_keys().filter(|path| path.starts_with(KEPT)) {
        let contents = read(mount, site, &path).await.expect("a kept file can be read");
        versions.insert((path, contents));
    }
    versions
}

/// Changes a few bytes of the file that has shards if the volume has. Returns its new version.
pub async fn overwrite_part(mount: &Mount, site: Site, offset: u64, bytes: &[u8]) -> Vec<u8> {
    let volume = open_sharded(mount, site);
    let caller = &Caller { pid: APPLICATION_PID, ..Caller::default() };
    let overwritten = async {
        let root = volume.root(caller).await?;
        let (inode, _) = volume.lookup(caller, &root, NAME).await?;
        let file = volume.open(caller, inode, O_RDWR).await?;
        volume.write(caller, &file, offset, Payload::within(bytes, None)).await?;
        volume.fsync(caller, &file, false).await?;
        volume.release(&file).await;
        volume.quiesce().await;
        read(mount, site, &format!("/{}", NAME.escape_ascii())).await
    };
    overwritten.await.expect("no fault is injected")
}

pub async fn assert_kept_whole(mount: &Mount, site: Site, version: &[u8]) {
    let all = versions(mount, site).await;
    let is_kept = all.iter().any(|(_, contents)| contents == version);
    assert!(is_kept, "no kept file has {}: {all:?}", version.escape_ascii());
}

/// Moves files of the primary's root to a new directory.
pub async fn archive(mount: &Mount, names: &[&str]) {
    let volume = Site::Near.open(mount);
    let caller = &Caller { pid: APPLICATION_PID, ..Caller::default() };
    let archived = async {
        let root = volume.root(caller).await?;
        let (directory, _) = volume.mkdir(caller, &root, DIRECTORY, (0o755, 0)).await?;
        for name in names.iter().map(|name| name.as_bytes()) {
            volume.rename(caller, (&root, name), (&directory, name)).await?;
        }
        volume.sync_directory(&directory).await?;
        volume.sync_directory(&root).await
    };
    archived.await.expect("no fault is injected");
}
