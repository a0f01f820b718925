//! The work, and the aims for it.

use crate::fio::{READ_16, WRITE_1, WRITE_16, Work};

/// What is measured of a step.
pub enum Measure {
    /// How long it takes.
    Seconds,
    /// How many of these it does in a second.
    Rate(f64, &'static str),
    /// What fio does in a second, with these words beside its own. The step is what comes before.
    Fio(Work, &'static [&'static str]),
    /// Processor time for the step before this one: of all bricks, and of the client where clients are compared.
    Processor,
    /// MB/s of siege, whose words the step has, at an nginx that serves the volume.
    Siege,
}

pub struct Goals {
    pub servers: f64,
    pub client: f64,
}

/// One row.
pub struct Step {
    pub what: &'static str,
    /// How many times as good as the original's best servers, and its client on them, are to be.
    pub goals: Goals,
    pub measure: Measure,
    /// Done in the volume, and not measured.
    pub before: &'static str,
    /// Done there and measured.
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

/// Forgets what kernels have read. The volume is mounted anew before it, so that the client's daemon forgets too. A file that another client,
/// such as a self-heal daemon, has just locked is not leased for a second.
pub const COLD: &str = "sleep 1.5; sync; echo 3 > /proc/sys/vm/drop_caches";

/// A tree as programs come in: 300 files in 60 directories.
const TREE: &str = "mkdir /run/tree; cd /run/tree
for d in $(seq 60); do mkdir $d; for f in 1 2 3 4 5; do head -c $((d * f * 80)) /dev/urandom > $d/$f; done; done
tar -cf /run/tree.tar .; cd /mnt/webData; mkdir one";

/// The tutorial's file, and a web server for it.
const NGINX: &str = "head -c 2M /dev/urandom > 2mbR; chmod a+rx . 2mbR; cd /
echo 'worker_processes auto; pid /run/nginx.pid; events {}
http { sendfile on; access_log off; server { listen 127.0.0.1:80; root /mnt/webData; } }' > /run/nginx.conf
nginx -e /run/nginx.log -c /run/nginx.conf";

/// In the order of the table of what the original reaches, by which the goals are meant.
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
