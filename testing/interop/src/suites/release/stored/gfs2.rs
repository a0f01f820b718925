//! GFS2 file systems that were mounted when their servers lost power, or that have been repaired.

use std::path::Path;

use fixtures::Site;

use super::super::cluster::SERVERS;
use super::super::gfs2::{self, SHARED};
use super::{
    FILL, Kind, RECORDED, assert_recorded, assert_tree, crash, record, record_disk, record_tree, restore_disk,
};

/// An upgrade test fixture: a GFS2 whose last changes are only in its journal.
pub const GFS2: Kind = Kind { name: "gfs2", servers: &["a"], paths: "", write, check };

/// An upgrade test fixture: a GFS2 of two nodes. One has recovered the other's journal, which leaves a marker in
/// the `statfs` file, and has then lost its power too.
pub const SHARED_GFS2: Kind =
    Kind { name: "shared-gfs2", servers: SERVERS, paths: "", write: write_shared, check: check_shared };

/// An upgrade test fixture: a GFS2 that `fsck.gfs2` has repaired, and the undo file of that repair.
pub const GFS2_UNDO: Kind =
    Kind { name: "gfs2-undo", servers: &["a"], paths: "", write: write_undo, check: check_undo };

const DISK_MIB: u32 = 48;

const DISK_SUM: &str = "dd if=/dev/xvdb1 bs=1M iflag=direct status=none | sha256sum";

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
    a.run("echo new > /srv/gfs2/many/new; umount /srv/gfs2; /usr/sbin/fsck.gfs2 -n /dev/xvdb1");
}

fn write_shared(site: &Site, _old: &Path) {
    let a = site.server("a");
    let b = site.server("b");
    gfs2::create(site);
    gfs2::mount(site, a);
    gfs2::mount(site, b);
    a.run(&format!("cd {SHARED}; {FILL}; sync large sparse docs/note many/* ."));
    a.power_cut();
    b.run(&format!("cd {SHARED}; rm empty; echo replayed > late; sync late ."));
    record_tree(b, SHARED);
    b.power_cut();
    a.power_on();
    b.power_on();
    record_disk(b);
}

fn check_shared(site: &Site) {
    let b = site.server("b");
    b.add_disk("/dev/xvdb", gfs2::DISK_MIB);
    restore_disk(b);
    let mount = format!("mkdir -p {SHARED}; mount -t gfs2 /dev/xvdb1 {SHARED} -o lockproto=lock_nolock");
    b.prints(32, &format!("{mount},spectator 2>&1"), &["journal 1"]);
    b.run(&mount);
    assert_tree(b, SHARED);
    // fsck.gfs2 finds statfs changes that were merged twice, or not at all.
    b.run(&format!("umount {SHARED}; /usr/sbin/fsck.gfs2 -n /dev/xvdb1"));
}

fn write_undo(site: &Site, _old: &Path) {
    let a = site.server("a");
    a.add_disk("/dev/xvdb", DISK_MIB);
    a.run(&format!("mkfs.gfs2 -O -K -J 8 -p lock_nolock /dev/xvdb1; {MOUNT}; cd /srv/gfs2; {FILL}"));
    // An inode's number is its block's address.
    a.run(
        "block=$(stat -c %i /srv/gfs2/docs); umount /srv/gfs2
        dd if=/dev/zero of=/dev/xvdb1 bs=4k seek=$block count=1 conv=fsync",
    );
    record(a, "damaged", DISK_SUM);
    a.expect(1, &format!("fsck.gfs2 -y --undo-file {RECORDED}/undo /dev/xvdb1"));
    record_disk(a);
}

fn check_undo(site: &Site) {
    let a = site.server("a");
    a.add_disk("/dev/xvdb", DISK_MIB);
    restore_disk(a);
    a.run(&format!("fsck.gfs2 -n /dev/xvdb1; fsck.gfs2 --undo {RECORDED}/undo /dev/xvdb1"));
    assert_recorded(a, "damaged", DISK_SUM);
}
