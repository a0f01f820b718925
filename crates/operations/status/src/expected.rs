//! Compares what the configuration says should be running with what the daemons report.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock, mpsc};
use std::time::Duration;

use block::mountinfo::{Mount, unescape};
use cluster_conf::{COROSYNC_CONF, Settings};
use cluster_sbd::Obstacle;
use observe::{DaemonStatus, Kind, Program, Subject, condition};

const DRBD_CONF: &str = "/etc/drbd.conf";
const DRBD_DIRECTORY: &str = "/etc/drbd.d";
const GLUSTER_VOLUMES: &str = "/var/lib/glusterd/vols";
const WITNESS_ENABLED: &str = "/etc/systemd/system/multi-user.target.wants/lockstep-witness.service";
const FSTAB: &str = "/etc/fstab";

/// The limit on path-resolving threads, which may be stuck in a hung file system. It bounds the leak in a
/// program that collects repeatedly.
const RESOLVERS_MAX: usize = 16;

/// The status of this host while it is being assembled from the daemons' replies, the mount table and the
/// configuration.
#[derive(Default)]
pub struct Host {
    pub name: String,
    pub subjects: Vec<Subject>,
    pub daemons: Vec<DaemonStatus>,
    /// The GFS2 and GlusterFS entries of the mount table.
    pub mounts: Vec<Mount>,
}

/// Whether a type in fstab or the mount table is GFS2 or GlusterFS, with or without FUSE's prefix.
pub fn is_clustered(fs_type: &str) -> bool {
    matches!(fs_type.rsplit('.').next(), Some("gfs2" | "glusterfs"))
}

impl Host {
    /// Unwraps `read`, the result of reading `path`, and returns the default if it failed. An error other
    /// than a missing file is added to the status as a problem.
    pub fn readable<T: Default>(&mut self, path: &str, read: io::Result<T>) -> T {
        read.unwrap_or_else(|error| {
            if error.kind() != io::ErrorKind::NotFound {
                self.not_checked(&condition::UNREADABLE, path, &error.to_string());
            }
            T::default()
        })
    }

    fn not_checked(&mut self, code: &condition::Code, path: &str, why: &str) {
        let mut subject = Subject::new(Kind::Host, &self.name, "not fully checked");
        subject.raise_for(code, path, format!("{path}: {why}"));
        self.subjects.push(subject);
    }

    /// Adds an entry to the status for each DRBD resource, daemon or mount that is configured on this host
    /// but missing.
    pub fn check_configuration(&mut self, timeout: Duration) {
        self.check_mirrors();
        self.check_cluster();
        if self.is_up(Program::Glusterd).is_none()
            && self.readable(GLUSTER_VOLUMES, fs::read_dir(GLUSTER_VOLUMES).map(Iterator::count)) > 0
        {
            self.not_running(Program::Glusterd, format!("{GLUSTER_VOLUMES} has volumes"));
        }
        let fstab = self.readable(FSTAB, fs::read(FSTAB));
        self.check_fstab(&String::from_utf8_lossy(&fstab), timeout);
        self.check_mounts();
    }

    /// Whether the daemon `program` replied to the status query, or `None` if no such daemon is registered on
    /// this host.
    fn is_up(&self, program: Program) -> Option<bool> {
        self.daemons.iter().find(|status| status.daemon.program == program).map(|status| status.up)
    }

    fn not_running(&mut self, program: Program, configured: String) {
        let mut reason = format!("{configured}, and Lockstep's daemon is not running");
        let mut command = program.start_command("");
        if let Some(sbd) = (program == Program::Cluster).then(Obstacle::of_service).flatten() {
            reason += &format!(". It needs sbd, which has not started: {}", sbd.reason);
            command = sbd.remedy.map(|remedy| format!("{remedy} && {command}")).unwrap_or(command);
        }
        let mut subject = Subject::new(Kind::Daemon, program.to_string(), "not running");
        subject.set("start_command", command);
        subject.raise(&condition::DAEMON_NOT_RUNNING, reason);
        self.subjects.push(subject);
    }

    fn check_mirrors(&mut self) {
        let is_up = self.is_up(Program::Drbd);
        if is_up == Some(false) || !Path::new(DRBD_CONF).exists() && !Path::new(DRBD_DIRECTORY).exists() {
            return;
        }
        // The parser's messages quote lines of the file, which may hold a secret.
        let Ok(mut config) = drbd_conf::load_default(None) else {
            let is_viewer = is_up.is_some() && !rustix::process::geteuid().is_root();
            let code = if is_viewer { &condition::UNCHECKED } else { &condition::UNREADABLE };
            return self.not_checked(code, DRBD_CONF, "it or an included file is unreadable or invalid");
        };
        drbd_conf::effective::expand(&mut config);
        for resource in &config.resources {
            // A stacked resource is up only where the one below it is Primary.
            let Some(host) = resource.host(&self.name).filter(|host| !host.is_stacked()) else { continue };
            let scripts =
                resource.sections.handlers.iter().map(|handler| (handler.option.name, &handler.value));
            let missing: Vec<(&str, &str)> = scripts
                .flat_map(|(handler, script)| {
                    drbd_conf::handlers::programs(script).map(move |program| (handler, program))
                })
                .filter(|(_, program)| Path::new(program).try_exists().is_ok_and(|exists| !exists))
                .collect();
            for volume in &host.volumes {
                let name = format!("{}/{}", resource.name.text, volume.number);
                for subject in self
                    .subjects
                    .iter_mut()
                    .filter(|subject| subject.kind == Kind::Mirror && subject.name == name)
                {
                    for (handler, program) in &missing {
                        let reason = format!("the {handler} handler runs {program}, which does not exist");
                        subject.raise_for(&condition::MIRROR_HANDLER_MISSING, program, reason);
                    }
                }
                if !self.subjects.iter().any(|subject| subject.kind == Kind::Mirror && subject.name == name) {
                    let mut subject = Subject::new(Kind::Mirror, name, "down");
                    subject.set("resource", &resource.name.text);
                    subject.raise(
                        &condition::MIRROR_DOWN,
                        "it is configured for this host, and Lockstep does not serve it",
                    );
                    self.subjects.push(subject);
                }
            }
        }
    }

    fn check_cluster(&mut self) {
        if self.is_up(Program::Cluster).or(self.is_up(Program::Witness)).is_some()
            || !Path::new(COROSYNC_CONF).exists()
        {
            return;
        }
        let program = if Path::new(WITNESS_ENABLED).exists() { Program::Witness } else { Program::Cluster };
        match Settings::read(&mut conf::Sources::new(), &conf::FileSystem, Path::new("/")) {
            // Debian's corosync installs a sample with one node.
            Ok(settings) if settings.nodes.len() < 2 => {}
            Ok(settings) => self.not_running(
                program,
                format!("{COROSYNC_CONF} defines the cluster {}", settings.cluster_name),
            ),
            Err(_) => self.not_checked(&condition::UNREADABLE, COROSYNC_CONF, "it is unreadable or invalid"),
        }
    }

    fn check_fstab(&mut self, fstab: &str, timeout: Duration) {
        let is_mounted = |path: &Path| self.mounts.iter().any(|mount| Path::new(&mount.point) == path);
        for line in fstab.lines().filter(|line| !line.trim_start().starts_with('#')) {
            let fields: Vec<String> = line.split_whitespace().map(unescape).collect();
            let [source, point, fs_type, rest @ ..] = &fields[..] else { continue };
            let mut options = rest.iter().take(1).flat_map(|options| options.split(','));
            if !is_clustered(fs_type)
                || options.any(|option| matches!(option, "noauto" | "x-systemd.automount"))
            {
                continue;
            }
            if !is_mounted(Path::new(point))
                && !resolve(point.into(), timeout).is_some_and(|real| is_mounted(&real))
            {
                let mut subject = Subject::new(Kind::Filesystem, point, "not mounted");
                subject.raise(&condition::FILESYSTEM_NOT_MOUNTED, format!("{FSTAB} lists {source} here"));
                self.subjects.push(subject);
            }
        }
    }

    fn check_mounts(&mut self) {
        let has_daemon =
            |mount: &Mount| self.daemons.iter().any(|status| status.daemon.instance == mount.point);
        for mount in &self.mounts {
            // A bind mount has the device number of its origin.
            if !self.mounts.iter().any(|other| other.device == mount.device && has_daemon(other)) {
                let mut subject =
                    Subject::new(Kind::Filesystem, &mount.point, format!("{} {}", mount.kind, mount.source));
                subject.raise(&condition::FILESYSTEM_UNMONITORED, "no daemon of Lockstep reports on it");
                self.subjects.push(subject);
            }
        }
    }
}

/// Canonicalizes `path` on another thread, which is abandoned after `timeout` if the path leads through a
/// hung mount.
fn resolve(path: PathBuf, timeout: Duration) -> Option<PathBuf> {
    static RESOLVERS: LazyLock<Arc<()>> = LazyLock::new(Arc::default);
    let slot = Some(Arc::clone(&RESOLVERS)).filter(|slot| Arc::strong_count(slot) <= RESOLVERS_MAX)?;
    let (sender, receiver) = mpsc::channel();
    std::thread::spawn(move || {
        let _slot = slot;
        sender.send(path.canonicalize())
    });
    receiver.recv_timeout(timeout).ok()?.ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_entries_of_fstab_that_should_be_mounted_are_missed() {
        let directory = tempfile::tempdir().unwrap();
        let link = directory.path().join("link");
        std::os::unix::fs::symlink("/usr", &link).unwrap();
        let mount = |point: &str| Mount {
            device: (0, 1),
            root: "/".into(),
            point: point.into(),
            kind: "fuse.glusterfs".into(),
            source: "a:v".into(),
            options: String::new(),
            super_options: String::new(),
        };
        let mut host = Host { mounts: vec![mount("/my www"), mount("/usr")], ..Host::default() };
        let fstab = [
            r"a:v /my\040www/ glusterfs defaults 0 0",
            &format!("a:v {} glusterfs defaults", link.display()),
            " #a:v /comment glusterfs",
            "a:v /manual glusterfs ro,noauto",
            "/dev/sda /local ext4",
            "short",
            "/dev/drbd0 /missing fuse.gfs2",
        ];
        host.check_fstab(&fstab.join("\n"), Duration::from_secs(60));
        assert_eq!(Vec::from_iter(host.subjects.iter().map(|subject| &subject.name)), ["/missing"]);
    }
}
