//! `bench lab`: server boot time, and the lab's store compared with plain loop devices.

use std::path::Path;
use std::process::Command;

use anyhow::Context;

use crate::Effort;
use crate::fio::{Target, WORKLOADS};
use crate::lab::Lab;
use crate::program::output;
use crate::report::{Ratio, Report};
use crate::rounds::{Entrant, rounds};
use crate::startup::{self, BOOTS};

const SERVER: &str = "server1";

const STORE: &str = "the store";
/// The benchmark report's label for a raw volume, which is a loop device that uses the host's page cache.
const CACHED_LOOP: &str = "loop, cached";
/// The benchmark report's label for a raw volume with direct I/O, which the loop devices of the other volume
/// types also use.
const DIRECT_LOOP: &str = "loop, direct";

const RATIOS: &[Ratio] = &[
    Ratio {
        of: STORE,
        to: CACHED_LOOP,
        goals: &[
            (WORKLOADS[0], 0.5),
            (WORKLOADS[1], 0.5),
            (WORKLOADS[2], 0.5),
            (WORKLOADS[3], 0.5),
            (WORKLOADS[4], 0.5),
            (WORKLOADS[5], 0.5),
        ],
    },
    Ratio { of: STORE, to: DIRECT_LOOP, goals: &[] },
];

/// Benchmarks the test lab: how long its servers take to boot, and the throughput of its virtual disks.
pub fn run(effort: Effort) -> anyhow::Result<Report> {
    let mut figures = Vec::new();
    let mut absent = Vec::new();
    for boot in BOOTS {
        match startup::measure(boot, effort.rounds) {
            Ok(found) => figures.extend(found),
            Err(error) => absent.push(format!("{error:#}")),
        }
    }
    let lab = Lab::new("bench")?;
    output(lab.nova_command(&[]).args(lab.boot_words("tiny", SERVER)?))?;
    let start = || {
        let mut command = lab.ssh(SERVER);
        command.arg("fio");
        command
    };
    let mut entrants = Vec::new();
    for (name, kind, device) in
        [(CACHED_LOOP, "raw", "/dev/xvdc"), (STORE, "SATA", "/dev/xvdb"), (DIRECT_LOOP, "raw", "/dev/xvdd")]
    {
        lab.attach(SERVER, &device[5..], kind, device)?;
        if name == DIRECT_LOOP {
            enable_direct_io(&lab, device)?;
        }
        entrants.push(Entrant {
            name,
            subject: Target::Path(device.to_owned()),
            start: Box::new(start),
            works: WORKLOADS,
        });
    }
    let rows = rounds(&entrants, effort)?;
    Ok(Report { ratios: RATIOS, rows, figures, absent, ..Report::new(effort.seconds) })
}

/// Enables direct I/O on the loop device that the server has as `device`.
fn enable_direct_io(lab: &Lab, device: &str) -> anyhow::Result<()> {
    let numbers = lab.sh(SERVER, &format!("printf %d:%d $(stat -c '0x%t 0x%T' {device})"))?;
    let link = std::fs::read_link(Path::new("/sys/dev/block").join(numbers.trim()))
        .with_context(|| format!("find the loop device {numbers}"))?;
    let node = Path::new("/dev").join(link.file_name().context("a device's name")?);
    output(Command::new("losetup").arg("--direct-io=on").arg(node)).map(drop)
}
