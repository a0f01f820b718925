//! Tests of `on-congestion pull-ahead`.

use anyhow::ensure;

use super::setup::{MIXED, in_sync, seat_of};
use super::testbed::{Implementation, Testbed};
use crate::drbd_node::DrbdNode;
use crate::tutorial::ResourceConfig;

/// A shell command that prints the DRBD log of a test node: dmesg for the kernel's DRBD, or the log file for
/// Lockstep's.
const LOG: &str = "if [ -e /proc/drbd ]; then dmesg; else cat /var/log/lockstep/drbd.log; fi";

/// Exceeds `congestion-fill` on the Primary. It must go Ahead and its peer Behind, and a resync must follow
/// when the load ends.
pub fn pulls_ahead(table: &mut Testbed, primary: Implementation) -> anyhow::Result<()> {
    let net = "on-congestion pull-ahead; congestion-fill 100k; sndbuf-size 128k;";
    let config = ResourceConfig { protocol: 'A', net, ..ResourceConfig::TUTORIAL };
    let seat = seat_of(primary);
    let mut nodes = in_sync(table, MIXED, &config, seat)?;
    nodes[0].run("dmesg -C")?;
    nodes[seat as usize].run(
        "fio --name=q --filename=/dev/drbd0 --rw=randwrite --bs=64k --ioengine=libaio --iodepth=16 --direct=1 \
         --number_ios=600 --size=40m --randseed=7 >/dev/null",
    )?;
    for side in &mut nodes {
        side.await_in_sync()?;
    }
    let log = nodes[seat as usize].run(LOG)?;
    ensure!(log.contains("conn( Connected -> Ahead )"), "the primary did not pull ahead:\n{log}");
    ensure!(log.contains("conn( Ahead -> SyncSource )"), "the peer did not catch up:\n{log}");
    let log = nodes[seat.other() as usize].run(LOG)?;
    ensure!(log.contains("conn( Connected -> Behind )"), "the peer did not fall behind:\n{log}");
    let ours = nodes[1].run(LOG)?;
    ensure!(!ours.contains("misbehaved"), "Lockstep reports a protocol violation by the kernel:\n{ours}");
    nodes[seat as usize].run("drbdadm secondary r0")?;
    table.finish(nodes)
}
