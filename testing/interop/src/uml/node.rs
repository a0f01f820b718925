//! A machine with its own kernel as one of the tutorial's two servers.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use fixtures::subprocess::{Finished, output};

use super::{Emulator, MAILBOX, Machine, Segment};
use crate::drbd_node::DrbdNode;
use crate::tutorial::Host;

/// A running node. Dropping it cuts its power.
pub struct Node {
    seat: Host,
    machine: Machine,
}

impl Node {
    /// Boots the server `seat` in User Mode Linux, as [`Machine::boot`] does.
    pub fn boot(segment: &Segment, seat: Host, shared_dir: &Path, disk: &Path) -> anyhow::Result<Self> {
        Self::boot_in(Emulator::UserModeLinux, segment, seat, shared_dir, disk)
    }

    pub fn boot_in(
        emulator: Emulator,
        segment: &Segment,
        seat: Host,
        shared_dir: &Path,
        disk: &Path,
    ) -> anyhow::Result<Self> {
        Ok(Self {
            seat,
            machine: Machine::boot(emulator, segment, seat.name(), seat.address(), shared_dir, disk)?,
        })
    }

    /// Copies a program to /run/ours/`name`, because the node cannot see all of the host's paths. It is then in the
    /// node's memory, so its symbols are left out.
    pub fn install(&mut self, program: &Path, name: &str) -> anyhow::Result<()> {
        output(Command::new("strip").arg("-o").arg(self.shared_dir().join(name)).arg(program))?;
        self.run(&format!("mkdir -p /run/ours && cp {MAILBOX}/{name} /run/ours")).map(drop)
    }

    /// Makes the program under test available in /run/ours, as `lockstep`, `drbdadm` and `drbdsetup`.
    pub fn install_lockstep(&mut self) -> anyhow::Result<()> {
        self.install(&fixtures::program(), "lockstep")?;
        self.run("modprobe fuse && cd /run/ours && ln -s lockstep drbdadm && ln -s lockstep drbdsetup")
            .map(drop)
    }
}

impl DrbdNode for Node {
    fn seat(&self) -> Host {
        self.seat
    }

    fn shared_dir(&self) -> &Path {
        self.machine.shared_dir()
    }

    fn shared_dir_inside(&self) -> String {
        MAILBOX.to_owned()
    }

    fn finish(&mut self, script: &str, limit: Duration) -> anyhow::Result<Finished> {
        self.machine.finish(script, limit)
    }
}
