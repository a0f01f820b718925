//! The cluster moves an NFS server while Linux's client writes and holds a lock.

use anyhow::{Context, ensure};

use super::site::{CLIENT, Site, Storage};
use crate::uml::Emulator;

/// What a failover may take beyond the grace period.
const MARGIN_S: f64 = 5.0;

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Server {
    Kernel,
    Ganesha,
}

pub fn fail_over(server: Server, storage: Storage) -> anyhow::Result<String> {
    let mut site = Site::new("nfs", storage)?;
    let _cloud = site.lab().cloud();
    let servers = storage.servers();
    match server {
        Server::Kernel => {
            site.boot_guests(Emulator::UserModeLinux, &[servers, &[CLIENT]].concat())?;
            site.run_on(servers, "await_boot")?;
        }
        Server::Ganesha => {
            site.boot_servers("This system", servers)?;
            site.boot_guests(Emulator::UserModeLinux, &[CLIENT])?;
        }
    }
    site.run_on(servers, if server == Server::Kernel { "install_nfsd" } else { "install_ganesha" })?;
    site.create_storage(if storage == Storage::Gfs2 { "nfs" } else { "ganesha" })?;
    site.run_on(servers, "start_cluster")?;
    site.run("alpha", "start_nfs")?;
    let first = site.run("alpha", "nfs_node")?;
    let limit_s = site.run(&first, "grace_period")?.parse::<f64>().context("the grace period")? + MARGIN_S;
    site.run(CLIENT, "mount_nfs")?;
    site.run(CLIENT, "nfs_client check_semantics")?;
    site.run(CLIENT, "start_writer")?;
    site.run(&first, "expect_lock held")?;

    site.run(&first, "move_nfs")?;
    let (second, moved_s) = await_writer(&site, &first)?;
    ensure!(second != first, "the server has stayed on {first}");
    site.cut_power(&second)?;
    let (third, failed_s) = await_writer(&site, &first)?;
    ensure!(third != second, "the server has stayed on {second}");

    let records = site.run(CLIENT, "stop_writer")?;
    site.run(&third, &format!("nfs_client check_records {records}"))?;
    site.run(&third, "expect_lock free")?;
    site.run(&third, "expect_no_failed_action")?;
    let pauses = format!(
        "pauses of {moved_s:.1} s for a move and {failed_s:.1} s for a power cut, of at most {limit_s} s; {records} records"
    );
    ensure!(moved_s.max(failed_s) <= limit_s, "{pauses}");
    Ok(pauses)
}

/// One guest with Debian's newest kernel is both server and client, without a cluster. Unlike User Mode Linux it passes
/// syncfs(2) on, so GFS2 commits only every 30 s by itself.
pub fn serve_with_newest_kernel(storage: Storage) -> anyhow::Result<String> {
    let mut site = Site::new("newest", storage)?;
    site.boot_guests(Emulator::Qemu, &[CLIENT])?;
    if storage == Storage::Volume {
        site.boot_servers("This system", storage.servers())?;
        site.create_storage("smb")?;
    }
    site.run(CLIENT, if storage == Storage::Gfs2 { "mount_local_gfs2" } else { "mount_remote_volume" })?;
    site.run(CLIENT, "serve_to_itself")?;
    site.run(CLIENT, "nfs_client check_semantics")?;
    match storage {
        Storage::Gfs2 => site.run(CLIENT, "expect_durable_metadata")?,
        Storage::Volume => {
            site.run(CLIENT, "open_and_evict")?;
            site.run_on(storage.servers(), "kill_brick")?;
            site.run(CLIENT, "read_during_outage")?;
            site.run("alpha", "restart_bricks")?;
            site.run(CLIENT, "expect_read")?
        }
    };
    site.run(CLIENT, "kernel_release")
}

/// Waits until the client writes again. Returns the node that now has its lock, and its longest pause in seconds.
fn await_writer(site: &Site, survivor: &str) -> anyhow::Result<(String, f64)> {
    let pause_s = site.run(CLIENT, "nfs_client await_writer")?.parse().context("the pause")?;
    let node = site.run(survivor, "nfs_node")?;
    site.run(&node, "expect_lock held")?;
    Ok((node, pause_s))
}
