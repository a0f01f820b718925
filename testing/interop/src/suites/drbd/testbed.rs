//! The test bed: two node positions on one network segment, each of which runs the kernel's DRBD or Lockstep.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, bail, ensure};
use fixtures::subprocess::{Finished, output};
use tempfile::TempDir;

use super::ublk_node::UblkNode;
use crate::drbd_node::DrbdNode;
use crate::lockstep_node::{self, LockstepNode};
use crate::loop_device::LoopDevice;
use crate::tutorial::{DISK_BYTES, Host, ResourceConfig, USABLE_BYTES};
use crate::uml::{self, Node, Segment};

/// The DRBD implementation that a node runs.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Implementation {
    Kernel,
    /// The test node runs Lockstep's DRBD daemon.
    Ours,
}

impl Implementation {
    /// Returns the other implementation.
    pub fn other(self) -> Self {
        match self {
            Self::Kernel => Self::Ours,
            Self::Ours => Self::Kernel,
        }
    }
}

/// What Lockstep's nodes make /dev/drbdN from.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Frontend {
    /// They run in containers.
    Loop,
    /// They run in QEMU.
    Ublk,
}

/// A running node of either implementation.
pub enum PairNode {
    Kernel(Node),
    Container(LockstepNode),
    Ublk(UblkNode),
}

impl PairNode {
    pub fn implementation(&self) -> Implementation {
        if matches!(self, Self::Kernel(_)) { Implementation::Kernel } else { Implementation::Ours }
    }

    /// Prepares a guest for another scenario, with a zeroed disk. Returns `None` if anything is still in use.
    fn emptied(mut self) -> Option<Self> {
        if let Self::Ublk(node) = &mut self {
            node.reset().ok()?;
        }
        let script = "for i in $(seq 20); do blkdiscard -z /dev/ubda 2>&1 && exit 0; sleep 0.1; done; exit 1";
        self.run(script).is_ok().then_some(self)
    }

    fn view(&self) -> &dyn DrbdNode {
        match self {
            Self::Kernel(node) => node,
            Self::Container(node) => node,
            Self::Ublk(node) => node,
        }
    }

    fn side(&mut self) -> &mut dyn DrbdNode {
        match self {
            Self::Kernel(node) => node,
            Self::Container(node) => node,
            Self::Ublk(node) => node,
        }
    }
}

impl DrbdNode for PairNode {
    fn seat(&self) -> Host {
        self.view().seat()
    }

    fn shared_dir(&self) -> &Path {
        self.view().shared_dir()
    }

    fn shared_dir_inside(&self) -> String {
        self.view().shared_dir_inside()
    }

    fn limit_protocol(&mut self, version: Option<u32>) {
        self.side().limit_protocol(version);
    }

    fn finish(&mut self, script: &str, limit: std::time::Duration) -> anyhow::Result<Finished> {
        self.side().finish(script, limit)
    }
}

/// The fixture that all DRBD interoperability tests share: the test network, the nodes' disk images, and
/// booted guests that are kept for reuse.
pub struct Testbed {
    frontend: Frontend,
    /// The guests that no scenario is using. They are kept, because booting takes seconds.
    idle: Vec<PairNode>,
    /// The network that connects the test nodes. It is declared after the idle nodes, so that it is dropped
    /// after them.
    segment: Segment,
    scratch_dir: TempDir,
}

impl Testbed {
    pub fn new(segment: Segment, frontend: Frontend) -> anyhow::Result<Self> {
        Ok(Self { frontend, idle: Vec::new(), segment, scratch_dir: tempfile::tempdir()? })
    }

    /// Returns the network segment that connects the nodes.
    pub fn segment(&self) -> &Segment {
        &self.segment
    }

    /// Plugs in or pulls the network cable of the Lockstep node on the host `seat`.
    pub fn set_cable(&self, seat: Host, is_plugged: bool) -> anyhow::Result<()> {
        match (self.frontend, is_plugged) {
            (Frontend::Loop, _) => self.segment.set_cable(&lockstep_node::bridge_port(seat), is_plugged),
            (Frontend::Ublk, true) => self.segment.reconnect(&uml::tap(seat.name())),
            (Frontend::Ublk, false) => self.segment.isolate(&uml::tap(seat.name())),
        }
    }

    /// Returns the path of the disk image of the test host `seat`.
    pub fn disk(&self, seat: Host) -> PathBuf {
        self.scratch_dir.path().join(format!("{}.img", seat.name()))
    }

    /// Returns the directory for files that outlive the test node on the host `seat`.
    pub fn shelf(&self, seat: Host) -> PathBuf {
        self.scratch_dir.path().join(seat.name())
    }

    /// Starts a test node on the host `seat`, with an empty disk and the resource configured, but not up.
    pub fn start_node(
        &mut self,
        seat: Host,
        implementation: Implementation,
        config: &ResourceConfig,
    ) -> anyhow::Result<PairNode> {
        let idle = self.idle.iter().position(|node| node.seat() == seat).map(|at| self.idle.swap_remove(at));
        // Stop an idle node that cannot be reused before its disk goes to another node.
        let empty = idle.filter(|node| node.implementation() == implementation).and_then(PairNode::emptied);
        let mut member = match empty {
            Some(node) => node,
            None => {
                File::create(self.disk(seat))?.set_len(DISK_BYTES)?;
                self.take_over(seat, implementation)?
            }
        };
        member.configure(config)?;
        Ok(member)
    }

    /// Starts an unconfigured test node on the host `seat`, with the disk as the previous node left it.
    pub fn take_over(&mut self, seat: Host, implementation: Implementation) -> anyhow::Result<PairNode> {
        self.idle.retain(|node| node.seat() != seat);
        let disk = self.disk(seat);
        let directory = self.shelf(seat);
        match (implementation, self.frontend) {
            (Implementation::Kernel, _) => {
                let mut node = Node::boot(&self.segment, seat, &directory, &disk)?;
                node.run(&format!("ip -6 addr add {}/64 dev vec0 nodad", seat.address_v6()))?;
                Ok(PairNode::Kernel(node))
            }
            (Implementation::Ours, Frontend::Loop) => {
                LockstepNode::start(&self.segment, seat, &directory, &disk).map(PairNode::Container)
            }
            (Implementation::Ours, Frontend::Ublk) => {
                UblkNode::boot(&self.segment, seat, &directory, &disk).map(PairNode::Ublk)
            }
        }
    }

    /// Ends a scenario: takes both nodes down, and checks that their disks have the same data and UUIDs.
    pub fn finish(&mut self, nodes: [PairNode; 2]) -> anyhow::Result<()> {
        self.shut_down(nodes)?;
        self.compare_disks()?;
        self.compare_generations()
    }

    /// Takes the resource down on both nodes, and keeps guests for the next scenario.
    pub fn shut_down(&mut self, nodes: [PairNode; 2]) -> anyhow::Result<()> {
        for mut member in nodes {
            member.run("drbdadm down r0; sync")?;
            if !matches!(member, PairNode::Container(_)) {
                self.idle.push(member);
            }
        }
        Ok(())
    }

    /// Returns the user data on the disk of the test host `seat`, without the metadata.
    pub fn content(&self, seat: Host) -> anyhow::Result<Vec<u8>> {
        let mut content = Vec::new();
        File::open(self.disk(seat))?.take(USABLE_BYTES).read_to_end(&mut content)?;
        ensure!(content.len() as u64 == USABLE_BYTES, "{}'s disk has {} bytes", seat.name(), content.len());
        Ok(content)
    }

    /// Checks that both disks hold the same user data.
    pub fn compare_disks(&self) -> anyhow::Result<()> {
        let sides = [self.content(Host::First)?, self.content(Host::Second)?];
        match (0..sides[0].len()).find(|&at| sides[0][at] != sides[1][at]) {
            Some(at) => bail!("the disks differ from byte {at} (sector {}) on", at / 512),
            None => Ok(()),
        }
    }

    /// Returns the fields of `drbdmeta get-gi` for the disk of the test host `seat`: the current, bitmap and
    /// two history UUIDs, then the flags.
    pub fn generations(&self, seat: Host) -> anyhow::Result<Vec<String>> {
        let device = LoopDevice::bind(&self.disk(seat))?;
        let args = ["--force", "0", "v08", device.path(), "internal", "get-gi"];
        let line = output(Command::new("drbdmeta").args(args))?;
        Ok(line.trim().split(':').map(str::to_owned).collect())
    }

    /// Checks with drbdmeta that both disks have the same current UUID and no bitmap UUID.
    fn compare_generations(&self) -> anyhow::Result<()> {
        let sides = [self.generations(Host::First)?, self.generations(Host::Second)?];
        let without_role = |side: &[String]| -> anyhow::Result<u64> {
            let text = side.first().context("an identifier")?;
            // The lowest bit only records whether the node was Primary.
            Ok(u64::from_str_radix(text.trim_start_matches("0x"), 16)? & !1)
        };
        ensure!(without_role(&sides[0])? == without_role(&sides[1])?, "generations {sides:?}");
        let none = |text: &String| text.trim_start_matches("0x").chars().all(|digit| digit == '0');
        ensure!(sides.iter().all(|side| side.get(1).is_some_and(none)), "bitmap generations {sides:?}");
        Ok(())
    }
}
