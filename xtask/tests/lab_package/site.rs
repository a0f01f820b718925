//! Lab servers that have the upstream tools and Lockstep's package file, but not the lab's own links and
//! units.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use tempfile::TempDir;
use testing_lab::{TestLab, program};

const TIMEOUT: Duration = Duration::from_secs(90);

/// The directory in which the package installs its examples.
pub const EXAMPLES: &str = "/usr/share/doc/lockstep/examples";

/// Installs the package. Over the same version, this runs the upgrade scripts and replaces the binary's
/// inode.
pub const INSTALL: &str = "dpkg --install /root/lockstep.deb";

pub const REPOSITORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");
pub const HERE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/lab_package");

/// Takes dpkg away from a server, and tells rpm about the base system, so that it checks dependencies.
pub const AS_RED_HAT: &str = r"rm /etc/debian_version /usr/bin/dpkg* /etc/logrotate.d/glusterfs*
    libraries=$(ls /lib/*-linux-gnu/{libc.so.6,libm.so.6,libgcc_s.so.1,ld-linux*} | /usr/lib/rpm/elfdeps --provides | xargs)
    HEADER=$(echo Provides: $libraries 'rtld(GNU_HASH)' /bin/sh /bin/bash coreutils systemd util-linux system-release) bash stand-in base 9
    rpm --install base.rpm";

/// Returns a command that runs `script` in `bash -eo pipefail`. A shell function makes `lockstep` refer to
/// the packaged binary, because the lab's own comes first in PATH.
fn bash(script: &str) -> String {
    let script = script.replace('\'', r"'\''");
    format!("bash -eo pipefail -c 'lockstep() {{ /usr/bin/lockstep \"$@\"; }}\n{script}'")
}

pub fn cargo_home() -> PathBuf {
    std::env::var_os("CARGO_HOME").map_or_else(|| std::env::home_dir().unwrap().join(".cargo"), PathBuf::from)
}

pub struct Site {
    lab: TestLab,
    names: Vec<&'static str>,
    packages: TempDir,
}

impl Site {
    /// Creates a lab with these networks and no servers.
    pub fn new(test: &str, networks: &[(&str, &str)]) -> Self {
        let lab = TestLab::new(test);
        for (name, addresses) in networks {
            lab.nova(&["network-create", name, addresses]);
        }
        Self { lab, names: Vec::new(), packages: tempfile::tempdir().unwrap() }
    }

    /// Boots a server for each of `names`, with addresses from 10.0.0.2 on, and the named empty disks.
    pub fn bare(test: &str, names: &[&'static str], disks: &[&str]) -> Self {
        let mut site = Self::new(test, &[("net", "10.0.0.0/24")]);
        names.iter().for_each(|name| site.add(name, &["net"], disks));
        site
    }

    /// [`Self::bare`], with the Debian package's file in each server.
    pub fn boot(test: &str, names: &[&'static str], disks: &[&str]) -> Self {
        let site = Self::bare(test, names, disks);
        site.upload(&site.package("deb"), "/root/lockstep.deb");
        site
    }

    pub fn add(&mut self, name: &'static str, networks: &[&str], disks: &[&str]) {
        let boot = "boot --image Originals --flavor 4 --no-public --no-service-net";
        let mut options = Vec::from_iter(networks.iter().map(|network| format!("--nic=net-id={network}")));
        options.extend(["writer.py", "stand-in"].map(|file| format!("--file=/root/{file}={HERE}/{file}")));
        self.lab
            .nova(&Vec::from_iter(boot.split(' ').chain(options.iter().map(String::as_str)).chain([name])));
        for disk in disks {
            let volume = format!("{name}-{disk}");
            self.lab.nova(&["volume-create", "--display-name", &volume, "1"]);
            self.lab.nova(&["volume-attach", name, &volume, &format!("/dev/{disk}")]);
        }
        self.names.push(name);
        // The lab would unmount what the package's units forget. Indexing manual pages takes long.
        self.server(name)
            .run("systemctl mask --quiet lab-unmount; rm -f /var/lib/man-db/auto-update /etc/drbd.d/*.res");
    }

    /// Packages the binary under test as `deb` or `rpm`.
    pub fn package(&self, format: &str) -> PathBuf {
        self.revision(format, 1)
    }

    pub fn revision(&self, format: &str, revision: u32) -> PathBuf {
        let file = self.packages.path().join(format!("{revision}.{format}"));
        let mut xtask = Command::new(env!("CARGO_BIN_EXE_xtask"));
        xtask.args(["package", "--fast", &format!("--revision={revision}"), "--binary"]).arg(program());
        assert!(xtask.arg("--output").arg(&file).status().unwrap().success());
        file
    }

    pub fn upload(&self, file: &Path, destination: &str) {
        for name in &self.names {
            let mut upload = self.lab.command("nova", &["ssh", name, &format!("cat > {destination}")]);
            assert!(upload.stdin(File::open(file).unwrap()).status().unwrap().success());
        }
    }

    /// Hides the checkout, cargo's copies of it and the lab's own binary from the servers, until they reboot.
    pub fn isolate(&self) {
        self.all(&format!(
            "for d in '{}' '{}'; do test ! -d \"$d\" || mount -t tmpfs none \"$d\"; done
            umount --lazy /usr/local/bin/lockstep || true; rm /usr/local/bin/lockstep",
            Path::new(REPOSITORY).canonicalize().unwrap().display(),
            cargo_home().display()
        ));
    }

    pub fn lab(&self) -> &TestLab {
        &self.lab
    }

    pub fn server<'a>(&'a self, name: &'a str) -> Server<'a> {
        Server { lab: &self.lab, name }
    }

    /// Runs a shell script on all of the test's servers concurrently, because some commands wait for the same
    /// command on a peer.
    pub fn all(&self, script: &str) {
        std::thread::scope(|scope| {
            for name in &self.names {
                scope.spawn(|| self.server(name).run(script));
            }
        });
    }

    /// Brings the configured DRBD resources up and marks them as in sync.
    pub fn create_mirrors(&self) {
        self.all("drbdadm create-md --force all; drbdadm up all; drbdadm wait-connect all");
        self.server("alpha").run("drbdadm new-current-uuid --clear-bitmap all");
        self.server("bravo").await_mirrors();
    }
}

pub struct Server<'a> {
    lab: &'a TestLab,
    name: &'a str,
}

impl Server<'_> {
    /// Runs a shell script in the lab server and returns its stdout. Panics if any command in it fails.
    #[track_caller]
    pub fn run(&self, script: &str) -> String {
        self.lab.inside(self.name, &bash(script))
    }

    /// Runs a script and asserts its exit status and that its output contains all `texts`.
    #[track_caller]
    pub fn expect(&self, script: &str, status: i32, texts: &[&str]) {
        let output = self.lab.expect_status(self.name, &bash(script), status);
        println!("{}# {script}\n{output}", self.name);
        for text in texts {
            assert!(output.contains(text), "no {text:?} in\n{output}");
        }
    }

    /// Repeats a shell script on this test server until it succeeds, and panics on a timeout.
    #[track_caller]
    pub fn wait(&self, script: &str) {
        self.lab.wait_until(TIMEOUT, self.name, &bash(script));
    }

    #[track_caller]
    pub fn await_mirrors(&self) {
        self.wait("lockstep proc drbd; test \"$(drbdadm dstate all | sort -u)\" = UpToDate/UpToDate");
    }

    /// For each of these mount points below /srv, starts a process that keeps writing to it. Each runs as a
    /// systemd service without explicit ordering dependencies.
    #[track_caller]
    pub fn start_writers(&self, mounts: &str) {
        self.run(&format!(
            "for m in {mounts}; do
                mountpoint /srv/$m; echo 0 > /root/$m.count
                systemd-run --unit writer-$m python3 -S /root/writer.py /srv/$m/$HOSTNAME-$m /root/$m.count
            done"
        ));
        self.writers_progress(mounts);
    }

    /// Waits until the test's background writer on each of `mounts` completes more fsync(2) calls, which
    /// shows that none has seen an error.
    #[track_caller]
    pub fn writers_progress(&self, mounts: &str) {
        self.run(&format!("for m in {mounts}; do cp /root/$m.count /root/$m.seen; done"));
        self.wait(&format!(
            "for m in {mounts}; do
                (( $(< /root/$m.count) > $(< /root/$m.seen) + 6 )) || {{ journalctl -u writer-$m; false; }}
            done"
        ));
    }

    /// Asserts that the test's background writers, now stopped, left exactly the lines that they had
    /// acknowledged in their files on `mounts`.
    #[track_caller]
    pub fn nothing_is_lost(&self, mounts: &str) {
        self.run(&format!(
            "for m in {mounts}; do seq $(< /root/$m.count) | cmp - /srv/$m/$HOSTNAME-$m; done"
        ));
    }

    /// Returns the command lines of Lockstep processes, except supervisors, that run an executable other than
    /// the installed one.
    pub fn outdated(&self) -> String {
        self.run(
            "for p in /proc/[0-9]*; do
                if [[ $(readlink $p/exe) = */lockstep* && ! $p/exe -ef /usr/bin/lockstep ]]; then xargs -0 < $p/cmdline; fi
            done | sed -E '/drbd daemon|--holder|--daemon/d'",
        )
    }

    /// Reboots the lab server, and checks that the shutdown had no failure or time-out. For each pair of
    /// messages in `order`, the journal must have the first before the second.
    #[track_caller]
    pub fn reboot(&self, order: &[(&str, &str)]) {
        self.lab.nova(&["reboot", self.name]);
        let log = self.run("journalctl --boot -1 --output cat");
        println!("{log}");
        for bad in [
            "timed out",
            ".service: Failed",
            "ordering cycle",
            "Traceback",
            "devices are in use",
            "lockspaces in use",
        ] {
            assert!(!log.contains(bad), "the journal has {bad:?}");
        }
        let at = |text: &str| log.rfind(text).unwrap_or_else(|| panic!("the journal has no {text:?}"));
        for (earlier, later) in order {
            assert!(at(earlier) < at(later), "{earlier:?} came after {later:?}");
        }
        self.run("timeout 90 systemctl is-system-running --wait || { journalctl --boot; false; }");
    }
}
