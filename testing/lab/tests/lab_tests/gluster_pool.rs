//! A GlusterFS pool of two servers: access control, bricks that fill up and grow, and the loss of one server.

use std::path::Path;
use std::time::{Duration, Instant};

use fixtures::{TestLab, can_run, pool};

/// How long the GlusterFS pool tests wait for an expected state before they fail. It is generous, to allow
/// for loaded machines.
const TIMEOUT: Duration = Duration::from_secs(60);

#[test]
fn a_pool_of_two() {
    if !can_run("a_pool_of_two") {
        return;
    }
    for program in ["/usr/sbin/glusterfs", "/usr/sbin/mkfs.xfs"] {
        if !Path::new(program).exists() {
            eprintln!("skip a_pool_of_two: no {program}");
            return;
        }
    }
    let lab = TestLab::with_servers("pool", &["a", "b", "client"]);
    for server in ["a", "b"] {
        pool::add_bricks_disk(&lab, server, "xfs");
        lab.inside(server, "glusterd");
    }
    let create = "gluster peer probe 10.1.0.3 && \
                  gluster --mode=script volume create v replica 2 10.1.0.2:/bricks/v 10.1.0.3:/bricks/v && \
                  gluster volume set v network.ping-timeout 3 && gluster volume set v auth.allow 10.1.0.9 && \
                  gluster volume start v";
    lab.inside("a", create);

    // An outside host can neither join the pool nor mount a volume that `auth.allow` denies it.
    let refused = lab.expect_status("client", "glusterd && gluster peer probe 10.1.0.2", 1);
    assert!(
        refused.contains("10.1.0.2 is either already part of another cluster or having volumes"),
        "{refused}"
    );
    // The upstream client reports the failure at mount time or on the first access. It unmounts and exits
    // at the first refusal, possibly before it has contacted the other brick.
    lab.inside("client", "mkdir /v && ! (glusterfs -s 10.1.0.2 --volfile-id v /v && ls /v && mountpoint /v)");
    let log = "/var/log/glusterfs/bricks/bricks-v.log";
    let has_refused = |server| lab.ssh(server, &format!("grep 'Authentication failed' {log}")).status == 0;
    let end = Instant::now() + TIMEOUT;
    while !["a", "b"].into_iter().any(has_refused) {
        assert!(Instant::now() < end, "no brick logged a refusal");
        std::thread::sleep(Duration::from_millis(20));
    }
    lab.wait_until(TIMEOUT, "client", "! grep ' /v ' /proc/mounts || umount /v");
    let allow = "gluster volume set v auth.allow 10.1.0.4 && gluster --mode=script volume stop v && gluster volume start v";
    lab.inside("a", allow);
    lab.inside("client", "glusterfs -s 10.1.0.2 --volfile-id v /v && echo kept > /v/kept");

    let fill = "fallocate -l 850M /v/big && dd if=/dev/zero of=/v/rest bs=1M count=200 conv=fsync";
    let full = lab.expect_status("client", fill, 1);
    assert!(full.contains("No space left on device"), "{full}");
    let kib = || -> u64 {
        let output = lab.inside("client", "df --output=size /v | tail -n 1");
        output.trim().parse().expect("a size")
    };
    let before = kib();
    for server in ["a", "b"] {
        lab.nova(&["volume-extend", server, "2"]);
        lab.inside(server, "xfs_growfs /bricks");
    }
    assert!(kib() > before * 3 / 2, "the client sees {} KiB after {before}", kib());
    lab.inside("client", "echo more > /v/more && sync /v/more && grep kept /v/kept");

    lab.fault(&["power-cut", "b"]);
    lab.inside("client", "echo alone > /v/alone");
    lab.inside(
        "a",
        "kill $(pgrep -f '^glusterd') && while pgrep -f '^glusterd$|^glusterd -N'; do sleep 0.1; done",
    );
    lab.inside("a", "glusterd --force-new-pool && gluster volume set v performance.readdir-ahead on");
    lab.inside("client", "grep alone /v/alone && umount /v");
}
