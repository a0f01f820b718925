//! Resolving a split brain overwrites only the side that the command names.

use fixtures::can_run;

use super::{TIMEOUT, await_healed, gluster, servers, without_bricks};

#[test]
fn an_empty_replica_resolves_no_split_brain() {
    if !can_run("an_empty_replica_resolves_no_split_brain") {
        return;
    }
    let lab = servers("empty-copy", &["a"]);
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
