//! Fencing through SBD. A file stands in for the watchdog, and `sbd watch` resets its lab server with reboot(2).

use std::time::{Duration, Instant};

use fixtures::{SharedDisk, TestLab, can_run, cluster};

use crate::advice::{advised_command, await_condition};

const TIMEOUT: Duration = Duration::from_secs(90);

const NODES: [(&str, &str); 3] = [("a", "10.1.0.2"), ("b", "10.1.0.3"), ("c", "10.1.0.4")];

/// Logs the time from its start until the server is reset, like a writer that a stop does not reach.
const AGENT: &str = "#!/bin/sh
case $1 in
start) touch /run/db; date +%s%3N > /root/writes; setsid sh -c \"while sleep 0.2; do date +%s%3N; done\" >> /root/writes 2>&1 < /dev/null & ;;
stop) test ! -e /run/stuck || exit 1; while test -e /run/slow; do sleep 0.2; done; rm -f /run/db;;
monitor) test -e /run/db || exit 7;;
esac";

const SBD: &str = "sbd -d /dev/sbd";
const RUNS: &str = "test -e /run/db";
const WAS_RESET: &str = "test ! -e /run/watchdog";
const WATCH: &str = "touch /run/watchdog && sbd -p /run/sbd.pid watch";

/// Longer than it takes an unhealthy node to be reset.
const OUTLAST: &str = "sleep 9";

fn prepare(name: &str, size: usize, settings: &str) -> TestLab {
    let lab = TestLab::pair(name);
    let nodes = &NODES[..size];
    nodes[2..].iter().for_each(|(server, _)| lab.boot(server, &["net"]));
    cluster::configure(&lab, nodes, None, 1500);
    for (server, _) in nodes {
        lab.inside(
            server,
            &format!("printf 'SBD_WATCHDOG_DEV=/run/watchdog\\n{settings}\\n' > /etc/default/sbd"),
        );
        cluster::install_agent(&lab, server, "db", AGENT);
    }
    lab
}

fn start_daemon(lab: &TestLab, server: &str) {
    lab.inside(
        server,
        "setsid lockstep cluster daemon >> /var/log/cluster 2>&1 < /dev/null & echo $! > /run/cluster.pid",
    );
}

fn start(lab: &TestLab, server: &str) {
    lab.wait_until(TIMEOUT, server, WATCH);
    start_daemon(lab, server);
}

fn signal(lab: &TestLab, server: &str, signal: &str, daemon: &str) {
    lab.inside(server, &format!("kill -{signal} $(cat /run/{daemon}.pid)"));
}

/// Waits until both daemons have ended, and checks that the node was not reset.
fn await_stop(lab: &TestLab, server: &str) {
    lab.wait_until(TIMEOUT, server, "test ! -e /run/sbd.pid && ! kill -0 $(cat /run/cluster.pid)");
    lab.inside(server, "test \"$(tail -c 1 /run/watchdog)\" = V");
}

fn configure(lab: &TestLab, statements: &str) {
    let text = format!(
        "crm configure <<END\nprimitive db ocf:test:db op monitor interval=1s\nlocation home db 100: b
         location away db 50: a\nproperty dc-deadtime=1s\n{statements}\nEND"
    );
    lab.wait_until(TIMEOUT, "a", &text);
}

/// Waits until `db` is at home, and for longer than `lockstep status` gives the nodes to announce their watchdogs.
fn await_health(lab: &TestLab) {
    lab.wait_until(TIMEOUT, "b", RUNS);
    lab.wait_until(
        TIMEOUT,
        "a",
        "sleep 6; lockstep status > /run/shown; ! grep -E 'cluster-(sbd|watchdog|node)' /run/shown",
    );
}

fn await_reason(lab: &TestLab, server: &str, reason: &str) {
    lab.wait_until(TIMEOUT, server, &format!("lockstep status | tr -s ' \\n' ' ' | grep -F '{reason}'"));
}

/// `a` must start `db` only after `b` has been reset.
fn assert_takeover(lab: &TestLab) {
    lab.wait_until(TIMEOUT, "a", RUNS);
    lab.wait_until(TIMEOUT, "b", WAS_RESET);
    let time_ms =
        |server, end| lab.inside(server, &format!("{end} -n 1 /root/writes")).trim().parse::<u64>().unwrap();
    let last = time_ms("b", "tail");
    let first = time_ms("a", "head");
    assert!(last < first, "b wrote until {last}, and a from {first}");
}

#[test]
fn diskless_a_node_is_reset_before_its_resources_move() {
    if !can_run("diskless_a_node_is_reset_before_its_resources_move") {
        return;
    }
    let lab = prepare("sbd-diskless", 3, "SBD_WATCHDOG_TIMEOUT=4");
    start(&lab, "a");
    lab.inside("a", &format!("{OUTLAST}; test -s /run/watchdog"));
    ["b", "c"].into_iter().for_each(|server| start(&lab, server));
    configure(&lab, "property stonith-watchdog-timeout=-1 no-quorum-policy=freeze");
    let faults: [&dyn Fn(); 5] = [
        &|| lab.fault(&["link-down", "b"]),
        &|| signal(&lab, "b", "STOP", "cluster"),
        &|| {
            // The survivors must not forget the watchdog of b, nor be reset themselves.
            ["a", "c"]
                .into_iter()
                .for_each(|server| lab.wait_until(TIMEOUT, server, "lockstep cluster upgrade"));
            await_health(&lab);
            signal(&lab, "b", "KILL", "cluster");
        },
        &|| drop(lab.inside("c", "stonith_admin --reboot b")),
        &|| drop(lab.ssh("b", "touch /run/stuck; rm /run/db")),
    ];
    for fault in faults {
        await_health(&lab);
        fault();
        assert_takeover(&lab);
        lab.fault(&["link-up", "b"]);
        start(&lab, "b");
    }
    await_health(&lab);
}

#[test]
fn diskless_a_stop_of_the_whole_cluster_resets_no_node() {
    if !can_run("diskless_a_stop_of_the_whole_cluster_resets_no_node") {
        return;
    }
    let lab = prepare("sbd-stop", 3, "SBD_WATCHDOG_TIMEOUT=4");
    for is_slow in [false, true] {
        NODES.iter().for_each(|(server, _)| start(&lab, server));
        if !is_slow {
            configure(&lab, "property stonith-watchdog-timeout=-1\nop_defaults timeout=120s");
        }
        await_health(&lab);
        if is_slow {
            lab.inside("b", "touch /run/slow");
        }
        for server in ["b", "a", "c"] {
            lab.inside(server, "kill $(cat /run/sbd.pid /run/cluster.pid)");
        }
        ["a", "c"].into_iter().for_each(|server| await_stop(&lab, server));
        if is_slow {
            // Its stop goes on without quorum for longer than the watchdog's timeout.
            lab.inside("b", &format!("{OUTLAST}; {RUNS} && test -e /run/sbd.pid && rm /run/slow"));
        }
        await_stop(&lab, "b");
        lab.expect_status("b", RUNS, 1);
    }
}

#[test]
fn diskless_an_upgrade_puts_no_node_at_risk_of_a_reset() {
    if !can_run("diskless_an_upgrade_puts_no_node_at_risk_of_a_reset") {
        return;
    }
    const UPGRADE: &str = "lockstep cluster upgrade";
    let lab = prepare("sbd-upgrade", 3, "SBD_WATCHDOG_TIMEOUT=4");
    ["a", "b"].into_iter().for_each(|server| start(&lab, server));
    start_daemon(&lab, "c");
    configure(&lab, "property stonith-watchdog-timeout=-1");
    lab.wait_until(TIMEOUT, "b", RUNS);
    await_reason(&lab, "a", "c has announced no armed watchdog");

    // The daemon's temporary file becomes a full pipe. Writing to it then takes more than a fifth of the watchdog's
    // timeout, but less than the 2 s that apply without a watchdog.
    let slow_upgrade = format!(
        "pipe=/run/lockstep/cluster-handover.new; mkfifo $pipe; exec 3<> $pipe
         dd if=/dev/zero of=$pipe bs=4096 oflag=nonblock 2> /dev/null
         {UPGRADE} 3<&- &
         timeout 30 sh -c 'until ls -l /proc/$(cat /run/cluster.pid)/fd | grep -q handover; do sleep 0.02; done'
         sleep 0.9; dd bs=64k count=1 of=/dev/null <&3; wait $!"
    );
    let refusal = lab.expect_status("a", &slow_upgrade, 1);
    assert!(refusal.contains("took too long"), "{refusal}");
    lab.wait_until(TIMEOUT, "a", UPGRADE);

    signal(&lab, "c", "TERM", "cluster");
    await_reason(&lab, "a", "c (nodeid 3) has left");
    lab.wait_until(TIMEOUT, "a", &format!("{UPGRADE} 2>&1 | grep 'the other members need this node.s vote'"));
    lab.inside("a", "test $(grep -c 'was upgraded' /var/log/cluster) = 1");
    lab.wait_until(TIMEOUT, "c", "! kill -0 $(cat /run/cluster.pid)");
    start_daemon(&lab, "c");
    lab.wait_until(TIMEOUT, "a", UPGRADE);
    lab.inside("b", &format!("{OUTLAST}; {RUNS} && test -e /run/watchdog"));
    lab.inside("a", "test -e /run/watchdog");
}

#[test]
fn diskless_a_node_without_a_watchdog_never_counts_as_reset() {
    if !can_run("diskless_a_node_without_a_watchdog_never_counts_as_reset") {
        return;
    }
    let lab = prepare("sbd-unarmed", 3, "SBD_WATCHDOG_TIMEOUT=4");
    ["a", "c"].into_iter().for_each(|server| start(&lab, server));
    start_daemon(&lab, "b");
    configure(&lab, "property stonith-watchdog-timeout=2");
    lab.wait_until(TIMEOUT, "b", RUNS);
    await_reason(&lab, "b", "sbd is not running on b");
    await_reason(&lab, "a", "b has announced no armed watchdog");
    await_reason(&lab, "a", "is shorter than the 4 s of c");
    signal(&lab, "b", "KILL", "cluster");
    let advice =
        await_condition(&lab, "a", "cluster-watchdog-unusable", "b is not known to have had an armed");
    lab.inside("a", &format!("{OUTLAST}; sleep 3; ! {RUNS} && {}", advice.command("lockstep cluster")));
    lab.wait_until(TIMEOUT, "a", RUNS);
    // A node that has left cleanly has released its watchdog, and the last one has no quorum.
    signal(&lab, "c", "TERM", "cluster");
    lab.wait_until(TIMEOUT, "a", WAS_RESET);
    lab.inside("c", "sleep 3; test -e /run/watchdog");
}

#[test]
fn diskless_no_node_is_reset_for_want_of_quorum_unless_the_cluster_relies_on_that() {
    if !can_run("diskless_no_node_is_reset_for_want_of_quorum_unless_the_cluster_relies_on_that") {
        return;
    }
    let lab = prepare("sbd-unused", 2, "SBD_WATCHDOG_TIMEOUT=4");
    ["a", "b"].into_iter().for_each(|server| start(&lab, server));
    configure(&lab, "");
    lab.wait_until(TIMEOUT, "b", RUNS);
    lab.fault(&["link-down", "b"]);
    lab.inside("a", &format!("{OUTLAST}; test -s /run/watchdog && lockstep cluster confirm-off b"));
    lab.wait_until(TIMEOUT, "a", RUNS);
}

#[test]
fn disk_a_message_resets_the_lost_node_of_a_pair() {
    if !can_run("disk_a_message_resets_the_lost_node_of_a_pair") {
        return;
    }
    let lab = prepare("sbd-disk", 2, "SBD_DEVICE=/dev/sbd\\nSBD_STARTMODE=clean");
    let disk = SharedDisk::attach(&lab, &["a", "b"], "/dev/sbd");
    lab.inside("a", "sbd -d /dev/sbd -1 4 -2 0 -4 9 create");
    ["a", "b"].into_iter().for_each(|server| start(&lab, server));
    configure(&lab, "primitive pill stonith:external/sbd params pcmk_delay_base=a:30s");
    await_health(&lab);
    lab.fault(&["link-down", "b"]);
    assert_takeover(&lab);

    lab.fault(&["link-up", "b"]);
    disk.add_to(&lab, "b", "/dev/sbd");
    let refusal = lab.expect_status("b", WATCH, 1);
    assert!(refusal.contains("this node was fenced by a"), "{refusal}");
    lab.inside("b", refusal.split('`').nth(1).unwrap());
    start(&lab, "b");
    await_health(&lab);

    // With quorum, both outlast the loss of the disk. Neither can then be fenced, so neither may go on alone.
    lab.inside("a", "dd if=/dev/zero of=/dev/sbd count=1 oflag=direct");
    await_reason(&lab, "b", "/dev/sbd: it has no SBD header");
    lab.inside("a", &format!("{OUTLAST}; sleep 3; test -e /run/watchdog"));
    lab.inside("b", RUNS);
    lab.fault(&["link-down", "b"]);
    ["a", "b"].into_iter().for_each(|server| lab.wait_until(TIMEOUT, server, WAS_RESET));
}

#[test]
fn disk_a_node_counts_as_fenced_only_after_msgwait() {
    if !can_run("disk_a_node_counts_as_fenced_only_after_msgwait") {
        return;
    }
    const MSGWAIT: Duration = Duration::from_secs(20);
    let lab = prepare("sbd-msgwait", 2, "SBD_DEVICE=/dev/sbd");
    let disk = SharedDisk::attach(&lab, &["a", "b"], "/dev/sbd");
    lab.inside("a", "sbd -d /dev/sbd -1 4 -2 0 -4 2 create");
    start(&lab, "a");
    await_reason(&lab, "a", "msgwait (2 s) must be longer than the watchdog");
    let began = Instant::now();
    lab.inside("a", "sbd -d /dev/sbd message a test");
    assert!((Duration::from_secs(2)..MSGWAIT).contains(&began.elapsed()));
    lab.inside("a", "kill $(cat /run/sbd.pid /run/cluster.pid)");
    await_stop(&lab, "a");

    lab.inside("a", &format!("sbd -d /dev/sbd -1 4 -2 0 -4 {} create", MSGWAIT.as_secs()));
    ["a", "b"].into_iter().for_each(|server| start(&lab, server));
    configure(&lab, "primitive pill stonith:external/sbd");
    await_health(&lab);
    let began = Instant::now();
    lab.fault(&["link-down", "b"]);
    assert_takeover(&lab);
    assert!(began.elapsed() >= MSGWAIT, "{:?}", began.elapsed());

    // A message that was delivered, but not waited for, is no fencing.
    lab.fault(&["link-up", "b"]);
    disk.add_to(&lab, "b", "/dev/sbd");
    start(&lab, "b");
    lab.wait_until(TIMEOUT, "b", RUNS);
    lab.wait_until(TIMEOUT, "a", "crm -w configure property stonith-timeout=3s");
    await_reason(&lab, "a", "pill times out after 3 s");
    lab.fault(&["link-down", "b"]);
    let advised = advised_command(&lab, "a", "cluster-fencing-failed", "failed for b");
    lab.wait_until(TIMEOUT, "b", WAS_RESET);
    lab.inside("a", &format!("! {RUNS} && {advised}"));
    lab.wait_until(TIMEOUT, "a", RUNS);
}

#[test]
fn disk_a_node_that_has_left_cleanly_is_not_fenced_by_a_message() {
    if !can_run("disk_a_node_that_has_left_cleanly_is_not_fenced_by_a_message") {
        return;
    }
    let lab = prepare("sbd-left", 3, "SBD_DEVICE=/dev/sbd");
    let _disk = SharedDisk::attach(&lab, &["a", "b", "c"], "/dev/sbd");
    lab.inside("a", "sbd -d /dev/sbd -1 4 -2 0 -4 9 create");
    NODES.iter().for_each(|(server, _)| start(&lab, server));
    configure(&lab, "primitive pill stonith:external/sbd");
    lab.wait_until(TIMEOUT, "b", RUNS);
    lab.inside("a", "crm -w configure property maintenance-mode=true");
    // fence_sbd could not use a slot that still held this message.
    lab.inside("a", &format!("{SBD} message b exit"));
    lab.wait_until(TIMEOUT, "a", &format!("{SBD} list | grep -P '\\tb\\tclear'"));
    signal(&lab, "b", "TERM", "cluster");
    await_stop(&lab, "b");

    // Only the disk still knows how b has left.
    for server in ["a", "c"] {
        lab.inside(server, "kill $(cat /run/sbd.pid /run/cluster.pid)");
        await_stop(&lab, server);
    }
    ["a", "c"].into_iter().for_each(|server| start(&lab, server));
    lab.inside("a", "sbd -d /dev/sbd -1 4 -2 0 -4 9 create");
    for message in ["clear", "off"] {
        let refusal = lab.expect_status("a", &format!("{SBD} message b {message}"), 1);
        assert!(refusal.contains("while resources kept running there"), "{refusal}");
    }

    lab.wait_until(TIMEOUT, "a", "crm configure property maintenance-mode=false");
    let advised = advised_command(&lab, "a", "cluster-fencing-failed", "failed for b");
    lab.inside("a", &format!("! {RUNS} && {advised}"));
    lab.wait_until(TIMEOUT, "a", RUNS);
}

#[test]
fn disk_a_message_from_before_the_start_resets_a_node_that_runs_resources() {
    if !can_run("disk_a_message_from_before_the_start_resets_a_node_that_runs_resources") {
        return;
    }
    let lab = prepare("sbd-late-start", 2, "SBD_DEVICE=/dev/sbd");
    let _disks = ["/dev/sbd", "/dev/spare"].map(|path| SharedDisk::attach(&lab, &["a", "b"], path));
    lab.inside("a", &format!("{SBD} -d /dev/spare -1 4 -2 0 -4 9 create && sbd -d /dev/spare allocate b"));
    ["a", "b"].into_iter().for_each(|server| start(&lab, server));
    configure(&lab, "primitive pill stonith:external/sbd");
    lab.wait_until(TIMEOUT, "b", RUNS);
    lab.inside("a", "crm -w configure property maintenance-mode=true");
    lab.inside("b", "kill $(cat /run/sbd.pid /run/cluster.pid)");
    await_stop(&lab, "b");
    lab.inside("a", "sbd -d /dev/spare message b reset");
    lab.inside(
        "b",
        &format!("sed -i 's|=/dev/sbd|=/dev/spare|' /etc/default/sbd; (sleep 1; {WATCH}) > /dev/null 2>&1 &"),
    );
    lab.wait_until(TIMEOUT, "b", WAS_RESET);
}

#[test]
fn disk_a_device_that_names_another_disk_or_slot_fences_no_node() {
    if !can_run("disk_a_device_that_names_another_disk_or_slot_fences_no_node") {
        return;
    }
    let lab = prepare("sbd-misdirected", 2, "SBD_DEVICE=/dev/sbd");
    let _disks = ["/dev/sbd", "/dev/spare"].map(|path| SharedDisk::attach(&lab, &["a", "b"], path));
    lab.inside("a", &format!("{SBD} -1 4 -2 0 -4 9 create && {SBD} allocate other"));
    lab.inside("a", "sbd -d /dev/spare -1 1 -2 0 -4 3 create && sbd -d /dev/spare allocate b");
    ["a", "b"].into_iter().for_each(|server| start(&lab, server));
    let refusal_with = |parameters: &str| {
        configure(&lab, &format!("primitive pill stonith:external/sbd params pcmk_host_list=b {parameters}"));
        lab.wait_until(TIMEOUT, "b", RUNS);
        lab.expect_status("a", "stonith_admin --reboot b || exit 1", 1)
    };
    let refusal = refusal_with("sbd_device=/dev/spare");
    assert!(refusal.contains("no node reads its messages on /dev/spare"), "{refusal}");
    lab.wait_until(
        TIMEOUT,
        "a",
        "lockstep status | grep 'pill writes to /dev/spare, which sbd on a does not read'",
    );
    let refusal = refusal_with("port=other");
    assert!(refusal.contains("it writes to the slot `other`"), "{refusal}");
    lab.inside("a", "sed -i 's|=/dev/sbd|=/dev/spare|' /etc/default/sbd && grep spare /etc/default/sbd");
    let refusal = refusal_with("sbd_device=/dev/spare");
    assert!(refusal.contains("no node reads its messages on /dev/spare"), "{refusal}");
    lab.inside("a", &format!("! {SBD} -d /dev/spare list | grep reset"));

    // The edited file takes effect only with a restart.
    configure(&lab, "primitive pill stonith:external/sbd params pcmk_host_list=b");
    lab.inside("a", "stonith_admin --reboot b && ! sbd -d /dev/spare list | grep reset");
    lab.wait_until(TIMEOUT, "a", RUNS);

    let refusal = lab.expect_status("a", "lockstep cluster make-witness --force /dev/spare", 1);
    assert!(refusal.contains("It is an SBD device"), "{refusal}");
    let create = "sbd -d /dev/spare create";
    let erase = "dd if=/dev/zero of=/dev/spare bs=4096 count=1 conv=fsync";
    lab.inside("a", &format!("{erase} && lockstep cluster make-witness /dev/spare"));
    assert!(lab.expect_status("a", create, 1).contains("It is a quorum disk"));
    lab.inside("a", &format!("{erase} && mkfs.ext2 -q /dev/spare"));
    let refusal = lab.expect_status("a", "lockstep cluster make-witness --force /dev/spare", 1);
    assert!(refusal.contains("an existing filesystem (ext2)"), "{refusal}");
}

#[test]
fn disk_fence_sbd_does_not_succeed_before_msgwait() {
    if !can_run("disk_fence_sbd_does_not_succeed_before_msgwait") {
        return;
    }
    let lab = prepare("sbd-early", 2, "SBD_DEVICE=/dev/sbd");
    let _disk = SharedDisk::attach(&lab, &["a", "b"], "/dev/sbd");
    lab.inside("a", &format!("{SBD} -1 4 -2 0 -4 9 create"));
    for server in ["a", "b"] {
        // The real agent succeeds at once if the slot holds the message of an earlier attempt.
        let agent = "/usr/sbin/fence_sbd";
        lab.inside(server, &format!("printf '#!/bin/sh\\ncat > /dev/null\\n' > {agent}; chmod +x {agent}"));
        start(&lab, server);
    }
    configure(&lab, "primitive pill stonith:fence_sbd params pcmk_host_list=b devices=/dev/sbd");
    lab.wait_until(TIMEOUT, "b", RUNS);
    let refusal = lab.expect_status("a", "stonith_admin --fence b --timeout 3 || exit 1", 1);
    assert!(refusal.contains("only after the msgwait of 9 s"), "{refusal}");
    let began = Instant::now();
    lab.inside("a", "stonith_admin --reboot b");
    assert!(began.elapsed() >= Duration::from_secs(9), "{:?}", began.elapsed());
    assert_takeover(&lab);
}

#[test]
fn a_message_that_is_replaced_is_no_fencing() {
    if !can_run("a_message_that_is_replaced_is_no_fencing") {
        return;
    }
    let lab = prepare("sbd-replaced", 2, "SBD_DEVICE=/dev/sbd");
    let _disk = SharedDisk::attach(&lab, &["a", "b"], "/dev/sbd");
    lab.inside("a", &format!("{SBD} -1 2 -2 0 -4 5 create && {SBD} allocate b"));
    let meanwhile = |command: &str| {
        format!(
            "{SBD} message b reset & until {SBD} list | grep -q reset; do sleep 0.1; done; {command}; wait $!"
        )
    };
    let output = lab.expect_status("a", &meanwhile(&format!("{SBD} message b clear")), 1);
    assert!(output.contains("a has replaced the message"), "{output}");
    let output =
        lab.inside("a", &meanwhile(&format!("{SBD} ping b 2>&1 || true; {SBD} message b test 2>&1 || true")));
    assert_eq!(output.matches("a test would erase").count(), 2, "{output}");
    lab.inside("a", &format!("{SBD} list | grep reset"));
}

#[test]
fn create_overwrites_no_file_system() {
    if !can_run("create_overwrites_no_file_system") {
        return;
    }
    let lab = TestLab::with_servers("sbd-create", &["a"]);
    lab.add_disk("a", "disk", "/dev/xvdb");
    let create = "sbd -d /dev/xvdb create";
    lab.inside("a", "mkfs.ext4 -q /dev/xvdb && mount /dev/xvdb /mnt && echo kept > /mnt/file");
    assert!(lab.expect_status("a", create, 1).contains("it is mounted"));
    lab.inside("a", "umount /mnt");
    assert!(lab.expect_status("a", create, 1).contains("existing filesystem (ext4)"));
    assert_eq!(lab.inside("a", "mount /dev/xvdb /mnt && cat /mnt/file && umount /mnt"), "kept\n");
    lab.inside("a", "wipefs --all /dev/xvdb");
    assert!(
        lab.expect_status("a", "sbd -d /dev/xvdb -d /dev/mistyped create", 1).contains("Nothing was changed")
    );
    lab.expect_status("a", "sbd -d /dev/xvdb dump", 1);
    lab.inside("a", &format!("{create} && {create}"));
}

#[test]
fn disk_the_timeouts_change_while_the_nodes_run() {
    if !can_run("disk_the_timeouts_change_while_the_nodes_run") {
        return;
    }
    // Quorum would hide a node that has lost its disk.
    let lab = prepare("sbd-timeouts", 2, "SBD_DEVICE=/dev/sbd\\nSBD_PACEMAKER=no");
    let _disk = SharedDisk::attach(&lab, &["a", "b"], "/dev/sbd");
    lab.inside("a", &format!("{SBD} -1 4 -4 9 create && {SBD} allocate off"));
    ["a", "b"].into_iter().for_each(|server| start(&lab, server));
    configure(&lab, "primitive pill stonith:external/sbd\nproperty stonith-timeout=150s");
    let before = lab.inside("a", &format!("{SBD} dump; {SBD} list"));
    assert!(lab.expect_status("a", &format!("{SBD} -1 20 create"), 1).contains("add `-4 40`"));
    assert_eq!(lab.inside("a", &format!("{SBD} dump; {SBD} list")), before);

    // A message that `create` has erased is no fencing.
    let slots = lab.inside("a", &format!("{SBD} list"));
    let erased = format!(
        "{SBD} message off reset & until {SBD} list | grep -q reset; do sleep 0.1; done; {SBD} -1 60 -4 120 create; wait $!"
    );
    let output = lab.expect_status("a", &erased, 1);
    assert!(output.contains("may have erased the message"), "{output}");
    assert_eq!(output.matches("has not taken up").count(), 1, "{output}");
    assert_eq!(lab.inside("a", &format!("{SBD} list")), slots);
    // A node that is off is known to share the disk by the first half of its UUID.
    let disk_id = |dump: &str| {
        dump.lines().find_map(|line| Some(line.strip_prefix("UUID")?.trim_start()[2..20].to_owned()))
    };
    assert_eq!(disk_id(&lab.inside("a", &format!("{SBD} dump"))).unwrap(), disk_id(&before).unwrap());
    await_health(&lab);

    let output = lab.inside("a", &format!("{SBD} -1 4 -4 9 create 2>&1"));
    assert!(output.contains("off cannot be fenced without a slot"), "{output}");
    assert_eq!(lab.inside("a", &format!("{SBD} list | cut -f 2 | sort")), "a\nb\n");
    // The long pause ends with the timeouts that have asked for it.
    lab.inside(
        "a",
        &format!("{SBD} -1 30 -3 20 -4 60 create && sleep 3 && {SBD} -1 4 -4 9 create && {SBD} ping b"),
    );
    await_health(&lab);
    // With the longer timeout, b would outlast this wait.
    lab.inside("b", "rm /dev/sbd");
    lab.inside("a", &format!("{SBD} -1 4 -4 9 create"));
    lab.wait_until(Duration::from_secs(30), "b", WAS_RESET);
    lab.inside("a", "test -e /run/watchdog");
}

#[test]
fn disk_one_of_three_may_hang_and_the_unit_follows_corosync() {
    if !can_run("disk_one_of_three_may_hang_and_the_unit_follows_corosync") {
        return;
    }
    let lab = TestLab::with_network("sbd-hang");
    lab.boot_with("This system", "systemd", "a", &["net"]);
    cluster::configure(&lab, &NODES[..1], None, cluster::TOKEN_MS);
    for name in ["xvdb", "xvdc", "xvdd"] {
        lab.add_disk("a", name, &format!("/dev/{name}"));
    }
    let sbd = "sbd -d /dev/xvdb -d /dev/xvdc -d /dev/xvdd";
    lab.inside(
        "a",
        &format!(
            "{sbd} -1 4 -2 0 -4 9 create; touch /run/watchdog
             printf 'SBD_DEVICE=/dev/xvdb;/dev/xvdc;/dev/xvdd\\nSBD_WATCHDOG_DEV=/run/watchdog\\n' > /etc/default/sbd
             printf 'SBD_PACEMAKER=no\\nSBD_DELAY_START=3\\n' >> /etc/default/sbd; systemctl enable sbd
             began=$(date +%s); systemctl start corosync; test $(($(date +%s) - began)) -ge 3; {sbd} ping LOCAL
             systemctl stop corosync"
        ),
    );
    lab.wait_until(TIMEOUT, "a", "test \"$(tail -c 1 /run/watchdog)\" = V && ! systemctl is-active sbd");
    lab.inside("a", "systemctl start corosync");
    // fence_sbd without parameters needs the variable and the PID file.
    let agent =
        r#"#!/bin/sh\nkill -0 $(cat /run/sbd.pid) && test "$SBD_DEVICE" = "/dev/xvdb;/dev/xvdc;/dev/xvdd"\n"#;
    lab.inside("a", &format!("printf '{agent}' > /usr/sbin/fence_test; chmod +x /usr/sbin/fence_test"));
    lab.wait_until(
        TIMEOUT,
        "a",
        "crm configure primitive pill stonith:fence_test && stonith_admin --query pill",
    );
    lab.fault(&["volume", "xvdb", "hang"]);
    await_reason(&lab, "a", "/dev/xvdb: it does not answer");
    assert!(lab.expect_status("a", &format!("{sbd} list"), 1).contains("/dev/xvdb: no answer for 3 s"));
    lab.inside("a", &format!("{sbd} message a test && test -e /run/watchdog"));
    lab.fault(&["volume", "xvdc", "error"]);
    let refusal = lab.expect_status("a", &format!("{sbd} -I 1 message a test"), 1);
    assert!(refusal.contains("not delivered on more than half"), "{refusal}");
    // The server's processes are killed now, but it boots only once the hung read has ended.
    std::thread::sleep(Duration::from_secs(9));
    ["xvdb", "xvdc"].into_iter().for_each(|volume| lab.fault(&["volume", volume, "heal"]));
    lab.wait_until(TIMEOUT, "a", WAS_RESET);
}

#[test]
fn a_lab_server_opens_no_device_as_its_watchdog() {
    if !can_run("a_lab_server_opens_no_device_as_its_watchdog") {
        return;
    }
    let lab = TestLab::new("sbd-guard");
    lab.boot("a", &[]);
    assert!(lab.expect_status("a", "sbd -w /dev/zero watch", 1).contains("would reset its host"));
}

#[test]
fn disk_a_message_that_no_sbd_reads_is_no_fencing() {
    if !can_run("disk_a_message_that_no_sbd_reads_is_no_fencing") {
        return;
    }
    let lab = prepare("sbd-unread", 3, "SBD_DEVICE=/dev/sbd");
    let _disk = SharedDisk::attach(&lab, &["a", "b", "c"], "/dev/sbd");
    // The slot is that of a replaced node.
    lab.inside("a", "sbd -d /dev/sbd -1 4 -2 0 -4 9 create && sbd -d /dev/sbd allocate b");
    ["a", "c"].into_iter().for_each(|server| start(&lab, server));
    start_daemon(&lab, "b");
    configure(&lab, "primitive pill stonith:external/sbd");
    lab.wait_until(TIMEOUT, "b", RUNS);
    let refusal = lab.expect_status("a", "stonith_admin --reboot b || exit 1", 1);
    assert!(refusal.contains("pill cannot fence b"), "{refusal}");
    for server in ["a", "b"] {
        let advice = await_condition(&lab, server, "cluster-sbd-unwatched", "pill cannot fence b");
        advice.command("systemctl enable sbd");
    }

    // The member that directs the fencing has restarted since the loss, and learns of the slot from the other.
    lab.inside("a", "kill $(cat /run/sbd.pid /run/cluster.pid)");
    await_stop(&lab, "a");
    await_reason(&lab, "c", "a (nodeid 1) has left");
    signal(&lab, "b", "STOP", "cluster");
    await_reason(&lab, "c", "b (nodeid 2) stopped answering");
    start(&lab, "a");
    let advised = advised_command(&lab, "a", "cluster-fencing-failed", "failed for b");
    lab.inside("a", &format!("{OUTLAST}; sleep 3; ! {RUNS} && {advised}"));
    lab.wait_until(TIMEOUT, "a", RUNS);
}

#[test]
fn disk_a_message_on_another_disk_is_no_fencing() {
    if !can_run("disk_a_message_on_another_disk_is_no_fencing") {
        return;
    }
    let lab = prepare("sbd-apart", 3, "SBD_DEVICE=/dev/sbd");
    let _disks = [&["a", "c"][..], &["b"]].map(|servers| SharedDisk::attach(&lab, servers, "/dev/sbd"));
    for server in ["a", "b"] {
        lab.inside(server, "sbd -d /dev/sbd -1 4 -2 0 -4 9 create && sbd -d /dev/sbd allocate b");
    }
    NODES.iter().for_each(|(server, _)| start(&lab, server));
    configure(&lab, "primitive pill stonith:external/sbd");
    await_condition(&lab, "a", "cluster-sbd-unwatched", "names other disks there than on a");
    let refusal = lab.expect_status("a", "stonith_admin --reboot b || exit 1", 1);
    assert!(refusal.contains("pill cannot fence b"), "{refusal}");
}

#[test]
fn diskless_a_reload_that_would_leave_a_pair_is_refused() {
    if !can_run("diskless_a_reload_that_would_leave_a_pair_is_refused") {
        return;
    }
    let lab = prepare("sbd-shrink", 3, "SBD_WATCHDOG_TIMEOUT=4");
    NODES.iter().for_each(|(server, _)| start(&lab, server));
    configure(&lab, "property stonith-watchdog-timeout=-1");
    await_health(&lab);
    signal(&lab, "c", "TERM", "cluster");
    await_reason(&lab, "a", "c (nodeid 3) has left");
    let remove = r"sed -zi 's/node {[^}]*name: c[^}]*}//' /etc/corosync/corosync.conf";
    ["a", "b"].into_iter().for_each(|server| drop(lab.inside(server, remove)));
    let refusal = lab.expect_status("a", "corosync-cfgtool -R", 1);
    assert!(refusal.contains("nothing was changed") && refusal.contains("needs a third vote"), "{refusal}");
}
