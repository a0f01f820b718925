//! Tests of online verify, and helpers that read a node's log and counters.

use std::fs::OpenOptions;
use std::os::unix::fs::FileExt;

use anyhow::{Context, ensure};

use super::setup::{MIXED, in_sync};
use super::testbed::{Implementation, PairNode, Testbed};
use crate::drbd_node::DrbdNode;
use crate::tutorial::{Host, ResourceConfig, USABLE_BYTES};

/// The size of a bitmap block.
const BLOCK_BYTES: u64 = 4096;

/// The blocks that the tests corrupt: two adjacent ones, one in the middle, and the last.
const PLANTED: [u64; 4] = [7, 8, 3000, USABLE_BYTES / BLOCK_BYTES - 1];

/// The log lines that both implementations must print for the blocks that the test has corrupted.
const FOUND: [&str; 4] = [
    "Out of sync: start=56, size=16 (sectors)",
    "Out of sync: start=24000, size=8 (sectors)",
    "Out of sync: start=130984, size=8 (sectors)",
    "Online verify found 4 4k block out of sync!",
];

/// Corrupts `blocks` in a node's disk image, bypassing DRBD.
fn plant(table: &Testbed, seat: Host, blocks: &[u64]) -> anyhow::Result<()> {
    let disk = OpenOptions::new().write(true).open(table.disk(seat))?;
    for block in blocks {
        disk.write_all_at(b"not what was written", block * BLOCK_BYTES + 100)?;
    }
    disk.sync_all()?;
    Ok(())
}

/// Clears a node's DRBD log.
pub(super) fn clear_log(side: &mut PairNode) -> anyhow::Result<()> {
    side.run(if is_kernel(side) { "dmesg -C" } else { "truncate -s 0 /var/log/lockstep/drbd.log" }).map(drop)
}

/// Returns a node's DRBD log since it was last cleared.
pub(super) fn log(side: &mut PairNode) -> anyhow::Result<String> {
    side.run(if is_kernel(side) { "dmesg" } else { "cat /var/log/lockstep/drbd.log" })
}

pub(super) fn is_kernel(side: &PairNode) -> bool {
    matches!(side, PairNode::Kernel(_))
}

/// Returns the /proc/drbd counter with this name, such as `oos`.
pub(super) fn counter(side: &mut PairNode, name: &str) -> anyhow::Result<u64> {
    let text = side.run(if is_kernel(side) { "cat /proc/drbd" } else { "lockstep proc drbd" })?;
    let number = text.split_once(&format!(" {name}:")).and_then(|(_, rest)| rest.split_whitespace().next());
    number.and_then(|n| n.parse().ok()).with_context(|| format!("no {name} in {text}"))
}

fn out_of_sync_kib(side: &mut PairNode) -> anyhow::Result<u64> {
    counter(side, "oos")
}

/// Starts a verify on `source` with the given options, and waits until both nodes have finished it.
fn verify(nodes: &mut [PairNode; 2], source: Host, options: &str) -> anyhow::Result<()> {
    let node = &mut nodes[source as usize];
    // The original drbdadm does not accept these options, but its drbdsetup does.
    node.run(&match (options, is_kernel(node)) {
        ("", _) => "drbdadm verify r0".to_owned(),
        (options, true) => format!("drbdsetup verify 0 {options}"),
        (options, false) => format!("drbdadm verify {options} r0"),
    })?;
    for side in nodes {
        side.await_in_sync()?;
    }
    Ok(())
}

/// Corrupts the Secondary's disk. A verify from `source` must report exactly those blocks on both nodes, and
/// a reconnect must repair them.
pub fn finds(table: &mut Testbed, source: Host, primary: Host, digest: &'static str) -> anyhow::Result<()> {
    let net = match digest {
        "md5" => "verify-alg md5;",
        "crc32c" => "verify-alg crc32c;",
        _ => "verify-alg sha1;",
    };
    let mut nodes = in_sync(table, MIXED, &ResourceConfig { net, ..ResourceConfig::TUTORIAL }, primary)?;
    nodes[primary as usize]
        .run("dd if=/dev/urandom of=/dev/drbd0 bs=1M count=16 oflag=direct 2>/dev/null")?;
    verify(&mut nodes, source, "")?;
    for side in &mut nodes {
        let left = out_of_sync_kib(side)?;
        ensure!(left == 0, "{}: {left} KiB differ before anything was changed", side.seat().name());
        clear_log(side)?;
    }
    plant(table, primary.other(), &PLANTED)?;
    verify(&mut nodes, source, "")?;
    for side in &mut nodes {
        let kib = out_of_sync_kib(side)?;
        let output = log(side)?;
        ensure!(kib == 16, "{}: {kib} KiB are out of sync, not 16:\n{output}", side.seat().name());
        for line in FOUND {
            ensure!(output.contains(line), "{} does not say {line:?}:\n{output}", side.seat().name());
        }
        ensure!(
            output.matches("Out of sync: start=").count() == 3,
            "{} finds more than there is:\n{output}",
            side.seat().name()
        );
    }
    reconnect(&mut nodes, primary)?;
    nodes[primary as usize].run("drbdadm secondary r0")?;
    table.finish(nodes)
}

/// Disconnects and reconnects, so that the out-of-sync blocks are resynced from the Primary.
fn reconnect(nodes: &mut [PairNode; 2], primary: Host) -> anyhow::Result<()> {
    let node = &mut nodes[primary as usize];
    node.run("drbdadm disconnect r0")?;
    node.await_state("StandAlone *")?;
    node.run("drbdadm connect r0")?;
    for side in nodes {
        side.await_in_sync()?;
        let left = out_of_sync_kib(side)?;
        ensure!(left == 0, "{}: {left} KiB are still out of sync", side.seat().name());
    }
    Ok(())
}

/// Checks that a verify with `--start` and `--stop` covers only that range, and that the next verify
/// continues after it.
pub fn finds_in_part(table: &mut Testbed, source: Implementation) -> anyhow::Result<()> {
    let config = ResourceConfig { net: "verify-alg sha1;", ..ResourceConfig::TUTORIAL };
    let source = super::setup::seat_of(source);
    let mut nodes = in_sync(table, MIXED, &config, Host::First)?;
    plant(table, Host::Second, &PLANTED)?;
    for side in &mut nodes {
        clear_log(side)?;
    }
    verify(&mut nodes, source, "--start=8192 --stop=65536")?;
    for side in &mut nodes {
        let kib = out_of_sync_kib(side)?;
        ensure!(kib == 4, "{}: {kib} KiB are out of sync, not the 4 of this part", side.seat().name());
        let output = log(side)?;
        ensure!(output.contains("Online Verify reached sector 65536"), "{}:\n{output}", side.seat().name());
        clear_log(side)?;
    }
    verify(&mut nodes, source, "")?;
    for side in &mut nodes {
        let kib = out_of_sync_kib(side)?;
        ensure!(kib == 8, "{}: {kib} KiB are out of sync, not the 8 behind the start", side.seat().name());
    }
    let output = log(&mut nodes[source as usize])?;
    ensure!(output.contains("Starting Online Verify from sector 65536"), "{output}");
    verify(&mut nodes, source, "--start=0")?;
    for side in &mut nodes {
        let kib = out_of_sync_kib(side)?;
        ensure!(kib == 16, "{}: {kib} KiB are out of sync, not 16", side.seat().name());
    }
    reconnect(&mut nodes, Host::First)?;
    nodes[0].run("drbdadm secondary r0")?;
    table.finish(nodes)
}

/// Drops the connection during a verify. The differences found so far must be resynced, and the next verify
/// must continue where this one stopped.
pub fn interrupted(table: &mut Testbed, source: Implementation) -> anyhow::Result<()> {
    let config = ResourceConfig { net: "verify-alg sha1;", ..ResourceConfig::TUTORIAL };
    let source = super::setup::seat_of(source);
    let mut nodes = in_sync(table, MIXED, &config, Host::First)?;
    plant(table, Host::Second, &PLANTED)?;
    for side in &mut nodes {
        clear_log(side)?;
        // At this rate the first two blocks are found at once, and the next only after about ten seconds.
        side.run("drbdadm disk-options --resync-rate=1M r0")?;
    }
    let node = &mut nodes[source as usize];
    node.run("drbdadm verify r0")?;
    node.await_state("VerifyS *")?;
    nodes[source.other() as usize].await_state("VerifyT *")?;
    std::thread::sleep(std::time::Duration::from_secs(1));
    nodes[source.other() as usize].run("drbdadm disconnect --force r0")?;
    nodes[source as usize].await_state("WFConnection *")?;
    let output = log(&mut nodes[source as usize])?;
    let reached = output.split_once("Online Verify reached sector ").map(|(_, rest)| rest);
    let reached =
        reached.and_then(|rest| rest.split_whitespace().next()).context("how far it came")?.to_owned();
    nodes[source.other() as usize].run("drbdadm connect r0")?;
    for side in &mut nodes {
        side.await_in_sync()?;
        let left = out_of_sync_kib(side)?;
        ensure!(left == 0, "{}: {left} KiB are still out of sync", side.seat().name());
        side.run("drbdadm adjust r0")?;
        clear_log(side)?;
    }
    verify(&mut nodes, source, "")?;
    let output = log(&mut nodes[source as usize])?;
    let goes_on = format!("Starting Online Verify from sector {reached}");
    ensure!(output.contains(&goes_on), "it does not say {goes_on:?}:\n{output}");
    for side in &mut nodes {
        let kib = out_of_sync_kib(side)?;
        ensure!(kib == 8, "{}: {kib} KiB are out of sync, not the 8 behind the break", side.seat().name());
    }
    reconnect(&mut nodes, Host::First)?;
    nodes[0].run("drbdadm secondary r0")?;
    table.finish(nodes)
}

/// Checks that both implementations refuse a verify without `verify-alg` or without a connection, with the
/// same messages.
pub fn refusals(table: &mut Testbed) -> anyhow::Result<()> {
    let mut nodes = in_sync(table, MIXED, &ResourceConfig::TUTORIAL, Host::First)?;
    let mut output = Vec::new();
    for side in &mut nodes {
        output.push(side.refused("drbdadm verify r0", 11)?);
    }
    ensure!(
        output.iter().all(|text| text.contains("(-14) Need a verify algorithm to start online verify")),
        "without verify-alg: {output:?}"
    );
    output.clear();
    for side in &mut nodes {
        side.run("drbdadm disconnect r0")?;
        side.await_state("StandAlone *")?;
        output.push(side.refused("drbdadm verify r0", 11)?);
    }
    ensure!(
        output.iter().all(|text| text.contains("(-15) Need a connection to start verify or resync")),
        "without a connection: {output:?}"
    );
    for side in &mut nodes {
        side.run("drbdadm connect r0")?;
    }
    for side in &mut nodes {
        side.await_in_sync()?;
    }
    nodes[0].run("drbdadm secondary r0")?;
    table.finish(nodes)
}
