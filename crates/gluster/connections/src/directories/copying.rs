//! Copies a tree that does not change into an empty directory of any volume, durably.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;

use gluster_client::{Errno, Handle, Inode, Payload, SetAttributes};
use gluster_format::Gfid;
use gluster_format::iatt::Iatt;
use gluster_format::open_flags::{O_RDWR, OpenFlags};
use gluster_format::rpc::Caller;
use rustix::fs::FileType;

use super::directory::{Directory, absent_as_none};
use crate::blocking::Graph;

const THREADS: usize = 8;
const BLOCK_BYTES: u32 = 1 << 20;

/// A run of zeros this long becomes a hole.
const HOLE_BYTES: usize = 64 << 10;

const XATTR_PREFIXES: [&[u8]; 3] = [b"user.", b"system.posix_acl_", b"security.capability"];

/// An inode of the tree.
struct Original {
    name: Vec<u8>,
    inode: Arc<Inode>,
    found: Iatt,
}

struct Copier<'a> {
    from: &'a Graph,
    to: &'a Graph,
}

impl Directory {
    /// Gives `target` this directory's contents, owner, mode, times and xattrs.
    pub fn copy_into(&self, target: &Self) -> io::Result<()> {
        let copier = Copier { from: &self.graph, to: &target.graph };
        let caller = &Caller::default();
        let from = copier.from;
        let to = copier.to;
        let found = from.run(from.file_system.attributes(caller, &self.inode))?;
        let mut waiting = vec![(
            Original { name: Vec::new(), inode: Arc::clone(&self.inode), found },
            Arc::clone(&target.inode),
        )];
        let mut linked = HashMap::<Gfid, Arc<Inode>>::new();
        while let Some((directory, copy)) = waiting.pop() {
            copier.list(&directory.inode, |part| {
                let mut files = Vec::new();
                for child in part {
                    if child.inode.is_directory() {
                        let (made, _) =
                            to.run(to.file_system.mkdir(caller, &copy, &child.name, (0o700, 0)))?;
                        waiting.push((child, made));
                    } else if let Some(first) = linked.get(&child.inode.gfid) {
                        to.run(to.file_system.link(caller, first, &copy, &child.name))?;
                    } else if child.found.nlink > 1 {
                        linked.insert(child.inode.gfid, copier.copy_file(&child, &copy)?);
                    } else {
                        files.push(child);
                    }
                }
                copier.copy_files(&files, &copy)
            })?;
            // A default ACL comes last, because new files would inherit it.
            copier.copy_metadata(&directory, &copy)?;
            to.run(to.file_system.sync_directory(&copy))?;
        }
        Ok(())
    }
}

impl Copier<'_> {
    fn list(
        &self,
        directory: &Arc<Inode>,
        mut visit: impl FnMut(Vec<Original>) -> io::Result<()>,
    ) -> io::Result<()> {
        let from = self.from;
        let caller = &Caller::default();
        let listing = from.run(async { from.file_system.open_dir(Arc::clone(directory)) })?;
        let mut read_all = || {
            let mut next = 0;
            let mut has_more = true;
            while has_more {
                let mut names = Vec::new();
                has_more = from.run(from.file_system.read_dir(caller, &listing, next, |_, entry| {
                    names.push(entry.name.clone());
                    true
                }))?;
                next += names.len() as u64;
                names.retain(|name| !matches!(&name[..], b"." | b".."));
                let find = |name: Vec<u8>| {
                    let (inode, found) = from.run(from.file_system.lookup(caller, directory, &name))?;
                    Ok(Original { name, inode, found })
                };
                visit(names.into_iter().map(find).collect::<io::Result<_>>()?)?;
            }
            Ok(())
        };
        let outcome = read_all();
        from.executor.run(from.file_system.close_dir(&listing));
        outcome
    }

    fn copy_files(&self, files: &[Original], parent: &Inode) -> io::Result<()> {
        std::thread::scope(|scope| {
            let start = |share: &'_ [Original]| -> io::Result<()> {
                share.iter().try_for_each(|file| self.copy_file(file, parent).map(drop))
            };
            let shares = files.chunks(files.len().div_ceil(THREADS).max(1));
            let threads =
                shares.map(|share| std::thread::Builder::new().spawn_scoped(scope, move || start(share)));
            let join = |thread: std::thread::ScopedJoinHandle<'_, _>| {
                thread.join().map_err(|_| io::Error::other("a thread has panicked"))?
            };
            threads.collect::<io::Result<Vec<_>>>()?.into_iter().try_for_each(join)
        })
    }

    /// Copies anything but a directory.
    fn copy_file(&self, file: &Original, parent: &Inode) -> io::Result<Arc<Inode>> {
        let from = self.from;
        let to = self.to;
        let caller = &Caller::default();
        let kind = FileType::from_raw_mode(file.found.mode);
        if kind.is_file() {
            let (output, _) = to.run(to.file_system.create(
                caller,
                parent,
                &file.name,
                O_RDWR,
                (kind.as_raw_mode() | 0o600, 0),
            ))?;
            let copied = self.copy_contents(file, &output).and_then(|()| {
                self.copy_metadata(file, &output.inode)?;
                to.run(to.file_system.fsync(caller, &output, false))
            });
            to.executor.run(to.file_system.release(&output));
            return copied.map(|()| Arc::clone(&output.inode));
        }
        let (copy, _) = if kind.is_symlink() {
            let target = from.run(from.file_system.read_link(caller, &file.inode))?;
            to.run(to.file_system.symlink(caller, parent, &file.name, &target, 0))?
        } else {
            to.run(to.file_system.mknod(
                caller,
                parent,
                &file.name,
                file.found.device_number().into(),
                (kind.as_raw_mode(), 0),
            ))?
        };
        self.copy_metadata(file, &copy).map(|()| copy)
    }

    fn copy_contents(&self, file: &Original, output: &Handle) -> io::Result<()> {
        let from = self.from;
        let to = self.to;
        let caller = &Caller::default();
        let size = file.found.size;
        let input = from.run(from.file_system.open(caller, Arc::clone(&file.inode), OpenFlags::default()))?;
        let has_holes = file.found.blocks.saturating_mul(512) < size;
        let copy = || {
            let mut offset = 0;
            while offset < size {
                match has_holes
                    .then(|| from.executor.run(from.file_system.seek(caller, &input, offset, false)))
                {
                    Some(Ok(data)) => offset = offset.max(data),
                    Some(Err(Errno::NXIO)) => break,
                    _ => {}
                }
                let read = from.run(from.file_system.read(caller, &input, offset, BLOCK_BYTES))?;
                if read.bytes().is_empty() && offset < size {
                    return Err(io::ErrorKind::UnexpectedEof.into());
                }
                for part in read.bytes().chunks(if has_holes { HOLE_BYTES } else { BLOCK_BYTES as usize }) {
                    if part.iter().any(|byte| *byte != 0) {
                        to.run(to.file_system.write(caller, output, offset, Payload::within(part, None)))?;
                    }
                    offset += part.len() as u64;
                }
            }
            to.run(to.file_system.truncate_open(caller, output, size)).map(drop)
        };
        let copied = copy();
        from.executor.run(from.file_system.release(&input));
        copied
    }

    /// The owner comes first, because setting it clears set-ID bits and capabilities.
    fn copy_metadata(&self, original: &Original, copy: &Arc<Inode>) -> io::Result<()> {
        let from = self.from;
        let to = self.to;
        let caller = &Caller::default();
        let found = &original.found;
        let set =
            |changes: SetAttributes| to.run(to.file_system.set_attributes(caller, copy, &changes)).map(drop);
        set(SetAttributes { uid: Some(found.uid), gid: Some(found.gid), ..SetAttributes::default() })?;
        let xattrs =
            from.run(async { absent_as_none(from.file_system.xattrs(caller, &original.inode, b"").await) })?;
        for (name, value) in
            xattrs.iter().flatten().filter(|(name, _)| XATTR_PREFIXES.iter().any(|it| name.starts_with(it)))
        {
            to.run(to.file_system.set_xattr(caller, copy, name, Some(value), 0))?;
        }
        let mode = (!FileType::from_raw_mode(found.mode).is_symlink()).then_some(found.mode & 0o7777);
        let atime = Some((found.atime, found.atime_nsec));
        let mtime = Some((found.mtime, found.mtime_nsec));
        set(SetAttributes { mode, atime, mtime, uid: None, gid: None })
    }
}
