//! TLS between two nodes that share a GFS2 on a dual-primary mirror, and their ports under a flood.

use std::time::Duration;

use fixtures::pair::{NODES, Pair, PairOptions, SERVERS, quick_resource};
use fixtures::{can_run, cluster};

const TIMEOUT: Duration = Duration::from_secs(60);
const MOUNT: &str = "mkdir -p /shared && drbdadm primary r0 && mount -t gfs2 /dev/drbd0 /shared";

struct Site(Pair);

fn resource(net: &str) -> String {
    quick_resource().replace("timeout 20; ping-int 1; ping-timeout 5;", &format!("ping-timeout 50; {net}"))
}

impl Site {
    fn mirror(test: &'static str, net: &str) -> Self {
        let site = Self(Pair::bare(PairOptions::small(test)));
        site.0.mirror(&resource(net));
        site.run(
            "drbd0",
            "lockstep tls create /root/own drbd0 drbd1 && lockstep tls create /root/other drbd1",
        );
        site
    }

    fn shared(test: &'static str, secauth: &str) -> Self {
        let site = Self::mirror(test, "allow-two-primaries yes;");
        cluster::configure(&site.0.lab, &NODES, None, 5000);
        site.both(&format!("sed -i 's/secauth: on/secauth: {secauth}/' /etc/corosync/corosync.conf"));
        SERVERS.iter().for_each(|server| cluster::daemon(&site.0.lab, server, "cluster daemon"));
        site.wait("drbd0", "crm configure primitive dlm ocf:pacemaker:controld");
        site.run(
            "drbd0",
            "crm -w configure clone dlms dlm && mkfs.gfs2 -O -K -J 8 -j 2 -p lock_dlm -t lab:g /dev/drbd0",
        );
        SERVERS.iter().for_each(|server| site.wait(server, MOUNT));
        for (name, text) in
            [("capture", include_str!("tls/capture.py")), ("flood", include_str!("tls/flood.py"))]
        {
            site.run("drbd1", &format!("cat > /root/{name}.py <<'END'\n{text}END"));
        }
        site
    }

    #[track_caller]
    fn run(&self, server: &str, script: &str) -> String {
        self.0.lab.inside(server, script)
    }

    #[track_caller]
    fn both(&self, script: &str) {
        for server in SERVERS {
            self.run(server, script);
        }
    }

    #[track_caller]
    fn wait(&self, server: &str, script: &str) {
        self.0.lab.wait_until(TIMEOUT, server, script);
    }

    #[track_caller]
    fn await_status(&self, server: &str, pattern: &str) {
        self.wait(server, &format!("lockstep tls status | tee /dev/stderr | grep '{pattern}'"));
    }

    #[track_caller]
    fn install(&self, server: &str, authority: &str, flags: &str) {
        let archive = self.run("drbd0", &format!("tar czC /root/{authority} {server} | base64 -w0"));
        self.run(
            server,
            &format!(
                "echo {archive} | base64 -d | tar xzC /run && lockstep tls install {flags} /run/{server}"
            ),
        );
    }

    /// Whether a file's content, a CIB attribute and the name of the file's lock can be read on the network.
    fn is_readable(&self, planted: &str) -> [bool; 3] {
        self.run("drbd1", "rm -rf /root/capture; mkdir /root/capture; python3 /root/capture.py 7788 5405 21064 21065 > /dev/null 2>&1 & echo $! > /root/pid");
        self.wait("drbd1", "test -e /root/capture/21065");
        let inode = self.run(
            "drbd0",
            &format!("cd /shared && echo {planted} > {planted} && sync {planted} && stat -c %i {planted}"),
        );
        self.run("drbd1", &format!("grep {planted} /shared/{planted}"));
        self.wait("drbd1", &format!("crm_attribute -N drbd1 -n site -v {planted}"));
        self.run("drbd1", "sleep 1; kill $(cat /root/pid)");
        let lock = format!("{:8x}{:16x}", 2, inode.trim().parse::<u64>().unwrap());
        [("7788", planted), ("5405", planted), ("2106?", &lock)].map(|(port, text)| {
            let capture = self.0.lab.ssh("drbd1", &format!("cat /root/capture/{port}")).stdout;
            assert!(capture.len() > 200, "port {port} has carried {} bytes", capture.len());
            capture.windows(text.len()).any(|window| window == text.as_bytes())
        })
    }

    /// Runs `change` while both servers append to one file, and checks that no append fails or is lost.
    fn under_load(&self, change: impl FnOnce()) {
        self.both("rm -f /root/stop /root/count /shared/log");
        self.both("(set -e; i=0; until test -e /root/stop; do echo $((i+=1)) >> /shared/log; sleep 0.01; done; echo $i > /root/count) > /dev/null 2>&1 &");
        change();
        self.both("touch /root/stop");
        let count = |server: &&str| {
            self.wait(server, "test -s /root/count");
            self.run(server, "cat /root/count").trim().parse::<usize>().unwrap()
        };
        assert_eq!(
            SERVERS.iter().map(count).sum::<usize>(),
            self.run("drbd0", "cat /shared/log").lines().count()
        );
    }
}

#[test]
fn a_running_cluster_turns_on_tls_and_rotates_its_authority() {
    if !can_run("a_running_cluster_turns_on_tls_and_rotates_its_authority") {
        return;
    }
    let site = Site::shared("tls", "off");
    assert_eq!(site.is_readable("planted-before"), [true; 3]);
    site.under_load(|| {
        site.install("drbd0", "own", "");
        site.await_status("drbd0", "lockspace g: no TLS to drbd1");
        site.wait("drbd0", "lockstep status --json | grep link-in-clear");
        site.install("drbd1", "own", "");
        site.await_status("drbd0", "cluster lab: TLS to drbd1");
        site.await_status("drbd0", "lockspace g: TLS to drbd1");
    });
    assert!(site.0.lab.expect_status("drbd0", "lockstep tls require", 1).contains("mirror r0/0: no TLS"));
    site.0.configure(&resource("allow-two-primaries yes; tls yes;"));
    site.run("drbd0", "drbdadm adjust r0 2>&1 | grep 'make one node Secondary'");
    site.run("drbd1", "umount /shared");
    site.wait("drbd1", "drbdadm secondary r0");
    site.both("drbdadm disconnect r0 && drbdadm connect r0");
    site.0.await_in_sync("drbd1", "Secondary/Primary");
    site.wait("drbd1", MOUNT);
    SERVERS.iter().for_each(|server| site.wait(server, "lockstep tls require"));
    // A mistake is reported while the open connections still work.
    site.install("drbd1", "other", "--force");
    site.await_status("drbd0", "cluster lab: with drbd1: .*trust");
    site.install("drbd1", "own", "--force");
    site.under_load(|| {
        for _ in 0..3 {
            site.run("drbd0", "lockstep tls rotate /root/own");
            SERVERS.iter().for_each(|server| site.install(server, "own", ""));
        }
    });
    assert_eq!(site.is_readable("planted-after"), [false; 3]);

    site.run("drbd1", "umount /shared && pkill -f '[l]ockstep cluster daemon'");
    site.wait("drbd1", "! pgrep -f '[l]ockstep cluster daemon'");
    site.run("drbd1", "rm -r /etc/lockstep/tls");
    cluster::daemon(&site.0.lab, "drbd1", "cluster daemon");
    site.await_status("drbd0", "cluster lab: with drbd1: the peer does not use TLS");
    site.install("drbd1", "other", "");
    site.await_status("drbd0", "cluster lab: with drbd1: .*trust");
    site.install("drbd1", "own", "--force");
    site.wait("drbd1", MOUNT);
    site.run("drbd1", "grep planted /shared/planted-after");
    site.await_status("drbd0", "lockspace g: TLS to drbd1");
}

#[test]
fn a_mirror_with_tls_refuses_every_other_peer() {
    if !can_run("a_mirror_with_tls_refuses_every_other_peer") {
        return;
    }
    let site = Site::mirror("tls-mirror", "");
    site.install("drbd0", "own", "");
    site.0.configure_one("drbd0", &resource("tls yes;"));
    site.run(
        "drbd0",
        "drbdadm adjust r0 && drbdsetup show r0 | grep 'tls.*yes' && test -z \"$(drbdadm -d adjust r0)\"",
    );
    site.run("drbd0", "dd if=/dev/urandom of=/dev/drbd0 bs=1M count=20 oflag=direct");
    site.await_status("drbd0", "the peer does not use TLS");
    site.await_status("drbd1", "the peer uses TLS");
    site.0.configure(&resource("tls yes;"));
    site.run("drbd1", "drbdadm adjust r0");
    site.await_status("drbd1", "node.pem: the file is missing");
    site.install("drbd1", "other", "");
    SERVERS.iter().for_each(|server| site.await_status(server, "mirror r0/0: .*trust"));
    assert!(site.0.state("drbd0").ends_with("DUnknown"));
    site.install("drbd1", "own", "--force");
    site.0.await_in_sync("drbd0", "Primary/Secondary");
    site.await_status("drbd0", "mirror r0/0: TLS to 172.16.16.3");

    // A node that requires TLS uses it whatever drbd.conf says. Few buffers make the receiver apply backpressure.
    site.0.configure_one("drbd1", &resource("max-buffers 32;"));
    site.run("drbd1", "lockstep tls require && drbdadm adjust r0");
    site.0.await_in_sync("drbd0", "Primary/Secondary");
    site.run("drbd0", "dd if=/dev/urandom of=/dev/drbd0 bs=3000 seek=5000 count=15000 conv=fsync");
    let [first, second] = site.0.down_and_read();
    assert!(first == second, "the disks differ");
}

#[test]
fn each_port_survives_ten_thousand_connections() {
    if !can_run("each_port_survives_ten_thousand_connections") {
        return;
    }
    let site = Site::shared("tls-flood", "on");
    let number = |script: &str| site.run("drbd0", script).trim().parse::<u64>().unwrap();
    let peak_kib = || {
        number(
            "for pid in $(pgrep -f '[l]ockstep (cluster|drbd)'); do grep VmHWM /proc/$pid/status; done | awk '{ sum += $2 } END { print sum }'",
        )
    };
    let log_lines = || number("cat /var/log/cluster /var/log/lockstep/drbd.log | wc -l");
    let before = (peak_kib(), log_lines());
    site.under_load(|| {
        for port in [21064, 21065, 5405] {
            if port == 21065 {
                SERVERS.iter().for_each(|server| site.install(server, "own", ""));
                site.await_status("drbd0", "lockspace g: TLS to drbd1");
            }
            let work = format!("echo > /shared/{port} && sync /shared/{port} && crm_attribute -N drbd1 -n site -v {port} && stonith_admin --history drbd0 --broadcast");
            site.0.lab.inside_with_timeout(3 * TIMEOUT, "drbd1", &format!("python3 /root/flood.py 172.16.16.4 {port} '{work}'"));
            site.run("drbd0", &format!("test -s /shared/{port} && crm_attribute -N drbd1 -n site -G | grep {port}"));
        }
    });
    site.run("drbd1", "umount /shared");
    site.wait("drbd1", "drbdadm secondary r0");
    // DRBD listens only while it is not connected.
    site.run("drbd1", "drbdadm disconnect r0");
    site.wait("drbd0", "ss -ltn | grep :7788");
    site.run(
        "drbd1",
        "python3 /root/flood.py 172.16.16.4 7788 'drbdadm connect r0 && drbdadm wait-connect r0'",
    );
    let grown_kib = peak_kib() - before.0;
    let logged = log_lines() - before.1;
    println!("the daemons have grown by {grown_kib} KiB, and logged {logged} lines");
    assert!(grown_kib < 32 << 10 && logged < 200);
}
