//! `lockstep status`, `events` and `hooks` under real faults. With `--no-capture` it prints each screen.

use std::time::{Duration, Instant};

use fixtures::pair::{Pair, PairOptions, SERVERS, quick_resource};
use fixtures::{TestLab, can_run, cluster};
use serde_json::Value;

const TIMEOUT: Duration = Duration::from_secs(60);

/// A container of the test lab, given by its lab and its name, in which the test checks `lockstep status`.
struct Server<'a>(&'a TestLab, &'a str);

impl Server<'_> {
    #[track_caller]
    fn run(&self, line: &str) -> String {
        self.0.inside(self.1, line)
    }

    #[track_caller]
    fn until(&self, line: &str) {
        self.0.wait_until(TIMEOUT, self.1, line);
    }

    fn spawn(&self, line: &str, log: &str) {
        self.run(&format!("setsid {line} > /root/{log} 2>&1 < /dev/null &"));
    }

    /// Waits until `lockstep status` exits with the code `status` and its output contains all of `texts`, in
    /// that order.
    #[track_caller]
    fn shows(&self, status: i32, texts: &[&str]) {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let answer = self.0.ssh(self.1, "lockstep status --timeout 1");
            let screen = answer.text();
            let words = screen.split_whitespace().collect::<Vec<_>>().join(" ");
            let rest = texts.iter().try_fold(&*words, |rest, text| Some(rest.split_once(text)?.1));
            if answer.status == status && rest.is_some() {
                return println!("{screen}");
            }
            assert!(Instant::now() < deadline, "not {status} with {texts:?}:\n{screen}{}", answer.stderr);
            std::thread::sleep(Duration::from_millis(100));
        }
    }

    fn json(&self) -> Value {
        serde_json::from_str(&self.0.ssh(self.1, "lockstep status --json --timeout 60").text()).expect("JSON")
    }

    /// Returns the sum of all samples of the metric `lockstep_NAME` in the JSON output of `lockstep status`.
    fn metric(&self, name: &str) -> u64 {
        let status = self.json();
        let samples = items(&status["subjects"]).flat_map(|subject| items(&subject["samples"]));
        samples
            .filter(|sample| sample["name"] == format!("lockstep_{name}"))
            .filter_map(|sample| sample["value"].as_u64())
            .sum()
    }

    fn pid(&self, program: &str) -> String {
        items(&self.json()["daemons"]).find(|daemon| daemon["program"] == program).expect(program)["pid"]
            .to_string()
    }

    /// Waits until the file /root/`log` in the test lab container contains all of `patterns`, in that order.
    #[track_caller]
    fn logs(&self, log: &str, patterns: &[&str]) {
        self.until(&format!("cat /root/{log}; grep -zq '{}' /root/{log}", patterns.join(".*")));
    }
}

fn items(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().expect("an array").iter()
}

#[test]
fn a_mirror_with_a_cluster_and_gfs2() {
    if !can_run("a_mirror_with_a_cluster_and_gfs2") {
        return;
    }
    let pair = Pair::bare(PairOptions::small("status-mirror"));
    let [a, b] = &SERVERS.map(|name| Server(&pair.lab, name));
    a.shows(0, &["no mirror, cluster, file system or volume is configured"]);
    a.spawn("lockstep events --history", "events");
    a.run(
        r"mkdir -p /etc/lockstep/hooks.d && cd /etc/lockstep/hooks.d &&
        printf '#!/bin/sh\necho $LOCKSTEP_EVENT $LOCKSTEP_CODE; cat >> /root/input\n' > log &&
        chmod 755 log && cp log foreign && chown nobody foreign",
    );
    a.spawn("lockstep hooks", "hooks");
    pair.configure(
        &quick_resource()
            .replace("1G", "2M")
            .replace("timeout 20; ping-int 1; ping-timeout 5", "allow-two-primaries"),
    );
    first_sync(a, b);
    split_brain(a, b);
    hooks_resume(a);
    shared_file_system(a, b);
    lost_node(a);
    println!("{}{}", a.run("cat /root/events"), a.run("grep -m1 mirror-disconnected /root/input"));
    a.run("! (lockstep status --json; cat /root/input) | grep supersecret");
}

fn first_sync(a: &Server, b: &Server) {
    a.shows(2, &["r0/0 down", "[mirror-down]", "`drbdadm up r0`"]);
    for server in [a, b] {
        server.run("drbdadm create-md r0 && drbdadm up r0");
    }
    a.shows(2, &["Connected", "[mirror-no-data]", "`drbdadm primary --force r0`"]);
    a.run("drbdadm primary --force r0");
    a.shows(1, &["SyncSource", "[#", "resync", "iB/s", "s left", "[mirror-syncing]"]);
    a.shows(1, &["`drbdsetup wait-sync /dev/drbd0`"]);
    b.run("drbdadm pause-sync r0");
    a.shows(1, &["paused by the peer"]);
    b.run("drbdadm disk-options --resync-rate=1G r0 && drbdadm resume-sync r0");
    a.run("drbdsetup wait-sync /dev/drbd0");
    a.shows(0, &["Connected, Primary/Secondary, UpToDate/UpToDate"]);
    assert!(a.metric("mirror_size_bytes") > 60 << 20);
    // The suspension is too short for polling to see.
    a.run("drbdadm suspend-io r0 && drbdadm resume-io r0");
    a.logs("events", &["daemon drbd: started", "mirror-suspended: ", "mirror-suspended cleared"]);

    let unprivileged = "setpriv --reuid nobody --regid nogroup --clear-groups lockstep";
    let screen = a.0.ssh(a.1, &format!("{unprivileged} status"));
    assert!(
        screen.status == 3 && screen.text().contains("[not-permitted]"),
        "{}{}",
        screen.text(),
        screen.stderr
    );
    assert!(a.0.expect_status(a.1, &format!("{unprivileged} events"), 1).contains("lockstep-view"));
    a.run("groupadd -f lockstep-view && chmod 600 /etc/drbd.d/r0.res");
    let screen = a.run(&format!("{} status --timeout 60", unprivileged.replace("nogroup", "lockstep-view")));
    assert!(screen.contains("[unchecked]") && screen.contains("UpToDate"), "{screen}");
}

fn split_brain(a: &Server, b: &Server) {
    let write = "dd if=/dev/urandom of=/dev/drbd0 bs=1M count=1 oflag=direct";
    b.run(&format!("drbdadm disconnect r0 && drbdadm primary r0 && {write}"));
    a.run(write);
    a.shows(1, &["no connection to 172.16.16.3:7788; 1.0 MiB out of sync [mirror-disconnected]"]);
    b.shows(1, &["[mirror-standalone]"]);
    b.run("drbdadm connect r0");
    let advice = ["drbdadm secondary r0", "drbdadm connect --discard-my-data r0"];
    a.shows(2, &[&["StandAlone", "[mirror-split-brain]"], &advice[..]].concat());
    b.until("drbdadm cstate r0 | grep StandAlone || drbdadm disconnect r0");
    b.run(&advice.join(" && "));
    a.run("drbdadm connect r0");
    a.shows(0, &["Connected"]);
    a.run("timeout 60 sh -c 'lockstep events --json --history | grep -m1 mirror-split-brain'");
}

fn hooks_resume(a: &Server) {
    a.logs(
        "hooks",
        &["foreign belongs to another user", "raised mirror-split-brain", "cleared mirror-split-brain"],
    );
    a.until("lockstep events --json --no-follow | cmp - /root/input");
    assert!(a.0.expect_status(a.1, "lockstep hooks", 1).contains("already running"));
    a.run("kill $(pgrep -f '^lockstep hooks') && flock /run/lockstep/hooks.lock drbdadm secondary r0");
    a.spawn("lockstep hooks", "hooks");
    // The event that was being handled may be repeated.
    a.until("uniq /root/input > /root/once && lockstep events --json --no-follow | cmp - /root/once");
    a.run("lockstep drbd upgrade");
    a.logs("events", &["daemon drbd: stopped", "daemon drbd: started"]);
    a.run("! grep daemon-dead /root/events");
    a.run(&format!("kill -KILL {}", a.pid("drbd")));
    a.logs("hooks", &["raised daemon-dead", "cleared daemon-dead", "daemon-started"]);
    a.shows(0, &["Connected"]);
}

fn shared_file_system(a: &Server, b: &Server) {
    for server in [a, b] {
        server.until("drbdadm primary r0");
        server.run("mkdir -p /clustered && echo '/dev/drbd0 /clustered gfs2 noatime 0 0' >> /etc/fstab");
    }
    a.run("mkfs.gfs2 -O -J 8 -j 2 -p lock_dlm -t lab:web /dev/drbd0");
    cluster::start(a.0, &[(a.1, "172.16.16.4"), (b.1, "172.16.16.3")], None);
    a.shows(2, &["[filesystem-not-mounted]", "lab quorate, 2 of 2 nodes"]);
    a.until("crm configure primitive dlm ocf:pacemaker:controld");
    a.run("crm -w configure clone dlms dlm");
    for server in [a, b] {
        server.until("mount /clustered");
    }
    let locks = a.metric("lockspace_locks");
    a.run("cd /clustered && touch $(seq 20) && head -c 1M /dev/zero > file && sync file");
    a.shows(0, &["dlm started on drbd0 drbd1", "web 2 members", "locks", "/clustered gfs2", "MiB free"]);
    assert!(a.metric("lockspace_locks") >= locks + 20);
    assert_eq!(a.metric("filesystem_written_bytes"), 1 << 20);
    a.run("lockstep gfs2 freeze /clustered");
    b.shows(1, &["[filesystem-frozen]", "1 waiting"]);
    a.run("lockstep gfs2 thaw /clustered");

    a.run("crm configure primitive logs ocf:heartbeat:Filesystem params device=/dev/null directory=/mnt fstype=ext4");
    a.shows(2, &["logs stopped", "[resource-stopped]", "on drbd1 failed", "`crm resource cleanup logs`"]);
}

fn lost_node(a: &Server) {
    a.run(r"printf '#!/bin/sh\ntest -e /root/repaired\n' > /usr/sbin/fence_test && chmod 755 /usr/sbin/fence_test");
    a.run("crm resource stop logs && crm configure delete logs && touch /root/repaired");
    a.run("crm -w configure primitive power stonith:fence_test params pcmk_host_list=drbd1 password=supersecret");
    a.shows(0, &["power started"]);
    a.run("rm /root/repaired");
    a.0.fault(&["power-cut", "drbd1"]);
    a.shows(
        2,
        &[
            "not quorate, 1 of 2 nodes",
            "[cluster-no-quorum]",
            "[cluster-fencing-failed]",
            "stopped answering",
            "[filesystem-blocked]",
            "[lockspace-recovering]",
        ],
    );
    a.run("touch /root/repaired");
    a.logs("events", &["cluster-fencing-failed: ", "drbd1 was fenced", "cluster-no-quorum cleared"]);
    assert_eq!(a.metric("cluster_fenced_nodes"), 1);
    a.run(&format!("kill -KILL {}", a.pid("cluster")));
    a.until("! touch /clustered/late");
    a.shows(2, &["cluster dead", "[filesystem-withdrawn]"]);
}

#[test]
fn a_volume_and_its_daemons() {
    if !can_run("a_volume_and_its_daemons") {
        return;
    }
    let lab = TestLab::pair("status-volume");
    let [a, b] = &["a", "b"].map(|name| Server(&lab, name));
    a.spawn("lockstep events --history", "events");
    for server in [a, b] {
        server.run("mkdir /bricks /www && mount -t tmpfs -o size=64M none /bricks && glusterd");
    }
    a.run("gluster peer probe 10.1.0.3");
    a.run("gluster --mode=script volume create www replica 2 10.1.0.2:/bricks/www 10.1.0.3:/bricks/www");
    a.shows(0, &["[volume-stopped]"]);
    a.run("gluster volume start www && mount -t glusterfs 10.1.0.2:/www /www && mount --bind /www /mnt");
    a.shows(0, &["2 of 2 bricks connected", "2 of 2 servers", "2 of 2 bricks up"]);
    a.run("head -c 1M /dev/zero > /www/file && sync /www/file && umount /mnt && ! grep volume-brick-down /root/events");
    assert_eq!([a.metric("filesystem_written_bytes"), b.metric("brick_written_bytes")], [1 << 20; 2]);
    lost_bricks(a, b);
    lost_daemons(a, b);
    println!("{}", a.run("cat /root/events"));
}

fn lost_bricks(a: &Server, b: &Server) {
    let kill_brick = |server: &Server| server.run(&format!("kill -KILL {}", server.pid("glusterfsd")));
    a.run("touch /www/old");
    kill_brick(b);
    a.run("touch /www/1 /www/2 && mv /www/old /www/new");
    a.shows(
        1,
        &["[filesystem-brick-disconnected]", "10.1.0.3:/bricks/www is not running", "files to be healed"],
    );
    kill_brick(a);
    a.shows(2, &["[filesystem-unavailable]", "0 of 2 bricks up", "[volume-unavailable]"]);
    a.run("gluster volume start www force");
    a.shows(0, &["2 of 2 bricks up"]);
    a.logs("events", &["glusterfsd www:/bricks/www: daemon-dead: ", "daemon-dead cleared"]);

    nameless_file(a, b);

    for (server, other) in [(a, 1), (b, 0)] {
        server.run(&format!(
            "setfattr -n trusted.afr.www-client-{other} -v 0x000000010000000000000000 /bricks/www/file"
        ));
    }
    a.until("gluster volume heal www full; lockstep status | grep '1 file in split brain'");
    a.run("gluster volume heal www split-brain source-brick 10.1.0.2:/bricks/www /file && gluster volume heal www");
    a.run("fallocate -l 61M /bricks/filler");
    a.shows(1, &["[space-low]"]);
    a.run("rm /bricks/filler");
    a.run("gluster volume add-brick www 10.1.0.2:/bricks/more 10.1.0.3:/bricks/more force && gluster volume rebalance www start");
    a.logs("events", &["volume-rebalancing: ", "volume-rebalancing cleared"]);
}

/// Parks a file on both bricks, in the directory that the heal of its rename has created.
fn nameless_file(a: &Server, b: &Server) {
    let anonymous = "/bricks/www/.glusterfs-anonymous-inode-*";
    b.until(&format!(
        "gluster volume heal www; test -e /bricks/www/new && test -z \"$(ls {anonymous} 2>&1)\""
    ));
    let gfid = a.run("getfattr --only-values -n glusterfs.gfid.string /www/new");
    let gfid = gfid.trim_end_matches(['\0', '\n']);
    on_stopped_bricks([a, b], &format!("cd {anonymous} && mv ../new {gfid}"));
    a.run(&format!("gluster volume heal www info | grep '/{gfid} - Has lost its name'"));
    a.until("gluster volume heal www; lockstep status | grep volume-nameless-files");
    let handle = format!("/bricks/www/.glusterfs/{}/{}/{gfid}", &gfid[..2], &gfid[2..4]);
    on_stopped_bricks([a, b], &format!("rm {anonymous}/{gfid} {handle}"));
    a.until("gluster volume heal www; ! lockstep status | grep volume-nameless-files");
}

/// A crawl that ran between the changes of two bricks would heal the difference.
fn on_stopped_bricks(servers: [&Server; 2], command: &str) {
    servers[0].run("gluster --mode=script volume stop www");
    for server in servers {
        server.run(command);
    }
    servers[0].run("gluster volume start www");
    servers[0].until("gluster volume heal www info summary | grep -c 'Status: Connected' | grep -x 2");
}

fn lost_daemons(a: &Server, b: &Server) {
    b.run(&format!("kill {}", b.pid("glusterd")));
    b.shows(2, &["glusterd not running", "`systemctl start glusterd`", "[volume-unmonitored]"]);
    let mount = a.pid("gluster-mount");
    let glusterd = a.pid("glusterd");
    a.run(&format!("kill -STOP {mount}"));
    a.shows(
        2,
        &[
            "gluster-mount /www not answering",
            &format!("`kill -CONT {mount}`"),
            "[pool-no-quorum]",
            "[pool-peer-down]",
        ],
    );
    a.logs("events", &["/www: daemon-unresponsive: "]);
    a.run(&format!("kill -KILL $(ps -o ppid= {mount}) {mount} {glusterd}"));
    a.shows(2, &["gluster-mount /www dead", "`umount /www && mount /www`", "glusterd dead"]);
    a.run("umount /www && glusterd");
    b.run("glusterd");
    a.shows(0, &["4 of 4 bricks up"]);
}
