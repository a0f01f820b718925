//! A GFS2 that was mounted when its server lost power.

use std::path::Path;

use super::super::site::Site;
use super::{FILL, Kind, assert_tree, crash, record_disk, record_tree, restore_disk};

/// An upgrade test fixture: a GFS2 whose last changes are only in its journal.
pub const GFS2: Kind = Kind { name: "gfs2", servers: &["a"], paths: "", write, check };

const DISK_MIB: u32 = 48;

const MOUNT: &str = "mkdir -p /srv/gfs2; mount -t gfs2 /dev/xvdb1 /srv/gfs2";

fn write(site: &Site, _old: &Path) {
    let a = site.server("a");
    a.add_disk("/dev/xvdb", DISK_MIB);
    a.run(&format!("mkfs.gfs2 -O -K -J 8 -p lock_nolock /dev/xvdb1; {MOUNT}; cd /srv/gfs2; {FILL}"));
    a.run(&format!("umount /srv/gfs2; {MOUNT}; cd /srv/gfs2; rm empty; echo replayed > late; sync late ."));
    record_tree(a, "/srv/gfs2");
    crash(site);
    record_disk(a);
}

fn check(site: &Site) {
    let a = site.server("a");
    a.add_disk("/dev/xvdb", DISK_MIB);
    restore_disk(a);
    // A spectator cannot replay a journal, so its refusal shows that this one is dirty.
    a.prints(32, &format!("{MOUNT} -o spectator 2>&1"), &["journal 0"]);
    a.run(MOUNT);
    assert_eq!(a.run("cat /srv/gfs2/late"), "replayed\n");
    assert_tree(a, "/srv/gfs2");
    a.run("echo new > /srv/gfs2/many/new; umount /srv/gfs2; fsck.gfs2 -n /dev/xvdb1");
}
