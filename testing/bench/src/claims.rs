//! Measures the CSI driver with many claims on one volume.

use interop::suites::kubernetes::{Pool, measure_claims};

use crate::Effort;
use crate::figure::{Figure, Goal};
use crate::report::Report;

pub fn run(effort: Effort) -> anyhow::Result<Report> {
    let mut report = Report::new(effort.seconds);
    let claims = if effort.is_quick() { 100 } else { 1000 };
    for (servers, pool) in [("Lockstep's servers", Pool::Lockstep), ("GlusterFS's servers", Pool::Original)] {
        let found = measure_claims(pool, claims);
        let figure = |what: &str, unit, goal, values| Figure {
            what: format!("{servers}: {what}"),
            unit,
            goal,
            values,
        };
        let slowest = found.create_ms.iter().copied().fold(0.0, f64::max);
        let last = found.create_ms[claims - claims / 10..].to_vec();
        let second = Some(Goal::AtMost(1000.0));
        let mounted = found.mount_ms.len();
        report.figures.extend([
            figure(&format!("creating each of {claims} claims"), "ms", second, found.create_ms),
            figure("the last tenth", "ms", second, last),
            figure("the slowest", "ms", second, vec![slowest]),
            figure("mounting the first claim on a node", "ms", second, found.mount_ms[..1].to_vec()),
            figure("mounting each further one", "ms", second, found.mount_ms[1..].to_vec()),
            figure(
                &format!("memory for {mounted} idle claims"),
                "MiB",
                Some(Goal::AtMost(512.0)),
                vec![found.idle_mib],
            ),
            figure(
                "after writing and reading in all",
                "MiB",
                Some(Goal::AtMost(512.0)),
                vec![found.used_mib],
            ),
        ]);
    }
    Ok(report)
}
