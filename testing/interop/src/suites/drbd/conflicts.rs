//! Tests of concurrent writes to the same sectors by two Primaries.

use std::thread;

use anyhow::{Context, ensure};

use super::setup::in_sync;
use super::testbed::{Implementation, Testbed};
use crate::drbd_node::DrbdNode;
use crate::tutorial::{Host, ResourceConfig};

/// The write pattern that both Primaries run.
#[derive(Clone, Copy)]
pub enum Load {
    /// Single-sector writes to the same eight sectors. This load breaks a pair of kernel nodes ("BAD!
    /// BarrierAck").
    Sectors,
    /// Writes of one to sixteen sectors within 32 KiB, so that most overlap partly.
    Overlapping,
}

impl Load {
    fn fio(self, seed: u32) -> String {
        let shape = match self {
            Self::Sectors => "--bs=512 --size=4k",
            Self::Overlapping => "--bsrange=512-8k --size=32k",
        };
        format!(
            "fio --name=c --filename=/dev/drbd0 --rw=randwrite {shape} --offset=1m --time_based --runtime=8 \
             --ioengine=libaio --iodepth=8 --direct=1 --randseed={seed} --randrepeat=0 --norandommap \
             --minimal >/dev/null"
        )
    }
}

/// Runs `load` on both Primaries at once. The connection must survive, and both nodes must read the same data
/// afterwards. The order of `implementations` decides which one resolves conflicts.
pub fn same_place(
    table: &mut Testbed,
    implementations: [Implementation; 2],
    load: Load,
) -> anyhow::Result<()> {
    let config = ResourceConfig { net: "allow-two-primaries; ping-timeout 30;", ..ResourceConfig::TUTORIAL };
    let [mut first, mut second] = in_sync(table, implementations, &config, Host::First)?;
    second.run("drbdadm primary r0")?;
    first.await_state("Connected Primary/Primary UpToDate/UpToDate")?;
    let before = first.run("drbdadm get-gi r0")?;
    let [one, other] = thread::scope(|scope| {
        let one = scope.spawn(|| first.run(&load.fio(1)));
        let other = second.run(&load.fio(2));
        [one.join().unwrap_or_else(|_| anyhow::bail!("the first writer panicked")), other]
    });
    one.context("the writer on drbd0")?;
    other.context("the writer on drbd1")?;
    for side in [&mut first, &mut second] {
        side.await_state("Connected Primary/Primary UpToDate/UpToDate")?;
    }
    let after = first.run("drbdadm get-gi r0")?;
    ensure!(before == after, "the connection was lost meanwhile: generations {before} became {after}");
    let digests = [first.device_digest()?, second.device_digest()?];
    ensure!(digests[0] == digests[1], "the two Primaries read differently");
    // Check that the activity log's extents were released, and that no flush waits for a barrier that is
    // never confirmed.
    for side in [&mut first, &mut second] {
        side.run(
            "dd if=/dev/urandom of=/dev/drbd0 bs=1M count=8 seek=8 oflag=direct conv=fsync 2>/dev/null",
        )?;
        side.run("drbdadm secondary r0")?;
    }
    table.finish([first, second])
}
