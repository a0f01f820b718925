//! A GlusterFS pool of two servers, with the upstream client on one of them.

use std::path::Path;
use std::time::Duration;

use fixtures::{TestLab, can_run};

/// The timeout of these tests' waits. Generous, for loaded machines.
const TIMEOUT: Duration = Duration::from_secs(60);

#[test]
fn bricks_support_profile_top_and_statedump() {
    if !can_run("bricks_support_profile_top_and_statedump") {
        return;
    }
    if !Path::new("/usr/sbin/glusterfs").exists() {
        eprintln!("skip bricks_support_profile_top_and_statedump: no glusterfs");
        return;
    }
    let lab = TestLab::pair("gluster");
    for server in ["a", "b"] {
        lab.inside(server, "mkdir -p /bricks && glusterd -p /run/glusterd.pid");
    }
    lab.inside("a", "gluster peer probe 10.1.0.3");
    lab.inside(
        "a",
        "gluster --mode=script volume create v replica 2 10.1.0.2:/bricks/v 10.1.0.3:/bricks/v force
         gluster volume start v && mkdir -p /mnt/v && glusterfs -s 10.1.0.2 --volfile-id v /mnt/v",
    );

    let refused = lab.expect_status("a", "gluster volume profile v info", 1);
    assert_eq!(refused.trim(), "Profile on Volume v is not started");
    let started = lab.inside("a", "gluster volume profile v start");
    assert_eq!(started, "Starting volume profile on v has been successful \n");
    lab.inside("a", "dd if=/dev/zero of=/mnt/v/file bs=64k count=16 conv=fsync; cp /mnt/v/file /mnt/v/copy");
    // Query the server that does not run the client.
    let info = lab.inside("b", "gluster volume profile v info");
    for output in
        ["Brick: 10.1.0.2:/bricks/v\n", "Brick: 10.1.0.3:/bricks/v\n", "Interval 0 Stats:", "      WRITE\n"]
    {
        assert!(info.contains(output), "{output:?} in {info}");
    }
    assert_eq!(
        info.matches("Data Written: 2097152 bytes").count(),
        4,
        "both bricks, whole and interval: {info}"
    );
    let later = lab.inside("b", "gluster volume profile v info incremental");
    assert!(later.contains("Interval 1 Stats:") && later.contains("Data Written: 0 bytes"), "{later}");

    let top = lab.inside("a", "gluster volume top v write brick 10.1.0.3:/bricks/v list-cnt 1");
    let lines: Vec<&str> = top.lines().collect();
    assert_eq!(lines[..2], ["Brick: 10.1.0.3:/bricks/v", "Count\t\tfilename"], "{top}");
    assert!(lines.len() == 4 && (lines[3].ends_with("\t/file") || lines[3].ends_with("\t/copy")), "{top}");

    assert_eq!(lab.inside("a", "gluster volume log v rotate"), "volume log-rotate: success\n");
    lab.wait_until(TIMEOUT, "b", "test -e /var/log/glusterfs/bricks/bricks-v.log");
    lab.inside("b", "ls /var/log/glusterfs/bricks/bricks-v.log.[0-9]*");

    // A statedump shows the locks that are held.
    lab.inside("a", "(flock -x 9; sleep 5) 9> /mnt/v/locked & sleep 1; gluster volume statedump v");
    lab.wait_until(
        TIMEOUT,
        "b",
        "grep -A9 '^path=/locked' /var/run/gluster/bricks-v.*.dump.* | grep 'ACTIVE.*type=WRITE'",
    );

    lab.inside("a", "gluster get-state odir /tmp file options volumeoptions");
    lab.inside("a", "grep '^Volume1.options.network.frame-timeout: 1800' /tmp/options");
    let output = lab.inside("a", "gluster get-state odir /tmp file state");
    assert_eq!(output, "glusterd state dumped to /tmp/state\n");
    let state = lab.inside("a", "cat /tmp/state");
    for line in
        ["Volume1.profile_enabled: 1", "Peer1.primary_hostname: 10.1.0.3", "Volume1.Brick1.status: Started"]
    {
        assert!(state.lines().any(|own| own == line), "{line:?} in {state}");
    }
    lab.inside("a", "umount /mnt/v");
}
