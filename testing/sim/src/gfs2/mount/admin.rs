//! The administrator's requests on a mount's control socket.

use std::sync::Arc;
use std::time::Duration;

use gfs2_format::rgrp_plan::GROUP_MIB_MIN;
use gfs2_fs::{Error, FileSystem, QuotaId, Stripe};
use gfs2_tools::make::JOURNAL_MIB_MIN;
use rustix::io::Errno;

use super::session::{Outcome, Session};
use crate::gfs2::audit;

/// How often a run may grow the file system, and add a journal. Both are slow to simulate.
const GROWTHS_MAX: u32 = 2;

impl Session {
    /// Freezes and thaws. One worker of a node does so at a time, since it would otherwise thaw for another.
    pub fn freeze_for(&self, duration: Duration) -> Outcome {
        if self.is_freezing.replace(true) {
            return Ok(());
        }
        let frozen = self.call(format_args!("freeze"), &[Errno::BUSY], |_| {
            self.supervisor.command(|server| server.fs.quiescer().freeze()).transpose()
        });
        if frozen == Ok(Some(())) {
            self.judge_freeze(duration);
        }
        let thawed = frozen.and_then(|frozen| self.thaw(frozen.is_some()));
        self.is_freezing.set(false);
        thawed
    }

    fn judge_freeze(&self, duration: Duration) {
        if self.link.is_healthy() {
            self.site.freezer.with(|freezer| *freezer = Some(Arc::clone(&self.link)));
            if let Err(damage) = audit::check_frozen(&self.site) {
                self.site.fail(&self.link, &format!("has frozen the file system, but {}", damage.0));
            }
        }
        threads::sleep(duration);
        self.site.freezer.with(|freezer| freezer.take_if(|link| Arc::ptr_eq(link, &self.link)));
    }

    /// After a command without a reply, the file system may or may not be frozen.
    fn thaw(&self, mut is_surely_frozen: bool) -> Outcome {
        self.call(format_args!("thaw"), &[], |_| {
            self.repeat(|fs| match (std::mem::take(&mut is_surely_frozen), fs.quiescer().thaw()) {
                (false, Err(Error::Refused(Errno::INVAL))) => Ok(()),
                (_, thawed) => thawed,
            })
        })
    }

    /// Does what the daemon otherwise does once a minute.
    pub fn sync_counters(&self) -> Outcome {
        self.call(format_args!("sync_quotas"), &[], |_| self.repeat(|fs| fs.quotas().sync()))?;
        self.call(format_args!("exchange_statfs"), &[], |_| self.repeat(FileSystem::exchange_statfs))
    }

    pub fn set_quota_limit(&self, user: u32, blocks: u64) -> Outcome {
        self.call(format_args!("set_quota_limit({user}, {blocks})"), &[], |_| {
            self.repeat(|fs| fs.quotas().set_limits(QuotaId::User(user), blocks, 0))
        })
    }

    pub fn grow(&self) -> Outcome {
        if self.site.progress().grows == GROWTHS_MAX {
            return Ok(());
        }
        self.site.progress.with(|progress| {
            progress.grows += 1;
            progress.interrupted_grows += 1;
        });
        self.site.disk.with(|disk| disk.extend(u64::from(GROUP_MIB_MIN + 1) << 20));
        // Another node may have frozen the file system, or taken the new space.
        let allowed = [Errno::ROFS, Errno::BUSY, Errno::NOSPC];
        let grown = self.call(format_args!("grow"), &allowed, |_| {
            self.supervisor.command(|server| server.fs.growth().grow(Stripe::default()).map(drop)).transpose()
        })?;
        self.site.progress.with(|progress| progress.interrupted_grows -= u64::from(grown.is_some()));
        Ok(())
    }

    pub fn add_journal(&self) -> Outcome {
        if self.site.progress().added_journals == GROWTHS_MAX {
            return Ok(());
        }
        self.site.progress.with(|progress| progress.added_journals += 1);
        let sequence =
            (u64::from(JOURNAL_MIB_MIN) << 20) / u64::from(self.site.plan.template.block_bytes) - 1;
        self.call(format_args!("add_journal"), &[], |_| {
            self.supervisor
                .command(|server| server.fs.growth().add_journal(JOURNAL_MIB_MIN, 1, sequence))
                .transpose()
        })
        .map(drop)
    }
}
