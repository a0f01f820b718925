//! Server and network faults: what each affects, what it does not, and that healing removes it.

use std::time::Duration;

use fixtures::{TestLab, can_run};

const TIMEOUT: Duration = Duration::from_secs(20);

/// Returns the faults that are currently injected into the test lab, each as the arguments of the `lockstep
/// lab fault` command that describes it.
#[track_caller]
fn active_faults(lab: &TestLab) -> Vec<String> {
    let list: serde_json::Value = serde_json::from_str(&lab.lab(&["fault", "list", "--json"])).expect("JSON");
    let faults = list.as_array().expect("a list").iter();
    let words = |fault: &serde_json::Value| {
        let words = fault["words"].as_array().expect("words").iter();
        words.map(|word| word.as_str().expect("text")).collect::<Vec<_>>().join(" ")
    };
    faults.map(words).collect()
}

/// Whether packets from the test container `a` arrive at the container `b`. It reads `b`'s receive counter,
/// so the result does not depend on the return path.
fn a_reaches_b(lab: &TestLab) -> bool {
    const BYTES: u64 = 20 << 10;
    let came = || {
        let count = lab.inside("b", "cat /sys/class/net/eth0/statistics/rx_bytes");
        count.trim().parse::<u64>().expect("a number")
    };
    let before = came();
    // A static neighbour entry makes ARP replies unnecessary.
    lab.inside(
        "a",
        "ip neigh replace 10.1.0.3 lladdr $(cat /root/b) dev eth0; for i in $(seq 20); do \
         head -c 1024 /dev/zero | bash -c 'cat > /dev/udp/10.1.0.3/7'; done",
    );
    came() - before >= BYTES
}

#[test]
fn one_way_and_two_way_partitions() {
    if !can_run("one_way_and_two_way_partitions") {
        return;
    }
    let lab = TestLab::pair("silence");
    let address = lab.inside("b", "cat /sys/class/net/eth0/address");
    lab.inside("a", &format!("echo {} > /root/b", address.trim()));
    assert!(lab.eventually_reaches("a", "10.1.0.3") && a_reaches_b(&lab));

    lab.fault(&["partition", "b", "a", "--one-way"]);
    assert!(!lab.reaches("a", "10.1.0.3"), "a does not hear b");
    assert!(a_reaches_b(&lab), "b still hears a");
    assert_eq!(active_faults(&lab), ["partition b a --one-way"]);
    lab.fault(&["partition", "a", "b", "--one-way"]);
    assert!(!a_reaches_b(&lab));
    assert_eq!(active_faults(&lab).len(), 1, "two ways are one partition");
    lab.fault(&["heal", "a", "b"]);
    assert!(lab.eventually_reaches("a", "10.1.0.3"));

    lab.fault(&["cut", "net"]);
    assert!(!lab.reaches("a", "10.1.0.3") && !a_reaches_b(&lab));
    assert_eq!(lab.inside("a", "cat /sys/class/net/eth0/carrier"), "1\n", "a cut must not drop the carrier");
    assert_eq!(active_faults(&lab), ["cut net"]);
    lab.nova(&["reboot", "--hard", "a"]);
    assert!(!lab.reaches("a", "10.1.0.3"), "a cut lasts over reboots");
    lab.fault(&["mend", "net"]);
    assert!(lab.eventually_reaches("a", "10.1.0.3"));

    lab.fault(&["link-down", "b:net"]);
    assert_eq!(lab.inside("b", "cat /sys/class/net/eth0/carrier"), "0\n");
    assert_eq!(active_faults(&lab), ["link-down b:net"]);
    assert_eq!(lab.lab(&["fault", "heal", "--all", "--json"]).trim(), "[]");
    assert!(lab.eventually_reaches("a", "10.1.0.3"));
}

#[test]
fn a_paused_server_stands_still() {
    if !can_run("a_paused_server_stands_still") {
        return;
    }
    let lab = TestLab::pair("pause");
    lab.inside("a", "(setsid sh -c 'while :; do date +%N > /tmp/now; sleep 0.01; done' >/dev/null 2>&1 &)");
    lab.wait_until(TIMEOUT, "a", "test -s /tmp/now");
    let server: serde_json::Value = serde_json::from_str(&lab.nova(&["show", "--json", "a"])).expect("JSON");
    let now = format!("/proc/{}/root/tmp/now", server["pid"]);
    let read = || std::fs::read_to_string(&now).expect("the server's file");
    lab.fault(&["pause", "a"]);
    let before = read();
    std::thread::sleep(Duration::from_millis(300));
    assert_eq!(read(), before, "a process of a paused server went on");
    assert_eq!(active_faults(&lab), ["pause a"]);
    lab.lab_refuses(&["fault", "pause", "a"], "server a is paused already");
    lab.fault(&["resume", "a"]);
    lab.wait_until(TIMEOUT, "a", &format!("test \"$(cat /tmp/now)\" != {:?}", before.trim()));
    lab.lab_refuses(&["fault", "resume", "a"], "server a is not paused");

    // A paused server can lose power, and is not paused after the next boot.
    lab.fault(&["pause", "a"]);
    lab.fault(&["power-cut", "a"]);
    assert_eq!(active_faults(&lab), ["power-cut a"]);
    lab.lab_refuses(&["fault", "pause", "a"], "server a is off");
    lab.fault(&["pause", "b"]);
    assert_eq!(lab.lab(&["fault", "heal", "--all"]), "booted server a\n");
    assert_eq!(active_faults(&lab), Vec::<String>::new());
    assert!(lab.eventually_reaches("a", "10.1.0.3") && lab.eventually_reaches("b", "10.1.0.2"));
}

#[test]
fn a_killed_server_loses_nothing_that_it_wrote() {
    if !can_run("a_killed_server_loses_nothing_that_it_wrote") {
        return;
    }
    let lab = TestLab::new("kill");
    lab.boot("a", &[]);
    lab.add_disk("a", "v", "/dev/xvdb");
    lab.inside("a", "mkfs.ext4 -q /dev/xvdb && mount /dev/xvdb /mnt");
    for (fault, expected) in [("kill", "x\n"), ("power-cut", "")] {
        lab.inside("a", "rm -f /mnt/x && sync && echo x > /mnt/x");
        lab.fault(&[fault, "a"]);
        assert_eq!(active_faults(&lab), [format!("{fault} a")]);
        lab.lab_refuses(&["fault", fault, "a"], "server a is off");
        lab.fault(&["power-on", "a"]);
        assert_eq!(active_faults(&lab), Vec::<String>::new());
        assert_eq!(
            lab.inside("a", "mount /dev/xvdb /mnt && cat /mnt/x 2>/dev/null || true"),
            expected,
            "{fault}"
        );
    }
    let log = std::fs::read_to_string(format!("/var/lib/lockstep/lab/{}/events.jsonl", lab.name()));
    let events: Vec<serde_json::Value> =
        log.expect("a log").lines().map(|line| serde_json::from_str(line).expect("JSON")).collect();
    let summary: Vec<String> = events.iter().map(|e| format!("{} {}", e["event"], e["words"])).collect();
    let boot = r#""boot" ["a"]"#;
    assert_eq!(summary, [boot, r#""fault" ["kill","a"]"#, boot, r#""fault" ["power-cut","a"]"#, boot]);
    assert!(events.is_sorted_by_key(|event| event["at_unix_ns"].as_u64()));
}

#[test]
fn mistakes_change_nothing() {
    if !can_run("mistakes_change_nothing") {
        return;
    }
    let lab = TestLab::pair("wrong");
    lab.nova(&["network-create", "other", "10.2.0.0/24"]);
    for (words, message) in [
        (&["power-cut", "c"][..], "no server has the id or name \"c\"; servers: "),
        (&["partition", "a", "a"], "both arguments name a; give two different servers"),
        (&["partition", "a", "net"], "net is the name of a network, not of a server"),
        (&["cut", "a"], "a is the name of a server, not of a network"),
        (&["link-down", "a:other"], "server a has no interface on network other"),
        (&["link-down", "a:nowhere"], "no network has the id or name \"nowhere\""),
        (&["heal", "a", "c"], "no server has the id or name \"c\""),
        (&["power-on", "a"], "server a is already running"),
        (&["loss", "c", "5"], "no server has the id or name \"c\""),
        (&["delay", "a", "5", "--jitter", "6"], "use at most the delay itself"),
    ] {
        lab.lab_refuses(&[&["fault"], words].concat(), message);
        assert_eq!(active_faults(&lab), Vec::<String>::new(), "{words:?}");
    }
    for words in [&["loss", "a", "101"][..], &["delay", "a", "soon"], &["rate", "a"], &["burn", "a"]] {
        let status =
            lab.command("lab", &[&["fault"], words].concat()).output().expect("the command starts").status;
        assert_eq!(status.code(), Some(2), "{words:?}");
        assert_eq!(active_faults(&lab), Vec::<String>::new(), "{words:?}");
    }
    assert!(lab.eventually_reaches("a", "10.1.0.3"));
}

/// Returns the shortest of three ping times from the test container `a` to the container `b`, in
/// milliseconds.
#[track_caller]
fn round_trip_ms(lab: &TestLab) -> f64 {
    let output = lab.inside("a", "ping -c 3 -i 0.2 -q 10.1.0.3");
    let times = output.lines().find_map(|line| line.strip_prefix("rtt min/avg/max/mdev = "));
    let shortest = times.and_then(|times| times.split('/').next()).expect("ping's last line");
    shortest.parse().expect("a number")
}

/// Sends `mib` MiB over TCP from the test container `a` to the container `b`. Returns the seconds taken and
/// whether the data arrived intact.
fn sends(lab: &TestLab, mib: u32) -> (f64, bool) {
    let receiver = "import socket, hashlib; s = socket.socket(); s.setsockopt(1, 2, 1); s.bind((str(), 9000)); \
                    s.listen(); open(\"/root/ready\", \"w\"); c = s.accept()[0]; h = hashlib.sha256(); \
                    [h.update(d) for d in iter(lambda: c.recv(65536), b\"\")]; c.send(h.hexdigest().encode())";
    let sender = format!(
        "import socket, hashlib, os, time; d = os.urandom({mib} << 20); t = time.time(); \
         s = socket.create_connection((\"10.1.0.3\", 9000)); s.sendall(d); s.shutdown(1); \
         print(s.recv(64).decode() == hashlib.sha256(d).hexdigest(), time.time() - t)"
    );
    lab.inside("b", &format!("rm -f ready; (setsid python3 -c '{receiver}' >/root/said 2>&1 &)"));
    lab.wait_until(TIMEOUT, "b", "test -e ready");
    let output = lab.inside("a", &format!("timeout 100 python3 -c '{sender}'"));
    let (intact, took_s) = output.trim().split_once(' ').expect("two words");
    (took_s.parse().expect("a number"), intact == "True")
}

#[test]
fn an_impaired_link_has_the_configured_loss_delay_and_rate() {
    if !can_run("an_impaired_link_has_the_configured_loss_delay_and_rate") {
        return;
    }
    let lab = TestLab::pair("wire");
    let address = lab.inside("b", "cat /sys/class/net/eth0/address");
    lab.inside("a", &format!("echo {} > /root/b", address.trim()));

    lab.fault(&["delay", "a:net", "25", "--jitter", "5"]);
    assert!((40.0..1000.0).contains(&round_trip_ms(&lab)), "25 ms each way, 5 more or less");
    assert_eq!(active_faults(&lab), ["delay a:net 25 --jitter 5"]);
    lab.nova(&["reboot", "--hard", "a"]);
    assert!(round_trip_ms(&lab) >= 40.0, "a bad cable stays bad over reboots");
    lab.fault(&["delay", "a", "0"]);
    assert_eq!(active_faults(&lab), Vec::<String>::new());
    assert!(round_trip_ms(&lab) < 40.0);

    lab.inside("a", &format!("echo {} > /root/b", address.trim()));
    lab.fault(&["loss", "a", "100", "--in"]);
    assert_eq!(active_faults(&lab), ["loss a:net 100 --in"]);
    assert!(!lab.reaches("a", "10.1.0.3"), "a hears nothing");
    assert!(a_reaches_b(&lab), "a reaches b");
    lab.fault(&["loss", "a", "0"]);
    lab.fault(&["loss", "b", "100", "--in"]);
    assert!(!a_reaches_b(&lab));
    lab.fault(&["heal", "--all"]);
    assert!(lab.eventually_reaches("a", "10.1.0.3") && a_reaches_b(&lab));

    lab.fault(&["loss", "a", "2"]);
    lab.fault(&["delay", "a", "5"]);
    let (_, intact) = sends(&lab, 4);
    assert!(intact, "TCP over a lossy cable");
    lab.fault(&["heal", "--all"]);
    lab.fault(&["rate", "b:net", "8", "--in"]);
    let (took_s, intact) = sends(&lab, 1);
    // Buffering cannot shorten the time, because the receiver replies only after the last byte.
    assert!(intact && took_s > 0.9, "1 MiB at 8 Mbit/s in {took_s} s");
}

#[test]
fn a_dead_relay_is_restarted_and_an_unused_one_exits() {
    if !can_run("a_dead_relay_is_restarted_and_an_unused_one_exits") {
        return;
    }
    let lab = TestLab::pair("relay");
    let file = format!("/run/lockstep/lab/{}/wires.json", lab.name());
    let relay = || {
        let process: serde_json::Value = serde_json::from_slice(&std::fs::read(&file).ok()?).expect("JSON");
        rustix::process::Pid::from_raw(process["pid"].as_i64()? as i32)
    };
    assert_eq!(relay(), None);
    lab.fault(&["delay", "a", "10"]);
    let first = relay().expect("the relay is running");
    rustix::process::kill_process(first, rustix::process::Signal::KILL).expect("kill it");
    assert!(!lab.reaches("a", "10.1.0.3"));
    assert_eq!(active_faults(&lab), ["delay a:net 10"]);
    assert_ne!(relay().expect("the relay has restarted"), first);
    assert!(round_trip_ms(&lab) >= 20.0);
    lab.fault(&["heal", "--all"]);
    assert_eq!(relay(), None);
    assert!(lab.eventually_reaches("a", "10.1.0.3"));
}

/// Runs `command`, which must print a Unix time, in the test container `server`. Returns how many seconds
/// that time is ahead of the host's clock.
#[track_caller]
fn ahead_s(lab: &TestLab, server: &str, command: &str) -> i64 {
    let output = lab.inside(server, command);
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).expect("after 1970");
    output.trim().parse::<i64>().expect("seconds since 1970") - now.as_secs() as i64
}

/// Returns the accepted range around an expected clock offset, with slack for a loaded machine.
fn about(seconds: i64) -> std::ops::RangeInclusive<i64> {
    seconds - 60..=seconds + 1
}

#[test]
fn a_clock_jumps_in_one_server_only() {
    const NAME: &str = "a_clock_jumps_in_one_server_only";
    if !can_run(NAME) {
        return;
    }
    let lab = TestLab::pair("clock");
    let result = lab.command("lab", &["fault", "clock", "a", "+1h"]).output().expect("the command starts");
    let output = String::from_utf8_lossy(&result.stderr).into_owned();
    if output.contains("install the package libfaketime") {
        assert_eq!(active_faults(&lab), Vec::<String>::new());
        eprintln!("skip {NAME}: {output}");
        return;
    }
    assert!(result.status.success(), "{output}");
    assert_eq!(active_faults(&lab), ["clock a +1h"]);
    assert!(about(3600).contains(&ahead_s(&lab, "a", "date +%s")));
    assert!(about(0).contains(&ahead_s(&lab, "b", "date +%s")), "another server's clock");
    // A running program sees the next jump, but its monotonic clock does not.
    lab.inside(
        "a",
        "(setsid python3 -c '
import time
while True:
    with open(\"/tmp/new\", \"w\") as f: f.write(\"%d %d\" % (time.time(), time.monotonic()))
    __import__(\"os\").rename(\"/tmp/new\", \"/tmp/now\")
    time.sleep(0.02)' >/dev/null 2>&1 &)",
    );
    lab.wait_until(TIMEOUT, "a", "test -s /tmp/now");
    let up_s = |lab: &TestLab| -> f64 {
        let output = lab.inside("a", "cat /proc/uptime; cut -d' ' -f2 /tmp/now");
        let mut numbers = output.split_ascii_whitespace();
        let uptime: f64 = numbers.next().expect("a number").parse().expect("a number");
        numbers.last().expect("a number").parse::<f64>().expect("a number") - uptime
    };
    let before = up_s(&lab);
    lab.fault(&["clock", "a", "-2h"]);
    assert_eq!(active_faults(&lab), ["clock a -1h"]);
    lab.wait_until(TIMEOUT, "a", "test $(cut -d' ' -f1 /tmp/now) -le $(date +%s)");
    assert!(about(-3600).contains(&ahead_s(&lab, "a", "cut -d' ' -f1 /tmp/now")));
    assert!((up_s(&lab) - before).abs() < 60.0, "the monotonic clock jumped");
    lab.nova(&["reboot", "--hard", "a"]);
    assert!(about(-3600).contains(&ahead_s(&lab, "a", "date +%s")), "a wrong clock stays wrong over reboots");
    lab.fault(&["clock", "a", "true"]);
    assert_eq!(active_faults(&lab), Vec::<String>::new());
    assert!(about(0).contains(&ahead_s(&lab, "a", "date +%s")));
    assert_eq!(lab.inside("a", "env | grep -c -e FAKETIME -e LD_PRELOAD || true").trim(), "0");
}

#[test]
fn systemd_lives_with_a_wrong_clock() {
    const NAME: &str = "systemd_lives_with_a_wrong_clock";
    if !can_run(NAME) {
        return;
    }
    let lab = TestLab::new("units");
    let image = ["--image", "This system", "--flavor", "2", "--no-public", "--no-service-net"];
    let booted = lab.command("nova", &[&["boot"][..], &image, &["--init", "systemd", "a"]].concat()).output();
    let booted = booted.expect("the command starts");
    let jumped = lab.command("lab", &["fault", "clock", "a", "+5h"]).output().expect("the command starts");
    if !booted.status.success() || !jumped.status.success() {
        let output = [booted.stderr, jumped.stderr].concat();
        eprintln!("skip {NAME}: {}", String::from_utf8_lossy(&output));
        return;
    }
    // systemd reads its configuration a moment later.
    lab.wait_until(TIMEOUT, "a", "systemctl show -p Environment | grep -q FAKETIME");
    assert!(about(5 * 3600).contains(&ahead_s(&lab, "a", "systemd-run -q --wait --pipe date +%s")));
    lab.nova(&["reboot", "a"]);
    lab.inside("a", "systemctl is-system-running --wait || systemctl --failed");
    assert!(about(5 * 3600).contains(&ahead_s(&lab, "a", "systemd-run -q --wait --pipe date +%s")));
    assert_eq!(lab.inside("a", "systemctl --failed --no-legend"), "");
    lab.fault(&["heal", "--all"]);
    lab.wait_until(TIMEOUT, "a", "! systemctl show -p Environment | grep -q FAKETIME");
    assert!(about(0).contains(&ahead_s(&lab, "a", "systemd-run -q --wait --pipe date +%s")));
}
