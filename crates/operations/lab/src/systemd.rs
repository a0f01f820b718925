//! Servers with systemd: preparing their root, starting systemd, and waiting for the boot.
//!
//! A server has the host's programs and unit files, but none of the host's services is enabled, and units
//! that need hardware are masked. The lab adds units for `nova ssh` sessions and for the last steps of a
//! shutdown.

pub mod files;
pub mod manager;

use std::ffi::CString;
use std::fs;
use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

use rustix::mount::{MountFlags, mount};

use crate::catalog;
use crate::cgroup::Tracking;
use crate::error::{Context, Error, Result};
use crate::incarnation::{Incarnation, Status};
use crate::layout::Lab;
use crate::ssh;
use crate::state::Server;

/// The path of systemd on Debian and its derivatives.
pub const PROGRAM_FILE: &str = "/lib/systemd/systemd";

/// A file in the server that exists while it accepts `nova ssh` commands.
pub const SESSIONS_FILE: &str = "/run/lockstep/sessions";

/// How long a server may take to accept commands. Generous, because many servers may boot from one disk at
/// once.
const SESSIONS_TIMEOUT: Duration = Duration::from_secs(60);

/// How long `nova boot` waits for services that are still starting, such as DRBD waiting for its peer.
const RUNNING_TIMEOUT_S: u32 = 10;

/// Checks that systemd is installed on the host.
pub fn available() -> Result<()> {
    if Path::new(PROGRAM_FILE).exists() {
        return Ok(());
    }
    Err(Error::refused(format!("no {PROGRAM_FILE} here; install systemd, or boot with --init tiny")))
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
    let words = strings(&words);
    let environment = strings(&environment);
    let pointers = |texts: &[CString]| -> Vec<*const libc::c_char> {
        texts.iter().map(|text| text.as_ptr()).chain([std::ptr::null()]).collect()
    };
    let argv = pointers(&words);
    let envp = pointers(&environment);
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
    let log = lab.server_dir(server.id).join("console.log");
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
