//! Namespace requests: lookup, create, remove, rename and readdir. The kernel locks a directory during each
//! change, so changes to one directory never race.

use std::ffi::OsStr;
use std::sync::Arc;

use fuse::abi::{CreateIn, CreateOut, EntryOut, MkdirIn, MknodIn, OpenOut, ROOT_ID, ReadIn};
use fuse::{Answer, Directory, Entry, Errno, Request};

use crate::content::Content;
use crate::entries::Entries;
use crate::node::{Body, Node, State, now};
use crate::{CACHE_TIMEOUT, MemoryFs, Outcome};

const NAME_BYTES_MAX: usize = 255;

fn entries(state: &mut State) -> Result<&mut Entries, Errno> {
    match &mut state.body {
        Body::Directory(entries, _) => Ok(entries),
        _ => Err(Errno::NOTDIR),
    }
}

fn is_directory(state: &State) -> bool {
    matches!(state.body, Body::Directory(..))
}

/// Builds an entry reply and counts it as one kernel lookup.
fn found(node: &Node) -> EntryOut {
    let mut state = node.lock();
    state.lookups += 1;
    EntryOut::found(state.attributes(node.ino), 0, CACHE_TIMEOUT)
}

impl MemoryFs {
    pub(crate) fn look_up(&self, parent: u64, name: &OsStr) -> Outcome {
        let parent = self.nodes.get(parent)?;
        let child = entries(&mut parent.lock())?.get(name);
        Ok(Answer::Entry(match child {
            Some(child) => found(&*self.nodes.get(child)?),
            None => EntryOut::absent(CACHE_TIMEOUT),
        }))
    }

    fn make(
        &self,
        request: &Request<'_>,
        name: Option<&OsStr>,
        mode: u32,
        body: Body,
    ) -> Result<Arc<Node>, Errno> {
        let parent = self.nodes.get(request.node)?;
        let mut directory = parent.lock();
        let mut mode = mode;
        let mut gid = request.gid;
        if directory.mode & libc::S_ISGID != 0 {
            gid = directory.gid;
            mode |= if matches!(body, Body::Directory(..)) { libc::S_ISGID } else { 0 };
        }
        let Some(name) = name else {
            let unlinked = State { nlink: 0, ..State::new(body, mode, request.uid, gid) };
            return Ok(self.nodes.insert(unlinked));
        };
        if name.len() > NAME_BYTES_MAX {
            return Err(Errno::NAMETOOLONG);
        }
        if directory.nlink == 0 {
            return Err(Errno::NOENT);
        }
        if entries(&mut directory)?.get(name).is_some() {
            return Err(Errno::EXIST);
        }
        directory.nlink += u32::from(matches!(body, Body::Directory(..)));
        let node = self.nodes.insert(State::new(body, mode, request.uid, gid));
        entries(&mut directory)?.insert(name, node.ino);
        directory.modified();
        Ok(node)
    }

    pub(crate) fn make_directory(&self, request: &Request<'_>, make: &MkdirIn, name: &OsStr) -> Outcome {
        let body = Body::Directory(Entries::default(), request.node);
        let node = self.make(request, Some(name), libc::S_IFDIR | make.mode, body)?;
        Ok(Answer::Entry(found(&node)))
    }

    pub(crate) fn make_node(&self, request: &Request<'_>, make: &MknodIn, name: &OsStr) -> Outcome {
        let is_file = make.mode & libc::S_IFMT == libc::S_IFREG;
        let body = if is_file { Body::File(Content::default()) } else { Body::Special };
        let node = self.make(request, Some(name), make.mode, body)?;
        node.lock().rdev = make.rdev;
        Ok(Answer::Entry(found(&node)))
    }

    pub(crate) fn make_symlink(&self, request: &Request<'_>, name: &OsStr, target: &OsStr) -> Outcome {
        let node = self.make(request, Some(name), libc::S_IFLNK | 0o777, Body::Symlink(target.to_owned()))?;
        Ok(Answer::Entry(found(&node)))
    }

    pub(crate) fn create(&self, request: &Request<'_>, create: &CreateIn, name: &OsStr) -> Outcome {
        self.make_open(request, create, Some(name))
    }

    pub(crate) fn make_tmpfile(&self, request: &Request<'_>, create: &CreateIn) -> Outcome {
        self.make_open(request, create, None)
    }

    fn make_open(&self, request: &Request<'_>, create: &CreateIn, name: Option<&OsStr>) -> Outcome {
        let node = self.make(request, name, create.mode, Body::File(Content::default()))?;
        let open_flags = fuse::abi::FOPEN_KEEP_CACHE | fuse::abi::FOPEN_NOFLUSH;
        let open = OpenOut { open_flags, ..OpenOut::default() };
        Ok(Answer::Created(CreateOut { entry: found(&node), open }))
    }

    pub(crate) fn link(&self, parent: u64, old: u64, name: &OsStr) -> Outcome {
        let parent = self.nodes.get(parent)?;
        let node = self.nodes.get(old)?;
        let mut directory = parent.lock();
        if name.len() > NAME_BYTES_MAX {
            return Err(Errno::NAMETOOLONG);
        }
        if entries(&mut directory)?.get(name).is_some() {
            return Err(Errno::EXIST);
        }
        entries(&mut directory)?.insert(name, old);
        directory.modified();
        drop(directory);
        let mut state = node.lock();
        state.nlink += 1;
        state.ctime = now();
        drop(state);
        Ok(Answer::Entry(found(&node)))
    }

    /// Drops one link of `child` after its entry was removed, or all links of a directory.
    fn release(&self, child: &Node) {
        let mut state = child.lock();
        state.nlink = if is_directory(&state) { 0 } else { state.nlink - 1 };
        state.ctime = now();
        self.nodes.drop_unused(child.ino, &state);
    }

    pub(crate) fn unlink(&self, parent: u64, name: &OsStr) -> Outcome {
        let parent = self.nodes.get(parent)?;
        let mut directory = parent.lock();
        let child = entries(&mut directory)?.remove(name).ok_or(Errno::NOENT)?;
        directory.modified();
        drop(directory);
        self.release(&*self.nodes.get(child)?);
        Ok(Answer::Done)
    }

    pub(crate) fn remove_directory(&self, parent: u64, name: &OsStr) -> Outcome {
        let parent = self.nodes.get(parent)?;
        let mut directory = parent.lock();
        let child = self.nodes.get(entries(&mut directory)?.get(name).ok_or(Errno::NOENT)?)?;
        if !entries(&mut child.lock())?.is_empty() {
            return Err(Errno::NOTEMPTY);
        }
        entries(&mut directory)?.remove(name);
        directory.nlink -= 1;
        directory.modified();
        drop(directory);
        self.release(&child);
        Ok(Answer::Done)
    }

    /// Handles RENAME. The kernel has already checked the file types, and that no directory moves into
    /// itself.
    pub(crate) fn rename(&self, from: (u64, &OsStr), to: (u64, &OsStr), flags: u32) -> Outcome {
        let old = self.nodes.get(from.0)?;
        let new = self.nodes.get(to.0)?;
        let moved = entries(&mut old.lock())?.get(from.1).ok_or(Errno::NOENT)?;
        let replaced = entries(&mut new.lock())?.get(to.1);
        if to.1.len() > NAME_BYTES_MAX {
            return Err(Errno::NAMETOOLONG);
        }
        if replaced == Some(moved) {
            return Ok(Answer::Done);
        }
        match (flags, replaced) {
            (0, None) | (libc::RENAME_NOREPLACE, None) => {}
            (0, Some(replaced)) => {
                let replaced = self.nodes.get(replaced)?;
                let mut state = replaced.lock();
                if entries(&mut state).is_ok_and(|entries| !entries.is_empty()) {
                    return Err(Errno::NOTEMPTY);
                }
                new.lock().nlink -= u32::from(is_directory(&state));
                drop(state);
                self.release(&replaced);
            }
            (libc::RENAME_NOREPLACE, Some(_)) => return Err(Errno::EXIST),
            (libc::RENAME_EXCHANGE, Some(replaced)) => self.move_entry(replaced, &new, (&old, from.1))?,
            (libc::RENAME_EXCHANGE, None) => return Err(Errno::NOENT),
            _ => return Err(Errno::INVAL),
        }
        if flags != libc::RENAME_EXCHANGE {
            entries(&mut old.lock())?.remove(from.1);
        }
        self.move_entry(moved, &old, (&new, to.1))?;
        for directory in [old, new] {
            directory.lock().modified();
        }
        Ok(Answer::Done)
    }

    /// Adds the entry for `child` to the directory `to`. For a directory, also moves its `..` link there from
    /// `from`.
    fn move_entry(&self, child: u64, from: &Node, to: (&Node, &OsStr)) -> Result<(), Errno> {
        entries(&mut to.0.lock())?.insert(to.1, child);
        let child = self.nodes.get(child)?;
        let mut state = child.lock();
        state.ctime = now();
        if let Body::Directory(_, above) = &mut state.body {
            *above = to.0.ino;
            drop(state);
            from.lock().nlink -= 1;
            to.0.lock().nlink += 1;
        }
        Ok(())
    }

    /// Handles READDIR, or READDIRPLUS if `plus` is set.
    pub(crate) fn list(&self, node: u64, read: &ReadIn, plus: bool) -> Outcome {
        let node = self.nodes.get(node)?;
        let state = node.lock();
        let Body::Directory(entries, above) = &state.body else { return Err(Errno::NOTDIR) };
        let mut list = Directory::new(read.size);
        let dots = [(1, OsStr::new("."), node.ino), (2, OsStr::new(".."), *above)];
        let dots = dots.into_iter().filter(|&(place, ..)| place > read.offset);
        for (next_offset, name, ino) in dots.chain(entries.after(read.offset)) {
            let is_dot = next_offset <= 2;
            // `.` is the directory that is already locked, so do not lock the dot entries.
            let child = if is_dot { None } else { Some(self.nodes.get(ino)?) };
            let kind = child.as_ref().map_or(libc::S_IFDIR, |child| child.lock().mode & libc::S_IFMT) >> 12;
            let entry = Entry { ino, next_offset, kind, name };
            let fits = match child {
                _ if !plus => list.push(&entry),
                None => list.push_plus(&EntryOut::default(), &entry),
                Some(child) => {
                    let mut state = child.lock();
                    let fits =
                        list.push_plus(&EntryOut::found(state.attributes(ino), 0, CACHE_TIMEOUT), &entry);
                    state.lookups += u64::from(fits);
                    fits
                }
            };
            if !fits {
                break;
            }
        }
        Ok(Answer::Bytes(list.into_bytes()))
    }

    pub(crate) fn read_link(&self, node: u64) -> Outcome {
        match &self.nodes.get(node)?.lock().body {
            Body::Symlink(target) => Ok(Answer::Bytes(target.as_encoded_bytes().to_vec())),
            _ => Err(Errno::INVAL),
        }
    }
}

const _: () = assert!(ROOT_ID == 1);
