//! A lab cluster whose servers share one disk image, as over a SAN.

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use fixtures::subprocess::output;
use fixtures::{TestLab, cluster};
use history::{Event, Kind, Summary, check};

use super::faults::Fault;
use crate::loop_device::LoopDevice;

const SERVERS: [(&str, &str); 16] = [
    ("a", "10.1.0.2"),
    ("b", "10.1.0.3"),
    ("c", "10.1.0.4"),
    ("d", "10.1.0.5"),
    ("e", "10.1.0.6"),
    ("f", "10.1.0.7"),
    ("g", "10.1.0.8"),
    ("h", "10.1.0.9"),
    ("i", "10.1.0.10"),
    ("j", "10.1.0.11"),
    ("k", "10.1.0.12"),
    ("l", "10.1.0.13"),
    ("m", "10.1.0.14"),
    ("n", "10.1.0.15"),
    ("o", "10.1.0.16"),
    ("p", "10.1.0.17"),
];

/// The name and address of the lab server that acts as quorum witness, which breaks ties in a two-node test
/// cluster.
const WITNESS: cluster::Witness<'static> = cluster::Witness { server: "w", address: "10.1.0.4" };

/// The timeout for the cluster to settle after any change.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(30);

/// How long the test workload runs on each server, in milliseconds.
const WORK_MS: u64 = 4000;
const FAULT_DELAY: Duration = Duration::from_secs(1);

/// How long the shared GFS2 test runs one last workload on a node that survived the injected fault.
const FINAL_WORK_MS: u64 = 300;

const DISK_BYTES: u64 = 300 << 20;

/// The parameters of one scenario: cluster size, workloads and fault.
pub struct TestPlan {
    /// Number of servers, at most 16.
    pub nodes: usize,
    /// The kinds of file operations that every server runs on the shared GFS2 during the test.
    pub kinds: &'static [Kind],
    /// The fault to inject during the workload.
    pub fault: &'static Fault,
}

/// A cluster.conf for two nodes that can fence each other.
const CLUSTER_CONF: &str = r#"<cluster name="lab">
 <clusternodes>
  <clusternode name="a" nodeid="1"><fence><method name="1"><device name="pdu" port="1"/></method></fence></clusternode>
  <clusternode name="b" nodeid="2"><fence><method name="1"><device name="pdu" port="2"/></method></fence></clusternode>
 </clusternodes>
 <fencedevices><fencedevice name="pdu" agent="fence_pdu" action="off"/></fencedevices>
</cluster>"#;

/// The size to which the test shrinks a node's loop device to simulate a disk failure. Only the GFS2
/// superblock stays readable.
const FAILED_DISK_BYTES: u64 = 128 << 10;

/// A running test cluster of lab servers (containers that stand in for machines), with the lock manager
/// started. Each server has its own loop device on a common disk image.
pub struct Stage {
    /// The test lab: containers that stand in for servers, named `a`, `b` and so on.
    pub lab: TestLab,
    fence_agent: Option<&'static str>,
    devices: Vec<LoopDevice>,
    disk: tempfile::NamedTempFile,
}

impl Stage {
    /// Boots the lab servers (containers that stand in for machines) that the test plan `course` needs, and
    /// starts their cluster and lock manager.
    pub fn up(course: &TestPlan) -> Self {
        let nodes = course.nodes;
        let fence_agent = course.fault.fence_agent;
        // Not in /tmp: the kernel node that reads the disk has its own /tmp.
        let disk = tempfile::NamedTempFile::new_in("/var/tmp").expect("there is room for a disk");
        disk.as_file().set_len(DISK_BYTES).expect("there is room for a disk");
        let lab = TestLab::pair("gfs2-shared");
        SERVERS[2..nodes].iter().for_each(|(server, _)| lab.boot(server, &["net"]));
        if let Some(agent) = fence_agent {
            for (server, _) in &SERVERS[..nodes] {
                lab.inside(
                    server,
                    &format!(
                        "mkdir -p /etc/cluster && echo '{CLUSTER_CONF}' > /etc/cluster/cluster.conf && cd /usr/local/sbin && \
                         printf '#!/bin/sh\n{agent}\n' > fence_pdu && chmod +x fence_pdu"
                    ),
                );
            }
        }
        let witness = (nodes == 2 && fence_agent.is_none()).then(|| {
            lab.boot(WITNESS.server, &["net"]);
            &WITNESS
        });
        cluster::start(&lab, &SERVERS[..nodes], witness);
        let devices = (0..nodes).map(|_| LoopDevice::bind(disk.path()).expect("there is a loop device"));
        let stage = Self { lab, fence_agent, devices: devices.collect(), disk };
        stage.wait();
        stage.lab.wait_until(SETTLE_TIMEOUT, "a", "crm configure primitive dlm ocf:pacemaker:controld");
        stage.lab.inside("a", "crm -w configure clone dlms dlm");
        stage
    }

    /// Returns whether this running test cluster has the number of servers and the fencing setup that the
    /// test plan `course` needs, so that it can be reused.
    pub fn is_for(&self, course: &TestPlan) -> bool {
        (self.nodes(), self.fence_agent) == (course.nodes, course.fault.fence_agent)
    }

    /// The disk image behind all servers' loop devices.
    pub fn disk(&self) -> &std::path::Path {
        self.disk.path()
    }

    fn nodes(&self) -> usize {
        self.devices.len()
    }

    /// Shrinks one node's loop device, so that nearly all its I/O fails.
    pub fn fail_disk(&self, node: usize) {
        self.devices[node].limit(FAILED_DISK_BYTES).expect("the loop device is bound");
    }

    /// Waits until every server sees all servers as members.
    fn wait(&self) {
        let all = format!("test $(corosync-quorumtool -l | grep -cE '^ +[1-9][0-9]* ') = {}", self.nodes());
        SERVERS[..self.nodes()]
            .iter()
            .for_each(|(server, _)| self.lab.wait_until(SETTLE_TIMEOUT, server, &all));
    }

    /// Ends all faults, restarts dead cluster daemons, and waits for full membership.
    pub fn heal(&self) {
        self.lab.fault(&["heal", "--all"]);
        self.devices.iter().for_each(|device| device.limit(0).expect("the loop device is bound"));
        for (server, _) in &SERVERS[..self.nodes()] {
            if self.lab.ssh(server, "corosync-quorumtool -l").status != 0 {
                cluster::daemon(&self.lab, server, "cluster daemon");
            }
        }
        self.wait();
    }

    /// Creates a `lock_dlm` file system with one journal of `journal_mib` MiB per server.
    pub fn format(&self, journal_mib: u32) -> anyhow::Result<()> {
        let nodes = self.nodes().to_string();
        let size = journal_mib.to_string();
        let mut make = Command::new("mkfs.gfs2");
        // Use small resource groups, so that there are several.
        make.args(["-O", "-r", "32", "-J", &size, "-j", &nodes, "-p", "lock_dlm", "-t", "lab:g"]);
        // Format the image directly, because each loop device has its own cache.
        output(make.arg(self.disk.path())).map(drop)
    }

    /// Mounts the file system at `/clustered` on server number `node`, with `noatime`.
    pub fn mount(&self, node: usize) {
        self.mount_with(node, "noatime");
    }

    /// Mounts the file system at `/clustered` on server number `node`, with `options`.
    pub fn mount_with(&self, node: usize, options: &str) {
        let device = self.devices[node].path();
        let words = format!("mkdir -p /clustered && mount -t gfs2 -o {options} {device} /clustered");
        self.lab.wait_until(SETTLE_TIMEOUT, SERVERS[node].0, &words);
    }

    /// Unmounts the file system on server number `node`, if it is mounted.
    pub fn unmount(&self, node: usize) {
        // Fall back to a lazy unmount only if the daemon is dead.
        let words = "! mountpoint -q /clustered 2>/dev/null || umount /clustered || \
                     { ! stat -f /clustered && umount -l /clustered; }";
        self.lab.wait_until(SETTLE_TIMEOUT, SERVERS[node].0, words);
    }

    /// Extends the disk image by `bytes`, and updates the size of every loop device.
    pub fn enlarge(&self, bytes: u64) {
        let file = self.disk.as_file();
        let size = file.metadata().expect("the file is open").len();
        file.set_len(size + bytes).expect("there is room for a disk");
        for device in &self.devices {
            output(Command::new("losetup").arg("--set-capacity").arg(device.path()))
                .expect("the disk is a loop device");
        }
    }

    /// Freezes the file system from `server`, copies the disk, thaws, and checks the copy with fsck.gfs2.
    pub fn copy_frozen(&self, server: &str) {
        let copy = tempfile::NamedTempFile::new().expect("there is room for a copy");
        // Retry, because the server may not have noticed the previous thaw yet.
        self.lab.wait_until(SETTLE_TIMEOUT, server, "lockstep gfs2 freeze /clustered");
        let copied = std::fs::copy(self.disk.path(), copy.path());
        self.lab.inside(server, "lockstep gfs2 thaw /clustered");
        copied.expect("there is room for a copy");
        // Only after the thaw: fsck.gfs2 starts with sync(2), which would block on the frozen file system.
        output(Command::new("fsck.gfs2").arg("-n").arg(copy.path())).expect("the frozen copy is consistent");
    }

    /// Prints the end of every server's cluster log.
    pub fn print_logs(&self) {
        for (server, _) in &SERVERS[..self.nodes()] {
            println!("    {server}:\n{}", self.lab.ssh(server, "tail -n 25 /var/log/cluster").text());
        }
    }

    /// Starts a process on server number `node` that operates on the shared GFS2 for `ms` milliseconds. It
    /// prints its operations on standard output, for the later consistency check.
    fn work(&self, node: usize, worker: u32, ms: u64, course: &TestPlan) -> anyhow::Result<Child> {
        let program = std::env::current_exe()?;
        let kinds: Vec<String> = course.kinds.iter().map(|kind| format!("{kind:?}").to_lowercase()).collect();
        // If a node may fail, every operation is synced, so that no other node observes a change that is then
        // lost.
        let how = if course.fault.victims.is_empty() { "" } else { "--threads 1 --stable" };
        let words = format!(
            "{} work /clustered/work --worker {worker} --ms {ms} --kinds {} {how}",
            program.display(),
            kinds.join(",")
        );
        let mut command = self.lab.command("nova", &["ssh", SERVERS[node].0, &words]);
        command.stdout(Stdio::piped()).spawn().context("nova")
    }

    /// Runs one shared GFS2 test: formats and mounts the disk, runs the workload while the plan's fault is
    /// injected, and then checks the recorded operations and the file system for consistency.
    pub fn run(&self, course: &TestPlan) -> anyhow::Result<Summary> {
        self.format(8)?;
        (0..self.nodes()).for_each(|node| self.mount(node));
        let program = std::env::current_exe()?;
        self.lab.inside("a", &format!("{} prepare /clustered/work", program.display()));

        let workers: Vec<Child> = (0..self.nodes())
            .map(|node| self.work(node, node as u32, WORK_MS, course))
            .collect::<anyhow::Result<_>>()?;
        let readers: Vec<_> =
            workers.into_iter().map(|worker| std::thread::spawn(|| collect_events(worker))).collect();
        std::thread::sleep(FAULT_DELAY);
        (course.fault.inject)(self);
        let mut events = Vec::new();
        for (node, reader) in readers.into_iter().enumerate() {
            let end = Instant::now() + SETTLE_TIMEOUT;
            while !reader.is_finished() {
                ensure!(Instant::now() < end, "{} did not finish its workload", SERVERS[node].0);
                std::thread::sleep(Duration::from_millis(10));
            }
            events.extend(reader.join().expect("the reader thread does not panic")?);
        }
        let survivor = (0..self.nodes()).find(|node| !course.fault.victims.contains(node)).unwrap_or(0);
        events.extend(collect_events(self.work(survivor, 100, FINAL_WORK_MS, course)?)?);

        self.heal();
        (0..self.nodes()).for_each(|node| self.unmount(node));
        let broken: Vec<u32> = course.fault.victims.iter().map(|node| *node as u32).collect();
        let summary = check(&events, &broken)?;
        output(Command::new("fsck.gfs2").arg("-n").arg(self.disk.path()))?;
        Ok(summary)
    }
}

/// Reads the JSON events that a test workload process prints, one per line, and waits for it to exit. A
/// truncated last line is ignored.
fn collect_events(mut worker: Child) -> anyhow::Result<Vec<Event>> {
    let lines = BufReader::new(worker.stdout.take().context("the worker's output is piped")?).lines();
    let events = lines.map_while(Result::ok).map_while(|line| serde_json::from_str(&line).ok()).collect();
    worker.wait()?;
    Ok(events)
}
