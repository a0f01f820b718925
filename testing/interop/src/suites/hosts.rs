//! Whole operating systems: Debian 12 and 13 in QEMU, each with its own kernel, systemd, udev and sshd.
//!
//! The package is installed beside the originals, and an ordinary user with sudo follows the manual by SSH. Every scenario
//! runs on both distributions, as `debian-12/NAME` and `debian-13/NAME`.

mod arm64;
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
mod migration;
mod mirror;
mod monitor;
mod originals;
mod patience;
mod platform;
mod policies;
mod power_switch;
mod products;
mod removal;
mod san;
mod site;
mod table;
mod volume;
mod workers;

use std::path::{Path, PathBuf};

use anyhow::Context;

use self::bed::{Action, Bed, Packages, Start};
use self::image::Distribution;
use self::machine::Name;
use self::platform::Platform;
use crate::qemu;
use crate::scenario::{self, Listed, Need, Selection};

#[derive(clap::Args, Default)]
#[group(id = "hosts")]
pub struct Options {
    /// For `hosts`: the Debian package to install
    #[arg(long, value_name = "FILE")]
    pub package: Option<PathBuf>,
    /// For `hosts`: the same for arm64
    #[arg(long, value_name = "FILE", requires = "package")]
    arm64_package: Option<PathBuf>,
    /// For `hosts`: keep the guests of a failure running, and print how to log in
    #[arg(long, requires = "package")]
    hold: bool,
    /// For `hosts`: keep the stages in this directory, and reuse those that were built with the same package
    #[arg(long, value_name = "DIRECTORY", requires = "package")]
    stages: Option<PathBuf>,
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
    needs: &'static [Need],
    platform: Platform,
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
        self.needs
    }
}

pub fn run(selection: &Selection) -> anyhow::Result<bool> {
    let on = |distribution: Distribution| {
        table::SCENARIOS.iter().map(move |&(name, start, action)| Scenario {
            name: format!("{}/{name}", distribution.name()),
            needs: if start.names().contains(&Name::Delta) && selection.hosts.arm64_package.is_none() {
                &[Need::Absent("no --arm64-package")]
            } else {
                NEEDS
            },
            platform: Platform { distribution, has_selinux: false },
            start,
            action,
        })
    };
    let scenarios: Vec<Scenario> = Distribution::ALL.into_iter().flat_map(on).collect();
    let can_run = !selection.list && NEEDS.iter().all(|need| need.missing().is_none());
    let temporary = tempfile::tempdir()?;
    let stages = selection.hosts.stages.as_deref().unwrap_or(temporary.path());
    let bed = can_run.then(|| prepare(&scenarios, selection, stages)).transpose()?;
    Ok(scenario::run_concurrently(&scenarios, selection, 1, |scenario| {
        let bed = bed.as_ref().context("no test bed")?;
        bed.run(scenario.platform, scenario.start, scenario.action).map(|_| String::new())
    }))
}

fn prepare(scenarios: &[Scenario], selection: &Selection, stages: &Path) -> anyhow::Result<Bed> {
    let package = selection.hosts.package.as_ref().context("give the Debian package with --package FILE")?;
    let find = |package: &PathBuf| {
        package.canonicalize().with_context(|| format!("the package {}", package.display()))
    };
    let packages = Packages {
        amd64: find(package)?,
        arm64: selection.hosts.arm64_package.as_ref().map(find).transpose()?,
    };
    qemu::install()?;
    for scenario in selection.pick(scenarios, |scenario| &scenario.name) {
        if scenario.needs.iter().all(|need| need.missing().is_none()) {
            scenario
                .start
                .names()
                .iter()
                .try_for_each(|&name| scenario.platform.of(name).distribution.build())?;
        }
    }
    Bed::new(packages, std::path::absolute(stages)?, selection.hosts.hold)
}
