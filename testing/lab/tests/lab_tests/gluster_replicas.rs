//! Adding, replacing and removing bricks and servers must never discard the only current copy of a file.

use std::time::Duration;

use testing_lab::{TestLab, can_run};

const TIMEOUT: Duration = Duration::from_secs(60);

const GLUSTER: &str = "gluster --mode=script";

const STOP_GLUSTERD: &str = "pid=$(cat /run/glusterd.pid) && kill $pid && while [ -n \"$(tr -d '\\0' < /proc/$pid/cmdline)\" ]; do sleep 0.05; done";
const START_GLUSTERD: &str = "glusterd -p /run/glusterd.pid";

/// Boots servers that resolve each other's names, each with a disk on /bricks and a running `glusterd`.
fn servers(test: &str, names: &[&str]) -> TestLab {
    let lab = TestLab::new(test);
    lab.nova(&["network-create", "net", "10.1.0.0/24"]);
    let hosts: String = (2..).zip(names).map(|(number, name)| format!("10.1.0.{number} {name}\\n")).collect();
    for name in names {
        lab.boot(name, &["net"]);
        lab.nova(&["volume-create", "--display-name", name, "1"]);
        lab.nova(&["volume-attach", name, name, "/dev/xvdb"]);
        lab.inside(name, &format!("printf '127.0.0.1 localhost\\n{hosts}' > /etc/hosts"));
        lab.inside(
            name,
            &format!(
                "mkfs.ext4 -q /dev/xvdb && mkdir /bricks /v && mount /dev/xvdb /bricks && {START_GLUSTERD}"
            ),
        );
    }
    lab
}

#[track_caller]
fn gluster(lab: &TestLab, server: &str, words: &str) -> String {
    lab.inside(server, &format!("{GLUSTER} {words}"))
}

/// Asserts that a `gluster` command fails with `reason`, and leaves the volume and its processes unchanged.
#[track_caller]
fn refuses(lab: &TestLab, words: &str, reason: &str) {
    let state = || lab.inside("a", "gluster volume info v; cat /var/run/gluster/vols/v/*.pid; true");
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
    for words in ["volume start v force", "volume reset-brick v a:/bricks/3 a:/bricks/3 commit"] {
        refuses(&lab, words, "a:/bricks/3 has never been a brick");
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
fn foreign_files_join_no_volume() {
    if !can_run("foreign_files_join_no_volume") {
        return;
    }
    let lab = pairs_with_files("foreign", 2);
    lab.inside("a", "mkdir /alias && mount --bind /bricks/1 /alias");
    refuses(&lab, "volume create w a:/alias force", "is the same directory as the brick a:/bricks/1");
    lab.inside("a", "umount /alias");

    gluster(&lab, "a", "volume create w a:/bricks/w");
    gluster(&lab, "a", START_RESET);
    lab.inside("a", "cd /bricks && mv 2 former && mv w 2 && echo precious > 2/f");
    refuses(&lab, &format!("--accept-data-loss {COMMIT_RESET}"), "holds a brick of another volume");
    refuses(&lab, "volume add-brick v a:/bricks/former a:/bricks/4 force", "a:/bricks/former is not empty");

    lab.inside("a", "setfattr -x trusted.glusterfs.volume-id /bricks/2");
    for words in [COMMIT_RESET, "volume start v force"] {
        refuses(&lab, words, "a:/bricks/2 holds files that are not the volume's");
    }
    assert_eq!(lab.inside("a", "cd /bricks/2 && ls -A && cat f && getfattr -m trusted ."), "f\nprecious\n");
}

#[test]
fn a_replaced_disk_returns_only_as_the_last_copy() {
    if !can_run("a_replaced_disk_returns_only_as_the_last_copy") {
        return;
    }
    let lab = pairs_with_files("replaced", 2);
    gluster(&lab, "a", START_RESET);
    lab.inside("a", "mv /bricks/2 /bricks/old");
    gluster(&lab, "a", COMMIT_RESET);
    await_healed(&lab, "a", 2);
    write_files(&lab, "new");

    gluster(&lab, "a", START_RESET);
    lab.inside("a", "cd /bricks && cp -a 2 copy && mv 2 new && mv old 2");
    let outdated = "a:/bricks/2 is not the directory that last served";
    refuses(&lab, COMMIT_RESET, outdated);
    lab.inside("a", &format!("{STOP_GLUSTERD}; {START_GLUSTERD}"));
    lab.wait_until(
        TIMEOUT,
        "a",
        &format!("grep 'cannot be started: {outdated}' /var/log/glusterfs/glusterd.log"),
    );
    lab.inside("a", "cd /bricks && mv 2 old && mv copy 2");
    gluster(&lab, "a", COMMIT_RESET);

    // Both disks are lost, and the old one is all that is left.
    kill_brick(&lab, "a", "1");
    kill_brick(&lab, "a", "2");
    lab.inside("a", "cd /bricks && rm -r 1 2 && mv old 2");
    let output = gluster(&lab, "a", &format!("{COMMIT_RESET} 2>&1"));
    assert!(output.contains("another directory has served as a:/bricks/2"), "{output}");
    gluster(&lab, "a", "volume reset-brick v a:/bricks/1 a:/bricks/1 commit");
    await_healed(&lab, "a", 2);
    assert_eq!(lab.inside("a", "cat /bricks/1/f /bricks/2/f"), "old\nold\n");
}

#[test]
fn swapped_bricks_do_not_start() {
    if !can_run("swapped_bricks_do_not_start") {
        return;
    }
    let lab = pairs_with_files("swapped", 4);
    let swap = "cd /bricks && mv 1 t && mv 3 1 && mv t 3";
    gluster(&lab, "a", "volume stop v");
    lab.inside("a", swap);
    refuses(
        &lab,
        "volume start v",
        "a:/bricks/1 holds another brick of this volume, last served as a:/bricks/3",
    );

    // As GlusterFS leaves them.
    lab.inside("a", "rm -r /var/lib/glusterd/lockstep/served-bricks /bricks/?/.glusterfs/lockstep-brick");
    for words in ["volume start v", "volume start v force"] {
        refuses(&lab, words, "Bricks have changed places between two subvolumes");
    }
    lab.inside("a", swap);
    gluster(&lab, "a", "volume start v");

    // A commit leaves a brick stopped whose own disk is still being changed.
    gluster(&lab, "a", "volume reset-brick v a:/bricks/4 start");
    gluster(&lab, "a", START_RESET);
    gluster(&lab, "a", COMMIT_RESET);
    gluster(&lab, "a", "volume reset-brick v a:/bricks/4 a:/bricks/4 commit force");
}

#[test]
fn a_volume_that_is_created_again_heals_in_the_right_direction() {
    if !can_run("a_volume_that_is_created_again_heals_in_the_right_direction") {
        return;
    }
    let lab = pairs_with_files("again", 2);
    let delete = || lab.inside("a", &format!("{GLUSTER} volume stop v && {GLUSTER} volume delete v"));
    let create = |bricks: &str| {
        gluster(&lab, "a", &format!("volume create v {bricks} force"));
        gluster(&lab, "a", "volume start v");
    };
    // The second round has bricks as GlusterFS leaves them.
    for (round, bricks, forget) in [
        ("first", "a:/bricks/2 a:/bricks/1", "true"),
        ("second", "a:/bricks/1 a:/bricks/2", "rm /bricks/?/.glusterfs/lockstep-*"),
    ] {
        gluster(&lab, "a", START_RESET);
        lab.inside(
            "a",
            &format!("mount -t glusterfs a:/v /v && echo {round} | tee /v/f /v/{round} && umount /v"),
        );
        delete();
        lab.inside("a", forget);
        refuses(&lab, &format!("volume create w replica 2 {bricks} force"), "Create the volume as v");
        create(&format!("replica 2 {bricks}"));
        await_healed(&lab, "a", 2);
        assert_eq!(
            lab.inside("a", &format!("cat /bricks/?/f /bricks/?/{round}")),
            format!("{round}\n").repeat(4)
        );
    }

    delete();
    create("replica 3 arbiter 1 a:/bricks/3 a:/bricks/1 a:/bricks/4");
    await_healed(&lab, "a", 3);
    assert_eq!(lab.inside("a", "cat /bricks/3/first"), "first\n");
    delete();
    refuses(&lab, "volume create v replica 2 a:/bricks/1 a:/bricks/2 force", "last in one subvolume");
    for forget in ["true", "rm /bricks/?/.glusterfs/lockstep-*"] {
        lab.inside("a", forget);
        refuses(
            &lab,
            "volume create v replica 3 a:/bricks/3 a:/bricks/1 a:/bricks/4 force",
            "as an arbiter does",
        );
    }

    lab.inside("a", "mkdir /bricks/plain && echo plain > /bricks/plain/f");
    refuses(&lab, "volume create v replica 2 a:/bricks/plain a:/bricks/1 force", "last in one subvolume");
    create("replica 2 a:/bricks/empty a:/bricks/plain");
    assert_eq!(lab.inside("a", "mount -t glusterfs a:/v /v && cat /v/f && umount /v"), "plain\n");
    await_healed(&lab, "a", 2);
    assert_eq!(lab.inside("a", "cat /bricks/empty/f /bricks/plain/f"), "plain\nplain\n");
    delete();

    create("disperse 3 redundancy 1 a:/bricks/5 a:/bricks/6 a:/bricks/7");
    write_files(&lab, "dispersed");
    delete();
    refuses(&lab, "volume create v disperse 3 a:/bricks/6 a:/bricks/5 a:/bricks/7 force", "former order");
    create("disperse 3 redundancy 1 a:/bricks/5 a:/bricks/6 a:/bricks/7");
    assert_eq!(lab.inside("a", "mount -t glusterfs a:/v /v && cat /v/f && umount /v"), "dispersed\n");
}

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
fn an_empty_replica_resolves_no_split_brain() {
    if !can_run("an_empty_replica_resolves_no_split_brain") {
        return;
    }
    let lab = servers("placeholder", &["a"]);
    gluster(&lab, "a", "volume create v replica 3 a:/bricks/0 a:/bricks/1 a:/bricks/2 force");
    gluster(&lab, "a", "volume heal v disable");
    gluster(&lab, "a", "volume start v");
    lab.inside("a", "mount -t glusterfs a:/v /v && echo old > /v/f && umount /v");
    lab.inside("a", "cd /bricks && echo first > 0/f && echo second > 1/f && : > 2/f");
    for (on, blamed) in [(0, 1), (0, 2), (1, 0), (1, 2)] {
        let value = "0x000000010000000000000000";
        lab.inside("a", &format!("setfattr -n trusted.afr.v-client-{blamed} -v {value} /bricks/{on}/f"));
    }
    // Without a majority quorum no brick is forgiven.
    gluster(&lab, "a", "volume set v cluster.quorum-type none");
    let output = lab.ssh("a", "gluster volume heal v split-brain source-brick a:/bricks/2 /f");
    assert_ne!(output.status, 0, "{}", output.text());
    assert_eq!(lab.inside("a", "cat /bricks/?/f"), "first\nsecond\n");
    gluster(&lab, "a", "volume heal v split-brain source-brick a:/bricks/1 /f");
    assert_eq!(lab.inside("a", "cat /bricks/?/f"), "second\n".repeat(3));
}

/// Runs `script` in a mount of `v` while the bricks with these last digits are down, and starts them again.
fn without_bricks(lab: &TestLab, digits: &str, script: &str) {
    lab.inside("a", &format!("pkill -9 -f '[g]lusterfsd.*bricks-[{digits}]'; sleep 1"));
    lab.inside("a", &format!("set -e; mount -t glusterfs a:/v /v; cd /v; {script}; cd /; umount /v"));
    gluster(lab, "a", "volume start v force");
}

#[test]
fn a_directory_that_loses_its_name_in_a_split_brain_is_kept() {
    if !can_run("a_directory_that_loses_its_name_in_a_split_brain_is_kept") {
        return;
    }
    let lab = servers("losing-directory", &["a"]);
    gluster(&lab, "a", "volume create v replica 2 a:/bricks/0 a:/bricks/1 a:/bricks/2 a:/bricks/3 force");
    gluster(&lab, "a", "volume heal v disable");
    gluster(&lab, "a", "volume start v");
    lab.inside(
        "a",
        "mount -t glusterfs a:/v /v && mkdir /v/inbox && echo old > /v/inbox/report && umount /v",
    );
    let fill = |side: &str| {
        format!("mkdir -p d/sub; for n in 1 2 3 4; do echo {side} > d/sub/{side}$n; done; echo {side} > f")
    };
    without_bricks(&lab, "02", &format!("{}; mv inbox/report d", fill("b")));
    without_bricks(&lab, "13", &fill("a"));
    gluster(&lab, "a", "volume heal v enable");

    let resolve = |words: &str| lab.ssh("a", &format!("gluster volume heal v split-brain {words}"));
    for refused in ["bigger-file /f", "source-brick a:/bricks/0"] {
        assert_ne!(resolve(refused).status, 0, "{refused}");
    }
    let output = resolve("latest-mtime /").text();
    assert!(output.contains("\n  d\n  f"), "{output}");
    assert_eq!(resolve("latest-mtime /f").status, 0);
    let output = resolve("source-brick a:/bricks/0 /d");
    assert_eq!(output.status, 0, "{}", output.text());
    assert!(output.text().contains("is kept as /d.split-brain-"), "{}", output.text());

    lab.wait_until(
        TIMEOUT,
        "a",
        "gluster volume heal v && ! gluster volume heal v info | grep 'entries: [^0]'",
    );
    lab.inside("a", "cd /bricks && diff -r -x '.glusterfs*' 0 1 && diff -r -x '.glusterfs*' 2 3");
    let files = lab.inside(
        "a",
        "mount -t glusterfs a:/v /v && cd /v && grep -r . | sed 's/-[0-9a-f]*\\//\\//' | LC_ALL=C sort",
    );
    let mut expected = vec!["d.split-brain/report:old".to_owned()];
    expected.extend((1..=4).map(|number| format!("d.split-brain/sub/b{number}:b")));
    expected.extend((1..=4).map(|number| format!("d/sub/a{number}:a")));
    expected.push("f:a".to_owned());
    assert_eq!(files.lines().collect::<Vec<_>>(), expected);
}

#[test]
fn a_refused_resolution_overwrites_no_copy() {
    if !can_run("a_refused_resolution_overwrites_no_copy") {
        return;
    }
    let lab = servers("refused-resolution", &["a"]);
    gluster(&lab, "a", "volume create v replica 2 a:/bricks/0 a:/bricks/1 force");
    gluster(&lab, "a", "volume heal v disable");
    gluster(&lab, "a", "volume start v");
    lab.inside("a", "mount -t glusterfs a:/v /v && echo old > /v/f && umount /v");
    without_bricks(&lab, "0", "echo short > f; chmod 600 f");
    without_bricks(&lab, "1", "echo the longer > f; chmod 640 f");
    for choice in ["bigger-file", "latest-mtime"] {
        let output = lab.expect_status("a", &format!("gluster volume heal v split-brain {choice} /f"), 1);
        assert!(output.contains("Use source-brick"), "{output}");
    }
    gluster(&lab, "a", "volume heal v split-brain source-brick a:/bricks/1 /f");
    assert_eq!(lab.inside("a", "cat /bricks/?/f"), "short\nshort\n");
}

#[test]
fn the_chosen_file_gets_a_name_although_its_brick_has_missed_a_rename() {
    if !can_run("the_chosen_file_gets_a_name_although_its_brick_has_missed_a_rename") {
        return;
    }
    let lab = servers("chosen-sink", &["a"]);
    gluster(&lab, "a", "volume create v replica 2 a:/bricks/0 a:/bricks/1 force");
    gluster(&lab, "a", "volume heal v disable");
    gluster(&lab, "a", "volume start v");
    lab.inside("a", "mount -t glusterfs a:/v /v && mkdir /v/d && echo old > /v/d/f && umount /v");
    without_bricks(&lab, "1", "echo replaced > d/t; mv d/t d/f");
    without_bricks(&lab, "0", "echo appended >> d/f");
    gluster(&lab, "a", "volume heal v split-brain source-brick a:/bricks/1 /d/f");
    gluster(&lab, "a", "volume heal v enable");
    await_healed(&lab, "a", 2);
    assert_eq!(lab.inside("a", "cat /bricks/?/d/f"), "old\nappended\n".repeat(2));
}

#[test]
fn resolving_a_sharded_file_says_that_it_covers_the_first_block() {
    if !can_run("resolving_a_sharded_file_says_that_it_covers_the_first_block") {
        return;
    }
    let lab = servers("sharded-split", &["a"]);
    gluster(&lab, "a", "volume create v replica 2 a:/bricks/0 a:/bricks/1 force");
    gluster(&lab, "a", "volume set v features.shard on");
    gluster(&lab, "a", "volume heal v disable");
    gluster(&lab, "a", "volume start v");
    lab.inside("a", "mount -t glusterfs a:/v /v && echo 0 > /v/f && umount /v");
    without_bricks(&lab, "0", "echo 1 | dd of=f conv=notrunc,fsync");
    without_bricks(&lab, "1", "echo 2 | dd of=f conv=notrunc,fsync");
    let output = gluster(&lab, "a", "volume heal v split-brain source-brick a:/bricks/1 /f");
    assert!(output.contains("Healed the first block of /f"), "{output}");
    assert_eq!(lab.inside("a", "cat /bricks/?/f"), "1\n1\n");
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

fn uuid(lab: &TestLab, server: &str) -> String {
    lab.inside(server, "sed -n 's/^UUID=//p' /var/lib/glusterd/glusterd.info").trim().to_owned()
}

/// Simulates a reinstallation: stops the server's GlusterFS processes and keeps only its UUID and an empty
/// brick directory.
fn reinstall(lab: &TestLab, server: &str) {
    let id = uuid(lab, server);
    lab.inside(server, STOP_GLUSTERD);
    lab.inside(
        server,
        "kill -9 $(cat /var/run/gluster/*/v/*.pid); rm -rf /var/lib/glusterd/* /var/run/gluster/* /bricks/v",
    );
    lab.inside(server, &format!("mkdir /bricks/v && echo UUID={id} > /var/lib/glusterd/glusterd.info"));
}

#[track_caller]
fn assert_rejoined(lab: &TestLab, server: &str) {
    lab.wait_until(
        TIMEOUT,
        server,
        "test $(gluster peer status | grep -c 'Peer in Cluster (Connected)') = 2",
    );
    lab.wait_until(TIMEOUT, server, "gluster volume info v | grep -x 'network.ping-timeout: 5'");
    await_healed(lab, server, 3);
    assert_eq!(lab.inside(server, "cat /bricks/v/d/f"), "kept\n");
}

#[test]
fn a_reinstalled_server_rejoins() {
    if !can_run("a_reinstalled_server_rejoins") {
        return;
    }
    let lab = servers("rejoin", &["a", "b", "c", "d"]);
    lab.inside("a", "gluster peer probe b && gluster peer probe c");
    gluster(&lab, "a", "volume create v replica 3 a:/bricks/v b:/bricks/v c:/bricks/v");
    gluster(&lab, "a", "volume set v network.ping-timeout 5");
    gluster(&lab, "a", "volume start v");
    lab.inside("a", "mount -t glusterfs a:/v /v && mkdir /v/d && echo kept > /v/d/f && umount /v");
    let volume_id = lab.inside("a", "sed -n 's/^volume-id=//p' /var/lib/glusterd/vols/v/info | tr -d '\\n-'");

    // Knowing a server's UUID is not enough.
    let (own, borrowed) = (uuid(&lab, "d"), uuid(&lab, "c"));
    let restart_d_as = |id: &str| {
        lab.inside(
            "d",
            &format!("{STOP_GLUSTERD}; echo UUID={id} > /var/lib/glusterd/glusterd.info && {START_GLUSTERD}"),
        )
    };
    reinstall(&lab, "c");
    restart_d_as(&borrowed);
    let output = lab.expect_status("d", "gluster peer probe a", 1);
    assert!(output.contains("this server has the UUID of c, but"), "{output}");
    restart_d_as(&own);

    // With its peer files and the volume id restored, the server rejoins without a command.
    for peer in ["a", "b"] {
        let file = format!("/var/lib/glusterd/peers/{}", uuid(&lab, peer));
        let text = lab.inside(if peer == "a" { "b" } else { "a" }, &format!("cat {file}"));
        lab.inside("c", &format!("mkdir -p /var/lib/glusterd/peers && printf '{text}' > {file}"));
    }
    lab.inside(
        "c",
        &format!("setfattr -n trusted.glusterfs.volume-id -v 0x{volume_id} /bricks/v && {START_GLUSTERD}"),
    );
    assert_rejoined(&lab, "c");

    // With only its UUID, the server can probe, but not while a missing server may have the only copy of a
    // change.
    reinstall(&lab, "a");
    lab.inside("a", START_GLUSTERD);
    lab.inside("c", STOP_GLUSTERD);
    let output = lab.expect_status("a", "gluster peer probe b", 1);
    assert!(output.contains("needs it from 2 of the pool's 3 servers"), "{output}");
    lab.inside("c", START_GLUSTERD);
    assert_eq!(gluster(&lab, "a", "peer probe b"), "peer probe: success\n");
    assert_eq!(gluster(&lab, "a", "volume sync b all"), "volume sync: success\n");
    lab.inside("a", "gluster volume status v | grep 'a:/bricks/v .* N '");
    gluster(&lab, "a", "volume reset-brick v a:/bricks/v start");
    gluster(&lab, "a", "volume reset-brick v a:/bricks/v a:/bricks/v commit");
    assert_rejoined(&lab, "a");

    // The usual recovery of a rejected peer keeps the brick. Here a pool member probes the peer.
    lab.inside("b", STOP_GLUSTERD);
    lab.inside(
        "b",
        &format!("cd /var/lib/glusterd && rm -r $(ls | grep -vx glusterd.info) && {START_GLUSTERD}"),
    );
    assert_eq!(gluster(&lab, "c", "peer probe b"), "peer probe: success\n");
    assert_rejoined(&lab, "b");

    // A server with another name takes the place of a dead one.
    lab.fault(&["power-cut", "c"]);
    lab.wait_until(TIMEOUT, "a", "gluster peer probe d");
    gluster(&lab, "a", "volume replace-brick v c:/bricks/v d:/bricks/v commit force");
    gluster(&lab, "a", "peer detach c force");
    assert_rejoined(&lab, "d");
}

#[test]
fn an_empty_brick_waits_for_its_replica() {
    if !can_run("an_empty_brick_waits_for_its_replica") {
        return;
    }
    let lab = servers("blank", &["a", "b"]);
    gluster(&lab, "a", "peer probe b");
    gluster(&lab, "a", "volume create v replica 2 a:/bricks/v b:/bricks/v");
    gluster(&lab, "a", "volume start v");
    lab.inside("a", "mount -t glusterfs a:/v /v && mkdir /v/d && echo kept > /v/d/f && umount /v");
    let volume_id = lab.inside("a", "sed -n 's/^volume-id=//p' /var/lib/glusterd/vols/v/info | tr -d '\\n-'");
    reinstall(&lab, "b");
    kill_brick(&lab, "a", "v");
    lab.inside(
        "b",
        &format!("setfattr -n trusted.glusterfs.volume-id -v 0x{volume_id} /bricks/v && {START_GLUSTERD}"),
    );
    gluster(&lab, "b", "volume sync a all");
    lab.wait_until(TIMEOUT, "b", "grep 'is empty, and waits for a replica' /var/log/glusterfs/glusterd.log");
    lab.inside("b", "test ! -e /bricks/v/.glusterfs");
    refuses(
        &lab,
        "volume replace-brick v a:/bricks/v a:/bricks/w commit force",
        "b:/bricks/v is not running",
    );
    gluster(&lab, "a", "volume start v force");
    await_healed(&lab, "b", 2);
    assert_eq!(lab.inside("b", "cat /bricks/v/d/f"), "kept\n");

    // After `--force-new-pool` the other server is no longer a voter, until it is probed.
    reinstall(&lab, "b");
    lab.inside("a", &format!("{STOP_GLUSTERD}; {START_GLUSTERD} --force-new-pool"));
    lab.inside("b", START_GLUSTERD);
    assert_eq!(gluster(&lab, "a", "peer probe b"), "peer probe: success\n");
    lab.wait_until(TIMEOUT, "b", "gluster volume info v");
    gluster(&lab, "b", "volume start v force");
    await_healed(&lab, "b", 2);
    assert_eq!(lab.inside("b", "cat /bricks/v/d/f"), "kept\n");
}

#[test]
fn a_heal_keeps_a_file_that_was_in_the_directory_before_the_volume() {
    if !can_run("a_heal_keeps_a_file_that_was_in_the_directory_before_the_volume") {
        return;
    }
    let lab = servers("inherited", &["a"]);
    lab.inside("a", "mkdir /bricks/1 && echo precious > /bricks/1/report");
    gluster(&lab, "a", "volume create v replica 3 a:/bricks/1 a:/bricks/2 a:/bricks/3 force");
    gluster(&lab, "a", "volume set v cluster.granular-entry-heal off");
    gluster(&lab, "a", "volume start v");
    lab.inside("a", "mount -t glusterfs a:/v /v && echo first > /v/first");
    await_healed(&lab, "a", 3);
    refuses(&lab, "volume reset-brick v a:/bricks/1 start", "would stay: /report");
    gluster(&lab, "a", "--accept-data-loss volume reset-brick v a:/bricks/1 start");
    lab.inside("a", "echo missed > /v/missed");
    gluster(&lab, "a", "--accept-data-loss volume reset-brick v a:/bricks/1 a:/bricks/1 commit force");
    await_healed(&lab, "a", 3);
    assert_eq!(lab.inside("a", "cat /bricks/1/missed /bricks/1/report; umount /v"), "missed\nprecious\n");
}

#[test]
fn a_lookup_copies_an_inherited_file_from_a_brick_that_has_missed_changes() {
    if !can_run("a_lookup_copies_an_inherited_file_from_a_brick_that_has_missed_changes") {
        return;
    }
    let lab = servers("inherited-on-sink", &["a"]);
    lab.inside("a", "mkdir -p /bricks/3/d && echo precious | tee /bricks/3/f /bricks/3/d/g");
    gluster(&lab, "a", "volume create v replica 3 a:/bricks/1 a:/bricks/2 a:/bricks/3 force");
    gluster(&lab, "a", "volume start v");
    lab.inside("a", "mount -t glusterfs a:/v /v && echo first > /v/first && umount /v");
    await_healed(&lab, "a", 3);
    gluster(&lab, "a", "volume heal v disable");
    without_bricks(&lab, "3", "echo missed > missed");
    assert_eq!(lab.inside("a", "mount -t glusterfs a:/v /v && cat /v/f /v/d/g"), "precious\nprecious\n");
    gluster(&lab, "a", "volume heal v enable");
    await_healed(&lab, "a", 3);
    assert_eq!(lab.inside("a", "cat /bricks/?/f /bricks/?/d/g"), "precious\n".repeat(6));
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
fn a_server_that_was_detached_while_off_serves_nothing() {
    if !can_run("a_server_that_was_detached_while_off_serves_nothing") {
        return;
    }
    let lab = servers("detached", &["a", "b", "c"]);
    lab.inside("a", "gluster peer probe b && gluster peer probe c");
    gluster(&lab, "a", "volume create v replica 3 a:/bricks/v b:/bricks/v c:/bricks/v");
    gluster(&lab, "a", "volume start v");
    lab.inside("a", "mount -t glusterfs a:/v /v && echo deleted > /v/f && sync /v/f /v");
    lab.inside("c", "sync -f /var/lib/glusterd /bricks");
    lab.fault(&["power-cut", "c"]);
    lab.wait_until(TIMEOUT, "a", &format!("{GLUSTER} volume remove-brick v replica 2 c:/bricks/v force"));
    gluster(&lab, "a", "peer detach c");
    lab.inside("a", "rm /v/f && umount /v");

    lab.fault(&["power-on", "c"]);
    lab.inside("c", &format!("mount /dev/xvdb /bricks && test -e /bricks/v/f && : > /var/log/glusterfs/glusterd.log && {START_GLUSTERD}"));
    lab.wait_until(TIMEOUT, "c", "gluster volume list 2>&1 | grep 'No volumes'");
    lab.wait_until(TIMEOUT, "c", "grep 'c:/bricks/v stays stopped' /var/log/glusterfs/glusterd.log");
    lab.inside("c", "! grep 'c:/bricks/v: process' /var/log/glusterfs/glusterd.log");
    gluster(&lab, "a", "peer probe c");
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
    lab.inside("a", "cd /bricks && rm -rf 2 && cp -a old 2");
    gluster(&lab, "a", COMMIT_RESET);
    kill_brick(&lab, "a", "2");
    lab.inside("a", &format!("{STOP_GLUSTERD}; {START_GLUSTERD}"));
    lab.wait_until(TIMEOUT, "a", "mount -t glusterfs a:/v /v");
    assert_eq!(lab.inside("a", "cat /v/f && umount /v"), "old\n");
}

#[test]
fn files_from_before_the_volume_leave_their_brick() {
    if !can_run("files_from_before_the_volume_leave_their_brick") {
        return;
    }
    let lab = servers("predating", &["a"]);
    lab.inside("a", "mkdir -p /bricks/2/d && echo precious | tee /bricks/2/f /bricks/2/d/g");
    gluster(&lab, "a", "volume create v a:/bricks/1 a:/bricks/2 force");
    gluster(&lab, "a", "volume start v");
    gluster(&lab, "a", "volume remove-brick v a:/bricks/2 start");
    lab.wait_until(TIMEOUT, "a", &format!("{GLUSTER} volume remove-brick v a:/bricks/2 commit"));
    assert_eq!(lab.inside("a", "cat /bricks/1/f /bricks/1/d/g"), "precious\nprecious\n");
}

#[test]
fn an_older_copy_does_not_take_a_replicas_place() {
    if !can_run("an_older_copy_does_not_take_a_replicas_place") {
        return;
    }
    let lab = pairs_with_files("older-copy", 2);
    lab.inside("a", "cp -a /bricks/2 /bricks/copy");
    write_files(&lab, "x");
    gluster(&lab, "a", START_RESET);
    lab.inside("a", "cd /bricks && mv 2 current && mv copy 2");
    refuses(&lab, &format!("--accept-data-loss {COMMIT_RESET}"), "is not the directory that last served");
    lab.inside("a", "cd /bricks && rm -r 2 && cp -a current 2");
    gluster(&lab, "a", COMMIT_RESET);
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
fn a_link_does_not_give_a_directory_to_two_bricks() {
    if !can_run("a_link_does_not_give_a_directory_to_two_bricks") {
        return;
    }
    let lab = servers("linked", &["a"]);
    lab.inside("a", "ln -s /bricks /alias");
    refuses(&lab, "volume create v replica 2 a:/bricks/1 a:/alias/1 force", "are the same directory");
    gluster(&lab, "a", "volume create v a:/alias/1 force");
    refuses(&lab, "volume create w a:/bricks/1/inner force", "one lies in the other");
    // Advice to move a directory with files aside would take them from the brick.
    lab.inside("a", "mkdir /bricks/1/d && echo kept > /bricks/1/d/f");
    refuses(&lab, "volume add-brick v a:/bricks/1 force", "are the same directory");
    refuses(&lab, "volume add-brick v a:/bricks/1/d force", "one lies in the other");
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
