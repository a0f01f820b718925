//! Tests of external and indexed metadata, striped activity logs, and disks with 4 KiB sectors.

use anyhow::ensure;

use super::load::Writes;
use super::loop_disks::{compare_and_tear_down, create_loop_device, set_meta_disk, use_loop_disk};
use super::reconnect::{DiskSetup, FULL_SYNC_KIB, PLAIN, announced_kib};
use super::setup::{MIXED, UP, seat_of};
use super::testbed::{Implementation, PairNode, Testbed};
use crate::drbd_node::DrbdNode;
use crate::tutorial::{Host, ResourceConfig};

/// Where a test puts DRBD's external metadata: on a dedicated device, or in a slot of a shared one.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Form {
    /// The DRBD metadata has a device of its own (`flexible-meta-disk`).
    Flexible,
    /// The DRBD metadata is in the second 128 MiB slot of a shared metadata device.
    Slot,
}

impl Form {
    fn mib(self) -> u32 {
        match self {
            Self::Flexible => 2,
            Self::Slot => 256,
        }
    }

    fn setting(self) -> &'static str {
        match self {
            Self::Flexible => "flexible-meta-disk /dev/own/meta",
            Self::Slot => "meta-disk /dev/own/meta[1]",
        }
    }
}

fn start_node(
    table: &mut Testbed,
    seat: Host,
    maker: Implementation,
    form: Form,
) -> anyhow::Result<PairNode> {
    let config = ResourceConfig { net: "timeout 20; ping-timeout 5;", ..ResourceConfig::TUTORIAL };
    let mut node = table.start_node(seat, maker, &config)?;
    create_loop_device(&mut node, "meta", form.mib(), 512)?;
    set_meta_disk(&mut node, form.setting())?;
    Ok(node)
}

/// Checks the initial sync and a bitmap-based resync with external metadata on both nodes.
pub fn external_metadata(table: &mut Testbed, form: Form) -> anyhow::Result<()> {
    let mut nodes =
        [start_node(table, Host::First, MIXED[0], form)?, start_node(table, Host::Second, MIXED[1], form)?];
    for node in &mut nodes {
        node.run(UP)?;
    }
    nodes[1].await_state("Connected *")?;
    nodes[1].run("drbdadm primary --force r0")?;
    for node in &mut nodes {
        node.await_in_sync()?;
    }
    // With external metadata, the whole disk holds data.
    let sectors = nodes[1].run("blockdev --getsz /dev/drbd0")?;
    ensure!(sectors.trim() == "131072", "{sectors}");
    nodes[0].run("drbdadm disconnect r0")?;
    nodes[1].await_state("WFConnection *")?;
    nodes[1].run("dd if=/dev/urandom of=/dev/drbd0 bs=1M count=1 seek=63 oflag=direct 2>/dev/null")?;
    nodes[0].run("dmesg -C; drbdadm connect r0")?;
    for node in &mut nodes {
        node.await_in_sync()?;
    }
    let announced = announced_kib(&mut nodes[0])?;
    ensure!(announced == 1024, "{announced} KiB are synced where 1024 were written");
    compare_and_tear_down(nodes, 1)
}

/// Kills a Primary with external metadata. After its restart the activity log must limit the resync.
pub fn crash_with_external_metadata(table: &mut Testbed) -> anyhow::Result<()> {
    let mut kernel = start_node(table, Host::First, Implementation::Kernel, Form::Flexible)?;
    let mut ours = start_node(table, Host::Second, Implementation::Ours, Form::Flexible)?;
    kernel.run(UP)?;
    ours.run(UP)?;
    ours.await_state("Connected *")?;
    ours.run("drbdadm primary --force r0")?;
    ours.await_in_sync()?;
    kernel.await_in_sync()?;
    let mut writes = Writes::default();
    writes.start(&mut ours)?;
    // Kill the daemon and its supervisor together. The node and its disks stay.
    ours.run(
        "sleep 1; kill -9 $(pidof lockstep); umount -l /run/lockstep/drbd/minor-0; rm -f /dev/drbd0\n\
         for i in $(seq 100); do pidof checked-writer >/dev/null || break; sleep 0.1; done",
    )?;
    writes.record_crash()?;
    kernel.await_state("WFConnection *")?;
    kernel.run("dmesg -C")?;
    ours.run("drbdadm up r0")?;
    for node in [&mut kernel, &mut ours] {
        node.await_in_sync()?;
    }
    let announced = announced_kib(&mut kernel)?;
    ensure!(announced < FULL_SYNC_KIB, "{announced} KiB were sent: that is a full sync");
    kernel.run("drbdadm primary r0")?;
    compare_and_tear_down([kernel, ours], 0)
}

/// A disk with a striped activity log, created by the node's own drbdmeta.
pub const STRIPED: DiskSetup = DiskSetup {
    create: "[ -e /proc/drbd ] || own=lockstep; $own drbdmeta --force 0 v08 $(drbdadm sh-ll-dev r0) internal \
             create-md --al-stripes 4 --al-stripe-size-kB 8",
    ..PLAIN
};

/// A disk with external metadata. The metadata file is in the node's persistent directory, so that it moves
/// with the disk.
pub const EXTERNAL: DiskSetup = DiskSetup { prepare: prepare_external, is_internal: false, ..PLAIN };

/// Sets up the external metadata device. It is marked for auto-clear and held open by a process, so that it
/// disappears with the node.
fn prepare_external(side: &mut PairNode) -> anyhow::Result<()> {
    let shelf = side.shared_dir_inside();
    side.run(&format!(
        "set -e; truncate -s 2M {shelf}/meta.img; mkdir -p /dev/own\n\
         loop=$(losetup --find --show {shelf}/meta.img); ln -sfn $loop /dev/own/meta\n\
         exec 3<$loop; setsid sleep 600 >/dev/null 2>&1 & losetup -d $(readlink /dev/own/meta)"
    ))?;
    set_meta_disk(side, Form::Flexible.setting())
}

/// Checks replication between a disk with 4 KiB sectors and one with 512-byte sectors.
pub fn large_sectors(
    table: &mut Testbed,
    large: Implementation,
    primary: Implementation,
) -> anyhow::Result<()> {
    let large = seat_of(large);
    let primary = seat_of(primary);
    let mut nodes = [
        table.start_node(Host::First, MIXED[0], &ResourceConfig::TUTORIAL)?,
        table.start_node(Host::Second, MIXED[1], &ResourceConfig::TUTORIAL)?,
    ];
    for node in &mut nodes {
        let sector_bytes = if node.seat() == large { 4096 } else { 512 };
        use_loop_disk(node, 48, sector_bytes)?;
        node.run(UP)?;
    }
    nodes[primary as usize].await_state("Connected *")?;
    nodes[primary as usize].run("drbdadm primary --force r0")?;
    for node in &mut nodes {
        node.await_in_sync()?;
    }
    // The kernel considers only its local disk's sector size.
    let expected = if primary == large || nodes[primary as usize].implementation() == Implementation::Ours {
        "4096"
    } else {
        "512"
    };
    let sector_bytes = nodes[primary as usize].run("blockdev --getss /dev/drbd0")?;
    ensure!(sector_bytes.trim() == expected, "the device has sectors of {sector_bytes}, not {expected}");
    nodes[primary as usize].run(
        "set -e; mkfs.ext4 -q -b 4096 /dev/drbd0; mkdir -p /run/m; mount /dev/drbd0 /run/m\n\
         head -c 3000001 /dev/urandom >/run/m/f; sync; umount /run/m",
    )?;
    compare_and_tear_down(nodes, primary as usize)
}

/// Checks that a cleanly stopped node marks nothing from its activity log, even if it has not reconnected
/// since an earlier crash.
pub fn orderly_stop_marks_nothing(table: &mut Testbed) -> anyhow::Result<()> {
    let mut nodes = super::setup::in_sync(table, MIXED, &ResourceConfig::TUTORIAL, Host::Second)?;
    const WRITE: &str = "dd if=/dev/urandom of=/dev/drbd0 bs=1M count=8 oflag=direct 2>/dev/null";
    nodes[0].run("drbdadm disconnect r0")?;
    let ours = &mut nodes[1];
    ours.await_state("WFConnection *")?;
    ours.run(WRITE)?;
    ours.run("kill -9 $(pidof lockstep); umount -l /run/lockstep/drbd/minor-0; rm -f /dev/drbd0; sleep 0.5")?;
    ours.run(&format!("drbdadm up r0; drbdadm primary r0; {WRITE}; drbdadm secondary r0; drbdadm down r0"))?;
    // Collect drbdadm's output and the daemon's new log lines.
    let output = ours.run(
        "lines=$(wc -l </var/log/lockstep/drbd.log); drbdadm up r0 2>&1; tail -n +$((lines + 1)) /var/log/lockstep/drbd.log",
    )?;
    ensure!(output.contains("disk( Attaching -> UpToDate )"), "the log says nothing of the disk:\n{output}");
    ensure!(!output.contains("Marked additional"), "{output}");
    let kernel = &mut nodes[0];
    kernel.run("drbdadm connect r0")?;
    for node in &mut nodes {
        node.await_in_sync()?;
    }
    table.finish(nodes)
}
