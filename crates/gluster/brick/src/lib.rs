//! Serves a local directory as a GlusterFS brick. Does the work of upstream's `storage/posix` and the
//! brick-side translators above it, with the same on-disk layout.
//!
//! The crate is blocking code on top of the system calls in [`disk`] and has no sockets. The
//! server passes each decoded request to [`Brick::serve`], from any number of threads, and sends the reply
//! and the upcalls that come back. It also calls [`Brick::tick`], [`Brick::expire_leases`] and
//! [`Brick::retry_locked_io`] periodically and [`Brick::release_client`] after a disconnect, and runs [`Brick::serve_quota_waiters`] on a thread of its own.
//! So it does with [`Brick::sign_files`], [`Brick::verify_files`] and [`Brick::scrub`].
//!
//! The process must run with umask 0, because clients send the mode and umask of each new file.
//!
//! # The stages of a request
//!
//! | In | Stage | Module |
//! |---|---|---|
//! | `compound` | The deferred requests and returned leases that precede it | `prelude` |
//! | `pipeline` | Injected faults and statistics | `debugging` |
//! | | Quota limits | `quota::limits` |
//! | `lease_gate` | The barrier of a snapshot | `snapshot::barrier` |
//! | | The start of a migration | `held_files` |
//! | | Other clients' write delegations and leases | `leases` |
//! | | The flush of a removed directory whose name it reuses | `removed_directories` |
//! | | Mandatory locks | `mandatory` |
//! | `executor` | Read-only, WORM, retention and `storage.reserve` | `admission` |
//! | | The copy for a snapshot that is being taken | `snapshot` |
//! | | The copy into the trash | `trash` |
//! | | An arbiter's answer, which skips the next three | `ops::arbiter` |
//! | | Quota accounting | `quota::accounting` |
//! | `dispatch` | Signatures and damaged copies | `bitrot::guard` |
//! | | The system calls | `ops` |
//! | `executor` | Afterwards, the records for geo-replication | `journal`, `foreign_writes` |
//!
//! The stages learn what a request touches from `Request::footprint`, and which data it changes from
//! `Request::data_change`.
//!
//! # Layout
//!
//! The groups of modules below are layers: none uses a later one. `brick/assembly.rs` shows which parts each part can reach.

// Values, options and system calls.
mod attributes;
mod callback;
mod client;
mod credentials;
pub mod disk;
mod fd_table;
mod handle;
mod incoming;
mod migration;
mod object;
mod outcome;
mod parked;
mod payload;
mod policy;
mod prelude;
mod request;
mod reservations;
mod response;
mod striped_locks;
mod subdirectory;
mod thin_arbiter;

// The disk.
mod health;
mod index;
mod landfill;
mod store;

// Features.
mod bitrot;
mod debugging;
mod foreign_writes;
mod held_files;
mod journal;
mod leases;
mod locked_io;
mod locks;
mod mandatory;
mod quota;
mod removed_directories;
mod retention;
mod snapshot;
mod space;
mod statistics;
mod trash;
mod upcall;

// Handlers.
mod ops;

// The path of a request.
mod admission;
mod compound;
mod dispatch;
mod executor;
mod lease_gate;
mod pipeline;
mod statement;

// The interface.
mod brick;

#[cfg(test)]
mod test_brick;

pub use bitrot::Pace;
pub use brick::{BitrotCounts, Brick, InodeCounts};
pub use callback::Upcall;
pub use client::{Call, Client, ClientId};
pub use fd_table::{OpenFileCount, Opener};
pub use landfill::LANDFILL_INTERVAL;
pub use leases::TICK;
pub use locks::Locks;
pub use parked::UNLINK_DIRECTORY;
pub use payload::Payload;
pub use policy::{
    BitrotPolicy, DebugPolicy, DelayPolicy, ErrorPolicy, Fault, MandatoryPolicy, Modes, Operations, Policy,
    QuotaPolicy, Reserve, RetentionPolicy, TracePolicy, TrashPolicy,
};
pub use prelude::CompoundError;
pub use quota::QuotaReport;
pub use response::{PendingReply, Response};
pub use snapshot::SnapshotError;
pub use statistics::{TopOp, TopScore};
pub use store::{BrickConfig, SetupError};
