//! A server's file system: an overlay over the host's root, plus its own /proc, /sys, /dev, /run and /tmp.
//!
//! Writes to the overlay survive reboots and power cuts, because they go to the host's page cache. Power cuts
//! affect only volumes.

mod commands;
pub mod devices;
mod first_boot;

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use rustix::mount::{
    MountFlags, MountPropagationFlags, UnmountFlags, mount, mount_bind, mount_change, mount_remount, unmount,
};

use crate::catalog;
use crate::cgroup;
use crate::clock;
use crate::error::{Context, Result};
use crate::layout::{Lab, STATE_ROOT};
use crate::state::{Init, Server};
use crate::systemd;
use block::mountinfo::{self, Mount};

/// The path of the `lockstep` executable inside a server.
pub const PROGRAM: &str = "/usr/local/bin/lockstep";

fn mkdir(path: &Path) -> Result<()> {
    fs::create_dir_all(path).context(|| format!("create {}", path.display()))
}

fn mount_new(kind: &str, target: &Path, flags: MountFlags, data: &str) -> Result<()> {
    mkdir(target)?;
    let data = std::ffi::CString::new(data).map_err(io::Error::from).context(|| "mount options".into())?;
    mount(kind, target, kind, flags, Some(data.as_c_str()))
        .context(|| format!("mount {kind} on {}", target.display()))
}

/// Builds the root file system of a test lab server as an overlay of the host's, and switches to it with
/// pivot_root(2). The caller must be the first process in new mount and PID namespaces.
pub fn enter(lab: &Lab, server: &Server) -> Result<()> {
    let private = MountPropagationFlags::PRIVATE | MountPropagationFlags::REC;
    mount_change("/", private).context(|| "make mounts private".into())?;
    let directory = lab.server_dir(server.id);
    let root = directory.join("root");
    let disks = host_disks()?;
    overlay(Path::new("/"), &directory, &root)?;
    for (index, point) in disks.iter().enumerate() {
        let target = root.join(point.strip_prefix("/").unwrap_or(point));
        overlay(point, &directory.join("disks").join(index.to_string()), &target)?;
    }
    let own = directory.join("lockstep");
    mkdir(&own)?;
    // On the host this directory holds all servers' roots and volumes. Hide it behind the server's own.
    let shared = root.join("var/lib/lockstep");
    mkdir(&shared)?;
    mount_bind(&own, &shared).context(|| format!("bind {}", shared.display()))?;
    bind_program(&root)?;
    mount_kernel_file_systems(&root)?;
    bind_exempt_cgroups(lab, server, &root)?;
    devices::create_devices(&root)?;
    first_boot::write_files(&directory, &root, server)?;
    if server.init == Init::Systemd {
        systemd::files::prepare_boot(&root, server)?;
        clock::write_systemd_drop_in(lab, server, &root)?;
    }
    std::env::set_current_dir(&root).context(|| format!("enter {}", root.display()))?;
    rustix::process::pivot_root(".", ".").context(|| "pivot_root".into())?;
    unmount(".", UnmountFlags::DETACH).context(|| "unmount the host's root".into())?;
    std::env::set_current_dir("/").context(|| "enter /".into())?;
    // Use shared propagation, as systemd does on a real machine, so that unmounts reach services with their
    // own mount namespace.
    let shared = MountPropagationFlags::SHARED | MountPropagationFlags::REC;
    mount_change("/", shared).context(|| "make mounts shared".into())?;
    commands::install(server)
}

/// Mounts an overlay of `lower` on `target`, with its upper and work directories in `directory`.
fn overlay(lower: &Path, directory: &Path, target: &Path) -> Result<()> {
    let upper = directory.join("upper");
    let work = directory.join("work");
    mkdir(&upper)?;
    mkdir(&work)?;
    let layers =
        format!("lowerdir={},upperdir={},workdir={}", lower.display(), upper.display(), work.display());
    mount_new("overlay", target, MountFlags::empty(), &layers)
}

/// Lists the host's separately mounted system directories, such as /usr or /var, in mount order. An overlay
/// covers one file system, so each needs its own.
fn host_disks() -> Result<Vec<PathBuf>> {
    let mounts = mountinfo::own().context(|| "list the host's mounts".into())?;
    let mut points: Vec<PathBuf> = Vec::new();
    for mount in mounts.iter().filter(|mount| is_system_mount(mount)) {
        let point = PathBuf::from(&mount.point);
        // In a container, single files can be mount points too.
        if !points.contains(&point) && point.is_dir() {
            points.push(point);
        }
    }
    Ok(points)
}

fn is_system_mount(mount: &Mount) -> bool {
    const SYSTEM: [&str; 7] = ["/usr", "/var", "/opt", "/home", "/srv", "/etc", "/root"];
    let point = Path::new(&mount.point);
    // Skip FUSE mounts: if their daemon is dead, no server could boot.
    let on_a_disk = mount.device.0 != 0 && !mount.kind.starts_with("fuse");
    // These characters are special in overlay's mount options.
    let plain = !mount.point.contains([':', ',', '\\']);
    on_a_disk && plain && !point.starts_with(STATE_ROOT) && SYSTEM.iter().any(|top| point.starts_with(top))
}

/// Bind-mounts the running executable into the server, so that a rebuild on the host does not affect it.
fn bind_program(root: &Path) -> Result<()> {
    let target = root.join(PROGRAM.trim_start_matches('/'));
    mkdir(target.parent().unwrap_or(root))?;
    if !target.exists() {
        File::create(&target).context(|| format!("create {}", target.display()))?;
    }
    let running = fs::read_link("/proc/self/exe").context(|| "find the running program".into())?;
    if mount_bind(&running, &target).is_err() {
        // The file was replaced on the host since this process started, so copy the running image.
        let copy = || -> io::Result<()> {
            fs::copy("/proc/self/exe", &target)?;
            fs::set_permissions(&target, fs::Permissions::from_mode(0o755))
        };
        copy().context(|| format!("copy this program to {}", target.display()))?;
    }
    Ok(())
}

/// Bind-mounts `cgroup.procs` files into a lab server's /run/lockstep. Block device daemons use them to move
/// out of the cgroups that enforce the server's resource limits.
fn bind_exempt_cgroups(lab: &Lab, server: &Server, root: &Path) -> Result<()> {
    for (name, procs) in cgroup::exempt_procs_files(lab, server.id) {
        let target = root.join("run/lockstep").join(name);
        mkdir(target.parent().unwrap_or(root))?;
        File::create(&target).context(|| format!("create {}", target.display()))?;
        mount_bind(&procs, &target).context(|| format!("bind {}", target.display()))?;
    }
    Ok(())
}

fn mount_kernel_file_systems(root: &Path) -> Result<()> {
    let plain = MountFlags::NOSUID | MountFlags::NODEV | MountFlags::NOEXEC;
    let no_devices = MountFlags::NOSUID | MountFlags::NODEV;
    mount_new("proc", &root.join("proc"), plain, "")?;
    // Through this file, root in a server could power off the host.
    let trigger = root.join("proc/sysrq-trigger");
    if trigger.exists() {
        mount_bind(&trigger, &trigger)
            .and_then(|()| mount_remount(&trigger, MountFlags::BIND | MountFlags::RDONLY | plain, ""))
            .context(|| "make /proc/sysrq-trigger read-only".into())?;
    }
    mount_new("sysfs", &root.join("sys"), plain, "")?;
    mount_new("tmpfs", &root.join("dev"), MountFlags::NOSUID, "mode=755,size=16m")?;
    mount_new(
        "devpts",
        &root.join("dev/pts"),
        MountFlags::NOEXEC,
        "newinstance,mode=620,gid=5,ptmxmode=666",
    )?;
    mount_new("tmpfs", &root.join("dev/shm"), no_devices, "mode=1777")?;
    mount_new("tmpfs", &root.join("run"), no_devices, "mode=755")?;
    mount_new("tmpfs", &root.join("tmp"), no_devices, "mode=1777")?;
    mkdir(&root.join("run/lock"))
}

fn image(server: &Server) -> Option<&'static catalog::Image> {
    catalog::IMAGES.iter().find(|image| image.id == server.image)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_system_directories_on_disks_get_overlays() {
        let mount = |kind: &str, point: &str, major| Mount {
            device: (major, 1),
            root: "/".into(),
            point: point.into(),
            kind: kind.into(),
            source: String::new(),
            options: String::new(),
            super_options: String::new(),
        };
        assert!(is_system_mount(&mount("ext4", "/var", 8)));
        assert!(!is_system_mount(&mount("ext4", "/mnt", 8)));
        assert!(!is_system_mount(&mount("tmpfs", "/var/tmp", 0)));
        assert!(!is_system_mount(&mount("fuseblk.gfs2", "/var/tmp/shared", 7)));
    }
}
