//! Tests of size negotiation: disks of different sizes, online and offline growth, and explicit sizes.

use anyhow::ensure;

use super::grown::{await_sectors, gone, grow, part, put_disk};
use super::meeting::{MIXED, UP, seat_of};
use super::reconnect::announced_kib;
use super::table::{Maker, Party, Table};
use super::verify::counter;
use crate::side::Side;
use crate::tutorial::{Seat, Wish};

/// The usable size of a 32 MiB disk, after 4 KiB of bitmap, 32 KiB of activity log and 4 KiB of superblock.
const SECTORS_32: u64 = 65_536 - 80;
const SECTORS_48: u64 = 98_304 - 80;

/// A shell command that writes near the start and near the end of the device.
const WRITE_EVERYWHERE: &str = "set -e\n\
     dd if=/dev/urandom of=/dev/drbd0 bs=64k count=4 seek=3 oflag=direct 2>/dev/null\n\
     dd if=/dev/urandom of=/dev/drbd0 bs=64k count=4 seek=$(($(blockdev --getsz /dev/drbd0) / 128 - 5)) oflag=direct 2>/dev/null";

/// Returns two connected Secondaries on disks of the given sizes.
fn meet_on(table: &mut Table, mib: [u32; 2], wish: &Wish) -> anyhow::Result<[Party; 2]> {
    let mut parties = [table.sit(Seat::First, MIXED[0], wish)?, table.sit(Seat::Second, MIXED[1], wish)?];
    for (party, mib) in parties.iter_mut().zip(mib) {
        put_disk(party, mib, 512)?;
        party.run(UP)?;
    }
    for party in &mut parties {
        party.await_state("Connected Secondary/Secondary Inconsistent/Inconsistent")?;
    }
    Ok(parties)
}

fn in_sync_on(table: &mut Table, mib: [u32; 2], primary: Seat) -> anyhow::Result<[Party; 2]> {
    in_sync_as(table, mib, &Wish::TUTORIAL, primary)
}

fn in_sync_as(table: &mut Table, mib: [u32; 2], wish: &Wish, primary: Seat) -> anyhow::Result<[Party; 2]> {
    let mut parties = meet_on(table, mib, wish)?;
    parties[primary as usize].run("drbdadm primary --force r0")?;
    for party in &mut parties {
        party.await_in_sync()?;
    }
    Ok(parties)
}

/// Grows both disks while the device is in use and runs `resize` on the node `by`. Only the added space may
/// be resynced.
pub fn grows(table: &mut Table, primary: Maker, by: Maker, assume_clean: bool) -> anyhow::Result<()> {
    grows_as(table, &Wish::TUTORIAL, primary, by, assume_clean)
}

/// Like [`grows`], with an older protocol version.
pub fn grows_with_version(table: &mut Table, version: u32, by: Maker) -> anyhow::Result<()> {
    grows_as(table, &Wish { protocol_max: Some(version), ..Wish::TUTORIAL }, by, by, false)
}

fn grows_as(
    table: &mut Table,
    wish: &Wish,
    primary: Maker,
    by: Maker,
    assume_clean: bool,
) -> anyhow::Result<()> {
    let (primary, by) = (seat_of(primary), seat_of(by));
    let mut parties = in_sync_as(table, [32, 32], wish, primary)?;
    await_sectors(&mut parties[primary as usize], SECTORS_32)?;
    parties[primary as usize].run(WRITE_EVERYWHERE)?;
    parties[0].run("dmesg -C")?;
    for party in &mut parties {
        grow(party, 48)?;
    }
    let option = if assume_clean { " -- --assume-clean" } else { "" };
    parties[by as usize].run(&format!("drbdadm{option} resize r0"))?;
    await_sectors(&mut parties[primary as usize], SECTORS_48)?;
    for party in &mut parties {
        party.await_in_sync()?;
    }
    if assume_clean {
        ensure!(announced_kib(&mut parties[0]).is_err(), "there was a resync");
    } else {
        let announced = announced_kib(&mut parties[0])?;
        let new = (SECTORS_48 - SECTORS_32) / 2;
        ensure!(announced == new, "{announced} KiB are synced where {new} KiB are new");
    }
    parties[primary as usize].run(WRITE_EVERYWHERE)?;
    // With `--assume-clean` the added space differs, so the disks are not compared.
    if assume_clean { gone(parties) } else { part(parties, primary as usize) }
}

/// Checks that the smaller of two disks determines the device size.
pub fn differ(table: &mut Table, smaller: Maker) -> anyhow::Result<()> {
    let smaller = seat_of(smaller);
    let mib = if smaller == Seat::First { [32, 48] } else { [48, 32] };
    let primary = smaller.other();
    let mut parties = in_sync_on(table, mib, primary)?;
    await_sectors(&mut parties[primary as usize], SECTORS_32)?;
    parties[primary as usize].run(WRITE_EVERYWHERE)?;
    // When the smaller disk grows, the device can grow too.
    grow(&mut parties[smaller as usize], 48)?;
    parties[primary as usize].run("drbdadm resize r0")?;
    await_sectors(&mut parties[primary as usize], SECTORS_48)?;
    part(parties, primary as usize)
}

/// Checks that a node with data refuses a peer whose disk is too small for it.
pub fn too_small(table: &mut Table, smaller: Maker) -> anyhow::Result<()> {
    let smaller = seat_of(smaller);
    let keeper = smaller.other();
    let mut parties = in_sync_on(table, [48, 48], keeper)?;
    parties[keeper as usize].run(WRITE_EVERYWHERE)?;
    parties[smaller as usize].run("drbdadm down r0")?;
    super::grown::lose(&mut parties[smaller as usize])?;
    put_disk(&mut parties[smaller as usize], 32, 512)?;
    parties[smaller as usize].run(UP)?;
    parties[keeper as usize].await_state("StandAlone Primary/Unknown UpToDate/DUnknown")?;
    await_sectors(&mut parties[keeper as usize], SECTORS_48)?;
    parties[keeper as usize].run("drbdadm secondary r0")?;
    gone(parties)
}

/// Checks that `resize --size` on one node shrinks and grows the device on both.
pub fn asked_for(table: &mut Table, by: Maker) -> anyhow::Result<()> {
    let by = seat_of(by);
    let mut parties = in_sync_on(table, [32, 32], by)?;
    for (size, sectors) in [("16M", 32_768), ("24M", 49_152), ("0", SECTORS_32)] {
        parties[by as usize].run(&format!("drbdadm -- --size={size} resize r0"))?;
        await_sectors(&mut parties[by as usize], sectors)?;
        for party in &mut parties {
            party.await_in_sync()?;
        }
        parties[by as usize].run(WRITE_EVERYWHERE)?;
    }
    part(parties, by as usize)
}

/// Checks that both implementations refuse invalid resizes with the same codes and messages.
pub fn refusals(table: &mut Table) -> anyhow::Result<()> {
    let mut parties = meet_on(table, [32, 32], &Wish::TUTORIAL)?;
    for party in &mut parties {
        let said = party.refused("drbdadm resize r0", 10)?;
        ensure!(said.contains("(131) Need one Primary node to resize."), "{said}");
    }
    parties[0].run("drbdadm primary --force r0")?;
    for party in &mut parties {
        party.await_in_sync()?;
    }
    for party in &mut parties {
        let said = party.refused("drbdadm -- --al-stripes=1 --al-stripe-size-kB=16 resize r0", 10)?;
        ensure!(said.contains("(168) Resulting AL are too small"), "{said}");
    }
    part(parties, 0)
}

/// Grows both disks while the resource is down. `check-resize` must move the metadata to the new end, with
/// the same output in both implementations. As between two kernels, the added space is out of sync until the
/// next resync.
pub fn grown_offline(table: &mut Table) -> anyhow::Result<()> {
    let mut parties = in_sync_on(table, [32, 32], Seat::First)?;
    parties[0].run(WRITE_EVERYWHERE)?;
    parties[0].run("dd if=/dev/drbd0 bs=1M iflag=direct status=none of=/run/before; drbdadm secondary r0")?;
    let mut said = Vec::new();
    for party in &mut parties {
        party.run("drbdadm down r0")?;
        grow(party, 48)?;
        said.push(party.run("drbdadm check-resize r0 2>&1")?);
    }
    ensure!(said[0].contains("successfully moved"), "the original says {}", said[0]);
    ensure!(said[0] == said[1], "the original says\n{}and we\n{}", said[0], said[1]);
    for party in &mut parties {
        party.run("drbdadm up r0")?;
    }
    let mut differ = Vec::new();
    for party in &mut parties {
        party.await_in_sync()?;
        differ.push(counter(party, "oos")?);
    }
    let new = (SECTORS_48 - SECTORS_32) / 2;
    ensure!(differ == [new, new], "{differ:?} KiB are out of sync where {new} KiB are new");
    parties[0].run("drbdadm primary r0")?;
    await_sectors(&mut parties[0], SECTORS_48)?;
    parties[0].run("cmp -n $(stat -c %s /run/before) /run/before /dev/drbd0; rm /run/before")?;
    parties[1].run("drbdadm disconnect r0")?;
    parties[0].run(WRITE_EVERYWHERE)?;
    parties[1].run("drbdadm connect r0")?;
    part(parties, 0)
}
