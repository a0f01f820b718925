//! XATTROP: atomic addition to arrays of counters in xattrs. AFR's changelogs and dispersal's versions are such counters.

use std::sync::Arc;

use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{FXattrOp, Values, XattrOp};
use gluster_format::iatt::Iatt;
use gluster_format::{Gfid, bitrot, brick};
use rustix::fs::{FileType, XattrFlags};
use rustix::io::{Errno, Result};

use crate::client::Call;
use crate::index::Index;
use crate::object::Object;
use crate::outcome::{Outcome, Success};
use crate::policy::CurrentPolicy;
use crate::store::Store;
use crate::thin_arbiter;
use crate::upcall::{ClientCaches, UP_INVAL_ATTR};

/// Values of `gf_xattrop_flags_t`.
const ADD_ARRAY: u32 = 0;
const ADD_ARRAY64: u32 = 1;
const GET_AND_SET: u32 = 4;

/// `DHT_MODE_IN_XDATA_KEY`: requests the file's mode, from which a client detects a migration and repeats the
/// xattrop on the destination.
const WITH_MODE: &str = "dht-get-mode-in-xattr";

/// `GF_GET_SIZE`: requests a file's length. The client of a disperse set finds a short fragment by comparing the replies.
const WITH_SIZE: &str = "get-size";

#[derive(Debug)]
pub struct CounterOps {
    store: Arc<Store>,
    policy: Arc<CurrentPolicy>,
    index: Arc<Index>,
    caches: Arc<ClientCaches>,
}

impl CounterOps {
    pub fn new(
        store: &Arc<Store>,
        policy: &Arc<CurrentPolicy>,
        index: &Arc<Index>,
        caches: &Arc<ClientCaches>,
    ) -> Self {
        Self {
            store: Arc::clone(store),
            policy: Arc::clone(policy),
            index: Arc::clone(index),
            caches: Arc::clone(caches),
        }
    }

    pub fn xattrop(&self, call: &Call<'_>, request: &XattrOp<'_>) -> Outcome<Values<'static>> {
        let object = self.store.inode(&request.gfid)?;
        self.apply_xattrop(call, &object, request.gfid, request.flags, &request.values, &request.xdata)
    }

    pub fn fxattrop(&self, call: &Call<'_>, request: &FXattrOp<'_>) -> Outcome<Values<'static>> {
        let object = self.store.inode_of_fd(call, request.fd, &request.gfid)?;
        self.apply_xattrop(call, &object, request.gfid, request.flags, &request.values, &request.xdata)
    }

    fn apply_xattrop(
        &self,
        call: &Call<'_>,
        object: &Object,
        gfid: Gfid,
        operation: u32,
        changes: &Dict<'_>,
        request_xdata: &Dict<'_>,
    ) -> Outcome<Values<'static>> {
        let guard = self.store.lock_inode(&gfid);
        let is_thin_arbiter = self.policy.get().is_thin_arbiter;
        if is_thin_arbiter {
            thin_arbiter::check_blame(object, changes)?;
        }
        let is_indexed = operation == ADD_ARRAY || operation == ADD_ARRAY64;
        // Index first: a crash in between then leaves a stale entry instead of a missing one.
        if is_indexed {
            self.index.before_xattrop(&gfid, changes, request_xdata)?;
        }
        let mut values = Dict::default();
        for (key, change) in &changes.pairs {
            let name = std::str::from_utf8(key).map_err(|_| Errno::INVAL)?;
            if !is_counter(name) {
                return Err(Errno::PERM.into());
            }
            let change = change.as_bytes().ok_or(Errno::INVAL)?;
            if let Some(value) = update_counter(object, name, change, operation)? {
                values.push(key.to_vec(), Value::Binary(value.into()));
            }
        }
        if is_indexed {
            let is_directory = || Ok(FileType::from_raw_mode(object.stat()?.st_mode).is_dir());
            self.index.after_xattrop(&gfid, is_directory, &values, request_xdata)?;
            drop(guard);
            if self.index.is_first_blame(changes, &values) {
                // Only this brick has data that clients will be told is safe. If it lost the changelog in a
                // power failure, the other brick's stale copy would look just as good.
                self.store.tree().sync_inode(object)?;
                self.caches.invalidate_others(call.client.id, gfid, UP_INVAL_ATTR, &Iatt::default(), &[]);
            } else if is_thin_arbiter {
                // Nothing else records which replica is stale. The file may be new, so its name must last too.
                self.store.tree().sync_inode(object)?;
                self.store.tree().sync_inode(&self.store.tree().root.object())?;
            } else if request_xdata.contains(brick::SYNC_XATTROP) {
                self.store.tree().sync_inode(object)?;
            }
        }
        let mut xdata = if request_xdata.is_absent { Dict::ABSENT } else { Dict::default() };
        if request_xdata.contains(WITH_SIZE) {
            let stat = object.stat()?;
            if FileType::from_raw_mode(stat.st_mode).is_file() {
                xdata.push(WITH_SIZE.as_bytes(), Value::Uint(stat.st_size as u64));
            }
        }
        if request_xdata.contains(WITH_MODE) {
            xdata.push(WITH_MODE.as_bytes(), Value::Int(object.stat()?.st_mode.into()));
        }
        Ok(Success::with_xdata(Values { values, ..Values::default() }, xdata))
    }
}

/// Whether XATTROP may modify this xattr: any `trusted.*` xattr except those that identify or sign the inode.
fn is_counter(name: &str) -> bool {
    name.starts_with("trusted.") && !brick::is_identity(name) && !name.starts_with(bitrot::PREFIX)
}

/// Applies an operation to one xattr and returns the new value (the old one for `GET_AND_SET`). A missing
/// xattr counts as zero, and adding zero writes nothing.
fn update_counter(object: &Object, name: &str, change: &[u8], operation: u32) -> Result<Option<Vec<u8>>> {
    let old = object.xattr(name)?;
    if operation == GET_AND_SET {
        object.set_xattr(name, change, XattrFlags::empty())?;
        return Ok(old);
    }
    let mut value = old.unwrap_or_default();
    value.resize(change.len(), 0);
    if change.iter().all(|&byte| byte == 0) {
        return Ok(Some(value));
    }
    match operation {
        ADD_ARRAY => add_words::<4>(&mut value, change, |a, b| {
            u32::from_be_bytes(a).wrapping_add(u32::from_be_bytes(b)).to_be_bytes()
        }),
        ADD_ARRAY64 => add_words::<8>(&mut value, change, |a, b| {
            u64::from_be_bytes(a).wrapping_add(u64::from_be_bytes(b)).to_be_bytes()
        }),
        _ => return Err(Errno::INVAL),
    }
    object.set_xattr(name, &value, XattrFlags::empty())?;
    Ok(Some(value))
}

fn add_words<const N: usize>(value: &mut [u8], change: &[u8], add: impl Fn([u8; N], [u8; N]) -> [u8; N]) {
    for (word, change) in value.as_chunks_mut().0.iter_mut().zip(change.as_chunks().0) {
        *word = add(*word, *change);
    }
}
