//! The protocol of a mount's control socket. It replaces quotactl(2), FIFREEZE and other calls that FUSE does
//! not forward.

use std::path::PathBuf;

use gfs2_format::quota::QuotaId;
use gfs2_format::rgrp_plan::Stripe;
use serde::{Deserialize, Serialize};

use crate::error::Error;
use crate::file_system::FileSystem;
use crate::quota::state::QuotaMode;
use crate::quota::sync::QuotaUsage;

/// The user or group to which a quota applies, by numeric ID.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Account {
    User(u32),
    Group(u32),
}

impl From<QuotaId> for Account {
    fn from(id: QuotaId) -> Self {
        match id {
            QuotaId::User(id) => Self::User(id),
            QuotaId::Group(id) => Self::Group(id),
        }
    }
}

impl From<Account> for QuotaId {
    fn from(account: Account) -> Self {
        match account {
            Account::User(id) => Self::User(id),
            Account::Group(id) => Self::Group(id),
        }
    }
}

/// The usage and limits of one user or group.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Quota {
    pub account: Account,
    pub used_bytes: u64,
    /// The hard limit, beyond which allocations fail; 0 means no limit.
    pub limit_bytes: u64,
    /// The usage beyond which a warning is logged; 0 means no warning.
    pub warn_bytes: u64,
}

/// An administrative command for a mounted file system.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Request {
    /// Lists the quotas of all users and groups.
    Quotas,
    /// Sets an account's hard limit in bytes; 0 removes the limit.
    Limit(Account, u64),
    /// Sets an account's warning limit in bytes; 0 removes the limit.
    Warn(Account, u64),
    /// Overwrites an account's recorded usage, in bytes, after a recount.
    Used(Account, u64),
    /// Freezes the file system, as FIFREEZE does: all changes to the disk block until a `Thaw` request.
    Freeze,
    /// Ends a freeze, so that blocked writers continue.
    Thaw,
    /// Extends the file system to the end of its device, aligning new resource groups to the given RAID
    /// stripe.
    Grow {
        /// Width of a full stripe in blocks, or 0.
        stripe_width: u32,
        /// Size of one disk's chunk in blocks, or 0.
        stripe_unit: u32,
        /// Only report how much the file system would grow, without changing anything.
        #[serde(rename = "is_dry")]
        is_dry_run: bool,
    },
    /// Adds a journal and its per-node system files.
    AddJournal {
        /// Size of the journal in MiB.
        mib: u32,
        /// Size of the journal's `quota_change` file in MiB.
        quota_change_mib: u32,
        /// Sequence number of the first log header; must be less than the journal's length in blocks.
        sequence: u64,
    },
    /// Replaces the mount daemon with a new process started from the installed executable.
    Upgrade,
}

/// The mount daemon's response to a [`Request`].
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Reply {
    /// The request succeeded and has no result.
    Done,
    /// The quota mode, and all users and groups that have usage or limits.
    Quotas {
        /// Usage is accounted (any `quota=` mode but `off`).
        are_counted: bool,
        /// Limits are enforced (`quota=on` or `quota=quiet`).
        are_enforced: bool,
        /// The usage and limits of each user, then of each group, both sorted by ID.
        quotas: Vec<Quota>,
    },
    /// The space that a `Grow` request added to the file system, or would add in a dry run.
    Growth {
        /// Block address of the first new resource group.
        begin: u64,
        /// Size of the device in blocks.
        device: u64,
        /// Number of new resource groups; 0 if there is too little space for one.
        groups: u64,
    },
    /// The number of journals after `AddJournal`.
    Journals(u32),
    /// The request failed, with a message for the user.
    Refused(String),
}

/// The directory that holds the control sockets of all GFS2 mounts: `gfs2` in `$LOCKSTEP_RUN` or
/// /run/lockstep.
pub fn socket_directory() -> PathBuf {
    let run = std::env::var_os("LOCKSTEP_RUN").map_or_else(|| PathBuf::from("/run/lockstep"), PathBuf::from);
    run.join("gfs2")
}

/// The path of a mount's control socket. `device` is the `st_dev` of the mount's files, as `MAJOR:MINOR`.
pub fn socket_path(device: &str) -> PathBuf {
    socket_directory().join(format!("{device}.sock"))
}

impl FileSystem {
    /// Executes an administrative request. Failures are returned as `Reply::Refused`.
    pub fn administer(&self, request: Request) -> Reply {
        self.execute(request).unwrap_or_else(|why| Reply::Refused(why.to_string()))
    }

    fn execute(&self, request: Request) -> Result<Reply, Error> {
        let is_change = !matches!(
            request,
            Request::Quotas
                | Request::Freeze
                | Request::Thaw
                | Request::Upgrade
                | Request::Grow { is_dry_run: true, .. }
        );
        if is_change && self.is_frozen() {
            return Ok(Reply::Refused("the file system is frozen; thaw it first".to_owned()));
        }
        let block_bytes = u64::from(self.statfs()?.block_bytes);
        let blocks = |bytes: u64| bytes.div_ceil(block_bytes);
        match request {
            Request::Quotas => {
                let mode = self.quotas().mode()?;
                let quota = |(id, QuotaUsage { used, limit, warn }): (QuotaId, QuotaUsage)| {
                    let [used_bytes, limit_bytes, warn_bytes] =
                        [used, limit, warn].map(|blocks| blocks.saturating_mul(block_bytes));
                    Quota { account: id.into(), used_bytes, limit_bytes, warn_bytes }
                };
                return Ok(Reply::Quotas {
                    are_counted: mode != QuotaMode::Off,
                    are_enforced: mode.is_enforced(),
                    quotas: self.quotas().list()?.into_iter().map(quota).collect(),
                });
            }
            Request::Limit(account, bytes) => {
                let warn = self.quotas().usage(account.into())?.warn;
                self.quotas().set_limits(account.into(), blocks(bytes), warn)?;
            }
            Request::Warn(account, bytes) => {
                let limit = self.quotas().usage(account.into())?.limit;
                self.quotas().set_limits(account.into(), limit, blocks(bytes))?;
            }
            Request::Used(account, bytes) => self.quotas().set_usage(account.into(), blocks(bytes))?,
            Request::Freeze => match self.quiescer().freeze() {
                Err(Error::Refused(rustix::io::Errno::BUSY)) => {
                    return Ok(Reply::Refused("the file system is frozen already".to_owned()));
                }
                done => done?,
            },
            Request::Thaw => match self.quiescer().thaw() {
                Err(Error::Refused(rustix::io::Errno::INVAL)) => {
                    let is_frozen = self.is_frozen();
                    let why = if is_frozen {
                        "another node has frozen the file system; thaw it there"
                    } else {
                        "the file system is not frozen"
                    };
                    return Ok(Reply::Refused(why.to_owned()));
                }
                done => done?,
            },
            Request::Grow { stripe_width, stripe_unit, is_dry_run } => {
                let stripe = Stripe { width: stripe_width, unit: stripe_unit };
                let growth =
                    if is_dry_run { self.growth().plan_growth(stripe) } else { self.growth().grow(stripe) }?;
                let begin = growth.begin;
                let device = growth.device;
                let groups = growth.groups();
                return Ok(Reply::Growth { begin, device, groups });
            }
            Request::AddJournal { mib, quota_change_mib, sequence } => {
                return Ok(Reply::Journals(self.growth().add_journal(mib, quota_change_mib, sequence)?));
            }
            // Commit now, so that the next process has few redo records to apply.
            Request::Upgrade => self.journal().sync()?,
        }
        Ok(Reply::Done)
    }
}
