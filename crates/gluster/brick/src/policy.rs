//! What the volume's options say of how a brick is to be served. They may change while it is.

use std::sync::{Arc, PoisonError};
use std::time::Duration;

use crate::Brick;
use crate::setup::SetupError;
use crate::space::Reserve;

/// Options of the translators that upstream has in a brick, by what they mean; the defaults are upstream's.
#[derive(Clone, Debug, PartialEq)]
pub struct Policy {
    /// `features/arbiter` is there: the brick has no contents of files.
    pub is_arbiter: bool,
    /// `read-only`: nobody changes anything.
    pub is_read_only: bool,
    /// `worm`: what is written stays as it is.
    pub is_write_once: bool,
    /// `reserve`: what is kept free.
    pub reserve: Reserve,
    /// `shared-brick-count`: bricks on the same file system, each of which tells its share of it.
    pub shared_by: u64,
    /// `brick-uid`, `brick-gid`: whose the root is.
    pub owner: (Option<u32>, Option<u32>),
    /// `create-mask`, `force-create-mode`.
    pub file_modes: Modes,
    /// `create-directory-mask`, `force-directory-mode`.
    pub directory_modes: Modes,
    /// `max-hardlinks`: names that a file may have; 0: as many as the file system lets it.
    pub names_max: u64,
    /// `health-check-interval`: how often the disk is tried; none: never.
    pub health_interval: Option<Duration>,
    /// `health-check-timeout`: how long it may take.
    pub health_timeout: Duration,
    /// `notify-contention`, `notify-contention-delay`: how often at most a client is told that others want a lock of its; none: never.
    pub contention_pause: Option<Duration>,
    /// `cache-invalidation`, `cache-invalidation-timeout`: for how long clients are told of changes to what they have seen; none: never.
    pub cached_for: Option<Duration>,
    /// `ctime`: clients keep an inode's times, the same on all bricks.
    pub keeps_times: bool,
    /// `selinux`: labels are kept where the server's own kernel does not take them for its.
    pub keeps_labels: bool,
}

impl Default for Policy {
    fn default() -> Self {
        Self {
            is_arbiter: false,
            is_read_only: false,
            is_write_once: false,
            reserve: Reserve::Percent(1.0),
            shared_by: 1,
            owner: (None, None),
            file_modes: Modes::default(),
            directory_modes: Modes::default(),
            names_max: 100,
            health_interval: Some(Duration::from_secs(30)),
            health_timeout: Duration::from_secs(20),
            contention_pause: Some(Duration::from_secs(5)),
            cached_for: None,
            keeps_times: true,
            keeps_labels: false,
        }
    }
}

/// What becomes of the permissions that something new is to have.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Modes {
    /// Only these.
    pub kept: u32,
    /// Always these.
    pub forced: u32,
}

impl Default for Modes {
    fn default() -> Self {
        Self { kept: 0o777, forced: 0 }
    }
}

impl Modes {
    pub(crate) const fn apply(self, mode: u32) -> u32 {
        mode & !0o777 | mode & self.kept & 0o777 | self.forced & 0o777
    }
}

impl Policy {
    /// What becomes of the permissions of a directory, or of anything else.
    pub(crate) const fn modes(&self, is_directory: bool) -> Modes {
        if is_directory { self.directory_modes } else { self.file_modes }
    }
}

impl Brick {
    /// What is so now.
    pub fn policy(&self) -> Arc<Policy> {
        Arc::clone(&self.policy.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// From here on this is so.
    ///
    /// # Errors
    /// If the root cannot be given to whom it is to belong.
    pub fn change_policy(&self, policy: Policy) -> Result<(), SetupError> {
        let (uid, gid) = policy.owner;
        if (uid, gid) != (None, None) {
            self.tree.root.fd.chown(uid, gid).map_err(|errno| {
                let path = self.options.directory.clone();
                SetupError::System("its owner cannot be changed", path, errno)
            })?;
        }
        *self.policy.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(policy);
        self.look_at_space();
        Ok(())
    }
}
