//! The daemon's own mount namespace.
//!
//! A process that ends leaves its namespaces before its files are closed. If it is the last one in a namespace with its own
//! mount, the kernel unmounts that, waits for the answer of the process that is ending, and with it everybody who calls sync(2).
//! So the daemon lives where its mount is not. Nor does it hold on to anybody else's: there is only what it works with.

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

/// What a program needs beside its own files.
const SYSTEM: [&str; 7] = ["/proc", "/sys", "/dev", "/etc", "/usr", "/lib", "/lib64"];

/// Goes into a new namespace with the mounts that `needed` paths are on, and no others. For a process with one thread.
///
/// # Errors
/// From the system: EPERM for who may not mount.
pub fn leave(needed: &[&Path]) -> io::Result<()> {
    // SAFETY: only namespaces are unshared, and no descriptors.
    unsafe { unshare_unsafe(UnshareFlags::NEWNS)? };
    mount_change("/", MountPropagationFlags::PRIVATE | MountPropagationFlags::REC)?;
    let is_needed = |point: &str| {
        SYSTEM.iter().map(Path::new).chain(needed.iter().copied()).any(|path| path.starts_with(point))
    };
    for mount in mountinfo::own()?.iter().rev().filter(|mount| !is_needed(&mount.point)) {
        // One that lay below another is gone with it.
        let _ = unmount(&mount.point, UnmountFlags::DETACH | UnmountFlags::NOFOLLOW);
    }
    Ok(())
}

/// Does something in the mount namespace and below the root of a process. For a thread that shares its root and working directory
/// with no other.
///
/// # Errors
/// The process is gone, or from setns(2) and chroot(2).
pub fn of<T>(process: &str, act: impl FnOnce() -> T) -> io::Result<T> {
    // A thread that shares its root and working directory with others cannot go elsewhere.
    // SAFETY: only those two are unshared, and no descriptors.
    unsafe { unshare_unsafe(UnshareFlags::FS)? };
    let place = |process: &str| -> io::Result<[File; 2]> {
        let open = |name: &str| File::open(format!("/proc/{process}/{name}"));
        Ok([open("ns/mnt")?, open("root")?])
    };
    let enter = |[namespace, root]: &[File; 2]| -> io::Result<()> {
        // That alone leads to the namespace's own root.
        move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Mount))?;
        fchdir(root)?;
        Ok(chroot(".")?)
    };
    let (home, there) = (place("thread-self")?, place(process)?);
    // Half way there is not home.
    let done = enter(&there).map(|()| act());
    enter(&home)?;
    done
}

/// Unmounts a file system in all namespaces, or in none if anybody uses it. `device` is the number that its files have.
///
/// # Errors
/// EBUSY where it is used; from the system.
pub fn unmount_everywhere(device: (u32, u32)) -> io::Result<()> {
    // The kernel refuses to mark as expired what is in use, and otherwise leaves it where it is.
    for flags in [UnmountFlags::EXPIRE, UnmountFlags::empty()] {
        for process in one_of_each_namespace()? {
            let mounts = mountinfo::of(process)?.into_iter().rev().filter(|mount| mount.device == device);
            let points: Vec<String> = mounts.map(|mount| mount.point).collect();
            if !points.is_empty() {
                of(&process.to_string(), || {
                    points.iter().try_for_each(|point| unmount_one(point, device, flags))
                })??;
            }
        }
    }
    Ok(())
}

fn unmount_one(point: &str, device: (u32, u32), flags: UnmountFlags) -> Result<(), Errno> {
    let there = statx(CWD, point, AtFlags::STATX_DONT_SYNC, StatxFlags::empty())?;
    if (there.stx_dev_major, there.stx_dev_minor) != device {
        // Somebody has mounted something on top of it.
        return Err(Errno::BUSY);
    }
    match unmount(point, flags | UnmountFlags::NOFOLLOW) {
        Err(Errno::AGAIN) if flags == UnmountFlags::EXPIRE => Ok(()),
        done => done,
    }
}

/// Processes that together see all mounts.
fn one_of_each_namespace() -> io::Result<impl Iterator<Item = i32>> {
    let mut found = BTreeMap::new();
    for entry in std::fs::read_dir("/proc")? {
        let entry = entry?;
        let Some(process) = entry.file_name().to_str().and_then(|name| name.parse().ok()) else { continue };
        // It may have ended.
        let Ok(namespace) = entry.path().join("ns/mnt").read_link() else { continue };
        found.entry(namespace).or_insert(process);
    }
    Ok(found.into_values())
}
