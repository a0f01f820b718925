//! The daemon's private mount namespace.
//!
//! An exiting process leaves its namespaces before its files are closed. If it is the last one in a namespace
//! that contains its own mount, the kernel unmounts that and waits for a reply from the exiting daemon, which
//! also hangs every sync(2). So the daemon runs in a namespace without its mount. It drops all other mounts
//! that it does not need, so that it does not keep them busy.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::fd::AsFd;
use std::path::Path;

use block::mountinfo;
use rustix::fs::{AtFlags, CWD, StatxFlags, statx};
use rustix::io::Errno;
use rustix::mount::{MountPropagationFlags, UnmountFlags, mount_change, unmount};
use rustix::process::{chroot, fchdir};
use rustix::thread::{LinkNameSpaceType, UnshareFlags, move_into_link_name_space, unshare_unsafe};

use crate::selinux::SELINUXFS;

/// The system directories whose mounts the GFS2 daemon always keeps in its private mount namespace.
const SYSTEM: [&str; 8] = ["/proc", "/sys", SELINUXFS, "/dev", "/etc", "/usr", "/lib", "/lib64"];

/// Moves the process into a new mount namespace with only the mounts that contain system directories or
/// `needed` paths. The process must be single-threaded.
///
/// # Errors
/// EPERM without `CAP_SYS_ADMIN`, or other errors of the system calls.
pub fn enter_private(needed: &[&Path]) -> io::Result<()> {
    // SAFETY: only namespaces are unshared, and no descriptors.
    unsafe { unshare_unsafe(UnshareFlags::NEWNS)? };
    mount_change("/", MountPropagationFlags::PRIVATE | MountPropagationFlags::REC)?;
    let is_needed = |point: &str| {
        SYSTEM.iter().map(Path::new).chain(needed.iter().copied()).any(|path| path.starts_with(point))
    };
    for mount in mountinfo::own()?.iter().rev().filter(|mount| !is_needed(&mount.point)) {
        // This fails if the mount was already detached along with its parent.
        let _ = unmount(&mount.point, UnmountFlags::DETACH | UnmountFlags::NOFOLLOW);
    }
    Ok(())
}

/// Runs `act` in the mount namespace and root directory of the process with ID `process`, then returns to the
/// original ones. The calling thread permanently stops sharing its root and working directory.
///
/// # Errors
/// If the process has exited, or setns(2) or chroot(2) fails.
pub fn run_in<T>(process: &str, act: impl FnOnce() -> T) -> io::Result<T> {
    // setns(2) refuses a thread that shares its root and working directory.
    // SAFETY: only those two are unshared, and no descriptors.
    unsafe { unshare_unsafe(UnshareFlags::FS)? };
    let open_location = |process: &str| -> io::Result<[File; 2]> {
        let open = |name: &str| File::open(format!("/proc/{process}/{name}"));
        Ok([open("ns/mnt")?, open("root")?])
    };
    let enter = |[namespace, root]: &[File; 2]| -> io::Result<()> {
        // setns(2) moves to the namespace's root, which need not be the process's root.
        move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Mount))?;
        fchdir(root)?;
        Ok(chroot(".")?)
    };
    let home = open_location("thread-self")?;
    let target = open_location(process)?;
    // Return even if entering failed, because it may have partly succeeded.
    let done = enter(&target).map(|()| act());
    enter(&home)?;
    done
}

/// Unmounts a file system in all mount namespaces, or in none if it is in use. `device` is the `st_dev` of
/// its files.
///
/// # Errors
/// EBUSY if it is in use, or other errors of the system calls.
pub fn unmount_everywhere(device: (u32, u32)) -> io::Result<()> {
    // The first pass only tests: `MNT_EXPIRE` fails on a busy mount, and otherwise leaves it mounted.
    for flags in [UnmountFlags::EXPIRE, UnmountFlags::empty()] {
        for process in one_of_each_namespace()? {
            let mounts = mountinfo::of(process)?.into_iter().rev().filter(|mount| mount.device == device);
            let points: Vec<String> = mounts.map(|mount| mount.point).collect();
            if !points.is_empty() {
                run_in(&process.to_string(), || {
                    points.iter().try_for_each(|point| unmount_one(point, device, flags))
                })??;
            }
        }
    }
    Ok(())
}

fn unmount_one(point: &str, device: (u32, u32), flags: UnmountFlags) -> Result<(), Errno> {
    let target = statx(CWD, point, AtFlags::STATX_DONT_SYNC, StatxFlags::empty())?;
    if (target.stx_dev_major, target.stx_dev_minor) != device {
        // Another file system is mounted over this one.
        return Err(Errno::BUSY);
    }
    match unmount(point, flags | UnmountFlags::NOFOLLOW) {
        Err(Errno::AGAIN) if flags == UnmountFlags::EXPIRE => Ok(()),
        done => done,
    }
}

/// Returns one process ID for each mount namespace.
fn one_of_each_namespace() -> io::Result<impl Iterator<Item = i32>> {
    let mut found = BTreeMap::new();
    for entry in std::fs::read_dir("/proc")? {
        let entry = entry?;
        let Some(process) = entry.file_name().to_str().and_then(|name| name.parse().ok()) else { continue };
        // The process may have exited.
        let Ok(namespace) = entry.path().join("ns/mnt").read_link() else { continue };
        found.entry(namespace).or_insert(process);
    }
    Ok(found.into_values())
}
