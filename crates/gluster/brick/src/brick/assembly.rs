//! Opens a brick and connects its parts. A part can use only those that are created before it.

use std::sync::Arc;

use super::Brick;
use crate::admission::Admission;
use crate::bitrot::Bitrot;
use crate::compound::CompoundCalls;
use crate::debugging::Debugging;
use crate::disk::{Fd, Local};
use crate::dispatch::Handlers;
use crate::executor::Executor;
use crate::foreign_writes::ForeignWrites;
use crate::held_files::HeldFiles;
use crate::index::Index;
use crate::journal::Journal;
use crate::lease_gate::LeaseGate;
use crate::leases::Leases;
use crate::locked_io::LockedIo;
use crate::locks::Locks;
use crate::mandatory::MandatoryLocking;
use crate::ops::{
    Arbiter, CloseOps, CounterOps, CreateOps, DataOps, DirectoryOps, EntryOps, LockOps, LookupOps,
    SetAttrOps, XattrOps, XdataFiller,
};
use crate::pipeline::Pipeline;
use crate::policy::{CurrentPolicy, Policy};
use crate::quota::{Accounting, Backlog, Ledger, Limits, QuotaXattrs, Warnings};
use crate::removed_directories::RemovedDirectories;
use crate::retention::Retention;
use crate::snapshot::{Barrier, Captures};
use crate::space::Space;
use crate::statement::Statements;
use crate::statistics::Statistics;
use crate::store::{BrickConfig, SetupError, Store};
use crate::trash::Trash;
use crate::upcall::ClientCaches;

impl Brick {
    /// Opens a brick on the local file system. Creates `.glusterfs` if needed and recovers from an earlier
    /// crash.
    ///
    /// # Errors
    /// If the directory is missing, does not support xattrs, or belongs to another volume.
    pub fn open(config: BrickConfig, policy: Policy) -> Result<Self, SetupError> {
        let root = Local::root(&config.directory).map_err(|error| {
            SetupError::System("cannot open the brick directory", config.directory.clone(), error)
        })?;
        Self::open_on(root, config, policy)
    }

    /// Like [`Brick::open`], for an already open root directory, which may be on a simulated file system.
    pub fn open_on(root: Fd, config: BrickConfig, policy: Policy) -> Result<Self, SetupError> {
        let current = Arc::default();
        let store = Store::open(root, config, &current)?;
        let index = Index::open(store.tree(), &store.config().volume).map_err(|errno| {
            SetupError::System("cannot open the heal index", store.config().directory.clone(), errno)
        })?;
        let brick = Self::assemble(Arc::new(store), current, Arc::new(index));
        brick.set_policy(policy)?;
        brick.leases.await_writing_mounts();
        Ok(brick)
    }

    fn assemble(store: Arc<Store>, policy: Arc<CurrentPolicy>, index: Arc<Index>) -> Self {
        let statistics = Arc::new(Statistics::default());
        let debugging = Arc::new(Debugging::default());
        let locks = Arc::new(Locks::default());
        let locked_io = Arc::new(LockedIo::default());
        let caches = Arc::new(ClientCaches::new(&store, &policy, &statistics));
        let space = Arc::new(Space::new(&store, &policy));
        let barrier = Arc::new(Barrier::default());
        let captures = Arc::new(Captures::new(&store));
        let journal = Arc::new(Journal::new(&store, &index));
        let foreign_writes = Arc::new(ForeignWrites::new(&store));
        let trash = Arc::new(Trash::new(&store, &policy, &captures));
        let retention = Arc::new(Retention::new(&store, &policy));
        let removed_directories = Arc::new(RemovedDirectories::new(&store));
        let mandatory = Arc::new(MandatoryLocking::new(&store, &policy, &locks, &locked_io));
        let held_files = Arc::new(HeldFiles::new(&locks, &locked_io));
        let leases = Arc::new(Leases::new(&store, &policy, &locks, &space));
        let bitrot = Bitrot::new(&store, &policy, &leases);
        let Bitrot { guard, reads, .. } = &bitrot;

        let warnings = Arc::new(Warnings::new(&store));
        let ledger = Arc::new(Ledger::new(&store, &warnings));
        let quota_backlog = Arc::new(Backlog::new(&policy, &ledger, &warnings));
        let accounting = Arc::new(Accounting::new(&store, &policy, &ledger, &quota_backlog, &warnings));
        let quota_xattrs = Arc::new(QuotaXattrs::new(&policy, &ledger, &quota_backlog));
        let limits = Arc::new(Limits::new(&store, &policy, &warnings));

        let filler = Arc::new(XdataFiller::new(&store, &quota_xattrs, reads));
        let create = Arc::new(CreateOps::new(&store, &policy, &index, &caches, &retention));
        let directories = Arc::new(DirectoryOps::new(
            &store,
            &index,
            &caches,
            &accounting,
            &leases,
            &filler,
            &bitrot.guard,
        ));
        let locking = Arc::new(LockOps::new(&store, &policy, &index, &locks, &mandatory));
        let close = Arc::new(CloseOps::new(&store, &policy, &locks, &retention));
        let statements = Arc::new(Statements::new(
            &store,
            &leases,
            &accounting,
            &removed_directories,
            &directories,
            guard,
        ));
        let admission = Admission::new(&policy, &space, &trash, &retention);
        let arbiter = Arbiter::new(&store, &leases, &locking);
        let handlers = Handlers {
            lookups: LookupOps::new(&store, &policy, &index, &locks, &accounting, &filler, guard),
            entries: EntryOps::new(&store, &policy, &index, &caches, &trash, &removed_directories),
            data: DataOps::new(&store, &policy, &caches, &space, &leases, reads),
            setattr: SetAttrOps::new(&store, &policy, &caches, &retention, &filler),
            xattrs: XattrOps::new(&store, &policy, &index, &caches, &quota_xattrs, &filler, &foreign_writes),
            counters: CounterOps::new(&store, &policy, &index, &caches),
            create,
            directories,
            locking,
            close: Arc::clone(&close),
            caches: Arc::clone(&caches),
            space: Arc::clone(&space),
            limits: Arc::clone(&limits),
            leases: Arc::clone(&leases),
            guard: Arc::clone(guard),
            captures: Arc::clone(&captures),
            journal: Arc::clone(&journal),
            foreign_writes,
        };

        let executor =
            Arc::new(Executor::new(&policy, &trash, &accounting, &caches, admission, arbiter, handlers));
        let gate = LeaseGate {
            store: Arc::clone(&store),
            barrier: Arc::clone(&barrier),
            leases: Arc::clone(&leases),
            statements: Arc::clone(&statements),
            held_files: Arc::clone(&held_files),
            removed_directories,
            mandatory,
            executor: Arc::clone(&executor),
        };
        let pipeline = Arc::new(Pipeline::new(
            &policy,
            &limits,
            &leases,
            &statements,
            &close,
            Arc::clone(&debugging),
            gate,
        ));
        let compound_calls =
            CompoundCalls::new(&store, &statistics, &leases, &statements, &executor, &pipeline);
        Self {
            store,
            policy,
            index,
            locks,
            leases,
            quota_backlog,
            space,
            trash,
            statistics,
            held_files,
            locked_io,
            pipeline,
            debugging,
            bitrot,
            barrier,
            captures,
            journal,
            compound_calls,
        }
    }
}
