//! Directory quota: upstream's `features/marker`, which accounts for what this brick stores, and `features/quota`,
//! which enforces limits on what all bricks store together.

mod accounting;
mod audit;
mod backlog;
mod ledger;
mod limits;
#[cfg(test)]
mod tests;
mod waiting;
mod warnings;
mod xattrs;

pub use accounting::Accounting;
pub use backlog::Backlog;
pub use ledger::Ledger;
pub use limits::{Limits, QuotaReport, Verdict, VolumeUsage};
pub use waiting::WaitQueue;
pub use warnings::Warnings;
pub use xattrs::{QuotaXattrs, is_bookkeeping};
