//! A name that always exists always opens, and an open file stays usable after any mount has removed or replaced it.

use std::time::Duration;

use fixtures::{TestLab, can_run, pool};

const TIMEOUT: Duration = Duration::from_secs(60);

const GLUSTER: &str = "gluster --mode=script";

/// Boots a server with the running volume `v`, whose bricks are in /bricks.
fn serve(test: &str, layout: &str, settings: &[&str]) -> TestLab {
    let lab = pool::servers(test, &["a"], "xfs");
    lab.inside("a", "mkdir /one /two; glusterd");
    lab.inside("a", &format!("{GLUSTER} volume create v {layout} force"));
    for setting in settings {
        lab.inside("a", &format!("{GLUSTER} volume set v {setting}"));
    }
    lab.inside("a", &format!("{GLUSTER} volume start v"));
    for (name, text) in [
        ("replace", include_str!("gluster_open_files/replace.py")),
        ("idle", include_str!("gluster_open_files/idle.py")),
        ("removed", include_str!("gluster_open_files/removed.py")),
    ] {
        lab.inside("a", &format!("cat > /root/{name}.py <<'END'\n{text}END"));
    }
    lab
}

/// Mounts the volume on /one and /two. The second mount is in a PID namespace of its own, as in a volume plug-in, and
/// so cannot tell its callers apart.
fn mount_twice(lab: &TestLab, options: &str) {
    let mount = format!("mount -t glusterfs -o {options} a:/v");
    lab.inside("a", &format!("{mount} /one"));
    lab.inside("a", &format!("(setsid unshare -pf sh -c '{mount} /two && sleep 600' >/root/two.log 2>&1 &)"));
    lab.wait_until(TIMEOUT, "a", "mountpoint -q /two");
}

fn await_freed(lab: &TestLab) {
    lab.wait_until(TIMEOUT, "a", "test -z \"$(find /bricks -type f -size +64k)\"");
    lab.wait_until(TIMEOUT, "a", "test -z \"$(find /bricks/*/.glusterfs/unlink -type f)\"");
}

fn check(test: &str, layout: &str, settings: &[&str], options: &str) {
    let lab = serve(test, layout, settings);
    mount_twice(&lab, options);
    lab.inside(
        "a",
        "timeout 60 python3 /root/removed.py /one /one && timeout 60 python3 /root/removed.py /one /two",
    );
    lab.inside("a", "timeout 60 python3 /root/replace.py 4 /one /two");
    await_freed(&lab);
}

#[test]
fn on_a_distributed_replicated_volume() {
    if can_run("on_a_distributed_replicated_volume") {
        check("open-2x2", "replica 2 a:/bricks/1 a:/bricks/2 a:/bricks/3 a:/bricks/4", &[], "rw");
    }
}

/// Only two bricks answer, and they disagree for a moment during each rename.
#[test]
fn while_a_replica_is_down() {
    if can_run("while_a_replica_is_down") {
        let lab = serve("open-degraded", "replica 3 a:/bricks/1 a:/bricks/2 a:/bricks/3", &[]);
        mount_twice(&lab, "rw");
        lab.inside("a", "kill -9 $(cat /var/run/gluster/vols/v/a-bricks-1.pid)");
        lab.inside("a", "timeout 60 python3 /root/replace.py 4 /one /two");
    }
}

#[test]
fn without_leases() {
    if can_run("without_leases") {
        check("open-plain", "a:/bricks/1 a:/bricks/2 a:/bricks/3", &[], "cache-size=0");
    }
}

#[test]
fn a_cached_name_does_not_lead_a_writer_to_a_removed_file() {
    if !can_run("a_cached_name_does_not_lead_a_writer_to_a_removed_file") {
        return;
    }
    let lab = serve("open-cached", "replica 2 a:/bricks/1 a:/bricks/2", &[]);
    mount_twice(&lab, "cache-size=0,entry-timeout=60,attribute-timeout=60");
    for (own, other) in [("/one", "/two"), ("/two", "/one")] {
        let script = format!(
            "set -e; echo first > {own}/log; exec 3< {own}/log
             echo new > {other}/new; mv {other}/new {other}/log
             echo appended >> {own}/log; echo reopened >> /proc/self/fd/3
             cat /bricks/1/log - <&3"
        );
        assert_eq!(lab.inside("a", &script), "new\nappended\nfirst\nreopened\n", "{own}");
    }
}

#[test]
fn on_a_dispersed_volume() {
    if can_run("on_a_dispersed_volume") {
        check("open-ec", "disperse 3 a:/bricks/1 a:/bricks/2 a:/bricks/3", &[], "rw");
    }
}

#[test]
fn on_a_sharded_volume() {
    if can_run("on_a_sharded_volume") {
        let settings = ["features.shard on", "features.shard-block-size 4MB"];
        check("open-shards", "replica 3 a:/bricks/1 a:/bricks/2 a:/bricks/3", &settings, "rw");
    }
}

#[test]
fn removed_files_outlast_a_restart_of_all_bricks() {
    if !can_run("removed_files_outlast_a_restart_of_all_bricks") {
        return;
    }
    let lab = serve("open-restart", "replica 2 a:/bricks/1 a:/bricks/2", &[]);
    mount_twice(&lab, "rw");
    let restart = format!(
        "{GLUSTER} volume stop v && {GLUSTER} volume start v && until touch /one/back; do sleep 0.2; done"
    );
    lab.inside("a", &format!("timeout 60 python3 /root/removed.py /one /two '{restart}'"));
    await_freed(&lab);
}

#[test]
fn idle_files_outlast_a_rebalance_and_their_removal() {
    if !can_run("idle_files_outlast_a_rebalance_and_their_removal") {
        return;
    }
    let lab = serve("open-moved", "a:/bricks/1 a:/bricks/2", &[]);
    mount_twice(&lab, "rw");
    let removal = format!("{GLUSTER} volume remove-brick v a:/bricks/1");
    let drain = format!(
        "ls /bricks/1/idle* && {removal} start && until {removal} status | grep completed; do sleep 0.2; done && ! ls /bricks/1/idle*"
    );
    lab.inside("a", &format!("chmod 777 /one && timeout 60 python3 /root/idle.py '{drain}' remove"));
}

#[test]
fn removed_files_are_reopened_on_a_volume_that_squashes_root() {
    if !can_run("removed_files_are_reopened_on_a_volume_that_squashes_root") {
        return;
    }
    let settings = ["storage.owner-uid 1000", "server.root-squash on"];
    let lab = serve("open-squashed", "replica 2 a:/bricks/1 a:/bricks/2", &settings);
    mount_twice(&lab, "rw");
    // A brick keeps the files for a while by itself, so using them would not show that they are open.
    let restart = format!(
        "{GLUSTER} volume stop v && {GLUSTER} volume start v && \
         until [ $({GLUSTER} volume top v open | grep -c \"Current open fds: 8,\") = 2 ]; do sleep 0.2; done"
    );
    lab.inside("a", &format!("timeout 60 python3 /root/idle.py remove '{restart}'"));
    lab.inside("a", "timeout 60 python3 /root/idle.py remove upgrade");
}

#[test]
fn a_restore_makes_open_files_stale() {
    if !can_run("a_restore_makes_open_files_stale") {
        return;
    }
    let lab = serve("open-restore", "replica 2 a:/bricks/1 a:/bricks/2", &[]);
    let script = format!(
        "set -e; mount -t glusterfs a:/v /one; exec 3>>/one/log
         echo before >&3; sync /one/log
         {GLUSTER} snapshot create early v no-timestamp
         echo after >&3; sync /one/log
         {GLUSTER} volume stop v; {GLUSTER} snapshot restore early; {GLUSTER} volume start v
         timeout 60 sh -c 'until [ \"$(cat /one/log)\" = before ]; do sleep 0.2; done'
         /bin/echo late 2>&1 >&3 | grep 'Stale file handle'
         echo reopened >>/one/log"
    );
    lab.inside("a", &script);
    assert_eq!(lab.inside("a", "cat /one/log").trim(), "before\nreopened");
}

#[test]
fn a_restore_drops_cached_pages_whatever_the_size_and_mtime() {
    if !can_run("a_restore_drops_cached_pages_whatever_the_size_and_mtime") {
        return;
    }
    let lab = serve("cached-restore", "a:/bricks/1", &[]);
    let script = format!(
        "set -e; mount -t glusterfs a:/v /one
         write() {{ echo $1 >/one/file; touch -d 2020-01-01 /one/file; cat /one/file /one/file; }}
         write old
         {GLUSTER} snapshot create early v no-timestamp
         write new; touch /one/later
         {GLUSTER} volume stop v; {GLUSTER} snapshot restore early; {GLUSTER} volume start v
         timeout 60 sh -c 'until [ \"$(ls /one)\" = file ]; do sleep 0.2; done'"
    );
    lab.inside("a", &script);
    assert_eq!(lab.inside("a", "cat /one/file").trim(), "old");
}
