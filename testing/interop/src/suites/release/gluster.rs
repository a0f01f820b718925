//! A pool of three servers, each with a brick of the replicated volume `data` and a mount of that volume.

use std::path::Path;

use fixtures::{Init, Server, Site};

use super::drbd::upgrade_under_supervisors;
use super::writer::{self, Acknowledged};
use crate::versions::{Install, OTHER, OtherTools};

pub const SERVERS: &[&str] = &["a", "b", "c"];

pub const DATA: &str = "/srv/data";

pub const BRICK: &str = "/bricks/data";

/// The command that creates the replicated test volume. Bricks on the root file system need `force`.
pub const CREATE: &str = "gluster volume create data replica 3 {a,b,c}:/bricks/data force";

/// Mounts a volume at /srv/VOLUME, using the server's own `glusterd`.
#[track_caller]
pub fn mount(server: Server<'_>, volume: &str) {
    server.run(&format!("mkdir -p /srv/{volume}; mount -t glusterfs $HOSTNAME:/{volume} /srv/{volume}"));
}

/// Waits until `count` bricks of a volume are online.
#[track_caller]
pub fn await_bricks(server: Server<'_>, volume: &str, count: usize) {
    server.wait(&format!(
        "test $(gluster volume status {volume} | tee /dev/stderr | grep -c '^Brick .* Y ') = {count}"
    ));
}

/// Waits until a volume's bricks are online and have no pending heal.
#[track_caller]
pub fn await_heal(server: Server<'_>, volume: &str, bricks: usize) {
    await_bricks(server, volume, bricks);
    server.wait(&format!(
        "gluster volume heal {volume}
        test $(gluster volume heal {volume} info | tee /dev/stderr | grep -cx 'Number of entries: 0') = {bricks}"
    ));
}

/// Waits until all servers report the same volumes and options as `server`.
#[track_caller]
pub fn assert_agreement(site: &Site, server: Server<'_>) {
    let info = server.run("gluster volume info");
    for other in site.servers() {
        other.wait_for("gluster volume info", &[&info]);
    }
}

/// Runs a script that changes the test pool, and waits until all servers have applied the change. Otherwise
/// the next command could fail on a server that lags behind.
#[track_caller]
pub fn change(site: &Site, server: Server<'_>, script: &str) {
    server.run(script);
    assert_agreement(site, server);
}

/// Stops the test's background writers, then asserts that every mount and every brick has all acknowledged
/// writes.
#[track_caller]
fn assert_nothing_lost(site: &Site) {
    let servers: Vec<Server<'_>> = site.servers().collect();
    servers.iter().for_each(|server| writer::stop(*server, DATA));
    await_heal(servers[0], "data", 3);
    let acknowledged = Acknowledged::of(&servers, DATA);
    for server in servers {
        acknowledged.assert_in(server, DATA);
        acknowledged.assert_in(server, BRICK);
    }
}

/// Starts the test volume `data`, mounts it on every lab server, and starts a background writer on each
/// mount.
fn start_writers(site: &Site) {
    site.server("a").run("gluster volume start data");
    writer::install(site);
    await_bricks(site.server("a"), "data", 3);
    for server in site.servers() {
        mount(server, "data");
        writer::start(server, DATA);
    }
}

/// Tests a rolling upgrade of a GlusterFS pool. On each server in turn, upgrades the mount's worker and
/// `glusterd`, installs a certificate, upgrades the brick, and then changes an option.
pub fn upgrade(old: &Path, current: &Path) {
    let site = Site::boot(SERVERS, Init::Systemd);
    site.install(old);
    site.all("mkdir /bricks; systemctl enable --now glusterd");
    change(&site, site.server("a"), &format!("gluster peer probe b; gluster peer probe c; {CREATE}"));
    start_writers(&site);
    let all_progress = || site.servers().for_each(|server| writer::progresses(server, DATA));
    for (timeout_s, server) in (50..).zip(site.servers()) {
        server.install(current);
        upgrade_under_supervisors(server, 3, &["GlusterFS mount /srv/data", "glusterd"]);
        server.install_certificate(site.server("a"));
        all_progress();
        server.prints(0, "lockstep upgrade --bricks", &["upgraded: brick data"]);
        server.wait(&format!("gluster volume set data network.ping-timeout {timeout_s}"));
        assert_agreement(&site, server);
        all_progress();
    }
    site.all("lockstep upgrade --check");
    site.servers().for_each(|server| server.wait("lockstep tls require"));
    // The old supervisor must also be able to restore the state that the new worker has stored.
    site.server("a").run("pkill -KILL -f '[m]ount.glusterfs --worker'");
    all_progress();
    assert_nothing_lost(&site);
}

/// Tests that an upgrade keeps the directories that a mount with `defer-entries` has created while its brick stalls. The
/// stall outlasts the time that the old worker allows itself for its exit.
pub fn upgrade_with_deferred_entries(old: &Path, current: &Path) {
    let site = Site::boot(SERVERS, Init::Tiny);
    let a = site.server("a");
    site.install(old);
    site.all("mkdir /bricks; glusterd");
    change(&site, a, &format!("gluster peer probe b; gluster peer probe c; {CREATE}"));
    a.run("gluster volume start data");
    await_bricks(a, "data", 3);
    a.run(&format!("mkdir {DATA}; mount -t glusterfs -o defer-entries a:/data {DATA}"));
    a.install(current);
    let signal_bricks = |name: &str| site.all(&format!("pkill -{name} -f '[g]lusterfsd'"));
    // A mount defers only for a thread that changes names without a pause.
    a.write(
        "/root/mkdirs",
        &format!(
            "import itertools, os
os.mkdir('{DATA}/tree')
for number in itertools.takewhile(lambda _: not os.path.exists('/run/stop'), itertools.count()):
    os.mkdir(f'{DATA}/tree/{{number}}')
    print(number, flush=True)
os.mkdir('/run/done')
"
        ),
    );
    a.run("setsid python3 /root/mkdirs < /dev/null > /run/acknowledged 2> /run/errors &");
    a.wait("test $(wc -l < /run/acknowledged) -gt 100");
    signal_bricks("STOP");
    a.run(&format!(
        "touch /run/stop; test ! -e {BRICK}/tree/$(tail -n 1 /run/acknowledged)
        setsid sh -c 'lockstep mount.glusterfs --upgrade {DATA}; echo $? > /run/upgraded' < /dev/null > /dev/null 2>&1 &
        sleep 7"
    ));
    signal_bricks("CONT");
    a.wait_for("cat /run/upgraded", &["0"]);
    a.wait("cat /run/errors; test -e /run/done");
    let acknowledged = a.run("wc -l < /run/acknowledged");
    site.all(&format!("test $(ls {BRICK}/tree | wc -l) = {acknowledged}"));
    a.expect(1, "grep -rF 'has deferred' /var/log/glusterfs");
}

/// Tests a GlusterFS pool with two Lockstep versions. Server `a` runs `first`, and founds and leads the pool.
/// Servers `b` and `c` run `second`.
pub fn mixed(first: &Path, second: &Path) {
    let site = Site::boot(SERVERS, Init::Tiny);
    let [a, b, c] = ["a", "b", "c"].map(|name| site.server(name));
    a.install(first);
    b.install(second);
    c.install(second);
    a.add_other_tools(second);
    site.all("mkdir /bricks; glusterd");
    a.run("gluster peer probe b");
    b.run("gluster peer probe c");
    change(&site, a, &format!("{OTHER} {CREATE}"));
    start_writers(&site);

    a.both_tools_print("gluster pool list", &["b", "c", "Connected"]);
    a.both_tools_print("gluster volume info data", &["Status: Started", "Brick3: c:/bricks/data"]);
    a.both_tools_print("gluster volume status data detail", &["Brick c:/bricks/data"]);
    a.both_tools_print("gluster volume get data network.ping-timeout", &["42"]);
    a.both_tools_print("gluster volume heal data info", &["Brick c:/bricks/data", "Status: Connected"]);
    a.both_tools_report(&["data"]);
    b.wait_for("gluster volume status data clients", &["a:/bricks/data"]);

    change_options(&site);
    share_dispersed_and_sharded_files(&site);
    rebalance(&site);
    replace_brick(&site);

    // The other version's bricks record what this one misses, and it must be healed afterwards.
    a.power_cut();
    writer::progresses(b, DATA);
    writer::progresses(c, DATA);
    b.wait("gluster volume set data network.ping-timeout 50");
    a.power_on();
    a.install(first);
    a.run("glusterd");
    assert_agreement(&site, b);
    await_bricks(a, "data", 3);
    mount(a, "data");
    writer::start(a, DATA);
    assert_nothing_lost(&site);
}

/// Tests option changes in a pool that mixes two Lockstep releases. The releases accept different options,
/// but every server must apply a change that one of them has accepted.
fn change_options(site: &Site) {
    let a = site.server("a");
    let b = site.server("b");
    change(site, b, "gluster volume create spare {a,b}:/bricks/spare force");
    for server in [a, b] {
        for option in ["server.ssl on", "nfs.disable off", "performance.parallel-readdir on"] {
            let is_set =
                server.attempt(&format!("gluster --mode=script volume set spare {option}")).status == Some(0);
            let info = server.run("gluster volume info spare");
            assert_eq!(info.contains(&option.replace(' ', ": ")), is_set, "{option}:\n{info}");
            assert_agreement(site, server);
        }
        change(site, server, "gluster volume reset spare");
    }
}

/// Tests that the clients of two Lockstep versions overwrite and read each other's fragments and shards.
fn share_dispersed_and_sharded_files(site: &Site) {
    let a = site.server("a");
    let b = site.server("b");
    change(site, b, "gluster volume set all cluster.op-version 110000");
    change(site, a, "gluster volume create coded disperse 3 {a,b,c}:/bricks/coded force");
    change(site, b, "gluster volume create shards replica 3 {a,b,c}:/bricks/shards force");
    change(site, b, "gluster volume set shards features.shard on features.shard-block-size 4MB");
    for volume in ["coded", "shards"] {
        change(site, a, &format!("gluster volume start {volume}"));
        for server in [a, b] {
            await_bricks(server, volume, 3);
            mount(server, volume);
        }
        // The writes overlap, and cross the border of a stripe and of a shard.
        for (server, seek) in [(a, 4190), (b, 4192), (a, 4194)] {
            let write = format!("printf '%3000s' {seek} | dd bs=1000 seek={seek} conv=notrunc,fsync");
            server.run(&format!("{write} of=/srv/{volume}/file"));
            site.on(
                &["a", "b"],
                &format!("{write} of=/root/{volume}; cmp /root/{volume} /srv/{volume}/file"),
            );
        }
        site.on(&["a", "b"], &format!("umount /srv/{volume}"));
        change(site, b, &format!("gluster --mode=script volume stop {volume}"));
    }
}

/// Tests that the rebalance process of each of two Lockstep versions migrates files to a brick of the other
/// version.
fn rebalance(site: &Site) {
    let a = site.server("a");
    let b = site.server("b");
    change(site, a, "gluster volume create spread a:/bricks/spread force; gluster volume start spread");
    await_bricks(b, "spread", 1);
    mount(b, "spread");
    b.run("cd /srv/spread; for i in {1..16}; do echo $i > $i; done");
    let check = "cd /srv/spread; test $(ls | wc -l) = 16; for i in {1..16}; do test $(< $i) = $i; done";
    change(site, b, "gluster volume add-brick spread b:/bricks/spread force");
    await_bricks(b, "spread", 2);
    b.run("gluster volume rebalance spread start force");
    a.wait("test $(gluster volume rebalance spread status | tee /dev/stderr | grep -c completed) = 2");
    b.run(&format!("find /bricks/spread/* -size +0 | grep .; {check}"));
    let remove = "gluster --mode=script volume remove-brick spread b:/bricks/spread";
    a.run(&format!("{remove} start"));
    b.wait_for(&format!("{remove} status"), &["completed"]);
    change(site, a, &format!("{remove} commit"));
    b.run(check);
    a.run(&check.replace("/srv/", "/bricks/"));
}

/// Tests brick changes between two Lockstep versions. One version adds a replica on a server of the other,
/// and then each version replaces a brick with one on a server of the other.
fn replace_brick(site: &Site) {
    let [a, b, c] = ["a", "b", "c"].map(|name| site.server(name));
    let await_copy = |server: Server<'_>| {
        await_heal(server, "spread", 2);
        server.wait("cd /bricks/copy; for i in {1..16}; do test $(< $i) = $i; done");
    };
    change(site, a, "gluster --mode=script volume add-brick spread replica 2 b:/bricks/copy force");
    await_copy(b);
    change(site, b, "gluster volume replace-brick spread a:/bricks/spread c:/bricks/copy commit force");
    await_copy(c);
    change(site, a, "gluster volume replace-brick spread b:/bricks/copy a:/bricks/copy commit force");
    await_copy(a);
}
