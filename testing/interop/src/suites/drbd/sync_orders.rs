//! Tests of the commands that control resyncs, issued on either node.

use anyhow::ensure;

use super::meeting::{MIXED, in_sync, meet};
use super::table::Table;
use crate::side::Side;
use crate::tutorial::{Seat, Wish};

/// Pauses and resumes a resync on the node `by`, and checks the states of both nodes.
pub fn paused(table: &mut Table, by: Seat) -> anyhow::Result<()> {
    let mut parties = meet(table, MIXED, &Wish::TUTORIAL)?;
    // Slow the resync down, so that there is time to pause it.
    parties[1].run("drbdadm disk-options --resync-rate=2M r0")?;
    parties[0].run("drbdadm primary --force r0")?;
    parties[1].await_state("SyncTarget *")?;
    parties[by as usize].run("drbdadm pause-sync r0")?;
    parties[0].await_state("PausedSyncS Primary/Secondary UpToDate/Inconsistent")?;
    parties[1].await_state("PausedSyncT Secondary/Primary Inconsistent/UpToDate")?;
    parties[by as usize].run("drbdadm resume-sync r0")?;
    parties[0].await_state("SyncSource *")?;
    parties[1].await_state("SyncTarget *")?;
    parties[1].run("drbdadm adjust r0")?;
    for side in &mut parties {
        side.await_in_sync()?;
    }
    parties[0].run("drbdadm secondary r0")?;
    table.part(parties)
}

/// Invalidates `victim`, by `invalidate` there or `invalidate-remote` on its peer, and checks that the peer's
/// data survives.
pub fn invalidated(table: &mut Table, victim: Seat, ordered_there: bool) -> anyhow::Result<()> {
    let keeper = victim.other();
    let mut parties = in_sync(table, MIXED, &Wish::TUTORIAL, keeper)?;
    parties[keeper as usize]
        .run("dd if=/dev/urandom of=/dev/drbd0 bs=1M count=4 oflag=direct 2>/dev/null")?;
    let kept = parties[keeper as usize].device_digest()?;
    let (seat, order) = if ordered_there { (victim, "invalidate") } else { (keeper, "invalidate-remote") };
    parties[seat as usize].run(&format!("drbdadm {order} r0"))?;
    for side in &mut parties {
        side.await_in_sync()?;
    }
    ensure!(parties[keeper as usize].device_digest()? == kept, "the data that were kept have changed");
    parties[keeper as usize].run("drbdadm secondary r0")?;
    table.part(parties)
}

/// Skips the initial sync with `new-current-uuid --clear-bitmap` on the node `by`.
pub fn first_sync_is_spared(table: &mut Table, by: Seat) -> anyhow::Result<()> {
    let mut parties = meet(table, MIXED, &Wish::TUTORIAL)?;
    parties[by as usize].run("drbdadm new-current-uuid --clear-bitmap r0/0")?;
    for side in &mut parties {
        side.await_state("Connected Secondary/Secondary UpToDate/UpToDate")?;
    }
    parties[by as usize]
        .run("drbdadm primary r0; dd if=/dev/urandom of=/dev/drbd0 bs=1M count=4 oflag=direct 2>/dev/null")?;
    parties[by as usize].run("drbdadm secondary r0")?;
    table.part(parties)
}

/// Checks that both implementations refuse to invalidate while waiting for the peer, with the same messages.
pub fn needs_the_peer(table: &mut Table) -> anyhow::Result<()> {
    const SAID: &str = "for order in invalidate invalidate-remote; do drbdadm $order r0 2>&1; echo $?; done | grep -v Command";
    let mut parties = in_sync(table, MIXED, &Wish::TUTORIAL, Seat::First)?;
    let mut said = Vec::new();
    for waits in Seat::ALL {
        let (one, other) = (waits as usize, waits.other() as usize);
        parties[other].run("drbdadm secondary r0; drbdadm disconnect r0")?;
        parties[one].await_state("WFConnection *")?;
        let as_secondary = parties[one].run(SAID)?;
        parties[one].run("drbdadm primary r0")?;
        said.push(as_secondary + &parties[one].run(SAID)?);
        parties[one].run("drbdadm secondary r0")?;
        parties[other].run("drbdadm connect r0")?;
        for party in &mut parties {
            party.await_in_sync()?;
        }
    }
    ensure!(said[0] == said[1], "the kernel says\n{}we say\n{}", said[0], said[1]);
    table.part(parties)
}
