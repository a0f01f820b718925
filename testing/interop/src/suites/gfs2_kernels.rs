//! Runs the workloads and linearizability check of `gfs2-shared` on two nodes with the kernel's GFS2, DLM,
//! `dlm_controld` and Corosync.
//!
//! This is the reference: a history that is not linearizable here shows a property of the kernel's GFS2, not
//! an error in the checker.

use std::fs::{self, File};
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use fixtures::cluster::corosync_conf;
use fixtures::subprocess::output;
use history::{Event, Kind, check, counter};
use tempfile::TempDir;

use crate::drbd_node::DrbdNode;
use crate::scenario::{self, Need, Scenario, Selection};
use crate::tutorial::Host;
use crate::uml::{KERNEL, MAILBOX, Node, Segment};

const NEEDS: &[Need] = &[
    Need::Root,
    Need::Path(KERNEL),
    Need::Path("/dev/net/tun"),
    Need::Program("unshare"),
    Need::Program("ip"),
    Need::Program("corosync"),
    Need::Program("dlm_controld"),
    Need::Program("fsck.gfs2"),
];

/// The duration of a workload. It is long because system calls take ten times as long in User Mode Linux.
const WORK_MS: u64 = 10_000;

const DISK_BYTES: u64 = 200 << 20;

/// How long the time stamp counter is sampled to measure its frequency.
const CALIBRATION: Duration = Duration::from_millis(200);

macro_rules! kind {
    ($name:literal, $quick:literal, $kind:ident, $differs:expr) => {
        Scenario {
            name: $name,
            quick: $quick,
            needs: NEEDS,
            run: |table| table.run_workload(Kind::$kind, $differs),
        }
    };
}

/// The tests to run on two kernel GFS2 nodes, one per workload. Each names the violation of linearizability
/// that the kernel is known to show, if any.
const SCENARIOS: &[Scenario<KernelCluster>] = &[
    kind!("data", true, Data, None),
    kind!("mapped", false, Mapped, None),
    // The kernel reads the file's size before it takes the glock.
    kind!("log", false, Log, Some("appends of one node overwrite those of the other")),
    kind!("names", false, Names, None),
    kind!("listing", false, Listing, None),
    kind!("locks", false, Locks, None),
];

/// Runs the selected scenarios of the `gfs2-kernels` suite, and returns whether all passed.
pub fn run(selection: &Selection) -> anyhow::Result<bool> {
    if selection.list || !rustix::process::geteuid().is_root() {
        return scenario::run(SCENARIOS, selection, || bail!("not root"));
    }
    let segment = Segment::enter()?;
    scenario::run(SCENARIOS, selection, || KernelCluster::new(&segment))
}

/// A two-node Corosync cluster of kernel nodes with a shared disk.
struct KernelCluster {
    nodes: Vec<Node>,
    directory: TempDir,
    khz: u64,
}

/// Generates corosync.conf for the two servers of the Pacemaker tutorial.
fn configuration() -> String {
    let totem = "  transport: udpu\n  crypto_cipher: none\n  crypto_hash: none\n  token: 10000\n";
    let nodes = Host::ALL.map(|seat| (seat.name(), seat.address()));
    corosync_conf("pacemaker", totem, &nodes, "  two_node: 1\n  wait_for_all: 0\n")
        + "logging {\n  to_syslog: no\n  to_logfile: yes\n  logfile: /run/corosync.log\n}\n"
}

impl KernelCluster {
    fn new(segment: &Segment) -> anyhow::Result<Self> {
        let directory = tempfile::tempdir()?;
        let disk = directory.path().join("disk");
        File::create(&disk)?.set_len(DISK_BYTES)?;
        let boot = |seat: Host| {
            let node_directory = directory.path().join(seat.name());
            fs::create_dir(&node_directory)?;
            Node::boot(segment, seat, &node_directory, &disk)
        };
        let mut nodes = std::thread::scope(|scope| {
            let nodes = Host::ALL.map(|seat| scope.spawn(move || boot(seat)));
            nodes
                .into_iter()
                .map(|node| node.join().expect("the thread does not panic"))
                .collect::<anyhow::Result<Vec<_>>>()
        })?;
        on_all(&mut nodes, |_| {
            format!(
                "set -e; mkdir -p /etc/corosync /etc/dlm /var/lib/corosync /dev/shm /dev/misc /run/cluster; mount -t tmpfs tmpfs /dev/shm
                 cat >/etc/corosync/corosync.conf <<'END'\n{}END
                 printf 'enable_fencing=0\\nenable_startup_fencing=0\\n' >/etc/dlm/dlm.conf
                 modprobe dlm; modprobe gfs2; mount -t configfs configfs /sys/kernel/config
                 for device in dlm-control dlm-monitor dlm_plock; do
                     minor=$(sed -n \"s/^ *\\([0-9]*\\) $device$/\\1/p\" /proc/misc)
                     [ -e /dev/misc/$device ] || mknod /dev/misc/$device c 10 $minor
                 done
                 corosync; dlm_controld --enable_quorum_lockspace 0",
                configuration()
            )
        })?;
        on_all(&mut nodes, |_| {
            "for try in $(seq 300); do [ $(corosync-quorumtool -l | grep -c drbd) = 2 ] && exit 0; sleep 0.1; done; exit 1".to_owned()
        })?;
        Ok(Self { nodes, directory, khz: counter::khz(CALIBRATION) })
    }

    /// Runs one workload on both kernel nodes and checks that the recorded operations are linearizable.
    /// `differs` describes a known violation, which is printed instead of failing the test.
    fn run_workload(&mut self, kind: Kind, differs: Option<&str>) -> anyhow::Result<()> {
        let interop = std::env::current_exe()?;
        let interop = interop.display();
        self.nodes[0].run("mkfs.gfs2 -O -J 8 -j 2 -p lock_dlm -t pacemaker:pcmk /dev/ubda")?;
        for node in &mut self.nodes {
            node.run("mkdir -p /clustered && mount -t gfs2 -o noatime /dev/ubda /clustered")?;
        }
        self.nodes[0].run(&format!("{interop} prepare /clustered/work"))?;
        let khz = self.khz;
        let begun = Instant::now();
        let name = format!("{kind:?}").to_lowercase();
        on_all(&mut self.nodes, |node| {
            format!(
                "{interop} work /clustered/work --worker {node} --ms {WORK_MS} --kinds {name} --counter-khz {khz} >{MAILBOX}/{name}"
            )
        })?;
        ensure!(begun.elapsed() > Duration::from_millis(WORK_MS), "the workers exited early");
        on_all(&mut self.nodes, |_| "umount /clustered".to_owned())?;
        let mut events: Vec<Event> = Vec::new();
        for seat in Host::ALL {
            let log = fs::read_to_string(self.directory.path().join(seat.name()).join(&name))?;
            for line in log.lines() {
                events.push(serde_json::from_str(line).with_context(|| line.to_owned())?);
            }
        }
        output(std::process::Command::new("fsck.gfs2").arg("-n").arg(self.directory.path().join("disk")))?;
        match (check(&events, &[]), differs) {
            (Ok(summary), _) => println!("    {} operations", summary.done),
            (Err(why), Some(known)) => {
                println!("    {known}: {}", why.to_string().lines().next().unwrap_or_default())
            }
            (Err(why), None) => return Err(why),
        }
        Ok(())
    }
}

/// Runs a script on all nodes concurrently. `script` receives the node's index.
fn on_all(nodes: &mut [Node], script: impl Fn(usize) -> String + Sync) -> anyhow::Result<()> {
    std::thread::scope(|scope| {
        let script = &script;
        let running: Vec<_> = nodes
            .iter_mut()
            .enumerate()
            .map(|(index, node)| scope.spawn(move || node.run(&script(index)).map(drop)))
            .collect();
        running.into_iter().try_for_each(|run| run.join().expect("the thread does not panic"))
    })
}
