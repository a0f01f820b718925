//! LOOKUP, STAT and FSTAT.

use std::sync::Arc;

use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{Attributes, FStat, Lookup, PrePost, Stat};
use gluster_format::iatt::{Iatt, LACKS_STORED_TIMES};
use gluster_format::{Gfid, brick};
use rustix::fs::{FileType, XattrFlags};
use rustix::io::Errno;

use super::xattr_fill::XdataFiller;
use crate::attributes;
use crate::bitrot::DamageGuard;
use crate::client::Call;
use crate::credentials::CredentialsGuard;
use crate::handle::{Directory, LINKS_OF_ONE_NAME, link_count};
use crate::index::Index;
use crate::locks::Locks;
use crate::object::Object;
use crate::outcome::{Failure, Outcome, Success};
use crate::policy::CurrentPolicy;
use crate::quota::Accounting;
use crate::request::gfid_request;
use crate::store::Store;

/// How often a name is read while it keeps being replaced. A rename takes longer than one attempt.
const ATTEMPTS_MAX: usize = 64;

#[derive(Debug)]
pub struct LookupOps {
    store: Arc<Store>,
    policy: Arc<CurrentPolicy>,
    index: Arc<Index>,
    locks: Arc<Locks>,
    accounting: Arc<Accounting>,
    filler: Arc<XdataFiller>,
    guard: Arc<DamageGuard>,
}

impl LookupOps {
    pub fn new(
        store: &Arc<Store>,
        policy: &Arc<CurrentPolicy>,
        index: &Arc<Index>,
        locks: &Arc<Locks>,
        accounting: &Arc<Accounting>,
        filler: &Arc<XdataFiller>,
        guard: &Arc<DamageGuard>,
    ) -> Self {
        Self {
            store: Arc::clone(store),
            policy: Arc::clone(policy),
            index: Arc::clone(index),
            locks: Arc::clone(locks),
            accounting: Arc::clone(accounting),
            filler: Arc::clone(filler),
            guard: Arc::clone(guard),
        }
    }

    /// Handles LOOKUP by gfid (nameless lookup) or by name. A named lookup also assigns a missing gfid and
    /// repairs a missing handle.
    pub fn lookup(&self, call: &Call<'_>, request: &Lookup<'_>) -> Outcome<PrePost> {
        if let Some(found) = self.index.lookup(&request.parent, &request.name, &request.gfid) {
            let (gfid, stat, kind) = found?;
            let mut xdata = Dict::default();
            if let Some(kind) = kind
                && request.xdata.contains("glusterfs.index-ia-type-get-req")
            {
                xdata.push(&b"glusterfs.index-ia-type-get-rsp"[..], Value::Uint(kind));
            }
            let inode = Iatt { ino: u64::MAX, ..attributes::iatt(Some(gfid), &stat, None) };
            return Ok(Success::with_xdata(PrePost { pre: inode, post: Iatt::default() }, xdata));
        }
        // `glfsheal` looks up the root as the entry "." of itself.
        let is_itself = *request.name == *b".";
        if request.name.is_empty() || is_itself {
            let gfid = if is_itself { request.parent } else { request.gfid };
            let found = self.store.inode(&gfid).or_else(|errno| {
                let is_requested = request.xdata.contains(brick::UNLINKED_LOOKUP);
                is_requested.then(|| self.store.open_inodes().any_object(&gfid)).flatten().ok_or(errno)
            });
            let object = found.map_err(|errno| if errno == Errno::STALE { Errno::NOENT } else { errno })?;
            self.accounting.account_inode(&gfid);
            let stat = object.stat()?;
            // The cache still holds a directory that was removed directly on the brick.
            if link_count(&stat) == 0 && FileType::from_raw_mode(stat.st_mode).is_dir() {
                self.store.tree().evict(&gfid);
                return Err(Errno::NOENT.into());
            }
            let times = self.store.times(&object)?;
            let inode = attributes::iatt(Some(gfid), &stat, times.as_ref());
            let xdata = self.describe(call, &object, gfid, &stat, &request.xdata)?;
            return Ok(Success::with_xdata(PrePost { pre: inode, post: Iatt::default() }, xdata));
        }
        // Each system call resolves the name anew, so a rename between two of them would mix two inodes.
        for _ in 0..ATTEMPTS_MAX {
            if let Some(found) = self.lookup_name(call, request)? {
                return Ok(found);
            }
        }
        Err(Errno::STALE.into())
    }

    /// Returns `None` if the name has been given to another inode meanwhile.
    fn lookup_name(
        &self,
        call: &Call<'_>,
        request: &Lookup<'_>,
    ) -> Result<Option<Success<PrePost>>, Failure> {
        let directory = self.store.parent(&request.parent, &request.name)?;
        let parent = self.store.attributes(&directory.object(), directory.gfid)?;
        let find = || {
            let _credentials = CredentialsGuard::assume(call.caller);
            directory.fd.stat(&request.name)
        };
        let found = find().or_else(|_| {
            let _replacement = self.store.lock_replacement(&directory, &request.name);
            find()
        });
        found.map_err(|errno| Failure { errno, xdata: Dict::default() })?;
        let (object, gfid) = self.store.tree().entry(&directory, &request.name)?;
        let gfid = match gfid {
            Some(gfid) => Some(gfid),
            None => self.assign_gfid(&directory, &request.name, &object, &request.xdata)?,
        };
        if gfid.is_none() && !request.xdata.contains("gfidless-lookup") {
            return Err(Errno::NODATA.into());
        }
        let mut stat = object.stat()?;
        if let Some(gfid) = gfid
            && self.repair_handle(&directory, &request.name, &object, &gfid, &stat)?
        {
            stat = object.stat()?;
        }
        self.accounting.account_name(&directory.gfid, &request.name);
        let times = self.store.times(&object)?;
        let mut inode = attributes::iatt(gfid, &stat, times.as_ref());
        if times.is_none() && self.policy.get().stores_times && self.locks.is_mount(call.client.id) {
            inode.flags |= LACKS_STORED_TIMES;
        }
        let xdata = self.describe(call, &object, gfid.unwrap_or_default(), &stat, &request.xdata)?;
        if self.store.tree().entry(&directory, &request.name)?.1 != gfid {
            return Ok(None);
        }
        Ok(Some(Success::with_xdata(PrePost { pre: inode, post: parent }, xdata)))
    }

    /// Restores a gfid handle that a power failure left missing or stale. Returns whether a repair was
    /// needed.
    fn repair_handle(
        &self,
        directory: &Directory,
        name: &[u8],
        object: &Object,
        gfid: &Gfid,
        stat: &rustix::fs::Stat,
    ) -> Result<bool, Errno> {
        if !FileType::from_raw_mode(stat.st_mode).is_dir() {
            // The handle counts as one link.
            if link_count(stat) >= LINKS_OF_ONE_NAME {
                return Ok(false);
            }
            // A file that is being replaced has one link too, and its successor must not get its handle.
            let file = object.pin()?;
            if file.inode()? != stat.st_ino || self.store.tree().entry(directory, name)?.1 != Some(*gfid) {
                return Ok(false);
            }
            return self.store.tree().add_file(gfid, &file).map(|()| true);
        }
        let is_handle_valid =
            || self.store.tree().is_cached(gfid) || self.store.tree().points_to(gfid, &directory.gfid, name);
        if is_handle_valid() {
            return Ok(false);
        }
        // A rename may be in progress. Wait for it, then check again.
        let _guard = self.store.lock_inode(gfid);
        let is_here = self.store.tree().entry(directory, name).is_ok_and(|(_, found)| found == Some(*gfid));
        if !is_here || is_handle_valid() {
            return Ok(false);
        }
        self.store.tree().add_directory(gfid, &directory.gfid, name).map(|()| true)
    }

    /// Assigns the gfid that the client proposes to an inode that was created directly on the brick.
    fn assign_gfid(
        &self,
        directory: &Directory,
        name: &[u8],
        object: &Object,
        request_xdata: &Dict<'_>,
    ) -> Result<Option<Gfid>, Errno> {
        let Some(gfid) = gfid_request(request_xdata) else { return Ok(None) };
        let stat = object.stat()?;
        if FileType::from_raw_mode(stat.st_mode).is_dir() {
            self.store.tree().add_directory(&gfid, &directory.gfid, name)?;
        } else {
            self.store.tree().add_file(&gfid, &object.pin()?)?;
            let (key, value) = brick::gfid2path(&directory.gfid, name);
            object.set_xattr(&key, &value, XattrFlags::empty())?;
        }
        match object.set_xattr(brick::GFID, &gfid, XattrFlags::CREATE) {
            Ok(()) => Ok(Some(gfid)),
            // Another client assigned a gfid first. Use that one.
            Err(Errno::EXIST) => {
                self.store.tree().remove(&gfid)?;
                Ok(object.xattr(brick::GFID)?.and_then(|bytes| Gfid::try_from(bytes).ok()))
            }
            Err(error) => Err(error),
        }
    }

    pub fn stat(&self, call: &Call<'_>, request: &Stat<'_>) -> Outcome<Attributes> {
        self.stat_reply(call, &self.store.inode(&request.gfid)?, request.gfid, &request.xdata)
    }

    pub fn fstat(&self, call: &Call<'_>, request: &FStat<'_>) -> Outcome<Attributes> {
        self.stat_reply(
            call,
            &self.store.inode_of_fd(call, request.fd, &request.gfid)?,
            request.gfid,
            &request.xdata,
        )
    }

    fn stat_reply(
        &self,
        call: &Call<'_>,
        object: &Object,
        gfid: Gfid,
        request_xdata: &Dict<'_>,
    ) -> Outcome<Attributes> {
        let stat = object.stat()?;
        let attributes = attributes::iatt(Some(gfid), &stat, self.store.times(object)?.as_ref());
        Ok(Success::with_xdata(
            Attributes { attributes },
            self.describe(call, object, gfid, &stat, request_xdata)?,
        ))
    }

    /// The xdata that accompanies an inode's attributes.
    fn describe(
        &self,
        call: &Call<'_>,
        object: &Object,
        gfid: Gfid,
        stat: &rustix::fs::Stat,
        request_xdata: &Dict<'_>,
    ) -> Result<Dict<'static>, Errno> {
        let mut xdata = self.filler.xattr_fill(object, gfid, stat, request_xdata);
        if FileType::from_raw_mode(stat.st_mode).is_file() {
            self.guard.describe(call, object, &mut xdata)?;
        }
        Ok(xdata)
    }
}
