//! The repairs that a check has found necessary, ready to be written.

use crate::draft::{Draft, Stage};
use crate::error::{Error, Result};
use crate::report::Report;

pub struct Plan<'a> {
    draft: Draft<'a>,
    findings: u64,
    has_dirty_journal: bool,
    next_log_blocks: Vec<u64>,
}

impl<'a> Plan<'a> {
    pub(crate) fn new(draft: Draft<'a>, report: &Report<'_>, next_log_blocks: Vec<u64>) -> Self {
        Self {
            draft,
            findings: report.count(),
            has_dirty_journal: report.has_dirty_journal(),
            next_log_blocks,
        }
    }

    /// The number of findings. Without any, the plan changes nothing.
    pub fn findings(&self) -> u64 {
        self.findings
    }

    /// Whether the plan replays or clears a journal that no unmount has closed.
    pub fn has_dirty_journal(&self) -> bool {
        self.has_dirty_journal
    }

    pub(crate) fn draft(&self) -> &Draft<'a> {
        &self.draft
    }

    /// The block of each journal that a mount would write first.
    pub(crate) fn next_log_blocks(&self) -> &[u64] {
        &self.next_log_blocks
    }

    /// Writes the repairs to the device that was checked.
    ///
    /// # Errors
    /// If a write fails. No node then mounts the file system until another run has finished the repair.
    pub fn write(&self) -> Result {
        let device = self.draft.device();
        let versions = self.draft.versions();
        for stage in Stage::ALL {
            for version in versions.iter().filter(|(_, of)| *of == stage) {
                let block =
                    self.draft.version(*version).map_err(|why| Error::Write(std::io::Error::other(why)))?;
                device.write_at(&block, self.draft.offset(version.0)).map_err(Error::Write)?;
            }
            device.flush().map_err(Error::Write)?;
        }
        Ok(())
    }
}
