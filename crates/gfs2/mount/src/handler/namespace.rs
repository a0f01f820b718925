//! Requests on directories: lookup, create, unlink, rename and readdir.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;

use fuse::abi::{CreateIn, CreateOut, EntryOut, ReadIn};
use fuse::{Answer, Directory, Entry, Errno, Request};
use gfs2_fs::{Attributes, EntryName, Error, FileRequest, FileType, NewInode, RenameMode};

use super::{Handler, Outcome, errno_of};
use crate::caller::Caller;
use crate::selinux::Creation;

/// Number of directory entries fetched per batch: more than fit, with attributes, into a one-page READDIRPLUS
/// reply.
const READDIR_BATCH: usize = 64;

/// The flags of renameat2(2).
const RENAME_NOREPLACE: u32 = 1;
const RENAME_EXCHANGE: u32 = 2;

/// An inode for the request's caller, without a device number or a link target.
pub(super) fn new_inode(request: &Request<'_>, mode: u32, umask: u32) -> NewInode<'static> {
    NewInode { mode, umask, uid: request.uid, gid: request.gid, ..NewInode::default() }
}

impl Handler {
    pub(super) fn lookup(&self, files: &FileRequest<'_>, dir: u64, name: &OsStr) -> Outcome {
        // The kernel looks these two names up only to resolve a file handle. For `.`, `dir` may be any number.
        let found = match name.as_bytes() {
            b"." => files.lookup_by_number(dir),
            b".." => files.lookup_parent(dir),
            name => files.lookup(dir, name),
        };
        match found {
            Ok(inode) => Ok(Answer::Entry(self.counted_entry(files, &inode))),
            // The kernel may cache the negative entry.
            Err(Error::Refused(Errno::NOENT)) if self.caches_dentries => {
                Ok(Answer::Entry(EntryOut::absent(self.cache_timeout(files))))
            }
            Err(error) => Err(errno_of(error)),
        }
    }

    pub(super) fn create(
        &self,
        files: &FileRequest<'_>,
        request: &Request<'_>,
        name: &OsStr,
        new: &NewInode<'_>,
    ) -> Outcome {
        let inode = self.create_labelled(files, request, name.as_bytes(), new).map_err(errno_of)?;
        Ok(Answer::Entry(self.counted_entry(files, &inode)))
    }

    /// Creates an inode with the label that the policy gives it, or else with that of its directory.
    fn create_labelled(
        &self,
        files: &FileRequest<'_>,
        request: &Request<'_>,
        name: &[u8],
        new: &NewInode<'_>,
    ) -> Result<Attributes, Error> {
        let dir = self.ino(request.node);
        let mut label = None;
        if let Some((policy, kind)) = self.policy.as_ref().zip(FileType::from_mode(new.mode))
            && let Some(directory_label) = &files.label_for_create(dir)?
        {
            let computed = Caller::of(request).label().and_then(|process_label| {
                policy.new_label(&Creation { process_label: &process_label, directory_label, kind, name })
            });
            label = computed
                .inspect_err(|why| tracing::debug!(dir, %why, "cannot compute an SELinux label"))
                .ok();
        }
        files.create(dir, name, &NewInode { label: label.as_deref(), ..*new })
    }

    pub(super) fn create_and_open(
        &self,
        files: &FileRequest<'_>,
        request: &Request<'_>,
        args: &CreateIn,
        name: &OsStr,
    ) -> Outcome {
        let mode = args.mode & 0o7777 | FileType::Regular as u32;
        let new = new_inode(request, mode, args.umask);
        let inode = match self.create_labelled(files, request, name.as_bytes(), &new).map_err(errno_of) {
            // Another node created the name first. ESTALE makes the kernel repeat the lookup and open the
            // existing file.
            Err(Errno::EXIST) if self.is_shared && args.flags & libc::O_EXCL as u32 == 0 => {
                return Err(Errno::STALE);
            }
            made => made?,
        };
        self.mappings.created(inode.ino);
        let mut created = self.open_created(files, &inode, args.flags, Caller::of(request))?;
        self.bypass_cache(inode.ino, args.flags, &mut created.open);
        Ok(Answer::Created(created))
    }

    pub(super) fn open_created(
        &self,
        files: &FileRequest<'_>,
        inode: &Attributes,
        flags: u32,
        caller: Caller,
    ) -> Result<CreateOut, Errno> {
        files.inc_lookup_count(inode.ino);
        // Opening may wait for other nodes, which makes the attributes uncacheable, so build the entry
        // afterwards.
        let open = self.open_reply(files, inode, flags, caller)?;
        Ok(CreateOut { entry: self.entry(files, inode), open })
    }

    pub(super) fn unlink(
        &self,
        files: &FileRequest<'_>,
        dir: u64,
        name: &OsStr,
        is_directory: bool,
    ) -> Outcome {
        let (ino, was_last) = files.unlink(dir, name.as_bytes(), is_directory).map_err(errno_of)?;
        if was_last {
            self.fs.unlinked().add(ino);
        }
        Ok(Answer::Done)
    }

    pub(super) fn rename(
        &self,
        files: &FileRequest<'_>,
        from: EntryName<'_>,
        to: EntryName<'_>,
        flags: u32,
    ) -> Outcome {
        let how = match flags {
            0 => RenameMode::Replace,
            RENAME_NOREPLACE => RenameMode::NoReplace,
            RENAME_EXCHANGE => RenameMode::Exchange,
            _ => return Err(Errno::INVAL),
        };
        if let Some(replaced) = files.rename(from, to, how).map_err(errno_of)? {
            self.fs.unlinked().add(replaced);
        }
        Ok(Answer::Done)
    }

    pub(super) fn list(
        &self,
        files: &FileRequest<'_>,
        dir: u64,
        read: &ReadIn,
        with_attributes: bool,
    ) -> Outcome {
        if read.offset == 0 {
            self.update_atime(files, dir, true, read.flags);
        }
        let mut out = Directory::new(read.size);
        let mut from = read.offset;
        loop {
            let names = if with_attributes {
                files.list_with_attributes(dir, from, READDIR_BATCH)
            } else {
                let names = files.list(dir, from, READDIR_BATCH);
                names.map(|names| names.into_iter().map(|name| (name, None)).collect())
            };
            let names = names.map_err(errno_of)?;
            let Some((last, _)) = names.last() else { break };
            from = last.next;
            for (name, inode) in &names {
                let entry = Entry {
                    ino: name.ino,
                    next_offset: name.next,
                    kind: u32::from(name.kind),
                    name: OsStr::from_bytes(&name.name),
                };
                // The kernel stamps these dentries with its epoch only after the reply, so they could outlive the
                // directory's glock. On a shared mount, READDIRPLUS therefore only prefetches the inodes.
                let inode: Option<&Attributes> = inode.as_ref().filter(|_| !self.is_shared);
                let known = inode.map_or_else(EntryOut::default, |inode| self.entry(files, inode));
                let fits = if with_attributes { out.push_plus(&known, &entry) } else { out.push(&entry) };
                if !fits {
                    return Ok(Answer::Bytes(out.into_bytes()));
                }
            }
            if self.is_shared {
                // Another batch would release the glocks that protect the entries already in the reply.
                break;
            }
        }
        Ok(Answer::Bytes(out.into_bytes()))
    }
}
