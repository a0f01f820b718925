//! A pool that is adopted from stored files neither loses a server nor serves an outdated definition.

use fixtures::{TestLab, can_run};

use super::{GLUSTER, START_GLUSTERD, STOP_GLUSTERD, TIMEOUT, await_healed, gluster, servers};

const ALL: [&str; 3] = ["a", "b", "c"];

const HAS_ALL_PEERS: &str = "test $(gluster peer status | grep -c 'Peer in Cluster (Connected)') = 2";

fn pool(test: &str) -> TestLab {
    let lab = servers(test, &ALL);
    fixtures::pool::join(&lab, &["a", "b", "c"]);
    gluster(&lab, "a", "volume create v replica 3 a:/bricks/v b:/bricks/v c:/bricks/v");
    gluster(&lab, "a", "volume start v");
    lab
}

fn on_all(lab: &TestLab, script: &str) {
    for server in ALL {
        lab.inside(server, script);
    }
}

#[track_caller]
fn is_refused(lab: &TestLab, server: &str, words: &str, reason: &str) {
    let output = lab.expect_status(server, &format!("{GLUSTER} {words}"), 1);
    assert!(output.contains(reason), "{words}: {output}");
}

/// Loses the configuration and all processes on every server, and restores the backup `name`.
fn restore_all(lab: &TestLab, name: &str) {
    on_all(
        lab,
        &format!("{STOP_GLUSTERD}; pkill -9 -f '[g]lusterfsd|[g]lustershd' || true; rm -r /var/lib/glusterd"),
    );
    on_all(lab, &format!("lockstep backup restore --shared /root/{name} && {START_GLUSTERD}"));
}

#[test]
fn a_cancelled_hand_back_outlasts_restarts() {
    if !can_run("a_cancelled_hand_back_outlasts_restarts") {
        return;
    }
    let lab = pool("readopt");
    gluster(&lab, "a", "hand-back");
    lab.wait_until(TIMEOUT, "b", "lockstep status | grep pool-handed-back");
    is_refused(&lab, "a", "volume reset-brick v c:/bricks/v start", "has been handed back");
    lab.inside("c", STOP_GLUSTERD);
    gluster(&lab, "a", "adopt force");
    gluster(&lab, "a", "volume set v network.ping-timeout 23");
    lab.wait_until(TIMEOUT, "b", "gluster volume info v | grep -x 'network.ping-timeout: 23'");
    lab.inside("b", &format!("{STOP_GLUSTERD}; {START_GLUSTERD}"));
    lab.wait_until(TIMEOUT, "b", "gluster volume set v network.ping-timeout 24");

    // This server still takes the pool for handed back.
    lab.inside("c", START_GLUSTERD);
    lab.wait_until(TIMEOUT, "c", "gluster volume info v | grep -x 'network.ping-timeout: 24'");
    lab.wait_until(TIMEOUT, "a", HAS_ALL_PEERS);
}

#[test]
fn a_cancelled_hand_back_takes_back_a_server_that_has_given_up_its_log() {
    if !can_run("a_cancelled_hand_back_takes_back_a_server_that_has_given_up_its_log") {
        return;
    }
    let lab = pool("half-back");
    // With this op-version, the store omits an option that the log has.
    gluster(&lab, "a", "volume set all cluster.op-version 110000");
    gluster(&lab, "a", "hand-back");
    lab.inside("b", &format!("{STOP_GLUSTERD}; {START_GLUSTERD}"));
    gluster(&lab, "a", "adopt");
    gluster(&lab, "b", "volume set v network.ping-timeout 23");
    lab.inside("b", "gluster volume info v | grep -x 'network.ping-timeout: 23'");
}

#[test]
fn a_server_with_bricks_is_adopted_although_its_peer_file_is_rejected_or_lost() {
    if !can_run("a_server_with_bricks_is_adopted_although_its_peer_file_is_rejected_or_lost") {
        return;
    }
    let lab = pool("rejected");
    on_all(&lab, &format!("{STOP_GLUSTERD}; rm -r /var/lib/glusterd/lockstep"));
    lab.inside("a", "rm $(grep -lx hostname1=b /var/lib/glusterd/peers/*)");
    lab.inside("b", "sed -i s/state=3/state=6/ /var/lib/glusterd/peers/*");
    lab.inside("a", START_GLUSTERD);
    lab.inside("c", START_GLUSTERD);
    is_refused(&lab, "a", "adopt", "\nb: ");
    lab.inside("b", START_GLUSTERD);
    gluster(&lab, "a", "adopt");
    for server in ALL {
        lab.wait_until(TIMEOUT, server, HAS_ALL_PEERS);
    }
    lab.wait_until(TIMEOUT, "b", "test $(cat /var/lib/glusterd/peers/* | grep -cx state=3) = 2");
}

#[test]
fn the_status_shows_at_once_that_another_server_has_stopped_a_brick() {
    if !can_run("the_status_shows_at_once_that_another_server_has_stopped_a_brick") {
        return;
    }
    let lab = pool("at-once");
    let shown =
        lab.inside("a", "gluster volume reset-brick v c:/bricks/v start; lockstep status | grep ' v '");
    assert!(shown.contains("2 of 3 bricks up"), "{shown}");
}

#[test]
fn bricks_and_mounts_that_outlast_a_restore_do_not_follow_an_outdated_definition() {
    if !can_run("bricks_and_mounts_that_outlast_a_restore_do_not_follow_an_outdated_definition") {
        return;
    }
    let lab = pool("outlast");
    on_all(&lab, "lockstep backup create /root/old");
    gluster(&lab, "a", "volume add-brick v a:/bricks/w b:/bricks/w c:/bricks/w");
    lab.inside(
        "c",
        "mount -t glusterfs a:/v /v; mkdir /v/d; for n in $(seq 20); do echo old > /v/d/$n; done",
    );
    on_all(&lab, STOP_GLUSTERD);
    let restore = "rm -r /var/lib/glusterd; lockstep backup restore --shared /root/old";
    lab.inside("a", &format!("{restore}; {START_GLUSTERD}"));
    lab.wait_until(TIMEOUT, "a", "! pgrep -f '[g]lusterfsd.*bricks-v'");
    lab.inside("a", "if mount -t glusterfs a:/v /v; then exit 1; fi");
    assert_eq!(lab.inside("c", "sleep 4; cat /v/d/* | grep -c old"), "20\n");
}

#[test]
fn files_count_again_when_a_restore_brings_quota_back() {
    if !can_run("files_count_again_when_a_restore_brings_quota_back") {
        return;
    }
    let lab = pool("recount");
    lab.inside("a", "mount -t glusterfs a:/v /v; mkdir /v/d; head -c 4M /dev/urandom > /v/d/f; umount /v");
    let is_counted = "gluster volume quota v list /d | grep ' 4.0MB '";
    gluster(&lab, "a", "volume quota v enable");
    lab.wait_until(TIMEOUT, "a", is_counted);
    for server in ALL {
        lab.wait_until(TIMEOUT, server, "test -z \"$(ls /var/lib/glusterd/vols/v/run/quota)\"");
    }
    on_all(&lab, "lockstep backup create /root/old");
    gluster(&lab, "a", "volume quota v disable");
    for server in ALL {
        lab.wait_until(TIMEOUT, server, "! getfattr -m quota.size /bricks/v | grep .");
    }
    restore_all(&lab, "old");
    gluster(&lab, "a", "adopt");
    lab.wait_until(TIMEOUT, "a", is_counted);
}

#[test]
fn no_backup_is_written_of_a_store_that_lacks_a_part_of_the_pool() {
    if !can_run("no_backup_is_written_of_a_store_that_lacks_a_part_of_the_pool") {
        return;
    }
    let lab = pool("partial");
    let damages = [
        ("rm -r vols/v", "vols/v"),
        ("rm vols/v/bricks/b:*", "vols/v"),
        ("rm peers/*", "peers/"),
        (": > glusterd.info", "UUID="),
    ];
    for (number, (damage, named)) in damages.into_iter().enumerate() {
        lab.inside("a", &format!("cd /var/lib/glusterd; {damage}"));
        let create = format!("lockstep backup create /root/{number}");
        let refusal = lab.expect_status("a", &create, 1);
        assert!(refusal.contains(named), "{damage}: {refusal}");
        gluster(&lab, "b", &format!("volume set v network.ping-timeout 2{number}"));
        lab.inside("a", &create);
    }
}

#[test]
fn limits_that_the_adopted_or_logged_list_lacks_are_listed() {
    if !can_run("limits_that_the_adopted_or_logged_list_lacks_are_listed") {
        return;
    }
    let lab = pool("limits");
    lab.inside("a", "mount -t glusterfs a:/v /v; mkdir -p /v/old /v/deep/new; umount /v");
    gluster(&lab, "a", "volume quota v enable");
    gluster(&lab, "a", "volume quota v limit-usage /old 1GB");
    on_all(&lab, "lockstep backup create /root/old");
    on_all(&lab, &format!("{STOP_GLUSTERD}; cp -a /var/lib/glusterd /root/copy; {START_GLUSTERD}"));
    lab.wait_until(TIMEOUT, "a", "gluster volume quota v limit-usage /deep/new 2GB");
    let lists_both =
        "test $(gluster volume quota v list | grep -c -e '^/old .*1.0GB' -e '^/deep/new .*2.0GB') = 2";
    for server in ALL {
        lab.wait_until(TIMEOUT, server, "grep 'conf_version.:2' /bricks/v/.glusterfs/lockstep-quota-list");
    }
    on_all(&lab, &format!("{STOP_GLUSTERD}; cp /var/lib/glusterd/vols/v/quota.conf /root"));

    let put_back_copy = "rm -r /var/lib/glusterd; cp -a /root/copy /var/lib/glusterd";
    on_all(&lab, &format!("{put_back_copy}; {START_GLUSTERD}"));
    lab.wait_until(TIMEOUT, "b", lists_both);

    // GlusterFS sets a limit without a hand-back.
    on_all(&lab, &format!("{STOP_GLUSTERD}; {put_back_copy}; cp /root/quota.conf /var/lib/glusterd/vols/v"));
    on_all(&lab, START_GLUSTERD);
    lab.wait_until(TIMEOUT, "b", "lockstep status | grep pool-not-adopted");

    restore_all(&lab, "old");
    gluster(&lab, "a", "adopt");
    lab.wait_until(TIMEOUT, "b", lists_both);
}

#[test]
fn a_backup_from_before_the_bricks_were_added_again_is_outdated() {
    if !can_run("a_backup_from_before_the_bricks_were_added_again_is_outdated") {
        return;
    }
    let lab = pool("added-again");
    on_all(&lab, "lockstep backup create /root/old");
    // In the end, the same paths are in the same order.
    for server in ALL {
        let removal = format!("{GLUSTER} volume remove-brick v replica 2 {server}:/bricks/v force");
        lab.wait_until(TIMEOUT, "a", &removal);
        lab.inside(server, "mv /bricks/v /bricks/former");
        gluster(&lab, "a", &format!("volume add-brick v replica 3 {server}:/bricks/v"));
    }
    restore_all(&lab, "old");
    is_refused(&lab, "a", "adopt", "the definition of volume v is outdated");
}

#[test]
fn a_new_pool_of_a_server_that_had_missed_a_brick_does_not_serve_the_volume() {
    if !can_run("a_new_pool_of_a_server_that_had_missed_a_brick_does_not_serve_the_volume") {
        return;
    }
    let lab = pool("missed");
    lab.inside("c", &format!("{STOP_GLUSTERD}; pkill -9 -f '[g]lusterfsd'"));
    gluster(&lab, "a", "volume replace-brick v c:/bricks/v a:/bricks/new commit force");
    lab.inside("a", "mount -t glusterfs a:/v /v; echo latest > /v/f; sync /v/f; umount /v");
    lab.wait_until(TIMEOUT, "b", "grep bricks/new /bricks/v/.glusterfs/lockstep-volume");
    for server in ["a", "b"] {
        lab.inside(
            server,
            &format!("{STOP_GLUSTERD}; cd /var/lib/glusterd; rm -r lockstep vols; {START_GLUSTERD}"),
        );
    }
    lab.inside("c", &format!("{START_GLUSTERD} --force-new-pool"));
    lab.wait_until(TIMEOUT, "c", "gluster peer probe a && gluster peer probe b");
    let is_outdated = "lockstep status > /run/status; grep 'volume v is outdated' /run/status";
    lab.wait_until(TIMEOUT, "b", is_outdated);
    lab.wait_until(TIMEOUT, "c", "lockstep status | grep 'CRITICAL.*volume'");

    // Further changes raise the version beyond that of the bricks.
    for seconds in 21..25 {
        gluster(&lab, "c", &format!("volume set v network.ping-timeout {seconds}"));
    }
    is_refused(&lab, "c", "volume start v force", "these bricks are not running: a:/bricks/v, b:/bricks/v");
    lab.wait_until(TIMEOUT, "b", is_outdated);
    gluster(&lab, "c", "volume stop v");
    gluster(&lab, "c", "volume delete v");
    gluster(&lab, "c", "volume create v replica 3 a:/bricks/v b:/bricks/v a:/bricks/new force");
    gluster(&lab, "c", "volume start v");
    lab.inside("c", "mount -t glusterfs c:/v /v; grep -x latest /v/f");
}

#[test]
fn a_minority_with_an_older_store_does_not_take_the_pool() {
    if !can_run("a_minority_with_an_older_store_does_not_take_the_pool") {
        return;
    }
    let lab = pool("minority");
    lab.inside("c", STOP_GLUSTERD);
    gluster(&lab, "a", "volume set v network.ping-timeout 23");
    lab.wait_until(TIMEOUT, "b", "grep ping-timeout /var/lib/glusterd/vols/v/info");
    lab.inside("a", STOP_GLUSTERD);
    lab.inside("b", STOP_GLUSTERD);
    on_all(&lab, "rm -r /var/lib/glusterd/lockstep");

    lab.inside("c", START_GLUSTERD);
    is_refused(&lab, "c", "adopt force", "no majority answers");
    lab.inside("a", START_GLUSTERD);
    lab.inside("b", START_GLUSTERD);
    is_refused(&lab, "a", "adopt", "c: its volumes differ from this server's, and have these versions: v ");

    lab.inside("c", STOP_GLUSTERD);
    gluster(&lab, "a", "adopt force");
    lab.inside("c", START_GLUSTERD);
    is_refused(&lab, "a", "adopt", "run 'gluster volume sync' instead");
    gluster(&lab, "c", "volume sync a");
    lab.wait_until(TIMEOUT, "c", "gluster volume info v | grep -x 'network.ping-timeout: 23'");
    lab.wait_until(TIMEOUT, "a", HAS_ALL_PEERS);
}

#[test]
fn a_backup_from_before_sharding_or_a_replacement_is_not_served() {
    if !can_run("a_backup_from_before_sharding_or_a_replacement_is_not_served") {
        return;
    }
    let lab = pool("outdated");
    let back_up = |name: &str, line: &str| {
        for server in ALL {
            lab.wait_until(TIMEOUT, server, &format!("grep -r '{line}' /var/lib/glusterd/vols/v/info"));
            lab.inside(server, &format!("lockstep backup create /root/{name}"));
        }
    };
    back_up("plain", "status=1");
    gluster(&lab, "a", "volume set v features.shard on");
    back_up("sharded", "features.shard=on");
    restore_all(&lab, "plain");
    is_refused(&lab, "a", "adopt", "has seen a later one, with features.shard on");
    on_all(&lab, "! pgrep -f '[g]lusterfsd'");

    restore_all(&lab, "sharded");
    gluster(&lab, "a", "adopt");
    for server in ["a", "b"] {
        await_healed(&lab, "a", 3);
        gluster(
            &lab,
            "a",
            &format!("volume replace-brick v {server}:/bricks/v {server}:/bricks/w commit force"),
        );
    }
    back_up("replaced", "b:-bricks-w");
    gluster(&lab, "a", "volume set v network.ping-timeout 23");
    restore_all(&lab, "sharded");
    is_refused(
        &lab,
        "c",
        "adopt",
        "has seen a later one, with the bricks a:/bricks/w b:/bricks/w c:/bricks/v",
    );
    on_all(&lab, "! pgrep -f '[g]lusterfsd'");

    // A backup that only lacks an option is good enough.
    restore_all(&lab, "replaced");
    gluster(&lab, "a", "adopt");
    await_healed(&lab, "a", 3);

    for words in ["stop v", "delete v", "create v replica 2 a:/bricks/w b:/bricks/x force", "start v"] {
        gluster(&lab, "a", &format!("volume {words}"));
    }
    restore_all(&lab, "replaced");
    is_refused(&lab, "c", "adopt", "has seen a later one, with the bricks a:/bricks/w b:/bricks/x");
}

#[test]
fn a_restored_server_stops_the_bricks_that_the_pool_has_given_up() {
    if !can_run("a_restored_server_stops_the_bricks_that_the_pool_has_given_up") {
        return;
    }
    let lab = pool("strays");
    gluster(&lab, "a", "volume create other replica 3 a:/bricks/other b:/bricks/other c:/bricks/other");
    gluster(&lab, "a", "volume create kept c:/bricks/kept");
    lab.inside("a", "gluster volume start other && gluster volume start kept");
    let kept = lab.inside("c", "pgrep -f '[v]ols/kept/kept.c'");
    lab.inside("c", &format!("lockstep backup create /root/c && {STOP_GLUSTERD}; rm -r /var/lib/glusterd"));
    gluster(&lab, "a", "volume stop v force");
    gluster(&lab, "a", "--accept-data-loss volume remove-brick other replica 2 c:/bricks/other force");

    lab.inside("c", &format!("lockstep backup restore /root/c && {START_GLUSTERD}"));
    lab.wait_until(TIMEOUT, "c", "! pgrep -f '[g]lusterfsd.*vols/(v|other)/'");
    assert_eq!(lab.inside("c", "pgrep -f '[v]ols/kept/kept.c'"), kept);
}

#[test]
fn a_store_that_has_changed_without_a_hand_back_is_not_overwritten() {
    if !can_run("a_store_that_has_changed_without_a_hand_back_is_not_overwritten") {
        return;
    }
    let lab = servers("fallback", &["a"]);
    gluster(&lab, "a", "volume create v a:/bricks/v");
    let restart_with_log = |name: &str| {
        lab.inside(
            "a",
            &format!("{STOP_GLUSTERD}; cp -aT /root/{name} /var/lib/glusterd/lockstep; {START_GLUSTERD}"),
        );
    };
    // To the earlier log, each of these changes looks like one that GlusterFS has made.
    for (name, change) in [("added", "add-brick v a:/bricks/added"), ("new", "create new a:/bricks/new")] {
        lab.inside("a", &format!("cp -a /var/lib/glusterd/lockstep /root/{name}"));
        gluster(&lab, "a", &format!("volume {change}"));
        restart_with_log(name);
        is_refused(&lab, "a", "volume start v", "gluster adopt");
        gluster(&lab, "a", "adopt");
        assert!(gluster(&lab, "a", "volume info").contains(&format!("a:/bricks/{name}")));
    }
}

#[test]
fn a_server_with_the_log_of_an_earlier_adoption_returns_as_advised() {
    if !can_run("a_server_with_the_log_of_an_earlier_adoption_returns_as_advised") {
        return;
    }
    let lab = pool("earlier");
    on_all(&lab, STOP_GLUSTERD);
    for server in ["a", "b"] {
        lab.inside(server, &format!("rm -r /var/lib/glusterd/lockstep; {START_GLUSTERD}"));
    }
    let status = lab.expect_status("a", "lockstep status", 1);
    assert!(status.contains("1 of 3 bricks up, 2 not checked"), "{status}");
    assert!(!status.lines().any(|line| line.starts_with("OK") && line.contains("volume")), "{status}");
    gluster(&lab, "a", "adopt force");
    gluster(&lab, "a", "volume set v network.ping-timeout 23");

    lab.inside("c", START_GLUSTERD);
    is_refused(&lab, "a", "adopt", "remove /var/lib/glusterd/lockstep/pool there");
    lab.inside("c", &format!("{STOP_GLUSTERD}; rm /var/lib/glusterd/lockstep/pool; {START_GLUSTERD}"));
    gluster(&lab, "c", "volume sync a");
    lab.wait_until(TIMEOUT, "c", "gluster volume info v | grep -x 'network.ping-timeout: 23'");
    lab.wait_until(TIMEOUT, "a", HAS_ALL_PEERS);
}

#[test]
fn a_snapshot_whose_directory_has_become_a_brick_is_not_adopted() {
    if !can_run("a_snapshot_whose_directory_has_become_a_brick_is_not_adopted") {
        return;
    }
    let lab = servers("reused", &["a"]);
    lab.inside("a", "umount /bricks && mkfs.xfs -qf /dev/xvdb && mount /dev/xvdb /bricks");
    for command in ["volume create v a:/bricks/v", "volume start v", "snapshot create s v no-timestamp"] {
        gluster(&lab, "a", command);
    }
    gluster(&lab, "a", "volume stop v");
    lab.inside("a", "cp -a /var/lib/glusterd/vols/v /root/v");
    gluster(&lab, "a", "snapshot restore s");
    is_refused(&lab, "a", "hand-back", "gluster snapshot delete before-restore-v-1");

    // Without a hand-back, GlusterFS can give the volume its former directory again.
    lab.inside(
        "a",
        &format!("{STOP_GLUSTERD}; cd /var/lib/glusterd; rm -r lockstep/pool vols/v; cp -a /root/v vols"),
    );
    lab.inside("a", &format!("rm /bricks/v/.glusterfs/lockstep-volume; {START_GLUSTERD}"));
    let stored = "/var/lib/glusterd/lockstep/snaps/before-restore-v-1";
    is_refused(&lab, "a", "adopt", &format!("move {stored} away"));
    lab.inside("a", &format!("{STOP_GLUSTERD}; mv {stored} /root; {START_GLUSTERD}"));
    gluster(&lab, "a", "adopt");
    assert!(gluster(&lab, "a", "snapshot list 2>&1") == "No snapshots present\n");
}

#[test]
fn the_snapshot_of_a_deleted_volume_is_cloned_but_not_restored_into_its_successor() {
    if !can_run("the_snapshot_of_a_deleted_volume_is_cloned_but_not_restored_into_its_successor") {
        return;
    }
    let lab = servers("orphan", &["a"]);
    lab.inside("a", "umount /bricks && mkfs.xfs -qf /dev/xvdb && mount /dev/xvdb /bricks");
    lab.inside("a", "gluster volume create v a:/bricks/1 a:/bricks/2 && gluster volume start v");
    lab.inside("a", "mkdir -p /v && mount -t glusterfs a:/v /v && echo kept > /v/f && umount /v");
    gluster(&lab, "a", "snapshot create s v no-timestamp");
    lab.inside("a", "cp -a /var/lib/glusterd/lockstep/snaps /root/snaps");
    lab.inside("a", "cp -a /bricks/.lockstep-snapshots /bricks/saved");

    // GlusterFS deletes a volume without seeing its snapshots.
    for command in ["snapshot delete s", "volume stop v", "volume delete v", "volume create v a:/bricks/new"]
    {
        gluster(&lab, "a", command);
    }
    lab.wait_until(TIMEOUT, "a", "test -z \"$(ls -A /bricks/.lockstep-snapshots)\"");
    lab.inside("a", &format!("{STOP_GLUSTERD}; cp -aT /bricks/saved /bricks/.lockstep-snapshots"));
    lab.inside("a", "cd /var/lib/glusterd/lockstep && rm pool && cp -aT /root/snaps snaps");
    lab.inside("a", START_GLUSTERD);
    gluster(&lab, "a", "adopt");
    assert!(gluster(&lab, "a", "snapshot list v 2>&1") == "No snapshots present\n");
    is_refused(&lab, "a", "snapshot restore s", "Volume (v.deleted) does not exist");
    for command in ["snapshot activate s", "snapshot clone rescued s", "volume start rescued"] {
        gluster(&lab, "a", command);
    }
    for source in ["snaps/s/v", "snaps/s/v.deleted", "rescued"] {
        lab.inside("a", &format!("mount -t glusterfs a:/{source} /v && grep -x kept /v/f && umount /v"));
    }
}

#[test]
fn a_plain_copy_from_before_a_restore_neither_hides_nor_removes_the_latest_bricks() {
    if !can_run("a_plain_copy_from_before_a_restore_neither_hides_nor_removes_the_latest_bricks") {
        return;
    }
    let lab = servers("plain-copy", &["a"]);
    lab.inside("a", "umount /bricks && mkfs.xfs -qf /dev/xvdb && mount /dev/xvdb /bricks");
    for command in ["volume create v a:/bricks/v", "volume start v", "snapshot create s v no-timestamp"] {
        gluster(&lab, "a", command);
    }
    lab.wait_until(
        TIMEOUT,
        "a",
        "ls /var/lib/glusterd/lockstep/snaps/s/info /var/lib/glusterd/lockstep/snaps/s/*/info",
    );
    lab.inside("a", "cp -a /var/lib/glusterd /root/copy");
    for command in ["volume stop v", "snapshot restore s", "volume start v"] {
        gluster(&lab, "a", command);
    }
    lab.inside("a", "mount -t glusterfs a:/v /v && echo kept > /v/latest && umount /v");
    gluster(&lab, "a", "volume stop v");
    lab.inside(
        "a",
        &format!("{STOP_GLUSTERD}; rm -r /var/lib/glusterd && cp -a /root/copy /var/lib/glusterd"),
    );
    lab.inside("a", START_GLUSTERD);
    is_refused(&lab, "a", "adopt", "has seen a later one, with the bricks a:/bricks/.lockstep-snapshots/");
    lab.inside("a", "! pgrep -f '[g]lusterfsd'");
    lab.wait_until(TIMEOUT, "a", "lockstep status > /run/status; grep 'volume v is outdated' /run/status");
    lab.inside("a", "! grep 'volume start' /run/status");

    lab.inside("a", &format!("{STOP_GLUSTERD}; mv /var/lib/glusterd/vols/v /root; {START_GLUSTERD}"));
    gluster(&lab, "a", "adopt");
    gluster(&lab, "a", "snapshot delete s");
    lab.wait_until(TIMEOUT, "a", "grep 'is kept, because' /var/log/glusterfs/glusterd.log");
    gluster(&lab, "a", "volume create v a:$(echo /bricks/.lockstep-snapshots/*_0) force");
    gluster(&lab, "a", "volume start v");
    lab.inside("a", "mount -t glusterfs a:/v /v && grep -x kept /v/latest");
}

#[test]
fn a_follower_with_an_old_copy_of_its_log_catches_up() {
    if !can_run("a_follower_with_an_old_copy_of_its_log_catches_up") {
        return;
    }
    let lab = pool("old-log");
    lab.inside("c", &format!("{STOP_GLUSTERD}; cp -a /var/lib/glusterd /root/copy; {START_GLUSTERD}"));
    gluster(&lab, "a", "volume set v network.ping-timeout 23");
    let is_current = "gluster volume info v | grep -x 'network.ping-timeout: 23'";
    lab.wait_until(TIMEOUT, "c", is_current);
    lab.inside(
        "c",
        &format!("{STOP_GLUSTERD}; rm -r /var/lib/glusterd && cp -a /root/copy /var/lib/glusterd"),
    );
    lab.inside("c", START_GLUSTERD);
    lab.wait_until(TIMEOUT, "c", is_current);
    lab.wait_until(TIMEOUT, "c", "gluster volume set v network.ping-timeout 24");
}

#[test]
fn a_volume_that_has_lost_its_sharding_is_not_adopted() {
    if !can_run("a_volume_that_has_lost_its_sharding_is_not_adopted") {
        return;
    }
    let lab = servers("unsharded", &["a"]);
    gluster(&lab, "a", "volume create v a:/bricks/v");
    lab.inside("a", &format!("{STOP_GLUSTERD}; rm /var/lib/glusterd/lockstep/pool"));
    lab.inside("a", "mkdir /bricks/v/.shard && touch /bricks/v/.shard/$(cat /proc/sys/kernel/random/uuid).1");
    lab.inside("a", START_GLUSTERD);
    is_refused(&lab, "a", "adopt", "gluster volume set v features.shard on");
    lab.inside("a", "rm /bricks/v/.shard/*");
    gluster(&lab, "a", "adopt");
}

#[test]
fn a_server_gives_up_a_brick_of_its_own_definition_only_on_request() {
    if !can_run("a_server_gives_up_a_brick_of_its_own_definition_only_on_request") {
        return;
    }
    let lab = pool("diverged");
    lab.inside("c", &format!("{STOP_GLUSTERD}; rm -r /var/lib/glusterd/lockstep"));
    gluster(&lab, "a", "--accept-data-loss volume remove-brick v replica 2 c:/bricks/v force");
    lab.inside("c", START_GLUSTERD);
    is_refused(&lab, "c", "volume sync a", "the pool's volume v lacks the brick c:/bricks/v");
    gluster(&lab, "c", "--accept-data-loss volume sync a");
    lab.wait_until(TIMEOUT, "c", "! pgrep -f '[g]lusterfsd'");
}

#[test]
fn a_pool_is_not_handed_back_with_a_brick_that_lockstep_would_not_start() {
    if !can_run("a_pool_is_not_handed_back_with_a_brick_that_lockstep_would_not_start") {
        return;
    }
    let lab = pool("unchecked");
    gluster(&lab, "a", "volume reset-brick v b:/bricks/v start");
    is_refused(&lab, "a", "hand-back", "b:/bricks/v waits for 'reset-brick … commit'");
    gluster(&lab, "a", "volume reset-brick v b:/bricks/v b:/bricks/v commit force");
    lab.inside("a", "mount -t glusterfs a:/v /v && echo kept > /v/f && umount /v");
    gluster(&lab, "a", "volume stop v");
    lab.inside("b", "mv /bricks/v /bricks/old && cp -r /bricks/old /bricks/v");
    is_refused(&lab, "a", "hand-back", "GlusterFS would serve a wrong directory");
    lab.inside("b", "rm -r /bricks/v && mv /bricks/old /bricks/v");
    gluster(&lab, "a", "hand-back");
}
