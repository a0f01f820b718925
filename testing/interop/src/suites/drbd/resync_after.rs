//! Tests of `resync-after` with two resources on the same pair of nodes.

use anyhow::ensure;

use super::loop_disks::{create_loop_device, remove_loop_devices};
use super::setup::{MIXED, connected, seat_of};
use super::testbed::{Implementation, PairNode, Testbed};
use crate::drbd_node::{DrbdNode, PROC};
use crate::tutorial::{Host, ResourceConfig};

/// Configures and starts a second resource, r1, on its own loop device.
fn add_second(node: &mut PairNode, options: &str) -> anyhow::Result<()> {
    create_loop_device(node, "second", 16, 512)?;
    let mut text = "resource r1 { net { ping-int 3; connect-int 1; }\n".to_owned();
    text += &format!("disk {{ c-plan-ahead 0; resync-rate 1G; {options} }}\n");
    for seat in Host::ALL {
        text += &format!(
            "on {} {{ device /dev/drbd1; disk /dev/own/second; address {}:7789; meta-disk internal; }}\n",
            seat.name(),
            seat.address()
        );
    }
    node.run(&format!(
        "cat >/etc/drbd.d/r1.res <<'END'\n{text}}}\nEND\ndrbdadm create-md --force r1 && drbdadm up r1"
    ))?;
    Ok(())
}

/// Waits until the connection and disk states of the second test resource, r1, match `pattern`.
fn await_second(node: &mut PairNode, pattern: &str) -> anyhow::Result<()> {
    let glob = pattern.replace(' ', "\\ ");
    node.run(&format!(
        "for i in $(seq 300); do s=\"$(drbdadm cstate r1) $(drbdadm dstate r1)\"\n\
         case \"$s\" in {glob}) exit 0;; esac; sleep 0.1; done; echo \"$s, and never {pattern}\"; exit 1"
    ))?;
    Ok(())
}

/// Returns the flags of the second test resource, r1, from its line in /proc/drbd.
fn flags(node: &mut PairNode) -> anyhow::Result<String> {
    let text = node.run(PROC)?;
    let line = text.lines().find(|line| line.trim_start().starts_with("1:")).unwrap_or_default();
    Ok(line.split_whitespace().last().unwrap_or_default().to_owned())
}

/// Sets `resync-after r0` on one node, and checks that r1's resync is paused on both nodes until r0's has
/// finished.
pub fn takes_turns(table: &mut Testbed, waits: Implementation) -> anyhow::Result<()> {
    let waits = seat_of(waits);
    let mut nodes = connected(table, MIXED, &ResourceConfig::TUTORIAL)?;
    for node in &mut nodes {
        let options = if node.seat() == waits { "resync-after r0;" } else { "" };
        add_second(node, options)?;
    }
    for node in &mut nodes {
        await_second(node, "Connected Inconsistent/Inconsistent")?;
    }
    nodes[1].run("drbdadm disk-options --resync-rate=2M r0")?;
    nodes[0].run("drbdadm primary --force r0")?;
    nodes[1].await_state("SyncTarget *")?;
    nodes[0].run("drbdadm primary --force r1")?;
    await_second(&mut nodes[0], "PausedSyncS UpToDate/Inconsistent")?;
    await_second(&mut nodes[1], "PausedSyncT Inconsistent/UpToDate")?;
    for node in &mut nodes {
        let seat = node.seat();
        let expected = if node.seat() == waits { "ra----" } else { "r-p---" };
        let shown = flags(node)?;
        ensure!(shown == expected, "{}: /proc/drbd shows {shown}, not {expected}", seat.name());
    }
    let node = &mut nodes[waits as usize];
    let output = node.refused("drbdadm resume-sync r1", 10)?;
    ensure!(output.contains("caused by a local resync-after dependency"), "{output}");
    let output = node.refused("drbdadm disk-options --resync-after=1 r0", 10)?;
    ensure!(output.contains("This would cause a resync-after dependency cycle"), "{output}");
    nodes[1].run("drbdadm adjust r0")?;
    for node in &mut nodes {
        node.await_in_sync()?;
        await_second(node, "Connected UpToDate/UpToDate")?;
        ensure!(flags(node)? == "r-----", "something is still paused");
    }
    nodes[0].run("drbdadm secondary r0; drbdadm secondary r1")?;
    for node in &mut nodes {
        node.run("drbdadm down r1; rm /etc/drbd.d/r1.res")?;
        remove_loop_devices(node)?;
    }
    table.finish(nodes)
}
