//! Tests of external and indexed metadata, striped activity logs, and disks with 4 KiB sectors.

use anyhow::ensure;

use super::grown::{meta_elsewhere, part, put, put_disk};
use super::load::Writes;
use super::meeting::{MIXED, UP, seat_of};
use super::reconnect::{FULL_SYNC_KIB, Hand, PLAIN, announced_kib};
use super::table::{Maker, Party, Table};
use crate::side::Side;
use crate::tutorial::{Seat, Wish};

/// The placement of external metadata.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Form {
    /// A dedicated device (`flexible-meta-disk`).
    Flexible,
    /// The second 128 MiB slot of a shared device.
    Slot,
}

impl Form {
    fn mib(self) -> u32 {
        match self {
            Self::Flexible => 2,
            Self::Slot => 256,
        }
    }

    fn words(self) -> &'static str {
        match self {
            Self::Flexible => "flexible-meta-disk /dev/own/meta",
            Self::Slot => "meta-disk /dev/own/meta[1]",
        }
    }
}

fn sit(table: &mut Table, seat: Seat, maker: Maker, form: Form) -> anyhow::Result<Party> {
    let wish = Wish { net: "timeout 20; ping-timeout 5;", ..Wish::TUTORIAL };
    let mut party = table.sit(seat, maker, &wish)?;
    put(&mut party, "meta", form.mib(), 512)?;
    meta_elsewhere(&mut party, form.words())?;
    Ok(party)
}

/// Checks the initial sync and a bitmap-based resync with external metadata on both nodes.
pub fn elsewhere(table: &mut Table, form: Form) -> anyhow::Result<()> {
    let mut parties = [sit(table, Seat::First, MIXED[0], form)?, sit(table, Seat::Second, MIXED[1], form)?];
    for party in &mut parties {
        party.run(UP)?;
    }
    parties[1].await_state("Connected *")?;
    parties[1].run("drbdadm primary --force r0")?;
    for party in &mut parties {
        party.await_in_sync()?;
    }
    // With external metadata, the whole disk holds data.
    let sectors = parties[1].run("blockdev --getsz /dev/drbd0")?;
    ensure!(sectors.trim() == "131072", "{sectors}");
    parties[0].run("drbdadm disconnect r0")?;
    parties[1].await_state("WFConnection *")?;
    parties[1].run("dd if=/dev/urandom of=/dev/drbd0 bs=1M count=1 seek=63 oflag=direct 2>/dev/null")?;
    parties[0].run("dmesg -C; drbdadm connect r0")?;
    for party in &mut parties {
        party.await_in_sync()?;
    }
    let announced = announced_kib(&mut parties[0])?;
    ensure!(announced == 1024, "{announced} KiB are synced where 1024 were written");
    part(parties, 1)
}

/// Kills a Primary with external metadata. After its restart the activity log must limit the resync.
pub fn crash_with_meta_elsewhere(table: &mut Table) -> anyhow::Result<()> {
    let mut kernel = sit(table, Seat::First, Maker::Kernel, Form::Flexible)?;
    let mut ours = sit(table, Seat::Second, Maker::Ours, Form::Flexible)?;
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
         for i in $(seq 100); do pidof mirror-load >/dev/null || break; sleep 0.1; done",
    )?;
    writes.cut()?;
    kernel.await_state("WFConnection *")?;
    kernel.run("dmesg -C")?;
    ours.run("drbdadm up r0")?;
    for party in [&mut kernel, &mut ours] {
        party.await_in_sync()?;
    }
    let announced = announced_kib(&mut kernel)?;
    ensure!(announced < FULL_SYNC_KIB, "{announced} KiB were sent: that is a full sync");
    kernel.run("drbdadm primary r0")?;
    part([kernel, ours], 0)
}

/// A disk with a striped activity log, created by the node's own drbdmeta.
pub const STRIPED: Hand = Hand {
    create: "[ -e /proc/drbd ] || own=lockstep; $own drbdmeta --force 0 v08 $(drbdadm sh-ll-dev r0) internal \
             create-md --al-stripes 4 --al-stripe-size-kB 8",
    ..PLAIN
};

/// A disk with external metadata. The metadata file is in the node's persistent directory, so that it moves
/// with the disk.
pub const APART: Hand = Hand { equip: equip_apart, is_internal: false, ..PLAIN };

/// Sets up the external metadata device. It is marked for auto-clear and held open by a process, so that it
/// disappears with the node.
fn equip_apart(side: &mut Party) -> anyhow::Result<()> {
    let shelf = side.shelf_inside();
    side.run(&format!(
        "set -e; truncate -s 2M {shelf}/meta.img; mkdir -p /dev/own\n\
         loop=$(losetup --find --show {shelf}/meta.img); ln -sfn $loop /dev/own/meta\n\
         exec 3<$loop; setsid sleep 600 >/dev/null 2>&1 & losetup -d $(readlink /dev/own/meta)"
    ))?;
    meta_elsewhere(side, Form::Flexible.words())
}

/// Checks replication between a disk with 4 KiB sectors and one with 512-byte sectors.
pub fn large_sectors(table: &mut Table, large: Maker, primary: Maker) -> anyhow::Result<()> {
    let (large, primary) = (seat_of(large), seat_of(primary));
    let mut parties = [
        table.sit(Seat::First, MIXED[0], &Wish::TUTORIAL)?,
        table.sit(Seat::Second, MIXED[1], &Wish::TUTORIAL)?,
    ];
    for party in &mut parties {
        let sector_bytes = if party.seat() == large { 4096 } else { 512 };
        put_disk(party, 48, sector_bytes)?;
        party.run(UP)?;
    }
    parties[primary as usize].await_state("Connected *")?;
    parties[primary as usize].run("drbdadm primary --force r0")?;
    for party in &mut parties {
        party.await_in_sync()?;
    }
    // The kernel considers only its local disk's sector size.
    let expected =
        if primary == large || matches!(parties[primary as usize], Party::Ours(_)) { "4096" } else { "512" };
    let sector_bytes = parties[primary as usize].run("blockdev --getss /dev/drbd0")?;
    ensure!(sector_bytes.trim() == expected, "the device has sectors of {sector_bytes}, not {expected}");
    parties[primary as usize].run(
        "set -e; mkfs.ext4 -q -b 4096 /dev/drbd0; mkdir -p /run/m; mount /dev/drbd0 /run/m\n\
         head -c 3000001 /dev/urandom >/run/m/f; sync; umount /run/m",
    )?;
    part(parties, primary as usize)
}

/// Checks that a cleanly stopped node marks nothing from its activity log, even if it has not reconnected
/// since an earlier crash.
pub fn orderly_stop_marks_nothing(table: &mut Table) -> anyhow::Result<()> {
    let mut parties = super::meeting::in_sync(table, MIXED, &Wish::TUTORIAL, Seat::Second)?;
    const WRITE: &str = "dd if=/dev/urandom of=/dev/drbd0 bs=1M count=8 oflag=direct 2>/dev/null";
    parties[0].run("drbdadm disconnect r0")?;
    let ours = &mut parties[1];
    ours.await_state("WFConnection *")?;
    ours.run(WRITE)?;
    ours.run("kill -9 $(pidof lockstep); umount -l /run/lockstep/drbd/minor-0; rm -f /dev/drbd0; sleep 0.5")?;
    ours.run(&format!("drbdadm up r0; drbdadm primary r0; {WRITE}; drbdadm secondary r0; drbdadm down r0"))?;
    // Collect drbdadm's output and the daemon's new log lines.
    let said = ours.run(
        "lines=$(wc -l </var/log/lockstep/drbd.log); drbdadm up r0 2>&1; tail -n +$((lines + 1)) /var/log/lockstep/drbd.log",
    )?;
    ensure!(said.contains("disk( Attaching -> UpToDate )"), "the log says nothing of the disk:\n{said}");
    ensure!(!said.contains("Marked additional"), "{said}");
    let kernel = &mut parties[0];
    kernel.run("drbdadm connect r0")?;
    for party in &mut parties {
        party.await_in_sync()?;
    }
    table.part(parties)
}
