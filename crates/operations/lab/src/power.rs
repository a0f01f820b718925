//! Abrupt server stops, and the cleanup after any stop.
//!
//! SIGKILL alone is not a power cut, because the host's kernel would still write back the server's page
//! cache. So the volumes first stop accepting writes, then the server is killed, then its loop devices are
//! unbound, which drops their page cache, and only then do the volumes accept writes again.

use std::collections::BTreeSet;
use std::fs;
use std::time::Duration;

use rustix::mount::{MountFlags, UnmountFlags, mount, unmount};
use rustix::process::Signal;

use crate::cgroup;
use crate::disk;
use crate::error::{Error, Result};
use crate::fabric;
use crate::fault::server::Crash;
use crate::incarnation::{Incarnation, Status};
use crate::layout::{Lab, LabLock};
use crate::link_emulation;
use crate::loopdev::{Binding, LoopDevice};
use crate::process::Process;
use crate::state::{Records, Server};
use crate::store;
use block::mountinfo::{self, Mount};

/// How long to wait for killed processes to exit before aborting the FUSE connections that they may be
/// blocked on.
const KILL_TIMEOUT: Duration = Duration::from_secs(2);

/// How long to wait for a supervisor to exit after its server has died.
const REAP_TIMEOUT: Duration = Duration::from_millis(500);

/// How long to wait for killed processes to exit after their FUSE connections were aborted.
const ABORT_TIMEOUT: Duration = Duration::from_secs(10);

/// Stops a running server without a shutdown. It stays off.
///
/// # Errors
/// The server is already off, or it could not be stopped; in that case its volumes keep rejecting writes.
pub fn force_off(lab: &Lab, lock: &LabLock, records: &Records, server: &Server, kind: Crash) -> Result<()> {
    let incarnation = Incarnation::load(lab, server.id)?
        .filter(|incarnation| Incarnation::status(Some(incarnation)) != Status::Shutoff);
    let Some(incarnation) = incarnation else {
        return Err(Error::refused(format!("server {} is off already", server.name)));
    };
    if !incarnation.init.is_alive() {
        // The server is between two boots. Its supervisor cannot boot it again while we hold the lock.
        return finish_stop(lab, lock, records, server, &incarnation);
    }
    // A process that is blocked on a hung disk cannot be killed, so make such disks fail.
    let volumes =
        records.volumes_of(server.id).filter(|(volume, _)| kind == Crash::PowerCut || volume.hangs());
    for (volume, _) in volumes {
        if let Some(disk) = incarnation.disks.iter().find(|disk| disk.volume == volume.id) {
            disk::block_writes(lab, &incarnation, volume, disk)?;
        }
    }
    let leftovers = Leftovers::of(incarnation.init.pid);
    incarnation.init.signal(Signal::KILL);
    // A frozen server handles SIGKILL only once it is thawed.
    let _ = cgroup::freeze(lab, server.id, false);
    if !incarnation.init.wait_for_exit(KILL_TIMEOUT) {
        leftovers.fuse.abort(lab);
        if !incarnation.init.wait_for_exit(ABORT_TIMEOUT) {
            return Err(Error::refused(format!(
                "process {} of server {} did not exit after SIGKILL",
                incarnation.init, server.name
            )));
        }
    }
    leftovers.clear()?;
    finish_stop(lab, lock, records, server, &incarnation)
}

/// Completes the stop of a lab server whose init is dead: ends the process that supervises it, so that it cannot
/// be rebooted, and cleans up after it.
fn finish_stop(
    lab: &Lab,
    lock: &LabLock,
    records: &Records,
    server: &Server,
    incarnation: &Incarnation,
) -> Result<()> {
    // The supervisor exits by itself unless it is about to reboot the server.
    if !incarnation.supervisor.wait_for_exit(REAP_TIMEOUT) {
        incarnation.supervisor.signal(Signal::KILL);
        incarnation.supervisor.wait_for_exit(KILL_TIMEOUT);
    }
    clean_up(lab, server, records)?;
    Incarnation::remove(lab, server.id, lock);
    Ok(())
}

/// Removes a stopped server's interfaces, loop devices and cgroups, and lets its volumes accept writes again.
/// The caller must hold the lab's lock.
pub fn clean_up(lab: &Lab, server: &Server, records: &Records) -> Result<()> {
    store::refresh_if_running(lab)?;
    fabric::unplug(lab, server)?;
    link_emulation::apply(lab, records)?;
    for (volume, _) in records.volumes_of(server.id) {
        if volume.hangs() {
            // Otherwise the kernel's writeback would block, and this cleanup with it.
            store::cut(lab, volume.id)?;
        }
        disk::unbind(volume)?;
        disk::clear_immutable(&lab.volume_file(volume.id));
        store::restore(lab, volume)?;
    }
    cgroup::remove(lab, server.id)
}

/// The FUSE connections of a server, by their minor numbers.
#[derive(Debug, Default)]
struct FuseConnections(BTreeSet<u32>);

impl FuseConnections {
    fn of(mounts: &[Mount]) -> Self {
        Self(
            mounts
                .iter()
                .filter(|mount| mount.kind.starts_with("fuse"))
                .map(|mount| mount.device.1)
                .collect(),
        )
    }

    /// Lets the processes that are blocked on the connections exit.
    fn abort(&self, lab: &Lab) {
        let connections = lab.run_dir().join("connections");
        let mounted = fs::create_dir_all(&connections).is_ok()
            && mount("fusectl", &connections, "fusectl", MountFlags::empty(), None).is_ok();
        for minor in &self.0 {
            // The connection may be closed already.
            let _ = fs::write(connections.join(minor.to_string()).join("abort"), "1");
        }
        if mounted {
            let _ = unmount(&connections, UnmountFlags::DETACH);
        }
    }
}

/// Waits until a server's init has exited. If the server resets itself, its last process unmounts its file systems, and
/// can wait for ever for a FUSE connection that it served itself. That would block sync(2) on the whole host.
pub fn await_exit(lab: &Lab, init: Process) {
    let mut connections = FuseConnections::default();
    let mut was_exiting = false;
    while !init.wait_for_exit(KILL_TIMEOUT) {
        // An exiting process has left its mount namespace.
        match mountinfo::of(init.pid) {
            Ok(mounts) => {
                connections = FuseConnections::of(&mounts);
                was_exiting = false;
            }
            Err(_) if was_exiting => std::mem::take(&mut connections).abort(lab),
            Err(_) => was_exiting = true,
        }
    }
}

/// Kernel objects that a server's processes created and that can outlive them: loop devices on the server's
/// files, and FUSE connections.
#[derive(Debug)]
pub struct Leftovers {
    loops: Vec<Binding>,
    fuse: FuseConnections,
}

impl Leftovers {
    /// Finds the loop devices and FUSE connections that belong to the mount namespace of the process `init`.
    pub fn of(init: i32) -> Self {
        let mounts = mountinfo::of(init).unwrap_or_default();
        // File systems without a block device (overlay, tmpfs, FUSE) belong to this server alone.
        let private = |mount: &&Mount| mount.device.0 == 0;
        let devices: BTreeSet<u64> = mounts
            .iter()
            .filter(private)
            .map(|mount| rustix::fs::makedev(mount.device.0, mount.device.1))
            .collect();
        let loops = LoopDevice::bound()
            .into_iter()
            .map(|(device, _)| Binding::of(device))
            .filter(|binding| {
                binding.device().backing_device().is_ok_and(|backing| devices.contains(&backing))
            })
            .collect();
        Self { loops, fuse: FuseConnections::of(&mounts) }
    }

    /// Unbinds the loop devices that a stopped lab server left behind. Fails if one stays open.
    pub fn clear(&self) -> Result<()> {
        for binding in &self.loops {
            binding.release(KILL_TIMEOUT).map_err(|error| {
                Error::refused(format!(
                    "{} of the stopped server is still in use: {error}",
                    binding.device().node().display()
                ))
            })?;
        }
        Ok(())
    }
}
