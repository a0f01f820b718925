//! Tests of split-brain detection and manual resolution.

use anyhow::ensure;

use super::meeting::MIXED;
use super::meeting::in_sync;
use super::table::{Maker, Party, Table};
use super::verify::{forget_log, log};
use crate::side::Side;
use crate::tutorial::{Seat, Wish};

/// The shell command with which each node writes while it is disconnected.
const WRITE: [&str; 2] = [
    "dd if=/dev/urandom of=/dev/drbd0 bs=4k count=3 seek=50 oflag=direct 2>/dev/null",
    "dd if=/dev/urandom of=/dev/drbd0 bs=4k count=5 seek=60 oflag=direct 2>/dev/null",
];

/// Returns two StandAlone Primaries, of which those in `writers` have written.
fn divide(table: &mut Table, wish: &Wish, writers: &[Seat]) -> anyhow::Result<[Party; 2]> {
    let mut parties = in_sync(table, MIXED, wish, Seat::First)?;
    for side in &mut parties {
        side.run("drbdadm disconnect r0")?;
        side.await_state("StandAlone *")?;
    }
    parties[1].run("drbdadm primary --force r0")?;
    for &seat in writers {
        parties[seat as usize].run(WRITE[seat as usize])?;
    }
    Ok(parties)
}

/// Checks that a split brain is detected and stays unresolved until `loser` connects with
/// `--discard-my-data`.
pub fn told_who_loses(table: &mut Table, loser: Seat) -> anyhow::Result<()> {
    let mut parties = divide(table, &Wish::TUTORIAL, &Seat::ALL)?;
    let kept = parties[loser.other() as usize].device_digest()?;
    for side in &mut parties {
        side.run("drbdadm connect r0")?;
    }
    for side in &mut parties {
        side.await_state("StandAlone Primary/Unknown UpToDate/*")?;
    }
    parties[loser as usize].run("drbdadm secondary r0 && drbdadm connect --discard-my-data r0")?;
    parties[loser.other() as usize].run("drbdadm connect r0")?;
    for side in &mut parties {
        side.await_in_sync()?;
    }
    ensure!(parties[loser.other() as usize].device_digest()? == kept, "the winner's bytes have changed");
    parties[loser.other() as usize].run("drbdadm secondary r0")?;
    table.part(parties)
}

/// Creates a split brain whose UUIDs match only in the history, so that the bitmaps are useless. The policies
/// must apply only with `always-asbp`, and then cause a full sync.
pub fn histories_meet(table: &mut Table, makers: [Maker; 2]) -> anyhow::Result<()> {
    const POLICIES: [&str; 2] = ["after-sb-0pri discard-remote;", "after-sb-0pri discard-local;"];
    const ALWAYS: [&str; 2] =
        ["after-sb-0pri discard-remote; always-asbp;", "after-sb-0pri discard-local; always-asbp;"];
    let mut parties = in_sync(table, makers, &Wish::TUTORIAL, Seat::First)?;
    parties[0].run("drbdadm secondary r0")?;
    for side in &mut parties {
        side.run("drbdadm down r0")?;
        let (seat, disk) = (side.seat(), side.seat().disk());
        // Both nodes use the original drbdmeta.
        side.run(&format!(
            "set -e; gi=$(drbdmeta --force 0 v08 {disk} internal get-gi)\n\
             drbdmeta --force 0 v08 {disk} internal set-gi {:016X}:0:AAAAAAAAAAAAAAA0:$(echo $gi | cut -d : -f 4-)",
            0x1111_1111_1111_1110_u64 << (seat as u32)
        ))?;
        side.configure(&Wish { net: POLICIES[seat as usize], ..Wish::TUTORIAL })?;
    }
    for side in &mut parties {
        side.run("drbdadm up r0")?;
    }
    for side in &mut parties {
        side.await_state("StandAlone Secondary/Unknown UpToDate/*")?;
        side.configure(&Wish { net: ALWAYS[side.seat() as usize], ..Wish::TUTORIAL })?;
        forget_log(side)?;
    }
    for side in &mut parties {
        side.run("drbdadm adjust r0")?;
    }
    for side in &mut parties {
        side.await_in_sync()?;
        let said = log(side)?;
        ensure!(said.contains("(will sync 65496 KB"), "{} syncs in part:\n{said}", side.seat().name());
    }
    table.part(parties)
}
