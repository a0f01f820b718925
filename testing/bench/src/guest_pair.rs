//! Two guests that run the kernel's DRBD and Lockstep's in turn, on the same disks.

use std::fs::File;

use anyhow::Context;
use interop::drbd_node::DrbdNode;
use interop::tutorial::{Host, ResourceConfig};
use interop::uml::{Emulator, Node, Segment};
use tempfile::TempDir;

use crate::fio::REGION_MIB;

/// The disk size: fio's region plus room for the meta-data.
const DISK_MIB: u64 = REGION_MIB as u64 + 32;

/// A busy guest answers late.
const CONFIG: ResourceConfig = ResourceConfig { net: "ping-timeout 300;", ..ResourceConfig::TUTORIAL };

#[derive(Clone, Copy, Eq, PartialEq)]
pub enum Implementation {
    Kernel,
    /// With this value of `LOCKSTEP_DRBD_FRONTEND`.
    Ours(&'static str),
}

/// The benchmark's two nodes, which run one DRBD implementation at a time.
pub struct Pair {
    nodes: [Node; 2],
    /// The network that the nodes share. Declared after `nodes`, so that it is dropped after them.
    _segment: Segment,
    _directory: TempDir,
}

impl Pair {
    /// Boots the nodes with DRBD disks that are in sync. The script `fill` runs on the kernel's Primary.
    pub fn boot(emulator: Emulator, fill: &str) -> anyhow::Result<Self> {
        if emulator != Emulator::UserModeLinux {
            interop::qemu::install()?;
        }
        let segment = Segment::enter()?;
        let directory = tempfile::Builder::new().prefix("lockstep-bench").tempdir_in("/var/tmp")?;
        let node = |seat: Host| {
            let disk = directory.path().join(format!("{}.img", seat.name()));
            File::create(&disk)?.set_len(DISK_MIB << 20)?;
            Node::boot_in(emulator, &segment, seat, &directory.path().join(seat.name()), &disk)
        };
        let nodes = [node(Host::First)?, node(Host::Second)?];
        let mut pair = Self { nodes, _segment: segment, _directory: directory };
        for node in &mut pair.nodes {
            node.install_lockstep()?;
            node.configure(&CONFIG)?;
            node.run("drbdadm create-md --force r0")?;
        }
        for node in &mut pair.nodes {
            node.run("drbdadm up r0")?;
        }
        let [first, second] = &mut pair.nodes;
        first.run("drbdadm wait-connect r0")?;
        first.await_state("Connected Secondary/Secondary Inconsistent/Inconsistent")?;
        first.run("drbdadm new-current-uuid --clear-bitmap r0/0")?;
        second.await_in_sync()?;
        first.run("drbdadm primary r0")?;
        first.run(fill).context("filling the disks")?;
        pair.down(Implementation::Kernel)?;
        Ok(pair)
    }

    pub fn primary(&mut self) -> &mut Node {
        &mut self.nodes[0]
    }

    pub fn secondary(&mut self) -> &mut Node {
        &mut self.nodes[1]
    }

    pub fn up(&mut self, implementation: Implementation, protocol: char) -> anyhow::Result<()> {
        let uses_ublk = implementation == Implementation::Ours("ublk");
        if uses_ublk {
            self.primary().run("modprobe ublk_drv")?;
        }
        for node in &mut self.nodes {
            node.configure(&ResourceConfig { protocol, ..CONFIG })?;
            node.run(&format!("{}; drbdadm up r0", stage(implementation)))?;
        }
        // Frequent polls would hold up the clock of a guest that counts instructions, and with it DRBD's timers.
        let state = "for i in $(seq 60); do [ \"$(drbdadm dstate r0)\" = UpToDate/UpToDate ] && exit 0; sleep 1; done; exit 1";
        self.nodes[0].run(&format!("{}; {state}", stage(implementation)))?;
        self.nodes[0].run(&format!("{}; drbdadm primary r0", stage(implementation)))?;
        if uses_ublk {
            self.primary().run("ls -d /sys/block/ublkb*").context("the daemon did not use ublk")?;
        }
        Ok(())
    }

    pub fn down(&mut self, implementation: Implementation) -> anyhow::Result<()> {
        for node in &mut self.nodes {
            node.run(&format!("{}; drbdadm down r0", stage(implementation)))?;
        }
        if implementation != Implementation::Kernel {
            // The Primary's next daemon may have another frontend.
            self.nodes[0]
                .run("/run/ours/lockstep drbd stop && while pgrep -f '[d]rbd daemon'; do sleep 0.1; done")?;
        }
        Ok(())
    }
}

/// Returns shell commands to run before a script, so that its `drbdadm` and /dev/drbd0 are those of
/// `implementation`: the kernel's DRBD or Lockstep's.
fn stage(implementation: Implementation) -> String {
    match implementation {
        Implementation::Kernel => "[ -b /dev/drbd0 ] || mknod /dev/drbd0 b 147 0".to_owned(),
        Implementation::Ours(frontend) => format!(
            "export PATH=/run/ours:$PATH LOCKSTEP_DRBD_FRONTEND={frontend}\n\
             [ \"$(stat -c %t /dev/drbd0)\" != 93 ] || rm /dev/drbd0"
        ),
    }
}
