//! Tests of a resource with two volumes, each with its own role.

use anyhow::ensure;

use super::load::Writes;
use super::meeting::{KERNELS, MIXED, UP};
use super::reconnect::{FULL_SYNC_KIB, announced_kib};
use super::table::{Maker, Party, Table};
use crate::ours;
use crate::side::Side;
use crate::tutorial::{DISK_BYTES, Seat, USABLE_BYTES, Wish};

/// The size of each volume's backing device: half of the node's disk.
const HALF_BYTES: u64 = DISK_BYTES / 2;

/// The usable size of a volume. Its metadata is as large as the whole disk's, because both bitmaps take one
/// page.
const VOLUME_BYTES: u64 = HALF_BYTES - (DISK_BYTES - USABLE_BYTES);

/// A configuration with short timeouts, so that a lost peer is noticed quickly.
const SOON: Wish = Wish { net: "timeout 20; ping-timeout 5;", ..Wish::TUTORIAL };

/// A configuration with short timeouts and `allow-two-primaries`.
const BOTH: Wish = Wish { net: "allow-two-primaries; timeout 20; ping-timeout 5;", ..Wish::TUTORIAL };

/// Reconfigures a node's resource with one volume on each half of its disk.
fn split(side: &mut Party) -> anyhow::Result<()> {
    let disk = side.seat().disk();
    side.run(&format!(
        "set -e; mkdir -p /dev/own; disk=$(readlink -f {disk})\n\
         for v in 0 1; do\n\
         loop=$(losetup --find --show --offset $((v * {HALF_BYTES})) --sizelimit {HALF_BYTES} $disk)\n\
         ln -sfn $loop /dev/own/$v; echo $loop >/run/volume$v.loop; done\n\
         if [ -e /proc/drbd ] && [ ! -e /dev/drbd1 ]; then mknod /dev/drbd1 b 147 1; fi\n\
         volume() {{ echo \"volume $1 {{ device /dev/drbd$1; disk /dev/own/$1; meta-disk internal; }}\"; }}\n\
         sed -i \"s|device [^;]*; disk [^;]*; \\(address [^;]*;\\) meta-disk internal;|\\1 $(volume 0) $(volume 1)|\" \
         /etc/drbd.d/r0.res"
    ))?;
    Ok(())
}

/// Takes the resource down, flushes the disk image and stops the node.
fn end(mut party: Party) -> anyhow::Result<()> {
    party.run(
        "set -e; drbdadm down r0; sync; for f in /run/volume*.loop; do losetup -d $(cat $f); done; sync",
    )?;
    Ok(())
}

/// Starts two nodes with two fresh volumes each, and waits until they are connected.
fn meet(table: &mut Table, makers: [Maker; 2], wish: &Wish) -> anyhow::Result<[Party; 2]> {
    let mut parties = [table.sit(Seat::First, makers[0], wish)?, table.sit(Seat::Second, makers[1], wish)?];
    for party in &mut parties {
        split(party)?;
        party.run(UP)?;
    }
    for volume in 0..2 {
        await_both(&mut parties, volume, "Connected Secondary/Secondary Inconsistent/Inconsistent")?;
    }
    Ok(parties)
}

fn await_both(parties: &mut [Party; 2], volume: usize, pattern: &str) -> anyhow::Result<()> {
    parties.iter_mut().try_for_each(|party| party.await_state_of(&format!("r0/{volume}"), pattern))
}

/// Waits until `volume` is in sync, with the node at index `primary` as its Primary.
fn await_in_sync(parties: &mut [Party; 2], volume: usize, primary: usize) -> anyhow::Result<()> {
    let object = format!("r0/{volume}");
    parties[primary].await_state_of(&object, "Connected Primary/Secondary UpToDate/UpToDate")?;
    parties[1 - primary].await_state_of(&object, "Connected Secondary/Primary UpToDate/UpToDate")
}

/// Checks that both volumes are identical on both disks and hold all acknowledged writes.
fn compare(table: &Table, writes: &[Writes; 2]) -> anyhow::Result<()> {
    let disks = [table.content(Seat::First)?, table.content(Seat::Second)?];
    for (volume, writes) in writes.iter().enumerate() {
        let from = volume * HALF_BYTES as usize;
        let [first, second] = disks.each_ref().map(|disk| &disk[from..from + VOLUME_BYTES as usize]);
        let differs = (0..first.len()).find(|&at| first[at] != second[at]);
        ensure!(differs.is_none(), "volume {volume} differs from byte {differs:?} on");
        writes.check(first)?;
    }
    Ok(())
}

/// Makes each node Primary for one volume and pulls the cable under load. Each volume must resync from its
/// own Primary. Then repeats that with the roles swapped.
pub fn roles(table: &mut Table, makers: [Maker; 2]) -> anyhow::Result<()> {
    let mut parties = meet(table, makers, &BOTH)?;
    let cable = ours::cable(Seat::ALL[usize::from(makers[1] == Maker::Ours)]);
    for (volume, party) in parties.iter_mut().enumerate() {
        party.run(&format!("drbdadm primary --force r0/{volume}"))?;
    }
    let mut writes = [Writes::to(0), Writes::to(1)];
    for round in 0..2 {
        let primary = |volume: usize| (volume + round) % 2;
        for (volume, writes) in writes.iter_mut().enumerate() {
            await_in_sync(&mut parties, volume, primary(volume))?;
            writes.start(&mut parties[primary(volume)])?;
        }
        table.segment().set_cable(&cable, false)?;
        for volume in 0..2 {
            let object = format!("r0/{volume}");
            parties[primary(volume)].await_state_of(&object, "WFConnection Primary/Unknown UpToDate/*")?;
            parties[1 - primary(volume)].await_state_of(&object, "WFConnection Secondary/Unknown *")?;
        }
        table.segment().set_cable(&cable, true)?;
        for (volume, writes) in writes.iter_mut().enumerate() {
            await_in_sync(&mut parties, volume, primary(volume))?;
            writes.stop(&mut parties[primary(volume)])?;
            parties[primary(volume)].run(&format!("drbdadm secondary r0/{volume}"))?;
        }
        for volume in (0..2).filter(|_| round == 0) {
            parties[1 - primary(volume)].run(&format!("drbdadm primary r0/{volume}"))?;
        }
    }
    parties.into_iter().try_for_each(end)?;
    compare(table, &writes)
}

/// Checks that without `allow-two-primaries` all Primary volumes are on one node, and that a failed promotion
/// does not affect the other volume.
pub fn one_primary_node(table: &mut Table) -> anyhow::Result<()> {
    let mut parties = meet(table, MIXED, &SOON)?;
    for primary in 0..2 {
        let (own, other) = (primary, 1 - primary);
        let object = format!("r0/{own}");
        parties[primary].run(&format!("drbdadm primary --force {object}"))?;
        await_in_sync(&mut parties, own, primary)?;
        let said = parties[1 - primary].refused(&format!("drbdadm primary r0/{other}"), 11)?;
        ensure!(said.contains("(-20) Other vol primary on peer not allowed by config"), "{said}");
        if primary == 0 {
            // The other volume has never been synced.
            let said = parties[primary].refused("drbdadm primary r0", 17)?;
            ensure!(said.contains("1: State change failed: (-2)"), "{said}");
        }
        let roles = parties[primary].run("drbdadm role r0")?;
        let expected = ["Primary/Secondary", "Secondary/Secondary"];
        ensure!(roles.lines().eq([expected[own], expected[other]]), "{roles}");
        parties[primary].run(&format!("drbdadm secondary {object}"))?;
        await_both(&mut parties, own, "Connected Secondary/Secondary *")?;
    }
    parties.into_iter().try_for_each(end)
}

/// Replaces the Secondary node with another implementation on the same disk, while the other node's workloads
/// continue.
fn replace(
    table: &mut Table,
    parties: [Party; 2],
    leaving: Seat,
    maker: Maker,
) -> anyhow::Result<[Party; 2]> {
    let [first, second] = parties;
    let (gone, mut stays) = if leaving == Seat::First { (first, second) } else { (second, first) };
    end(gone)?;
    for volume in 0..2 {
        stays.await_state_of(&format!("r0/{volume}"), "WFConnection Primary/Unknown UpToDate/*")?;
    }
    stays.run("dmesg -C 2>/dev/null; true")?;
    let mut comes = table.take_over(leaving, maker)?;
    comes.configure(&SOON)?;
    split(&mut comes)?;
    comes.run("drbdadm up r0")?;
    let mut parties = if leaving == Seat::First { [comes, stays] } else { [stays, comes] };
    for volume in 0..2 {
        await_in_sync(&mut parties, volume, leaving.other() as usize)?;
    }
    if let Some(kernel) = parties.iter_mut().find(|party| matches!(party, Party::Kernel(_))) {
        let kib = announced_kib(kernel)?;
        ensure!(kib < FULL_SYNC_KIB / 2, "{}: {kib} KiB were sent: that is a full sync", leaving.name());
    }
    Ok(parties)
}

/// Migrates a pair of kernel nodes to Lockstep and back, one node at a time, under load on both volumes.
pub fn takeover(table: &mut Table) -> anyhow::Result<()> {
    let mut parties = meet(table, KERNELS, &SOON)?;
    parties[0].run("drbdadm primary --force r0")?;
    let mut writes = [Writes::to(0), Writes::to(1)];
    for maker in [Maker::Ours, Maker::Kernel] {
        for leaving in [Seat::Second, Seat::First] {
            let primary = leaving.other() as usize;
            for (volume, writes) in writes.iter_mut().enumerate() {
                await_in_sync(&mut parties, volume, primary)?;
                writes.start(&mut parties[primary])?;
            }
            parties = replace(table, parties, leaving, maker)?;
            for writes in &mut writes {
                writes.stop(&mut parties[primary])?;
            }
            parties[primary].run("drbdadm secondary r0")?;
            parties[1 - primary].run("drbdadm primary r0")?;
        }
    }
    parties.into_iter().try_for_each(end)?;
    compare(table, &writes)
}
