//! `bench cluster`: a web site's downtime during failovers, and the CPU and network use of an idle cluster.

use std::time::Duration;

use fixtures::TestLab;
use fixtures::cluster;
use mirror::site::{FAULTS, Fault, Site, Stack};

use crate::Effort;
use crate::figure::{Figure, Goal};
use crate::report::Report;

/// The faults to inject into the active server, each of which causes a failover.
const MEASURED: [&str; 5] = ["power-cut", "partition", "cables-pulled", "hung-server", "hung-disk"];

/// How many times the failover benchmark injects each fault.
const RUNS: usize = 50;

/// The target time from a fault to the first write on the surviving node.
const SECONDS_MAX: f64 = 3.0;

/// The node counts for which the benchmark measures the CPU and network use of an idle cluster.
const IDLE: [usize; 3] = [2, 3, 16];

const IDLE_TIME: Duration = Duration::from_secs(10);

/// Runs the cluster benchmark: the CPU and network use of an idle cluster, and a web site's downtime during
/// failovers. Panics if the cluster misbehaves.
pub fn run(effort: Effort, token_ms: u64, runs: Option<u8>) -> anyhow::Result<Report> {
    let runs = runs.map_or(if effort.is_quick() { 1 } else { RUNS }, usize::from);
    let mut figures: Vec<Figure> = IDLE.into_iter().flat_map(idle).collect();
    let site = Site::up_with_token("bench", Stack::Ours, token_ms);
    for fault in FAULTS.iter().filter(|fault| MEASURED.contains(&fault.name)) {
        figures.extend(downtime(&site, fault, runs));
    }
    Ok(Report { figures, ..Report::new(effort.seconds) })
}

fn downtime(site: &Site, fault: &Fault, runs: usize) -> [Figure; 2] {
    let values: Vec<f64> = (0..runs).map(|_| site.survives(fault).as_secs_f64()).collect();
    let goal = Some(Goal::AtMost(SECONDS_MAX));
    let worst = values.iter().copied().fold(0.0, f64::max);
    let what = format!("{}, without an acknowledgement", fault.name);
    let median = Figure { what, unit: "s", goal, values };
    eprintln!("{median}, the worst of {runs} {worst:.2} s");
    [median, Figure::once(format!("{}, the worst of {runs}", fault.name), worst, "s", goal)]
}

/// Measures one daemon's CPU use and outgoing traffic in an idle cluster of `nodes`.
fn idle(nodes: usize) -> [Figure; 2] {
    let lab = TestLab::with_network("idle");
    let names: Vec<String> = (0..nodes).map(|index| format!("n{index}")).collect();
    names.iter().for_each(|name| lab.boot(name, &["net"]));
    let address =
        |name: &String| lab.inside(name, "hostname -I | tr ' ' '\\n' | grep ^10.1.0").trim().to_owned();
    let addresses: Vec<String> = names.iter().map(address).collect();
    let listed: Vec<(&str, &str)> =
        names.iter().zip(&addresses).map(|(name, address)| (name.as_str(), address.as_str())).collect();
    cluster::start(&lab, &listed, None);
    let all = format!("test $(corosync-quorumtool -l | grep -c ' n[0-9]') = {nodes}");
    lab.wait_until(Duration::from_secs(60), &names[0], &all);
    // Reads user and system time, in 10 ms ticks, and the bytes sent.
    let used = || -> [f64; 2] {
        let script = "cut -d' ' -f14,15 /proc/$(pgrep -f '[c]luster daemon')/stat; cat /sys/class/net/eth0/statistics/tx_bytes";
        let text = lab.inside(&names[nodes - 1], script);
        let numbers: Vec<f64> = text.split_whitespace().filter_map(|word| word.parse().ok()).collect();
        [(numbers[0] + numbers[1]) / 100.0, numbers[2]]
    };
    let before = used();
    std::thread::sleep(IDLE_TIME);
    let after = used();
    let per_second = |index: usize| (after[index] - before[index]) / IDLE_TIME.as_secs_f64();
    [
        Figure::once(format!("{nodes} nodes, idle: of a processor, each"), per_second(0) * 100.0, "%", None),
        Figure::once(format!("{nodes} nodes, idle: sent by each"), per_second(1) / 1024.0, "KiB/s", None),
    ]
}
