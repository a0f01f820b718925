//! `fsck.gfs2` and `mount.gfs2` on a device that another node or process may still be using.

use fixtures::{TestLab, can_run};

use crate::cluster_waits::{LOCK_MANAGER, TIMEOUT, await_members, start};
use crate::shared_gfs2::Disk;

const MOUNT: &str = "mount -t gfs2 /dev/shared /clustered";
const FSCK: &str = "lockstep fsck.gfs2";
const KILL_MOUNT: &str = "kill -9 $(pgrep -f '[m]ount.gfs2 --holder') $(pgrep -f '[m]ount.gfs2 --worker')";

fn image() -> tempfile::NamedTempFile {
    let file = tempfile::NamedTempFile::new().unwrap();
    file.as_file().set_len(64 << 20).unwrap();
    file
}

fn refuses(lab: &TestLab, options: &str, reason: &str) {
    const SUM: &str = "dd if=/dev/shared iflag=direct bs=1M status=none | cksum";
    let before = lab.inside("a", SUM);
    let output = lab.expect_status("a", &format!("{FSCK} {options} /dev/shared"), 16);
    assert!(output.contains(reason) && !output.contains("tunegfs2"), "{output}");
    assert_eq!(lab.inside("a", SUM), before);
}

#[test]
fn fsck_replays_a_lost_nodes_journal_only_once_it_is_known_to_be_off() {
    if !can_run("fsck_replays_a_lost_nodes_journal_only_once_it_is_known_to_be_off") {
        return;
    }
    let file = image();
    let lab = start("fsck-lost", 3, "a", LOCK_MANAGER);
    let _disk = Disk::new(&lab, file.path());
    lab.inside("a", "mkfs.gfs2 -O -J 8 -j 2 -p lock_dlm -t lab:g /dev/shared");
    lab.wait_until(TIMEOUT, "c", MOUNT);
    lab.wait_until(TIMEOUT, "a", "dlm_tool ls");
    let output = lab.expect_status("a", &format!("{FSCK} -y --confirm-off /dev/shared"), 16);
    assert!(output.contains("is mounted in the cluster") && output.contains("--is-copy"), "{output}");

    lab.inside("c", "echo kept > /clustered/file && sync /clustered/file");
    lab.fault(&["power-cut", "c"]);
    await_members(&lab, "a", 2);
    lab.wait_until(TIMEOUT, "a", &format!("{FSCK} -n /dev/shared | grep 'nor fenced them: c'"));
    refuses(&lab, "-y", "nor fenced them: c");
    lab.inside("a", "lockstep cluster confirm-off c");
    lab.expect_status("a", &format!("{FSCK} -y /dev/shared"), 1);
    assert_eq!(lab.inside("a", &format!("{MOUNT} && cat /clustered/file")), "kept\n");

    lab.inside("a", "umount /clustered && dd if=/dev/zero of=/dev/shared bs=4k seek=16 count=1 oflag=direct");
    refuses(&lab, "-y", "the lock manager cannot be asked");
    lab.expect_status("a", &format!("{FSCK} -y --confirm-off /dev/shared"), 1);
}

#[test]
fn without_a_cluster_a_dead_mount_is_named_and_its_journal_needs_a_confirmation() {
    if !can_run("without_a_cluster_a_dead_mount_is_named_and_its_journal_needs_a_confirmation") {
        return;
    }
    let file = image();
    let lab = TestLab::with_servers("fsck-alone", &["a", "b", "c"]);
    let _disk = Disk::new(&lab, file.path());
    let alone = format!("{MOUNT} -o lockproto=lock_nolock");
    lab.inside("a", "mkfs.gfs2 -O -J 8 -j 2 -p lock_dlm -t lab:g /dev/shared");
    // The claim of another process ends while the mount waits.
    let claim =
        "import os, time; os.open('/dev/shared', os.O_EXCL); open('/run/claimed', 'w'); time.sleep(1)";
    lab.inside(
        "b",
        &format!("python3 -c \"{claim}\" & until test -e /run/claimed; do sleep 0.02; done; {alone}"),
    );
    lab.inside(
        "b",
        &format!("echo kept > /clustered/file && sync /clustered/file && stat /clustered && {KILL_MOUNT}"),
    );
    lab.wait_until(TIMEOUT, "b", "! stat -f /clustered");
    for directory in ["/clustered", "/mnt"] {
        let output = lab.expect_status("b", &alone.replace("/clustered", directory), 32);
        assert!(output.contains("mounted on /clustered has lost its daemon"), "{output}");
    }

    for options in ["-y", "-f -p", "--undo-file /root/undo -y"] {
        refuses(&lab, options, "no lock manager can tell");
    }
    // Without a superblock, only the check itself finds the journal.
    lab.inside("a", "dd if=/dev/zero of=/dev/shared bs=1 seek=65536 count=4 conv=fsync");
    refuses(&lab, "-y", "no lock manager can tell");
    lab.inside("b", "umount /clustered");
    lab.expect_status("a", &format!("{FSCK} -y --confirm-off /dev/shared"), 1);
    lab.inside("a", "tunegfs2 -l /dev/shared | grep -x 'Lock protocol: lock_dlm'");
    assert_eq!(lab.inside("b", &format!("{alone} && cat /clustered/file")), "kept\n");
}
