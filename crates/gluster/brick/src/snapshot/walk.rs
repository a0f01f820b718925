//! Copies all names of a capture into its image, depth first.

use std::ops::ControlFlow;

use gluster_format::{Gfid, ROOT, brick};
use rustix::fs::{Mode, OFlags, Stat};
use rustix::io::Errno;

use super::SnapshotError;
use super::capture::{Capture, DirectoryId, Named, directory_id, gfid_of, pin};
use super::image::{is_directory, times};
use crate::disk::{EMPTY_PATH, Fd};

/// How many names of one directory are held in memory.
const BATCH: usize = 1024;

/// A directory that is being copied.
struct Level {
    source: Fd,
    id: DirectoryId,
    gfid: Option<Gfid>,
    copy: Fd,
    /// The copy's attributes before it was filled.
    empty: Stat,
    names: Vec<Vec<u8>>,
    offset: u64,
    /// The old meanings of the changed names, once the listing has ended.
    changed: Option<Vec<(Vec<u8>, Named)>>,
}

impl Level {
    fn open(source: &Fd, gfid: Option<Gfid>, copy: Fd) -> Result<Self, Errno> {
        let source = source.open(EMPTY_PATH, OFlags::DIRECTORY | OFlags::NOATIME, Mode::empty())?;
        let id = directory_id(&source)?;
        let empty = copy.stat(EMPTY_PATH)?;
        Ok(Self { source, id, gfid, copy, empty, names: Vec::new(), offset: 0, changed: None })
    }

    /// Reads more names. Returns false at the end.
    fn read(&mut self) -> Result<bool, Errno> {
        let mut count: usize = 0;
        let listed = self.source.list(self.offset, &mut |entry| {
            let is_internal = self.gfid == Some(ROOT) && entry.name == brick::INTERNAL_DIR.as_bytes();
            if !is_internal && !matches!(entry.name, b"." | b"..") {
                self.names.push(entry.name.to_vec());
            }
            self.offset = entry.next;
            count += 1;
            if count < BATCH { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        match listed {
            // The directory has been removed, so all its names are on record.
            Ok(()) | Err(Errno::NOENT) => Ok(count > 0),
            Err(errno) => Err(errno),
        }
    }

    /// The next name, with what it meant at the moment of the capture. A name can come twice.
    fn next(&mut self, capture: &Capture) -> Result<Option<(Vec<u8>, Named)>, SnapshotError> {
        loop {
            if let Some(changed) = &mut self.changed {
                return Ok(changed.pop());
            }
            let Some(name) = self.names.pop() else {
                if !self.read()? {
                    self.changed = Some(capture.close_directory(self.id));
                }
                continue;
            };
            // The order matters: without a record even now, `inode` is what the name meant at first.
            if let Some(inode) = pin(&self.source, &name)?
                && !capture.is_changed(self.id, &name)
            {
                return Ok(Some((name, capture.preserve_named(inode)?.1)));
            }
        }
    }

    /// Gives the copy a name. Returns the level below, if that is a directory's.
    fn add(&self, capture: &Capture, name: &[u8], named: Named) -> Result<Option<Self>, Errno> {
        let image = &capture.image;
        let inode = match named {
            _ if self.copy.stat(name).is_ok() => return Ok(None),
            Named::File(gfid) => return image.link_file(&gfid, &self.copy, name).map(|()| None),
            Named::Pinned(inode) => inode,
        };
        let is_directory = is_directory(&inode.stat(EMPTY_PATH)?);
        // An interrupted heal can leave two directories with one gfid.
        let gfid = gfid_of(&inode)?.filter(|gfid| is_directory && !image.has_handle(gfid));
        let place = |gfid| {
            capture.with_inode_locked(&gfid, || image.place_directory(&gfid, self.gfid, &self.copy, name))
        };
        match gfid.map(place) {
            // The directory has got its gfid only meanwhile.
            None | Some(Err(Errno::NOENT)) => image.copy_unidentified(&inode, &self.copy, name)?,
            Some(placed) => placed?,
        }
        is_directory.then(|| Self::open(&inode, gfid, self.copy.open_directory(name)?)).transpose()
    }
}

/// `pace` is called before each name.
pub fn copy_names(
    capture: &Capture,
    root: &Fd,
    pace: &mut dyn FnMut() -> ControlFlow<()>,
) -> Result<(), SnapshotError> {
    let mut levels = vec![Level::open(root, Some(ROOT), capture.image.root().clone())?];
    while let Some(level) = levels.last_mut() {
        if pace().is_break() {
            return Err(SnapshotError::Cancelled);
        }
        capture.check()?;
        match level.next(capture)? {
            Some((name, named)) => {
                let below = level.add(capture, &name, named)?;
                levels.extend(below);
            }
            None => {
                level.copy.set_times(&times(&level.empty))?;
                levels.pop();
            }
        }
    }
    Ok(())
}
