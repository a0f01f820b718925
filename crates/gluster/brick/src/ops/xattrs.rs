//! Operations on xattrs, both stored and virtual.

use std::sync::Arc;

use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{FGetXattr, FRemoveXattr, FSetXattr, GetXattr, RemoveXattr, SetXattr, Values};
use gluster_format::iatt::{Iatt, Times};
use gluster_format::journal::FOREIGN_WRITE_XATTR;
use gluster_format::{Gfid, bitrot, brick, quota};
use rustix::fs::{OFlags, XattrFlags};
use rustix::io::{Errno, Result};

use super::xattr_fill::XdataFiller;
use crate::attributes::TimeScope;
use crate::client::Call;
use crate::credentials::CredentialsGuard;
use crate::disk::EMPTY_PATH;
use crate::foreign_writes::ForeignWrites;
use crate::index::Index;
use crate::object::Object;
use crate::outcome::{Outcome, Success};
use crate::policy::CurrentPolicy;
use crate::quota::{QuotaXattrs, is_bookkeeping};
use crate::request::INTERNAL_FOP;
use crate::store::Store;
use crate::upcall::{ClientCaches, UP_ATTR_FLAGS, UP_XATTR, UP_XATTR_RM};

/// The xdata key that requests the pre-op and post-op attributes.
const IATT_KEY: &str = "dht-get-iatt-in-xattr";

/// Virtual xattrs that give an inode's host and path on the brick. The second name works for unprivileged
/// users.
const PATHINFO: [&[u8]; 2] = [b"trusted.glusterfs.pathinfo", b"glusterfs.pathinfo"];

/// The prefix of a virtual xattr for case-insensitive lookup. The name to find follows it.
const REAL_NAME: &[u8] = b"glusterfs.get_real_filename:";

/// A virtual xattr with the UUID of the server that holds the file. `heal info` reads it.
const NODE_UUID: &[u8] = b"trusted.glusterfs.node-uuid";

/// Virtual xattrs that give an inode's path in the volume.
const PATH: [&[u8]; 2] = [b"glusterfs.gfid2path", b"glusterfs.gfidtopath"];

/// A client's SELinux label is stored under another name, because the server's kernel would interpret
/// `security.selinux` itself.
const SELINUX_LABEL: &str = "security.selinux";
const STORED_SELINUX_LABEL: &str = "trusted.glusterfs.selinux";

#[derive(Debug)]
pub struct XattrOps {
    store: Arc<Store>,
    policy: Arc<CurrentPolicy>,
    index: Arc<Index>,
    caches: Arc<ClientCaches>,
    quota_xattrs: Arc<QuotaXattrs>,
    filler: Arc<XdataFiller>,
    foreign_writes: Arc<ForeignWrites>,
}

impl XattrOps {
    pub fn new(
        store: &Arc<Store>,
        policy: &Arc<CurrentPolicy>,
        index: &Arc<Index>,
        caches: &Arc<ClientCaches>,
        quota_xattrs: &Arc<QuotaXattrs>,
        filler: &Arc<XdataFiller>,
        foreign_writes: &Arc<ForeignWrites>,
    ) -> Self {
        Self {
            store: Arc::clone(store),
            policy: Arc::clone(policy),
            index: Arc::clone(index),
            caches: Arc::clone(caches),
            quota_xattrs: Arc::clone(quota_xattrs),
            filler: Arc::clone(filler),
            foreign_writes: Arc::clone(foreign_writes),
        }
    }

    pub fn setxattr(&self, call: &Call<'_>, request: &SetXattr<'_>) -> Outcome<()> {
        let object = self.store.inode(&request.gfid)?;
        self.set_xattrs_on(call, &object, request.gfid, &request.values, request.flags, &request.xdata)
    }

    pub fn fsetxattr(&self, call: &Call<'_>, request: &FSetXattr<'_>) -> Outcome<()> {
        let object = self.store.inode_of_fd(call, request.fd, &request.gfid)?;
        self.set_xattrs_on(call, &object, request.gfid, &request.values, request.flags, &request.xdata)
    }

    fn set_xattrs_on(
        &self,
        call: &Call<'_>,
        object: &Object,
        gfid: Gfid,
        values: &Dict<'_>,
        flags: u32,
        request_xdata: &Dict<'_>,
    ) -> Outcome<()> {
        if let Some(Value::Times(times)) = values.get("set-ctime-mdata") {
            self.merge_times(object, gfid, times)?;
            return Ok(().into());
        }
        if values.contains(quota::CLEANUP) {
            return Ok(self.quota_xattrs.clean_quota_xattrs(call, object)?.into());
        }
        // DHT copies limits to new bricks with the pid of the application whose lookup noticed them.
        if !request_xdata.contains(INTERNAL_FOP) {
            values.pairs.iter().try_for_each(|(key, _)| self.quota_xattrs.protect_quota_xattr(call, key))?;
        }
        values.pairs.iter().try_for_each(|(key, _)| self.protect_fencing_xattr(call, key))?;
        let pre = self.store.attributes(object, gfid)?;
        for (key, value) in &values.pairs {
            let key = std::str::from_utf8(key).map_err(|_| Errno::INVAL)?;
            let value = value.as_xattr().ok_or(Errno::INVAL)?;
            self.set_xattr_on(call, object, gfid, key, &value, XattrFlags::from_bits_retain(flags))?;
        }
        let post = self.caches.touch(call, object, gfid, TimeScope::Inode)?;
        // Setting an ACL can change the mode.
        self.caches.invalidate_others(call.client.id, gfid, UP_ATTR_FLAGS | UP_XATTR, &post, &[]);
        Ok(Success::with_xdata((), iatt_xdata(pre, post)))
    }

    fn set_xattr_on(
        &self,
        call: &Call<'_>,
        object: &Object,
        gfid: Gfid,
        key: &str,
        value: &[u8],
        flags: XattrFlags,
    ) -> Result<()> {
        match key {
            // An inode's identity cannot be changed. Upstream also ignores these silently.
            brick::GFID | brick::VOLUME_ID => Ok(()),
            brick::MDATA => match brick::decode_mdata(value) {
                Ok(times) => self.merge_times(object, gfid, &times),
                Err(_) => Err(Errno::INVAL),
            },
            // Clients repeat this on the destination of a migration, which would lose the mode that marks it
            // as incomplete.
            "system.posix_acl_access" if crate::migration::is_link_file(object)? => Ok(()),
            SELINUX_LABEL if self.policy.get().stores_selinux_labels => {
                object.set_xattr(STORED_SELINUX_LABEL, value, flags)
            }
            key if PATHINFO.contains(&key.as_bytes()) => Err(Errno::ACCESS),
            // A healer of an earlier release may copy them from a brick that does not hide them.
            key if key.starts_with(bitrot::PREFIX) => {
                if call.caller.pid < 0 {
                    Ok(())
                } else {
                    Err(Errno::INVAL)
                }
            }
            key if key.starts_with(brick::GFID2PATH) => Err(Errno::OPNOTSUPP),
            key if quota::PUBLIC.contains(&key) => {
                self.quota_xattrs.set_quota_xattr(object, key, value, flags)
            }
            key if key.starts_with("trusted.") => object.set_xattr(key, value, flags),
            key => {
                let inode = object.pin()?;
                let _credentials = CredentialsGuard::assume(call.caller);
                inode.fd().set_xattr(EMPTY_PATH, key, value, flags)
            }
        }
    }

    /// Fails with EINVAL if an application would switch the fencing of a file although the options forbid it.
    fn protect_fencing_xattr(&self, call: &Call<'_>, name: &[u8]) -> Result<()> {
        let is_allowed = || self.policy.get().mandatory_locking.is_some_and(|policy| policy.allows_fencing);
        if name == brick::FENCED.as_bytes() && call.caller.pid >= 0 && !is_allowed() {
            return Err(Errno::INVAL);
        }
        Ok(())
    }

    /// Merges times from a client or from self-heal into `trusted.glusterfs.mdata`. The later value of each
    /// wins.
    fn merge_times(&self, object: &Object, gfid: Gfid, new: &Times) -> Result<()> {
        let _guard = self.store.lock_inode(&gfid);
        let mut times = self.store.times(object)?.unwrap_or_else(|| new.clone());
        (times.atime, times.atime_nsec) = (times.atime, times.atime_nsec).max((new.atime, new.atime_nsec));
        (times.mtime, times.mtime_nsec) = (times.mtime, times.mtime_nsec).max((new.mtime, new.mtime_nsec));
        (times.ctime, times.ctime_nsec) = (times.ctime, times.ctime_nsec).max((new.ctime, new.ctime_nsec));
        object.set_xattr(brick::MDATA, &brick::encode_mdata(&times), XattrFlags::empty())
    }

    pub fn removexattr(&self, call: &Call<'_>, request: &RemoveXattr<'_>) -> Outcome<()> {
        let object = self.store.inode(&request.gfid)?;
        self.remove_xattrs_on(call, &object, request.gfid, &request.name, &request.xdata)
    }

    pub fn fremovexattr(&self, call: &Call<'_>, request: &FRemoveXattr<'_>) -> Outcome<()> {
        let object = self.store.inode_of_fd(call, request.fd, &request.gfid)?;
        self.remove_xattrs_on(call, &object, request.gfid, &request.name, &request.xdata)
    }

    fn remove_xattrs_on(
        &self,
        call: &Call<'_>,
        object: &Object,
        gfid: Gfid,
        name: &[u8],
        request_xdata: &Dict<'_>,
    ) -> Outcome<()> {
        self.quota_xattrs.protect_quota_xattr(call, name)?;
        self.protect_fencing_xattr(call, name)?;
        // Metadata self-heal removes in bulk: the name is empty and xdata lists the xattrs.
        let is_bulk = name.is_empty() && !request_xdata.is_absent;
        let names: Vec<&[u8]> =
            if is_bulk { request_xdata.pairs.iter().map(|(key, _)| &key[..]).collect() } else { vec![name] };
        let names = names.into_iter().map(|name| std::str::from_utf8(name).map_err(|_| Errno::INVAL));
        let names = names.collect::<Result<Vec<&str>>>()?;
        if names.iter().any(|name| brick::is_identity(name) || name.starts_with(bitrot::PREFIX)) {
            return Err(Errno::PERM.into());
        }
        let pre = self.store.attributes(object, gfid)?;
        for name in names {
            let removed = if name.starts_with("trusted.") {
                object.remove_xattr(&self.quota_xattrs.stored_name(name))
            } else {
                let inode = object.pin()?;
                let _credentials = CredentialsGuard::assume(call.caller);
                inode.fd().remove_xattr(EMPTY_PATH, name)
            };
            // Removing one xattr can remove another, as with the two forms of an ACL.
            if !(is_bulk && removed == Err(Errno::NODATA)) {
                removed?;
            }
        }
        let post = self.caches.touch(call, object, gfid, TimeScope::Inode)?;
        // Removing an ACL can change the mode.
        self.caches.invalidate_others(call.client.id, gfid, UP_ATTR_FLAGS | UP_XATTR_RM, &post, &[]);
        Ok(Success::with_xdata((), iatt_xdata(pre, post)))
    }

    pub fn getxattr(&self, call: &Call<'_>, request: &GetXattr<'_>) -> Outcome<Values<'static>> {
        if let Some((value, result)) = self.index.virtual_xattr(&request.name) {
            let values = Dict::from_iter([(request.name.to_vec(), value)]);
            return Ok(Success::from(Values { values, ..Values::default() }).with_op_ret(result));
        }
        let object = self.store.inode(&request.gfid)?;
        self.get_xattrs_on(call, &object, request.gfid, &request.name, &request.xdata)
    }

    pub fn fgetxattr(&self, call: &Call<'_>, request: &FGetXattr<'_>) -> Outcome<Values<'static>> {
        let object = self.store.inode_of_fd(call, request.fd, &request.gfid)?;
        self.get_xattrs_on(call, &object, request.gfid, &request.name, &request.xdata)
    }

    fn get_xattrs_on(
        &self,
        call: &Call<'_>,
        object: &Object,
        gfid: Gfid,
        name: &[u8],
        request_xdata: &Dict<'_>,
    ) -> Outcome<Values<'static>> {
        let mut values = Dict::default();
        let size: usize;
        if name.is_empty() {
            for name in object.xattr_names()?.into_iter().filter(|name| !is_bookkeeping(name)) {
                if let Some(value) = object.xattr(&name)?
                    && !is_private(call, &name)
                {
                    values.push(name.into_bytes(), Value::Binary(value.into()));
                }
            }
            if self.store.directory(&gfid).is_ok() {
                self.quota_xattrs.add_quota_xattrs(object, gfid, false, &mut values);
            }
            size = values.pairs.iter().map(|(name, _)| name.len() + 1).sum();
        } else {
            let value = self.xattr_value(call, object, gfid, name)?;
            size = value
                .as_bytes()
                .map_or(0, |bytes| bytes.len() - usize::from(matches!(value, Value::Text(_))));
            values.push(name.to_vec(), value);
        }
        let xdata = match request_xdata.is_absent {
            true => Dict::ABSENT,
            false => self.filler.xattr_fill(object, gfid, &object.stat()?, request_xdata),
        };
        Ok(Success::with_xdata(Values { values, ..Values::default() }, xdata).with_op_ret(size))
    }

    fn xattr_value(
        &self,
        call: &Call<'_>,
        object: &Object,
        gfid: Gfid,
        name: &[u8],
    ) -> Result<Value<'static>> {
        if PATHINFO.contains(&name) {
            let base = self.store.config().directory.display();
            let path = String::from_utf8_lossy(&self.store.paths(object, gfid)?).into_owned();
            let id = self.store.config().server.filter(|_| self.policy.get().names_server_by_uuid);
            let server = id.map_or_else(|| self.store.config().host.clone(), |id| id.to_string());
            return Ok(Value::text(format!("<POSIX({base}):{server}:{base}{path}>")));
        }
        if PATH.contains(&name) {
            return Ok(Value::text(self.store.paths(object, gfid)?));
        }
        if name == quota::ANCESTRY_PATH.as_bytes() {
            return self.store.ancestry_path(object, gfid).map(Value::text);
        }
        if let Some(sought) = name.strip_prefix(REAL_NAME) {
            return self.real_name(call, gfid, sought);
        }
        // A client that is confined to a subdirectory names that as the root.
        if let Some(id) = brick::parse_short_id_key(name)
            && call.caller.pid < 0
            && gfid == gluster_format::ROOT
        {
            return Ok(Value::Binary(self.store.tree().with_short_id(id)?.into_flattened().into()));
        }
        if name == FOREIGN_WRITE_XATTR.as_bytes() {
            return Ok(Value::Binary(self.foreign_writes.xattr()?.into()));
        }
        if name == NODE_UUID {
            return self.store.config().server.map(|id| Value::text(id.to_string())).ok_or(Errno::NODATA);
        }
        let name = std::str::from_utf8(name).map_err(|_| Errno::NODATA)?;
        let name = if name == SELINUX_LABEL && self.policy.get().stores_selinux_labels {
            STORED_SELINUX_LABEL
        } else {
            name
        };
        let value =
            if is_private(call, name) { None } else { self.quota_xattrs.client_xattr(object, gfid, name)? };
        value.map(|value| Value::Binary(value.into())).ok_or(Errno::NODATA)
    }

    /// Finds the actual spelling of a name in a directory, ignoring ASCII case.
    fn real_name(&self, call: &Call<'_>, gfid: Gfid, sought: &[u8]) -> Result<Value<'static>> {
        let directory = self.store.tree().directory(&gfid)?.object().pin()?;
        let directory = {
            let _credentials = CredentialsGuard::assume(call.caller);
            directory.open(OFlags::RDONLY | OFlags::DIRECTORY)?
        };
        let mut found = directory.names(|name| name.eq_ignore_ascii_case(sought), 1)?;
        found.pop().map(Value::text).ok_or(Errno::NODATA)
    }
}

/// Whether an xattr is hidden from the caller. Identity xattrs, signatures and foreign writes always are, and `mdata` is visible only to
/// internal clients (negative pid).
fn is_private(call: &Call<'_>, name: &str) -> bool {
    brick::is_identity(name)
        || name.starts_with(bitrot::PREFIX)
        || name == FOREIGN_WRITE_XATTR
        || (call.caller.pid >= 0 && name == brick::MDATA)
}

/// Builds the reply's xdata: the pre-op and post-op attributes. Upstream returns them unasked, and its client takes a
/// brick of a disperse set for bad if the reply differs from the others'.
fn iatt_xdata(pre: Iatt, post: Iatt) -> Dict<'static> {
    let iatt = |iatt: &Iatt| Value::Iatt(Box::new(iatt.clone()));
    Dict::from_iter([
        (&b"virt-gf-poststat"[..], iatt(&post)),
        (&b"virt-gf-prestat"[..], iatt(&pre)),
        (IATT_KEY.as_bytes(), iatt(&post)),
    ])
}
