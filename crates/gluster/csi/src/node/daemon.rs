//! `lockstep csi mount`: starts a mount's daemon outside the plug-in's pod.
//!
//! A container runtime kills every process in a container's cgroup and PID namespace, and then deletes its files. So
//! this process joins the node's namespaces and cgroups, and builds a root from the files in the state directory.

use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};

use block::mountinfo;
use rustix::fs::CWD;
use rustix::mount::{self, MountFlags, MountPropagationFlags, MoveMountFlags, OpenTreeFlags, UnmountFlags};
use rustix::thread::{self, UnshareFlags};

use super::daemon_files::PROGRAM;
use super::logs::{self, DIRECTORY as LOGS};
use super::state_directory::StateDirectory;
use crate::errors::about;

/// The mount namespace comes last, because it changes what /proc is.
const NAMESPACES: [&str; 5] = ["cgroup", "ipc", "net", "uts", "mnt"];

/// Pods with a user namespace need ID-mapped mounts. The kernel alone then checks permissions, so it must know ACLs.
const DEFAULT_OPTIONS: &str = "idmap,acl";

const CGROUP: &str = "lockstep-csi";

/// The daemons' status sockets, which `lockstep status` reads on the node and in the plug-in's pod.
const SOCKETS: &str = "/run/lockstep/observe";

/// Where the daemon's root has the copied files.
const FILES: &str = "/files";

/// The symbolic links in the daemon's root, each with its target.
const LINKS: [(&str, &str); 6] = [
    ("/usr", "files/usr"),
    ("/lib", "usr/lib"),
    ("/lib64", "usr/lib64"),
    ("/etc", "files/etc"),
    ("/var/lib/glusterd", "/files/var/lib/glusterd"),
    ("/var/run", "/run"),
];

#[derive(clap::Args)]
pub struct MountArguments {
    state_directory: PathBuf,
    name: String,
    source: String,
    options: String,
}

/// Returns the exit status of `mount.glusterfs`. No other thread may have been started.
pub fn mount(arguments: &MountArguments) -> io::Result<ExitStatus> {
    let MountArguments { state_directory, name, source, options } = arguments;
    let state = StateDirectory::new(state_directory);
    let directory = state.mount(name);
    join_node(state.path())?;
    leave_cgroups()?;
    enter_root(&state.daemon_files(), directory.path()).map_err(about("cannot build the daemon's root"))?;
    let mut command = Command::new(Path::new("/usr").join(PROGRAM));
    command.arg("mount.glusterfs").arg(source).arg(directory.mount_point());
    command.arg("-o").arg(format!("log-file={},{DEFAULT_OPTIONS},{options}", logs::path(name)));
    command.env_clear().stdin(Stdio::null()).status().map_err(about("cannot run mount.glusterfs"))
}

fn join_node(state: &Path) -> io::Result<()> {
    let identity = |path: &Path| fs::metadata(path).map(|found| (found.dev(), found.ino()));
    let own = identity(state)?;
    if rustix::process::getppid().is_some_and(rustix::process::Pid::is_init) {
        return Err(io::Error::other(
            "the plug-in is process 1, so its mounts would end with it: its pod needs `hostPID: true`",
        ));
    }
    let join = || {
        let namespaces = NAMESPACES.map(|name| File::open(format!("/proc/1/ns/{name}")));
        namespaces
            .into_iter()
            .try_for_each(|file| Ok::<_, io::Error>(thread::move_into_link_name_space(file?.as_fd(), None)?))
    };
    join().map_err(about("cannot join the node's namespaces, for which the plug-in must be privileged"))?;
    if identity(state).ok() != Some(own) {
        return Err(io::Error::other(format!(
            "{} must be the same directory on the node and in the plug-in's pod, which needs `hostPID: true`",
            state.display()
        )));
    }
    Ok(())
}

fn leave_cgroups() -> io::Result<()> {
    for hierarchy in mountinfo::own()?.iter().filter(|mount| mount.point.starts_with("/sys/fs/cgroup")) {
        let cgroup = match hierarchy.kind.as_str() {
            // A new cpuset would have no processors.
            "cgroup" => PathBuf::from(&hierarchy.point),
            // If the node is itself a container, its root can have no processes.
            "cgroup2" => Path::new(&hierarchy.point).join(CGROUP),
            _ => continue,
        };
        let joined = fs::create_dir_all(&cgroup).and_then(|()| fs::write(cgroup.join("cgroup.procs"), "0"));
        joined.map_err(about(format_args!("cannot leave the pod's cgroup for {}", cgroup.display())))?;
    }
    Ok(())
}

/// Enters a mount namespace that keeps none of the node's other mounts busy. Only mounts below `shared` propagate to the node.
fn enter_root(files: &Path, shared: &Path) -> io::Result<()> {
    [LOGS, SOCKETS].into_iter().try_for_each(fs::create_dir_all)?;
    // SAFETY: no descriptor table is unshared.
    unsafe { thread::unshare_unsafe(UnshareFlags::NEWNS) }?;
    let shared_tree = clone_tree(shared)?;
    mount::mount_change("/", MountPropagationFlags::PRIVATE | MountPropagationFlags::REC)?;
    let mut trees = vec![(clone_tree(files)?, Path::new(FILES))];
    for path in ["/dev", "/proc", "/sys", LOGS, SOCKETS].map(Path::new) {
        trees.push((clone_tree(path)?, path));
    }
    trees.push((shared_tree, shared));

    mount::mount("tmpfs", shared, "tmpfs", MountFlags::NOSUID | MountFlags::NODEV, c"mode=755,size=64m")?;
    std::env::set_current_dir(shared)?;
    rustix::process::pivot_root(".", ".")?;
    mount::unmount(".", UnmountFlags::DETACH)?;
    std::env::set_current_dir("/")?;
    for (tree, path) in trees {
        fs::create_dir_all(path)?;
        mount::move_mount(tree, "", CWD, path, MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH)?;
    }
    // This also clears `noexec`, which some nodes have on /var.
    mount::mount_remount(FILES, MountFlags::BIND | MountFlags::RDONLY | MountFlags::NOSUID, "")?;
    fs::create_dir_all("/var/lib")?;
    LINKS.into_iter().try_for_each(|(link, target)| symlink(target, link))
}

/// A bind mount of `path`, without the mounts below it, that is not attached yet.
fn clone_tree(path: &Path) -> io::Result<OwnedFd> {
    mount::open_tree(CWD, path, OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC)
        .map_err(about(path.display()))
}
