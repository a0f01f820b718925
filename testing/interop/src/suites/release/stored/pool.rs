//! GlusterFS pools: the Raft log, the secret, the store files and the bricks.

use std::path::Path;

use fixtures::Site;

use super::super::gluster::{self, CREATE, SERVERS, assert_agreement, await_bricks, await_heal, mount};
use super::{FILL, Kind, assert_recorded, assert_tree, crash, record, record_tree};
use crate::versions::Install;

pub const PATHS: &str = "var/lib/glusterd bricks";

/// An upgrade test fixture: three servers with a replicated volume that needs healing, a distributed volume,
/// and a stopped volume.
pub const POOL: Kind = Kind { name: "pool", servers: SERVERS, paths: PATHS, write, check };

/// An upgrade test fixture: one server whose volumes have options that the old release accepted without
/// effect.
pub const POOL_UNSUPPORTED: Kind = Kind {
    name: "pool-unsupported",
    servers: &["a"],
    paths: PATHS,
    write: write_unsupported,
    check: check_unsupported,
};

/// The name of each test volume, with the option that the old release ignored on it.
const UNSUPPORTED: [(&str, &str); 3] =
    [("tls", "server.ssl"), ("quota", "features.quota"), ("nfs", "nfs.disable")];

const IDENTITY: &str = "cd /var/lib/glusterd; cat glusterd.info; sha256sum lockstep/secret; sort peers/*";

pub const STORE: &str = "cd /var/lib/glusterd/vols; grep -r '' */info | sort";

fn write(site: &Site, _old: &Path) {
    let a = site.server("a");
    let c = site.server("c");
    site.all("mkdir /bricks; glusterd");
    a.run(&format!("gluster peer probe b; gluster peer probe c; {CREATE}"));
    // More changes than the log keeps, so that it has a snapshot as well as entries.
    a.run("for i in {1..70}; do gluster volume set data network.ping-timeout $((i + 20)); done");
    a.run(
        "gluster volume create spread {a,b,c}:/bricks/spread force
        gluster volume create idle replica 3 arbiter 1 {a,b,c}:/bricks/idle force
        gluster volume set idle auth.allow 10.1.0.3; gluster volume set data cluster.self-heal-daemon off",
    );
    assert_agreement(site, a);
    for volume in ["data", "spread"] {
        a.run(&format!("gluster volume start {volume}"));
        await_bricks(a, volume, 3);
        mount(a, volume);
        a.run(&format!("cd /srv/{volume}; {FILL}"));
    }
    a.run("umount /srv/spread");
    mount(a, "spread");
    record_tree(a, "/srv/spread");
    assert_agreement(site, a);
    c.power_cut();
    a.run("cd /srv/data; echo missed | tee late >> many/entry-1; rm empty; cd /; umount /srv/data");
    mount(a, "data");
    record_tree(a, "/srv/data");
    record(a, "volumes", "gluster volume info");
    ["a", "b"].iter().for_each(|name| site.server(name).power_cut());
    site.servers().for_each(|server| server.power_on());
    for server in site.servers() {
        record(server, "identity", IDENTITY);
        record(server, "store", STORE);
    }
}

fn check(site: &Site) {
    let a = site.server("a");
    let c = site.server("c");
    c.run("cd /bricks/data; test -e empty; test ! -e late");
    site.all("glusterd");
    for volume in ["data", "spread"] {
        await_bricks(a, volume, 3);
        mount(a, volume);
    }
    assert_recorded(a, "volumes", "gluster volume info");
    a.prints(0, "gluster volume info data", &["Number of Bricks: 1 x 3 = 3", "network.ping-timeout: 90"]);
    a.prints(0, "gluster volume info idle", &["Status: Created", "(arbiter)", "auth.allow: 10.1.0.3"]);
    assert_agreement(site, a);
    for server in site.servers() {
        assert_recorded(server, "identity", IDENTITY);
        assert_recorded(server, "store", STORE);
    }

    // Only a pool that has its log and its secret can change.
    c.wait("gluster volume set data cluster.self-heal-daemon on");
    assert_agreement(site, c);
    await_heal(a, "data", 3);
    let healed = c.run(&format!("cd {}; test ! -e empty; cat late many/entry-1", gluster::BRICK));
    assert_eq!(healed, "missed\n1\nmissed\n");
    assert_tree(a, "/srv/data");
    assert_tree(a, "/srv/spread");
}

fn write_unsupported(site: &Site, old: &Path) {
    let a = site.server("a");
    a.run("mkdir /bricks; glusterd");
    for volume in ["plain", "tls", "quota", "nfs"] {
        a.run(&format!(
            "gluster volume create {volume} a:/bricks/{volume} force; gluster volume start {volume}"
        ));
        await_bricks(a, volume, 1);
        mount(a, volume);
        a.run(&format!("echo {volume} > /srv/{volume}/name; umount /srv/{volume}"));
    }
    // Only GlusterFS could enable quota. Without Lockstep's log, the store files are adopted as its own would be.
    crash(site);
    site.install(old);
    a.run("cd /var/lib/glusterd; rm -r lockstep; echo features.quota=on >> vols/quota/info; glusterd");
    a.run("gluster adopt; gluster volume set tls server.ssl on; gluster --mode=script volume set nfs nfs.disable off");
    a.prints(0, "gluster volume info", &["features.quota: on", "server.ssl: on", "nfs.disable: off"]);
    record(a, "volumes", "gluster volume info");
    crash(site);
}

fn check_unsupported(site: &Site) {
    let a = site.server("a");
    let assert_served = |volume: &str| {
        await_bricks(a, volume, 1);
        mount(a, volume);
        assert_eq!(a.run(&format!("cat /srv/{volume}/name; umount /srv/{volume}")), format!("{volume}\n"));
    };
    a.run("glusterd");
    assert_served("plain");
    assert_served("nfs");
    assert_recorded(a, "volumes", "gluster volume info");
    a.wait_for("lockstep status || test $? -le 2", &["features.quota", "nfs.disable"]);
    a.run("gluster volume set plain network.ping-timeout 50");
    a.prints(
        1,
        "gluster volume set plain network.compression on 2>&1",
        &["network.compression", "unsupported"],
    );
    // The brick of `tls` has no certificate, and must not serve in the clear.
    for volume in ["tls", "quota"] {
        let line = format!("mkdir -p /srv/{volume}; timeout 20 mount -t glusterfs a:/{volume} /srv/{volume}");
        assert_ne!(a.attempt(&line).status, Some(0), "{volume} is served");
    }
    a.prints(1, "gluster volume status quota | grep -c '^Brick.* Y '", &["0"]);

    for (volume, option) in UNSUPPORTED {
        a.run(&format!("gluster volume reset {volume} {option}"));
        if volume == "tls" {
            // A brick that failed to start is not held, so nothing restarts it.
            a.run("gluster volume start tls force");
        }
        assert_served(volume);
    }
    a.wait("lockstep status");
}
