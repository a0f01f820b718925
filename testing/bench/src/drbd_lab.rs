//! A lab with two DRBD servers. `r0` is replicated and `r1` has no peer; `r2` and `r3` are their counterparts
//! on slow disks. `r5` is like `r0`, with TLS. The first server is Primary of them all.

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};

use crate::lab::Lab;
use crate::program::output;

/// How long a resync may take.
const SYNC_TIME_MAX: Duration = Duration::from_secs(300);
/// The latency, in milliseconds, that a slow disk adds to each request.
const SLOW_MS: &str = "0.2";
/// The name of the benchmark's lab server that has a large DRBD disk and no peer. It is used to measure
/// memory use.
const HUGE: &str = "huge";
const HUGE_GB: u32 = 100;
const IDLE_S: u32 = 10;

/// The running DRBD lab. Dropping it removes the lab.
pub struct DrbdLab(Lab);

impl DrbdLab {
    /// Boots the containers for the DRBD benchmarks, brings their resources up, and waits for the initial
    /// sync.
    pub fn start() -> anyhow::Result<Self> {
        let lab = Lab::new("bench")?;
        lab.nova(&["network-create", "drbd0", "172.16.16.0/24"])?;
        let network = lab.id_of("network-list", "drbd0")?;
        for server in ["drbd0", "drbd1", HUGE] {
            let mut boot = lab.nova_command(&[]);
            boot.args(lab.boot_words("tiny", server)?);
            boot.args(["--no-public", "--no-service-net", "--nic", &format!("net-id={network}")]);
            output(&mut boot)?;
            lab.sh(
                server,
                &format!("mkdir -p /etc/drbd.d; cat >/etc/drbd.d/bench.res <<'END'\n{CONFIGURATION}END"),
            )?;
        }
        let certificates =
            lab.sh(HUGE, "cd /root; lockstep tls create made drbd0 drbd1 >&2; tar cz made | base64 -w0")?;
        for server in ["drbd0", "drbd1"] {
            lab.sh(
                server,
                &format!(
                    "cd /root; echo {} | base64 -d | tar xz; lockstep tls install made/{server}",
                    certificates.trim()
                ),
            )?;
            // Use raw volumes, so that the lab's store does not affect the results.
            lab.attach(server, server, "raw", "/dev/xvdb")?;
            lab.attach(server, &format!("{server}-plain"), "raw", "/dev/xvdd")?;
            lab.attach(server, &format!("{server}-tls"), "raw", "/dev/xvdh")?;
            slow_volume(&lab, server, &format!("{server}-slow"), "/dev/xvde")?;
            lab.install(server, &std::env::current_exe()?, "bench")?;
            lab.sh(server, "for r in r0 r2 r5; do drbdadm create-md --force $r && drbdadm up $r; done")?;
        }
        lab.attach("drbd0", "alone", "raw", "/dev/xvdc")?;
        slow_volume(&lab, "drbd0", "alone-slow", "/dev/xvdf")?;
        let alone = "drbdadm create-md --force $r && drbdadm up $r && drbdadm primary --force $r";
        lab.sh("drbd0", &format!("for r in r1 r3; do {alone}; done"))?;
        let mirrored = Self(lab);
        for resource in ["r0", "r2", "r5"] {
            mirrored.await_state(resource, "Connected", "Inconsistent/Inconsistent")?;
            mirrored.0.sh("drbd0", &format!("drbdadm primary --force {resource}"))?;
            mirrored.await_state(resource, "Connected", "UpToDate/UpToDate")?;
        }
        Ok(mirrored)
    }

    /// Builds `lockstep nova ssh SERVER`, to which the caller appends a command.
    pub fn ssh(&self, server: &str) -> Command {
        self.0.ssh(server)
    }

    /// Measures the rate of a full resync of `r0`. The server takes the time, because polling from outside would
    /// compete with the resync for the processors.
    pub fn sync_mib_per_s(&self) -> anyhow::Result<f64> {
        let script = "set -e; begun=$(date +%s%N); drbdadm invalidate r0
            until drbdsetup wait-sync 0 && [ $(drbdsetup dstate 0) = UpToDate/UpToDate ]; do :; done
            echo $(($(date +%s%N) - begun))";
        let seconds = self.0.sh("drbd1", script)?.trim().parse::<f64>().context("nanoseconds")? / 1e9;
        let bytes: f64 =
            self.0.sh("drbd0", "blockdev --getsize64 /dev/drbd0")?.trim().parse().context("a size")?;
        Ok(bytes / f64::from(1 << 20) / seconds)
    }

    /// Measures, in MiB/s, a plain disk-to-disk copy over TCP between the benchmark's two containers, without
    /// DRBD.
    pub fn copy_mib_per_s(&self) -> anyhow::Result<f64> {
        self.run_probe_pair("take 172.16.16.3:9000 /dev/xvdd", "give 172.16.16.3:9000 /dev/xvdd")
    }

    /// Measures the round-trip time of a 4 KiB request between the benchmark's two containers, in
    /// microseconds.
    pub fn round_trip_us(&self) -> anyhow::Result<f64> {
        self.run_probe_pair("echo 172.16.16.3:9000", "ask 172.16.16.3:9000")
    }

    /// Starts `bench plain` with the arguments `there` on the second server, then runs it with the arguments
    /// `here` on the first, and returns the number that this prints.
    fn run_probe_pair(&self, there: &str, here: &str) -> anyhow::Result<f64> {
        let child = self.0.ssh("drbd1").arg(format!("bench plain {there}")).stdout(Stdio::piped()).spawn()?;
        let mut child = Reaped(child);
        let mut line = String::new();
        if let Some(stdout) = child.0.stdout.take() {
            BufReader::new(stdout).read_line(&mut line)?;
        }
        ensure!(line.trim() == "ready", "`bench plain {there}` did not get ready");
        let output = self.0.sh("drbd0", &format!("bench plain {here}"))?;
        output.trim().parse().with_context(|| format!("`bench plain {here}` printed {output:?}"))
    }

    /// Measures the CPU use of the benchmark's two DRBD daemons while they are idle, and returns the higher
    /// value in percent.
    pub fn idle_percent(&self) -> anyhow::Result<f64> {
        let mut most: f64 = 0.0;
        for server in ["drbd0", "drbd1"] {
            let script = format!("{DAEMON_TICKS}; a=$(ticks); sleep {IDLE_S}; b=$(ticks); echo $((b - a))");
            let ticks: f64 = self.0.sh(server, &script)?.trim().parse().context("clock ticks")?;
            let ticks_per_s = rustix::param::clock_ticks_per_second() as f64;
            most = most.max(100.0 * ticks / ticks_per_s / f64::from(IDLE_S));
        }
        Ok(most)
    }

    /// Returns the DRBD daemon's resident memory after random writes across a 100 GB device.
    pub fn resident_mib(&self) -> anyhow::Result<f64> {
        self.0.attach_of_size(HUGE_GB, HUGE, HUGE, "raw", "/dev/xvdg")?;
        self.0.sh(HUGE, "drbdadm create-md --force r4 && drbdadm up r4 && drbdadm primary --force r4")?;
        self.0.sh(
            HUGE,
            "fio --name=bench --filename=/dev/drbd4 --rw=randwrite --bs=4k --iodepth=32 --ioengine=libaio \
             --direct=1 --time_based --runtime=3 --norandommap",
        )?;
        let kib: f64 = self.0.sh(HUGE, RESIDENT_KIB)?.trim().parse().context("a size")?;
        Ok(kib / 1024.0)
    }

    fn await_state(&self, resource: &str, connection: &str, disks: &str) -> anyhow::Result<()> {
        let begun = Instant::now();
        loop {
            let found =
                self.0.sh("drbd0", &format!("drbdadm cstate {resource}; drbdadm dstate {resource}"))?;
            if found.split_whitespace().eq([connection, disks]) {
                return Ok(());
            }
            if begun.elapsed() > SYNC_TIME_MAX {
                let found = found.trim().replace('\n', " ");
                bail!("{resource} is {found} and never became {connection} {disks}");
            }
            thread::sleep(Duration::from_millis(20));
        }
    }
}

/// A child process that is reaped on drop.
struct Reaped(Child);

impl Drop for Reaped {
    fn drop(&mut self) {
        let _ = self.0.wait();
    }
}

fn slow_volume(lab: &Lab, server: &str, name: &str, device: &str) -> anyhow::Result<()> {
    lab.attach(server, name, "SATA", device)?;
    lab.slow_down(name, SLOW_MS)
}

/// Defines the shell function `ticks`, which prints the CPU time of a server's Lockstep processes.
const DAEMON_TICKS: &str = r#"ticks() {
  for p in /proc/[0-9]*; do
    case "$(readlink $p/exe)" in */lockstep) cut -d ' ' -f 14,15 $p/stat;; esac
  done | awk '{ sum += $1 + $2 } END { print sum + 0 }'
}"#;

/// A script that prints the total resident memory of a server's Lockstep processes.
const RESIDENT_KIB: &str = r#"for p in /proc/[0-9]*; do
  case "$(readlink $p/exe)" in */lockstep) grep VmRSS $p/status;; esac
done | awk '{ sum += $2 } END { print sum + 0 }'"#;

const CONFIGURATION: &str = "\
resource r0 {
  device /dev/drbd0; disk /dev/xvdb; meta-disk internal;
  disk { resync-rate 4G; c-plan-ahead 0; }
  on drbd0 { address 172.16.16.4:7788; }
  on drbd1 { address 172.16.16.3:7788; }
}
resource r1 {
  device /dev/drbd1; disk /dev/xvdc; meta-disk internal;
  on drbd0 { address 172.16.16.4:7789; }
  on drbd1 { address 172.16.16.3:7789; }
}
resource r2 {
  device /dev/drbd2; disk /dev/xvde; meta-disk internal;
  disk { resync-rate 4G; c-plan-ahead 0; }
  on drbd0 { address 172.16.16.4:7790; }
  on drbd1 { address 172.16.16.3:7790; }
}
resource r3 {
  device /dev/drbd3; disk /dev/xvdf; meta-disk internal;
  on drbd0 { address 172.16.16.4:7791; }
  on drbd1 { address 172.16.16.3:7791; }
}
resource r4 {
  device /dev/drbd4; disk /dev/xvdg; meta-disk internal;
  on huge { address 172.16.16.2:7792; }
  on drbd1 { address 172.16.16.3:7792; }
}
resource r5 {
  device /dev/drbd5; disk /dev/xvdh; meta-disk internal;
  net { tls yes; }
  disk { resync-rate 4G; c-plan-ahead 0; }
  on drbd0 { address 172.16.16.4:7793; }
  on drbd1 { address 172.16.16.3:7793; }
}
";
