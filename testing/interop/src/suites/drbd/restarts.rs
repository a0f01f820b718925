//! Lockstep's worker is upgraded and killed while a kernel peer is Primary too, and both write.

use super::handlers;
use super::setup::{MIXED, in_sync};
use super::testbed::Testbed;
use crate::drbd_node::DrbdNode;
use crate::tutorial::{Host, ResourceConfig};

/// Writes numbered blocks from block `$first` on, until /run/stop exists, and lists the acknowledged ones in /run/acked.
const WRITER: &str = "rm -f /run/stop /run/ended /run/fenced; : >/run/acked
(for i in $(seq $first $((first + 1999))); do
    [ -e /run/stop ] && break
    printf '%4096d' $i | dd of=/dev/drbd0 bs=4k seek=$i iflag=fullblock oflag=direct || exit
    echo $i >>/run/acked; sleep 0.05
done; echo >/run/ended) >/dev/null 2>&1 &";

const WRITER_PROGRESSES: &str = "before=$(wc -l </run/acked)
for i in $(seq 300); do [ $(wc -l </run/acked) -gt $((before + 2)) ] && exit 0; sleep 0.1; done; exit 1";

const STOP_WRITER: &str =
    "touch /run/stop; for i in $(seq 300); do [ -e /run/ended ] && exit 0; sleep 0.1; done; exit 1";

const CHECK_BLOCKS: &str = "for i in $(cat /run/acked); do
    [ $(dd if=/dev/drbd0 bs=4k skip=$i count=1 iflag=direct 2>/dev/null) = $i ] || { echo block $i is lost; exit 1; }
done";

/// An upgrade must not make the kernel run its handler. A crash does, and this handler gives no verdict.
pub fn beside_the_kernel(table: &mut Testbed, policy: &'static str) -> anyhow::Result<()> {
    let config = ResourceConfig {
        net: "allow-two-primaries; ping-timeout 30;",
        disk: policy,
        ..ResourceConfig::TUTORIAL
    };
    let mut nodes = in_sync(table, MIXED, &config, Host::First)?;
    let kernel = Host::First as usize;
    let ours = Host::Second as usize;
    nodes[ours].run("drbdadm primary r0")?;
    for (part, node) in nodes.iter_mut().enumerate() {
        handlers::add(node, &[("fence-peer", "echo >/run/fenced; exit 1")])?;
        node.run(&format!("first={}; {WRITER}", part * 2000))?;
        node.run(WRITER_PROGRESSES)?;
    }
    let kill = "kill -9 $(pgrep --ns $$ --nslist pid -f '[d]rbd worker')";
    for (restart, is_fenced) in [("lockstep drbd upgrade", false), (kill, !policy.is_empty())] {
        nodes[ours].run(restart)?;
        for node in nodes.iter_mut().rev() {
            node.run(WRITER_PROGRESSES)?;
            node.await_state("Connected Primary/Primary UpToDate/UpToDate")?;
        }
        nodes[kernel].run(if is_fenced { "[ -e /run/fenced ]" } else { "! [ -e /run/fenced ]" })?;
    }
    for node in &mut nodes {
        node.run(STOP_WRITER)?;
        node.run(CHECK_BLOCKS)?;
        node.run("drbdadm secondary r0")?;
    }
    table.finish(nodes)
}
