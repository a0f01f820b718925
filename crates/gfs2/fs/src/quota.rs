//! Quota accounting and enforcement.
//!
//! A node records usage changes in its own `quota_change` file, in the same transaction as the allocation. It
//! adds them to the shared `quota` file periodically, and immediately when a user or group nears its limit.
//!
//! Each user and group has a glock, under which its shared record is cached. Allocations use that cached
//! record, so the holder of the `quota` file's glock never waits for operations on other files.

pub(crate) mod charge;
pub(crate) mod state;
pub(crate) mod sync;
