//! Servers with systemd: preparing their root, starting systemd, and waiting for the boot.
//!
//! A server has the host's programs and unit files, but none of the host's services is enabled, and units
//! that need hardware are masked. The lab adds units for `nova ssh` sessions and for the last steps of a
//! shutdown.

pub mod manager;

use std::ffi::CString;
use std::fs;
use std::io;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use rustix::mount::{MountFlags, mount, mount_bind, mount_bind_recursive, mount_remount};
use uuid::Uuid;

use crate::catalog;
use crate::cgroup::Tracking;
use crate::error::{Context, Error, Result};
use crate::incarnation::{Incarnation, Status};
use crate::layout::Lab;
use crate::root::PROGRAM;
use crate::ssh;
use crate::state::Server;

/// The path of systemd on Debian and its derivatives.
pub const PROGRAM_FILE: &str = "/lib/systemd/systemd";

/// A file in the server that exists while it accepts `nova ssh` commands.
pub const SESSIONS_FILE: &str = "/run/lockstep/sessions";

/// The unit directory that takes precedence over the distribution's.
const UNITS: &str = "usr/local/lib/systemd/system";

/// How long a server may take to accept commands. Generous, because many servers may boot from one disk at
/// once.
const SESSIONS_TIMEOUT: Duration = Duration::from_secs(60);

/// How long `nova boot` waits for services that are still starting, such as DRBD waiting for its peer.
const RUNNING_TIMEOUT_S: u32 = 10;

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

/// The mounts that must stay until the last steps of a shutdown.
const BASE_MOUNTS: &[&str] = &[
    "run-lockstep-cgroup.procs.mount",
    "run-lockstep-cgroup.cpu.procs.mount",
    "usr-local-bin-lockstep.mount",
    "var-lib-lockstep.mount",
];

/// The path, mode and contents of the files that the lab adds to every server with systemd.
const FILES: &[(&str, u32, &str)] = &[
    (
        "usr/local/lib/systemd/system/lab-sessions.service",
        0o644,
        include_str!("systemd/lab-sessions.service"),
    ),
    (
        "usr/local/lib/systemd/system/lab-sessions-end.service",
        0o644,
        include_str!("systemd/lab-sessions-end.service"),
    ),
    ("usr/local/lib/systemd/system/lab-unmount.service", 0o644, include_str!("systemd/lab-unmount.service")),
    ("usr/local/lib/systemd/system-generators/lab-fstab", 0o755, include_str!("systemd/lab-fstab")),
    ("usr/lib/systemd/system-shutdown/lab-last", 0o755, include_str!("systemd/lab-last")),
    ("usr/local/sbin/chkconfig", 0o755, include_str!("systemd/chkconfig")),
    ("usr/local/sbin/update-rc.d", 0o755, include_str!("systemd/update-rc.d")),
    ("run/systemd/system.conf.d/lab.conf", 0o644, include_str!("systemd/system.conf")),
    ("run/systemd/journald.conf.d/lab.conf", 0o644, include_str!("systemd/journald.conf")),
];

/// The units that are always enabled, each with the target that wants it.
const ALWAYS_ENABLED: &[(&str, &str)] = &[
    ("/usr/local/lib/systemd/system/lab-sessions.service", "multi-user.target"),
    ("/usr/local/lib/systemd/system/lab-sessions-end.service", "multi-user.target"),
    ("/usr/local/lib/systemd/system/lab-unmount.service", "sysinit.target"),
    ("/lib/systemd/system/remote-fs.target", "multi-user.target"),
];

/// Checks that systemd is installed on the host.
pub fn available() -> Result<()> {
    if Path::new(PROGRAM_FILE).exists() {
        return Ok(());
    }
    Err(Error::refused(format!("no {PROGRAM_FILE} here; install systemd, or boot with --init tiny")))
}

/// On a server's first boot, disables the host's services, empties /etc/fstab and sets the machine id.
pub fn first_boot(root: &Path, server: &Server) -> Result<()> {
    let enabled = root.join("etc/systemd/system");
    for entry in fs::read_dir(&enabled).into_iter().flatten().flatten() {
        let (path, name) = (entry.path(), entry.file_name().to_string_lossy().into_owned());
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

/// Creates the server's cgroup namespace and mounts it on /sys/fs/cgroup. Runs in process 1, which must
/// already be in the server's cgroups.
pub fn mount_cgroups(tracking: Option<Tracking>) -> Result<()> {
    // SAFETY: a namespace of this process's own; nothing of memory or descriptors is shared or unshared by it.
    if unsafe { libc::unshare(libc::CLONE_NEWCGROUP) } != 0 {
        return Err(io::Error::last_os_error()).context(|| "make a cgroup namespace".into());
    }
    let flags = MountFlags::NOSUID | MountFlags::NODEV | MountFlags::NOEXEC;
    let top = Path::new("/sys/fs/cgroup");
    match tracking {
        Some(Tracking::Unified) => {
            return mount("cgroup2", top, "cgroup2", flags, None).context(|| "mount cgroup2".into());
        }
        Some(Tracking::Named) => {}
        None => {
            return Err(Error::refused(
                "systemd needs cgroup version 2 or the hierarchy name=systemd of version 1, and neither is mounted; \
                 boot with --init tiny",
            ));
        }
    }
    mount("tmpfs", top, "tmpfs", flags, Some(c"mode=755,size=1m"))
        .context(|| "mount /sys/fs/cgroup".into())?;
    let named = top.join("systemd");
    fs::create_dir(&named).context(|| format!("create {}", named.display()))?;
    mount("cgroup", &named, "cgroup", flags, Some(c"none,name=systemd"))
        .context(|| "mount name=systemd".into())
}

/// Executes systemd in this process. Returns only on failure.
pub fn exec(server: &Server, tracking: Option<Tracking>) -> Error {
    let strings = |texts: &[String]| -> Vec<CString> {
        texts.iter().map(|text| CString::new(text.as_str()).unwrap_or_default()).collect()
    };
    let mut environment = vec![
        "container=lockstep".to_owned(),
        "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin".to_owned(),
    ];
    let image = catalog::IMAGES.iter().find(|image| image.id == server.image);
    environment.extend(image.and_then(|image| image.era).map(|era| format!("LOCKSTEP_ERA={era}")));
    let mut words = vec!["systemd".to_owned()];
    if tracking == Some(Tracking::Named) {
        // Otherwise systemd would mount cgroup v2 itself, and see the host's root cgroup.
        words.extend(
            ["unified_cgroup_hierarchy=0", "legacy_systemd_cgroup_controller=1"]
                .map(|w| format!("systemd.{w}")),
        );
    }
    let (words, environment) = (strings(&words), strings(&environment));
    let pointers = |texts: &[CString]| -> Vec<*const libc::c_char> {
        texts.iter().map(|text| text.as_ptr()).chain([std::ptr::null()]).collect()
    };
    let (argv, envp) = (pointers(&words), pointers(&environment));
    // SAFETY: both vectors end with a null pointer and point to strings that live until the call succeeds.
    unsafe { libc::execve(c"/lib/systemd/systemd".as_ptr(), argv.as_ptr(), envp.as_ptr()) };
    Error::System { operation: format!("run {PROGRAM_FILE}"), source: io::Error::last_os_error() }
}

/// Whether the server currently accepts `nova ssh` commands.
pub fn accepts_commands(incarnation: &Incarnation) -> bool {
    incarnation.host_path(SESSIONS_FILE).exists()
}

/// Waits until a booting server accepts commands, and then up to ten seconds for its services.
pub fn wait_until_up(lab: &Lab, server: &Server) -> Result<()> {
    let deadline = Instant::now() + SESSIONS_TIMEOUT;
    loop {
        let incarnation = Incarnation::load(lab, server.id)?;
        match incarnation {
            Some(incarnation) if incarnation.init.is_alive() && accepts_commands(&incarnation) => break,
            incarnation if Incarnation::status(incarnation.as_ref()) == Status::Shutoff => {
                return Err(boot_error(lab, server, "systemd exited"));
            }
            _ if Instant::now() > deadline => {
                return Err(boot_error(
                    lab,
                    server,
                    &format!("it accepts no commands after {SESSIONS_TIMEOUT:?}"),
                ));
            }
            _ => std::thread::sleep(Duration::from_millis(10)),
        }
    }
    let wait = format!("timeout {RUNNING_TIMEOUT_S} systemctl is-system-running --wait >/dev/null 2>&1");
    // Ignore a degraded or unfinished boot: the server is usable, and `systemctl` in it shows the details.
    ssh::run(lab, server, &[wait]).map(drop)
}

fn boot_error(lab: &Lab, server: &Server, why: &str) -> Error {
    let log: PathBuf = lab.server_dir(server.id).join("console.log");
    // systemd's last console line usually names the host limit that it hit.
    let console = fs::read(&log).unwrap_or_default();
    let message = last_line(&console).map_or(String::new(), |line| format!(" ({line})"));
    Error::refused(format!("server {} did not boot: {why}{message}; see {}", server.name, log.display()))
}

/// Returns the last non-empty line of a console log, without terminal control sequences.
fn last_line(console: &[u8]) -> Option<String> {
    let text = String::from_utf8_lossy(console);
    let plain = |line: &str| -> String {
        let mut parts = line.split("\x1b[");
        let first = parts.next().unwrap_or_default();
        let rest = parts
            .map(|part| part.trim_start_matches(|c: char| !c.is_ascii_alphabetic()).get(1..).unwrap_or(""));
        std::iter::once(first).chain(rest).collect::<String>().replace(char::is_control, "").trim().to_owned()
    };
    text.lines().rev().map(plain).find(|line| !line.is_empty())
}

#[cfg(test)]
mod tests {
    use super::last_line;

    #[test]
    fn the_last_console_line_is_plain_text() {
        let console = b"booting\n\x1b[0;1;31mFailed: \x1b[0mToo many open files.\r\n\x1b[0m\r\n";
        assert_eq!(last_line(console).as_deref(), Some("Failed: Too many open files."));
        assert_eq!(last_line(b"\n"), None);
    }
}
