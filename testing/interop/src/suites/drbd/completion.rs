//! Tests of what a completed write or flush says about the peer, for each protocol. Each runs on a pair of one
//! implementation, so that the kernel's DRBD and Lockstep can be compared.

use anyhow::{Context, ensure};

use super::reconnect::set_mute;
use super::setup::{UP, in_sync};
use super::testbed::{Implementation, PairNode, Testbed};
use super::timeouts::{PUT_FREEZABLE_DISK, REMOVE_FREEZABLE_DISK};
use crate::drbd_node::DrbdNode;
use crate::tutorial::{Host, ResourceConfig};

/// What a request can wait for, from the nearest to the farthest.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
enum Stage {
    Sent,
    Received,
    Stored,
}

/// What the Primary's application asks for.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Request {
    Write,
    WriteAndFlush,
    FuaWrite,
}

impl Request {
    /// A shell command that makes the request, for block 1000.
    fn command(self) -> String {
        let options = match self {
            Self::Write => "oflag=direct",
            Self::WriteAndFlush => "oflag=direct conv=fsync",
            Self::FuaWrite => "oflag=direct,dsync",
        };
        format!("dd if=/dev/urandom of=/dev/drbd0 bs=4k count=1 seek=1000 {options}")
    }

    fn completes_when(self, implementation: Implementation, protocol: char) -> Stage {
        match protocol {
            _ if implementation == Implementation::Ours && self != Self::Write => Stage::Stored,
            'A' => Stage::Sent,
            'B' => Stage::Received,
            _ => Stage::Stored,
        }
    }
}

/// Checks how far each request must get before it completes. The peer neither receives nor stores it at first, and
/// is then allowed to do one after the other.
pub fn what_requests_wait_for(table: &mut Testbed, implementation: Implementation) -> anyhow::Result<()> {
    let config = |protocol| ResourceConfig {
        protocol,
        net: "timeout 600; ping-timeout 300;",
        ..ResourceConfig::TUTORIAL
    };
    let mut nodes = [
        table.start_node(Host::First, implementation, &config('C'))?,
        table.start_node(Host::Second, implementation, &config('C'))?,
    ];
    nodes[1].run(&format!("{PUT_FREEZABLE_DISK}; ln -sfn $(cat /run/cold.loop) {}", Host::Second.disk()))?;
    nodes.iter_mut().try_for_each(|node| node.run(UP).map(drop))?;
    nodes.iter_mut().try_for_each(|node| node.await_state("Connected *"))?;
    nodes[0].run("drbdadm new-current-uuid --clear-bitmap r0/0 && drbdadm primary r0")?;
    for protocol in ['A', 'B', 'C'] {
        for node in &mut nodes {
            node.run("drbdadm disconnect r0")?;
        }
        for node in &mut nodes {
            node.configure(&config(protocol))?;
            node.run("drbdadm connect r0")?;
        }
        nodes.iter_mut().try_for_each(DrbdNode::await_in_sync)?;
        for request in [Request::Write, Request::WriteAndFlush, Request::FuaWrite] {
            check_stage(&mut nodes, request, request.completes_when(implementation, protocol))
                .with_context(|| format!("{request:?} with protocol {protocol}"))?;
        }
    }
    nodes[0].run("drbdadm down r0")?;
    nodes[1].run(&format!("drbdadm down r0; {REMOVE_FREEZABLE_DISK}")).map(drop)
}

fn check_stage(nodes: &mut [PairNode; 2], request: Request, expected: Stage) -> anyhow::Result<()> {
    nodes[1].run("sync; fsfreeze --freeze /run/cold")?;
    set_mute(nodes, Host::First, true)?;
    let command = request.command();
    nodes[0].run(&format!("rm -f /run/completed; ({command} && echo >/run/completed) >/dev/null 2>&1 &"))?;
    let mut completed_at = None;
    for stage in [Stage::Sent, Stage::Received, Stage::Stored] {
        match stage {
            Stage::Sent => {}
            Stage::Received => set_mute(nodes, Host::First, false)?,
            Stage::Stored => nodes[1].run("fsfreeze --unfreeze /run/cold").map(drop)?,
        }
        // A request that must not complete yet gets longer than TCP needs to retransmit it.
        let tries = if stage < expected { 25 } else { 150 };
        let answer = nodes[0].run(&format!(
            "for i in $(seq {tries}); do [ -e /run/completed ] && echo yes && break; sleep 0.1; done; true"
        ))?;
        completed_at = completed_at.or((answer == "yes\n").then_some(stage));
    }
    ensure!(completed_at == Some(expected), "it completed at {completed_at:?}, not at {expected:?}");
    nodes[0].run("[ $(drbdadm cstate r0) = Connected ] && sync /dev/drbd0").map(drop)
}

/// Makes a connected Primary Inconsistent, and keeps it so until `resume-sync`.
pub fn invalidate_without_resync(primary: &mut PairNode) -> anyhow::Result<()> {
    primary.run("drbdadm pause-sync r0 && drbdadm invalidate r0")?;
    primary.await_state("PausedSyncT Primary/Secondary Inconsistent/UpToDate")
}

/// Checks what becomes of a request of an Inconsistent Primary whose link has gone silent. The resync undoes its
/// write. The kernel always reports success, and Lockstep only if the request does not wait for the peer.
pub fn inconsistent_primary_is_cut_off(
    table: &mut Testbed,
    implementation: Implementation,
) -> anyhow::Result<()> {
    for (protocol, request) in [('A', Request::Write), ('A', Request::WriteAndFlush), ('B', Request::Write)] {
        let config = ResourceConfig { protocol, net: "ping-timeout 80;", ..ResourceConfig::TUTORIAL };
        let mut nodes = in_sync(table, [implementation; 2], &config, Host::First)?;
        let before = nodes[0].device_digest()?;
        invalidate_without_resync(&mut nodes[0])?;
        set_mute(&mut nodes, Host::First, true)?;
        let waits = request.completes_when(implementation, protocol) > Stage::Sent;
        let status = i32::from(implementation == Implementation::Ours && waits);
        nodes[0].refused(&request.command(), status).with_context(|| format!("protocol {protocol}"))?;
        for node in &mut nodes {
            node.await_state("WFConnection *")?;
        }
        set_mute(&mut nodes, Host::First, false)?;
        nodes[0].run("drbdadm resume-sync r0")?;
        nodes.iter_mut().try_for_each(DrbdNode::await_in_sync)?;
        ensure!(nodes[0].device_digest()? == before, "{request:?} has survived with protocol {protocol}");
        nodes[0].run("drbdadm secondary r0")?;
        table.finish(nodes)?;
    }
    Ok(())
}
