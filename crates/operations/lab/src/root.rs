//! A server's file system: an overlay over the host's root, plus its own /proc, /sys, /dev, /run and /tmp.
//!
//! Writes to the overlay survive reboots and power cuts, because they go to the host's page cache. Power cuts
//! affect only volumes.

use std::fs::{self, File};
use std::io::{self, Write};
use std::net::Ipv4Addr;
use std::os::unix::fs::{FileTypeExt, MetadataExt, OpenOptionsExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::fs::{CWD, FileType, Mode, makedev, mknodat};
use rustix::mount::{
    MountFlags, MountPropagationFlags, UnmountFlags, mount, mount_bind, mount_change, mount_remount, unmount,
};

use crate::catalog;
use crate::cgroup;
use crate::clock;
use crate::era;
use crate::error::{Context, Result};
use crate::layout::{Lab, STATE_ROOT};
use crate::state::{Init, Server};
use crate::systemd;
use block::mountinfo::{self, Mount};

/// The path of the `lockstep` executable inside a server.
pub const PROGRAM: &str = "/usr/local/bin/lockstep";

/// The name, major and minor number of the character devices in every server.
const CHARACTER_DEVICES: &[(&str, u32, u32)] =
    &[("null", 1, 3), ("zero", 1, 5), ("full", 1, 7), ("random", 1, 8), ("urandom", 1, 9), ("tty", 5, 0)];

/// The device nodes that are copied from the host if it has them.
const HOST_DEVICES: &[&str] = &["fuse", "loop-control", "net/tun", "ublk-control"];

/// The number of loop device nodes in a server, for its own mounts and for block devices served in user
/// space.
const LOOP_DEVICES: u32 = 256;

/// The shutdown commands that are replaced with scripts under the minimal init.
const POWER_COMMANDS: &[&str] = &["reboot", "poweroff", "halt", "shutdown"];

fn mkdir(path: &Path) -> Result<()> {
    fs::create_dir_all(path).context(|| format!("create {}", path.display()))
}

fn mount_new(kind: &str, target: &Path, flags: MountFlags, data: &str) -> Result<()> {
    mkdir(target)?;
    let data = std::ffi::CString::new(data).map_err(io::Error::from).context(|| "mount options".into())?;
    mount(kind, target, kind, flags, Some(data.as_c_str()))
        .context(|| format!("mount {kind} on {}", target.display()))
}

/// Builds the server's file system and pivots into it. The caller must be the first process in new mount and
/// PID namespaces.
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
    create_devices(&root)?;
    first_boot(&directory, &root, server)?;
    if server.init == Init::Systemd {
        systemd::prepare_boot(&root, server)?;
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
    install_commands(server)
}

/// Mounts an overlay of `lower` on `target`, with its upper and work directories in `directory`.
fn overlay(lower: &Path, directory: &Path, target: &Path) -> Result<()> {
    let (upper, work) = (directory.join("upper"), directory.join("work"));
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

/// Bind-mounts the `cgroup.procs` files through which block device daemons leave the server's limits into
/// /run/lockstep.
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

/// Creates a device node, replacing any other file of that name. An identical block device node is kept.
pub fn make_node(path: &Path, kind: FileType, device: (u32, u32), mode: u32) -> Result<()> {
    if let Ok(existing) = fs::symlink_metadata(path) {
        if existing.rdev() == makedev(device.0, device.1) && existing.file_type().is_block_device() {
            return Ok(());
        }
        fs::remove_file(path).context(|| format!("replace {}", path.display()))?;
    }
    mknodat(CWD, path, kind, Mode::from_raw_mode(mode), makedev(device.0, device.1))
        .context(|| format!("make {}", path.display()))?;
    // mknod applied the umask to the mode.
    fs::set_permissions(path, fs::Permissions::from_mode(mode))
        .context(|| format!("chmod {}", path.display()))
}

fn create_devices(root: &Path) -> Result<()> {
    let dev = root.join("dev");
    for &(name, major, minor) in CHARACTER_DEVICES {
        make_node(&dev.join(name), FileType::CharacterDevice, (major, minor), 0o666)?;
    }
    for name in HOST_DEVICES {
        let Ok(host) = fs::metadata(Path::new("/dev").join(name)) else { continue };
        let path = dev.join(name);
        mkdir(path.parent().unwrap_or(&dev))?;
        let device = (rustix::fs::major(host.rdev()), rustix::fs::minor(host.rdev()));
        make_node(&path, FileType::CharacterDevice, device, host.mode() & 0o777)?;
    }
    for index in 0..LOOP_DEVICES {
        make_node(&dev.join(format!("loop{index}")), FileType::BlockDevice, (7, index), 0o660)?;
    }
    let links = [
        ("pts/ptmx", "ptmx"),
        ("/proc/self/fd", "fd"),
        ("/proc/self/fd/0", "stdin"),
        ("/proc/self/fd/1", "stdout"),
        ("/proc/self/fd/2", "stderr"),
    ];
    links.iter().try_for_each(|(to, name)| {
        symlink(to, dev.join(name)).context(|| format!("link {name} in the server's /dev"))
    })
}

/// On a server's first boot, writes its host name, default configuration and injected files.
fn first_boot(directory: &Path, root: &Path, server: &Server) -> Result<()> {
    let done = directory.join("born");
    if done.exists() {
        return Ok(());
    }
    let write = |path: &str, text: String| -> Result<()> {
        let path = root.join(path);
        mkdir(path.parent().unwrap_or(root))?;
        fs::write(&path, text).context(|| format!("write {}", path.display()))
    };
    let own = server.own_address().unwrap_or(Ipv4Addr::new(127, 0, 1, 1));
    write("etc/hostname", format!("{}\n", server.name))?;
    write("etc/hosts", format!("127.0.0.1 localhost\n::1 localhost\n{own} {}\n", server.name))?;
    if server.init == Init::Systemd {
        systemd::first_boot(root, server)?;
    }
    mkdir(&root.join("etc/drbd.d"))?;
    if !root.join("etc/drbd.conf").exists() {
        let includes = "include \"drbd.d/global_common.conf\";\ninclude \"drbd.d/*.res\";\n";
        write("etc/drbd.conf", includes.to_owned())?;
    }
    if !root.join("etc/drbd.d/global_common.conf").exists() {
        let sections = "global {\n\tusage-count no;\n}\n\ncommon {\n\tprotocol C;\n\n\tsyncer {\n\t}\n}\n";
        write("etc/drbd.d/global_common.conf", sections.to_owned())?;
    }
    for (path, text) in image(server).and_then(|image| image.distribution).map_or(&[][..], |d| d.files) {
        write(path, (*text).to_owned())?;
    }
    for (index, file) in server.inject.iter().enumerate() {
        inject(&directory.join("inject").join(index.to_string()), root, &file.path, file.mode)?;
    }
    File::create(&done).map(drop).context(|| format!("create {}", done.display()))
}

/// Copies an injected file into the server. New directories below /root get mode 0700, as ssh requires.
fn inject(source: &Path, root: &Path, inside: &str, mode: u32) -> Result<()> {
    let target = root.join(inside.trim_start_matches('/'));
    let mut missing: Vec<PathBuf> =
        target.ancestors().skip(1).take_while(|path| !path.exists()).map(Path::to_owned).collect();
    while let Some(directory) = missing.pop() {
        let mode = if directory.starts_with(root.join("root")) { 0o700 } else { 0o755 };
        fs::create_dir(&directory)
            .and_then(|()| fs::set_permissions(&directory, fs::Permissions::from_mode(mode)))
            .context(|| format!("create {}", directory.display()))?;
    }
    let copy = || -> io::Result<()> {
        let bytes = fs::read(source)?;
        let mut file =
            fs::OpenOptions::new().create(true).write(true).truncate(true).mode(mode).open(&target)?;
        file.write_all(&bytes)?;
        file.set_permissions(fs::Permissions::from_mode(mode))
    };
    copy().context(|| format!("write {inside} in the server"))
}

/// Installs symlinks so that Lockstep's commands take precedence over the host's. `lockstep --names` lists
/// each name with its directory. mount(8) searches only /sbin and cluster managers only /usr/lib/ocf, so
/// helpers and agents are linked there too.
fn install_commands(server: &Server) -> Result<()> {
    if server.image == catalog::ORIGINALS {
        return install_power_commands(server);
    }
    // Install the stand-in scripts first, so that Lockstep's real commands replace them.
    if let Some(image) = image(server) {
        era::install_scripts(image, |path, text| write_script(&Path::new("/").join(path), text))?;
    }
    let listing =
        Command::new(PROGRAM).arg("--names").output().context(|| format!("run {PROGRAM} --names"))?;
    for line in String::from_utf8_lossy(&listing.stdout).lines() {
        let Some((name, directory)) = line.split_once(' ') else { continue };
        if name == "nova" {
            // Labs are managed from the host only.
            continue;
        }
        let directory = Path::new("/usr/local").join(directory);
        mkdir(&directory)?;
        link(&directory.join(name))?;
        if name.starts_with("mount.") {
            link(&Path::new("/sbin").join(name))?;
        }
        if let Ok(agents) = directory.strip_prefix("/usr/local/lib/ocf") {
            let ocf_directory = Path::new("/usr/lib/ocf").join(agents);
            mkdir(&ocf_directory)?;
            link(&ocf_directory.join(name))?;
        }
    }
    if server.init == Init::Systemd {
        systemd::install_units()?;
    }
    install_power_commands(server)
}

/// Returns the image that the server was booted from.
fn image(server: &Server) -> Option<&'static catalog::Image> {
    catalog::IMAGES.iter().find(|image| image.id == server.image)
}

/// Installs `reboot` and the other shutdown commands for the minimal init. systemd brings its own.
fn install_power_commands(server: &Server) -> Result<()> {
    if server.init == Init::Systemd {
        return Ok(());
    }
    POWER_COMMANDS.iter().try_for_each(|word| {
        let path = Path::new("/usr/local/sbin").join(word);
        write_script(&path, &format!("#!/bin/sh\nexec {PROGRAM} lab server-power {word} \"$@\"\n"))
    })
}

/// Writes an executable script in the server.
fn write_script(path: &Path, text: &str) -> Result<()> {
    mkdir(path.parent().unwrap_or(Path::new("/")))?;
    // Never write through a symlink: it may point to the host's `lockstep` executable.
    if fs::symlink_metadata(path).is_ok_and(|existing| existing.is_symlink()) {
        fs::remove_file(path).context(|| format!("replace {}", path.display()))?;
    }
    fs::write(path, text)
        .and_then(|()| fs::set_permissions(path, fs::Permissions::from_mode(0o755)))
        .context(|| format!("write {}", path.display()))
}

fn link(path: &Path) -> Result<()> {
    if fs::read_link(path).is_ok_and(|target| target == Path::new(PROGRAM)) {
        return Ok(());
    }
    if fs::symlink_metadata(path).is_ok() {
        fs::remove_file(path).context(|| format!("replace {}", path.display()))?;
    }
    symlink(PROGRAM, path).context(|| format!("link {}", path.display()))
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
            super_options: String::new(),
        };
        assert!(is_system_mount(&mount("ext4", "/var", 8)));
        assert!(!is_system_mount(&mount("ext4", "/mnt", 8)));
        assert!(!is_system_mount(&mount("tmpfs", "/var/tmp", 0)));
        assert!(!is_system_mount(&mount("fuseblk.gfs2", "/var/tmp/shared", 7)));
    }
}
