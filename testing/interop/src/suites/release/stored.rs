//! State that an old release has stored, as one archive for each server, and the checks that this build opens it whole.
//!
//! The suite opens archives that it has just made. The default tests open those in testing/interop/fixtures, so a check may rely
//! only on what the oldest of them contain.

mod cluster;
mod drbd;
mod gfs2;
mod pool;

use std::path::{Path, PathBuf};

use super::site::{Init, Server, Site};

pub use cluster::{CIB_UNSUPPORTED, CLUSTER};
pub use drbd::DRBD;
pub use gfs2::GFS2;
pub use pool::{POOL, POOL_UNSUPPORTED};

/// In a server: disk images, and what the old release printed about its state.
const RECORDED: &str = "/root/recorded";

const TAR: &str = "tar --directory / --gzip --sparse --numeric-owner --xattrs --xattrs-include '*'";

/// Fills the working directory with files of several kinds.
const FILL: &str = "mkdir -p docs/deep many; echo 'written by the old release' > docs/note; touch empty
    printf '%1024s' {1..300} > large; echo end | dd of=sparse bs=1M seek=3 status=none
    ln docs/note docs/deep/link; ln -s docs/note symlink; setfattr -n user.colour -v blue large
    chown 12:34 large; chmod 2750 docs/deep; for i in {1..70}; do echo $i > many/entry-$i; done";

/// Describes the working directory. Fixtures hold its output, so that must not change.
const DESCRIBE: &str = r"export LC_ALL=C
    find . -mindepth 1 \( -type d -printf '%p %m %U:%G\n' -o -printf '%p %y %m %U:%G %n %s %Ts %l\n' \) | sort
    find . -type f | sort | xargs sha256sum
    find . -type f | sort | xargs getfattr --dump";

/// One kind of stored state.
pub struct Kind {
    name: &'static str,
    servers: &'static [&'static str],
    /// The directories that are archived besides [`RECORDED`], relative to the root.
    paths: &'static str,
    /// Produces the state with the old release, which is installed; returns with no daemon running.
    write: fn(&Site, &Path),
    /// Opens the restored state with this build, and asserts its contents.
    check: fn(&Site),
}

impl Kind {
    fn archive(&self, directory: &Path, server: Server<'_>) -> PathBuf {
        directory.join(format!("{}-{}.tar.gz", self.name, server.name()))
    }

    /// Has the program `old` produce the state, and archives it in a directory.
    pub(super) fn store(&self, old: &Path, directory: &Path) {
        std::fs::create_dir_all(directory).expect("a directory for the archives");
        let site = Site::boot(self.servers, Init::Tiny);
        site.install(old);
        site.all(&format!("mkdir {RECORDED}"));
        (self.write)(&site, old);
        let paths: String = format!("{} {}", &RECORDED[1..], self.paths);
        let pack: String = format!("cd /; mkdir -p {paths}; {TAR} --create {paths}");
        site.servers().for_each(|server| server.download(&pack, &self.archive(directory, server)));
    }

    /// Restores the archives of a directory in new servers, and checks them with the program under test.
    ///
    /// # Panics
    /// If the state does not open whole.
    pub fn open(&self, directory: &Path) {
        let site = Site::boot(self.servers, Init::Tiny);
        for server in site.servers() {
            server
                .upload(&self.archive(directory, server), &format!("{TAR} --extract --warning no-timestamp"));
        }
        (self.check)(&site);
    }
}

/// Ends all daemons at once, as a power failure does.
fn crash(site: &Site) {
    std::thread::scope(|scope| {
        for server in site.servers() {
            scope.spawn(move || server.power_cut());
        }
    });
    site.servers().for_each(|server| server.power_on());
}

/// Keeps the output of a script under a name.
#[track_caller]
fn record(server: Server<'_>, name: &str, script: &str) {
    server.run(&format!("({script}) > {RECORDED}/{name}; test -s {RECORDED}/{name}"));
}

/// The script prints what it printed under the old release.
#[track_caller]
fn assert_recorded(server: Server<'_>, name: &str, script: &str) {
    server.run(&format!("({script}) | diff {RECORDED}/{name} -"));
}

#[track_caller]
fn record_tree(server: Server<'_>, directory: &str) {
    record(server, &directory.replace('/', "-")[1..], &format!("cd {directory}; {DESCRIBE}"));
}

/// The directory has what [`FILL`] wrote, and is as [`record_tree`] saw it.
#[track_caller]
fn assert_tree(server: Server<'_>, directory: &str) {
    assert_recorded(server, &directory.replace('/', "-")[1..], &format!("cd {directory}; {DESCRIBE}"));
    let contents: String =
        server.run(&format!("cd {directory}; cat symlink many/entry-70; tail -c 4 sparse"));
    assert_eq!(contents, "written by the old release\n70\nend\n");
}

fn record_disk(server: Server<'_>) {
    server.run(&format!("dd if=/dev/xvdb1 of={RECORDED}/disk bs=64k conv=sparse"));
}

/// The disk is new, so it already has the image's zeros.
fn restore_disk(server: Server<'_>) {
    server.run(&format!("dd if={RECORDED}/disk of=/dev/xvdb1 bs=64k conv=sparse,fsync"));
}
