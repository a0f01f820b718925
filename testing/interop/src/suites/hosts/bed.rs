//! The test bed, which gives each scenario its guests from snapshots.
//!
//! Snapshots build on each other: a booted image, the same with the package installed, and then [`Stage`]s. The first
//! two are kept below the build directory until their inputs change. Stages test the product, so each run builds them anew.

use std::collections::HashMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, anyhow};
use parking_lot::Mutex;
use tempfile::TempDir;

use super::image::{Distribution, cached};
use super::machine::{HARDWARE, KERNEL_PARAMETERS, Name, Origin};
use super::power_switch::{self, PowerSwitch};
use super::site::Site;
use crate::qemu;
use crate::uml::Segment;

/// Installs /root/lockstep.deb as docs/install.md says, and upgrades if it is installed.
pub const INSTALL: &str = "NEEDRESTART_SUSPEND=1 apt-get install -qy --reinstall /root/lockstep.deb";

pub type Action = fn(&Site) -> anyhow::Result<()>;

/// A running set-up that several scenarios start from.
pub struct Stage {
    pub name: &'static str,
    pub start: Start,
    pub build: Action,
}

/// What a scenario or a stage starts from.
#[derive(Clone, Copy)]
pub enum Start {
    /// These guests, without the package.
    Booted(&'static [Name]),
    /// These guests, with the package installed and nothing enabled.
    Installed(&'static [Name]),
    Stage(&'static Stage),
    /// The guests of a stage, booted from its disks with this many MiB each.
    Small(&'static Stage, u32),
}

impl Start {
    fn names(self) -> &'static [Name] {
        match self {
            Self::Booted(names) | Self::Installed(names) => names,
            Self::Stage(stage) | Self::Small(stage, _) => stage.start.names(),
        }
    }
}

pub struct Bed {
    switch: PowerSwitch,
    package: PathBuf,
    /// Whether the guests of a failure keep running for an inspection.
    holds: bool,
    /// The snapshots of each stage that was built, or `None` if that failed.
    stages: Mutex<HashMap<(Distribution, &'static str), Option<TempDir>>>,
}

impl Bed {
    /// Enters the private network, from which no route leads out.
    pub fn new(package: PathBuf, holds: bool) -> anyhow::Result<Self> {
        let segment = Segment::enter()?;
        segment.add_address(power_switch::ADDRESS)?;
        Name::ALL.into_iter().try_for_each(|name| segment.plug(name.text()))?;
        Ok(Self { switch: PowerSwitch::start()?, package, holds, stages: Mutex::default() })
    }

    /// Runs `action` on new guests, and returns them. An error describes their state.
    pub fn run(&self, distribution: Distribution, start: Start, action: Action) -> anyhow::Result<Site> {
        let snapshots = start
            .names()
            .iter()
            .map(|&name| Ok(self.snapshots(distribution, start, name)?.join(name.text())));
        let snapshots = snapshots.collect::<anyhow::Result<Vec<_>>>()?;
        let origins = snapshots.iter().map(|snapshot| match start {
            Start::Small(_, memory_mib) => Origin::Disks(snapshot, memory_mib),
            _ => Origin::Snapshot(snapshot),
        });
        let origins: Vec<_> = start.names().iter().copied().zip(origins).collect();
        self.act(distribution, &origins, action)
    }

    fn act(
        &self,
        distribution: Distribution,
        origins: &[(Name, Origin<'_>)],
        action: Action,
    ) -> anyhow::Result<Site> {
        let site = Site::start(distribution, origins, &self.switch, &self.package)?;
        let Err(error) = action(&site) else { return Ok(site) };
        let error = anyhow!("{error:#}\n{}", site.describe());
        if self.holds {
            hold(&site, &error)?;
        }
        Err(error)
    }

    /// The directory that has the snapshot from which `name` starts. It is made if it is missing.
    fn snapshots(&self, distribution: Distribution, start: Start, name: Name) -> anyhow::Result<PathBuf> {
        match start {
            Start::Booted(_) => self.booted(distribution, name),
            Start::Installed(_) => self.installed(distribution, name),
            Start::Stage(stage) | Start::Small(stage, _) => self.stage(distribution, stage),
        }
    }

    fn booted(&self, distribution: Distribution, name: Name) -> anyhow::Result<PathBuf> {
        let directory = distribution.directory()?.join(format!("booted-{}", name.text()));
        let emulator = fs::read(qemu::stamp()?)?;
        cached(&directory, &[&emulator, HARDWARE.as_bytes(), KERNEL_PARAMETERS.as_bytes()], |directory| {
            let boot: Action = |site| site.all("systemctl is-system-running --wait");
            self.act(distribution, &[(name, Origin::Image)], boot)
                .context("booting the image")?
                .save(directory)
        })?;
        Ok(directory)
    }

    fn installed(&self, distribution: Distribution, name: Name) -> anyhow::Result<PathBuf> {
        let booted = self.booted(distribution, name)?;
        let directory = booted.join("installed");
        let package =
            fs::read(&self.package).with_context(|| format!("reading {}", self.package.display()))?;
        cached(&directory, &[&package, INSTALL.as_bytes()], |directory| {
            let install: Action = |site| {
                site.each(|guest| guest.give(site.package(), "/root/lockstep.deb"))?;
                site.all(&format!("{INSTALL}; sync"))
            };
            let origin = (name, Origin::Snapshot(&booted.join(name.text())));
            self.act(distribution, &[origin], install).context("installing the package")?.save(directory)
        })?;
        Ok(directory)
    }

    fn stage(&self, distribution: Distribution, stage: &'static Stage) -> anyhow::Result<PathBuf> {
        let key = (distribution, stage.name);
        if let Some(built) = self.stages.lock().get(&key) {
            let directory =
                built.as_ref().with_context(|| format!("the stage `{}` has failed above", stage.name))?;
            return Ok(directory.path().to_owned());
        }
        self.stages.lock().insert(key, None);
        let directory = tempfile::tempdir()?;
        let path = directory.path().to_owned();
        let site = self.run(distribution, stage.start, stage.build);
        site.with_context(|| format!("building the stage `{}`", stage.name))?.save(&path)?;
        self.stages.lock().insert(key, Some(directory));
        Ok(path)
    }
}

/// Prints how to log in to the guests, and waits until a file is deleted.
fn hold(site: &Site, error: &anyhow::Error) -> anyhow::Result<()> {
    let marker = tempfile::Builder::new().prefix("hold-").tempfile()?;
    println!("{error}");
    for guest in site.guests() {
        println!("hold: ssh -S {} {}", guest.machine().file("ssh").display(), guest.name().text());
    }
    println!("hold: delete {} to continue", marker.path().display());
    while Path::exists(marker.path()) {
        std::thread::sleep(Duration::from_secs(1));
    }
    Ok(())
}
