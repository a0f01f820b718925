//! Archives the state that an old release has stored, one archive per server, and checks that this build
//! opens it intact.
//!
//! The suite opens archives that it has just made. The default tests open those in testing/interop/fixtures,
//! so a check may rely only on what the oldest of them contain.

mod cluster;
mod drbd;
mod gfs2;
mod pool;
mod safeguards;
mod sbd;
mod tls_and_rules;
mod volumes;

use std::path::{Path, PathBuf};

use fixtures::{Init, Server, Site};

use crate::versions::Install;

pub use cluster::{CIB_UNSUPPORTED, CLUSTER};
pub use drbd::DRBD;
pub use gfs2::{GFS2, GFS2_UNDO, SHARED_GFS2};
pub use pool::{POOL, POOL_UNSUPPORTED};
pub use safeguards::{BITROT, CLAIMS, SESSION, SNAPSHOTS};
pub use sbd::SBD;
pub use tls_and_rules::TLS_AND_RULES;
pub use volumes::VOLUMES;

/// The directory in a container of the test lab in which an upgrade test keeps the disk images and command
/// output that the old release produced.
const RECORDED: &str = "/root/recorded";

const TAR: &str = "tar --directory / --gzip --sparse --numeric-owner --xattrs --xattrs-include '*'";

/// A shell script that fills the current directory with files of several kinds, as data for an upgrade test.
const FILL: &str = "mkdir -p docs/deep many; echo 'written by the old release' > docs/note; touch empty
    printf '%1024s' {1..300} > large; echo end | dd of=sparse bs=1M seek=3 status=none
    ln docs/note docs/deep/link; ln -s docs/note symlink; setfattr -n user.colour -v blue large
    chown 12:34 large; chmod 2750 docs/deep; for i in {1..70}; do echo $i > many/entry-$i; done";

/// A shell script that describes the files in the current directory. The upgrade test fixtures contain its
/// output, so it must not change.
const DESCRIBE: &str = r"export LC_ALL=C
    find . -mindepth 1 \( -type d -printf '%p %m %U:%G\n' -o -printf '%p %y %m %U:%G %n %s %Ts %l\n' \) | sort
    find . -type f | sort | xargs sha256sum
    find . -type f | sort | xargs getfattr --dump";

/// One kind of upgrade test fixture, such as DRBD metadata, with the functions that produce it with an old
/// release and check it with the current build.
pub struct Kind {
    name: &'static str,
    servers: &'static [&'static str],
    /// The directories that are archived in the fixture besides [`RECORDED`], relative to the lab server's
    /// root.
    paths: &'static str,
    /// Runs the old Lockstep release, which is already installed, to produce the on-disk state for this
    /// upgrade test. No daemon is running when it returns.
    write: fn(&Site, &Path),
    /// Runs the current build on the restored fixture, and asserts that all data and settings are intact.
    check: fn(&Site),
}

impl Kind {
    fn archive(&self, directory: &Path, server: Server<'_>) -> PathBuf {
        directory.join(format!("{}-{}.tar.gz", self.name, server.name()))
    }

    /// Runs the old Lockstep executable `old` in containers of the test lab, and archives the on-disk state
    /// that it produces in `directory`, as an upgrade test fixture.
    pub(super) fn store(&self, old: &Path, directory: &Path) {
        std::fs::create_dir_all(directory).expect("a directory for the archives");
        let site = Site::boot(self.servers, Init::Tiny);
        site.install(old);
        site.all(&format!("mkdir {RECORDED}"));
        (self.write)(&site, old);
        let paths = format!("{} {}", &RECORDED[1..], self.paths);
        let pack = format!("cd /; mkdir -p {paths}; {TAR} --create {paths}");
        site.servers().for_each(|server| server.download(&pack, &self.archive(directory, server)));
    }

    /// Unpacks the archives in `directory`, which hold an old release's on-disk state, into new containers of
    /// the test lab, and checks that state with the executable under test.
    ///
    /// # Panics
    /// If the executable does not find the stored data and settings intact.
    pub fn open(&self, directory: &Path) {
        let site = Site::boot(self.servers, Init::Tiny);
        for server in site.servers() {
            server
                .upload(&self.archive(directory, server), &format!("{TAR} --extract --warning no-timestamp"));
        }
        (self.check)(&site);
    }
}

/// Cuts the power of all lab servers at once, and boots them again.
fn crash(site: &Site) {
    std::thread::scope(|scope| {
        for server in site.servers() {
            scope.spawn(move || server.power_cut());
        }
    });
    site.servers().for_each(|server| server.power_on());
}

/// Saves a script's output in the fixture under `name`, so that the current build's output can later be
/// compared with it.
#[track_caller]
fn record(server: Server<'_>, name: &str, script: &str) {
    server.run(&format!("({script}) > {RECORDED}/{name}; test -s {RECORDED}/{name}"));
}

/// Asserts that the script prints what it printed under the old release, whose output the fixture holds under
/// `name`.
#[track_caller]
fn assert_recorded(server: Server<'_>, name: &str, script: &str) {
    server.run(&format!("({script}) | diff {RECORDED}/{name} -"));
}

#[track_caller]
fn record_tree(server: Server<'_>, directory: &str) {
    record(server, &directory.replace('/', "-")[1..], &format!("cd {directory}; {DESCRIBE}"));
}

/// Asserts that `directory` still holds the files that the script [`FILL`] wrote under the old release, and
/// matches the listing that [`record_tree`] saved then.
#[track_caller]
fn assert_tree(server: Server<'_>, directory: &str) {
    assert_recorded(server, &directory.replace('/', "-")[1..], &format!("cd {directory}; {DESCRIBE}"));
    let contents = server.run(&format!("cd {directory}; cat symlink many/entry-70; tail -c 4 sparse"));
    assert_eq!(contents, "written by the old release\n70\nend\n");
}

fn record_disk(server: Server<'_>) {
    server.run(&format!("dd if=/dev/xvdb1 of={RECORDED}/disk bs=64k conv=sparse"));
}

/// Copies the fixture's disk image to the lab server's disk. A sparse copy suffices, because a new disk is
/// zeroed.
fn restore_disk(server: Server<'_>) {
    server.run(&format!("dd if={RECORDED}/disk of=/dev/xvdb1 bs=64k conv=sparse,fsync"));
}
