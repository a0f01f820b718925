//! The kinds of volume that release 0.2.0 has added, in the pool's log and on the bricks.

use std::path::Path;

use fixtures::Site;

use super::super::gluster::{SERVERS, assert_agreement, await_bricks, await_heal, change, mount};
use super::pool::{PATHS, STORE};
use super::{FILL, Kind, assert_recorded, assert_tree, record, record_tree};

/// An upgrade test fixture: a pool at op-version 110000 with dispersal, sharding, quota, a trash, write-once
/// files and a thin arbiter. Its client lost power while it overwrote a dispersed file and had a write delegation.
pub const VOLUMES: Kind = Kind { name: "volumes", servers: SERVERS, paths: PATHS, write, check };

/// The started volumes, with their numbers of bricks.
const STARTED: [(&str, usize); 5] =
    [("coded", 3), ("shards", 3), ("limited", 1), ("archive", 1), ("plain", 1)];

const CREATE: &str = "gluster volume set all cluster.op-version 110000
    gluster volume create coded disperse 3 {a,b,c}:/bricks/coded force
    gluster volume create shards replica 3 {a,b,c}:/bricks/shards force
    gluster volume create thin replica 2 thin-arbiter 1 {a,b}:/bricks/thin 10.1.0.9:/bricks/arbiter force
    for volume in limited archive plain; do gluster volume create $volume b:/bricks/$volume force; done
    gluster volume set shards features.shard on features.shard-block-size 4MB
    gluster volume set archive features.worm-file-level on features.default-retention-period 2000000000
    gluster volume set limited features.trash on";

const LIMIT: &str = "mkdir /srv/limited/small; gluster volume quota limited enable
    gluster volume quota limited limit-usage /small 1MB 50%; gluster volume quota limited limit-objects /small 9
    gluster volume quota limited soft-timeout 0; gluster volume quota limited hard-timeout 0
    printf '%1024s' {1..600} > /srv/limited/small/most; echo deleted > /srv/limited/old; rm /srv/limited/old";

const QUOTA: &str = "gluster volume quota limited list; gluster volume quota limited list-objects";

/// The contents of the dispersed file that is being overwritten. They do not change, so any outcome must have them.
const STRIPES: &str = "printf '%1024s' {1..8}";

/// A Python program that keeps overwriting files with their own contents.
const OVERWRITE: &str = "import os, sys
files = [(os.open(path, os.O_WRONLY), open(path, 'rb').read()) for path in sys.argv[1:]]
while True:
    for file, data in files:
        os.pwrite(file, data, 0)";

/// Succeeds if the bricks of `b` record an overwrite in flight and a mount with a write delegation.
const UNFINISHED: &str = "getfattr -n trusted.ec.journal /bricks/coded/stripes
    getfattr -n trusted.lockstep.writing-mounts /bricks/plain/.glusterfs";

fn mount_all(site: &Site) {
    for (volume, bricks) in STARTED {
        await_bricks(site.server("a"), volume, bricks);
        mount(site.server("a"), volume);
    }
}

fn write(site: &Site, _old: &Path) {
    let [a, b, c] = ["a", "b", "c"].map(|name| site.server(name));
    site.all("mkdir /bricks; glusterd");
    change(site, a, "gluster peer probe b; gluster peer probe c");
    change(site, a, CREATE);
    STARTED.iter().for_each(|(volume, _)| change(site, a, &format!("gluster volume start {volume}")));
    mount_all(site);
    change(site, a, LIMIT);
    a.wait_for(QUOTA, &["600.0KB"]);
    record(a, "quota", QUOTA);
    a.run("cd /srv/archive; echo kept > final; sync final; chmod a-w final");
    for volume in ["coded", "shards"] {
        a.run(&format!("cd /srv/{volume}; mkdir tree; cd tree; {FILL}"));
    }
    a.run(&format!("{STRIPES} > /srv/coded/stripes"));

    c.power_cut();
    for volume in ["coded", "shards"] {
        a.run(&format!("echo missed | dd of=/srv/{volume}/tree/late bs=1M seek=9 conv=fsync"));
        a.run(&format!("umount /srv/{volume}"));
        mount(a, volume);
        record_tree(a, &format!("/srv/{volume}/tree"));
    }
    record(a, "volumes", "gluster volume info");
    a.write("/root/overwrite.py", OVERWRITE);
    a.run("echo synced > /srv/plain/open; sync /srv/plain/open");
    a.run("setsid python3 -S /root/overwrite.py /srv/coded/stripes /srv/plain/open < /dev/null &>> /root/writer.log &");
    b.wait(UNFINISHED);
    a.power_cut();
    b.power_cut();
    site.servers().for_each(|server| server.power_on());
    site.servers().for_each(|server| record(server, "store", STORE));
}

fn check(site: &Site) {
    let [a, b, c] = ["a", "b", "c"].map(|name| site.server(name));
    b.run(UNFINISHED);
    c.run("test ! -e /bricks/coded/tree/late; test ! -e /bricks/shards/tree/late");
    site.all("glusterd");
    mount_all(site);
    assert_recorded(a, "volumes", "gluster volume info");
    a.prints(0, "gluster volume get all cluster.op-version", &["110000"]);
    a.prints(0, "gluster volume info thin", &["10.1.0.9:/bricks/arbiter"]);
    assert_agreement(site, a);
    site.servers().for_each(|server| assert_recorded(server, "store", STORE));

    assert_recorded(a, "quota", QUOTA);
    let overfill = "dd if=/dev/zero of=/srv/limited/small/more bs=64k count=14 oflag=sync 2>&1";
    a.prints(1, overfill, &["quota exceeded"]);
    assert_eq!(a.run("cat /srv/limited/.trashcan/old_*"), "deleted\n");
    a.prints(1, "cat /srv/archive/final; rm -f /srv/archive/final 2>&1", &["kept", "Read-only file system"]);
    assert_eq!(a.run("cat /srv/plain/open"), "synced\n");

    await_heal(a, "coded", 3);
    await_heal(a, "shards", 3);
    // Without `b`, the dispersed files need the healed fragments.
    b.power_cut();
    a.run(&format!("cmp <({STRIPES}) /srv/coded/stripes"));
    assert_tree(a, "/srv/coded/tree");
    assert_tree(a, "/srv/shards/tree");
    assert_eq!(c.run("tail -c 7 /bricks/shards/.shard/*.2"), "missed\n");
}
