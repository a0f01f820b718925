//! Answers the keys in a request's xdata, like upstream's `posix_xattr_fill`.

use std::sync::Arc;

use gluster_format::dict::{Dict, Value};
use gluster_format::journal::FOREIGN_WRITE_XATTR;
use gluster_format::{Gfid, bitrot, brick, quota};
use rustix::fs::{FileType, Mode, OFlags, Stat};

use crate::bitrot::CheckedReads;
use crate::disk::Fd;
use crate::migration;
use crate::object::Object;
use crate::quota::{QuotaXattrs, is_bookkeeping};
use crate::store::Store;

/// The xdata key with which a client asks for a file's content in the reply. The key's value is the largest
/// file size for which the content is sent.
const CONTENT: &[u8] = b"glusterfs.content";
const OPEN_FDS: &[u8] = b"glusterfs.open-fd-count";
/// Requests the number of descriptors used for writing. This brick counts all open descriptors, as upstream
/// does without io-stats.
const ACTIVE_FDS: &[u8] = b"glusterfs.open-active-fd-count";
/// Requests all xattrs except the brick's internal ones.
const LIST_XATTR: &[u8] = b"list-xattr";

/// LOOKUP keys that other modules handle, such as the lock table and the index.
const HANDLED_ELSEWHERE: [&[u8]; 9] = [
    b"gfid-req",
    b"glusterfs-internal-fop",
    b"glusterfs.entrylk-count",
    b"glusterfs.inodelk-count",
    b"glusterfs.posixlk-count",
    b"glusterfs.parent-entrylk",
    b"gfidless-lookup",
    b"glusterfs.inodelk-dom-count",
    b"link-count",
];

/// The xattrs that `list-xattr` omits.
const UNLISTED: [&str; 3] = [brick::GFID, brick::VOLUME_ID, "security.selinux"];

#[derive(Debug)]
pub struct XdataFiller {
    store: Arc<Store>,
    quota_xattrs: Arc<QuotaXattrs>,
    reads: Arc<CheckedReads>,
}

impl XdataFiller {
    pub fn new(store: &Arc<Store>, quota_xattrs: &Arc<QuotaXattrs>, reads: &Arc<CheckedReads>) -> Self {
        Self { store: Arc::clone(store), quota_xattrs: Arc::clone(quota_xattrs), reads: Arc::clone(reads) }
    }

    /// Answers every xdata key that needs only the inode: xattrs by name or pattern, file content and
    /// descriptor counts.
    pub fn xattr_fill(
        &self,
        object: &Object,
        gfid: Gfid,
        stat: &Stat,
        request_xdata: &Dict<'_>,
    ) -> Dict<'static> {
        let mut reply_xdata = Dict::default();
        let kind = FileType::from_raw_mode(stat.st_mode);
        if kind.is_dir() {
            self.quota_xattrs.add_quota_xattrs(
                object,
                gfid,
                request_xdata.contains(quota::SIZE),
                &mut reply_xdata,
            );
        }
        if request_xdata.pairs.is_empty() {
            return reply_xdata;
        }
        migration::clear_write_protection(object, request_xdata);
        let mut names = object.xattr_names().unwrap_or_default();
        names.retain(|name| {
            !is_bookkeeping(name) && !name.starts_with(bitrot::PREFIX) && name != FOREIGN_WRITE_XATTR
        });
        for (key, argument) in &request_xdata.pairs {
            match &**key {
                key if HANDLED_ELSEWHERE.contains(&key) => {}
                CONTENT
                    if kind.is_file() && argument.as_number().is_some_and(|limit| limit >= stat.st_size) =>
                {
                    let read = |file: Fd| self.reads.read(&file, &gfid, 0, stat.st_size as usize);
                    if let Ok(bytes) = open_to_read(object).and_then(read) {
                        reply_xdata.push(CONTENT, Value::Binary(bytes.into()));
                    }
                }
                OPEN_FDS | ACTIVE_FDS => {
                    reply_xdata.push(key.to_vec(), Value::Uint(self.store.open_inodes().count(&gfid) as u64));
                }
                key if key == brick::HAS_OVERWRITER.as_bytes() => {
                    let has_overwriter = self.store.open_inodes().has_overwriter(&gfid);
                    reply_xdata.push(key.to_vec(), Value::Uint(has_overwriter.into()));
                }
                key if key == quota::ANCESTRY_PATH.as_bytes() => {
                    if let Ok(path) = self.store.ancestry_path(object, gfid) {
                        reply_xdata.push(key.to_vec(), Value::text(path));
                    }
                }
                key if key == quota::PARENTS.as_bytes() => {
                    if kind.is_file()
                        && migration::is_link_file(object) == Ok(false)
                        && let Ok(mut parents) = self.store.parents(object, &gfid, stat)
                    {
                        parents.truncate(quota::PARENTS_MAX);
                        reply_xdata.push(key.to_vec(), Value::Binary(parents.into_flattened().into()));
                    }
                }
                key if !key.contains(&b'*') => {
                    if let Some(name) = names.iter().find(|name| name.as_bytes() == key) {
                        push(object, name, &mut reply_xdata);
                    }
                }
                key => {
                    let Ok(key) = std::str::from_utf8(key) else { continue };
                    for name in names.iter().filter(|name| matches(key, name)) {
                        push(object, name, &mut reply_xdata);
                    }
                }
            }
        }
        if request_xdata.contains(LIST_XATTR) {
            let listed = names.iter().filter(|name| !UNLISTED.contains(&name.as_str()));
            for name in listed.filter(|name| !name.starts_with(brick::GFID2PATH)) {
                if !reply_xdata.contains(name) {
                    push(object, name, &mut reply_xdata);
                }
            }
        }
        reply_xdata
    }
}

fn push(object: &Object, name: &str, reply_xdata: &mut Dict<'static>) {
    if let Ok(Some(value)) = object.xattr(name) {
        reply_xdata.push(name.to_owned().into_bytes(), Value::Binary(value.into()));
    }
}

/// Matches like fnmatch(3), but supports only `*`, the one wildcard that clients use.
fn matches(pattern: &str, name: &str) -> bool {
    match pattern.split_once('*') {
        None => pattern == name,
        Some((start, rest)) => name.strip_prefix(start).is_some_and(|tail| {
            (0..=tail.len()).filter(|&at| tail.is_char_boundary(at)).any(|at| matches(rest, &tail[at..]))
        }),
    }
}

fn open_to_read(object: &Object) -> rustix::io::Result<Fd> {
    match object {
        Object::Open(_) => object.pin()?.open(OFlags::RDONLY),
        // The name may have been replaced by a FIFO since the `stat`, so the open must not block.
        Object::At(directory, path) => directory.open(path, OFlags::NONBLOCK, Mode::empty()),
    }
}
