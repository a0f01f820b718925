//! Tests of `on-congestion pull-ahead`.

use anyhow::ensure;

use super::meeting::{MIXED, in_sync, seat_of};
use super::table::{Maker, Table};
use crate::side::Side;
use crate::tutorial::Wish;

/// A shell command that prints the DRBD log of either implementation.
const LOG: &str = "if [ -e /proc/drbd ]; then dmesg; else cat /var/log/lockstep/drbd.log; fi";

/// Exceeds `congestion-fill` on the Primary. It must go Ahead and its peer Behind, and a resync must follow
/// when the load ends.
pub fn pulls_ahead(table: &mut Table, primary: Maker) -> anyhow::Result<()> {
    let net = "on-congestion pull-ahead; congestion-fill 100k; sndbuf-size 128k;";
    let wish = Wish { protocol: 'A', net, ..Wish::TUTORIAL };
    let seat = seat_of(primary);
    let mut parties = in_sync(table, MIXED, &wish, seat)?;
    parties[0].run("dmesg -C")?;
    parties[seat as usize].run(
        "fio --name=q --filename=/dev/drbd0 --rw=randwrite --bs=64k --ioengine=libaio --iodepth=16 --direct=1 \
         --number_ios=600 --size=40m --randseed=7 >/dev/null",
    )?;
    for side in &mut parties {
        side.await_in_sync()?;
    }
    let log = parties[seat as usize].run(LOG)?;
    ensure!(log.contains("conn( Connected -> Ahead )"), "the primary did not pull ahead:\n{log}");
    ensure!(log.contains("conn( Ahead -> SyncSource )"), "the peer did not catch up:\n{log}");
    let log = parties[seat.other() as usize].run(LOG)?;
    ensure!(log.contains("conn( Connected -> Behind )"), "the peer did not fall behind:\n{log}");
    let ours = parties[1].run(LOG)?;
    ensure!(!ours.contains("misbehaved"), "Lockstep reports a protocol violation by the kernel:\n{ours}");
    parties[seat as usize].run("drbdadm secondary r0")?;
    table.part(parties)
}
