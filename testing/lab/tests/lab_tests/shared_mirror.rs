//! The tutorial's GFS2 on dual-primary DRBD, under load from both servers: a power cut with fencing, reboots,
//! a partition, and a power cut of both.

use std::time::{Duration, Instant};

use fixtures::tutorial::block;
use fixtures::{CloudApi, TestLab, can_run};

const TIMEOUT: Duration = Duration::from_secs(90);

const SERVERS: [&str; 2] = ["drbd0", "drbd1"];

/// The longest acceptable stall: the tutorial's `token` and `consensus`, a fence agent, and slack for a
/// loaded machine.
const STALL_MAX: Duration = Duration::from_secs(9);

/// Writes numbered files, and logs each in /root/acked once it is on both disks. Resumes from that log after
/// a reboot.
const WRITER: &str = "cd /clustered && mkdir -p $(hostname) && i=$(cat /root/acked 2>/dev/null | wc -l); \
    while true; do f=$(hostname)/$((++i)); \
    echo $i > $f && sync $f $(hostname) && echo $i $(date +%s%N) >> /root/acked; done";

/// A shell loop that keeps fetching the web page from the server `drbd0` and logs each result with its time
/// in /root/served; 0 marks an error.
const VISITOR: &str = "while sleep 0.05; do \
    echo $(curl -sf -m 20 http://drbd0 | grep -c 'one tree') $(date +%s%N) >> /root/served; done";

const IS_HEALTHY: &str = "lockstep proc drbd | grep -q 'cs:Connected ro:Primary/Primary ds:UpToDate/UpToDate' && \
    mountpoint -q /clustered && curl -sf http://$(hostname) | grep -q 'one tree'";

struct Site {
    /// Declared before `lab` so that it is dropped first: dropping the lab checks for leftover processes.
    _cloud: CloudApi,
    lab: TestLab,
}

impl Site {
    /// Sets up the tutorial's GFS2 on dual-primary DRBD in a new lab, with a smaller partition, a fence
    /// device and web servers.
    fn up(test: &str) -> Self {
        let lab = TestLab::new(test);
        lab.nova(&["network-create", "drbd0", "172.16.16.0/24"]);
        for (server, disk) in SERVERS.into_iter().zip(["/dev/xvdb", "/dev/xvdf"]) {
            lab.nova(&["volume-create", "--display-name", server, "1"]);
            lab.boot_with("Ubuntu 12.04 LTS (Precise Pangolin)", "systemd", server, &["drbd0"]);
            lab.nova(&["volume-attach", server, server, disk]);
        }
        let site = Self { _cloud: lab.cloud(), lab };
        site.both("rm -rf /etc/drbd.d/*.res /var/lib/pacemaker /clustered");
        site.both(
            "printf 'n\\np\\n\\n\\n+300M\\nw\\n' | fdisk /dev/xvd[bf] && sleep 0.5 && ls /dev/xvd[bf]1",
        );
        for name in ["hosts", "r0-dual", "cluster.conf", "corosync.conf"] {
            site.both(&block(name));
        }
        site.both("sed -i 's/syncer {/& rate 1G;/' /etc/drbd.d/global_common.conf && drbdadm create-md r0");
        site.both("drbdadm up r0 && drbdadm wait-connect r0");
        site.lab.inside("drbd0", "drbdadm -- --overwrite-data-of-peer primary all");
        site.lab.wait_until(TIMEOUT, "drbd0", "drbdadm dstate r0 | grep -qx UpToDate/UpToDate");
        site.both("drbdadm primary r0");
        site.both("service cman start");
        site.both("for name in drbd cman nginx; do update-rc.d $name enable; done");
        site.lab.inside("drbd0", &block("crm"));
        site.lab.inside("drbd0", &block("crm-fencing"));
        site.both(&block("r0-fencing"));
        site.lab.wait_until(TIMEOUT, "drbd0", "test $(crm status | grep -c 'Started: . drbd0 drbd1 .') = 2");
        site.lab.inside("drbd0", "mkfs.gfs2 -O -J 16 -t pacemaker:pcmk -p lock_dlm -j 2 /dev/drbd0");
        site.both(&block("fstab-clustered"));
        site.both("mkdir /clustered && mount /clustered");
        site.lab.inside("drbd0", "echo one tree > /clustered/index.html");
        site.both("sed -i 's#root /var/www/html;#root /clustered;#' /etc/nginx/sites-available/default && service nginx start");
        site.wait_until_healthy();
        site
    }

    /// Runs a shell command on both DRBD test servers concurrently, because some commands wait for the peer.
    fn both(&self, line: &str) {
        std::thread::scope(|scope| {
            for server in SERVERS {
                scope.spawn(move || self.lab.inside(server, line));
            }
        });
    }

    fn start_background(&self, server: &str, script: &str) {
        self.lab.inside(
            server,
            &format!("setsid bash -c '{}' >/dev/null 2>&1 </dev/null &", script.replace('\'', "'\\''")),
        );
    }

    fn wait_until_healthy(&self) {
        SERVERS.iter().for_each(|server| self.lab.wait_until(TIMEOUT, server, IS_HEALTHY));
    }

    /// Waits until one server is powered off, and returns its name.
    fn wait_for_fencing(&self) -> &'static str {
        let end = Instant::now() + TIMEOUT;
        let is_off = |server: &&str| self.lab.nova(&["show", "--json", server]).contains("\"SHUTOFF\"");
        loop {
            if let Some(server) = SERVERS.into_iter().find(is_off) {
                return server;
            }
            assert!(Instant::now() < end, "no server was fenced");
            std::thread::sleep(Duration::from_millis(100));
        }
    }

    /// Reads /root/`name` on a test server, a log in which each line has a number and a time in nanoseconds.
    fn log(&self, server: &str, name: &str) -> Vec<(u64, u64)> {
        let text = self.lab.inside(server, &format!("cat /root/{name} 2>/dev/null || true"));
        let pair = |line: &str| {
            let (number, at) = line.split_once(' ')?;
            Some((number.parse().ok()?, at.parse().ok()?))
        };
        text.lines().filter_map(pair).collect()
    }

    /// Waits until the test's background writer in `server` has acknowledged more than 20 further files.
    fn wait_for_writes(&self, server: &str) {
        let count = self.log(server, "acked").len();
        self.lab.wait_until(
            TIMEOUT,
            server,
            &format!("test $(cat /root/acked | wc -l) -gt $(({count} + 20))"),
        );
    }

    /// Asserts that both test servers can read every file that either server's background writer has logged
    /// as durable.
    fn assert_nothing_lost(&self) {
        for writer in SERVERS {
            let numbers = self.log(writer, "acked");
            assert!(numbers.len() > 20, "{writer} has acknowledged {} files", numbers.len());
            for reader in SERVERS {
                let found = self.lab.inside(reader, &format!("cd /clustered/{writer} && grep -H . *"));
                let found: std::collections::BTreeSet<&str> = found.lines().collect();
                let is_lost = |number: &u64| !found.contains(&*format!("{number}:{number}"));
                let lost: Vec<u64> = numbers.iter().map(|(number, _)| *number).filter(is_lost).collect();
                assert!(lost.is_empty(), "{reader} has lost of {writer}: {lost:?}");
            }
        }
    }
}

fn longest_gap(log: &[(u64, u64)]) -> Duration {
    let gap = log.windows(2).map(|pair| pair[1].1 - pair[0].1).max();
    Duration::from_nanos(gap.expect("there are two"))
}

#[test]
fn two_servers_write_to_one_file_system_whatever_befalls_them() {
    if !can_run("two_servers_write_to_one_file_system_whatever_befalls_them") {
        return;
    }
    for program in ["nginx", "curl", "fsck.gfs2"] {
        if !["/usr/sbin", "/usr/bin"].iter().any(|place| std::path::Path::new(place).join(program).exists()) {
            eprintln!("skip two_servers_write_to_one_file_system_whatever_befalls_them: no {program}");
            return;
        }
    }
    let site = Site::up("shared-mirror");
    let lab = &site.lab;
    SERVERS.iter().for_each(|server| site.start_background(server, WRITER));
    site.start_background("drbd0", VISITOR);
    SERVERS.iter().for_each(|server| site.wait_for_writes(server));

    lab.wait_until(TIMEOUT, "drbd0", "lockstep status");
    lab.inside("drbd0", r"printf '#!/bin/sh\necho $LOCKSTEP_EVENT\n' > /root/hook && install -D /root/hook /etc/lockstep/hooks.d/log");
    lab.inside("drbd0", "systemctl start lockstep-hooks");

    lab.fault(&["power-cut", "drbd1"]);
    site.wait_for_writes("drbd0");
    let output = lab.inside("drbd0", "journalctl --boot --output cat --unit corosync");
    assert!(output.contains("fenced node=\"drbd1\""), "{output}");
    lab.wait_until(TIMEOUT, "drbd0", "journalctl --boot --output cat | grep -x node-fenced");
    lab.fault(&["power-on", "drbd1"]);
    // drbd1 resyncs while both servers have the file system mounted and write.
    lab.wait_until(TIMEOUT, "drbd1", "mountpoint -q /clustered");
    site.start_background("drbd1", WRITER);
    SERVERS.iter().for_each(|server| site.wait_for_writes(server));
    site.wait_until_healthy();
    site.assert_nothing_lost();
    let writes = longest_gap(&site.log("drbd0", "acked"));
    let pages = site.log("drbd0", "served");
    println!("drbd0 wrote nothing for {writes:?}, and served nothing for {:?}", longest_gap(&pages));
    assert!(writes < STALL_MAX && longest_gap(&pages) < STALL_MAX);
    assert_eq!(
        pages.iter().filter(|(served, _)| *served == 0).count(),
        0,
        "errors of {} answers",
        pages.len()
    );

    // A rebooted server comes back completely and is not fenced.
    for server in SERVERS {
        lab.ssh(server, "reboot");
        lab.wait_until(TIMEOUT, server, IS_HEALTHY);
        site.start_background(server, WRITER);
        site.wait_until_healthy();
    }
    let output = lab.inside("drbd0", "journalctl --output cat --unit corosync | grep -c '^fenced node='");
    assert_eq!(output, "1\n", "a server was fenced for a clean reboot");

    // In a partition, one server is fenced and the other continues.
    lab.fault(&["partition", "drbd0", "drbd1"]);
    let lost = site.wait_for_fencing();
    site.wait_for_writes(SERVERS[usize::from(lost == SERVERS[0])]);
    lab.fault(&["heal"]);
    lab.fault(&["power-on", lost]);
    site.wait_until_healthy();
    site.start_background(lost, WRITER);
    site.wait_for_writes(lost);

    // Both servers lose power at once, so neither has newer data.
    std::thread::scope(|scope| {
        for server in SERVERS {
            scope.spawn(move || lab.fault(&["power-cut", server]));
        }
    });
    std::thread::scope(|scope| {
        for server in SERVERS {
            scope.spawn(move || lab.fault(&["power-on", server]));
        }
    });
    site.wait_until_healthy();
    site.assert_nothing_lost();
    site.both("umount /clustered");
    lab.inside("drbd0", "/usr/sbin/fsck.gfs2 -n /dev/drbd0");
}
