//! A file is overwritten under its name, and the link breaks at some moment of the transfer. Applications that take over at the
//! secondary's site must find one whole version.

use gluster_client::{Errno, FileSystem, Graph, Payload};
use gluster_format::open_flags::{O_RDONLY, O_RDWR};
use gluster_format::rpc::Caller;
use gluster_geo::complete_files;
use rustix::fs::FileType;

use super::comparison::check_arrival;
use super::{APPLICATION_PID, Session, Site};
use crate::gluster::mount::Mount;

pub const NAME: &[u8] = b"overwritten";
const OLD: &[u8] = b"the first version, whole";
const PATCHED: &[u8] = b"THE first VERSION, whole!";
const REWRITTEN: &[u8] = b"A SECOND ONE FROM SCRATCH";

/// The session waits this long for a writer that makes no progress.
const STALL_MAX_S: u64 = 30;

/// A volume as its applications see it.
pub fn open_sharded(mount: &Mount, site: Site) -> FileSystem {
    let shape = mount.world().shape.clone();
    let (mut text, top) = match site {
        Site::Near => {
            let world = mount.world();
            (shape.lower_volfile(world.phase, world.commands_done), "v-dht")
        }
        Site::Far => (shape.secondary_volfile(), "s-dht"),
    };
    if let Some(bytes) = shape.shard_bytes {
        text += &format!(
            "volume shard\n type features/shard\n option shard-block-size {bytes}\n subvolumes {top}\nend-volume\n"
        );
    }
    mount.open_volume(&Graph::read(&text).expect("a volfile")).0
}

async fn read_copy(mount: &Mount) -> Result<Vec<u8>, Errno> {
    let volume = open_sharded(mount, Site::Far);
    let caller = &Caller::default();
    let (inode, _) = volume.lookup(caller, &*volume.root(caller).await?, NAME).await?;
    let file = volume.open(caller, inode, O_RDONLY).await?;
    let read = volume.read(caller, &file, 0, 1 << 10).await;
    volume.release(&file).await;
    Ok(read?.bytes().to_vec())
}

/// Publishes the old version and then a new one, which it returns.
async fn write_versions(session: &mut Session<'_>) -> Result<&'static [u8], Errno> {
    let mount = session.mount;
    let volume = open_sharded(mount, Site::Near);
    let caller = &Caller { pid: APPLICATION_PID, ..Caller::default() };
    let root = volume.root(caller).await?;
    let (inode, _) =
        volume.mknod(caller, &root, NAME, 0, (FileType::RegularFile.as_raw_mode() | 0o644, 0)).await?;
    // No stand-in can hold several names, and only a stand-in covers the loss of shards.
    let is_rewritten = mount.random(2) == 0;
    let loses_shards = is_rewritten && mount.world().shape.shard_bytes.is_some();
    if !loses_shards && mount.random(4) == 0 {
        volume.link(caller, &inode, &root, b"second name").await?;
    }
    let file = volume.open(caller, inode, O_RDWR).await?;
    let write = async |version: &[u8], start: usize, end: usize| {
        volume.write(caller, &file, start as u64, Payload::within(&version[start..end], None)).await?;
        volume.fsync(caller, &file, false).await
    };
    write(OLD, 0, OLD.len()).await?;
    volume.sync_directory(&root).await?;
    check_arrival(session).await.expect("all files can be read");
    session.checkpoint_s = None;

    if is_rewritten {
        volume.truncate_open(caller, &file, 0).await?;
        write(REWRITTEN, 0, 10).await?;
        let began_s = mount.world().session_time_s();
        for _ in 0..2 {
            session.flush_journals();
            session.round().await.expect("no fault is injected");
        }
        if mount.world().session_time_s() - began_s < STALL_MAX_S {
            assert_eq!(read_copy(mount).await.as_deref(), Ok(OLD), "while its successor is being written");
        }
        write(REWRITTEN, 10, REWRITTEN.len()).await?;
    } else {
        for (start, end) in [(0, 3), (10, 17), (OLD.len(), PATCHED.len())] {
            write(PATCHED, start, end).await?;
        }
    }
    volume.release(&file).await;
    volume.quiesce().await;
    Ok(if is_rewritten { REWRITTEN } else { PATCHED })
}

pub async fn check(mount: &Mount) {
    // With the smaller size, no file gets a stand-in.
    let durable_bytes = [8, 1 << 10][mount.random(2) as usize];
    let mut session = Session { durable_bytes, ..Session::new(mount, Site::Near) };
    let new = write_versions(&mut session).await.expect("no fault is injected");
    let before = read_copy(mount).await.expect("the secondary has the file");
    session.break_link_in_a_round().await;

    let has_shards = mount.world().shape.shard_bytes.is_some();
    let now_s = || mount.world().session_time_s();
    let completion = complete_files(&Site::Far.open(mount), has_shards, false, &now_s).await;
    assert_eq!(completion.map(|it| it.failures), Ok(Vec::new()));
    let found = read_copy(mount).await.expect("the secondary has the file");
    assert!(found == before || found == new, "after a failover, the file is {}", found.escape_ascii());

    check_arrival(&mut Session::new(mount, Site::Near)).await.expect("all files can be read");
    assert_eq!(read_copy(mount).await.as_deref(), Ok(new));
}
