//! Keeps usage and `trusted.pgfid` xattrs in step with the requests that change files and names. A failure
//! never fails the request: it is logged, and the next lookup catches up.

use std::sync::Arc;

use gluster_format::fop::{ChangedFile, DataChange, Request};
use gluster_format::{Gfid, brick, shard};
use rustix::fs::XattrFlags;
use rustix::io::Result;

use super::backlog::Backlog;
use super::ledger::{self, Ledger, LedgerGuard, is_directory};
use super::warnings::Warnings;
use crate::client::Call;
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
    backlog: Arc<Backlog>,
    warnings: Arc<Warnings>,
}

impl Accounting {
    pub fn new(
        store: &Arc<Store>,
        policy: &Arc<CurrentPolicy>,
        ledger: &Arc<Ledger>,
        backlog: &Arc<Backlog>,
        warnings: &Arc<Warnings>,
    ) -> Self {
        Self {
            store: Arc::clone(store),
            policy: Arc::clone(policy),
            ledger: Arc::clone(ledger),
            backlog: Arc::clone(backlog),
            warnings: Arc::clone(warnings),
        }
    }

    /// Executes a request by calling `execute`, and accounts for what it changed.
    pub fn with_accounting(
        &self,
        call: &Call<'_>,
        request: &Request<'_>,
        execute: impl FnOnce() -> Response,
    ) -> Response {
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
            request => self.backlog.add(resized_file(request)),
        }
        // A heal ends by setting the file's times. The sizes on the replicas' disks must agree once it has returned.
        if call.caller.pid < 0 && matches!(request, Request::SetAttr(_)) {
            self.backlog.settle();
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
        let moving = matches!(request, Request::Rename(_)).then(|| self.backlog.begin_move());
        let ledger = self.ledger.lock(policy.quota.version, names.iter().map(|(parent, _)| *parent));
        let detach = |&(parent, name): &(Gfid, &[u8])| {
            self.warnings.logged(
                &parent,
                self.store.parent(&parent, name).and_then(|at| self.detach(&ledger, policy, &at, name)),
            )
        };
        let detached: Vec<Detached> = names.iter().filter_map(detach).collect();
        let response = execute();
        let mut unsettled = Vec::from_iter(detached.iter().filter_map(|inode| inode.linked));
        for (parent, name) in &names {
            let attached =
                self.store.parent(parent, name).and_then(|at| self.attach(&ledger, policy, &at, name, true));
            unsettled.extend(self.warnings.logged(parent, attached).flatten().into_iter().chain([*parent]));
        }
        drop(ledger);
        self.backlog.add_after(moving, unsettled);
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
        let stat = object.stat()?;
        let inode = object.pin()?;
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
    /// does not include this name yet. Returns the inode if it is a directory, which has yet to be settled.
    fn attach(
        &self,
        ledger: &LedgerGuard<'_>,
        policy: &Policy,
        parent: &Directory,
        name: &[u8],
        is_new: bool,
    ) -> Result<Option<Gfid>> {
        let (object, Some(gfid)) = self.store.tree().entry(parent, name)? else { return Ok(None) };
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
            (false, _) => Ok(None),
            (true, true) => ledger.settle_file(&object, parent).map(|_| None),
            (true, false) => ledger.attach_directory(&object, gfid, parent).map(|_| Some(gfid)),
        }
    }

    /// Accounts for the inode behind a name that was created, looked up or listed. This is how a crawl of a mount
    /// builds the figures after quota was enabled.
    pub fn account_name(&self, parent: &Gfid, name: &[u8]) {
        let policy = self.policy.get();
        let is_accounted = policy.quota.is_accounted;
        let version = policy.quota.version;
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
            let attached =
                self.attach(&self.ledger.lock(version, [*parent]), &policy, &directory, name, false)?;
            self.backlog.add(attached.into_iter().chain([*parent]));
            Ok(())
        };
        self.warnings.logged(parent, self.store.parent(parent, name).and_then(account));
    }

    /// Accounts for an entry of a listing. As in upstream, only a lookup records the parent of a link file.
    pub fn account_listed(&self, parent: &Gfid, directory: &Fd, name: &[u8]) {
        if self.policy.get().is_accounting() && is_link_file(&Object::within(directory, name)) == Ok(false) {
            self.account_name(parent, name);
        }
    }

    /// Accounts for an inode that was looked up by its gfid.
    pub fn account_inode(&self, gfid: &Gfid) {
        if self.policy.get().quota.is_accounted {
            self.backlog.add([*gfid]);
        }
    }
}

/// The file whose usage a request may change.
fn resized_file(request: &Request<'_>) -> Option<Gfid> {
    if let Some(DataChange { file: ChangedFile::Inode(gfid), .. }) = request.data_change() {
        return Some(gfid);
    }
    Some(match request {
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
