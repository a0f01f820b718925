//! A mounted file system with its kernel, and the frame of every call: tracing, the oracle and allowed errors.

use std::cell::Cell;
use std::fmt::{Arguments, Debug};
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use gfs2_fs::{Delivery, Error, FileRequest, FileSystem, JournalWriter, QuotaMode};
use rustix::io::Errno;

use super::kernel::{Inode, Kernel};
use super::supervisor::{Request, Supervisor};
use crate::gfs2::history::{CallId, History, Object, Value};
use crate::gfs2::link::Link;
use crate::gfs2::site::Site;

/// The result of a system call. An error that should not occur has already ended the run.
pub type Outcome<T = ()> = Result<T, Errno>;

pub struct Session {
    pub site: Arc<Site>,
    pub link: Arc<Link>,
    pub kernel: Arc<Kernel>,
    pub(super) supervisor: Rc<Supervisor>,
    /// A worker is between a freeze and its thaw.
    pub(super) is_freezing: Cell<bool>,
}

impl Session {
    pub fn new(site: &Arc<Site>, link: &Arc<Link>, supervisor: &Rc<Supervisor>, kernel: Arc<Kernel>) -> Self {
        Self {
            site: Arc::clone(site),
            link: Arc::clone(link),
            kernel,
            supervisor: Rc::clone(supervisor),
            is_freezing: Cell::new(false),
        }
    }

    /// Makes a call that may be refused with the errors `allowed`, or for lack of space if the plan can cause that.
    pub fn call<T: Debug>(
        &self,
        what: Arguments<'_>,
        allowed: &[Errno],
        body: impl FnOnce(CallId) -> Result<T, Error>,
    ) -> Outcome<T> {
        self.site.trace(&self.link, || format!("calls {what}"));
        let call = self.site.history.with(|history| history.begin(self.link.initiator.mount));
        let result = body(call);
        self.site.trace(&self.link, || format!("returns from {what}: {result:?}"));
        self.site.progress.with(|progress| progress.calls += 1);
        self.site.history.with(|history| history.end(call));
        let why = match result {
            Ok(value) => return Ok(value),
            Err(why) => why,
        };
        let is_expected = match why {
            Error::Refused(errno) => {
                self.site.history.with(|history| history.retract(call));
                allowed.contains(&errno) || self.is_lack_of_space(errno)
            }
            _ => {
                self.site.history.with(|history| history.mark_failed(call));
                false
            }
        };
        if !is_expected && !self.link.may_be_evicted() {
            self.site.fail(&self.link, &format!("fails in {what}: {why}"));
        }
        Err(why.errno())
    }

    fn is_lack_of_space(&self, errno: Errno) -> bool {
        let is_full = self.site.plan.template.is_nearly_full || self.site.progress().added_journals > 1;
        errno == Errno::NOSPC && is_full
            || errno == Errno::DQUOT && self.site.plan.options.quota == QuotaMode::On
    }

    /// Tells the oracle what a call is about to write.
    pub(super) fn announce(&self, call: CallId, object: Object, indexes: Range<u32>, value: Value) {
        self.site.history.with(|history| history.write(call, object, indexes, value));
    }

    /// Has the oracle check a result. A mount that may have been evicted can see anything.
    pub(super) fn judge(&self, check: impl FnOnce(&mut History) -> Result<(), String>) {
        if self.link.is_healthy()
            && let Err(why) = self.site.history.with(check)
        {
            self.site.fail(&self.link, &why);
        }
    }

    /// A number that no other inode or write of the run has.
    pub(super) fn new_stamp(&self) -> u32 {
        self.site.progress.with(|progress| {
            progress.last_stamp += 1;
            progress.last_stamp
        })
    }

    /// Sends a request whose reply the kernel does not cache. The server may die between its execution and the reply.
    pub(super) fn request<T>(&self, mut execute: impl FnMut(&Request<'_>) -> T) -> T {
        self.supervisor.request(|request| {
            let reply = execute(request);
            threads::sleep(Duration::ZERO);
            reply
        })
    }

    /// Sends a request that changes an inode, and that may be executed twice.
    pub(super) fn change<T>(&self, inode: &Inode, execute: impl Fn(&FileRequest<'_>) -> T) -> T {
        self.kernel.change(&[inode], || self.request(|request| execute(&request.files)))
    }

    /// Sends a request that changes inodes, and that must be executed only once.
    pub(super) fn change_once(
        &self,
        inodes: &[&Inode],
        execute: impl Fn(&Request<'_>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        self.kernel.change(inodes, || {
            self.request(|request| match request.delivery {
                Delivery::Begun => Ok(()),
                _ => execute(request),
            })
        })
    }

    /// Repeats an administrator's command until a server has replied.
    pub(super) fn repeat<T>(&self, mut execute: impl FnMut(&FileSystem) -> T) -> T {
        loop {
            if let Some(reply) = self.supervisor.command(|server| execute(&server.fs)) {
                return reply;
            }
        }
    }

    /// The checks ignore times, so fdatasync(2) promises as much as fsync(2).
    pub fn sync(&self) -> Outcome {
        self.call(format_args!("fsync"), &[], |call| {
            let sync = if call.is_odd() { JournalWriter::sync_data } else { JournalWriter::sync };
            self.request(|request| sync(request.server.fs.journal()))?;
            self.site.history.with(|history| history.mark_synced(call));
            Ok(())
        })
    }

    /// Closes a file.
    pub fn release(&self, file: &Inode) {
        self.request(|request| request.files.release_reservation(file.ino));
    }

    /// Switches between read-only and read-write. No file may be open.
    pub(super) fn remount(&self, is_read_only: bool) {
        // A refusal leaves the mount writable, which suits read-only workers too.
        let _ = self.call(format_args!("remount(read-only: {is_read_only})"), &[Errno::BUSY], |_| {
            self.repeat(|fs| {
                if is_read_only {
                    self.kernel.shrink();
                    fs.deleter().delete_all();
                }
                fs.quiescer()
                    .set_read_only(is_read_only)
                    .map(|()| self.supervisor.record_remount(is_read_only))
            })
        });
    }

    /// Handles FUSE's DESTROY request.
    pub(super) fn unmount(&self) -> Result<(), String> {
        self.site.trace(&self.link, || "unmounts".to_owned());
        let call = self.site.history.with(|history| history.begin(self.link.initiator.mount));
        self.kernel.shrink();
        let closed = self.repeat(|fs| {
            // This fails unless the mount has frozen the file system.
            let _ = fs.quiescer().thaw();
            fs.unlinked().stop_delete_worker();
            fs.close()
        });
        closed.map_err(|why| format!("cannot unmount: {why}"))?;
        self.site.history.with(|history| history.mark_synced(call));
        Ok(())
    }
}
