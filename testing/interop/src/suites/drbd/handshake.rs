//! Tests of authentication and of the compatibility checks in the handshake.

use std::time::{Duration, Instant};

use anyhow::ensure;

use super::setup::{MIXED, UP, in_sync};
use super::testbed::{Implementation, Testbed};
use crate::drbd_node::DrbdNode;
use crate::tutorial::{Host, ResourceConfig};

/// The time within which two incompatible nodes must notice the mismatch.
const NOTICE_TIME_MAX: Duration = Duration::from_secs(30);

/// Checks that two incompatible configurations never connect. The node that notices first must go StandAlone
/// and log `why`; the other may keep trying.
pub fn refused(table: &mut Testbed, configs: [ResourceConfig; 2], why: &str) -> anyhow::Result<()> {
    let mut nodes = [
        table.start_node(Host::First, MIXED[0], &configs[0])?,
        table.start_node(Host::Second, MIXED[1], &configs[1])?,
    ];
    for side in &mut nodes {
        side.run("dmesg -C 2>/dev/null; true")?;
        side.run(UP)?;
    }
    let begun = Instant::now();
    let alone = 'alone: loop {
        for side in &mut nodes {
            let connection = side.run("drbdadm cstate r0")?;
            ensure!(connection.trim() != "Connected", "{} is connected", side.seat().name());
            if connection.trim() == "StandAlone" {
                break 'alone side;
            }
        }
        ensure!(begun.elapsed() < NOTICE_TIME_MAX, "neither noticed");
    };
    let log = match MIXED[alone.seat() as usize] {
        Implementation::Kernel => alone.run("dmesg")?,
        Implementation::Ours => alone.run("cat /var/log/lockstep/drbd.log")?,
    };
    ensure!(log.contains(why), "{}'s log does not say {why:?}:\n{log}", alone.seat().name());
    table.shut_down(nodes)
}

/// Checks that a mixed pair with this configuration connects and replicates in both directions.
pub fn agrees(table: &mut Testbed, config: &ResourceConfig) -> anyhow::Result<()> {
    let mut nodes = in_sync(table, MIXED, config, Host::First)?;
    nodes[0].run("dd if=/dev/urandom of=/dev/drbd0 bs=1M count=4 oflag=direct 2>/dev/null")?;
    nodes[0].run("drbdadm secondary r0")?;
    nodes[1].run("drbdadm primary r0")?;
    nodes[1].run("dd if=/dev/urandom of=/dev/drbd0 bs=1M count=4 seek=8 oflag=direct 2>/dev/null")?;
    nodes[1].run("drbdadm secondary r0")?;
    table.finish(nodes)
}

/// Checks that both implementations reject an unusable `cram-hmac-alg` with the same message.
pub fn invalid_hmac_digests(table: &mut Testbed) -> anyhow::Result<()> {
    for name in ["crc32c", "nonsense"] {
        let config = ResourceConfig { digest: name, ..ResourceConfig::TUTORIAL };
        let mut nodes =
            [Host::First, Host::Second].map(|seat| table.start_node(seat, MIXED[seat as usize], &config));
        let mut output = Vec::new();
        for node in &mut nodes {
            let side = node.as_mut().map_err(|error| anyhow::anyhow!("{error:#}"))?;
            side.run("drbdadm create-md --force r0")?;
            let finished = side.finish("drbdadm up r0", NOTICE_TIME_MAX)?;
            let text = finished.stdout + &finished.stderr;
            let line = text.lines().find(|line| line.contains("Failure:")).unwrap_or_default();
            output.push((finished.status, line.trim().replace("r0: ", "")));
        }
        ensure!(output[0].0 != Some(0) && output[0].1.contains("(120)"), "the kernel says {output:?}");
        ensure!(output[0] == output[1], "{name}: the kernel's and ours say {output:?}");
        let [first, second] = nodes;
        table.shut_down([first?, second?])?;
    }
    Ok(())
}

/// Configures authentication on one node only, which must go StandAlone.
pub fn one_authenticates(table: &mut Testbed, strict: Implementation) -> anyhow::Result<()> {
    let strict = super::setup::seat_of(strict);
    let mut nodes = [
        table.start_node(Host::First, MIXED[0], &ResourceConfig::TUTORIAL)?,
        table.start_node(Host::Second, MIXED[1], &ResourceConfig::TUTORIAL)?,
    ];
    nodes[strict.other() as usize]
        .run("sed -i 's/cram-hmac-alg [^;]*; shared-secret [^;]*;//' /etc/drbd.d/r0.res")?;
    for side in &mut nodes {
        side.run("dmesg -C 2>/dev/null; true")?;
        side.run(UP)?;
    }
    nodes[strict as usize].await_state("StandAlone *")?;
    let log = match MIXED[strict as usize] {
        Implementation::Kernel => nodes[strict as usize].run("dmesg")?,
        Implementation::Ours => nodes[strict as usize].run("cat /var/log/lockstep/drbd.log")?,
    };
    for text in ["expected AuthChallenge packet, received: ", "Authentication of peer failed"] {
        ensure!(log.contains(text), "its log does not say {text:?}:\n{log}");
    }
    nodes[strict.other() as usize].await_state("WFConnection *")?;
    table.shut_down(nodes)
}

/// Checks that both implementations refuse a second Primary with the same exit status and message.
pub fn one_primary_only(table: &mut Testbed) -> anyhow::Result<()> {
    let [mut first, mut second] = in_sync(table, MIXED, &ResourceConfig::TUTORIAL, Host::First)?;
    let ours = second.refused("drbdadm primary r0", 11)?;
    ensure!(ours.contains("(-1) Multiple primaries not allowed by config"), "ours says {ours}");
    first.run("drbdadm secondary r0")?;
    second.run("drbdadm primary r0")?;
    let kernels = first.refused("drbdadm primary r0", 11)?;
    ensure!(kernels.contains("(-1) Multiple primaries not allowed by config"), "the kernel says {kernels}");
    second.run("drbdadm secondary r0")?;
    table.finish([first, second])
}

/// Checks that an Outdated node cannot be promoted.
pub fn outdated_cannot_be_promoted(table: &mut Testbed, outdated: Implementation) -> anyhow::Result<()> {
    let seat = super::setup::seat_of(outdated);
    let mut nodes = in_sync(table, MIXED, &ResourceConfig::TUTORIAL, seat.other())?;
    let node = &mut nodes[seat as usize];
    node.run("drbdadm disconnect r0 && drbdadm outdate r0")?;
    node.await_state("StandAlone Secondary/Unknown Outdated/DUnknown")?;
    let output = node.refused("drbdadm primary r0", 17)?;
    ensure!(output.contains("(-2) Need access to UpToDate data"), "it says {output}");
    node.run("drbdadm connect r0")?;
    for side in &mut nodes {
        side.await_in_sync()?;
    }
    nodes[seat.other() as usize].run("drbdadm secondary r0")?;
    table.finish(nodes)
}
