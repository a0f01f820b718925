//! Whole operating systems: Debian 12 and 13 in QEMU, each with its own kernel, systemd, udev and sshd.
//!
//! The package is installed beside the originals, and an ordinary user with sudo follows the manual by SSH. Every scenario
//! runs on both distributions, as `debian-12/NAME` and `debian-13/NAME`.

mod bed;
mod boot;
mod devices;
mod disks;
mod failover;
mod guest;
mod image;
mod load;
mod machine;
mod manual;
mod memory;
mod mirror;
mod monitor;
mod originals;
mod patience;
mod power_switch;
mod products;
mod san;
mod site;
mod table;
mod volume;
mod workers;

use std::path::PathBuf;

use anyhow::Context;

use self::bed::{Action, Bed, Start};
use self::image::Distribution;
use crate::qemu;
use crate::scenario::{self, Listed, Need, Selection};

#[derive(clap::Args, Default)]
#[group(id = "hosts")]
pub struct Options {
    /// For `hosts`: the Debian package to install
    #[arg(long, value_name = "FILE")]
    pub package: Option<PathBuf>,
    /// For `hosts`: keep the guests of a failure running, and print how to log in
    #[arg(long, requires = "package")]
    hold: bool,
}

const NEEDS: &[Need] = &[
    Need::Root,
    Need::Path("/dev/net/tun"),
    Need::Program("mmdebstrap"),
    Need::Program("qemu-img"),
    Need::Program("ssh"),
    Need::Program("ansible-playbook"),
];

struct Scenario {
    name: String,
    distribution: Distribution,
    start: Start,
    action: Action,
}

impl Listed for Scenario {
    fn name(&self) -> &str {
        &self.name
    }

    fn is_quick(&self) -> bool {
        false
    }

    fn needs(&self) -> &[Need] {
        NEEDS
    }
}

pub fn run(selection: &Selection) -> anyhow::Result<bool> {
    let on = |distribution: Distribution| {
        table::SCENARIOS.iter().map(move |&(name, start, action)| Scenario {
            name: format!("{}/{name}", distribution.name()),
            distribution,
            start,
            action,
        })
    };
    let scenarios: Vec<Scenario> = Distribution::ALL.into_iter().flat_map(on).collect();
    let can_run = !selection.list && NEEDS.iter().all(|need| need.missing().is_none());
    let bed = can_run.then(|| prepare(&scenarios, selection)).transpose()?;
    Ok(scenario::run_concurrently(&scenarios, selection, 1, |scenario| {
        let bed = bed.as_ref().context("no test bed")?;
        bed.run(scenario.distribution, scenario.start, scenario.action).map(|_| String::new())
    }))
}

fn prepare(scenarios: &[Scenario], selection: &Selection) -> anyhow::Result<Bed> {
    let package = selection.hosts.package.as_ref().context("give the Debian package with --package FILE")?;
    let package = package.canonicalize().with_context(|| format!("--package {}", package.display()))?;
    qemu::install()?;
    for scenario in selection.pick(scenarios, |scenario| &scenario.name) {
        scenario.distribution.build()?;
    }
    Bed::new(package, selection.hosts.hold)
}
