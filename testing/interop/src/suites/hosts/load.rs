//! Checked loads. A load writes numbered records, and reports each acknowledged one on the guest's second serial line,
//! so that the report outlives the guest.

use std::collections::BTreeSet;

use anyhow::{Context, ensure};

use super::guest::Guest;
use super::patience::until;
use super::site::Site;

const PROGRAM_PATH: &str = "/usr/local/lib/load.py";

/// The script that puts the program on a guest.
fn program() -> String {
    format!("cat > {PROGRAM_PATH} << 'END'\n{}END", include_str!("load.py"))
}

/// The records that show progress. One alone may have been acknowledged before the event.
const PROGRESS: usize = 3;

#[derive(Clone, Copy)]
pub struct Load {
    /// The name of its unit, without `.service`.
    pub unit: &'static str,
    /// The file or device that it writes, which also names it in reports.
    pub path: &'static str,
    pub offset: u64,
}

impl Load {
    pub const fn of_file(unit: &'static str, path: &'static str) -> Self {
        Self { unit, path, offset: 0 }
    }

    /// Writes the unit, whose command is `command` or else the writer of files and devices.
    pub fn install(self, guest: &Guest, command: Option<&str>) -> anyhow::Result<()> {
        let Self { unit, path, offset } = self;
        let writer = format!("/usr/bin/python3 -S {PROGRAM_PATH} write {path} {offset}");
        let program = program();
        let command = command.unwrap_or(&writer);
        guest.run(&format!(
            "{program}
cat > /etc/systemd/system/{unit}.service << 'END'
[Unit]
RequiresMountsFor={path}
[Service]
ExecStart={command}
StandardOutput=file:/dev/ttyS1
StandardError=journal
[Install]
WantedBy=multi-user.target
END"
        ))?;
        Ok(())
    }

    /// Starts the writer, now and at every boot.
    pub fn enable(self, guest: &Guest) -> anyhow::Result<()> {
        self.install(guest, None)?;
        guest.run(&format!("systemctl enable --now {}; sync -f /", self.unit)).map(drop)
    }

    fn reports(self, site: &Site) -> anyhow::Result<Reports> {
        let lines = site.guests().iter().map(|guest| guest.machine().reports());
        Reports::parse(&lines.collect::<anyhow::Result<Vec<_>>>()?.join("\n"), self.path)
    }

    /// Waits for new records. Fails at once if the load has had an error, or has found an acknowledged record missing.
    pub fn progresses(self, site: &Site) -> anyhow::Result<()> {
        let before = self.reports(site)?.acknowledged.len();
        until(&format!("the load on {} to progress", self.path), || match self.reports(site) {
            Ok(reports) if reports.acknowledged.len() < before + PROGRESS => {
                anyhow::bail!("it has {before} records")
            }
            result => Ok(result.map(drop)),
        })?
    }

    /// Checks that the load goes on, and that `reader` finds every acknowledged record.
    pub fn verify(self, site: &Site, reader: &Guest) -> anyhow::Result<()> {
        self.verify_by(
            site,
            reader,
            &format!("{}\npython3 -S {PROGRAM_PATH} count {} {}", program(), self.path, self.offset),
        )
    }

    /// The same, with a script that prints how many records there are without a gap.
    pub fn verify_by(self, site: &Site, reader: &Guest, script: &str) -> anyhow::Result<()> {
        self.progresses(site)?;
        let last = self.reports(site)?.acknowledged.pop_last().context("no record")?;
        let count: u64 = reader.run(&format!("export ENOUGH={}\n{script}", last + 1))?.parse()?;
        ensure!(
            count > last,
            "{} lacks record {count} of {}; {last} was acknowledged",
            reader.name().text(),
            self.path
        );
        Ok(())
    }
}

struct Reports {
    acknowledged: BTreeSet<u64>,
}

impl Reports {
    /// A load continues at the first record that is missing, so a number that is acknowledged twice was lost once.
    fn parse(text: &str, path: &str) -> anyhow::Result<Self> {
        let pattern = regex::Regex::new(&format!(r"(ok|error) {} ([^\r\n]*)\r?\n", regex::escape(path)))?;
        let mut acknowledged = BTreeSet::new();
        for (_, [outcome, detail]) in pattern.captures_iter(text).map(|captures| captures.extract()) {
            ensure!(outcome == "ok", "the load on {path} has failed: {detail}");
            // A power cut can end a line early.
            let Ok(number) = detail.parse() else { continue };
            ensure!(acknowledged.insert(number), "record {number} of {path} was acknowledged, and then lost");
        }
        Ok(Self { acknowledged })
    }
}

#[cfg(test)]
mod tests {
    use super::Reports;

    #[test]
    fn a_lost_record_and_an_error_fail_the_load() {
        let count = |text: &str| Reports::parse(text, "/a").map(|reports| reports.acknowledged.len()).ok();
        assert_eq!(count("ok /a 0\r\nok /b 0\r\nerror /b EIO\r\nok /a 1\r\nok /a 1"), Some(2));
        assert_eq!(count("ok /a 0\r\nok /a 1\r\nok /a 1\r\n"), None);
        assert_eq!(count("ok /a 0\r\nerror /a EIO\r\n"), None);
    }
}
