//! Prepares a server's root for systemd: units, masks, drop-ins and read-only kernel settings.

use std::fs;
use std::io;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use rustix::mount::{MountFlags, mount_bind, mount_bind_recursive, mount_remount};
use uuid::Uuid;

use crate::catalog;
use crate::error::{Context, Result};
use crate::root::PROGRAM;
use crate::state::Server;

/// The directory for systemd units that take precedence over the distribution's, relative to a lab server's
/// root.
const UNITS: &str = "usr/local/lib/systemd/system";

/// The units to mask: those for hardware, login terminals, and settings of the host's kernel.
const MASKED: &[&str] = &[
    "console-getty.service",
    "dev-hugepages.mount",
    "getty-static.service",
    "getty.target",
    "hwclock.service",
    "kmod-static-nodes.service",
    "modprobe@.service",
    "proc-sys-fs-binfmt_misc.automount",
    "proc-sys-fs-binfmt_misc.mount",
    "sys-fs-fuse-connections.mount",
    "sys-kernel-config.mount",
    "sys-kernel-debug.mount",
    "sys-kernel-tracing.mount",
    "systemd-ask-password-console.path",
    "systemd-ask-password-wall.path",
    "systemd-binfmt.service",
    "systemd-boot-system-token.service",
    "systemd-firstboot.service",
    "systemd-hwdb-update.service",
    "systemd-journald-audit.socket",
    "systemd-machine-id-commit.service",
    "systemd-modules-load.service",
    "systemd-networkd.service",
    "systemd-networkd.socket",
    "systemd-pstore.service",
    "systemd-random-seed.service",
    "systemd-remount-fs.service",
    "systemd-resolved.service",
    "systemd-rfkill.socket",
    "systemd-sysctl.service",
    "systemd-sysusers.service",
    "systemd-timesyncd.service",
    "systemd-tmpfiles-setup-dev.service",
    "systemd-udev-trigger.service",
    "systemd-udevd-control.socket",
    "systemd-udevd-kernel.socket",
    "systemd-udevd.service",
];

/// The mount points in a lab server that must stay mounted until the last steps of a shutdown.
const BASE_MOUNTS: &[&str] = &[
    "run-lockstep-cgroup.procs.mount",
    "run-lockstep-cgroup.cpu.procs.mount",
    "usr-local-bin-lockstep.mount",
    "var-lib-lockstep.mount",
];

/// The path, mode and contents of each file that is added to every container of the test lab that boots
/// systemd.
const FILES: &[(&str, u32, &str)] = &[
    ("usr/local/lib/systemd/system/lab-sessions.service", 0o644, include_str!("lab-sessions.service")),
    (
        "usr/local/lib/systemd/system/lab-sessions-end.service",
        0o644,
        include_str!("lab-sessions-end.service"),
    ),
    ("usr/local/lib/systemd/system/lab-unmount.service", 0o644, include_str!("lab-unmount.service")),
    ("usr/local/lib/systemd/system-generators/lab-fstab", 0o755, include_str!("lab-fstab")),
    ("usr/lib/systemd/system-shutdown/lab-last", 0o755, include_str!("lab-last")),
    ("usr/local/sbin/chkconfig", 0o755, include_str!("chkconfig")),
    ("usr/local/sbin/update-rc.d", 0o755, include_str!("update-rc.d")),
    ("run/systemd/system.conf.d/lab.conf", 0o644, include_str!("system.conf")),
    ("run/systemd/journald.conf.d/lab.conf", 0o644, include_str!("journald.conf")),
];

/// The units that are always enabled, each with the target that wants it.
const ALWAYS_ENABLED: &[(&str, &str)] = &[
    ("/usr/local/lib/systemd/system/lab-sessions.service", "multi-user.target"),
    ("/usr/local/lib/systemd/system/lab-sessions-end.service", "multi-user.target"),
    ("/usr/local/lib/systemd/system/lab-unmount.service", "sysinit.target"),
    ("/lib/systemd/system/remote-fs.target", "multi-user.target"),
];

/// On a server's first boot, disables the host's services, empties /etc/fstab and sets the machine id.
pub fn first_boot(root: &Path, server: &Server) -> Result<()> {
    let enabled = root.join("etc/systemd/system");
    for entry in fs::read_dir(&enabled).into_iter().flatten().flatten() {
        let path = entry.path();
        let name = entry.file_name().to_string_lossy().into_owned();
        let done = if name.ends_with(".wants") || name.ends_with(".requires") {
            fs::remove_dir_all(&path)
        } else if path.is_symlink() {
            fs::remove_file(&path)
        } else {
            Ok(())
        };
        done.context(|| format!("disable {name} in the server"))?;
    }
    for level in "0123456S".chars() {
        let directory = root.join(format!("etc/rc{level}.d"));
        for entry in fs::read_dir(&directory).into_iter().flatten().flatten() {
            fs::remove_file(entry.path()).context(|| format!("remove {}", entry.path().display()))?;
        }
    }
    write(root, "etc/fstab", 0o644, "# A server's root is mounted when it boots.\n")?;
    write(root, "etc/machine-id", 0o444, &format!("{}\n", server.id.simple()))?;
    let bus = root.join("var/lib/dbus/machine-id");
    if bus.is_file() && !bus.is_symlink() {
        write(root, "var/lib/dbus/machine-id", 0o444, &format!("{}\n", server.id.simple()))?;
    }
    let journal = root.join("var/log/journal");
    fs::create_dir_all(&journal).context(|| format!("create {}", journal.display()))
}

/// Writes the lab's units, masks and drop-ins before each boot. /proc, /sys and /run must be mounted below
/// `root`.
pub fn prepare_boot(root: &Path, server: &Server) -> Result<()> {
    for (path, mode, text) in FILES {
        write(root, path, *mode, text)?;
    }
    let image = catalog::IMAGES.iter().find(|image| image.id == server.image);
    if let Some(era) = image.and_then(|image| image.era) {
        let text = format!("[Manager]\nDefaultEnvironment=LOCKSTEP_ERA={era}\n");
        write(root, "run/systemd/system.conf.d/lab-era.conf", 0o644, &text)?;
    }
    let masks = root.join("run/systemd/system");
    fs::create_dir_all(&masks).context(|| format!("create {}", masks.display()))?;
    for unit in MASKED {
        symlink("/dev/null", masks.join(unit)).context(|| format!("mask {unit}"))?;
    }
    for mount in BASE_MOUNTS {
        let path = format!("run/systemd/system/{mount}.d/lab.conf");
        write(root, &path, 0o644, "[Unit]\nDefaultDependencies=no\n")?;
    }
    // A failed mount must not start emergency mode: the server has no console, and is repaired with `nova
    // ssh`.
    write(root, "run/systemd/system/local-fs.target.d/lab.conf", 0o644, "[Unit]\nOnFailure=\n")?;
    for (unit, target) in ALWAYS_ENABLED {
        let wants = root.join(format!("run/systemd/system/{target}.wants"));
        fs::create_dir_all(&wants).context(|| format!("create {}", wants.display()))?;
        let name = Path::new(unit).file_name().unwrap_or_default();
        symlink(unit, wants.join(name)).context(|| format!("have {target} start {unit}"))?;
    }
    protect_host_settings(root)
}

/// Makes /sys and /proc/sys read-only, so that systemd neither manages devices nor changes the host's kernel
/// settings. /proc/sys/net stays writable, because it belongs to the server's namespace.
fn protect_host_settings(root: &Path) -> Result<()> {
    let settings = root.join("proc/sys");
    let network = settings.join("net");
    // The journal separates boots by this id. The kernel's own changes only when the host reboots.
    let boot_id = root.join("run/lockstep/boot_id");
    write(root, "run/lockstep/boot_id", 0o444, &format!("{}\n", Uuid::new_v4()))?;
    mount_bind(&boot_id, settings.join("kernel/random/boot_id"))
        .context(|| "bind the server's boot id".into())?;
    mount_bind_recursive(&settings, &settings).context(|| "bind /proc/sys".into())?;
    mount_bind(&network, &network).context(|| "bind /proc/sys/net".into())?;
    let flags =
        MountFlags::BIND | MountFlags::RDONLY | MountFlags::NOSUID | MountFlags::NODEV | MountFlags::NOEXEC;
    for path in [settings, root.join("sys")] {
        mount_remount(&path, flags, "").context(|| format!("make {} read-only", path.display()))?;
    }
    Ok(())
}

/// Installs the units that `lockstep --units` lists, ahead of the distribution's. Runs inside the server.
pub fn install_units() -> Result<()> {
    let run = |words: &[&str]| -> Result<Vec<u8>> {
        let output = Command::new(PROGRAM).args(words).output();
        output.map(|output| output.stdout).context(|| format!("run {PROGRAM} {}", words.join(" ")))
    };
    for name in String::from_utf8_lossy(&run(&["--units"])?).lines() {
        let text = run(&["--units", name])?;
        write(Path::new("/"), &format!("{UNITS}/{name}"), 0o644, &String::from_utf8_lossy(&text))?;
    }
    Ok(())
}

fn write(root: &Path, path: &str, mode: u32, text: &str) -> Result<()> {
    use std::os::unix::fs::PermissionsExt;
    let path = root.join(path);
    let put = || -> io::Result<()> {
        path.parent().map_or(Ok(()), fs::create_dir_all)?;
        // Replace the file: the host's may be read-only, or a symlink to anywhere.
        match fs::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        fs::write(&path, text)?;
        fs::set_permissions(&path, fs::Permissions::from_mode(mode))
    };
    put().context(|| format!("write {}", path.display()))
}
