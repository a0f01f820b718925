//! The volume options that affect a brick. They can change while the brick is serving.

mod debugging;
mod features;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;

pub use debugging::{DebugPolicy, DelayPolicy, ErrorPolicy, Fault, Operations, TracePolicy};
pub use features::{BitrotPolicy, MandatoryPolicy, QuotaPolicy, Reserve, RetentionPolicy, TrashPolicy};

/// The parsed options of upstream's brick-side translators, with upstream's defaults.
#[derive(Clone, Debug, PartialEq)]
pub struct Policy {
    /// The volfile has `features/arbiter`, so the brick stores no file data.
    pub is_arbiter: bool,
    /// The volfile has `features/thin-arbiter`, so the brick stores only which replica is stale.
    pub is_thin_arbiter: bool,
    /// The volfile has `features/simple-quota`, so the other bricks of the set may be GlusterFS 11's.
    pub is_release_11: bool,
    /// `read-only`: modifying requests fail with EROFS.
    pub is_read_only: bool,
    /// `worm`: existing files cannot be opened for writing, renamed or deleted.
    pub is_worm: bool,
    /// `reserve`: the disk space that clients may not use.
    pub reserve: Reserve,
    /// `shared-brick-count`: the number of bricks on this file system. Each reports an equal share in STATFS.
    pub shared_brick_count: u64,
    /// `brick-uid` and `brick-gid`: the owner of the brick's root directory.
    pub owner: (Option<u32>, Option<u32>),
    /// `create-mask` and `force-create-mode`, applied to everything but directories.
    pub file_modes: Modes,
    /// `create-directory-mask` and `force-directory-mode`, applied to directories.
    pub directory_modes: Modes,
    /// `max-hardlinks`: the most names that a file may have. 0 leaves only the file system's limit.
    pub max_hardlinks: u64,
    /// `health-check-interval`: how often the disk is checked. `None` disables the check.
    pub health_interval: Option<Duration>,
    /// `health-check-timeout`: how long one check may take.
    pub health_timeout: Duration,
    /// `notify-contention` and `notify-contention-delay`: the minimum interval between contention upcalls for
    /// one lock. `None` disables them.
    pub contention_interval: Option<Duration>,
    /// `cache-invalidation` and `cache-invalidation-timeout`: how long after an access a client receives
    /// invalidations for the inode. `None` disables them.
    pub invalidation_timeout: Option<Duration>,
    /// `ctime`: times come from the clients and are stored in an xattr, so they are equal on all bricks.
    pub stores_times: bool,
    /// `selinux`: clients' labels are stored in `trusted.glusterfs.selinux`, where the server's kernel
    /// ignores them.
    pub stores_selinux_labels: bool,
    /// `update-link-count-parent`: files record their parent directories in `trusted.pgfid` xattrs.
    pub counts_parents: bool,
    pub quota: QuotaPolicy,
    /// `trash`: deleted and truncated files are kept.
    pub trash: Option<TrashPolicy>,
    /// `worm-file-level`: each new file becomes write-once by itself.
    pub retention: Option<RetentionPolicy>,
    /// `mandatory-locking` is `forced` or `optimal`.
    pub mandatory_locking: Option<MandatoryPolicy>,
    /// `bitrot`: files are signed and scrubbed. Never set for an arbiter, which has no data.
    pub bitrot: Option<BitrotPolicy>,
    /// `xtime`, which is `geo-replication.indexing`: changes are noted in the journal.
    pub keeps_journal: bool,
    pub debugging: DebugPolicy,
    /// `node-uuid-pathinfo`: `pathinfo` has the server's UUID in place of its name.
    pub names_server_by_uuid: bool,
    /// `ios-dump-interval`: how often the server writes the brick's statistics to a file.
    pub statistics_interval: Option<Duration>,
}

impl Default for Policy {
    fn default() -> Self {
        Self {
            is_arbiter: false,
            is_thin_arbiter: false,
            is_release_11: false,
            is_read_only: false,
            is_worm: false,
            reserve: Reserve::Percent(1.0),
            shared_brick_count: 1,
            owner: (None, None),
            file_modes: Modes::default(),
            directory_modes: Modes::default(),
            max_hardlinks: 100,
            health_interval: Some(Duration::from_secs(30)),
            health_timeout: Duration::from_secs(20),
            contention_interval: Some(Duration::from_secs(5)),
            invalidation_timeout: None,
            stores_times: true,
            stores_selinux_labels: false,
            counts_parents: false,
            quota: QuotaPolicy::default(),
            trash: None,
            retention: None,
            mandatory_locking: None,
            bitrot: None,
            keeps_journal: false,
            debugging: DebugPolicy::default(),
            names_server_by_uuid: false,
            statistics_interval: None,
        }
    }
}

/// Restricts the permission bits that clients can set.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Modes {
    /// The permission bits that a client may set (`create-mask` or `create-directory-mask`). All others are
    /// cleared.
    pub mask: u32,
    /// Permission bits that are set whatever mode the client asks for (`force-create-mode` or
    /// `force-directory-mode`).
    pub forced: u32,
}

impl Default for Modes {
    fn default() -> Self {
        Self { mask: 0o777, forced: 0 }
    }
}

impl Modes {
    pub(crate) const fn apply(self, mode: u32) -> u32 {
        mode & !0o777 | mode & self.mask & 0o777 | self.forced & 0o777
    }
}

impl Policy {
    /// Whether the brick grants leases. The trash and retention change inodes without recalling them, and
    /// mandatory locking and debugging must see the calls that a holder would omit or postpone.
    pub const fn allows_leases(&self) -> bool {
        self.trash.is_none()
            && self.retention.is_none()
            && self.mandatory_locking.is_none()
            && !self.debugging.is_on()
            && !self.is_thin_arbiter
    }

    /// Whether a mount can predict the result of a change of a file, as long as no limit is near.
    pub(crate) fn allows_requested_delegations(&self) -> bool {
        self.allows_leases()
            && self.stores_times
            && !(self.is_read_only || self.is_worm)
            && [self.file_modes, self.directory_modes] == [Modes::default(); 2]
    }

    /// Whether the brick keeps usage or `trusted.pgfid` xattrs.
    pub(crate) const fn is_accounting(&self) -> bool {
        self.quota.is_accounted || self.counts_parents
    }

    pub(crate) const fn modes(&self, is_directory: bool) -> Modes {
        if is_directory { self.directory_modes } else { self.file_modes }
    }
}

/// The volume options that a brick currently applies. They are replaced as a whole, so
/// a reader never sees a mix of two volfiles.
#[derive(Debug, Default)]
pub struct CurrentPolicy(RwLock<Arc<Policy>>);

impl CurrentPolicy {
    pub fn get(&self) -> Arc<Policy> {
        Arc::clone(&self.0.read())
    }

    pub fn replace(&self, policy: Policy) {
        *self.0.write() = Arc::new(policy);
    }
}
