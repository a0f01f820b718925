//! GlusterFS volume options: which are refused, which keep a volume from starting, and which must take
//! effect.

use std::path::Path;
use std::time::Duration;

use fixtures::{TestLab, can_run};

/// The timeout of these tests' waits. Generous, for loaded machines.
const TIMEOUT: Duration = Duration::from_secs(60);

const STOP_GLUSTERD: &str =
    "pid=$(cat /run/glusterd.pid); kill $pid; while grep -qs glusterd /proc/$pid/cmdline; do sleep 0.1; done";

fn runs(volume: &str) -> String {
    format!("gluster volume status {volume} | grep '^Brick 10.1.0.2.* Y '")
}

#[test]
fn a_pool_of_glusterfs_is_held_repaired_and_adopted() {
    if !can_run("a_pool_of_glusterfs_is_held_repaired_and_adopted") {
        return;
    }
    if !Path::new("/usr/sbin/glusterd").exists() {
        eprintln!("skip a_pool_of_glusterfs_is_held_repaired_and_adopted: no /usr/sbin/glusterd");
        return;
    }
    let lab = TestLab::pair("settings");
    let sums = "cd /var/lib/glusterd && md5sum glusterd.info vols/*/info vols/*/*.vol";
    lab.inside(
        "a",
        "mkdir /bricks && mount -t tmpfs bricks /bricks && /usr/sbin/glusterd -p /run/glusterd.pid && \
         g='/usr/sbin/gluster --mode=script volume' && \
         $g create plain 10.1.0.2:/bricks/plain force && $g create kept 10.1.0.2:/bricks/kept force && \
         $g set kept network.compression on && $g set plain features.leases on",
    );
    lab.inside("a", STOP_GLUSTERD);
    // Simulate the state after a reboot, with leftovers of quota, an unknown key and CRLF line endings.
    lab.inside(
        "a",
        "cd /var/lib/glusterd && sed -i 's/^status=0/status=1/; s/^quota-version=0/quota-version=2/' vols/*/info && \
         printf '# gr\\374n\\r\\nfuture.option=caf\\351' >> vols/plain/info",
    );
    let before = lab.inside("a", sums);
    lab.inside("a", "glusterd -p /run/glusterd.pid");
    lab.wait_until(TIMEOUT, "a", &runs("plain"));
    lab.expect_status("a", &runs("kept"), 1);
    let status = lab.ssh("a", "lockstep status --json").text();
    for word in [
        "setting-held",
        "network.compression=on",
        "setting-unsupported",
        "features.leases=on",
        "future.option",
    ] {
        assert!(status.contains(word), "{word} in {status}");
    }
    for command in ["adopt", "adopt force", "volume start kept force"] {
        let refused = lab.expect_status("a", &format!("gluster {command}"), 1);
        assert!(refused.contains("network.compression=on is unsupported"), "{refused}");
    }
    assert_eq!(lab.inside("a", sums), before);

    lab.inside(
        "a",
        "gluster volume set kept network.compression off && gluster volume reset plain features.leases",
    );
    lab.wait_until(TIMEOUT, "a", &runs("kept"));
    let restart =
        |options: &str| lab.inside("a", &format!("{STOP_GLUSTERD}; glusterd -p /run/glusterd.pid {options}"));
    restart("--xlator-option rpc-auth-allow-insecure=off");
    let refused = lab.expect_status("a", "gluster adopt", 1);
    assert!(refused.contains("rpc-auth-allow-insecure=off is unsupported"), "{refused}");
    let refused = lab.expect_status("b", "mkdir /v && mount -t glusterfs 10.1.0.2:/plain /v", 32);
    assert!(refused.contains("Permission denied"), "{refused}");
    restart("");
    lab.inside("a", "gluster adopt");

    let info = lab.inside("a", "gluster volume info plain");
    let group = "printf 'features.shard=on\\nnetwork.compression=on\\n' > /var/lib/glusterd/groups/own";
    let refused = lab.expect_status("a", &format!("{group} && gluster volume set plain group own"), 1);
    assert!(refused.contains("network.compression=on is unsupported"), "{refused}");
    assert_eq!(lab.inside("a", "gluster volume info plain"), info);
    lab.inside(
        "a",
        "gluster volume set plain group samba && gluster volume set plain cluster.rmdir-optimize off",
    );
    lab.inside(
        "a",
        "gluster hand-back && cd /var/lib/glusterd/vols/plain && grep -x quota-version=2 info && \
         grep 'quota-version 2' plain.10*.vol && LC_ALL=C grep -qx \"$(printf 'future.option=caf\\351')\" info",
    );
}

#[test]
fn server_quorum_and_groups_of_the_server() {
    if !can_run("server_quorum_and_groups_of_the_server") {
        return;
    }
    let lab = TestLab::pair("quorum");
    lab.inside("b", "glusterd -p /run/glusterd.pid");
    lab.inside(
        "a",
        "mkdir /bricks /v && truncate -s 64M /disk && mkfs.ext4 -q /disk && mount /disk /bricks && glusterd && \
         groupadd -g 4001 staff1 && useradd -u 4000 -G staff1 member && \
         gluster peer probe 10.1.0.3 && gluster volume create v 10.1.0.2:/bricks/v && \
         gluster volume set v cluster.server-quorum-type server server.manage-gids on && gluster volume start v",
    );

    // The client claims both groups, but the server knows the user only in the first.
    lab.inside("b", "mkdir /v && mount -t glusterfs 10.1.0.2:/v /v && install -d -m 770 -g 4001 /v/own && install -d -m 770 -g 4002 /v/other");
    let touch = "setpriv --reuid 4000 --regid 4000 --groups 4001,4002 touch";
    lab.inside("b", &format!("{touch} /v/own/file"));
    let refused = lab.expect_status("b", &format!("{touch} /v/other/file"), 1);
    assert!(refused.contains("Permission denied"), "{refused}");
    lab.inside("b", "umount /v");

    lab.inside("b", STOP_GLUSTERD);
    lab.wait_until(TIMEOUT, "a", &format!("! {}", runs("v")));
    lab.inside("b", "glusterd");
    lab.wait_until(TIMEOUT, "a", &runs("v"));
}
