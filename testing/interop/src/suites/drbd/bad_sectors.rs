//! Tests a resync to the kernel's DRBD from a disk that cannot supply one block.

use anyhow::ensure;

use super::setup::{MIXED, in_sync};
use super::testbed::Testbed;
use super::verify::log;
use crate::drbd_node::DrbdNode;
use crate::tutorial::{Host, ResourceConfig};

/// Returns a shell command that lists sectors 8000 to 8007 as lost in the superblock of `disk`. Lockstep refuses them
/// as it does unreadable ones, which a loop device cannot have.
fn lose_block(disk: &str) -> String {
    const EXTENSION: &str = r"LKST\0\1\0\1\0\0\0\0\0\0\37\100\0\0\0\10";
    format!(
        "printf '{EXTENSION}' | dd of={disk} bs=1 conv=notrunc,fsync status=none \
         seek=$(($(blockdev --getsize64 {disk}) / 4096 * 4096 - 4096 + 96))"
    )
}

/// The kernel ends the resync without the block and stays Inconsistent. After a write, the next resync completes.
pub fn to_the_kernel(table: &mut Testbed) -> anyhow::Result<()> {
    let [mut kernel, mut ours] = in_sync(table, MIXED, &ResourceConfig::TUTORIAL, Host::Second)?;
    ours.run(&format!("drbdadm down r0 && {} && drbdadm up r0", lose_block(Host::Second.disk())))?;
    ours.await_state("Connected Secondary/Secondary UpToDate/UpToDate")?;
    ours.run("drbdadm primary r0 && drbdadm invalidate-remote r0")?;
    ours.await_state("Connected Primary/Secondary UpToDate/Inconsistent")?;
    kernel.await_state("Connected Secondary/Primary Inconsistent/UpToDate")?;
    let output = log(&mut ours)?;
    ensure!(output.contains("failed blocks"), "{output}");
    ours.refused("dd if=/dev/drbd0 of=/dev/null bs=4k count=1 skip=1000 iflag=direct", 1)?;
    ours.run("dd if=/dev/drbd0 of=/dev/null bs=4k count=1 skip=1001 iflag=direct")?;
    ours.run("dd if=/dev/urandom of=/dev/drbd0 bs=4k count=1 seek=1000 oflag=direct")?;
    ours.run("drbdadm disconnect r0 && drbdadm connect r0")?;
    ours.await_in_sync()?;
    kernel.await_in_sync()?;
    ours.run("drbdadm secondary r0")?;
    table.finish([kernel, ours])
}
