//! One contender of the GlusterFS benchmarks, mounted on a client at /mnt/webData.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use fixtures::container_pool::{Implementation, Pool};
use tempfile::TempDir;

use super::layout::Layout;
use super::steps::{COLD, Measure, STEPS, Step};
use crate::Effort;
use crate::fio::{self, Target};

const HEAL_TIME_MAX: Duration = Duration::from_secs(150);

/// The time without progress after which the benchmark starts a heal by command. The original leaves some
/// files to its next periodic crawl, ten minutes later.
const HEAL_STALL: Duration = Duration::from_secs(5);

/// Sets `$pids` to a server's brick processes, of either implementation. The brackets keep the shell itself
/// from matching.
const BRICKS: &str = "pids=$(grep -lE '(^|/)glusterfs[d]' /proc/[0-9]*/cmdline | cut -d / -f 3)";
const MOUNT: &str = "pids=$(grep -lE 'glusterf[s]' /proc/[0-9]*/cmdline | cut -d / -f 3)";

const RESIDENT_KIB: &str = "grep VmRSS /proc/$pid/status | tr -dc '0-9\\n'";

/// A file system that the GlusterFS benchmark mounts and measures.
#[derive(Clone, Copy, Debug)]
pub enum Contender {
    /// A local ext4 file system on the benchmark's client machine, for comparison with the GlusterFS volumes.
    Disk,
    /// An in-memory FUSE file system, as a baseline that shows the cost of FUSE alone.
    Floor,
    /// A GlusterFS volume with the given server and client implementations.
    Volume { servers: Implementation, client: Implementation },
}

pub struct Deployment {
    pool: Pool,
    contender: Contender,
    server_count: usize,
    /// The files that the volume's options name.
    _files: TempDir,
}

impl Deployment {
    /// Sets up and mounts one of the file systems that the GlusterFS benchmark compares. `at_servers` is a
    /// script that runs on each server before its brick is created below /srv.
    pub fn start(contender: Contender, layout: Layout, at_servers: &str) -> anyhow::Result<Self> {
        Self::start_on(layout.servers(), contender, layout, at_servers)
    }

    /// Like [`Self::start`], with another number of servers.
    pub fn start_on(
        server_count: usize,
        contender: Contender,
        layout: Layout,
        at_servers: &str,
    ) -> anyhow::Result<Self> {
        let local = |mount: &str| {
            let pool = Pool::start(&[])?;
            pool.run_at_client(&format!("mkdir /mnt/webData; {mount}"))?;
            Ok(Self { pool, contender, server_count, _files: tempfile::tempdir()? })
        };
        let (servers, client) = match contender {
            Contender::Disk => {
                return local(
                    "truncate -s 1G /run/disk; mkfs.ext4 -qF /run/disk; mount -o loop /run/disk /mnt/webData",
                );
            }
            Contender::Floor => {
                let serve = format!("{} floor /mnt/webData", std::env::current_exe()?.display());
                return local(&format!(
                    "{serve} > /run/floor.log 2>&1 & until mountpoint -q /mnt/webData; do sleep 0.1; done"
                ));
            }
            Contender::Volume { servers, client } => (servers, client),
        };
        let pool = Pool::joined(&vec![servers; server_count])?;
        (0..server_count).try_for_each(|server| pool.run(server, at_servers).map(drop))?;
        let bricks: Vec<String> =
            (0..server_count).map(|server| format!("gluster-{server:02}-servers:/srv/brick")).collect();
        pool.run(
            0,
            &format!(
                "gluster --mode=script volume create webData {} {}",
                layout.geometry(),
                bricks.join(" ")
            ),
        )?;
        let files = tempfile::tempdir()?;
        for option in layout.options(files.path())? {
            pool.run(0, &format!("gluster --mode=script volume set webData {option}"))?;
        }
        pool.run(0, "gluster volume start webData")?;
        for words in layout.quota_commands() {
            pool.run(0, &format!("gluster --mode=script volume quota webData {words}"))?;
        }
        pool.mount("webData", client)?;
        Ok(Self { pool, contender, server_count, _files: files })
    }

    /// Runs the GlusterFS benchmark's workloads and returns one result for each. For a GlusterFS volume,
    /// appends the seconds for a heal and for `heal info`. With `with_client`, CPU times include the client.
    pub fn measure(&self, effort: Effort, with_client: bool) -> anyhow::Result<Vec<f64>> {
        effort.limit_mbit.map_or(Ok(()), |mbit| self.pool.limit_client(mbit))?;
        let mut values = Vec::new();
        let mut processor_s = 0.0;
        for step in STEPS {
            if let (COLD, Contender::Volume { client, .. }) = (step.before, self.contender) {
                self.pool.run_at_client("umount /mnt/webData")?;
                self.pool.mount("webData", client)?;
            }
            self.pool.run_at_client(&format!("cd /mnt/webData; {}", step.before)).context(step.what)?;
            let before = self.processor_s(with_client)?;
            values.push(self.step(step, effort, processor_s).context(step.what)?);
            processor_s = self.processor_s(with_client)? - before;
        }
        if matches!(self.contender, Contender::Volume { .. }) {
            // Before the heal, which may not end.
            let begun = Instant::now();
            self.pool.run(0, "gluster volume heal webData info")?;
            let info_s = begun.elapsed().as_secs_f64();
            values.extend([self.heal()?, info_s]);
        }
        Ok(values)
    }

    fn step(&self, step: &Step, effort: Effort, processor_s: f64) -> anyhow::Result<f64> {
        match &step.measure {
            Measure::Processor => Ok(processor_s),
            Measure::Seconds => seconds(&self.pool, step.script),
            Measure::Rate(amount, _) => Ok(amount / seconds(&self.pool, step.script)?),
            Measure::Fio(work, words) => {
                let fio = fio::run_arguments(&Target::Path("/mnt/webData/big".into()), *work, effort.seconds)
                    .join(" ");
                Ok(fio::parse_report(
                    &self.pool.run_at_client(&format!("fio {fio} {}", words.join(" ")))?,
                    *work,
                )?
                .iops)
            }
            Measure::Siege => {
                let siege = format!("{} bench siege -t{}S", fixtures::program().display(), effort.seconds);
                let report = self.pool.run_at_client(&format!("{siege} {}", step.script))?;
                let report: serde_json::Value = serde_json::from_str(&report)?;
                ensure!(
                    report["transactions"] == report["successful_transactions"],
                    "requests have failed: {report}"
                );
                report["throughput"].as_f64().context("siege's throughput")
            }
        }
    }

    pub const fn pool(&self) -> &Pool {
        &self.pool
    }

    /// Kills a brick, writes files, and returns the seconds from the brick's restart until it is fully
    /// healed, or NaN if healing does not end. Polls the heal index directory directly, because `heal info`
    /// takes locks and time.
    fn heal(&self) -> anyhow::Result<f64> {
        self.pool.run(1, &format!("{BRICKS}; kill -9 $pids"))?;
        self.pool.run_at_client(
            "cd /mnt/webData; mkdir healed; for f in $(seq 1000); do printf %4096s x > healed/$f; done",
        )?;
        let left = "ls /srv/brick/.glusterfs/indices/xattrop | grep -vc ^xattrop- || true";
        let missed = self.pool.run(0, left)?;
        ensure!(missed.trim() != "0", "the brick missed nothing while it was dead");
        let begun = Instant::now();
        self.pool.run(0, "gluster volume start webData force")?;
        let mut pending = missed;
        let mut progressed = begun;
        while pending.trim() != "0" {
            if begun.elapsed() > HEAL_TIME_MAX {
                eprintln!("{} files are not healed after {HEAL_TIME_MAX:?}", pending.trim());
                return Ok(f64::NAN);
            }
            if progressed.elapsed() > HEAL_STALL {
                self.pool.run(0, "gluster volume heal webData")?;
                progressed = Instant::now();
            }
            std::thread::sleep(Duration::from_millis(20));
            let now_pending = self.pool.run(0, left)?;
            if now_pending != pending {
                pending = now_pending;
                progressed = Instant::now();
            }
        }
        Ok(begun.elapsed().as_secs_f64())
    }

    /// Returns the CPU time used so far by all bricks, and with `with_client` also by the client.
    fn processor_s(&self, with_client: bool) -> anyhow::Result<f64> {
        const TICKS: &str = "cut -d ' ' -f 14,15 /proc/$pid/stat";
        if !matches!(self.contender, Contender::Volume { .. }) {
            return Ok(f64::NAN);
        }
        let client = if with_client { self.sum_at_client(TICKS)? } else { 0.0 };
        Ok((self.sum(TICKS)? + client) / rustix::param::clock_ticks_per_second() as f64)
    }

    /// Returns the average resident memory of a brick.
    pub fn resident_mib(&self) -> anyhow::Result<f64> {
        Ok(self.sum(RESIDENT_KIB)? / 1024.0 / self.server_count as f64)
    }

    /// Returns the resident memory of the mount's processes.
    pub fn client_mib(&self) -> anyhow::Result<f64> {
        Ok(self.sum_at_client(RESIDENT_KIB)? / 1024.0)
    }

    /// Returns the processor time that the mount's threads with this name have used so far.
    pub fn mount_threads_s(&self, name: &str) -> anyhow::Result<f64> {
        Ok(self.sum_at_client(&thread_ns(name))? / 1e9)
    }

    /// Returns the same for all threads of all bricks.
    pub fn brick_threads_s(&self) -> anyhow::Result<f64> {
        Ok(self.sum(&thread_ns(".*"))? / 1e9)
    }

    /// Replaces the mount by one of Lockstep's with these options.
    pub fn remount_ours(&self, options: &str) -> anyhow::Result<()> {
        let program = fixtures::program();
        let mount = format!("{} mount.glusterfs gluster-00-servers:/webData", program.display());
        self.pool
            .run_at_client(&format!("umount /mnt/webData && {mount} /mnt/webData -o {options}"))
            .map(drop)
    }

    /// Runs the shell command `command` for each brick process of the benchmarked volume, and sums the
    /// numbers that it prints.
    fn sum(&self, command: &str) -> anyhow::Result<f64> {
        (0..self.server_count).map(|server| total(&self.pool.run(server, &for_each(BRICKS, command))?)).sum()
    }

    fn sum_at_client(&self, command: &str) -> anyhow::Result<f64> {
        total(&self.pool.run_at_client(&for_each(MOUNT, command))?)
    }
}

/// Runs a shell script in the benchmarked mount and returns its duration in seconds.
pub fn seconds(pool: &Pool, script: &str) -> anyhow::Result<f64> {
    let timed =
        format!("cd /mnt/webData; b=$(date +%s%N)\n{{ {script}\n}} > /run/said\necho $(($(date +%s%N) - b))");
    let ns: f64 = pool.run_at_client(&timed)?.trim().parse().context("nanoseconds")?;
    Ok(ns / 1e9)
}

/// A command that prints the processor time of each thread of `$pid` whose name matches.
fn thread_ns(name: &str) -> String {
    format!(
        "for comm in $(grep -lsx '{name}' /proc/$pid/task/*/comm); do cut -d ' ' -f 1 ${{comm%comm}}schedstat; done"
    )
}

fn for_each(pids: &str, command: &str) -> String {
    format!("{pids}; [ -n \"$pids\" ] && for pid in $pids; do {command}; done")
}

fn total(numbers: &str) -> anyhow::Result<f64> {
    numbers
        .split_whitespace()
        .map(|word| word.parse::<f64>().with_context(|| format!("{word:?} is not a number")))
        .sum()
}
