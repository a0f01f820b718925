//! The guests of one scenario.

use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};

use super::guest::Guest;
use super::machine::{Machine, Name, Origin};
use super::platform::Platform;
use super::power_switch::PowerSwitch;

pub struct Site {
    guests: Vec<Guest>,
    switch: PowerSwitch,
    package: PathBuf,
}

impl Site {
    /// Starts the guests together, and returns once each admits the administrator.
    pub fn start(
        platform: Platform,
        origins: &[(Name, Origin<'_>)],
        switch: &PowerSwitch,
        package: &Path,
    ) -> anyhow::Result<Self> {
        let start = |&(name, origin): &(Name, Origin<'_>)| {
            Ok(Guest::new(name, Machine::start(platform, name, origin)?))
        };
        let guests = origins.iter().map(start).collect::<anyhow::Result<Vec<_>>>()?;
        switch
            .connect(guests.iter().map(|guest| (guest.name(), guest.machine().monitor().clone())).collect());
        guests.iter().try_for_each(|guest| guest.machine().monitor().resume())?;
        let site = Self { guests, switch: switch.clone(), package: package.to_owned() };
        site.each(Guest::set_clock).with_context(|| site.describe())?;
        Ok(site)
    }

    /// Writes a snapshot of each guest to the subdirectory of its name. All are of the same moment.
    pub fn save(self, directory: &Path) -> anyhow::Result<()> {
        self.each(Guest::log_out)?;
        self.guests.iter().try_for_each(|guest| guest.machine().monitor().pause())?;
        self.each(|guest| guest.machine().save(&directory.join(guest.name().text())))
    }

    /// The Debian package under test for the first guest, on the host.
    pub fn package(&self) -> &Path {
        &self.package
    }

    pub fn guests(&self) -> &[Guest] {
        &self.guests
    }

    /// # Panics
    /// If the scenario's stage has no such guest.
    pub fn guest(&self, name: Name) -> &Guest {
        self.guests.iter().find(|guest| guest.name() == name).expect("a guest of the stage")
    }

    /// alpha and bravo.
    pub fn pair(&self) -> [&Guest; 2] {
        [self.guest(Name::Alpha), self.guest(Name::Bravo)]
    }

    /// Does something with all guests at once.
    pub fn each(&self, action: impl Fn(&Guest) -> anyhow::Result<()> + Sync) -> anyhow::Result<()> {
        together(&self.guests, action)
    }

    /// Runs a script on all guests at once.
    pub fn all(&self, script: &str) -> anyhow::Result<()> {
        self.each(|guest| guest.run(script).map(drop))
    }

    /// Runs a script on alpha and bravo at once.
    pub fn both(&self, script: &str) -> anyhow::Result<()> {
        together(self.pair(), |guest| guest.run(script).map(drop))
    }

    /// Waits until `lockstep status` is content on all guests.
    pub fn wait_until_healthy(&self) -> anyhow::Result<()> {
        self.guests.iter().try_for_each(|guest| guest.wait("lockstep status").map(drop))
    }

    pub fn expect_fenced(&self, expected: &[Name]) -> anyhow::Result<()> {
        let mut fenced = self.switch.fenced();
        fenced.dedup();
        ensure!(fenced == expected, "the power switch has turned off {fenced:?}, not {expected:?}");
        Ok(())
    }

    pub fn describe(&self) -> String {
        self.guests.iter().map(Guest::describe).collect::<Vec<_>>().join("\n")
    }
}

fn together<'a>(
    guests: impl IntoIterator<Item = &'a Guest>,
    action: impl Fn(&Guest) -> anyhow::Result<()> + Sync,
) -> anyhow::Result<()> {
    std::thread::scope(|scope| {
        let threads: Vec<_> = guests.into_iter().map(|guest| scope.spawn(|| action(guest))).collect();
        threads.into_iter().try_for_each(|thread| thread.join().expect("an action does not panic"))
    })
}
