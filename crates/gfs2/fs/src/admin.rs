//! What can be asked of a mounted file system beside the system calls: quotactl(2) and FIFREEZE do not get through FUSE.

use std::path::PathBuf;

use gfs2_format::group_plan::Stripe;
use gfs2_format::quota::QuotaId;
use serde::{Deserialize, Serialize};

use crate::file_system::FileSystem;
use crate::quota::{QuotaMode, QuotaUse};
use crate::stop::Error;

/// Whose blocks are counted, by their number.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Account {
    /// A user.
    User(u32),
    /// A group.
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

/// A user's or group's quota.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Quota {
    /// Whose.
    pub account: Account,
    /// In use.
    pub used_bytes: u64,
    /// Refused beyond; 0: no limit.
    pub limit_bytes: u64,
    /// Warned of beyond; 0: never.
    pub warn_bytes: u64,
}

/// A request.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Request {
    /// Everybody's quotas.
    Quotas,
    /// More is refused from here on, in bytes; 0: no limit.
    Limit(Account, u64),
    /// More is warned of from here on, in bytes; 0: never.
    Warn(Account, u64),
    /// So much is in use, in bytes: somebody has counted it.
    Used(Account, u64),
    /// Nothing changes on the disk until `Thaw`.
    Freeze,
    /// Everybody goes on.
    Thaw,
    /// It grows to the end of its device. Resource groups begin where they suit stripes of this width and unit, in blocks.
    Grow {
        /// Of all parts of the disk together.
        stripe_width: u32,
        /// Of one part.
        stripe_unit: u32,
        /// Nothing changes: only the answer counts.
        is_dry: bool,
    },
    /// It gets another journal.
    AddJournal {
        /// Its size.
        mib: u32,
        /// That of its file `quota_change`.
        quota_change_mib: u32,
        /// The number of its first header, smaller than the journal's blocks.
        sequence: u64,
    },
    /// The daemon makes way for a successor, which is started from the program's file.
    Upgrade,
}

/// The answer to a request.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Reply {
    /// It was done.
    Done,
    /// Everybody who has blocks or limits.
    Quotas {
        /// Blocks are counted (`quota=account` or `on`).
        are_counted: bool,
        /// Limits hold (`quota=on`).
        are_enforced: bool,
        /// By user, then by group.
        quotas: Vec<Quota>,
    },
    /// By how much it has grown, or would.
    Growth {
        /// Where the new part begins, in blocks.
        begin: u64,
        /// Blocks of the device.
        device: u64,
        /// New resource groups; 0 where there is too little space for one.
        groups: u64,
    },
    /// So many journals there are now.
    Journals(u32),
    /// It was not done, and why.
    Refused(String),
}

/// Where the sockets of mounted file systems are.
pub fn directory() -> PathBuf {
    let run = std::env::var_os("LOCKSTEP_RUN").map_or_else(|| PathBuf::from("/run/lockstep"), PathBuf::from);
    run.join("gfs2")
}

/// Where a mounted file system takes requests. `device` is the number that files on it have, as `MAJOR:MINOR`.
pub fn socket(device: &str) -> PathBuf {
    directory().join(format!("{device}.sock"))
}

impl FileSystem {
    /// Does what is asked.
    pub fn administer(&self, request: Request) -> Reply {
        self.try_to(request).unwrap_or_else(|why| Reply::Refused(why.to_string()))
    }

    fn try_to(&self, request: Request) -> Result<Reply, Error> {
        let is_change = !matches!(
            request,
            Request::Quotas
                | Request::Freeze
                | Request::Thaw
                | Request::Upgrade
                | Request::Grow { is_dry: true, .. }
        );
        if is_change && self.core()?.is_frozen {
            return Ok(Reply::Refused("it is frozen".to_owned()));
        }
        if self.is_shared() && matches!(request, Request::Upgrade) {
            return Ok(Reply::Refused("not possible while several nodes may have it mounted".to_owned()));
        }
        let block_bytes = self.geometry.block.bytes() as u64;
        let blocks = |bytes: u64| bytes.div_ceil(block_bytes);
        match request {
            Request::Quotas => {
                let mode = self.core()?.quotas.mode;
                let quota = |(id, QuotaUse { used, limit, warn }): (QuotaId, QuotaUse)| {
                    let [used_bytes, limit_bytes, warn_bytes] =
                        [used, limit, warn].map(|blocks| blocks.saturating_mul(block_bytes));
                    Quota { account: id.into(), used_bytes, limit_bytes, warn_bytes }
                };
                return Ok(Reply::Quotas {
                    are_counted: mode != QuotaMode::Off,
                    are_enforced: mode.is_enforced(),
                    quotas: self.quotas()?.into_iter().map(quota).collect(),
                });
            }
            Request::Limit(account, bytes) => {
                let warn = self.quota(account.into())?.warn;
                self.set_quota_limits(account.into(), blocks(bytes), warn)?;
            }
            Request::Warn(account, bytes) => {
                let limit = self.quota(account.into())?.limit;
                self.set_quota_limits(account.into(), limit, blocks(bytes))?;
            }
            Request::Used(account, bytes) => self.set_quota_use(account.into(), blocks(bytes))?,
            Request::Freeze => match self.freeze() {
                Err(Error::Refused(rustix::io::Errno::BUSY)) => {
                    return Ok(Reply::Refused("it is frozen already".to_owned()));
                }
                done => done?,
            },
            Request::Thaw => match self.thaw() {
                Err(Error::Refused(rustix::io::Errno::INVAL)) => {
                    let is_frozen = self.core()?.is_frozen;
                    let why = if is_frozen {
                        "another node has frozen it: thaw it there"
                    } else {
                        "it is not frozen"
                    };
                    return Ok(Reply::Refused(why.to_owned()));
                }
                done => done?,
            },
            Request::Grow { stripe_width, stripe_unit, is_dry } => {
                let stripe = Stripe { width: stripe_width, unit: stripe_unit };
                let growth = if is_dry { self.growth(stripe) } else { self.grow(stripe) }?;
                let (begin, device, groups) = (growth.begin, growth.device, growth.groups());
                return Ok(Reply::Growth { begin, device, groups });
            }
            Request::AddJournal { mib, quota_change_mib, sequence } => {
                return Ok(Reply::Journals(self.add_journal(mib, quota_change_mib, sequence)?));
            }
            // Little is left for the successor to do again.
            Request::Upgrade => self.sync()?,
        }
        Ok(Reply::Done)
    }
}
