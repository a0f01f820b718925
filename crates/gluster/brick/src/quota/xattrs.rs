//! The quota xattrs as clients see them: sizes and limits without the version suffix, and none of the bookkeeping,
//! which differs between replicas and must not be healed or migrated.

use std::borrow::Cow;
use std::sync::Arc;

use gluster_format::Gfid;
use gluster_format::dict::{Dict, Value};
use gluster_format::quota::{self, Limit};
use rustix::io::{Errno, Result};

use super::backlog::Backlog;
use super::ledger::{EMPTY_DIRECTORY, Ledger};
use crate::client::Call;
use crate::object::Object;
use crate::policy::CurrentPolicy;

/// Whether a stored xattr belongs to quota, and so is never listed under this name.
pub fn is_bookkeeping(name: &str) -> bool {
    name.starts_with(quota::PREFIX) || name.starts_with(quota::PARENT_PREFIX)
}

#[derive(Debug)]
pub struct QuotaXattrs {
    policy: Arc<CurrentPolicy>,
    ledger: Arc<Ledger>,
    backlog: Arc<Backlog>,
}

impl QuotaXattrs {
    pub fn new(policy: &Arc<CurrentPolicy>, ledger: &Arc<Ledger>, backlog: &Arc<Backlog>) -> Self {
        Self { policy: Arc::clone(policy), ledger: Arc::clone(ledger), backlog: Arc::clone(backlog) }
    }

    /// The name under which the brick stores the xattr that a client calls `name`.
    pub fn stored_name<'n>(&self, name: &'n str) -> Cow<'n, str> {
        match quota::PUBLIC.contains(&name) {
            true => quota::versioned(name, self.policy.get().quota.version).into(),
            false => name.into(),
        }
    }

    /// Reads an xattr by the name that clients use.
    pub fn client_xattr(&self, object: &Object, gfid: Gfid, name: &str) -> Result<Option<Vec<u8>>> {
        if name == quota::SIZE {
            self.backlog.settle();
        }
        self.read(object, gfid, name)
    }

    fn read(&self, object: &Object, gfid: Gfid, name: &str) -> Result<Option<Vec<u8>>> {
        // While a name changes, its inode is missing from the parent's size.
        let _ledger =
            (name == quota::SIZE).then(|| self.ledger.lock(self.policy.get().quota.version, [gfid]));
        object.xattr(&self.stored_name(name))
    }

    /// Adds a directory's size and limits to a reply. DHT expects them unasked, and copies the limits to new bricks.
    /// The size may lag unless it `is_requested`.
    pub fn add_quota_xattrs(
        &self,
        directory: &Object,
        gfid: Gfid,
        is_requested: bool,
        reply: &mut Dict<'static>,
    ) {
        if !self.policy.get().quota.is_accounted {
            return;
        }
        if is_requested {
            self.backlog.settle();
        }
        for name in quota::PUBLIC {
            // GlusterFS's client takes a brick of a disperse set for bad if only its reply lacks a new directory's size.
            let initial = || (name == quota::SIZE && !is_requested).then(|| EMPTY_DIRECTORY.encode(true));
            if let Ok(Some(value)) = self.read(directory, gfid, name).map(|value| value.or_else(initial)) {
                reply.push(name.as_bytes(), Value::Binary(value.into()));
            }
        }
    }

    /// Fails with EPERM if an application tries to change a quota xattr while limits are enforced.
    pub fn protect_quota_xattr(&self, call: &Call<'_>, name: &[u8]) -> Result<()> {
        let is_protected = call.caller.pid >= 0
            && std::str::from_utf8(name).is_ok_and(is_bookkeeping)
            && self.policy.get().quota.is_enforced;
        if is_protected { Err(Errno::PERM) } else { Ok(()) }
    }

    /// Sets a size or a limit. A malformed limit is refused, because it would stop all writes below it.
    pub fn set_quota_xattr(
        &self,
        object: &Object,
        name: &str,
        value: &[u8],
        flags: rustix::fs::XattrFlags,
    ) -> Result<()> {
        if name != quota::SIZE && Limit::decode(value).is_err() {
            return Err(Errno::INVAL);
        }
        object.set_xattr(&self.stored_name(name), value, flags)
    }

    /// Removes an inode's quota xattrs after quota was disabled. Keeps those that are in use, because quota may have
    /// been enabled again before the crawl reached the inode.
    pub fn clean_quota_xattrs(&self, call: &Call<'_>, object: &Object) -> Result<()> {
        if (call.caller.uid, call.caller.gid) != (0, 0) {
            return Err(Errno::PERM);
        }
        let policy = self.policy.get();
        let is_in_use = |name: &str| {
            if name.starts_with(quota::PARENT_PREFIX) {
                return policy.counts_parents;
            }
            let version = quota::version_of(name).unwrap_or(0);
            policy.quota.is_accounted && (name == quota::DIRTY || version == policy.quota.version)
        };
        for name in object.xattr_names()?.iter().filter(|name| is_bookkeeping(name) && !is_in_use(name)) {
            match object.remove_xattr(name) {
                Ok(()) | Err(Errno::NODATA) => {}
                Err(errno) => return Err(errno),
            }
        }
        Ok(())
    }
}
