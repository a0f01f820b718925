//! Tests of handlers: when they run, their environment, and the effect of their exit status.

use anyhow::{Context, ensure};

use super::setup::{MIXED, UP, in_sync, seat_of};
use super::testbed::{Implementation, PairNode, Testbed};
use crate::drbd_node::DrbdNode;
use crate::tutorial::{Host, ResourceConfig};

/// A handler command that saves its `DRBD_*` environment in a file named after the handler.
const NOTE: &str = "env | grep ^DRBD_ | sort >/run/called-$0";

/// Adds handlers to a node's configuration, as pairs of name and command.
pub fn add(node: &mut PairNode, handlers: &[(&str, &str)]) -> anyhow::Result<()> {
    let lines: Vec<String> = handlers.iter().map(|(name, run)| format!("{name} \"{run}\";")).collect();
    // drbdadm merges several `handlers` sections of a resource.
    node.run(&format!(
        "sed -i '2i\\  handlers {{ {} }}' /etc/drbd.d/r0.res && drbdadm sh-nop",
        lines.join(" ").replace('\'', "'\\''")
    ))?;
    Ok(())
}

fn noting(names: &[&str]) -> Vec<(String, String)> {
    names.iter().map(|name| ((*name).to_owned(), format!("sh -c '{NOTE}' {name}"))).collect()
}

fn add_noting(node: &mut PairNode, names: &[&str]) -> anyhow::Result<()> {
    node.run("rm -f /run/called-*")?;
    let handlers = noting(names);
    let handlers: Vec<(&str, &str)> = handlers.iter().map(|(a, b)| (a.as_str(), b.as_str())).collect();
    add(node, &handlers)
}

/// Waits until the handler `name` has run, and returns its environment.
fn called(node: &mut PairNode, name: &str) -> anyhow::Result<String> {
    node.run(&format!(
        "for i in $(seq 300); do [ -s /run/called-{name} ] && break; sleep 0.1; done; cat /run/called-{name}"
    ))
}

/// Converts the environment of a DRBD handler on one test node to what the other node should see, by swapping
/// their host names, addresses and disks.
fn mirrored(text: &str) -> String {
    let [first, second] = Host::ALL;
    let pairs =
        [(first.name(), second.name()), (first.address(), second.address()), (first.disk(), second.disk())];
    let swap = |line: &str| {
        let found = pairs.iter().find_map(|&(a, b)| {
            let (head, value) = line.split_once('=')?;
            (value == a).then(|| format!("{head}={b}")).or((value == b).then(|| format!("{head}={a}")))
        });
        found.unwrap_or_else(|| line.to_owned())
    };
    text.lines().map(|line| swap(line) + "\n").collect()
}

/// Checks that the resync handlers get the same environment in both implementations, for a resync in each
/// direction.
pub fn environment(table: &mut Testbed) -> anyhow::Result<()> {
    const NAMES: [&str; 3] = ["before-resync-target", "before-resync-source", "after-resync-target"];
    let mut kernel = table.start_node(Host::First, Implementation::Kernel, &ResourceConfig::TUTORIAL)?;
    let mut ours = table.start_node(Host::Second, Implementation::Ours, &ResourceConfig::TUTORIAL)?;
    for node in [&mut kernel, &mut ours] {
        add_noting(node, &NAMES)?;
        node.run(UP)?;
    }
    kernel.await_state("Connected Secondary/Secondary Inconsistent/Inconsistent")?;
    kernel.run("drbdadm primary --force r0")?;
    for node in [&mut kernel, &mut ours] {
        node.await_in_sync()?;
    }
    let of_kernels_source = called(&mut kernel, NAMES[1])?;
    let of_our_target = [called(&mut ours, NAMES[0])?, called(&mut ours, NAMES[2])?];
    // Now resync in the other direction.
    kernel.run("drbdadm secondary r0")?;
    ours.run("drbdadm primary r0 && drbdadm disconnect r0")?;
    ours.run(
        "dd if=/dev/urandom of=/dev/drbd0 bs=64k count=4 oflag=direct 2>/dev/null && drbdadm connect r0",
    )?;
    for node in [&mut kernel, &mut ours] {
        node.run("[ $(drbdadm cstate r0) != StandAlone ] || drbdadm connect r0")?;
        node.await_in_sync()?;
    }
    let of_our_source = called(&mut ours, NAMES[1])?;
    let of_kernels_target = [called(&mut kernel, NAMES[0])?, called(&mut kernel, NAMES[2])?];
    for (which, theirs, own) in [
        (NAMES[1], &of_kernels_source, &of_our_source),
        (NAMES[0], &of_kernels_target[0], &of_our_target[0]),
        (NAMES[2], &of_kernels_target[1], &of_our_target[1]),
    ] {
        ensure!(theirs.lines().count() >= 8, "{which}: the kernel's helper got only\n{theirs}");
        let expected = mirrored(theirs);
        ensure!(*own == expected, "{which}: we gave\n{own}the kernel, mirrored\n{expected}");
    }
    ours.run("drbdadm secondary r0")?;
    table.finish([kernel, ours])
}

/// Checks that a sync target goes StandAlone if its `before-resync-target` handler fails.
pub fn target_refuses(table: &mut Testbed, target: Implementation) -> anyhow::Result<()> {
    let seat = seat_of(target);
    let mut nodes = in_sync(table, MIXED, &ResourceConfig::TUTORIAL, seat.other())?;
    nodes[seat as usize].run("drbdadm disconnect r0")?;
    add(&mut nodes[seat as usize], &[("before-resync-target", "exit 1")])?;
    let write = "dd if=/dev/urandom of=/dev/drbd0 bs=64k count=4 oflag=direct 2>/dev/null";
    nodes[seat.other() as usize].run(write)?;
    nodes[seat as usize].run("drbdadm connect r0")?;
    nodes[seat as usize].await_state("StandAlone Secondary/Unknown *")?;
    let output = nodes[seat as usize].run(
        "if [ -e /proc/drbd ]; then dmesg | tail -n 60; else tail -n 60 /var/log/lockstep/drbd.log; fi",
    )?;
    let line = "before-resync-target handler returned 1, dropping connection.";
    output.contains(line).then_some(()).with_context(|| format!("no line `{line}` in\n{output}"))?;
    nodes[seat as usize].run("sed -i '/before-resync-target/d' /etc/drbd.d/r0.res; drbdadm connect r0")?;
    for node in &mut nodes {
        node.run("[ $(drbdadm cstate r0) != StandAlone ] || drbdadm connect r0")?;
        node.await_in_sync()?;
    }
    nodes[seat.other() as usize].run("drbdadm secondary r0")?;
    table.finish(nodes)
}
