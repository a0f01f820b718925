//! `lockstep stop`: stops resources, mounts, bricks or all daemons in dependency order.

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use clap::{CommandFactory, Parser};
use cluster_cib::{Element, read};
use cluster_manager_api::{Reply, Request};
use control::Client;
use jiff::ZonedDateTime;
use rustix::mount::{UnmountFlags, unmount};

use crate::daemons::{self, Daemon, Kind};
use crate::mounts;
use crate::system::{POLL, TIMEOUT, call, has_systemd, output, require_root, retry, systemctl};

/// How long `lockstep stop` keeps trying to unmount a busy file system. The time restarts while systemd is
/// stopping other units, because one of them may be using the mount.
const BUSY_GRACE: Duration = Duration::from_secs(3);

/// Stop this server's resources, mounts, bricks or daemons in order
///
/// The systemd units run this at shutdown, and the package before it is removed.
#[derive(Parser)]
#[command(name = "lockstep stop")]
enum Arguments {
    /// During a shutdown, have the cluster stop its resources before systemd stops their units; otherwise do nothing
    Resources,
    /// Unmount every file system that depends on a Lockstep daemon, except those that the cluster manages
    Mounts,
    /// Stop the brick, self-heal, quota and rebalance processes, which outlive glusterd
    Bricks,
    /// Stop all daemons; refused while a file system that depends on one is mounted, or a DRBD device is open
    Daemons,
}

/// The clap definition of `lockstep stop`, from which the manual page and shell completions are generated.
pub fn command_line() -> clap::Command {
    Arguments::command()
}

pub fn main(args: Vec<OsString>) -> ExitCode {
    crate::run(args, |arguments| {
        require_root()?;
        match arguments {
            Arguments::Resources => stop_resources()?,
            Arguments::Mounts => stop_mounts()?,
            Arguments::Bricks => daemons::terminate(|daemon| {
                matches!(daemon.kind, Kind::Brick(_) | Kind::SelfHeal | Kind::Quota | Kind::Rebalance)
            })?,
            Arguments::Daemons => stop_daemons()?,
        }
        Ok(ExitCode::SUCCESS)
    })
}

fn stop_resources() -> anyhow::Result<()> {
    let Ok(mut daemon) = Client::connect(&cluster_conf::resources_socket(), TIMEOUT) else { return Ok(()) };
    // Each operation has a timeout of its own.
    daemon.set_answer_timeout(None)?;
    // A daemon that is stopping may exit without an answer, and one of an earlier release orders no units.
    if let Ok(Reply::Refused(why)) = daemon.call(&Request::PrecedeShutdown) {
        bail!("the cluster has not stopped its resources: {why}");
    }
    Ok(())
}

fn is_mount_daemon(daemon: &Daemon) -> bool {
    matches!(daemon.kind, Kind::Gfs2(_) | Kind::GlusterMount(_))
}

fn stop_mounts() -> anyhow::Result<()> {
    let managed = cluster_directories();
    let daemons = daemons::running()?;
    let mut deadline = Instant::now() + BUSY_GRACE;
    loop {
        let mut busy = Vec::new();
        for mount in mounts::dependent(&daemons)? {
            if managed.iter().any(|directory| Path::new(&mount.point).starts_with(directory)) {
                continue;
            }
            match unmount(&mount.point, UnmountFlags::NOFOLLOW) {
                Ok(()) => println!("unmounted {}", mount.point),
                Err(errno) => busy.push((mount.point, errno)),
            }
        }
        if busy.is_empty() {
            return wait_for_unmounted_daemons(&daemons);
        }
        if other_units_are_stopping() {
            deadline = Instant::now() + BUSY_GRACE;
        } else if Instant::now() >= deadline {
            for (point, errno) in &busy {
                eprintln!("cannot unmount {point}: {errno}");
                // The last chance to write back while the network and the cluster are up.
                if let Err(error) = output("sync", &["--file-system", point]) {
                    eprintln!("{error}");
                }
            }
            bail!("some file systems stay mounted: `fuser -vm DIRECTORY` shows who uses them");
        }
        std::thread::sleep(POLL);
    }
}

/// Waits until the daemons of unmounted file systems have exited. umount(2) returns before a daemon has
/// released its locks and left its lockspace.
fn wait_for_unmounted_daemons(daemons: &[Daemon]) -> anyhow::Result<()> {
    let mounted = mounts::dependent(daemons)?;
    daemons
        .iter()
        .filter(|daemon| {
            is_mount_daemon(daemon) && !mounted.iter().any(|mount| mounts::serves(daemon, mount))
        })
        .try_for_each(Daemon::wait_for_exit)
}

/// The mount points of the cluster's `Filesystem` resources. The cluster unmounts them itself, after it has
/// stopped the resources that use them.
fn cluster_directories() -> Vec<PathBuf> {
    let cib = retry(|| match call(&cluster_conf::resources_socket(), &Request::Status) {
        // Both cases are retried: they occur while the coordinator changes, for example because it is
        // shutting down too.
        Ok(Reply::Status(status)) => Element::parse(&status.cib).map(Some).ok().context("no CIB yet"),
        Ok(_) => bail!("no coordinator"),
        Err(_) => Ok(None),
    });
    let Ok(Some(cib)) = cib else { return Vec::new() };
    let configuration = read(&cib, &ZonedDateTime::now()).configuration;
    let file_systems = configuration.primitives().filter(|primitive| primitive.agent.name == "Filesystem");
    let sets = file_systems.flat_map(|primitive| &primitive.parameters);
    sets.filter_map(|set| set.values.get("directory").map(PathBuf::from)).collect()
}

fn other_units_are_stopping() -> bool {
    let is_other = |job: &str| {
        let fields: Vec<&str> = job.split_whitespace().collect();
        matches!(fields[..], [_, unit, "stop", "running"] if unit != "lockstep-mounts.service")
    };
    systemctl(&["list-jobs", "--no-legend", "--full"]).is_ok_and(|jobs| jobs.lines().any(is_other))
}

/// Finds another program that has a DRBD device open, as a virtual machine does. Returns its process id and
/// the device.
fn drbd_device_user() -> Option<(OsString, PathBuf)> {
    fs::read_dir("/proc").ok()?.flatten().find_map(|process| {
        fs::read_to_string(process.path().join("comm")).ok().filter(|name| name != "lockstep\n")?;
        let descriptors = fs::read_dir(process.path().join("fd")).ok()?.flatten();
        let mut files = descriptors.filter_map(|descriptor| fs::read_link(descriptor.path()).ok());
        Some((process.file_name(), files.find(|file| file.to_string_lossy().starts_with("/dev/drbd"))?))
    })
}

fn stop_daemons() -> anyhow::Result<()> {
    let daemons = daemons::running()?;
    let points: Vec<String> = mounts::dependent(&daemons)?.into_iter().map(|mount| mount.point).collect();
    ensure!(
        points.is_empty(),
        "nothing was stopped, because these file systems depend on Lockstep: {}\n\
         hint: `lockstep stop mounts` unmounts them; `crm node standby` moves those of the cluster away",
        points.join(", ")
    );
    if daemons.iter().any(|daemon| daemon.kind == Kind::Drbd)
        && let Some((pid, device)) = drbd_device_user()
    {
        bail!("nothing was stopped, because process {} has {} open", pid.display(), device.display());
    }
    wait_for_unmounted_daemons(&daemons)?;
    if has_systemd() {
        // sbd.service refuses to be stopped, but is part of corosync.service.
        let stoppable = daemons.iter().filter(|daemon| daemon.kind != Kind::Sbd);
        let services: Vec<String> = stoppable.filter_map(Daemon::service).collect();
        let mut words = vec!["stop", "lockstep-*.service"];
        words.extend(services.iter().map(String::as_str));
        systemctl(&words)?;
    }
    // Stop what was started by hand. The managers go first, or they would restart the rest.
    daemons::terminate(|daemon| matches!(daemon.kind, Kind::Cluster | Kind::Glusterd))?;
    daemons::terminate(|_| true)
}
