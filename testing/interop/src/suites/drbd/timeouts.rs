//! Tests of the time to reconnect, and of `ko-count` with a hanging disk.

use std::time::{Duration, Instant};

use anyhow::ensure;

use super::setup::{KERNELS, MIXED, OURS, UP, in_sync, seat_of};
use super::testbed::{Implementation, PairNode, Testbed};
use super::verify::{clear_log, log};
use crate::drbd_node::DrbdNode;
use crate::tutorial::{Host, ResourceConfig};

/// The longest time that two DRBD test nodes may take to reconnect. It allows for several `connect-int`
/// periods and for a busy machine.
const CONNECT_TIME_MAX: Duration = Duration::from_secs(30);

/// How many reconnects the test times, and averages, for each pair of DRBD implementations and each way of
/// disconnecting.
const ROUNDS: u32 = 3;

/// Waits until both nodes are connected and UpToDate, and returns the seconds since `begun`.
fn seconds_until_connected(nodes: &mut [PairNode; 2], begun: Instant) -> anyhow::Result<f64> {
    for side in nodes.iter_mut() {
        side.await_state("Connected * UpToDate/UpToDate")?;
    }
    ensure!(begun.elapsed() < CONNECT_TIME_MAX, "they took {:?}", begun.elapsed());
    Ok(begun.elapsed().as_secs_f64())
}

/// Prints the mean time to reconnect for every pair of implementations, after one node or both have
/// disconnected. Uses the default `connect-int` and `ping-int`.
pub fn connect_times(table: &mut Testbed) -> anyhow::Result<()> {
    let config =
        ResourceConfig { net: "connect-int 10; ping-int 10; timeout 60;", ..ResourceConfig::TUTORIAL };
    for implementations in [KERNELS, MIXED, [Implementation::Ours, Implementation::Kernel], OURS] {
        let mut nodes = in_sync(table, implementations, &config, Host::First)?;
        nodes[0].run("drbdadm secondary r0")?;
        for leaving in Host::ALL {
            let mut seconds = 0.0;
            for _ in 0..ROUNDS {
                nodes[leaving as usize].run("drbdadm disconnect r0")?;
                nodes[leaving.other() as usize].await_state("WFConnection *")?;
                let begun = Instant::now();
                nodes[leaving as usize].run("drbdadm connect r0")?;
                seconds += seconds_until_connected(&mut nodes, begun)?;
            }
            let mean = seconds / f64::from(ROUNDS);
            println!("    {implementations:?}: {} left and came back: {mean:.1} s", leaving.name());
        }
        let mut seconds = 0.0;
        for _ in 0..ROUNDS {
            for side in &mut nodes {
                side.run("drbdadm disconnect r0")?;
            }
            let begun = Instant::now();
            for side in &mut nodes {
                side.run("drbdadm connect r0")?;
            }
            seconds += seconds_until_connected(&mut nodes, begun)?;
        }
        println!("    {implementations:?}: both connect: {:.1} s", seconds / f64::from(ROUNDS));
        table.finish(nodes)?;
    }
    Ok(())
}

/// A shell command that creates a disk on a file system that can be frozen, which makes writes hang without
/// failing.
pub const PUT_FREEZABLE_DISK: &str = "set -e\n\
     truncate -s 80M /run/cold.img; mkfs.ext4 -q -F /run/cold.img; mkdir -p /run/cold; mount -o loop /run/cold.img /run/cold\n\
     truncate -s 48M /run/cold/disk.img; losetup --find --show /run/cold/disk.img >/run/cold.loop";

/// A shell command that undoes [`PUT_FREEZABLE_DISK`].
pub const REMOVE_FREEZABLE_DISK: &str =
    "losetup -d $(cat /run/cold.loop); umount /run/cold; rm -f /run/cold.loop /run/cold.img";

/// Checks that a Secondary that answers pings but not writes is dropped after `ko-count` times `timeout`, and
/// is resynced when its disk recovers.
pub fn secondary_hangs(table: &mut Testbed, hanging: Implementation) -> anyhow::Result<()> {
    let seat = seat_of(hanging);
    let config = ResourceConfig { net: "timeout 20; ko-count 2;", ..ResourceConfig::TUTORIAL };
    let mut nodes = [
        table.start_node(Host::First, MIXED[0], &config)?,
        table.start_node(Host::Second, MIXED[1], &config)?,
    ];
    let disk = seat.disk();
    nodes[seat as usize].run(&format!("{PUT_FREEZABLE_DISK}; ln -sfn $(cat /run/cold.loop) {disk}"))?;
    for side in &mut nodes {
        side.run(UP)?;
    }
    let primary = seat.other() as usize;
    nodes[primary].await_state("Connected *")?;
    nodes[primary].run("drbdadm primary --force r0")?;
    for side in &mut nodes {
        side.await_in_sync()?;
        clear_log(side)?;
    }
    nodes[seat as usize].run("sync; fsfreeze --freeze /run/cold")?;
    let begun = Instant::now();
    nodes[primary].run("dd if=/dev/urandom of=/dev/drbd0 bs=4k count=1 seek=100 oflag=direct 2>/dev/null")?;
    let waited = begun.elapsed();
    ensure!(waited >= Duration::from_secs(4), "the peer was given up after {waited:?}");
    let output = log(&mut nodes[primary])?;
    let why = "> ko-count (2) * timeout (20 * 0.1s)";
    ensure!(output.contains(why) && output.contains("Timeout"), "it does not say {why:?}:\n{output}");
    nodes[seat as usize].run("fsfreeze --unfreeze /run/cold")?;
    for side in &mut nodes {
        side.await_in_sync()?;
    }
    let mut digests = vec![nodes[primary].device_digest()?];
    nodes[primary].run("drbdadm secondary r0")?;
    nodes[seat as usize].run("drbdadm primary r0")?;
    digests.push(nodes[seat as usize].device_digest()?);
    ensure!(digests[0] == digests[1], "the devices differ");
    for side in &mut nodes {
        side.run("drbdadm down r0")?;
    }
    nodes[seat as usize].run(REMOVE_FREEZABLE_DISK)?;
    Ok(())
}
