//! Checked loads. A load writes numbered records, and reports each acknowledged one on the guest's second serial line,
//! so that the report outlives the guest.

use anyhow::ensure;
use checked_writer::Reports;

use super::guest::Guest;
use super::patience::until;
use super::site::Site;

const PROGRAM: &str = "/usr/local/bin/checked-writer";

/// The records that show progress. One alone may have been acknowledged before the event.
const PROGRESS: usize = 3;

#[derive(Clone, Copy)]
pub struct Load {
    /// The name of its unit, without `.service`.
    pub unit: &'static str,
    /// The file or device that it writes, which also names it in reports.
    pub path: &'static str,
    /// On a device, the block of the first record.
    pub first_block: u64,
}

impl Load {
    pub const fn of_file(unit: &'static str, path: &'static str) -> Self {
        Self { unit, path, first_block: 0 }
    }

    /// Writes the unit, whose command is `command` or else the writer of files and devices.
    pub fn install(self, guest: &Guest, command: Option<&str>) -> anyhow::Result<()> {
        let Self { unit, path, first_block } = self;
        let writer =
            format!("{PROGRAM} records {path} --files --first-block {first_block} --pause-ms 1000 --yields");
        let command = command.unwrap_or(&writer);
        give_program(guest)?;
        guest.run(&format!(
            "cat > /etc/systemd/system/{unit}.service << 'END'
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
        let before = self.reports(site)?.syncs();
        until(&format!("the load on {} to progress", self.path), || match self.reports(site) {
            Ok(reports) if reports.syncs() < before + PROGRESS => {
                anyhow::bail!("it has {before} records")
            }
            result => Ok(result.map(drop)),
        })?
    }

    /// Checks that the load goes on, and that `reader` finds every acknowledged record.
    pub fn verify(self, site: &Site, reader: &Guest) -> anyhow::Result<()> {
        let Self { path, first_block, .. } = self;
        give_program(reader)?;
        self.verify_by(site, reader, |last| {
            format!("{PROGRAM} count {path} --files --first-block {first_block} --last {last}")
        })
    }

    /// The same, with a script that prints how many records there are without a gap. It may stop counting at the
    /// record for which it is made.
    pub fn verify_by(
        self,
        site: &Site,
        reader: &Guest,
        script: impl Fn(u64) -> String,
    ) -> anyhow::Result<()> {
        self.progresses(site)?;
        let last = self.reports(site)?.last_synced();
        let count: u64 = reader.run(&script(last))?.parse()?;
        ensure!(
            count >= last,
            "{} has {count} records of {}; {last} were synced",
            reader.name().text(),
            self.path
        );
        Ok(())
    }
}

/// Copies the writer to a guest that lacks it. A copy that is running cannot be overwritten.
fn give_program(guest: &Guest) -> anyhow::Result<()> {
    if guest.attempt(&format!("test -x {PROGRAM}"))?.status != Some(0) {
        guest.give(&fixtures::writer::program(), PROGRAM)?;
        guest.run(&format!("chmod +x {PROGRAM}; sync -f {PROGRAM}"))?;
    }
    Ok(())
}
