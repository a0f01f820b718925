//! File-level WORM (`features.worm-file-level`), with upstream's xattrs.
//!
//! A file that is created while the feature is on becomes eligible when its writer closes it. It is committed when
//! it loses its write permissions, or has been idle for the auto-commit period. A committed file never changes
//! again, and is retained until the time in its atime. States advance only when a request meets the file.

#[cfg(test)]
mod tests;

use std::sync::Arc;

use gluster_format::fop::{ANONYMOUS_FD, Request};
use gluster_format::iatt::Iatt;
use gluster_format::open_flags::{O_CREAT, O_RDWR, O_WRONLY};
use gluster_format::{Gfid, brick};
use jiff::Timestamp;
use rustix::fs::{Timespec, Timestamps, XattrFlags};
use rustix::io::{Errno, Result};

use crate::attributes::OMIT;
use crate::client::Call;
use crate::fd_table::OpenFile;
use crate::object::Object;
use crate::policy::{CurrentPolicy, RetentionPolicy};
use crate::request::{ATIME, MODE, MTIME};
use crate::store::Store;

/// The time of creation, in seconds.
const CREATED: &str = "trusted.start_time";

/// Marks a file that its writer has closed.
const ELIGIBLE: &str = "trusted.worm_file";

/// A committed file's [`State`], as `FLAGS/PERIOD/COMMIT_PERIOD`.
const STATE: &str = "trusted.reten_state";

const COMMITTED: u32 = 1;
const RETAINED: u32 = 2;
const ENTERPRISE: u32 = 8;

#[derive(Clone, Copy, Debug)]
struct State {
    flags: u32,
    /// The distance from the commit to the atime.
    period_s: i64,
    commit_period_s: i64,
}

impl State {
    /// Fails with EROFS if the xattr is damaged, so that the file stays protected.
    fn read(file: &Object) -> Result<Option<Self>> {
        let parse = |text: String| {
            let mut parts = text.split('/');
            let flags: u32 = parts.next()?.parse().ok()?;
            // Upstream prints a negative period as an unsigned number.
            let mut number = || parts.next()?.parse::<i128>().ok().map(|number| number as i64);
            Some(Self { flags, period_s: number()?, commit_period_s: number()? })
        };
        text(file, STATE)?.map(|text| parse(text).ok_or(Errno::ROFS)).transpose()
    }

    fn write(self, file: &Object) -> Result<()> {
        set_text(file, STATE, &format!("{}/{}/{}", self.flags, self.period_s as u64, self.commit_period_s))
    }

    const fn is_retained(self) -> bool {
        self.flags & RETAINED != 0
    }
}

fn text(file: &Object, key: &str) -> Result<Option<String>> {
    Ok(file.xattr(key)?.map(|bytes| String::from_utf8_lossy(&bytes).trim_end_matches('\0').to_owned()))
}

fn set_text(file: &Object, key: &str, text: &str) -> Result<()> {
    file.set_xattr(key, format!("{text}\0").as_bytes(), XattrFlags::empty())
}

/// The brick's own clock, because a client could end a retention with its own.
fn now_s() -> i64 {
    Timestamp::now().as_second()
}

#[derive(Debug)]
pub struct Retention {
    store: Arc<Store>,
    policy: Arc<CurrentPolicy>,
}

impl Retention {
    pub fn new(store: &Arc<Store>, policy: &Arc<CurrentPolicy>) -> Self {
        Self { store: Arc::clone(store), policy: Arc::clone(policy) }
    }

    /// The policy for this caller. Self-heal and rebalance are exempt, and copy the xattrs like any others.
    fn retention_for(&self, call: &Call<'_>) -> Option<RetentionPolicy> {
        self.policy.get().retention.filter(|_| call.caller.pid >= 0)
    }

    /// Records the creation of a file.
    pub fn start_commit_period(&self, call: &Call<'_>, file: &Object) -> Result<()> {
        if self.retention_for(call).is_none() {
            return Ok(());
        }
        // The client's time is the same on all replicas.
        set_text(file, CREATED, &call.caller.time.map_or_else(now_s, |time| time.s as i64).to_string())
    }

    /// Makes a file eligible if an application has closed it after creating or writing it.
    pub fn close_for_retention(&self, policy: &RetentionPolicy, file: &OpenFile) {
        let opener = file.opener();
        let object = file.object();
        if opener.pid < 0 || !opener.flags.intersects(O_CREAT | O_WRONLY | O_RDWR) {
            return;
        }
        let close = || -> Result<()> {
            if object.xattr(CREATED)?.is_some() && object.xattr(ELIGIBLE)?.is_none() {
                set_text(&object, ELIGIBLE, "1")?;
                self.advance_state(policy, &object, file.gfid)?;
            }
            Ok(())
        };
        if let Err(errno) = close() {
            let gfid = uuid::Uuid::from_bytes(file.gfid);
            tracing::error!("cannot record the WORM state of the file with the gfid {gfid}: {errno}");
        }
    }

    /// Fails with EROFS if the request would change, rename, link or delete a file that is protected against it.
    pub fn check_retention(
        &self,
        policy: &RetentionPolicy,
        call: &Call<'_>,
        request: &Request<'_>,
    ) -> Result<()> {
        let check = |fd: i64, gfid: &Gfid| {
            // The handler reports a missing file.
            let Ok(file) = self.store.inode_of_fd(call, fd, gfid) else { return Ok(()) };
            let may_delete = policy.is_deletable && matches!(request, Request::Unlink(_));
            match self.advance_state(policy, &file, *gfid)? {
                Some(state) if state.is_retained() || !may_delete => Err(Errno::ROFS),
                _ => Ok(()),
            }
        };
        let check_name = |parent: &Gfid, name: &[u8]| match self.store.resolve(parent, name) {
            Ok(Some(gfid)) => check(ANONYMOUS_FD, &gfid),
            _ => Ok(()),
        };
        if let Some(change) = request.data_change() {
            return self.store.changed_file(&change).map_or(Ok(()), |gfid| check(change.fd, &gfid));
        }
        match request {
            Request::Link(r) => check(ANONYMOUS_FD, &r.gfid),
            Request::Unlink(r) => check_name(&r.parent, &r.name),
            // A forced RMDIR would take protected files along.
            Request::RmDir(r) if r.flags != 0 => Err(Errno::ROFS),
            Request::Rename(r) => {
                check_name(&r.old_parent, &r.old_name).and_then(|()| check_name(&r.new_parent, &r.new_name))
            }
            _ => Ok(()),
        }
    }

    /// Commits an idle file, or ends a retention that has expired. Returns `None` for a file that is not committed.
    fn advance_state(&self, policy: &RetentionPolicy, file: &Object, gfid: Gfid) -> Result<Option<State>> {
        if file.xattr(ELIGIBLE)?.is_none() {
            return Ok(None);
        }
        let _guard = self.store.lock_inode(&gfid);
        let now = now_s();
        let Iatt { atime, mtime, .. } = self.store.attributes(file, gfid)?;
        match State::read(file)? {
            None => {
                let created: Option<i64> = text(file, CREATED)?.and_then(|text| text.parse().ok());
                let idle_s = now.saturating_sub(created.ok_or(Errno::ROFS)?.max(mtime));
                (idle_s >= policy.commit_period_s).then(|| self.commit(policy, file)).transpose()
            }
            Some(state) if state.is_retained() && now >= atime => {
                let expired = State { flags: state.flags & !RETAINED, period_s: 0, commit_period_s: 0 };
                expired.write(file)?;
                self.set_atime(file, atime.saturating_sub(state.period_s))?;
                Ok(Some(expired))
            }
            state => Ok(state),
        }
    }

    /// The atime comes first, so that a crash cannot leave a retention that has already expired.
    fn commit(&self, policy: &RetentionPolicy, file: &Object) -> Result<State> {
        self.set_atime(file, now_s().saturating_add(policy.period_s))?;
        let flags = COMMITTED | RETAINED | if policy.is_enterprise { ENTERPRISE } else { 0 };
        let state = State { flags, period_s: policy.period_s, commit_period_s: policy.commit_period_s };
        state.write(file).map(|()| state)
    }

    /// The caller must hold the inode's lock.
    fn set_atime(&self, file: &Object, atime: i64) -> Result<()> {
        file.pin()?.fd().set_times(&Timestamps {
            last_access: Timespec { tv_sec: atime, tv_nsec: 0 },
            last_modification: Timespec { tv_sec: 0, tv_nsec: OMIT },
        })?;
        let Some(mut times) = self.store.times(file)? else { return Ok(()) };
        times.atime = atime;
        times.atime_nsec = 0;
        file.set_xattr(brick::MDATA, &brick::encode_mdata(&times), XattrFlags::empty())
    }

    /// Runs a SETATTR by passing its `valid` mask to `apply`. A new atime moves the end of a retention, and a mode
    /// without write permissions commits the file.
    pub fn setattr_with_retention(
        &self,
        call: &Call<'_>,
        file: &Object,
        pre: &Iatt,
        new: &Iatt,
        valid: i32,
        apply: impl FnOnce(i32) -> Result<()>,
    ) -> Result<()> {
        let policy = match self.retention_for(call) {
            Some(policy) if file.xattr(ELIGIBLE)?.is_some() => policy,
            _ => return apply(valid),
        };
        let retained = State::read(file)?.filter(|state| state.is_retained());
        if let Some(state) = retained
            && valid & ATIME != 0
        {
            if new.atime < if state.flags & ENTERPRISE == 0 { pre.mtime } else { pre.atime } {
                return Err(Errno::ROFS);
            }
            apply(valid & !MTIME)?;
            let period_s = state.period_s.saturating_add(new.atime.saturating_sub(pre.atime));
            return State { period_s, ..state }.write(file);
        }
        apply(valid)?;
        // Another commit must not shorten a retention.
        if valid & MODE != 0 && new.mode & 0o222 == 0 && (retained.is_none() || pre.atime <= now_s()) {
            let _guard = self.store.lock_inode(&pre.gfid);
            self.commit(&policy, file)?;
        }
        Ok(())
    }
}
