//! GFS2 mounts that depend on this daemon's lock manager. A node that left under one would have to be fenced.

use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use block::mountinfo::{self, Mount};

use cluster_agents::is_shutting_down;
use threads::Instant;

const GFS2: &str = "fuseblk.gfs2";

/// Between two attempts to unmount.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// At shutdown, the users of a mount that is busy for so long are terminated: systemd would do that only later.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(10);

/// What still depends on the lock manager.
#[derive(Debug, Default, Eq, PartialEq)]
pub struct Dependents {
    /// Mount points, in unmount order.
    points: Vec<String>,
    /// A mount's daemon has no mount here: it is still ending, or serves another mount namespace.
    has_unmounted_daemon: bool,
}

impl Dependents {
    /// Of the processes that use the lock manager. Mounts on `managed` directories are left to their agents.
    pub fn find(pids: &[u32], managed: &[&Path]) -> Self {
        let command_line = |pid: &u32| std::fs::read(format!("/proc/{pid}/cmdline")).ok();
        let devices: Vec<String> = pids.iter().filter_map(|pid| served_device(&command_line(pid)?)).collect();
        if devices.is_empty() {
            return Self::default();
        }
        Self::among(&mountinfo::own().unwrap_or_default(), &devices, managed)
    }

    fn among(mounts: &[Mount], devices: &[String], managed: &[&Path]) -> Self {
        let serves = |device: &String, mount: &Mount| mount.kind == GFS2 && mount.source == *device;
        let mut points: Vec<String> = Vec::new();
        for mount in mounts.iter().filter(|mount| !managed.contains(&Path::new(&mount.point))) {
            let is_inside = points.iter().any(|lower| Path::new(&mount.point).starts_with(lower));
            if is_inside || devices.iter().any(|device| serves(device, mount)) {
                points.push(mount.point.clone());
            }
        }
        points.reverse();
        let is_mounted = |device: &String| mounts.iter().any(|mount| serves(device, mount));
        Self { points, has_unmounted_daemon: !devices.iter().all(is_mounted) }
    }

    /// Whether all are gone.
    pub fn is_empty(&self) -> bool {
        self.points.is_empty() && !self.has_unmounted_daemon
    }

    /// The mount points.
    pub fn points(&self) -> &[String] {
        &self.points
    }
}

/// The device in the command line of a GFS2 mount's worker.
fn served_device(command_line: &[u8]) -> Option<String> {
    let mut words = command_line.split(|byte| *byte == 0).skip_while(|word| *word != b"--worker");
    Some(String::from_utf8_lossy(words.nth(2)?).into_owned())
}

/// Repeats attempts to unmount, in a child process: the daemon has dropped the capability.
#[derive(Default)]
pub struct Unmounter {
    /// Never killed, because it may be writing data back.
    attempt: Option<Child>,
    /// The first attempt, and the latest.
    attempted: Option<(Instant, Instant)>,
}

impl Unmounter {
    /// Starts another attempt if one is due. It does not wait for the outcome.
    pub fn advance(&mut self, dependents: &Dependents) {
        if self.attempt.as_mut().is_some_and(|attempt| matches!(attempt.try_wait(), Ok(None))) {
            return;
        }
        self.attempt = None;
        let Some(innermost) = dependents.points.first() else { return };
        if self.attempted.is_some_and(|(_, latest)| latest.elapsed() < RETRY_INTERVAL) {
            return;
        }
        let first = self.attempted.map_or_else(Instant::now, |(first, _)| first);
        self.attempted = Some((first, Instant::now()));
        let mut command: Command;
        if first.elapsed() >= SHUTDOWN_GRACE && is_shutting_down() {
            command = Command::new("/proc/self/exe");
            command.args(["ocf", "Filesystem", "stop"]).env("OCF_RESKEY_directory", innermost);
            command.env("OCF_RESKEY_device", "none").env("OCF_RESKEY_fstype", "gfs2");
        } else {
            command = Command::new("umount");
            command.arg("--no-canonicalize").args(&dependents.points);
        }
        capabilities::without_memory_protection(&mut command);
        match command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn() {
            Ok(attempt) => self.attempt = Some(attempt),
            Err(why) => {
                tracing::error!(%why, "cannot run umount; unmount GFS2 by hand so that the daemon can stop")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unmanaged_mounts_that_use_the_lock_manager_are_unmounted() {
        let mount = |kind: &str, source: &str, point: &str| Mount {
            device: (0, 0),
            root: "/".to_owned(),
            point: point.to_owned(),
            kind: kind.to_owned(),
            source: source.to_owned(),
            options: String::new(),
            super_options: String::new(),
        };
        let mounts = [
            mount(GFS2, "/dev/sdb", "/shared"),
            mount("tmpfs", "none", "/shared/tmp"),
            mount("ext4", "/dev/sda", "/shared2"),
            mount(GFS2, "/dev/sdb", "/bound"),
            mount(GFS2, "/dev/sdc", "/managed"),
            mount(GFS2, "/dev/sdd", "/nolock"),
        ];
        let device = served_device(b"lockstep\0mount.gfs2\0--worker\0/\0/dev/sdb\0/shared\0").unwrap();
        let found = Dependents::among(&mounts, &[device, "/dev/sdc".to_owned()], &[Path::new("/managed/")]);
        assert_eq!(found.points(), ["/bound", "/shared/tmp", "/shared"]);
        assert!(!Dependents::among(&[], &["/dev/sdb".to_owned()], &[]).is_empty());
        assert!(Dependents::among(&mounts, &[], &[]).is_empty());
    }
}
