//! Lab servers that have the upstream tools and Lockstep's package file, but not the lab's own links and
//! units.

use std::path::{Path, PathBuf};
use std::process::Command;

use fixtures::writer::{self, Records};
use fixtures::{Server, TestLab, program};
use tempfile::TempDir;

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

/// Makes `lockstep` in a script refer to the packaged binary, because the lab's own comes first in PATH.
const PACKAGED: &str = "lockstep() { /usr/bin/lockstep \"$@\"; }\n";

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
        options.push(format!("--file=/root/stand-in={HERE}/stand-in"));
        self.lab
            .nova(&Vec::from_iter(boot.split(' ').chain(options.iter().map(String::as_str)).chain([name])));
        for disk in disks {
            self.lab.add_disk(name, &format!("{name}-{disk}"), &format!("/dev/{disk}"));
        }
        self.names.push(name);
        writer::install(self.server(name));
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
            self.server(name).upload(file, &format!("cat > {destination}"));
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

    pub fn server(&self, name: &str) -> Server<'_> {
        let name = self.names.iter().find(|known| **known == name).expect("a server of this site");
        self.lab.server(name).with_prelude(PACKAGED)
    }

    /// Runs a shell script on all of the test's servers at once.
    pub fn all(&self, script: &str) {
        Server::run_together(self.names.iter().map(|name| self.server(name)), script);
    }

    /// Brings the configured DRBD resources up and marks them as in sync.
    pub fn create_mirrors(&self) {
        self.all("drbdadm create-md --force all; drbdadm up all; drbdadm wait-connect all");
        self.server("alpha").run("drbdadm new-current-uuid --clear-bitmap all");
        self.server("bravo").await_mirrors();
    }
}

/// The records that the writer on `server` keeps on the file system /srv/`mount`.
pub fn records(server: Server<'_>, mount: &str) -> Records {
    Records::like_a_database(format!("/srv/{mount}/{}-{mount}", server.name()))
}

/// The steps and checks that the tests of the package share. `mounts` lists mount points below /srv.
pub trait Checks {
    fn await_mirrors(&self);

    /// Starts a writer on each of `mounts`.
    fn start_writers(&self, mounts: &str);

    /// Waits until each writer has synced more, which shows that none has seen an error.
    fn writers_progress(&self, mounts: &str);

    /// Asserts that the writers, now stopped, have left exactly the lines that were acknowledged.
    fn nothing_is_lost(&self, mounts: &str);

    /// Returns the command lines of Lockstep processes, except supervisors, that run an executable other than
    /// the installed one.
    fn outdated(&self) -> String;

    /// Reboots, and checks that the shutdown had no failure or time-out. For each pair of messages in `order`, the
    /// journal must have the first before the second.
    fn reboot_in_order(&self, order: &[(&str, &str)]);
}

impl Checks for Server<'_> {
    #[track_caller]
    fn await_mirrors(&self) {
        self.wait("lockstep proc drbd; test \"$(drbdadm dstate all | sort -u)\" = UpToDate/UpToDate");
    }

    #[track_caller]
    fn start_writers(&self, mounts: &str) {
        for mount in mounts.split(' ') {
            self.run(&format!("mountpoint /srv/{mount}"));
            records(*self, mount).start(*self);
        }
    }

    #[track_caller]
    fn writers_progress(&self, mounts: &str) {
        mounts.split(' ').for_each(|mount| records(*self, mount).progress(*self));
    }

    #[track_caller]
    fn nothing_is_lost(&self, mounts: &str) {
        for mount in mounts.split(' ') {
            let records = records(*self, mount);
            records.assert_written(&records.reports(&[*self]), *self);
        }
    }

    fn outdated(&self) -> String {
        self.run(
            "for p in /proc/[0-9]*; do
                if [[ $(readlink $p/exe) = */lockstep* && ! $p/exe -ef /usr/bin/lockstep ]]; then xargs -0 < $p/cmdline; fi
            done | sed -E '/drbd daemon|--holder|--daemon/d'",
        )
    }

    #[track_caller]
    fn reboot_in_order(&self, order: &[(&str, &str)]) {
        let log = self.reboot();
        println!("{log}");
        for bad in ["timed out", "Traceback", "devices are in use", "lockspaces in use"] {
            assert!(!log.contains(bad), "the journal has {bad:?}");
        }
        let at = |text: &str| log.rfind(text).unwrap_or_else(|| panic!("the journal has no {text:?}"));
        for (earlier, later) in order {
            assert!(at(earlier) < at(later), "{earlier:?} came after {later:?}");
        }
        self.run("timeout 90 systemctl is-system-running --wait || { journalctl --boot; false; }");
    }
}
