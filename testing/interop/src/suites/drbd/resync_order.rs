//! Tests of `resync-after` with two resources on the same pair of nodes.

use anyhow::ensure;

use super::grown::{lose, put};
use super::meeting::{MIXED, meet, seat_of};
use super::table::{Maker, Party, Table};
use crate::side::{PROC, Side};
use crate::tutorial::{Seat, Wish};

/// Configures and starts a second resource, r1, on its own loop device.
fn add_second(party: &mut Party, options: &str) -> anyhow::Result<()> {
    put(party, "second", 16, 512)?;
    let mut text = "resource r1 { net { ping-int 3; connect-int 1; }\n".to_owned();
    text += &format!("disk {{ c-plan-ahead 0; resync-rate 1G; {options} }}\n");
    for seat in Seat::ALL {
        text += &format!(
            "on {} {{ device /dev/drbd1; disk /dev/own/second; address {}:7789; meta-disk internal; }}\n",
            seat.name(),
            seat.address()
        );
    }
    party.run(&format!(
        "cat >/etc/drbd.d/r1.res <<'END'\n{text}}}\nEND\ndrbdadm create-md --force r1 && drbdadm up r1"
    ))?;
    Ok(())
}

/// Waits until r1's connection and disk states match `pattern`.
fn await_second(party: &mut Party, pattern: &str) -> anyhow::Result<()> {
    let glob = pattern.replace(' ', "\\ ");
    party.run(&format!(
        "for i in $(seq 300); do s=\"$(drbdadm cstate r1) $(drbdadm dstate r1)\"\n\
         case \"$s\" in {glob}) exit 0;; esac; sleep 0.1; done; echo \"$s, and never {pattern}\"; exit 1"
    ))?;
    Ok(())
}

/// Returns the flags from r1's line in /proc/drbd.
fn flags(party: &mut Party) -> anyhow::Result<String> {
    let text = party.run(PROC)?;
    let line = text.lines().find(|line| line.trim_start().starts_with("1:")).unwrap_or_default();
    Ok(line.split_whitespace().last().unwrap_or_default().to_owned())
}

/// Sets `resync-after r0` on one node, and checks that r1's resync is paused on both nodes until r0's has
/// finished.
pub fn takes_turns(table: &mut Table, waits: Maker) -> anyhow::Result<()> {
    let waits = seat_of(waits);
    let mut parties = meet(table, MIXED, &Wish::TUTORIAL)?;
    for party in &mut parties {
        let options = if party.seat() == waits { "resync-after r0;" } else { "" };
        add_second(party, options)?;
    }
    for party in &mut parties {
        await_second(party, "Connected Inconsistent/Inconsistent")?;
    }
    parties[1].run("drbdadm disk-options --resync-rate=2M r0")?;
    parties[0].run("drbdadm primary --force r0")?;
    parties[1].await_state("SyncTarget *")?;
    parties[0].run("drbdadm primary --force r1")?;
    await_second(&mut parties[0], "PausedSyncS UpToDate/Inconsistent")?;
    await_second(&mut parties[1], "PausedSyncT Inconsistent/UpToDate")?;
    for party in &mut parties {
        let (seat, expected) = (party.seat(), if party.seat() == waits { "ra----" } else { "r-p---" });
        let shown = flags(party)?;
        ensure!(shown == expected, "{}: /proc/drbd shows {shown}, not {expected}", seat.name());
    }
    let party = &mut parties[waits as usize];
    let said = party.refused("drbdadm resume-sync r1", 10)?;
    ensure!(said.contains("caused by a local resync-after dependency"), "{said}");
    let said = party.refused("drbdadm disk-options --resync-after=1 r0", 10)?;
    ensure!(said.contains("This would cause a resync-after dependency cycle"), "{said}");
    parties[1].run("drbdadm adjust r0")?;
    for party in &mut parties {
        party.await_in_sync()?;
        await_second(party, "Connected UpToDate/UpToDate")?;
        ensure!(flags(party)? == "r-----", "something is still paused");
    }
    parties[0].run("drbdadm secondary r0; drbdadm secondary r1")?;
    for party in &mut parties {
        party.run("drbdadm down r1; rm /etc/drbd.d/r1.res")?;
        lose(party)?;
    }
    table.part(parties)
}
