//! /dev/drbd0 as a ublk device. Lockstep runs in QEMU, and its peer is the kernel's DRBD in User Mode Linux.

use std::fs::{self, File};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::ensure;
use tempfile::TempDir;

use crate::drbd_node::DrbdNode;
use crate::qemu;
use crate::scenario::{self, Need, Scenario, Selection};
use crate::tutorial::{DISK_BYTES, Host, ResourceConfig, USABLE_BYTES};
use crate::uml::{Emulator, KERNEL, MAILBOX, Node, Segment};

/// The scenarios, as shell functions for Lockstep's node.
const SCRIPT: &str = include_str!("ublk/scenarios.sh");
const SCRIPT_TIME_MAX: Duration = Duration::from_secs(400);

/// Emulated nodes on a busy host answer late.
const CONFIG: ResourceConfig = ResourceConfig { net: "ping-timeout 100;", ..ResourceConfig::TUTORIAL };

const NEEDS: &[Need] = &[
    Need::Root,
    Need::Path(KERNEL),
    Need::Path("/dev/net/tun"),
    Need::Program("dmsetup"),
    Need::Program("drbdadm"),
    Need::Program("fio"),
    Need::Program("fsck.gfs2"),
    Need::Program("udevadm"),
];

const fn scenario(name: &'static str, run: fn(&mut Stage) -> anyhow::Result<()>) -> Scenario<Stage> {
    Scenario { name, quick: false, needs: NEEDS, run }
}

const SCENARIOS: &[Scenario<Stage>] = &[
    Scenario { quick: true, ..scenario("data", |stage| stage.play("data")) },
    scenario("hung-disk", |stage| stage.play("hung_disk")),
    scenario("roles", |stage| stage.play("roles")),
    scenario("secondary", |stage| stage.play("secondary")),
    scenario("secondary-restarts", |stage| stage.play("secondary_restarts")),
    Scenario { quick: true, ..scenario("worker-restarts", |stage| stage.play("worker_restarts")) },
    scenario("daemon-lost", |stage| stage.play("daemon_lost")),
    scenario("io-errors", |stage| stage.play("io_errors")),
    scenario("resize", |stage| stage.play("resize")),
    scenario("gfs2", |stage| stage.play("gfs2")),
    scenario("udev", |stage| stage.play("udev")),
    scenario("fallback", |stage| stage.play("fallback")),
    scenario("peer-lost", Stage::peer_lost),
    scenario("power-cut", Stage::power_cut),
];

struct Stage {
    /// Lockstep's node and the kernel's. They are booted again after a failed scenario.
    nodes: Option<[Node; 2]>,
    segment: Segment,
    directory: TempDir,
}

fn call(node: &mut Node, function: &str) -> anyhow::Result<()> {
    let finished = node.finish(&format!("{SCRIPT}\n{function}"), SCRIPT_TIME_MAX)?;
    ensure!(finished.status == Some(0), "{function}:\n{}{}", finished.stderr, finished.stdout);
    Ok(())
}

impl Stage {
    fn disk(&self, seat: Host) -> PathBuf {
        self.directory.path().join(format!("{}.img", seat.name()))
    }

    fn boot(&self, emulator: Emulator, seat: Host) -> anyhow::Result<Node> {
        let shared_dir = self.directory.path().join(seat.name());
        let mut node = Node::boot_in(emulator, &self.segment, seat, &shared_dir, &self.disk(seat))?;
        node.configure(&CONFIG)?;
        Ok(node)
    }

    fn boot_ours(&self) -> anyhow::Result<Node> {
        let mut node = self.boot(Emulator::Qemu, Host::First)?;
        node.install_lockstep()?;
        for (number, rules) in [
            (55, include_str!("../../../../crates/lockstep/units/55-lockstep-drbd.rules")),
            (65, include_str!("../../../../crates/lockstep/units/65-lockstep-drbd.rules")),
        ] {
            let name = format!("{number}-lockstep-drbd.rules");
            fs::write(node.shared_dir().join(&name), rules)?;
            node.run(&format!("cp {MAILBOX}/{name} /etc/udev/rules.d"))?;
        }
        call(&mut node, "prepare")?;
        Ok(node)
    }

    /// Returns the nodes, in sync and with Lockstep's as Primary.
    fn take_nodes(&mut self) -> anyhow::Result<[Node; 2]> {
        if let Some(nodes) = self.nodes.take() {
            return Ok(nodes);
        }
        for seat in Host::ALL {
            File::create(self.disk(seat))?.set_len(DISK_BYTES)?;
        }
        let mut ours = self.boot_ours()?;
        let mut kernel = self.boot(Emulator::UserModeLinux, Host::Second)?;
        kernel.run("drbdadm create-md --force r0 && drbdadm up r0")?;
        call(&mut ours, "create")?;
        Ok([ours, kernel])
    }

    fn play(&mut self, function: &str) -> anyhow::Result<()> {
        let nodes = self.take_nodes()?;
        self.finish(nodes, function)
    }

    /// Runs a function on Lockstep's node, and then compares the disks.
    fn finish(&mut self, mut nodes: [Node; 2], function: &str) -> anyhow::Result<()> {
        call(&mut nodes[0], &format!("{function}; settle"))?;
        let [first, second] = Host::ALL.map(|seat| fs::read(self.disk(seat)));
        ensure!(first?[..USABLE_BYTES as usize] == second?[..USABLE_BYTES as usize], "the disks differ");
        self.nodes = Some(nodes);
        Ok(())
    }

    fn peer_lost(&mut self) -> anyhow::Result<()> {
        let [mut ours, kernel] = self.take_nodes()?;
        call(&mut ours, "start_load")?;
        drop(kernel);
        call(&mut ours, "finish_load_alone")?;
        let mut kernel = self.boot(Emulator::UserModeLinux, Host::Second)?;
        kernel.run("drbdadm up r0")?;
        self.finish([ours, kernel], "in_sync")
    }

    /// The kernel's node must find every synced file after Lockstep's has lost power.
    fn power_cut(&mut self) -> anyhow::Result<()> {
        let [mut ours, mut kernel] = self.take_nodes()?;
        call(&mut ours, "start_synced_files")?;
        let list = ours.shared_dir().join("synced");
        drop(ours);
        fs::copy(list, kernel.shared_dir().join("synced"))?;
        kernel.await_state("WFConnection *")?;
        kernel.run(&format!(
            "set -e; drbdadm primary r0; mount -t ext4 /dev/drbd0 /mnt; md5sum --check --quiet {MAILBOX}/synced\n\
             umount /mnt; e2fsck -fn /dev/drbd0; drbdadm secondary r0"
        ))?;
        let ours = self.boot_ours()?;
        self.finish([ours, kernel], "rejoin")
    }
}

pub fn run(selection: &Selection) -> anyhow::Result<bool> {
    if selection.list || !rustix::process::geteuid().is_root() {
        return scenario::run(SCENARIOS, selection, || anyhow::bail!("not root"));
    }
    qemu::install()?;
    let segment = Segment::enter()?;
    scenario::run(SCENARIOS, selection, || {
        Ok(Stage { nodes: None, segment, directory: tempfile::tempdir()? })
    })
}
