//! `bench gluster-scale`: how the time and the calls of an operation grow with servers, clients and directory size.

use std::time::Duration;

use anyhow::{Context, ensure};
use fixtures::container_pool::Implementation;

use super::deployment::Deployment;
use super::layout::Layout;
use super::{BRICKS_IN_MEMORY, OURS};
use crate::Effort;
use crate::figure::Figure;
use crate::report::Report;

/// Each operation works on what the earlier ones have left.
const OPERATIONS: [&str; 6] = ["create", "list", "rename", "unlink", "mkdir", "rmdir"];
const UNITS: [&str; 2] = ["µs", "calls"];

/// The number of directories that each client makes, in every case.
const DIRECTORIES: usize = 200;

const STEP_TIME_MAX: Duration = Duration::from_secs(1200);

struct Case {
    servers: usize,
    clients: usize,
    /// The number of files in each client's directory.
    files: usize,
}

const CASES: [Case; 8] = [
    Case { servers: 4, clients: 1, files: 1000 },
    Case { servers: 8, clients: 1, files: 1000 },
    Case { servers: 16, clients: 1, files: 1000 },
    Case { servers: 4, clients: 2, files: 1000 },
    Case { servers: 4, clients: 4, files: 1000 },
    Case { servers: 4, clients: 8, files: 1000 },
    Case { servers: 4, clients: 1, files: 10_000 },
    Case { servers: 4, clients: 1, files: 100_000 },
];

pub fn run(effort: Effort) -> anyhow::Result<Report> {
    let mut tables = CASES.each_ref().map(Case::figures);
    for round in 1..=effort.rounds {
        for (case, figures) in CASES.iter().zip(&mut tables) {
            let values = case.measure(effort).with_context(|| case.label())?;
            ensure!(values.len() == figures.len(), "{}: unexpected results {values:?}", case.label());
            eprintln!("round {round}, {}: {values:.1?}", case.label());
            figures.iter_mut().zip(values).for_each(|(figure, value)| figure.values.push(value));
        }
    }
    Ok(Report { figures: tables.concat(), ..Report::new(effort.seconds) })
}

impl Case {
    fn label(&self) -> String {
        format!("servers {}, clients {}, files {}", self.servers, self.clients, self.files)
    }

    fn figures(&self) -> Vec<Figure> {
        let of = |operation: &str| {
            UNITS.map(|unit| Figure {
                what: format!("{}, {operation}", self.label()),
                unit,
                goal: None,
                values: Vec::new(),
            })
        };
        OPERATIONS.into_iter().flat_map(of).collect()
    }

    fn measure(&self, effort: Effort) -> anyhow::Result<Vec<f64>> {
        let deployment = Deployment::start_on(self.servers, OURS, Layout::Replicated, BRICKS_IN_MEMORY)?;
        let pool = deployment.pool();
        effort.limit_mbit.map_or(Ok(()), |mbit| pool.limit_client(mbit))?;
        pool.run_at_client(&format!(
            "umount /mnt/webData; cat > /run/scale.py <<'END'\n{}END",
            include_str!("scale.py")
        ))?;
        let mounts: Vec<String> = (0..self.clients).map(|client| format!("/mnt/{client}")).collect();
        let mount_all =
            || mounts.iter().try_for_each(|at| pool.mount_at("webData", at, Implementation::Lockstep));
        mount_all()?;
        let mut values: Vec<f64> = Vec::new();
        for operation in OPERATIONS {
            if operation == "list" {
                // The creator would answer from its cache, and no other client gets a lease on a file that has just changed.
                pool.run_at_client(&format!("umount {} && sleep 2", mounts.join(" ")))?;
                mount_all()?;
            }
            let (directory, count) =
                if operation.ends_with("dir") { ("directories", DIRECTORIES) } else { ("files", self.files) };
            let line = format!("python3 /run/scale.py {operation} {directory} {count} {}", mounts.join(" "));
            let printed = pool.run_at_client_within(&line, STEP_TIME_MAX)?;
            values.extend(printed.split_whitespace().filter_map(|word| word.parse::<f64>().ok()));
        }
        Ok(values)
    }
}
