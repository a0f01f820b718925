//! One GFS2 file system mounted on several servers, including the failure of a node.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use fixtures::cluster;
use fixtures::{TestLab, can_run};

const TIMEOUT: Duration = Duration::from_secs(30);

const NODES: [(&str, &str); 3] = [("a", "10.1.0.2"), ("b", "10.1.0.3"), ("c", "10.1.0.4")];

/// A shared disk that each server reaches through its own loop device, as on a SAN.
pub struct Disk(Vec<String>);

impl Disk {
    pub fn new(lab: &TestLab, file: &Path) -> Self {
        let losetup = |(server, _): &(&str, &str)| {
            let output =
                Command::new("losetup").args(["--find", "--show"]).arg(file).output().expect("losetup runs");
            assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
            let device = String::from_utf8_lossy(&output.stdout).trim().to_owned();
            let number = device.trim_start_matches("/dev/loop");
            lab.inside(server, &format!("mknod /dev/shared b 7 {number} && mkdir /clustered"));
            device
        };
        Self(NODES.iter().map(losetup).collect())
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        for device in &self.0 {
            let _ = Command::new("losetup").args(["--detach", device]).status();
        }
    }
}

/// A workload for each node: append to a shared file, and create, rename and remove its own files in a shared
/// directory.
const WORK: &str = "cd /clustered; i=0; while [ $i -lt LINES ]; do i=$((i+1)); echo \"$(hostname) $i\" >> log; \
    echo $i > $(hostname)-$i; mv $(hostname)-$i $(hostname).$i; if [ $((i % 3)) = 0 ]; then rm $(hostname).$i; fi; done";

#[test]
fn three_servers_share_a_file_system_and_survive_one() {
    if !can_run("three_servers_share_a_file_system_and_survive_one") {
        return;
    }
    let file = tempfile::NamedTempFile::new().expect("there is room for a disk");
    file.as_file().set_len(300 << 20).expect("there is room for a disk");
    let lab = TestLab::with_servers("shared-gfs2", &["a", "b", "c"]);
    let _disk = Disk::new(&lab, file.path());
    let mount = "mount -t gfs2 -o noatime /dev/shared /clustered";
    lab.inside("a", "mkfs.gfs2 -O -J 8 -p lock_nolock /dev/shared");
    let output = lab.expect_status("a", &format!("{mount} -o lockproto=lock_dlm,locktable=lab:g"), 32);
    assert!(output.contains("the cluster daemon is not running on this node"), "{output}");
    lab.inside("a", "mkfs.gfs2 -O -J 8 -j 2 -p lock_dlm -t lab:g /dev/shared");
    let output = lab.expect_status("a", mount, 32);
    assert!(output.contains("the cluster daemon is not running on this node"), "{output}");
    cluster::start(&lab, &NODES, None);
    lab.wait_until(TIMEOUT, "a", "test $(corosync-quorumtool -l | grep -c '1 [abc]') = 3");
    let output = lab.expect_status("a", mount, 32);
    assert!(output.contains("start it with an `ocf:pacemaker:controld` resource"), "{output}");
    lab.wait_until(TIMEOUT, "a", "crm configure primitive dlm ocf:pacemaker:controld");
    lab.inside("a", "crm -w configure clone dlms dlm");
    let output = lab.expect_status("a", &format!("{mount} -o locktable=other:g"), 32);
    assert!(output.contains("belongs to the cluster `other`, but this node is in `lab`"), "{output}");
    // `lock_nolock` and `lock_dlm` mounts exclude each other.
    let alone = "mount -t gfs2 -o lockproto=lock_nolock /dev/shared /clustered";
    lab.wait_until(TIMEOUT, "b", "dlm_tool ls");
    lab.inside("a", alone);
    let output = lab.expect_status("b", mount, 32);
    assert!(output.contains("another node has the file system mounted with lock_nolock"), "{output}");
    lab.inside("a", "umount /clustered");
    lab.inside("b", "mkfs.gfs2 -O -J 8 -j 2 -p lock_dlm -t lab:g /dev/shared");
    for (server, _) in &NODES[..2] {
        lab.wait_until(TIMEOUT, server, mount);
    }
    let output = lab.expect_status("c", alone, 32);
    assert!(output.contains("other nodes have the file system mounted"), "{output}");
    let output = lab.expect_status("c", "mkfs.gfs2 -O -J 8 -p lock_nolock /dev/shared", 1);
    assert!(output.contains("the file system lab:g is mounted in the cluster"), "{output}");
    let output = lab.expect_status("c", mount, 32);
    assert!(output.contains("gfs2_jadd"), "{output}");
    lab.inside("a", "gfs2_jadd -J 32 -j 1 /clustered");
    lab.wait_until(TIMEOUT, "c", mount);

    // The nodes hand over locks for nearly every operation, which takes about 40 s in all. The limit only detects a hang.
    std::thread::scope(|scope| {
        for (server, _) in NODES {
            let lab = &lab;
            scope.spawn(move || lab.inside_with_timeout(TIMEOUT * 6, server, &WORK.replace("LINES", "150")));
        }
    });
    for (server, _) in NODES {
        assert_eq!(lab.inside(server, "sort -u /clustered/log | wc -l"), "450\n", "{server}");
        assert_eq!(lab.inside(server, "ls /clustered | wc -l"), "301\n", "{server}");
        assert_eq!(lab.inside(server, "cat /clustered/c.149"), "149\n", "{server}");
    }

    // flock(2) locks are cluster-wide.
    lab.inside("a", "(flock /clustered/log sleep 2 >/dev/null 2>&1 &); sleep 0.3");
    lab.expect_status("b", "flock --nonblock /clustered/log true", 1);
    lab.expect_status("b", "flock --wait 0.2 /clustered/log true", 1);
    // A signal cancels a waiting flock(2), whenever it arrives.
    lab.inside(
        "b",
        "for i in $(seq 50); do timeout 0.00$((i % 9 + 1)) flock /clustered/log true || true; done",
    );
    lab.inside_with_timeout(TIMEOUT, "b", "flock /clustered/log true");

    // The dead node's journal is replayed before the other nodes continue.
    lab.inside("c", &format!("({}) >/dev/null 2>&1 &", WORK.replace("LINES", "100000")));
    std::thread::sleep(Duration::from_secs(1));
    lab.fault(&["power-cut", "c"]);
    lab.wait_until(TIMEOUT, "a", "echo after >> /clustered/log");
    assert_eq!(lab.inside("b", "tail -1 /clustered/log"), "after\n");
    // A daemon that dies affects only its own mount.
    lab.inside("b", "kill -9 $(pgrep -f '[m]ount.gfs2 --holder') $(pgrep -f '[m]ount.gfs2 --worker')");
    lab.wait_until(TIMEOUT, "a", "echo last >> /clustered/log && ls /clustered >/dev/null");
    lab.inside("a", "umount /clustered");
    lab.wait_until(TIMEOUT, "a", "dlm_tool ls && ! dlm_tool ls g");
    lab.inside("a", "/usr/sbin/fsck.gfs2 -n /dev/shared");

    // The last of three nodes has no quorum: a mount waits for it, and reports that.
    lab.fault(&["power-cut", "a"]);
    lab.wait_until(TIMEOUT, "b", "corosync-quorumtool -s | grep -q 'Quorate: *No'");
    let output = lab.expect_status("b", mount, 32);
    assert!(output.contains("has lost its daemon; unmount it first"), "{output}");
    lab.inside("b", "umount /clustered");
    let output = lab.expect_status("b", &format!("{mount} -o nowait"), 32);
    assert!(output.contains("no quorum on this node"), "{output}");
    let output = lab.expect_status("b", &format!("timeout 1 {mount}"), 124);
    assert!(output.contains("waiting until the cluster has quorum"), "{output}");
}

#[test]
fn small_blocks_are_shared_unless_a_sector_holds_several() {
    if !can_run("small_blocks_are_shared_unless_a_sector_holds_several") {
        return;
    }
    let file = tempfile::NamedTempFile::new().expect("there is room for a disk");
    file.as_file().set_len(150 << 20).expect("there is room for a disk");
    let lab = TestLab::with_servers("small-blocks", &["a", "b", "c"]);
    let disk = Disk::new(&lab, file.path());
    let mount = "mount -t gfs2 -o noatime /dev/shared /clustered";
    lab.inside("a", "mkfs.gfs2 -O -b 512 -J 8 -j 2 -p lock_dlm -t lab:g /dev/shared");
    let set_sector = |bytes: &str| {
        let status = Command::new("losetup").args(["--sector-size", bytes, &disk.0[0]]).status();
        assert!(status.expect("losetup runs").success());
    };
    set_sector("4096");
    let output = lab.expect_status("a", mount, 32);
    assert!(
        output.contains("block size (512) is smaller than the device's logical sector size (4096)"),
        "{output}"
    );
    set_sector("512");

    cluster::start(&lab, &NODES, None);
    lab.wait_until(TIMEOUT, "a", "crm configure primitive dlm ocf:pacemaker:controld");
    lab.inside("a", "crm -w configure clone dlms dlm");
    for server in ["a", "b"] {
        lab.wait_until(TIMEOUT, server, mount);
    }
    // Files that are created in sequence are adjacent on the disk.
    lab.inside(
        "a",
        "cd /clustered; for f in a.1 b.1 a.2 b.2 a.3 b.3; do head -c 512 /dev/zero > $f; sync $f; done",
    );
    let rewrite = "cd /clustered; for i in $(seq 15); do for f in $(hostname).?; do \
        printf %512d $i | dd of=$f bs=512 iflag=fullblock oflag=direct conv=notrunc,fsync status=none || exit 1; done; \
        for f in $(hostname).?; do [ $(dd if=$f bs=512 iflag=direct status=none) = $i ] || exit 2; done; done";
    std::thread::scope(|scope| {
        for server in ["a", "b"] {
            let lab = &lab;
            scope.spawn(move || lab.inside_with_timeout(TIMEOUT * 2, server, rewrite));
        }
    });
    for server in ["a", "b"] {
        assert_eq!(lab.inside(server, "echo $(cat /clustered/?.?)"), "15 15 15 15 15 15\n");
        lab.inside(server, "umount /clustered");
    }
    lab.wait_until(TIMEOUT, "a", "dlm_tool ls && ! dlm_tool ls g");
    lab.inside("a", "/usr/sbin/fsck.gfs2 -n /dev/shared");
}
