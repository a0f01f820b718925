//! A disk is released only if the rest has what it holds.

use fixtures::{TestLab, can_run};

use super::{
    COMMIT_RESET, GLUSTER, START_GLUSTERD, START_RESET, STOP_GLUSTERD, await_healed, gluster, kill_brick,
    refuses, servers, write_files,
};

/// Starts the replicated volume `v` on /disk/1 and /bricks/2, which are on two disks with XFS.
fn pair_on_two_disks(test: &str) -> TestLab {
    let lab = servers(test, &["a"]);
    lab.add_disk("a", "second", "/dev/xvdc");
    lab.inside("a", "umount /bricks && mkfs.xfs -qf /dev/xvdb && mount /dev/xvdb /bricks");
    lab.inside("a", "mkfs.xfs -q /dev/xvdc && mkdir /disk && mount /dev/xvdc /disk");
    gluster(&lab, "a", "volume create v replica 2 a:/disk/1 a:/bricks/2 force");
    gluster(&lab, "a", "volume start v");
    write_files(&lab, "old");
    lab
}

#[test]
fn a_replica_on_a_failed_disk_is_no_copy() {
    if !can_run("a_replica_on_a_failed_disk_is_no_copy") {
        return;
    }
    let lab = pair_on_two_disks("failed-disk");
    lab.inside("a", "sync -f /disk");
    lab.fault(&["volume", "second", "error", "--read"]);
    for words in [START_RESET, "volume remove-brick v replica 1 a:/bricks/2 force"] {
        refuses(&lab, words, "a:/disk/1 cannot read its disk");
    }
    gluster(&lab, "a", "volume replace-brick v a:/disk/1 a:/bricks/3 commit force");
}

#[test]
fn the_last_copy_of_a_snapshot_stays() {
    if !can_run("the_last_copy_of_a_snapshot_stays") {
        return;
    }
    let lab = pair_on_two_disks("last-snapshot");
    gluster(&lab, "a", "snapshot create monday v no-timestamp");
    let output = gluster(&lab, "a", &format!("{START_RESET} 2>&1"));
    assert!(output.contains("stay on the disk of a:/bricks/2, and get no new copy: monday\n"), "{output}");
    lab.inside("a", "umount /bricks && mkfs.xfs -qf /dev/xvdb && mount /dev/xvdb /bricks");
    gluster(&lab, "a", COMMIT_RESET);
    await_healed(&lab, "a", 2);

    let reset_first = "volume reset-brick v a:/disk/1 start";
    refuses(&lab, reset_first, "has the last copy of files in these snapshots: monday");
    lab.inside("a", &format!("{GLUSTER} snapshot delete monday && {GLUSTER} {reset_first}"));
}

#[test]
fn a_brick_in_a_reset_does_not_start_when_its_disk_is_mounted() {
    if !can_run("a_brick_in_a_reset_does_not_start_when_its_disk_is_mounted") {
        return;
    }
    let lab = pair_on_two_disks("mounted-late");
    kill_brick(&lab, "a", "2");
    lab.inside("a", &format!("{STOP_GLUSTERD}; umount /bricks && {START_GLUSTERD}"));
    gluster(&lab, "a", START_RESET);
    lab.inside(
        "a",
        "mount /dev/xvdb /bricks && sleep 5 && gluster volume status v | grep 'a:/bricks/2 .* N '",
    );
    gluster(&lab, "a", COMMIT_RESET);
    await_healed(&lab, "a", 2);
}
