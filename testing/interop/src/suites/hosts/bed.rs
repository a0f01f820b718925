//! The test bed, which gives each scenario its guests from snapshots.
//!
//! Snapshots build on each other: a booted image, the same with the package installed, and then [`Stage`]s. The first
//! two are kept below the build directory until their inputs change. Stages test the product, so each run builds them anew,
//! unless it is told to reuse them.

use std::collections::HashSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use parking_lot::Mutex;

use super::guest::Guest;
use super::image::cached;
use super::machine::{HARDWARE, Name, Origin};
use super::platform::Platform;
use super::policies;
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
    /// Another start, with SELinux enforcing instead of AppArmor.
    Enforcing(&'static Start),
}

impl Start {
    pub fn names(self) -> &'static [Name] {
        match self {
            Self::Booted(names) | Self::Installed(names) => names,
            Self::Stage(stage) | Self::Small(stage, _) => stage.start.names(),
            Self::Enforcing(start) => start.names(),
        }
    }
}

/// The Debian packages under test.
pub struct Packages {
    pub amd64: PathBuf,
    pub arm64: Option<PathBuf>,
}

impl Packages {
    fn of(&self, name: Name) -> anyhow::Result<&Path> {
        if name == Name::Delta { self.arm64.as_deref().context("no arm64 package") } else { Ok(&self.amd64) }
    }

    fn read(&self, name: Name) -> anyhow::Result<Vec<u8>> {
        let package = self.of(name)?;
        fs::read(package).with_context(|| format!("reading {}", package.display()))
    }
}

pub struct Bed {
    switch: PowerSwitch,
    packages: Packages,
    /// Whether the guests of a failure keep running for an inspection.
    holds: bool,
    /// The directory for the snapshots of stages.
    stages: PathBuf,
    failed_stages: Mutex<HashSet<PathBuf>>,
}

impl Bed {
    /// Enters the private network, from which no route leads out.
    pub fn new(packages: Packages, stages: PathBuf, holds: bool) -> anyhow::Result<Self> {
        let segment = Segment::enter()?;
        segment.add_address(power_switch::ADDRESS)?;
        Name::ALL.into_iter().try_for_each(|name| segment.plug(name.text()))?;
        Ok(Self { switch: PowerSwitch::start()?, packages, holds, stages, failed_stages: Mutex::default() })
    }

    /// Runs `action` on new guests, and returns them. An error describes their state.
    pub fn run(&self, platform: Platform, start: Start, action: Action) -> anyhow::Result<Site> {
        let platform = Platform {
            has_selinux: platform.has_selinux || matches!(start, Start::Enforcing(_)),
            ..platform
        };
        let snapshots =
            start.names().iter().map(|&name| Ok(self.snapshots(platform, start, name)?.join(name.text())));
        let snapshots = snapshots.collect::<anyhow::Result<Vec<_>>>()?;
        let origins = snapshots.iter().map(|snapshot| match start {
            Start::Small(_, memory_mib) => Origin::Disks(snapshot, memory_mib),
            _ => Origin::Snapshot(snapshot),
        });
        let origins: Vec<_> = start.names().iter().copied().zip(origins).collect();
        self.act(platform, &origins, action)
    }

    fn act(
        &self,
        platform: Platform,
        origins: &[(Name, Origin<'_>)],
        action: Action,
    ) -> anyhow::Result<Site> {
        let site = Site::start(platform, origins, &self.switch, self.packages.of(origins[0].0)?)?;
        let check = |guest: &Guest| if guest.is_on() { policies::expect_no_denials(guest) } else { Ok(()) };
        let Err(error) = action(&site).and_then(|()| site.each(check)) else { return Ok(site) };
        let error = anyhow!("{error:#}\n{}", site.describe());
        if self.holds {
            hold(&site, &error)?;
        }
        Err(error)
    }

    /// The directory that has the snapshot from which `name` starts. It is made if it is missing.
    fn snapshots(&self, platform: Platform, start: Start, name: Name) -> anyhow::Result<PathBuf> {
        match start {
            Start::Booted(_) => self.booted(platform, name),
            Start::Installed(_) => self.installed(platform, name),
            Start::Stage(stage) | Start::Small(stage, _) => self.stage(platform, stage),
            Start::Enforcing(start) => self.snapshots(platform, *start, name),
        }
    }

    fn booted(&self, platform: Platform, name: Name) -> anyhow::Result<PathBuf> {
        let platform = platform.of(name);
        let directory = platform.distribution.directory()?.join(format!(
            "{}-{}",
            platform.security_module(),
            name.text()
        ));
        let emulator = fs::read(qemu::stamp()?)?;
        cached(
            &directory,
            &[&emulator, HARDWARE.as_bytes(), platform.kernel_parameters().as_bytes()],
            |directory| {
                let boot: Action = |site| site.all("systemctl is-system-running --wait");
                self.act(platform, &[(name, Origin::Image)], boot)
                    .context("booting the image")?
                    .save(directory)
            },
        )?;
        Ok(directory)
    }

    fn installed(&self, platform: Platform, name: Name) -> anyhow::Result<PathBuf> {
        let booted = self.booted(platform, name)?;
        let directory = booted.join("installed");
        cached(&directory, &[&self.packages.read(name)?, INSTALL.as_bytes()], |directory| {
            let install: Action = |site| {
                site.each(|guest| guest.give(site.package(), "/root/lockstep.deb"))?;
                site.all(&format!("{INSTALL}; sync"))
            };
            let origin = (name, Origin::Snapshot(&booted.join(name.text())));
            self.act(platform, &[origin], install).context("installing the package")?.save(directory)
        })?;
        Ok(directory)
    }

    fn stage(&self, platform: Platform, stage: &'static Stage) -> anyhow::Result<PathBuf> {
        let directory = self
            .stages
            .join([platform.distribution.name(), platform.security_module(), stage.name].join("-"));
        ensure!(
            !self.failed_stages.lock().contains(&directory),
            "the stage `{}` has failed above",
            stage.name
        );
        cached(&directory, &[&self.packages.read(Name::Alpha)?], |directory| {
            self.run(platform, stage.start, stage.build)?.save(directory)
        })
        .inspect_err(|_| self.failed_stages.lock().extend([directory.clone()]))
        .with_context(|| format!("building the stage `{}`", stage.name))?;
        Ok(directory)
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
