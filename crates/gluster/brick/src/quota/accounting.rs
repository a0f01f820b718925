//! Keeps usage and `trusted.pgfid` xattrs in step with the requests that change files and names. A failure
//! never fails the request: it is logged, and the next lookup catches up.

use std::sync::Arc;

use gluster_format::fop::Request;
use gluster_format::open_flags::O_TRUNC;
use gluster_format::{Gfid, brick, shard};
use rustix::fs::XattrFlags;
use rustix::io::{Errno, Result};

use super::ledger::{self, Ledger, LedgerGuard, is_directory};
use super::warnings::Warnings;
use crate::disk::Fd;
use crate::handle::{Directory, LINKS_OF_ONE_NAME, link_count};
use crate::migration::is_link_file;
use crate::object::{Object, Pinned};
use crate::policy::{CurrentPolicy, Policy};
use crate::request::INTERNAL_FOP;
use crate::response::Response;
use crate::store::Store;

/// An inode whose name a request may remove.
struct Detached {
    /// The gfid of a file that has further names.
    linked: Option<Gfid>,
    /// Delays the freeing of a large file until the ledger is released.
    _inode: Pinned,
}

/// Upstream's `features/marker`.
#[derive(Debug)]
pub struct Accounting {
    store: Arc<Store>,
    policy: Arc<CurrentPolicy>,
    ledger: Arc<Ledger>,
    warnings: Arc<Warnings>,
}

impl Accounting {
    pub fn new(
        store: &Arc<Store>,
        policy: &Arc<CurrentPolicy>,
        ledger: &Arc<Ledger>,
        warnings: &Arc<Warnings>,
    ) -> Self {
        Self {
            store: Arc::clone(store),
            policy: Arc::clone(policy),
            ledger: Arc::clone(ledger),
            warnings: Arc::clone(warnings),
        }
    }

    /// Executes a request by calling `execute`, and accounts for what it changed.
    pub fn with_accounting(&self, request: &Request<'_>, execute: impl FnOnce() -> Response) -> Response {
        let policy = self.policy.get();
        if !policy.is_accounting() {
            return execute();
        }
        let may_remove_name = match request {
            Request::Unlink(_) | Request::RmDir(_) | Request::Rename(_) | Request::Link(_) => true,
            // DHT's MKNOD can replace a link file, or add a name to an existing inode.
            Request::MkNod(r) => r.xdata.contains(INTERNAL_FOP) || r.xdata.contains("force-replace"),
            _ => false,
        };
        if may_remove_name {
            return self.change_names(&policy, request, execute);
        }
        let response = execute();
        match request {
            Request::Create(r) => self.account_name(&r.parent, &r.name),
            Request::MkNod(r) => self.account_name(&r.parent, &r.name),
            Request::MkDir(r) => self.account_name(&r.parent, &r.name),
            Request::SymLink(r) => self.account_name(&r.parent, &r.name),
            request => resized_file(request).into_iter().for_each(|gfid| self.account_inode(&gfid)),
        }
        response
    }

    /// Takes the inodes behind a request's names out of the accounts, executes it, and enters whatever has these
    /// names afterwards. A crash in between leaves an inode uncounted until its next lookup, but never counts one
    /// that is gone.
    fn change_names(
        &self,
        policy: &Policy,
        request: &Request<'_>,
        execute: impl FnOnce() -> Response,
    ) -> Response {
        let mut names: Vec<(Gfid, &[u8])> =
            request.footprint().iter().flat_map(|reach| reach.names()).collect();
        names.dedup();
        let ledger = self.ledger.lock(policy.quota.version);
        let detach = |&(parent, name): &(Gfid, &[u8])| {
            self.logged(
                &parent,
                self.store.parent(&parent, name).and_then(|at| self.detach(&ledger, policy, &at, name)),
            )
        };
        let detached: Vec<Detached> = names.iter().filter_map(detach).collect();
        let response = execute();
        for (parent, name) in &names {
            let attached =
                self.store.parent(parent, name).and_then(|at| self.attach(&ledger, policy, &at, name, true));
            self.logged(parent, attached);
        }
        if policy.quota.is_accounted {
            for gfid in detached.iter().filter_map(|inode| inode.linked) {
                self.logged(&gfid, self.settle_inode(&ledger, &gfid));
            }
            for (parent, _) in &names {
                self.logged(parent, ledger.propagate(*parent));
            }
        }
        drop(ledger);
        response
    }

    fn detach(
        &self,
        ledger: &LedgerGuard<'_>,
        policy: &Policy,
        parent: &Directory,
        name: &[u8],
    ) -> Result<Detached> {
        let (object, gfid) = self.store.tree().entry(parent, name)?;
        let (stat, inode) = (object.stat()?, object.pin()?);
        if policy.quota.is_accounted {
            ledger.withdraw(&object, parent)?;
        }
        if policy.counts_parents && !is_directory(&stat) {
            ledger.count_name(&object, &parent.gfid, -1)?;
        }
        let linked = gfid.filter(|_| !is_directory(&stat) && link_count(&stat) > LINKS_OF_ONE_NAME);
        Ok(Detached { linked, _inode: inode })
    }

    /// Enters the inode behind a name in the accounts of `parent`. `is_new` says that its `trusted.pgfid` xattr
    /// does not include this name yet.
    fn attach(
        &self,
        ledger: &LedgerGuard<'_>,
        policy: &Policy,
        parent: &Directory,
        name: &[u8],
        is_new: bool,
    ) -> Result<()> {
        let (object, Some(gfid)) = self.store.tree().entry(parent, name)? else { return Ok(()) };
        let is_file = !is_directory(&object.stat()?);
        if is_file && policy.counts_parents && (is_new || ledger::name_count(&object, &parent.gfid)? == 0) {
            ledger.count_name(&object, &parent.gfid, 1)?;
            // A file in the trash has no gfid2path xattr, because its directory may have had no gfid.
            let (key, value) = brick::gfid2path(&parent.gfid, name);
            if object.xattr(&key)?.is_none() {
                object.set_xattr(&key, &value, XattrFlags::empty())?;
            }
        }
        match (policy.quota.is_accounted, is_file) {
            (false, _) => Ok(()),
            (true, true) => ledger.settle_file(&object, parent),
            (true, false) => ledger
                .settle_directory(&Directory { gfid, fd: parent.fd.open_directory(name)? }, parent)
                .map(drop),
        }
    }

    /// Accounts for the inode behind a name that was created, looked up or listed. This is how a crawl of a mount
    /// builds the figures after quota was enabled.
    pub fn account_name(&self, parent: &Gfid, name: &[u8]) {
        let policy = self.policy.get();
        let (is_accounted, version) = (policy.quota.is_accounted, policy.quota.version);
        if !policy.is_accounting() {
            return;
        }
        let account = |directory: Arc<Directory>| -> Result<()> {
            let object = Object::within(&directory.fd, name);
            let stat = object.stat()?;
            let lacks_parent =
                policy.counts_parents && !is_directory(&stat) && ledger::name_count(&object, parent)? == 0;
            if !lacks_parent && (!is_accounted || ledger::is_settled(&object, &stat, &[*parent], version)?) {
                return Ok(());
            }
            let ledger = self.ledger.lock(version);
            self.attach(&ledger, &policy, &directory, name, false)?;
            if is_accounted { ledger.propagate(*parent) } else { Ok(()) }
        };
        self.logged(parent, self.store.parent(parent, name).and_then(account));
    }

    /// Accounts for an entry of a listing. As in upstream, only a lookup records the parent of a link file.
    pub fn account_listed(&self, parent: &Gfid, directory: &Fd, name: &[u8]) {
        if self.policy.get().is_accounting() && is_link_file(&Object::within(directory, name)) == Ok(false) {
            self.account_name(parent, name);
        }
    }

    /// Accounts for an inode that was changed or looked up by its gfid.
    pub fn account_inode(&self, gfid: &Gfid) {
        let policy = self.policy.get();
        if !policy.quota.is_accounted {
            return;
        }
        let account = |object: Object| -> Result<()> {
            let stat = object.stat()?;
            if ledger::is_settled(
                &object,
                &stat,
                &self.store.parents(&object, gfid, &stat)?,
                policy.quota.version,
            )? {
                return Ok(());
            }
            self.settle_inode(&self.ledger.lock(policy.quota.version), gfid)
        };
        self.logged(gfid, self.store.tree().object(gfid).and_then(account));
    }

    fn settle_inode(&self, ledger: &LedgerGuard<'_>, gfid: &Gfid) -> Result<()> {
        let object = self.store.tree().object(gfid)?;
        let stat = object.stat()?;
        if is_directory(&stat) {
            return ledger.propagate(*gfid);
        }
        for parent in self.store.parents(&object, gfid, &stat)? {
            ledger.settle_file(&object, &*self.store.directory(&parent)?)?;
            ledger.propagate(parent)?;
        }
        Ok(())
    }

    /// Logs a failure, unless it only means that the request named nothing that exists.
    fn logged<T>(&self, gfid: &Gfid, result: Result<T>) -> Option<T> {
        match result {
            Err(
                Errno::NOENT | Errno::STALE | Errno::NOTDIR | Errno::INVAL | Errno::PERM | Errno::NAMETOOLONG,
            ) => {}
            Err(errno) => self.warnings.warn(gfid, format_args!("cannot update the usage: {errno}")),
            Ok(_) => {}
        }
        result.ok()
    }
}

/// The file whose usage a request may change.
fn resized_file(request: &Request<'_>) -> Option<Gfid> {
    Some(match request {
        Request::Write(r) => r.gfid,
        Request::Truncate(r) => r.gfid,
        Request::FTruncate(r) => r.gfid,
        Request::Fallocate(r) => r.gfid,
        Request::Discard(r) => r.gfid,
        Request::ZeroFill(r) => r.gfid,
        Request::CopyFileRange(r) => r.to_gfid,
        Request::Open(r) if r.flags.intersects(O_TRUNC) => r.gfid,
        // At the end of a migration, the modes turn a link file into a data file and the reverse.
        Request::SetAttr(r) => r.gfid,
        Request::FSetAttr(r) => r.gfid,
        // Clients store a sharded file's block count with the first two, and self-heal and rebalance with the others.
        Request::XattrOp(r) if r.values.contains(shard::FILE_SIZE) => r.gfid,
        Request::FXattrOp(r) if r.values.contains(shard::FILE_SIZE) => r.gfid,
        Request::SetXattr(r) if r.values.contains(shard::FILE_SIZE) => r.gfid,
        Request::FSetXattr(r) if r.values.contains(shard::FILE_SIZE) => r.gfid,
        _ => return None,
    })
}
