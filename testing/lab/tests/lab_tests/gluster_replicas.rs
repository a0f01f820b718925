//! Adding, replacing and removing bricks and servers must never discard the only current copy of a file.

mod adoption;
mod failed_requests;
mod foreign_disks;
mod leaving_disks;
mod returning_servers;
mod split_brain;

use std::time::Duration;

use fixtures::{TestLab, can_run, pool};

const TIMEOUT: Duration = Duration::from_secs(60);

const GLUSTER: &str = "gluster --mode=script";

const STOP_GLUSTERD: &str = "pid=$(cat /run/glusterd.pid) && kill $pid && while [ -n \"$(tr -d '\\0' < /proc/$pid/cmdline)\" ]; do sleep 0.05; done";
const START_GLUSTERD: &str = "glusterd -p /run/glusterd.pid";

/// Boots servers that resolve each other's names, each with a disk on /bricks and a running `glusterd`.
fn servers(test: &str, names: &[&str]) -> TestLab {
    let lab = pool::servers(test, names, "ext4");
    names.iter().for_each(|name| drop(lab.inside(name, START_GLUSTERD)));
    lab
}

#[track_caller]
fn gluster(lab: &TestLab, server: &str, words: &str) -> String {
    lab.inside(server, &format!("{GLUSTER} {words}"))
}

/// Asserts that a `gluster` command fails with `reason`, and leaves the volume and its processes unchanged.
#[track_caller]
fn refuses(lab: &TestLab, words: &str, reason: &str) {
    let state =
        || lab.inside("a", "gluster volume info v || true; cat /var/run/gluster/vols/v/*.pid || true");
    let before = state();
    let output = lab.expect_status("a", &format!("{GLUSTER} {words}"), 1);
    assert!(output.contains(reason), "{words}: {output}");
    assert_eq!(state(), before, "{words}");
}

fn kill_brick(lab: &TestLab, server: &str, brick: &str) {
    lab.inside(server, &format!("kill -9 $(cat /var/run/gluster/vols/v/{server}-bricks-{brick}.pid)"));
    lab.wait_until(
        TIMEOUT,
        server,
        &format!("gluster volume status v | grep '{server}:/bricks/{brick} .* N '"),
    );
}

/// Runs `script` in a mount of `v` while the bricks with these last digits are down, and starts them again.
fn without_bricks(lab: &TestLab, digits: &str, script: &str) {
    lab.inside("a", &format!("pkill -9 -f '[g]lusterfsd.*bricks-[{digits}]'; sleep 1"));
    lab.inside("a", &format!("mount -t glusterfs a:/v /v; cd /v; {script}; cd /; umount /v"));
    gluster(lab, "a", "volume start v force");
}

#[track_caller]
fn await_healed(lab: &TestLab, server: &str, bricks: usize) {
    let count = "gluster volume heal v info | grep -c '^Number of entries: 0$'";
    lab.wait_until(TIMEOUT, server, &format!("gluster volume heal v; test $({count}) = {bricks}"));
}

#[test]
fn the_only_current_copy_stays() {
    if !can_run("the_only_current_copy_stays") {
        return;
    }
    let lab = servers("copies", &["a"]);
    gluster(&lab, "a", "volume create v replica 2 a:/bricks/1 a:/bricks/2 force");
    gluster(&lab, "a", "volume heal v disable");
    gluster(&lab, "a", "volume start v");
    lab.inside("a", "mount -t glusterfs a:/v /v && mkdir /v/d && echo old > /v/d/f");
    kill_brick(&lab, "a", "2");
    lab.inside("a", "echo new > /v/d/f && sync /v/d/f && umount /v");

    let lacks = "lacks changes to 1 file (/d/f) according to a:/bricks/1";
    let all_refuse = || {
        refuses(&lab, "volume replace-brick v a:/bricks/1 a:/bricks/3 commit force", lacks);
        refuses(&lab, "volume reset-brick v a:/bricks/1 start", lacks);
        refuses(&lab, "volume remove-brick v replica 1 a:/bricks/1 force", lacks);
    };
    all_refuse();
    gluster(&lab, "a", "volume start v force");
    all_refuse();
    refuses(&lab, "volume add-brick v replica 3 a:/bricks/3 force", lacks);
    kill_brick(&lab, "a", "1");
    refuses(&lab, "volume reset-brick v a:/bricks/1 a:/bricks/1 commit force", lacks);
    gluster(&lab, "a", "volume stop v");
    refuses(&lab, "volume remove-brick v replica 1 a:/bricks/1 force", lacks);
    lab.inside("a", "test ! -e /bricks/3");

    // The command waits for a heal in progress.
    gluster(&lab, "a", "volume start v");
    gluster(&lab, "a", "volume heal v enable");
    gluster(&lab, "a", "volume replace-brick v a:/bricks/1 a:/bricks/3 commit force");
    await_healed(&lab, "a", 2);
    assert_eq!(lab.inside("a", "cat /bricks/2/d/f /bricks/3/d/f"), "new\nnew\n");
    refuses(&lab, "volume add-brick v replica 3 a:/bricks/1 force", "a:/bricks/1 is not empty");
    refuses(&lab, "volume replace-brick v a:/bricks/3 a:/bricks/1 commit force", "a:/bricks/1 is not empty");

    // Protect the last data brick next to an arbiter.
    gluster(&lab, "a", "volume add-brick v replica 3 arbiter 1 a:/bricks/4 force");
    await_healed(&lab, "a", 3);
    kill_brick(&lab, "a", "3");
    refuses(
        &lab,
        "volume replace-brick v a:/bricks/2 a:/bricks/5 commit force",
        "a:/bricks/3 is not running",
    );
    refuses(&lab, "volume remove-brick v replica 1 a:/bricks/2 a:/bricks/3 force", "must contain arbiter");
    let lossy = "volume remove-brick v replica 1 a:/bricks/2 a:/bricks/4 force";
    refuses(&lab, lossy, "--accept-data-loss");
    gluster(&lab, "a", &format!("--accept-data-loss {lossy}"));
    gluster(&lab, "a", "volume start v force");
    // A brick without replicas is no heal sink, so a reset leaves its files alone.
    gluster(&lab, "a", "volume reset-brick v a:/bricks/3 start");
    gluster(&lab, "a", "volume reset-brick v a:/bricks/3 a:/bricks/3 commit force");
    assert_eq!(lab.inside("a", "cat /bricks/3/d/f"), "new\n");
    // A stray file does not make a new disk pass for that brick.
    gluster(&lab, "a", "volume reset-brick v a:/bricks/3 start");
    lab.inside("a", "cd /bricks && mv 3 old && mkdir 3 && touch 3/README");
    for words in ["volume start v force", "volume reset-brick v a:/bricks/3 a:/bricks/3 commit force"] {
        refuses(&lab, words, "a:/bricks/3 is incomplete or altered");
    }
    gluster(&lab, "a", "--accept-data-loss volume start v force");
}

/// Starts the volume `v` on the bricks /bricks/1 to /bricks/`count` of one server, and writes `old` to some files.
fn pairs_with_files(test: &str, count: usize) -> TestLab {
    let lab = servers(test, &["a"]);
    let bricks: String = (1..=count).map(|number| format!(" a:/bricks/{number}")).collect();
    gluster(&lab, "a", &format!("volume create v replica 2{bricks} force"));
    gluster(&lab, "a", "volume start v");
    write_files(&lab, "old");
    lab
}

fn write_files(lab: &TestLab, text: &str) {
    lab.inside(
        "a",
        &format!("mount -t glusterfs a:/v /v && echo {text} | tee /v/f /v/g /v/h /v/i && umount /v"),
    );
}

const START_RESET: &str = "volume reset-brick v a:/bricks/2 start";
const COMMIT_RESET: &str = "volume reset-brick v a:/bricks/2 a:/bricks/2 commit force";

#[test]
fn a_command_names_the_server_that_it_has_not_reached() {
    if !can_run("a_command_names_the_server_that_it_has_not_reached") {
        return;
    }
    let lab = servers("unreached", &["a", "b", "c"]);
    lab.inside("a", "gluster peer probe b && gluster peer probe c && gluster volume create v c:/bricks/1");
    assert_eq!(gluster(&lab, "a", "volume start v 2>&1"), "volume start: v: success\n");
    lab.inside("c", STOP_GLUSTERD);
    lab.wait_until(TIMEOUT, "a", "gluster volume set v user.majority yes");
    let unconfirmed = "c has not confirmed this change";
    for words in ["set v features.read-only on", "reset v", "profile v start"] {
        let output = gluster(&lab, "a", &format!("volume {words} 2>&1 >/dev/null"));
        assert!(output.contains(unconfirmed), "{words}: {output}");
    }
    let output = lab.expect_status("a", &format!("{GLUSTER} volume stop v"), 1);
    assert!(output.contains("only in part") && output.contains(unconfirmed), "{output}");
    assert!(gluster(&lab, "a", "volume stop v force 2>&1").contains("accept their writes"));
    for status in ["gluster volume status v", "lockstep status"] {
        lab.wait_until(
            TIMEOUT,
            "a",
            &format!("({status} 2>&1; true) | grep 'may still be running, because'"),
        );
    }
    lab.inside("c", START_GLUSTERD);
    lab.wait_until(TIMEOUT, "a", &format!("test \"$({GLUSTER} volume stop v force 2>&1 | wc -l)\" = 1"));
    lab.wait_until(TIMEOUT, "c", "! grep -qs 'glusterfs[d]' /proc/[0-9]*/cmdline");
}

/// Provokes a race: runs the `gluster` command `words`, which removes `brick`, and runs the shell command
/// `write` after that command's first safety check. The brick is stopped with SIGSTOP, so the command blocks
/// while it waits for the brick to exit. Its SIGTERM is bit 0x4000 of the pending signals, which may include a SIGHUP.
fn races(lab: &TestLab, brick: &str, words: &str, write: &str) -> String {
    let script = format!(
        "pid=$(cat /var/run/gluster/vols/v/a-bricks-{brick}.pid); kill -STOP $pid; {GLUSTER} {words} & \
         timeout 20 sh -c \"until grep -q '^ShdPnd:.*[4-7c-f]...$' /proc/$pid/status; do sleep 0.02; done\"; {write}; kill -CONT $pid; wait $!"
    );
    let output = lab.expect_status("a", &script, 1);
    lab.inside("a", &format!("gluster volume status v | grep 'a:/bricks/{brick} .* Y '"));
    output
}

#[test]
fn an_empty_brick_joins_no_set_with_a_stale_one() {
    if !can_run("an_empty_brick_joins_no_set_with_a_stale_one") {
        return;
    }
    let lab = servers("beside-stale", &["a"]);
    gluster(&lab, "a", "volume create v replica 3 a:/bricks/0 a:/bricks/1 a:/bricks/2 force");
    gluster(&lab, "a", "volume heal v disable");
    gluster(&lab, "a", "volume start v");
    write_files(&lab, "old");
    without_bricks(&lab, "1", "echo new > f");
    let reason = "could be filled from a stale replica: a:/bricks/1 lacks changes";
    refuses(&lab, "volume replace-brick v a:/bricks/2 a:/bricks/3 commit force", reason);
    refuses(&lab, START_RESET, reason);

    kill_brick(&lab, "a", "2");
    lab.inside("a", "rm -r /bricks/2 && mkdir /bricks/2");
    let refusal = lab.expect_status("a", "gluster volume start v force", 1);
    assert!(refusal.contains(reason), "{refusal}");
    gluster(&lab, "a", "volume heal v enable");
    await_healed(&lab, "a", 3);
    assert_eq!(lab.inside("a", "cat /bricks/[012]/f"), "new\n".repeat(3));

    // Only a command may decide that the directory is fit to return.
    gluster(&lab, "a", START_RESET);
    lab.inside("a", &format!("{STOP_GLUSTERD}; {START_GLUSTERD}"));
    lab.wait_until(TIMEOUT, "a", "grep 'a:/bricks/2 stays stopped' /var/log/glusterfs/glusterd.log");
    gluster(&lab, "a", COMMIT_RESET);
    await_healed(&lab, "a", 3);
}

#[test]
fn an_empty_brick_waits_while_no_other_server_answers() {
    if !can_run("an_empty_brick_waits_while_no_other_server_answers") {
        return;
    }
    let lab = servers("unanswered", &["a", "b", "c"]);
    pool::join(&lab, &["a", "b", "c"]);
    gluster(&lab, "a", "volume create v replica 3 a:/bricks/0 b:/bricks/0 c:/bricks/0");
    gluster(&lab, "a", "volume start v");
    write_files(&lab, "old");
    kill_brick(&lab, "a", "0");
    lab.fault(&["kill", "b"]);
    lab.inside("c", STOP_GLUSTERD);
    lab.inside("a", &format!("{STOP_GLUSTERD}; find /bricks/0 -mindepth 1 -delete; {START_GLUSTERD}"));
    lab.wait_until(
        TIMEOUT,
        "a",
        "grep 'could be filled from a stale replica' /var/log/glusterfs/glusterd.log",
    );
    lab.inside("a", "! pgrep -f '[g]lusterfsd.*bricks-0'");
}

#[test]
fn no_force_puts_a_brick_on_the_root_disk() {
    if !can_run("no_force_puts_a_brick_on_the_root_disk") {
        return;
    }
    let lab = servers("unmounted", &["a"]);
    lab.inside("a", "echo '/dev/xvdb /bricks ext4 nofail 0 0' >> /etc/fstab");
    gluster(&lab, "a", "volume create v replica 2 a:/other a:/bricks/2 force");
    gluster(&lab, "a", "volume start v");
    gluster(&lab, "a", "volume reset-brick v a:/bricks/2 start");
    lab.wait_until(TIMEOUT, "a", "umount /bricks");
    for words in [
        "volume reset-brick v a:/bricks/2 a:/bricks/2 commit force",
        "volume replace-brick v a:/bricks/2 a:/bricks/3 commit force",
        "volume add-brick v a:/first a:/bricks/3 force",
        "volume create w a:/first a:/bricks/3 force",
    ] {
        refuses(&lab, words, "is not mounted: /etc/fstab names a file system for /bricks");
        lab.inside("a", "test -z \"$(ls -A /bricks)\" && test ! -e /first");
    }
    lab.inside("a", "mkfs.ext4 -qF /dev/xvdb && mount /bricks");
    gluster(&lab, "a", "volume reset-brick v a:/bricks/2 a:/bricks/2 commit");
    await_healed(&lab, "a", 2);
}

#[test]
fn a_write_after_the_check_keeps_its_brick() {
    if !can_run("a_write_after_the_check_keeps_its_brick") {
        return;
    }
    let lab = servers("races", &["a"]);
    gluster(&lab, "a", "volume create v replica 2 a:/bricks/1 a:/bricks/2 a:/bricks/3 a:/bricks/4 force");
    gluster(&lab, "a", "volume heal v disable");
    gluster(&lab, "a", "volume start v");
    lab.inside("a", "mount -t glusterfs a:/v /v && mkdir /v/d && umount /v");

    let removal = "volume remove-brick v a:/bricks/3 a:/bricks/4";
    gluster(&lab, "a", &format!("{removal} start"));
    lab.wait_until(TIMEOUT, "a", &format!("{GLUSTER} {removal} status | grep completed"));
    let output = races(&lab, "3", &format!("{removal} commit"), "echo late > /bricks/3/d/f");
    assert!(output.contains("/bricks/3/d/f has not been migrated"), "{output}");
    gluster(&lab, "a", &format!("{removal} force"));

    let blame = "setfattr -n trusted.afr.v-client-1 -v 0x000000000000000000000001 /bricks/1";
    let output = races(&lab, "1", "volume replace-brick v a:/bricks/1 a:/bricks/5 commit force", blame);
    assert!(output.contains("a:/bricks/2 lacks changes to 1 file (/)"), "{output}");
}

#[test]
fn the_status_of_a_rebalance_names_a_server_that_it_omits() {
    if !can_run("the_status_of_a_rebalance_names_a_server_that_it_omits") {
        return;
    }
    let lab = servers("omitted", &["a", "b"]);
    gluster(&lab, "a", "peer probe b");
    gluster(&lab, "a", "volume create v a:/bricks/1 b:/bricks/1 force");
    gluster(&lab, "a", "volume start v");
    gluster(&lab, "a", "volume rebalance v start");
    let status = || lab.inside("a", "gluster volume rebalance v status 2>&1");
    assert!(!status().contains("Warning"));
    lab.inside("b", STOP_GLUSTERD);
    assert!(status().contains("Warning: b does not answer"), "{}", status());
}

#[test]
fn a_brick_change_does_not_wait_for_a_stalled_majority() {
    if !can_run("a_brick_change_does_not_wait_for_a_stalled_majority") {
        return;
    }
    let lab = servers("stalled-majority", &["a", "b"]);
    gluster(&lab, "a", "peer probe b");
    gluster(&lab, "a", "volume create v replica 2 a:/bricks/1 b:/bricks/1 force");
    gluster(&lab, "a", "volume start v");
    gluster(&lab, "a", "volume reset-brick v b:/bricks/1 start");
    lab.fault(&["pause", "b"]);
    let commit = format!("timeout 25 {GLUSTER} volume reset-brick v b:/bricks/1 b:/bricks/1 commit force");
    let output = lab.expect_status("a", &commit, 1);
    lab.fault(&["resume", "b"]);
    assert!(output.contains("The configuration cannot be changed now"), "{output}");
}

#[test]
fn a_mount_that_has_missed_a_new_replica_does_not_write_past_it() {
    if !can_run("a_mount_that_has_missed_a_new_replica_does_not_write_past_it") {
        return;
    }
    let lab = servers("missed-replica", &["a", "b", "c"]);
    gluster(&lab, "a", "peer probe b");
    gluster(&lab, "a", "volume create v a:/bricks/1 force");
    gluster(&lab, "a", "volume start v");
    lab.inside("c", "mount -t glusterfs b:/v /v && echo old > /v/f && sync /v/f");
    // The mount reaches its brick, but not its volfile server.
    lab.fault(&["partition", "b", "c"]);
    gluster(&lab, "a", "volume add-brick v replica 2 a:/bricks/2 force");
    lab.wait_until(TIMEOUT, "a", "gluster volume heal v; grep old /bricks/2/f");
    kill_brick(&lab, "a", "1");
    gluster(&lab, "a", "volume start v force");
    lab.wait_until(TIMEOUT, "c", "grep -q 'v-client-1 is a new replica' /var/log/glusterfs/v.log");

    lab.fault(&["heal", "b", "c"]);
    lab.wait_until(TIMEOUT, "c", "echo new | dd of=/v/f conv=notrunc,fsync");
    lab.wait_until(TIMEOUT, "a", "gluster volume heal v; grep new /bricks/1/f && grep new /bricks/2/f");
}

#[test]
fn a_replica_stays_while_the_others_lack_its_files() {
    if !can_run("a_replica_stays_while_the_others_lack_its_files") {
        return;
    }
    let lab = servers("lacking", &["a"]);
    gluster(&lab, "a", "volume create v replica 2 a:/bricks/1 a:/bricks/2 force");
    gluster(&lab, "a", "volume start v");
    lab.inside(
        "a",
        "mount -t glusterfs a:/v /v && mkdir -p /v/d/e /v/gone/old && cd /v/d/e && seq 999 | tee lost short",
    );
    let removal = "volume remove-brick v replica 1 a:/bricks/1 force";
    let await_dispensable = || {
        lab.wait_until(TIMEOUT, "a", "gluster volume reset-brick v a:/bricks/1 start");
        gluster(&lab, "a", "volume start v force");
    };

    // Self-heal would restore files that are still marked dirty when the volume stops.
    lab.wait_until(TIMEOUT, "a", "! getfattr -R -d -m afr -e hex /bricks/[12]/d | grep '=0x.*[1-9a-f]'");

    // What an interrupted `cp -a` leaves.
    gluster(&lab, "a", "volume stop v");
    lab.inside(
        "a",
        "cd /bricks/2/d/e && find /bricks/2 -samefile lost -o -samefile short | xargs rm && seq 9 > short",
    );
    gluster(&lab, "a", "volume start v");
    refuses(&lab, removal, "/d/e/lost");
    refuses(&lab, "volume replace-brick v a:/bricks/1 a:/bricks/3 commit force", "/d/e/short");
    refuses(&lab, "volume reset-brick v a:/bricks/1 start", "run 'gluster volume heal v full'");
    gluster(&lab, "a", "volume heal v full");
    await_dispensable();
    lab.inside("a", "diff -r /bricks/1/d /bricks/2/d");

    lab.inside("a", "mkdir '/bricks/1/by hand' && echo precious > '/bricks/1/by hand/report'");
    let refusal = lab.expect_status("a", &format!("{GLUSTER} {removal}"), 1);
    let advice = refusal.split('"').nth(1).expect("a command is advised");
    lab.inside("a", &advice.replace("MOUNT", "/v"));
    gluster(&lab, "a", "volume heal v full");
    await_dispensable();
    assert_eq!(lab.inside("a", "cat '/bricks/2/by hand/report'"), "precious\n");

    // A stale brick has what clients have removed or shortened since.
    await_healed(&lab, "a", 2);
    kill_brick(&lab, "a", "1");
    lab.inside("a", "rm -r /v/gone /v/d/e/lost && echo 1 > /v/d/e/short && umount /v");
    gluster(&lab, "a", removal);
}

#[test]
fn the_copy_of_a_brick_without_replicas_is_whole_and_current() {
    if !can_run("the_copy_of_a_brick_without_replicas_is_whole_and_current") {
        return;
    }
    let lab = servers("copied", &["a"]);
    gluster(&lab, "a", "volume create v a:/bricks/2");
    gluster(&lab, "a", "volume start v");
    write_files(&lab, "old");
    gluster(&lab, "a", START_RESET);
    lab.inside("a", &format!("{STOP_GLUSTERD}; {START_GLUSTERD}"));
    lab.wait_until(TIMEOUT, "a", "grep 'a:/bricks/2 stays stopped' /var/log/glusterfs/glusterd.log");

    lab.inside("a", "mv /bricks/2 /bricks/old");
    for (omitted, lacking) in [("links", "without its hard links"), ("xattr", "without its xattrs")] {
        lab.inside("a", &format!("cd /bricks && rm -rf 2 && cp -a --no-preserve={omitted} old 2"));
        refuses(&lab, COMMIT_RESET, lacking);
    }
    // What an interrupted `cp -a` leaves. A repeated `start` must not take it for the original.
    for omission in [
        "truncate -s 1 2/f",
        "rm 2/*",
        "rm 2/f && cp -a old 2",
        "rm -r 2/.glusterfs 2/f && setfattr -x trusted.glusterfs.volume-id 2",
    ] {
        lab.inside("a", &format!("cd /bricks && rm -rf 2 && cp -a old 2 && {omission}"));
        gluster(&lab, "a", START_RESET);
        refuses(&lab, COMMIT_RESET, "a:/bricks/2 is incomplete");
        refuses(&lab, "volume start v force", "a:/bricks/2 is incomplete");
    }
    lab.inside("a", "cd /bricks && rm -rf 2 && cp -a old 2");
    gluster(&lab, "a", COMMIT_RESET);
    kill_brick(&lab, "a", "2");
    lab.inside("a", &format!("{STOP_GLUSTERD}; {START_GLUSTERD}"));
    lab.wait_until(TIMEOUT, "a", "mount -t glusterfs a:/v /v");
    assert_eq!(lab.inside("a", "cat /v/f && umount /v"), "old\n");
}

#[test]
fn empty_bricks_do_not_outvote_the_last_fragments() {
    if !can_run("empty_bricks_do_not_outvote_the_last_fragments") {
        return;
    }
    let lab = servers("outvoted", &["a"]);
    gluster(&lab, "a", "volume create v disperse 3 a:/bricks/1 a:/bricks/2 a:/bricks/3 force");
    gluster(&lab, "a", "volume start v");
    write_files(&lab, "precious");
    gluster(&lab, "a", "volume stop v");
    lab.inside("a", "cd /bricks && mv 1 old1 && mv 2 old2 && mkdir 1 2");
    refuses(&lab, "volume start v force", "Self-heal would delete those on a:/bricks/3");

    lab.inside("a", "cd /bricks && rmdir 2 && mv old2 2");
    gluster(&lab, "a", "volume start v force");
    lab.wait_until(TIMEOUT, "a", "mount -t glusterfs a:/v /v");
    assert_eq!(lab.inside("a", "cat /v/f && umount /v"), "precious\n");
}

#[test]
fn an_empty_and_a_stale_brick_do_not_outvote_a_fragment() {
    if !can_run("an_empty_and_a_stale_brick_do_not_outvote_a_fragment") {
        return;
    }
    let lab = servers("stale-fragments", &["a"]);
    gluster(&lab, "a", "volume create v disperse 3 a:/bricks/1 a:/bricks/2 a:/bricks/3 force");
    gluster(&lab, "a", "volume start v");
    write_files(&lab, "old");
    kill_brick(&lab, "a", "2");
    write_files(&lab, "precious");
    kill_brick(&lab, "a", "3");
    lab.inside("a", "cd /bricks && mv 3 old && mkdir 3");
    refuses(&lab, "volume start v force", "files that have too few fragments without it");

    lab.inside("a", "cd /bricks && rmdir 3 && mv old 3");
    gluster(&lab, "a", "volume start v force");
    lab.wait_until(TIMEOUT, "a", "mount -t glusterfs a:/v /v");
    assert_eq!(lab.inside("a", "cat /v/f && umount /v"), "precious\n");
}

#[test]
fn sharded_files_keep_their_option() {
    if !can_run("sharded_files_keep_their_option") {
        return;
    }
    let lab = servers("sharded", &["a"]);
    gluster(&lab, "a", "volume create v a:/bricks/1");
    gluster(&lab, "a", "volume set v features.shard on features.shard-block-size 4MB");
    gluster(&lab, "a", "volume start v");
    lab.inside("a", "mount -t glusterfs a:/v /v && mkdir /v/d && truncate -s 5M /v/d/sparse && umount /v");
    for words in ["volume set v features.shard off", "volume reset v features.shard", "volume reset v"] {
        refuses(&lab, words, "has sharded files");
    }

    for words in ["volume stop v", "volume delete v", "volume create v a:/bricks/1 force", "volume start v"] {
        gluster(&lab, "a", words);
    }
    let size = lab.inside("a", "mount -t glusterfs a:/v /v && stat -c %s /v/d/sparse && rm /v/d/sparse");
    assert_eq!(size, format!("{}\n", 5 << 20));
    lab.wait_until(TIMEOUT, "a", &format!("{GLUSTER} volume set v features.shard off"));
}

#[test]
fn overlapping_direct_writes_leave_the_replicas_equal() {
    if !can_run("overlapping_direct_writes_leave_the_replicas_equal") {
        return;
    }
    let lab = servers("overlaps", &["a"]);
    gluster(&lab, "a", "volume create v replica 2 a:/bricks/1 a:/bricks/2 force");
    gluster(&lab, "a", "volume start v");
    let fio = "fio --name=f --size=256k --io_size=2m --bs=64k --rw=randwrite --norandommap --refill_buffers --direct=1";
    lab.inside("a", "mount -t glusterfs a:/v /v");
    for engine in ["--ioengine=libaio --iodepth=32", "--numjobs=8 --randrepeat=0"] {
        let compare = "cmp /bricks/1/f /bricks/2/f";
        lab.inside(
            "a",
            &format!("for _ in 1 2 3 4 5; do {fio} --filename=/v/f {engine} && {compare} || exit; done"),
        );
    }
    lab.inside("a", "umount /v");
}

#[test]
fn a_worker_is_idle_until_the_configuration_gives_it_work() {
    if !can_run("a_worker_is_idle_until_the_configuration_gives_it_work") {
        return;
    }
    let lab = servers("workers", &["a"]);
    let await_state = |state: &str| {
        lab.wait_until(TIMEOUT, "a", &format!("gluster system:: workers | grep -E '^self-heal +{state} '"));
    };
    await_state("idle");
    gluster(&lab, "a", "volume create v a:/bricks/v");
    await_state("waiting for a timer");
    gluster(&lab, "a", "volume delete v");
    await_state("idle");
}

#[test]
fn a_subdirectory_of_a_former_brick_is_no_brick() {
    if !can_run("a_subdirectory_of_a_former_brick_is_no_brick") {
        return;
    }
    let lab = servers("subdirectory", &["a"]);
    gluster(&lab, "a", "volume create v a:/bricks/v");
    gluster(&lab, "a", "volume start v");
    lab.inside("a", "mount -t glusterfs a:/v /v && mkdir /v/d && echo kept > /v/d/f && umount /v");
    gluster(&lab, "a", "volume stop v");
    gluster(&lab, "a", "volume delete v");
    let output = lab.expect_status("a", &format!("{GLUSTER} volume create v a:/bricks/v/d force"), 1);
    assert!(output.contains("was a directory inside a brick"), "{output}");
    gluster(&lab, "a", "volume create v a:/bricks/v force");
}
