//! Tests that each `after-sb` policy gives the same result as between two kernel nodes.

use anyhow::{Context, ensure};

use super::handlers;
use super::setup::in_sync;
use super::testbed::{Implementation, PairNode, Testbed};
use crate::drbd_node::{DrbdNode, STATE};
use crate::tutorial::{Host, ResourceConfig};

/// The expected result of reconnecting after a split brain.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Expected {
    /// The test expects the split brain to be resolved, with both DRBD nodes ending up with the data of the
    /// given host.
    Wins(Host),
    /// One node's data wins, depending on which node initiated the connection.
    EitherWins,
    /// The test expects the split brain to stay unresolved, with both DRBD nodes going StandAlone.
    BothLeave,
    /// The test expects this node to go StandAlone, while the other may keep trying to connect.
    Leaves(Host),
}

use Expected::{BothLeave, EitherWins, Leaves, Wins};
use Host::{First, Second};

/// A split brain, the configuration for resolving it, and the expected result.
pub struct Case {
    /// The options for the `net` section of the resource's configuration in this test case.
    net: &'static str,
    /// The `net` options for the host `drbd1`, if they differ from those of `drbd0`. They may have to,
    /// because `discard-local` on one node is `discard-remote` on the other.
    other_net: Option<&'static str>,
    /// The node that is Primary when the test case disconnects the pair to cause the split brain.
    parted: Option<Host>,
    /// For each of the two DRBD nodes, the number of blocks that the test writes to it while they are
    /// disconnected.
    blocks: [u32; 2],
    /// The nodes that are Primary when the pair reconnects after this test case's split brain.
    primaries: &'static [Host],
    /// The DRBD node, if any, that reconnects with `--discard-my-data` in this split-brain test case.
    discards: Option<Host>,
    end: Expected,
}

const fn case(net: &'static str, primaries: &'static [Host], end: Expected) -> Case {
    Case { net, other_net: None, parted: None, blocks: [3, 5], primaries, discards: None, end }
}

const NEITHER: &[Host] = &[];
const ONE: &[Host] = &[First];
const OTHER: &[Host] = &[Second];
const BOTH: &[Host] = &[First, Second];

/// The split-brain test cases without a Primary, with the results that two kernel nodes reach.
pub const NO_PRIMARY: &[Case] = &[
    case("after-sb-0pri disconnect;", NEITHER, BothLeave),
    Case { parted: Some(First), ..case("after-sb-0pri discard-younger-primary;", NEITHER, Wins(First)) },
    Case { parted: Some(Second), ..case("after-sb-0pri discard-younger-primary;", NEITHER, Wins(Second)) },
    Case { parted: Some(First), ..case("after-sb-0pri discard-older-primary;", NEITHER, Wins(Second)) },
    case("after-sb-0pri discard-older-primary;", NEITHER, Wins(Second)),
    case("after-sb-0pri discard-zero-changes;", NEITHER, BothLeave),
    Case { blocks: [3, 0], ..case("after-sb-0pri discard-zero-changes;", NEITHER, Wins(First)) },
    Case { blocks: [0, 5], ..case("after-sb-0pri discard-zero-changes;", NEITHER, Wins(Second)) },
    Case { blocks: [0, 0], ..case("after-sb-0pri discard-zero-changes;", NEITHER, EitherWins) },
    case("after-sb-0pri discard-least-changes;", NEITHER, Wins(Second)),
    Case { blocks: [5, 3], ..case("after-sb-0pri discard-least-changes;", NEITHER, Wins(First)) },
    Case { blocks: [4, 4], ..case("after-sb-0pri discard-least-changes;", NEITHER, EitherWins) },
    Case {
        other_net: Some("after-sb-0pri discard-remote;"),
        ..case("after-sb-0pri discard-local;", NEITHER, Wins(Second))
    },
    Case {
        other_net: Some("after-sb-0pri discard-local;"),
        ..case("after-sb-0pri discard-remote;", NEITHER, Wins(First))
    },
];

/// The split-brain test cases in which one node is Primary.
pub const ONE_PRIMARY: &[Case] = &[
    case("after-sb-0pri discard-least-changes; after-sb-1pri disconnect;", ONE, BothLeave),
    case("after-sb-0pri discard-least-changes; after-sb-1pri consensus;", OTHER, Wins(Second)),
    case("after-sb-0pri discard-least-changes; after-sb-1pri consensus;", ONE, BothLeave),
    case("after-sb-0pri discard-least-changes; after-sb-1pri violently-as0p;", OTHER, Wins(Second)),
    case("after-sb-0pri discard-least-changes; after-sb-1pri violently-as0p;", ONE, Leaves(First)),
    case(
        "after-sb-0pri discard-least-changes; after-sb-1pri violently-as0p; rr-conflict violently;",
        ONE,
        Wins(Second),
    ),
    case(
        "after-sb-0pri discard-least-changes; after-sb-1pri violently-as0p; rr-conflict call-pri-lost;",
        ONE,
        Leaves(First),
    ),
    case("after-sb-1pri discard-secondary;", ONE, Wins(First)),
    case("after-sb-1pri discard-secondary;", OTHER, Wins(Second)),
    case("after-sb-0pri discard-least-changes; after-sb-1pri call-pri-lost-after-sb;", OTHER, Wins(Second)),
    case("after-sb-0pri discard-least-changes; after-sb-1pri call-pri-lost-after-sb;", ONE, Leaves(First)),
];

/// The split-brain test cases with two Primaries, and those with `--discard-my-data`.
pub const TWO_PRIMARIES: &[Case] = &[
    case(
        "allow-two-primaries; after-sb-0pri discard-least-changes; after-sb-2pri disconnect;",
        BOTH,
        BothLeave,
    ),
    case(
        "allow-two-primaries; after-sb-0pri discard-least-changes; after-sb-2pri violently-as0p;",
        BOTH,
        Leaves(First),
    ),
    case(
        "allow-two-primaries; after-sb-0pri discard-least-changes; after-sb-2pri call-pri-lost-after-sb;",
        BOTH,
        Leaves(First),
    ),
    Case { discards: Some(First), ..case("", NEITHER, Wins(Second)) },
    Case { discards: Some(Second), ..case("", ONE, Wins(First)) },
    case("allow-two-primaries;", BOTH, BothLeave),
];

/// Runs the split-brain test `cases` in sequence on the same pair of nodes.
pub fn policies(
    table: &mut Testbed,
    implementations: [Implementation; 2],
    cases: &[Case],
) -> anyhow::Result<()> {
    let mut nodes = in_sync(table, implementations, &ResourceConfig::TUTORIAL, First)?;
    nodes[0].run("drbdadm secondary r0")?;
    let mut wrong = Vec::new();
    for (index, case) in cases.iter().enumerate() {
        let before = cause_split_brain(table, &mut nodes, case, index).with_context(|| case.to_string())?;
        let ended = reconnect(table, &mut nodes, case, &before).with_context(|| case.to_string());
        if let Err(error) = ended {
            wrong.push(format!("{error:#}"));
        }
        reconcile(&mut nodes).with_context(|| format!("after {case}"))?;
    }
    ensure!(wrong.is_empty(), "{} of {} cases:\n{}", wrong.len(), cases.len(), wrong.join("\n"));
    table.finish(nodes)
}

/// How often [`interrupted_recovery`] tries again. A tie is broken by the order in which the sockets connect.
const RECONNECTS_MAX: usize = 16;

/// Checks that a recovery by `discard-least-changes` can end with the other victim if it is interrupted before the
/// resync starts. The nodes have merged their bitmaps by then, so the next handshake finds a tie.
pub fn interrupted_recovery(table: &mut Testbed, implementation: Implementation) -> anyhow::Result<()> {
    let case = case("after-sb-0pri discard-least-changes;", NEITHER, Wins(Second));
    let config = ResourceConfig { net: case.net, ..ResourceConfig::TUTORIAL };
    let mut nodes = in_sync(table, [implementation; 2], &config, First)?;
    nodes[0].run("drbdadm secondary r0")?;
    let before = cause_split_brain(table, &mut nodes, &case, 0)?;
    // The node with more changes breaks off whenever it has won.
    handlers::add(&mut nodes[1], &[("before-resync-source", "echo >>/run/won; exit 1")])?;
    nodes[1].run("rm -f /run/won")?;
    for first in [0, 1].into_iter().cycle().take(RECONNECTS_MAX) {
        nodes[first].run("drbdadm connect r0")?;
        nodes[1 - first].run("drbdadm connect r0")?;
        let state = nodes[1].run(&format!("{STATE}\n{SETTLE}"))?;
        if state.starts_with("Connected") {
            nodes[1].run("[ -e /run/won ]").context("the node with fewer changes has won at once")?;
            nodes.iter_mut().try_for_each(DrbdNode::await_in_sync)?;
            ensure!(contested_block(table, Second)? == before[0], "the first victim's data is not kept");
            return table.finish(nodes);
        }
        on_both(&mut nodes, |_| format!("is_alone || drbdadm disconnect r0; {AWAIT_ALONE}"))?;
    }
    anyhow::bail!("the policy has chosen the same victim {RECONNECTS_MAX} times")
}

impl std::fmt::Display for Case {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { net, parted, blocks, primaries, discards, end, .. } = self;
        write!(
            f,
            "`{net}` parted {parted:?} blocks {blocks:?} primaries {primaries:?} discards {discards:?}: {end:?}"
        )
    }
}

/// The first block that both nodes write while disconnected.
const BLOCK: usize = 1000;

/// Returns the content, on the disk of the test host `seat`, of the block that both nodes wrote during the
/// split brain.
fn contested_block(table: &Testbed, seat: Host) -> anyhow::Result<Vec<u8>> {
    Ok(table.content(seat)?[BLOCK * 4096..][..4096].to_vec())
}

fn contested_blocks(table: &Testbed) -> anyhow::Result<[Vec<u8>; 2]> {
    Ok([contested_block(table, First)?, contested_block(table, Second)?])
}

/// Runs a shell script on both DRBD test nodes concurrently and returns their outputs. `script` builds the
/// script for each host.
fn on_both(nodes: &mut [PairNode; 2], script: impl Fn(Host) -> String) -> anyhow::Result<[String; 2]> {
    let [first, second] = nodes;
    let [one, other] = [First, Second].map(|seat| format!("{STATE}\n{IS_ALONE}\n{}", script(seat)));
    std::thread::scope(|scope| {
        let one = scope.spawn(|| first.run(&one));
        let other = second.run(&other);
        let one = one.join().unwrap_or_else(|_| anyhow::bail!("the script on drbd0 panicked"));
        Ok([one?, other?])
    })
}

/// A shell command that waits until the node is StandAlone.
const AWAIT_ALONE: &str = "for i in $(seq 300); do is_alone && break; sleep 0.1; done; is_alone";

/// Defines the shell function `is_alone`, which tests for StandAlone.
const IS_ALONE: &str = "is_alone() { case \"$(state)\" in StandAlone*) true;; *) false;; esac; }";

/// Disconnects the test nodes and starts a new generation on each. Returns each node's content of the block
/// that both write while disconnected.
fn cause_split_brain(
    table: &Testbed,
    nodes: &mut [PairNode; 2],
    case: &Case,
    index: usize,
) -> anyhow::Result<[Vec<u8>; 2]> {
    if let Some(seat) = case.parted {
        nodes[seat as usize].run("drbdadm primary r0")?;
    }
    nodes[1].run("drbdadm disconnect r0")?;
    on_both(nodes, |seat| {
        let blocks = case.blocks[seat as usize];
        let mark = format!("case-{index}-{}-", seat.name());
        let step_down = if case.primaries.contains(&seat) { "" } else { "drbdadm secondary r0; " };
        format!(
            "set -e; is_alone || drbdadm disconnect r0; {AWAIT_ALONE}; drbdadm primary r0\n\
             if [ {blocks} != 0 ]; then yes {mark} | head -c {} | \
             dd of=/dev/drbd0 bs=4k count={blocks} seek={BLOCK} iflag=fullblock oflag=direct 2>/dev/null; fi\n\
             {step_down}sync",
            blocks * 4096
        )
    })?;
    contested_blocks(table)
}

/// A shell command that prints the node's state once it is steady: StandAlone, in sync, or still trying to
/// connect. A node that is refused repeatedly is in WFConnection only briefly.
const SETTLE: &str = "same=0; before=; for i in $(seq 200); do\n\
     now=\"$(state)\"\n\
     if [ \"$now\" = \"$before\" ]; then same=$((same + 1)); else same=0; fi; before=$now\n\
     case \"$now\" in StandAlone*) [ $same -ge 1 ] && break;; WFConnection*) [ $same -ge 20 ] && break;;\n\
     Connected*UpToDate/UpToDate) [ $same -ge 2 ] && break;; esac; sleep 0.3; done; echo \"$now\"";

fn reconnect(
    table: &Testbed,
    nodes: &mut [PairNode; 2],
    case: &Case,
    before: &[Vec<u8>; 2],
) -> anyhow::Result<()> {
    for side in nodes.iter_mut() {
        let net = case.other_net.filter(|_| side.seat() == Second).unwrap_or(case.net);
        side.configure(&ResourceConfig { net, ..ResourceConfig::TUTORIAL })?;
    }
    let states = on_both(nodes, |seat| {
        let discard = if case.discards == Some(seat) { "--discard-my-data" } else { "" };
        format!("set -e; drbdadm connect {discard} r0; {SETTLE}")
    })?;
    let now = contested_blocks(table)?;
    let left = |seat: Host| states[seat as usize].starts_with("StandAlone");
    let together = states.iter().all(|state| state.starts_with("Connected")) && now[0] == now[1];
    let as_expected = match case.end {
        Wins(seat) => together && now[0] == before[seat as usize],
        EitherWins => together && before.contains(&now[0]),
        BothLeave => left(First) && left(Second) && now == *before,
        Leaves(seat) => left(seat) && !together && now == *before,
    };
    let has = |seat: Host| before.iter().position(|block| *block == now[seat as usize]);
    ensure!(as_expected, "ends {states:?}, with the blocks of {:?} and {:?}", has(First), has(Second));
    Ok(())
}

/// Brings both DRBD test nodes back in sync as Secondaries after a split-brain test case, whatever its result
/// was.
fn reconcile(nodes: &mut [PairNode; 2]) -> anyhow::Result<()> {
    let states = on_both(nodes, |_| "drbdadm cstate r0".to_owned())?;
    if states.iter().any(|state| state.trim() != "Connected") {
        for side in nodes.iter_mut() {
            side.configure(&ResourceConfig::TUTORIAL)?;
        }
        on_both(nodes, |_| {
            format!("is_alone || drbdadm disconnect r0; drbdadm secondary r0; {AWAIT_ALONE}")
        })?;
        nodes[1].run("drbdadm connect --discard-my-data r0")?;
        nodes[0].run("drbdadm connect r0")?;
    }
    for side in nodes.iter_mut() {
        side.await_in_sync()?;
    }
    on_both(nodes, |_| "drbdadm secondary r0".to_owned()).map(drop)
}
