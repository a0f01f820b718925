//! `bench drbd-costs`: what a request, a large device and many resources cost the DRBD daemon.

use std::fs::File;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use interop::drbd_node::DrbdNode;
use interop::lockstep_node::LockstepNode;
use interop::tutorial::{Host, ResourceConfig};
use interop::uml::Segment;
use tempfile::TempDir;

use crate::Effort;
use crate::figure::{Figure, Goal};
use crate::report::Report;

const TB: u64 = 1_000_000_000_000;
const RESOURCES: u32 = 100;
const SCRIPT_TIME_MAX: Duration = Duration::from_secs(900);

/// The memory that a daemon may use besides the bitmap.
const OVERHEAD_MIB_MAX: f64 = 64.0;

const FIO: &str = "fio --name=bench --filename=/dev/drbd0 --ioengine=libaio --direct=1 --output=/dev/null";
const WORKER: &str = "$(pgrep -f '[d]rbd worker')";

/// The events of perf(1), each with its label.
const EVENTS: [(&str, &str); 3] = [
    ("raw_syscalls:sys_enter", "system calls"),
    ("context-switches", "context switches"),
    ("instructions", "instructions"),
];

/// Two containers with sparse disks.
struct Pair {
    nodes: [LockstepNode; 2],
    _directory: TempDir,
}

impl Pair {
    fn start(segment: &Segment, disk_bytes: u64) -> anyhow::Result<Self> {
        let directory = tempfile::Builder::new().prefix("lockstep-bench").tempdir_in("/var/tmp")?;
        let [first, second] = Host::ALL.map(|seat| {
            let shared_dir = directory.path().join(seat.name());
            let disk = shared_dir.with_extension("img");
            File::create(&disk)?.set_len(disk_bytes)?;
            let mut node = LockstepNode::start(segment, seat, &shared_dir, &disk)?;
            node.configure(&ResourceConfig::TUTORIAL).map(|()| node)
        });
        Ok(Self { nodes: [first?, second?], _directory: directory })
    }

    /// Returns the seconds that a script takes on the first node.
    fn time(&mut self, script: &str) -> anyhow::Result<f64> {
        let begun = Instant::now();
        let finished = self.nodes[0].finish(&format!("set -e; {script}"), SCRIPT_TIME_MAX)?;
        ensure!(finished.status == Some(0), "{script}: {}", finished.stderr);
        Ok(begun.elapsed().as_secs_f64())
    }

    fn on_both(&mut self, script: &str) -> anyhow::Result<()> {
        self.nodes.iter_mut().try_for_each(|node| node.run(script).map(drop))
    }

    /// Returns the seconds until all resources are Primary on the first node, without an initial sync.
    fn bring_up(&mut self) -> anyhow::Result<f64> {
        self.on_both("drbdadm create-md --force all")?;
        let begun = Instant::now();
        // The soft limit of a systemd service.
        self.on_both("ulimit -Sn 1024; drbdadm up all")?;
        self.await_all("cstate", "Connected")?;
        self.time("drbdadm new-current-uuid --clear-bitmap all")?;
        self.await_all("dstate", "UpToDate/UpToDate")?;
        self.time("drbdadm primary all")?;
        Ok(begun.elapsed().as_secs_f64())
    }

    fn await_all(&mut self, query: &str, state: &str) -> anyhow::Result<()> {
        self.nodes[0]
            .run(&format!("until [ \"$(drbdadm {query} all | uniq)\" = {state} ]; do sleep 0.1; done"))
            .map(drop)
    }

    /// The bytes that the first node's worker has read and written by system calls. Its disk I/O is not among them,
    /// and is not copied.
    fn copied_bytes(&mut self) -> anyhow::Result<f64> {
        let counts = self.nodes[0].run(&format!("sed -n 's/^[rw]char: //p' /proc/{WORKER}/io"))?;
        Ok(counts.lines().map(str::parse::<f64>).sum::<Result<f64, _>>()?)
    }

    /// The peak memory of the larger worker.
    fn peak_mib(&mut self) -> anyhow::Result<f64> {
        self.nodes.iter_mut().try_fold(0.0, |most: f64, node| {
            let kib: f64 =
                node.run(&format!("awk '/^VmHWM/ {{ print $2 }}' /proc/{WORKER}/status"))?.trim().parse()?;
            Ok(most.max(kib / 1024.0))
        })
    }
}

pub fn run(effort: Effort) -> anyhow::Result<Report> {
    let segment = Segment::enter()?;
    let mut report = Report::new(effort.seconds);
    let mut add = |what: &str, measured: anyhow::Result<Vec<Figure>>| match measured {
        Ok(figures) => report.figures.extend(
            figures.into_iter().map(|figure| Figure { what: format!("{what}: {}", figure.what), ..figure }),
        ),
        Err(why) => report.absent.push(format!("{what}: {why:#}")),
    };
    add("the Primary", per_request(&segment));
    add("2 TB", large_device(&segment, 2 * TB));
    if !effort.is_quick() {
        add("16 TB", large_device(&segment, 16 * TB));
    }
    add(&format!("{RESOURCES} resources"), many_resources(&segment));
    Ok(report)
}

fn per_request(segment: &Segment) -> anyhow::Result<Vec<Figure>> {
    let mut pair = Pair::start(segment, 2 << 30)?;
    pair.bring_up()?;
    let seconds = pair.time(&format!("{FIO} --rw=write --bs=1m --iodepth=4 --size=1g --end_fsync=1"))?;
    let transactions: f64 =
        pair.nodes[0].run("lockstep proc drbd | sed -n 's/.* al:\\([0-9]*\\).*/\\1/p'")?.trim().parse()?;
    let mut figures = vec![
        Figure::once("a first sequential GiB", transactions, "activity log transactions", None),
        Figure::once("a first sequential GiB", seconds, "s", None),
    ];
    pair.time("mount -t tracefs tracefs /sys/kernel/tracing")?;
    for (kib, depth, count) in [(4, 1, 5000), (4, 32, 20_000), (1024, 4, 500)] {
        let copied_before = pair.copied_bytes()?;
        let counted = pair.nodes[0].run(&format!(
            "perf stat -x, --log-fd 1 -e {} -p {WORKER} -- \
             {FIO} --rw=randwrite --bs={kib}k --iodepth={depth} --size=32m --io_size={}k --norandommap",
            EVENTS.map(|(event, _)| event).join(","),
            kib * count
        ))?;
        let what = format!("a write of {kib} KiB at depth {depth}");
        let copies = (pair.copied_bytes()? - copied_before) / f64::from(kib * 1024 * count);
        figures.push(Figure::once(what.clone(), copies, "copies", None));
        for (event, unit) in EVENTS {
            let line = counted.lines().find(|line| line.contains(event)).context(event)?;
            match line.split(',').next().unwrap_or_default().parse::<f64>() {
                Ok(total) => figures.push(Figure::once(what.clone(), total / f64::from(count), unit, None)),
                Err(_) => eprintln!("this machine does not count {unit}"),
            }
        }
    }
    pair.on_both("drbdadm down all").map(|()| figures)
}

fn large_device(segment: &Segment, disk_bytes: u64) -> anyhow::Result<Vec<Figure>> {
    let mut pair = Pair::start(segment, disk_bytes)?;
    let up_s = pair.bring_up()?;
    // The default log has up to 2 GiB, whose zeroing would hide the discards.
    let mkfs_s = pair.time("mkfs.xfs -q -l size=64m /dev/drbd0")?;
    pair.time(&format!("{FIO} --rw=write --bs=1m --iodepth=128 --size=256m"))?;
    pair.time("drbdadm invalidate-remote r0; drbdadm disconnect r0; drbdadm connect r0")?;
    pair.nodes[1].run("drbdadm adjust r0")?;
    pair.await_all("cstate", "SyncSource")?;
    pair.time("sleep 1")?;
    let bitmap_mib = (disk_bytes >> 35) as f64;
    let figures = vec![
        Figure::once("up and Primary", up_s, "s", None),
        Figure::once("mkfs.xfs", mkfs_s, "s", None),
        Figure::once(
            "peak memory",
            pair.peak_mib()?,
            "MiB",
            Some(Goal::AtMost(bitmap_mib + OVERHEAD_MIB_MAX)),
        ),
    ];
    pair.on_both("drbdadm down all").map(|()| figures)
}

/// The resources are in DRBD 9's syntax.
fn many_resources(segment: &Segment) -> anyhow::Result<Vec<Figure>> {
    let mut pair = Pair::start(segment, 1 << 20)?;
    let each = format!("for n in $(seq 0 {})", RESOURCES - 1);
    let hosts = Host::ALL
        .map(|seat| {
            format!(
                "on {} {{ node-id {}; address {}:$((7000 + n)); }}",
                seat.name(),
                seat as u8,
                seat.address()
            )
        })
        .join(" ");
    pair.on_both(&format!(
        "set -e; {each}; do truncate -s 16M /run/disk$n\n\
         echo \"resource r$n {{ device minor $n; disk /run/disk$n; {hosts}\n\
         connection-mesh {{ hosts drbd0 drbd1; }} }}\" >/etc/drbd.d/r$n.res; done"
    ))?;
    let up_s = pair.bring_up()?;
    let write = format!("{each}; do echo $text$n | dd of=/dev/drbd$n bs=1M conv=sync oflag=direct; done");
    pair.time(&format!("text=old; {write}"))?;
    let peak_mib = pair.peak_mib()?;
    let restart_s = pair.time(&format!("kill -9 {WORKER}; text=new; {write}"))?;
    pair.await_all("dstate", "UpToDate/UpToDate")?;
    pair.await_all("cstate", "Connected")?;
    pair.on_both(&format!(
        "set -e; drbdadm down all; {each}; do [ $(head -n 1 /run/disk$n) = new$n ]; done"
    ))?;
    Ok(vec![
        Figure::once("up and Primary", up_s, "s", None),
        Figure::once("peak memory", peak_mib, "MiB", None),
        Figure::once("a crash of the worker, and a write to each", restart_s, "s", None),
    ])
}
