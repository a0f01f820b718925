//! Requests for the `.meta` directory. No brick is called.

use std::ffi::OsStr;
use std::time::Duration;

use fuse::abi::{Attr, AttrOut, EntryOut, FOPEN_DIRECT_IO, OpenOut, ROOT_ID, ReadIn, StatfsOut};
use fuse::{Answer, Directory, Entry, Errno, Operation, Request};

use super::{Handler, Outcome};
use crate::meta::{self, Content, Tree};

impl Handler {
    /// Answers a request whose node is in [`meta::NODES`].
    pub(super) fn answer_meta(&self, request: &Request<'_>) -> Outcome {
        let tree = self.meta_tree();
        match (request.operation, tree.content(request.node)) {
            (Operation::Release(_) | Operation::Releasedir(_) | Operation::Flush(_), _) => Ok(Answer::Done),
            (_, None) => Err(Errno::NOENT),
            (Operation::Lookup(name), _) => {
                let (_, node, content) =
                    tree.entries(request.node).find(|(other, ..)| name == *other).ok_or(Errno::NOENT)?;
                Ok(entry(node, content))
            }
            (Operation::Getattr(_), Some(content)) => {
                Ok(Answer::Attr(AttrOut::new(attr(request.node, content), Duration::ZERO)))
            }
            (Operation::Readlink, Some(Content::Link(target))) => Ok(Answer::Bytes(target.clone().into())),
            (Operation::Open(open), _) if open.flags as i32 & libc::O_ACCMODE == libc::O_RDONLY => {
                Ok(Answer::Opened(OpenOut { open_flags: FOPEN_DIRECT_IO, ..OpenOut::default() }))
            }
            (Operation::Opendir(_), _) => Ok(Answer::Opened(OpenOut::default())),
            (Operation::Read(read), Some(Content::File(text))) => {
                Ok(Answer::Bytes(text.bytes().skip(read.offset as usize).take(read.size as usize).collect()))
            }
            (Operation::Readdir(read), _) => Ok(list(&tree, request.node, read, false)),
            (Operation::Readdirplus(read), _) => Ok(list(&tree, request.node, read, true)),
            (Operation::Statfs, _) => Ok(Answer::Statfs(StatfsOut::default())),
            (Operation::Getxattr(..), _) => Err(Errno::NODATA),
            (Operation::Listxattr(_), _) => Err(Errno::OPNOTSUPP),
            // ENOSYS turns an operation off for the whole mount, so it suits only those that the mount lacks.
            (Operation::Statx(_) | Operation::Poll(_), _) => Err(Errno::NOSYS),
            _ => Err(Errno::PERM),
        }
    }
}

/// The answer to a lookup of `.meta` in the root. It replaces only a failure, so that a real file of that name
/// stays accessible.
pub(super) fn meta_directory(request: &Request<'_>) -> Option<Answer> {
    let is_meant =
        request.node == ROOT_ID && matches!(request.operation, Operation::Lookup(name) if name == meta::NAME);
    is_meant.then(|| entry(meta::node(meta::NAME), &Content::Directory))
}

fn entry(node: u64, content: &Content) -> Answer {
    Answer::Entry(EntryOut::found(attr(node, content), 0, Duration::ZERO))
}

fn attr(node: u64, content: &Content) -> Attr {
    let (mode, size) = match content {
        Content::Directory => (libc::S_IFDIR | 0o555, 0),
        Content::File(text) => (libc::S_IFREG | 0o444, text.len()),
        Content::Link(target) => (libc::S_IFLNK | 0o777, target.len()),
    };
    Attr { ino: node, size: size as u64, mode, nlink: 1, ..Attr::default() }
}

fn list(tree: &Tree, directory: u64, read: &ReadIn, is_plus: bool) -> Answer {
    let mut out = Directory::new(read.size);
    for ((name, ino, content), next_offset) in tree.entries(directory).zip(1..).skip(read.offset as usize) {
        // A `DT_*` value is the file type of the mode.
        let entry = Entry { ino, next_offset, kind: attr(ino, content).mode >> 12, name: OsStr::new(name) };
        if !(if is_plus { out.push_plus(&EntryOut::default(), &entry) } else { out.push(&entry) }) {
            break;
        }
    }
    Answer::Bytes(out.into_bytes())
}
