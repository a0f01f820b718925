//! DRBD resources between the servers `a` and `b`, without a cluster manager.

use std::path::Path;

use fixtures::mirror::{self, A_AND_B};
use fixtures::{Init, Server, Site};

use super::writer::{self, Acknowledged};
use crate::versions::{Install, OTHER, OtherTools};

pub const PAIR: &[&str] = &["a", "b"];

/// The resource's fencing settings in a cluster, as in docs/quick-failover.md.
pub const FENCING: &str = "handlers { fence-peer \"/usr/local/bin/lockstep cluster fence-peer\"; }
    disk { fencing resource-and-stonith; }";

const COMMON: &str = "common {
    net { protocol C; cram-hmac-alg sha256; shared-secret test; verify-alg crc32c; connect-int 1; ping-timeout 30; }
    disk { resync-rate 1G; c-plan-ahead 0; }
}";

/// The backing disks, indexed by minor.
const DISKS: [&str; 2] = ["/dev/xvdb", "/dev/xvdc"];

const EXT4: &str = "/srv/ext4";
const GFS2: &str = "/srv/gfs2";

/// Attaches backing disks to the lab servers for the DRBD resource `r<minor>`, and writes the resource's
/// configuration, into which the text `sections` is inserted.
pub fn configure(site: &Site, minor: usize, size_mib: u32, sections: &str) {
    let disk = DISKS[minor];
    let resource = mirror::resource(minor as u8, &format!("{disk}1"), A_AND_B, sections);
    for name in PAIR {
        site.server(name).add_disk(disk, size_mib);
        site.server(name).write("/etc/drbd.d/global_common.conf", COMMON);
        site.server(name).write(&format!("/etc/drbd.d/r{minor}.res"), &resource);
    }
}

/// Brings the configured DRBD resources up for the first time on both lab servers, in sync and Secondary.
pub fn create(site: &Site) {
    site.on(PAIR, "drbdadm create-md --force all; drbdadm up all; drbdadm wait-connect all");
    site.server("a").run("drbdadm new-current-uuid --clear-bitmap all");
    await_sync(site);
}

/// Waits until all DRBD resources are connected and up to date on both lab servers.
#[track_caller]
pub fn await_sync(site: &Site) {
    let states = "{ drbdadm cstate all; drbdadm dstate all; } | sort -u | xargs";
    for name in PAIR {
        site.server(name).wait_for(states, &["Connected UpToDate/UpToDate\n"]);
    }
}

/// Runs `lockstep upgrade` and expects the exit status `status`. Asserts that it replaced the worker process
/// of each daemon in `upgraded`, and left the supervising parent processes running.
#[track_caller]
pub fn upgrade_under_supervisors(server: Server<'_>, status: i32, upgraded: &[&str]) {
    let supervisors = "pgrep -f '[d]rbd daemon|[m]ount.gfs2 --holder|[m]ount.glusterfs --daemon'";
    let before = server.run(supervisors);
    let output = server.expect(status, "lockstep upgrade");
    for daemon in upgraded {
        assert!(output.lines().any(|line| line == format!("upgraded: {daemon}")), "{daemon}:\n{output}");
    }
    assert_eq!(server.run(supervisors), before, "the supervisors have changed");
    server
        .run(&format!("for pid in $({supervisors}); do readlink /proc/$pid/exe | grep -F '(deleted)'; done"));
}

/// Tests a rolling upgrade of DRBD: ext4 and a single-node GFS2 stay mounted while first the Secondary and
/// then the Primary is upgraded.
pub fn upgrade(old: &Path, current: &Path) {
    let site = Site::boot(PAIR, Init::Systemd);
    let a = site.server("a");
    let b = site.server("b");
    site.install(old);
    writer::install(&site);
    configure(&site, 0, 64, "");
    configure(&site, 1, 64, "");
    create(&site);
    let mount = format!("mkdir -p {EXT4} {GFS2}; mount /dev/drbd0 {EXT4}; mount -t gfs2 /dev/drbd1 {GFS2}");
    let unmount = format!("umount {EXT4} {GFS2}");
    a.run("drbdadm primary all; mkfs.ext4 -q /dev/drbd0; mkfs.gfs2 -O -K -J 8 -p lock_nolock /dev/drbd1");
    a.run(&mount);
    writer::start(a, EXT4);
    writer::start(a, GFS2);
    let assert_progress = || {
        await_sync(&site);
        writer::progresses(a, EXT4);
        writer::progresses(a, GFS2);
    };

    b.install(current);
    upgrade_under_supervisors(b, 0, &["DRBD daemon"]);
    assert_progress();
    a.install(current);
    upgrade_under_supervisors(a, 0, &["DRBD daemon", "GFS2 on /dev/drbd1"]);
    assert_progress();
    // The new workers know the devices' names from the state that the old ones stored with the supervisors.
    site.all("test -b /dev/drbd/by-res/r0; test -b /dev/drbd/by-disk/xvdb1");
    b.expect(1, "dd if=/dev/zero of=/dev/drbd0 count=1");
    // The old supervisors must also be able to restore the state that the new workers have stored.
    for worker in ["[d]rbd worker", "[m]ount.gfs2 --worker"] {
        a.run(&format!("pkill -KILL -f '{worker}'"));
        assert_progress();
    }

    writer::stop(a, EXT4);
    writer::stop(a, GFS2);
    a.run(&unmount);
    // Both change roles with devices that the old release has created.
    for (from, to) in [(a, b), (b, a)] {
        from.wait("drbdadm secondary all");
        to.run(&format!("drbdadm primary all; {mount}"));
        for directory in [EXT4, GFS2] {
            Acknowledged::of(&[a], directory).assert_in(to, directory);
        }
        to.run(&format!("{unmount}; e2fsck -fn /dev/drbd0; /usr/sbin/fsck.gfs2 -n /dev/drbd1"));
    }
    site.all("lockstep upgrade --check; drbdadm down all; test ! -L /dev/drbd/by-disk/xvdb1");
}

/// Tests DRBD between two Lockstep versions: a full sync, a crash of the Primary, the following resync and an
/// online verification.
pub fn mixed(first: &Path, second: &Path) {
    let site = Site::boot(PAIR, Init::Tiny);
    let a = site.server("a");
    let b = site.server("b");
    a.install(first);
    b.install(second);
    a.add_other_tools(second);
    writer::install(&site);
    configure(&site, 0, 32, "");
    site.all(&format!("mkdir {EXT4}; drbdadm create-md --force r0; drbdadm up r0; drbdadm wait-connect r0"));
    a.run(&format!("{OTHER} drbdadm primary --force r0; mkfs.ext4 -q /dev/drbd0; mount /dev/drbd0 {EXT4}"));
    writer::start(a, EXT4);
    await_sync(&site);

    a.both_tools_print("drbdadm role r0", &["Primary/Secondary"]);
    a.both_tools_print("proc drbd", &["cs:Connected ro:Primary/Secondary ds:UpToDate/UpToDate"]);
    a.both_tools_print("drbdsetup show r0", &["/dev/xvdb1", "10.1.0.3:7788"]);
    a.both_tools_report(&["r0"]);
    a.prints(11, &format!("{OTHER} drbdadm secondary r0 2>&1"), &["held open"]);
    assert_eq!(a.run(&format!("{OTHER} drbdadm --dry-run adjust r0")), "", "the configuration is misread");
    a.run(&format!("{OTHER} drbdadm disconnect r0"));
    writer::progresses(a, EXT4);
    a.run(&format!("{OTHER} drbdadm adjust r0"));
    await_sync(&site);
    writer::progresses(a, EXT4);

    a.power_cut();
    b.wait(&format!("drbdadm primary r0; mount /dev/drbd0 {EXT4}"));
    writer::start(b, EXT4);
    a.power_on();
    a.install(first);
    a.run("drbdadm up r0");
    await_sync(&site);
    writer::stop(b, EXT4);
    b.run(&format!("umount {EXT4}"));
    b.wait("drbdadm secondary r0");
    a.run("drbdadm verify r0");
    a.wait_for("lockstep proc drbd", &["cs:Connected", "oos:0\n"]);
    a.run(&format!("{OTHER} drbdadm primary r0; mount /dev/drbd0 {EXT4}"));
    Acknowledged::of(&[a, b], EXT4).assert_in(a, EXT4);
    a.run(&format!("umount {EXT4}"));
    a.wait(&format!("{OTHER} drbdadm down r0"));
}
