//! Tests of lost connections and crashed nodes, and of the resync that follows.

use anyhow::{Context, ensure};

use super::load::Writes;
use super::setup::{MIXED, UP, in_sync, seat_of};
use super::testbed::{Implementation, PairNode, Testbed};
use crate::drbd_node::DrbdNode;
use crate::tutorial::{Host, ResourceConfig};

/// A resync of this size counts as a full sync. It is three quarters of the disk, and the workload writes
/// only to the first quarter.
pub const FULL_SYNC_KIB: u64 = 48 << 10;

/// Returns the size of the last resync, from a kernel node's log.
pub fn announced_kib(kernel: &mut dyn DrbdNode) -> anyhow::Result<u64> {
    let log = kernel.run("dmesg")?;
    log.lines()
        .rev()
        .find_map(|line| line.split_once("(will sync ")?.1.split_once(" KB")?.0.parse().ok())
        .with_context(|| format!("the kernel announced no resync:\n{log}"))
}

/// Writes 1 MiB while the Secondary is disconnected, and checks that exactly that much is resynced.
pub fn sends_what_differs(
    table: &mut Testbed,
    primary: Implementation,
    config: &ResourceConfig,
) -> anyhow::Result<()> {
    const WRITTEN_KIB: u64 = 1024;
    let seat = seat_of(primary);
    let mut nodes = in_sync(table, MIXED, config, seat)?;
    nodes[seat.other() as usize].run("drbdadm disconnect r0")?;
    let writer = &mut nodes[seat as usize];
    writer.await_state("WFConnection Primary/Unknown UpToDate/*")?;
    writer.run(
        "dd if=/dev/urandom of=/dev/drbd0 bs=64k count=15 seek=100 oflag=direct 2>/dev/null\n\
         for k in $(seq 1 2 32); do dd if=/dev/urandom of=/dev/drbd0 bs=4k count=1 seek=$((9000 + k)) oflag=direct 2>/dev/null; done",
    )?;
    nodes[0].run("dmesg -C")?;
    nodes[seat.other() as usize].run("drbdadm connect r0")?;
    for side in &mut nodes {
        side.await_in_sync()?;
    }
    let announced = announced_kib(&mut nodes[0])?;
    ensure!(announced == WRITTEN_KIB, "{announced} KiB are synced where {WRITTEN_KIB} KiB were written");
    nodes[seat as usize].run("drbdadm secondary r0")?;
    table.finish(nodes)
}

/// The way in which a scenario interrupts the connection.
#[derive(Clone, Copy, Debug)]
pub enum Loss {
    /// The test interrupts replication by running `drbdadm disconnect` on the Secondary.
    Disconnect,
    /// The test simulates a pulled cable: all network frames are lost in both directions, until DRBD times
    /// out.
    Cable,
    /// The network frames sent by the node that runs this implementation are lost, while it still receives.
    Mute(Implementation),
}

/// Starts or stops dropping a node's outgoing frames, by giving its peer a wrong MAC address.
pub fn set_mute(nodes: &mut [PairNode; 2], mute: Host, is_mute: bool) -> anyhow::Result<()> {
    let address = mute.other().address();
    let node = &mut nodes[mute as usize];
    let card = node.run("ip -o -4 addr show to 172.16.16.0/24 | awk '{ print $2; exit }'")?;
    let card = card.trim();
    let change = if is_mute {
        format!("ip neigh replace {address} lladdr 02:00:00:00:00:99 dev {card} nud permanent")
    } else {
        format!("ip neigh del {address} dev {card}")
    };
    node.run(&change).map(drop)
}

/// Interrupts the connection three times while the Primary writes, and checks that no acknowledged write is
/// lost.
pub fn under_load(table: &mut Testbed, primary: Implementation, loss: Loss) -> anyhow::Result<()> {
    let seat = seat_of(primary);
    let config = ResourceConfig { net: "timeout 20; ping-timeout 5;", ..ResourceConfig::TUTORIAL };
    let mut nodes = in_sync(table, MIXED, &config, seat)?;
    let mut writes = Writes::default();
    writes.start(&mut nodes[seat as usize])?;
    for _ in 0..3 {
        match loss {
            Loss::Disconnect => nodes[seat.other() as usize].run("drbdadm disconnect r0").map(drop)?,
            Loss::Cable => table.set_cable(seat_of(Implementation::Ours), false)?,
            Loss::Mute(maker) => set_mute(&mut nodes, seat_of(maker), true)?,
        }
        nodes[seat as usize].await_state("WFConnection Primary/Unknown UpToDate/*")?;
        match loss {
            Loss::Disconnect => nodes[seat.other() as usize].run("drbdadm connect r0").map(drop)?,
            Loss::Cable => table.set_cable(seat_of(Implementation::Ours), true)?,
            Loss::Mute(maker) => set_mute(&mut nodes, seat_of(maker), false)?,
        }
        for side in &mut nodes {
            side.await_in_sync()?;
        }
    }
    writes.stop(&mut nodes[seat as usize])?;
    nodes[seat as usize].run("drbdadm secondary r0")?;
    table.finish(nodes)?;
    writes.check(&table.content(seat)?)
}

/// Crashes the Primary under load: a kernel node loses its power, a Lockstep node all its processes. The
/// other node must take over with every acknowledged write, and resync the crashed one when it returns.
pub fn primary_dies(table: &mut Testbed, primary: Implementation) -> anyhow::Result<()> {
    let seat = seat_of(primary);
    let config = ResourceConfig { net: "timeout 20; ping-timeout 5;", ..ResourceConfig::TUTORIAL };
    let nodes = in_sync(table, MIXED, &config, seat)?;
    let mut writes = Writes::default();
    let [mut dying, mut other] = ordered(nodes, seat);
    writes.start(&mut dying)?;
    std::thread::sleep(std::time::Duration::from_secs(1));
    drop(dying);
    writes.record_crash()?;
    other.await_state("WFConnection Secondary/Unknown UpToDate/DUnknown")?;
    other.run("drbdadm primary r0")?;
    writes.start(&mut other)?;
    let mut back = table.take_over(seat, primary)?;
    back.configure(&config)?;
    back.run("drbdadm up r0")?;
    for side in [&mut back, &mut other] {
        side.await_in_sync()?;
    }
    writes.stop(&mut other)?;
    other.run("drbdadm secondary r0")?;
    table.finish([back, other])?;
    writes.check(&table.content(seat)?)
}

/// Crashes and restarts the Secondary under load. The Primary's workload must see no error.
pub fn secondary_dies(table: &mut Testbed, dying: Implementation) -> anyhow::Result<()> {
    let seat = seat_of(dying);
    let config = ResourceConfig { net: "timeout 20; ping-timeout 5;", ..ResourceConfig::TUTORIAL };
    let nodes = in_sync(table, MIXED, &config, seat.other())?;
    let [dead, mut primary] = ordered(nodes, seat);
    let mut writes = Writes::default();
    writes.start(&mut primary)?;
    drop(dead);
    primary.await_state("WFConnection Primary/Unknown UpToDate/*")?;
    let mut back = table.take_over(seat, dying)?;
    back.configure(&config)?;
    back.run("drbdadm up r0")?;
    for side in [&mut back, &mut primary] {
        side.await_in_sync()?;
    }
    writes.stop(&mut primary)?;
    primary.run("drbdadm secondary r0")?;
    table.finish([back, primary])?;
    writes.check(&table.content(seat)?)
}

/// Reorders the two test nodes so that the one on the host `seat` comes first.
pub fn ordered(nodes: [PairNode; 2], seat: Host) -> [PairNode; 2] {
    let [first, second] = nodes;
    match seat {
        Host::First => [first, second],
        Host::Second => [second, first],
    }
}

/// The metadata setup of a disk that moves from one implementation to the other.
#[derive(Clone, Copy)]
pub struct DiskSetup {
    /// A setup function that runs on each test node that uses the disk, before the DRBD resource is brought
    /// up.
    pub prepare: fn(&mut PairNode) -> anyhow::Result<()>,
    /// The shell command that creates the DRBD metadata for the test's disk, such as `drbdadm create-md`.
    pub create: &'static str,
    /// Whether the test disk holds its own DRBD metadata (`meta-disk internal`).
    pub is_internal: bool,
}

/// A disk with default internal metadata.
pub const PLAIN: DiskSetup =
    DiskSetup { prepare: |_| Ok(()), create: "drbdadm create-md --force r0", is_internal: true };

/// Moves a disk to the other implementation while its node is down, and checks that no full sync follows.
pub fn migrate_disk(
    table: &mut Testbed,
    setup: DiskSetup,
    from: Implementation,
    crashed: bool,
) -> anyhow::Result<()> {
    const SEAT: Host = Host::Second;
    let config = ResourceConfig { net: "timeout 20; ping-timeout 5;", ..ResourceConfig::TUTORIAL };
    let mut kernel = table.start_node(Host::First, Implementation::Kernel, &config)?;
    let mut leaving = table.start_node(SEAT, from, &config)?;
    kernel.run(UP)?;
    (setup.prepare)(&mut leaving)?;
    leaving.run(&format!("{} && drbdadm up r0", setup.create))?;
    leaving.await_state("Connected *")?;
    let mut writes = Writes::default();
    leaving.run("drbdadm primary --force r0")?;
    leaving.await_in_sync()?;
    writes.start(&mut leaving)?;
    std::thread::sleep(std::time::Duration::from_millis(500));
    if crashed {
        drop(leaving);
        writes.record_crash()?;
    } else {
        writes.stop(&mut leaving)?;
        leaving.run("drbdadm secondary r0 && drbdadm down r0 && sync")?;
        drop(leaving);
    }
    kernel.await_state("WFConnection *")?;
    kernel.run("drbdadm primary r0; dmesg -C")?;
    writes.start(&mut kernel)?;
    let mut coming = table.take_over(SEAT, from.other())?;
    coming.configure(&config)?;
    (setup.prepare)(&mut coming)?;
    coming.run("drbdadm up r0")?;
    for side in [&mut kernel, &mut coming] {
        side.await_in_sync()?;
    }
    writes.stop(&mut kernel)?;
    let announced = announced_kib(&mut kernel)?;
    ensure!(announced < FULL_SYNC_KIB, "{announced} KiB were sent: that is a full sync");
    kernel.run("drbdadm secondary r0")?;
    if setup.is_internal {
        table.finish([kernel, coming])?;
    } else {
        table.shut_down([kernel, coming])?;
        table.compare_disks()?;
    }
    writes.check(&table.content(SEAT)?)
}
