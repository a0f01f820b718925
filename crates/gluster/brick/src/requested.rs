//! Answers the keys in a request's xdata, like upstream's `posix_xattr_fill`.

use gluster_format::dict::{Dict, Value};
use gluster_format::{Gfid, brick};
use rustix::fs::{FileType, Mode, OFlags, Stat};

use crate::Brick;
use crate::copying;
use crate::object::Object;

/// Requests the file's data, if its size is at most the key's value.
const CONTENT: &[u8] = b"glusterfs.content";
const OPEN_FDS: &[u8] = b"glusterfs.open-fd-count";
/// Requests the number of descriptors used for writing. This brick counts all open descriptors, as upstream
/// does without io-stats.
const ACTIVE_FDS: &[u8] = b"glusterfs.open-active-fd-count";
/// Requests all xattrs except the brick's internal ones.
const LIST: &[u8] = b"list-xattr";

/// LOOKUP keys that other modules handle, such as the lock table and the index.
const ELSEWHERE: [&[u8]; 9] = [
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

impl Brick {
    /// Answers every xdata key that needs only the inode: xattrs by name or pattern, file content and
    /// descriptor counts.
    pub(crate) fn requested(
        &self,
        object: &Object,
        gfid: Gfid,
        stat: &Stat,
        wishes: &Dict<'_>,
    ) -> Dict<'static> {
        let mut answer = Dict::default();
        if wishes.pairs.is_empty() {
            return answer;
        }
        copying::begin(object, wishes);
        let kind = FileType::from_raw_mode(stat.st_mode);
        let names = object.xattr_names().unwrap_or_default();
        for (key, wish) in &wishes.pairs {
            match &**key {
                key if ELSEWHERE.contains(&key) => {}
                CONTENT if kind.is_file() && wish.as_number().is_some_and(|most| most >= stat.st_size) => {
                    if let Ok(bytes) = content(object, stat.st_size as usize) {
                        answer.push(CONTENT, Value::Binary(bytes.into()));
                    }
                }
                OPEN_FDS | ACTIVE_FDS => {
                    answer.push(key.to_vec(), Value::Uint(self.opened.count(&gfid) as u64));
                }
                key => {
                    let Ok(key) = std::str::from_utf8(key) else { continue };
                    for name in names.iter().filter(|name| matches(key, name)) {
                        push(object, name, &mut answer);
                    }
                }
            }
        }
        if wishes.contains(LIST) {
            let listed = names.iter().filter(|name| !UNLISTED.contains(&name.as_str()));
            for name in listed.filter(|name| !name.starts_with(brick::GFID2PATH)) {
                if !answer.contains(name) {
                    push(object, name, &mut answer);
                }
            }
        }
        answer
    }
}

fn push(object: &Object, name: &str, answer: &mut Dict<'static>) {
    if let Ok(Some(value)) = object.xattr(name) {
        answer.push(name.to_owned().into_bytes(), Value::Binary(value.into()));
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

fn content(object: &Object, bytes: usize) -> rustix::io::Result<Vec<u8>> {
    let file = match object {
        Object::Open(_) => object.pin()?.open(OFlags::RDONLY)?,
        // The name may have been replaced by a FIFO since the `stat`, so the open must not block.
        Object::At(directory, path) => directory.open(path, OFlags::NONBLOCK, Mode::empty())?,
    };
    file.read(0, bytes)
}
