//! A Lockstep node in the QEMU guest, whose kernel has ublk.

use std::path::Path;
use std::time::Duration;

use fixtures::subprocess::Finished;

use crate::drbd_node::DrbdNode;
use crate::tutorial::Host;
use crate::uml::{Emulator, Node, Segment};

/// Without /dev/fuse, a daemon that falls back to a loop device cannot pass a scenario.
const PREPARE: &str = "set -e; rmmod drbd; rm /dev/drbd0 /dev/fuse; modprobe ublk_drv";

/// Removes what a scenario has left. It fails if a device remains, or the kernel has logged a fault.
const RESET: &str = r#"set -e
pkill -f '[d]rbd daemon' || true
for i in $(seq 100); do pgrep -f '[d]rbd (daemon|worker)' || break; sleep 0.1; done
if pgrep -f '[d]rbd (daemon|worker)' || dmesg | grep -E 'BUG|WARNING: CPU|Call Trace'; then exit 1; fi
[ -z "$(losetup --all; ls /sys/class/ublk-char)" ]
rm -rf /run/lockstep /var/log/lockstep /var/lib/lockstep /var/lib/drbd/* /etc/drbd.d/* /dev/own
ln -sfn ubda /dev/xvdb1; ln -sfn ubda /dev/xvdf1"#;

/// Dropping the node cuts its power.
pub struct UblkNode {
    node: Node,
    protocol_max: Option<u32>,
}

impl UblkNode {
    pub fn boot(segment: &Segment, seat: Host, shared_dir: &Path, disk: &Path) -> anyhow::Result<Self> {
        let mut node = Node::boot_in(Emulator::Qemu, segment, seat, shared_dir, disk)?;
        node.install_lockstep()?;
        node.run(&format!("{PREPARE}; ip -6 addr add {}/64 dev vec0 nodad", seat.address_v6()))?;
        Ok(Self { node, protocol_max: None })
    }

    /// Prepares a node whose resources are down for another scenario.
    pub fn reset(&mut self) -> anyhow::Result<()> {
        self.node.run(RESET).map(drop)
    }
}

impl DrbdNode for UblkNode {
    fn seat(&self) -> Host {
        self.node.seat()
    }

    fn shared_dir(&self) -> &Path {
        self.node.shared_dir()
    }

    fn shared_dir_inside(&self) -> String {
        self.node.shared_dir_inside()
    }

    fn limit_protocol(&mut self, version: Option<u32>) {
        self.protocol_max = version;
    }

    fn finish(&mut self, script: &str, limit: Duration) -> anyhow::Result<Finished> {
        let protocol = self.protocol_max.map(|version| format!("LOCKSTEP_PROTOCOL_MAX={version}"));
        let environment = format!("export PATH=/run/ours:$PATH {}", protocol.unwrap_or_default());
        self.node.finish(&format!("{environment}\n{script}"), limit)
    }
}
