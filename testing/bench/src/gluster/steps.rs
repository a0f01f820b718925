//! The workloads of the GlusterFS benchmarks, and their targets.

use crate::fio::{READ_16, WRITE_1, WRITE_16, Workload};

/// The metric that a workload of the GlusterFS benchmark reports.
pub enum Measure {
    /// The benchmark reports how many seconds the workload's shell script takes.
    Seconds,
    /// The given amount of work divided by the duration of the workload's script, and the unit of that rate.
    Rate(f64, &'static str),
    /// The benchmark reports the IOPS of this fio workload, run with these extra fio arguments.
    Fio(Workload, &'static [&'static str]),
    /// The benchmark reports the CPU time that all bricks used during the previous workload. When it compares
    /// GlusterFS clients, the client's CPU time is added.
    Processor,
    /// The throughput of siege against an nginx that serves the volume. The workload's script field holds
    /// siege's arguments.
    Siege,
}

pub struct Goals {
    pub servers: f64,
    pub client: f64,
}

/// A workload of the GlusterFS benchmark, which becomes one row of the report.
pub struct Step {
    pub what: &'static str,
    /// The performance targets of this workload, as ratios of Lockstep's result to upstream GlusterFS's best.
    /// There is one for the benchmark that compares servers, and one for the benchmark that compares clients.
    pub goals: Goals,
    pub measure: Measure,
    /// A shell script that prepares the workload. It runs in the mounted file system and is not timed.
    pub before: &'static str,
    /// The workload's shell script, which runs in the benchmarked mount and is timed.
    pub script: &'static str,
}

const fn step(
    what: &'static str,
    (servers, client): (f64, f64),
    measure: Measure,
    before: &'static str,
    script: &'static str,
) -> Step {
    Step { what, goals: Goals { servers, client }, measure, before, script }
}

/// A benchmark setup script that drops the kernel's caches. A workload with this script also gets a remount,
/// which clears the caches of the GlusterFS client daemon.
///
/// The sleep is needed because a file that another client, such as a self-heal daemon, has just locked gets
/// no lease for a second.
pub const COLD: &str = "sleep 1.5; sync; echo 3 > /proc/sys/vm/drop_caches";

/// A setup script that creates an archive like a source tree: 300 files in 60 directories.
const TREE: &str = "mkdir /run/tree; cd /run/tree
for d in $(seq 60); do mkdir $d; for f in 1 2 3 4 5; do head -c $((d * f * 80)) /dev/urandom > $d/$f; done; done
tar -cf /run/tree.tar .; cd /mnt/webData; mkdir one";

/// A setup script that creates the tutorial's 2 MiB file and starts nginx.
const NGINX: &str = "head -c 2M /dev/urandom > 2mbR; chmod a+rx . 2mbR; cd /
echo 'worker_processes auto; pid /run/nginx.pid; events {}
http { sendfile on; access_log off; server { listen 127.0.0.1:80; root /mnt/webData; } }' > /run/nginx.conf
nginx -e /run/nginx.log -c /run/nginx.conf";

/// The workloads of the GlusterFS benchmark, in running order.
pub const STEPS: &[Step] = &[
    step(
        "sequential write, 1 MiB",
        (1.0, 2.5),
        Measure::Rate(256.0, "MiB/s"),
        "",
        "dd if=/dev/zero of=big bs=1M count=256 conv=fsync",
    ),
    step("  processor time", (2.0, 4.0), Measure::Processor, "", ""),
    step("sequential read, cold", (1.0, 2.5), Measure::Rate(256.0, "MiB/s"), COLD, "cat big > /dev/null"),
    step("sequential read, again", (1.0, 2.5), Measure::Rate(256.0, "MiB/s"), "", "cat big > /dev/null"),
    step("4 KiB random write, an fsync each", (1.0, 4.0), Measure::Fio(WRITE_1, &["--fsync=1"]), "", ""),
    step("4 KiB random write, depth 16", (1.0, 4.0), Measure::Fio(WRITE_16, &[]), "", ""),
    step("4 KiB random read, depth 16", (1.0, 4.0), Measure::Fio(READ_16, &[]), "", ""),
    // Each step of 5 MiB and 4 KiB leads to another block, and soon to another shard.
    step(
        "qemu-img: 4 KiB writes, a flush each",
        (1.0, 2.0),
        Measure::Rate(2000.0, "/s"),
        "",
        "qemu-img bench -q -f raw -t none -w -c 2000 -s 4k -S 5124k -d 1 --flush-interval=1 big",
    ),
    step(
        "qemu-img: 64 KiB, depth 16, flush 64",
        (1.0, 2.0),
        Measure::Rate(256.0, "MiB/s"),
        "",
        "qemu-img bench -q -f raw -t none -w -c 4096 -s 64k -d 16 --flush-interval=64 big",
    ),
    step(
        "create 1000 files of 4 KiB",
        (1.3, 12.0),
        Measure::Seconds,
        "rm big; mkdir small",
        "for d in $(seq 10); do mkdir small/$d; for f in $(seq 100); do printf %4096s x > small/$d/$f; done; done",
    ),
    step("  processor time", (2.0, 4.0), Measure::Processor, "", ""),
    step("ls -lR, cold", (1.3, 3.0), Measure::Seconds, COLD, "ls -lR small"),
    step("ls -lR, again", (1.3, 3.0), Measure::Seconds, "sleep 1.1", "ls -lR small"),
    step("find, and stat all", (1.3, 3.0), Measure::Seconds, "sleep 1.1", "find small -exec stat {} +"),
    step("read all, cold", (1.3, 6.0), Measure::Seconds, COLD, "cat small/*/*"),
    step("read all, again", (1.3, 6.0), Measure::Seconds, "", "cat small/*/*"),
    step("rm -rf", (1.3, 12.0), Measure::Seconds, "", "rm -rf small"),
    step("untar 300 files", (1.3, 12.0), Measure::Seconds, TREE, "tar -xf /run/tree.tar -C one"),
    step("cp -a, cold", (1.3, 12.0), Measure::Seconds, COLD, "cp -a one two"),
    step("diff -r", (1.3, 12.0), Measure::Seconds, "", "diff -r one two"),
    step("rm -rf of both", (1.3, 12.0), Measure::Seconds, "", "rm -rf one two"),
    step("siege -c30, 2 MiB", (1.0, 1.0), Measure::Siege, NGINX, "-c30 -b -j http://127.0.0.1/2mbR"),
];
