//! Tests of the `on-io-error` policies with failing writes, on a Primary and on a Secondary.

use anyhow::ensure;

use super::meeting::{UP, seat_of};
use super::table::{Maker, Party, Table};
use super::verify::counter;
use crate::side::Side;
use crate::tutorial::{Seat, Wish};

/// A shell command that creates a sparse disk on its own tmpfs. A full file system is the only way to make a
/// loop device fail on every kernel.
const PUT_THIN_DISK: &str = "set -e\n\
     mkdir -p /run/thin; mount -t tmpfs -o size=64m thin /run/thin; truncate -s 48M /run/thin/disk.img\n\
     losetup --find --show /run/thin/disk.img >/run/thin.loop";

/// A shell command that shrinks the tmpfs, so that writes to unallocated blocks fail.
const FILL: &str =
    "mount -o remount,size=$(df -k --output=used /run/thin | tail -n 1 | tr -d ' ')k /run/thin";

/// A shell command that gives the tmpfs free space again.
const EMPTY: &str = "mount -o remount,size=64m /run/thin";

const LOSE_DISK: &str = "losetup -d $(cat /run/thin.loop); umount /run/thin; rm -f /run/thin.loop";

/// A shell command that writes `WRITTEN_KIB` to unallocated blocks.
const WRITE: &str = "dd if=/dev/urandom of=/dev/drbd0 bs=4k count=4 seek=5000 oflag=direct 2>/dev/null";
const WRITTEN_KIB: u64 = 16;

/// Returns a pair that skipped its initial sync, with a sparse disk on the node `failing`.
fn on_thin_disk(
    table: &mut Table,
    makers: [Maker; 2],
    disk: &'static str,
    primary: Seat,
    failing: Seat,
) -> anyhow::Result<[Party; 2]> {
    let wish = Wish { disk, ..Wish::TUTORIAL };
    let mut parties = [table.sit(Seat::First, makers[0], &wish)?, table.sit(Seat::Second, makers[1], &wish)?];
    let node = &mut parties[failing as usize];
    node.run(PUT_THIN_DISK)?;
    let disk = failing.disk();
    node.run(&format!("ln -sfn $(cat /run/thin.loop) {disk}"))?;
    for party in &mut parties {
        party.run(UP)?;
    }
    for party in &mut parties {
        party.await_state("Connected Secondary/Secondary Inconsistent/Inconsistent")?;
    }
    let node = &mut parties[primary as usize];
    node.run("drbdadm new-current-uuid --clear-bitmap r0/0")?;
    node.run("drbdadm primary r0")?;
    // These blocks are allocated, so they stay writable when the tmpfs is full.
    node.run("dd if=/dev/urandom of=/dev/drbd0 bs=1M count=2 oflag=direct 2>/dev/null")?;
    for party in &mut parties {
        party.await_in_sync()?;
    }
    Ok(parties)
}

/// Waits until both nodes report the disk state `disk` for the failing node.
fn both_say(parties: &mut [Party; 2], failing: Seat, primary: Seat, disk: &str) -> anyhow::Result<()> {
    let roles = |seat| if seat == primary { "Primary/Secondary" } else { "Secondary/Primary" };
    parties[failing as usize].await_state(&format!("Connected {} {disk}/UpToDate", roles(failing)))?;
    let other = failing.other();
    parties[other as usize].await_state(&format!("Connected {} UpToDate/{disk}", roles(other)))
}

/// Checks that both nodes read the same data from their devices, then tears them down.
fn part(mut parties: [Party; 2], primary: Seat, failing: Seat) -> anyhow::Result<()> {
    let mut digests = vec![parties[primary as usize].device_digest()?];
    parties[primary as usize].run("drbdadm secondary r0")?;
    let other = &mut parties[primary.other() as usize];
    other.run("drbdadm primary r0")?;
    digests.push(other.device_digest()?);
    other.run("drbdadm secondary r0")?;
    ensure!(digests[0] == digests[1], "the devices differ");
    for (seat, mut party) in Seat::ALL.into_iter().zip(parties) {
        party.run("drbdadm down r0")?;
        if seat == failing {
            party.run(LOSE_DISK)?;
        }
    }
    Ok(())
}

/// Checks `on-io-error pass_on`. The disk stays attached as Inconsistent, the application sees no error, and
/// the failed blocks are resynced after a reconnect.
pub fn passed_on(table: &mut Table, makers: [Maker; 2], primary: Seat, failing: Seat) -> anyhow::Result<()> {
    let mut parties = on_thin_disk(table, makers, "on-io-error pass_on;", primary, failing)?;
    parties[failing as usize].run(FILL)?;
    let node = &mut parties[primary as usize];
    node.run(WRITE)?;
    let written = node.device_digest()?;
    both_say(&mut parties, failing, primary, "Inconsistent")?;
    let differ = counter(&mut parties[primary as usize], "oos")?;
    ensure!(differ == WRITTEN_KIB, "{differ} KiB are out of sync where {WRITTEN_KIB} KiB were not written");
    parties[failing as usize].run(EMPTY)?;
    // The Primary must refuse to disconnect from the only complete disk.
    if primary == failing {
        let said = parties[primary as usize].refused("drbdadm disconnect r0", 17)?;
        ensure!(said.contains("(-2) Need access to UpToDate data"), "it says {said}");
    }
    parties[primary.other() as usize].run("drbdadm disconnect --force r0 && drbdadm connect r0")?;
    for party in &mut parties {
        party.await_in_sync()?;
    }
    ensure!(parties[primary as usize].device_digest()? == written, "the device has other bytes than before");
    part(parties, primary, failing)
}

/// Checks `on-io-error detach`. The node continues through its peer, and resyncs when its disk is attached
/// again.
pub fn detached(table: &mut Table, makers: [Maker; 2], primary: Seat, failing: Seat) -> anyhow::Result<()> {
    let mut parties = on_thin_disk(table, makers, "on-io-error detach;", primary, failing)?;
    parties[failing as usize].run(FILL)?;
    parties[primary as usize].run(WRITE)?;
    both_say(&mut parties, failing, primary, "Diskless")?;
    let node = &mut parties[primary as usize];
    node.run(WRITE)?;
    let written = node.device_digest()?;
    parties[failing as usize].run(EMPTY)?;
    parties[failing as usize].run("drbdadm attach r0")?;
    for party in &mut parties {
        party.await_in_sync()?;
    }
    ensure!(parties[primary as usize].device_digest()? == written, "the device has other bytes than before");
    part(parties, primary, failing)
}

/// Checks that a Secondary may detach only if the Primary has another UpToDate disk.
pub fn detach_needs_consent(table: &mut Table, asks: Maker) -> anyhow::Result<()> {
    let seat = seat_of(asks);
    let mut parties = super::meeting::in_sync(table, super::meeting::MIXED, &Wish::TUTORIAL, seat.other())?;
    parties[seat.other() as usize].run("drbdadm detach r0")?;
    let node = &mut parties[seat as usize];
    node.await_state("Connected Secondary/Primary UpToDate/Diskless")?;
    let said = node.refused("drbdadm detach r0", 11)?;
    ensure!(said.contains("(-10) State change was refused by peer node"), "it says {said}");
    node.await_state("Connected Secondary/Primary UpToDate/Diskless")?;
    parties[seat.other() as usize].run("drbdadm attach r0")?;
    for party in &mut parties {
        party.await_in_sync()?;
    }
    let node = &mut parties[seat as usize];
    node.run("drbdadm detach r0")?;
    node.await_state("Connected Secondary/Primary Diskless/UpToDate")?;
    parties[seat.other() as usize].run(WRITE)?;
    parties[seat as usize].run("drbdadm attach r0")?;
    for party in &mut parties {
        party.await_in_sync()?;
    }
    parties[seat.other() as usize].run("drbdadm secondary r0")?;
    table.part(parties)
}
