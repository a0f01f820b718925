//! `bench gluster-threads`: the processor time of each thread per operation, and the rate at which it would cap a mount on
//! a large server.
//!
//! Every workload has many requests in flight, because the reactor polls for a while before it sleeps, which would
//! count as work.

use anyhow::Context;

use super::deployment::{Deployment, seconds};
use super::layout::Layout;
use super::{BRICKS_IN_MEMORY, OURS};
use crate::Effort;
use crate::figure::{Figure, Goal};
use crate::report::Report;

/// The default of `copy-threads` on a large server.
const COPIERS: u8 = 4;
const LINK_BYTES_PER_S: f64 = 25e9 / 8.0;
const REPLICAS: f64 = 2.0;
const KIB: f64 = 1024.0;
const MIB: f64 = KIB * KIB;

const SMALL_GOAL: f64 = 100_000.0;
const LARGE_GOAL: f64 = 2.5e9 / MIB;

struct Workload {
    what: &'static str,
    script: &'static str,
    operations: u32,
    /// What one operation sends over the client's link, in its busier direction.
    link_bytes: f64,
    /// The operations per second that no thread should prevent.
    goal: f64,
}

const WORKLOADS: [Workload; 6] = [
    Workload {
        what: "write 1 MiB",
        script: "seq 8 | xargs -P 8 -I @ dd if=/dev/zero of=large@ bs=1M count=64 status=none",
        operations: 512,
        link_bytes: REPLICAS * MIB,
        goal: LARGE_GOAL,
    },
    Workload {
        what: "read 1 MiB",
        script: "seq 8 | xargs -P 8 -I @ dd if=large@ of=/dev/null bs=1M status=none",
        operations: 512,
        link_bytes: MIB,
        goal: LARGE_GOAL,
    },
    Workload {
        what: "write 4 KiB, direct",
        script: "qemu-img bench -q -f raw -t none -w -c 16384 -s 4k -d 64 -i native large1",
        operations: 16_384,
        link_bytes: REPLICAS * 4.0 * KIB,
        goal: SMALL_GOAL,
    },
    Workload {
        what: "read 4 KiB, direct",
        script: "qemu-img bench -q -f raw -t none -c 16384 -s 4k -d 64 -i native large1",
        operations: 16_384,
        link_bytes: 4.0 * KIB,
        goal: SMALL_GOAL,
    },
    Workload {
        what: "create a file of 4 KiB",
        script: "seq 16 | xargs -P 16 -I @ sh -c 'mkdir d@; for f in $(seq 250); do printf %4096s x > d@/$f; done'",
        operations: 4000,
        link_bytes: REPLICAS * 4.0 * KIB,
        goal: SMALL_GOAL,
    },
    Workload {
        what: "remove it",
        script: "seq 16 | xargs -P 16 -I @ rm -r d@",
        operations: 4000,
        link_bytes: 0.0,
        goal: SMALL_GOAL,
    },
];

/// The seconds that each kind of thread has used.
#[derive(Clone, Copy)]
struct Times {
    reactor: f64,
    copiers: f64,
    bricks: f64,
}

impl Times {
    fn of(deployment: &Deployment) -> anyhow::Result<Self> {
        Ok(Self {
            reactor: deployment.mount_threads_s("reactor")?,
            copiers: deployment.mount_threads_s("copier")?,
            bricks: deployment.brick_threads_s()?,
        })
    }

    /// The operations per second that the mount's one reactor and its copiers allow, if these are the times of one operation.
    fn ceiling(self) -> f64 {
        (1.0 / self.reactor).min(f64::from(COPIERS) / self.copiers)
    }
}

pub fn run(effort: Effort) -> anyhow::Result<Report> {
    let mut rounds: Vec<Vec<Times>> = Vec::new();
    for _ in 0..effort.rounds {
        let deployment = Deployment::start(OURS, Layout::Replicated, BRICKS_IN_MEMORY)?;
        deployment.remount_ours(&format!("copy-threads={COPIERS}"))?;
        let measure = |workload: &Workload| measure(&deployment, workload).context(workload.what);
        rounds.push(WORKLOADS.iter().map(measure).collect::<anyhow::Result<_>>()?);
    }
    let figures = WORKLOADS.iter().enumerate().flat_map(|(index, workload)| {
        let figure = |name: &str, unit, goal, value: &dyn Fn(Times) -> f64| Figure {
            what: format!("{}: {name}", workload.what),
            unit,
            goal,
            values: rounds.iter().map(|round| value(round[index])).collect(),
        };
        [
            figure("reactor", "us", None, &|times| times.reactor * 1e6),
            figure("copiers", "us", None, &|times| times.copiers * 1e6),
            figure("bricks", "us", None, &|times| times.bricks * 1e6),
            figure(
                "ceiling of the threads",
                "/s",
                Some(Goal::AtLeast(workload.goal.round())),
                &Times::ceiling,
            ),
            figure("ceiling with the link", "/s", None, &|times| {
                times.ceiling().min(LINK_BYTES_PER_S / workload.link_bytes)
            }),
        ]
    });
    Ok(Report { figures: figures.collect(), ..Report::new(effort.seconds) })
}

/// Returns the times of one operation.
fn measure(deployment: &Deployment, workload: &Workload) -> anyhow::Result<Times> {
    let before = Times::of(deployment)?;
    seconds(deployment.pool(), &format!("{} || exit", workload.script))?;
    let after = Times::of(deployment)?;
    let count = f64::from(workload.operations);
    Ok(Times {
        reactor: (after.reactor - before.reactor) / count,
        copiers: (after.copiers - before.copiers) / count,
        bricks: (after.bricks - before.bricks) / count,
    })
}

#[cfg(test)]
mod tests {
    use super::Times;

    #[test]
    fn the_ceiling_is_that_of_the_busiest_kind_of_thread() {
        let ceiling = |reactor, copiers| Times { reactor, copiers, bricks: 1.0 }.ceiling().round();
        assert_eq!([ceiling(1e-3, 1e-3), ceiling(1e-3, 8e-3), ceiling(1e-3, 0.0)], [1000.0, 500.0, 1000.0]);
    }
}
