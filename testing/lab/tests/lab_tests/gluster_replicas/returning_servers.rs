//! A server that was reinstalled or detached serves nothing stale when it returns.

use fixtures::{TestLab, can_run};

use super::{
    GLUSTER, START_GLUSTERD, STOP_GLUSTERD, TIMEOUT, await_healed, gluster, kill_brick, refuses, servers,
};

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
    fixtures::pool::join(&lab, &["a", "b", "c"]);
    gluster(&lab, "a", "volume create v replica 3 a:/bricks/v b:/bricks/v c:/bricks/v");
    gluster(&lab, "a", "volume set v network.ping-timeout 5");
    gluster(&lab, "a", "volume start v");
    lab.inside("a", "mount -t glusterfs a:/v /v && mkdir /v/d && echo kept > /v/d/f && umount /v");
    let volume_id = lab.inside("a", "sed -n 's/^volume-id=//p' /var/lib/glusterd/vols/v/info | tr -d '\\n-'");

    // Knowing a server's UUID is not enough.
    let own = uuid(&lab, "d");
    let borrowed = uuid(&lab, "c");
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
fn a_server_that_was_detached_while_off_serves_nothing() {
    if !can_run("a_server_that_was_detached_while_off_serves_nothing") {
        return;
    }
    let lab = servers("detached", &["a", "b", "c"]);
    fixtures::pool::join(&lab, &["a", "b", "c"]);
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
fn a_new_pool_loses_no_change_that_a_survivor_has() {
    if !can_run("a_new_pool_loses_no_change_that_a_survivor_has") {
        return;
    }
    for does_survivor_answer in [true, false] {
        let lab = servers("refounded", &["a", "b", "c"]);
        fixtures::pool::join(&lab, &["a", "b", "c"]);
        lab.inside("a", STOP_GLUSTERD);
        lab.wait_until(TIMEOUT, "b", "gluster volume create newer b:/bricks/n force");
        lab.fault(&["kill", "c"]);
        if !does_survivor_answer {
            lab.inside("b", STOP_GLUSTERD);
        }
        lab.inside("a", &format!("{START_GLUSTERD} --force-new-pool"));
        if does_survivor_answer {
            // b takes a moment to notice that it has lost its majority.
            lab.wait_until(TIMEOUT, "a", "gluster peer probe b");
        } else {
            // The former log must not win an election either.
            lab.inside("b", &format!("{START_GLUSTERD}; sleep 5"));
            refuses(&lab, "peer probe b", "b has changes of volumes that this pool lacks");
            lab.inside("b", &format!("{STOP_GLUSTERD}; {START_GLUSTERD} --force-new-pool"));
            gluster(&lab, "b", "--accept-data-loss peer probe a");
        }
        gluster(&lab, "a", "volume start newer");
    }
}

#[test]
fn a_former_majority_does_not_undo_a_new_pool() {
    if !can_run("a_former_majority_does_not_undo_a_new_pool") {
        return;
    }
    let lab = servers("former-majority", &["a", "b", "c"]);
    fixtures::pool::join(&lab, &["a", "b", "c"]);
    for server in ["a", "b", "c"] {
        lab.inside(server, STOP_GLUSTERD);
    }
    lab.inside("a", &format!("{START_GLUSTERD} --force-new-pool"));
    gluster(&lab, "a", "volume create fresh a:/bricks/f");
    for server in ["b", "c"] {
        lab.inside(server, START_GLUSTERD);
    }
    lab.wait_until(TIMEOUT, "b", "lockstep status | grep 'a is in a new pool since --force-new-pool'");
    let output = lab.expect_status("b", "gluster volume create rival b:/bricks/r force", 1);
    assert!(output.contains("probe this server from there"), "{output}");
    lab.wait_until(TIMEOUT, "a", "lockstep status | grep 'b has not been probed since --force-new-pool'");
    lab.inside("a", "gluster pool list | grep -w b | grep Disconnected");
    lab.expect_status("a", "gluster volume create across a:/bricks/x b:/bricks/x", 1);
    gluster(&lab, "a", "volume create spare a:/bricks/s");
    refuses(&lab, "volume delete spare", "Some of the peers are down");
    gluster(&lab, "a", "--accept-data-loss volume delete spare");
    assert_eq!(lab.inside("a", "sleep 10; gluster volume list"), "fresh\n");

    for server in ["b", "c"] {
        gluster(&lab, "a", &format!("peer probe {server}"));
        lab.wait_until(TIMEOUT, server, "test \"$(gluster volume list)\" = fresh");
    }
    lab.wait_until(TIMEOUT, "b", "lockstep status");
    lab.wait_until(TIMEOUT, "b", "test ! -e /var/lib/glusterd/lockstep/successor.json");
    gluster(&lab, "b", "volume create across a:/bricks/x b:/bricks/x");
}

#[test]
fn a_former_majority_heals_nothing_into_a_new_pool() {
    if !can_run("a_former_majority_heals_nothing_into_a_new_pool") {
        return;
    }
    let lab = servers("former-bricks", &["a", "b", "c"]);
    fixtures::pool::join(&lab, &["a", "b", "c"]);
    gluster(&lab, "a", "volume create v replica 3 a:/bricks/v b:/bricks/v c:/bricks/v");
    gluster(&lab, "a", "volume set v network.ping-timeout 3");
    gluster(&lab, "a", "volume start v");
    lab.inside("a", "mount -t glusterfs a:/v /v && echo first > /v/f && umount /v");
    lab.inside("b", "mount -t glusterfs b:/v /v");
    for server in ["b", "c"] {
        lab.fault(&["partition", "a", server]);
    }
    lab.wait_until(TIMEOUT, "b", "echo former > /v/f && echo former > /v/g && sync /v/f /v/g");
    lab.inside("a", &format!("{STOP_GLUSTERD}; {START_GLUSTERD} --force-new-pool"));
    gluster(&lab, "a", "--accept-data-loss volume remove-brick v replica 1 b:/bricks/v c:/bricks/v force");
    lab.inside("a", "mount -t glusterfs a:/v /v && echo current > /v/f && echo current > /v/h && umount /v");

    // Without the pool's secret, a cannot tell the others. Only what its brick tells their clients protects it.
    let secret = "/var/lib/glusterd/lockstep/secret";
    let other_secret = format!("cp {secret} /root/secret && head -c 32 /dev/zero > {secret}");
    lab.inside("a", &format!("{STOP_GLUSTERD}; {other_secret} && {START_GLUSTERD}"));
    lab.fault(&["heal"]);
    for server in ["b", "c"] {
        let log = "/var/log/glusterfs/glustershd.log";
        lab.wait_until(TIMEOUT, server, &format!("grep 'b:/bricks/v has left the set of a:/bricks/v' {log}"));
    }
    lab.ssh("b", "gluster volume heal v; gluster volume heal v full; sleep 5; ls /v; cat /v/f");
    let files = |server: &str| lab.inside(server, "cd /bricks/v && grep . *");
    assert_eq!(files("a"), "f:current\nh:current\n");

    lab.inside("a", &format!("{STOP_GLUSTERD}; cp /root/secret {secret} && {START_GLUSTERD}"));
    let is_stopped = "gluster volume status v | grep 'b:/bricks/v .* N '";
    lab.wait_until(TIMEOUT, "b", is_stopped);
    lab.inside("a", STOP_GLUSTERD);
    lab.inside("b", &format!("{STOP_GLUSTERD}; {START_GLUSTERD} && sleep 5 && {is_stopped}"));
    assert!(lab.expect_status("b", "lockstep status", 2).contains("a is in a new pool"));
    assert_eq!([files("a"), files("b")], ["f:current\nh:current\n", "f:former\ng:former\n"]);
}

#[test]
fn a_bypassed_brick_keeps_the_changes_that_were_given_up() {
    if !can_run("a_bypassed_brick_keeps_the_changes_that_were_given_up") {
        return;
    }
    for is_new_pool in [false, true] {
        let lab = servers("bypassed", &["a", "b", "c"]);
        fixtures::pool::join(&lab, &["a", "b", "c"]);
        gluster(&lab, "a", "volume create v replica 3 a:/bricks/v b:/bricks/v c:/bricks/v");
        gluster(&lab, "a", "volume start v");
        lab.inside("a", "mount -t glusterfs a:/v /v && echo older and longer > /v/f");
        kill_brick(&lab, "a", "v");
        lab.inside("a", "echo new > /v/f && echo late > /v/g && sync /v/f /v/g /v && umount /v");
        for server in ["b", "c"] {
            kill_brick(&lab, server, "v");
        }
        lab.inside("b", STOP_GLUSTERD);
        let mut restart = format!("{STOP_GLUSTERD}; {START_GLUSTERD}");
        if is_new_pool {
            lab.inside("c", STOP_GLUSTERD);
            restart += " --force-new-pool";
        }
        lab.inside("a", &restart);
        lab.wait_until(TIMEOUT, "a", "gluster volume status v | grep 'a:/bricks/v .* Y '");
        let replace = "--accept-data-loss volume replace-brick v c:/bricks/v a:/bricks/w commit force";
        lab.wait_until(TIMEOUT, "a", &format!("{GLUSTER} {replace}"));
        lab.wait_until(TIMEOUT, "a", "gluster volume heal v; grep older /bricks/w/f");

        lab.inside("b", START_GLUSTERD);
        let log = "/var/log/glusterfs/glusterd.log";
        lab.wait_until(TIMEOUT, "b", &format!("grep 'b:/bricks/v cannot be started.*has given up' {log}"));
        lab.wait_until(TIMEOUT, "a", "gluster peer probe b");
        lab.ssh("a", "gluster volume start v force");
        lab.inside("a", "gluster volume status v | grep 'b:/bricks/v .* N '");
        assert_eq!(lab.inside("b", "cd /bricks/v && grep . *"), "f:new\ng:late\n");

        lab.inside("b", "mv /bricks/v /bricks/former");
        gluster(&lab, "a", "volume reset-brick v b:/bricks/v b:/bricks/v commit");
        await_healed(&lab, "a", 3);
        assert_eq!(lab.inside("b", "cd /bricks/v && grep -H . *"), "f:older and longer\n");
    }
}

#[test]
fn adoption_refuses_an_empty_server_under_a_peers_name() {
    if !can_run("adoption_refuses_an_empty_server_under_a_peers_name") {
        return;
    }
    let lab = servers("impostor", &["a", "b"]);
    gluster(&lab, "a", "peer probe b");
    gluster(&lab, "a", "volume create v replica 2 a:/bricks/1 b:/bricks/2 force");
    gluster(&lab, "a", "hand-back");
    lab.inside("b", &format!("{STOP_GLUSTERD} && mv /var/lib/glusterd /root/saved && {START_GLUSTERD}"));
    lab.inside("a", &format!("{STOP_GLUSTERD} && {START_GLUSTERD}"));
    let refusal = lab.expect_status("a", "gluster adopt", 1);
    assert!(refusal.contains("b: its glusterd has the UUID"), "{refusal}");

    let restore = "rm -r /var/lib/glusterd && mv /root/saved /var/lib/glusterd";
    lab.inside("b", &format!("{STOP_GLUSTERD} && {restore} && {START_GLUSTERD}"));
    gluster(&lab, "a", "adopt");
    gluster(&lab, "a", "volume start v");
}
