//! The Primary loses power during writes and comes back: acknowledged data survives, and only changed blocks
//! are resynced.

use std::time::Instant;

use anyhow::{Context, ensure};

use crate::demo::story::{Story, is_in_sync};
use crate::demo::tutorial::LOG;
use crate::demo::work::{Workload, files_below};

/// The number of files that the demo's background writer must have written and fsynced before the power cut.
const FILES_MIN: usize = 100;

/// The directory in which the demo's background writer creates its files.
const LOGGED: &str = "/drbd/log";

/// The checksums of the files that the demo's background writer had fsynced before the Primary's power was
/// cut, and the time of that cut.
pub(super) struct Acknowledged {
    lines: Vec<String>,
    cut: Instant,
}

impl Story<'_> {
    pub(super) fn power_cut(&mut self) -> anyhow::Result<Acknowledged> {
        self.screen.chapter("The Primary loses power in mid-write");
        let line = files_below(LOGGED);
        self.screen.typed("drbd1#", &line);
        let begun = Instant::now();
        let mut writer = Workload::start(self.lab, "drbd1", &line)?;
        writer.wait_for_steady_state(self.lab, self.screen, FILES_MIN)?;
        self.timeline.note("power of drbd1, the Primary, cut in mid-write", "");
        let cut = Instant::now();
        let wrote = cut - begun;
        self.host("lockstep lab fault power-cut drbd1")?;
        let lines = writer.acknowledged(LOGGED)?;
        let speed = format!(
            "{} files acknowledged, {:.0} a second",
            lines.len(),
            lines.len() as f64 / wrote.as_secs_f64()
        );
        self.screen.output(&format!("{speed}; then nothing more from drbd1"));
        self.timeline.measured(speed);
        Ok(Acknowledged { lines, cut })
    }

    pub(super) fn take_over(&mut self, acknowledged: &Acknowledged) -> anyhow::Result<()> {
        self.screen.chapter("drbd0 takes over");
        self.await_device("drbd0", "aware of its peer's loss", |device| {
            device.connection != "Connected" && device.roles.ends_with("/Unknown")
        })?;
        self.typed("drbd0", "drbdadm primary r0 && mount /dev/drbd0 /drbd")?;
        let time = acknowledged.cut.elapsed().as_secs_f64();
        self.typed("drbd0", "lockstep proc drbd")?;
        self.timeline.note("drbd0 is Primary, mounted", format!("{time:.1} s after the cut"));

        let count = acknowledged.lines.len();
        self.check_acknowledged(&acknowledged.lines)?;
        self.typed("drbd0", "cd /drbd && sha256sum --quiet -c SHA256SUMS")?;
        self.screen.passed("and so are the files from before");
        self.timeline.note("acknowledged files checked", format!("{count} of {count} right"));
        self.typed("drbd0", "dd if=/dev/urandom of=/drbd/alone bs=1M count=8 conv=fsync")?;
        Ok(())
    }

    /// Checks on the demo's node drbd0 that the files fsynced before the power cut are intact. `lines` holds
    /// their checksums in sha256sum(1) format.
    pub(super) fn check_acknowledged(&self, lines: &[String]) -> anyhow::Result<()> {
        let count = lines.len();
        self.screen.typed("drbd0#", "sha256sum --quiet -c acknowledged");
        let check = self.lab.ssh("drbd0", "sha256sum --quiet -c -");
        let (succeeded, printed) = self.lab.run_with(check, &lines.concat())?;
        self.screen.output(&printed);
        ensure!(succeeded, "not every one of {count} acknowledged files is in drbd0 with its checksum");
        self.screen
            .passed(&format!("all {count} of {count} acknowledged files are there, each with its checksum"));
        Ok(())
    }

    pub(super) fn come_back(&mut self) -> anyhow::Result<()> {
        self.screen.chapter("The lost server comes back");
        self.host("lockstep lab fault power-on drbd1")?;
        self.timeline.note("drbd1 powered on again", "");
        let begun = Instant::now();
        self.typed("drbd1", "drbdadm up r0")?;
        self.await_device("drbd0", "in sync with drbd1 again", is_in_sync)?;
        let time = begun.elapsed().as_secs_f64();
        self.typed("drbd0", "lockstep proc drbd")?;
        let kib = self.resynced_kib()?;
        let all_kib = self.usable_bytes >> 10;
        self.screen.passed(&format!(
            "in sync {time:.1} s after `up`, {kib} KiB of {all_kib} KiB resynced: what was written \
             meanwhile, and what drbd1 may have been writing at the cut"
        ));
        self.timeline
            .note("drbd1 in sync again", format!("{kib} KiB of {all_kib} KiB resynced in {time:.1} s"));
        Ok(())
    }

    /// Returns the amount that drbd1 resynced when it came back. Fails if that was a full sync.
    pub(super) fn resynced_kib(&self) -> anyhow::Result<u64> {
        let line = self.quiet("drbd1", &format!("{LOG} | grep -o 'will sync [0-9]* KB' | tail -n 1"))?;
        let kib: u64 = line
            .split_whitespace()
            .find_map(|word| word.parse().ok())
            .with_context(|| format!("drbd1's log does not show the size of a resync: {line:?}"))?;
        ensure!(kib < self.usable_bytes >> 10, "drbd1 was synced in full ({kib} KiB), not by what differs");
        Ok(kib)
    }
}
