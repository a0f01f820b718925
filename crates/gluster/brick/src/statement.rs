//! Builds the statement that accompanies a reply to a lease holder. Its contents are read from disk after the
//! request, so the client never has to infer state.

use std::sync::Arc;

use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{Effect, FXattrOp, Footprint, Listing, OpenDir, ReadDir, Request, XattrOp};
use gluster_format::lease::{Binding, Facts, Grant, NO_FACTS_KEY, Page, Statement, Survey, is_in_facts};
use gluster_format::{Gfid, bitrot, brick};
use rustix::fs::FileType;
use rustix::io::{Errno, Result};

use crate::bitrot::DamageGuard;
use crate::client::Call;
use crate::incoming::{Incoming, Prefetch};
use crate::leases::Leases;
use crate::object::Object;
use crate::ops::{DirectoryOps, ENTRY_BYTES, EOF_ERRNO};
use crate::quota::{Accounting, is_bookkeeping};
use crate::removed_directories::RemovedDirectories;
use crate::store::Store;

/// The maximum number of names in one page of a directory listing.
const NAMES_MAX: u32 = 2048;

/// A prefetch waits for the directory, for its entries, and for those that were returned out of order.
const PREFETCH_WAITS_MAX: u32 = 3;

#[derive(Debug)]
pub struct Statements {
    store: Arc<Store>,
    leases: Arc<Leases>,
    accounting: Arc<Accounting>,
    removed_directories: Arc<RemovedDirectories>,
    directories: Arc<DirectoryOps>,
    guard: Arc<DamageGuard>,
}

impl Statements {
    pub fn new(
        store: &Arc<Store>,
        leases: &Arc<Leases>,
        accounting: &Arc<Accounting>,
        removed_directories: &Arc<RemovedDirectories>,
        directories: &Arc<DirectoryOps>,
        guard: &Arc<DamageGuard>,
    ) -> Self {
        Self {
            store: Arc::clone(store),
            leases: Arc::clone(leases),
            accounting: Arc::clone(accounting),
            removed_directories: Arc::clone(removed_directories),
            directories: Arc::clone(directories),
            guard: Arc::clone(guard),
        }
    }

    /// Builds the cacheable metadata that is sent with the reply to an executed request: the granted leases
    /// with their inodes' attributes, and what the request's names now resolve to.
    pub fn build_statement(
        &self,
        incoming: &Incoming<'_>,
        reach: &Footprint<'_>,
        grants: Vec<Grant<'static>>,
    ) -> Statement<'static> {
        let mut statement = Statement { grants: Listing(grants), ..Statement::default() };
        if matches!(reach.effect, Effect::Reads | Effect::Locks) {
            return statement;
        }
        // The client discards the facts of changes that overlap, as those of a batch do.
        let is_needless = match incoming.request {
            Request::Write(it) => it.xdata.contains(NO_FACTS_KEY) || self.leases.is_busy(&it.gfid),
            Request::XattrOp(XattrOp { xdata, .. }) | Request::FXattrOp(FXattrOp { xdata, .. }) => {
                xdata.contains(NO_FACTS_KEY)
            }
            _ => false,
        };
        statement.grants.0.iter_mut().filter(|_| !is_needless).for_each(|grant| self.add_facts(grant));
        statement.names.0.extend(reach.names().filter_map(|(directory, name)| {
            Some(Binding {
                directory,
                name: name.to_vec().into(),
                gfid: self.store.resolve(&directory, name).ok()?,
            })
        }));
        if let (Request::MkDir(_), [Binding { gfid: Some(created), .. }]) =
            (incoming.request, &statement.names.0[..])
        {
            let wanted = Survey { directory: *created, offset: 0, names_max: 0 };
            statement.page = self.page(incoming.call, &wanted, &mut statement.grants.0).ok();
        }
        statement
    }

    fn add_facts(&self, grant: &mut Grant<'static>) {
        if grant.is_leased {
            let object = self
                .store
                .open_inodes()
                .object(&grant.gfid)
                .map_or_else(|| self.store.tree().object(&grant.gfid), Ok);
            grant.facts = object.and_then(|object| self.facts(&object, grant.gfid)).unwrap_or_default();
        }
    }

    /// Reads the attributes and xattrs of an inode that a client may cache while it holds a lease on it.
    /// Returns `None` for an inode without a name or gfid handle, or with damage or a pending heal, because
    /// administrators repair those directly on the brick.
    fn facts(&self, object: &Object, gfid: Gfid) -> Result<Option<Facts<'static>>> {
        let attributes = self.store.attributes(object, gfid)?;
        if attributes.nlink == 0 || self.guard.is_damaged(object) {
            return Ok(None);
        }
        let is_directory = FileType::from_raw_mode(attributes.mode).is_dir();
        let mut facts = Facts { attributes, xattrs: Dict::default(), has_other_xattrs: false };
        for name in object.xattr_names()? {
            if !is_in_facts(name.as_bytes()) {
                // Only a directory has quota xattrs that clients can read.
                let is_hidden = !is_directory && is_bookkeeping(&name) || name.starts_with(bitrot::PREFIX);
                facts.has_other_xattrs |= !brick::is_identity(&name) && name != brick::MDATA && !is_hidden;
                continue;
            }
            let value = object.xattr(&name)?.ok_or(Errno::NODATA)?;
            if name.starts_with("trusted.afr.")
                && name != "trusted.afr.dirty"
                && value.iter().any(|byte| *byte != 0)
            {
                return Ok(None);
            }
            facts.xattrs.push(name.into_bytes(), Value::Binary(value.into()));
        }
        Ok(Some(facts))
    }

    /// Adds one page of a directory listing to `statement`, the cacheable metadata sent with a reply to a
    /// lease holder. If the directory cannot be leased or read, adds no page, and the client falls back to
    /// READDIR.
    ///
    /// Returns false if the call has been suspended, to recall at once all inodes that another client has just changed.
    /// Otherwise each would be recalled at its first use.
    pub fn prefetch(
        &self,
        incoming: &Incoming<'_>,
        prefetch: &Prefetch,
        statement: &mut Statement<'static>,
    ) -> bool {
        let call = incoming.call;
        let mut grant = self.leases.grant(call.client.id, prefetch.page.directory);
        self.add_facts(&mut grant);
        let is_known = grant.facts.is_some();
        statement.grants.0.push(grant);
        if is_known {
            statement.page = self.page(call, &prefetch.page, &mut statement.grants.0).ok();
        }
        let may_wait = prefetch.waits < PREFETCH_WAITS_MAX
            && matches!(incoming.request, Request::Stat(_) | Request::Lookup(_));
        !(may_wait && self.leases.recall_refused(incoming, prefetch, &statement.grants.0))
    }

    fn page(
        &self,
        call: &Call<'_>,
        wanted: &Survey,
        grants: &mut Vec<Grant<'static>>,
    ) -> Result<Page<'static>> {
        let &Survey { directory: gfid, offset, names_max } = wanted;
        // The client will take any name that the listing lacks for free.
        self.removed_directories.flush_removals(&gfid, None)?;
        let directory = self.store.directory(&gfid)?;
        let fd = self
            .directories
            .open_directory(call, &OpenDir { gfid, ..OpenDir::default() })
            .map_err(|failure| failure.errno)?
            .body
            .fd;
        // Leaves space for `.`, `..` and one name of maximum length.
        let size = (names_max.min(NAMES_MAX) + 4) * ENTRY_BYTES as u32;
        let read = self.directories.read_dir(call, &ReadDir { gfid, fd, offset, size, ..ReadDir::default() });
        call.client.fd_table.remove(fd, self.store.open_inodes())?;
        let read = read.map_err(|failure| failure.errno)?;
        let next = read.body.0.last().map(|entry| entry.offset).filter(|_| read.errno != EOF_ERRNO);
        let mut page = Page { directory: gfid, offset, names: Listing::default(), next };
        for entry in read.body.0.into_iter().filter(|entry| !matches!(&*entry.name, b"." | b"..")) {
            let (object, found) = self.store.tree().entry(&directory, &entry.name)?;
            let found = found.ok_or(Errno::NODATA)?;
            self.accounting.account_listed(&gfid, &directory.fd, &entry.name);
            let mut grant = self.leases.grant(call.client.id, found);
            // A directory that lost its handle in a power failure is left to LOOKUP, which repairs it.
            let is_directory = FileType::from_raw_mode(entry.kind << 12).is_dir();
            if grant.is_leased && (!is_directory || self.store.tree().directory(&found).is_ok()) {
                grant.facts = self.facts(&object, found).unwrap_or_default();
            }
            grants.push(grant);
            page.names.0.push(Binding { directory: gfid, name: entry.name, gfid: Some(found) });
        }
        Ok(page)
    }
}
