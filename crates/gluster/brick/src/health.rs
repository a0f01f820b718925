//! The disk health check, and cleanup of `.glusterfs/landfill`.

use gluster_format::{Gfid, brick};
use rustix::fs::{AtFlags, FileType, Mode, OFlags};
use rustix::io::{Errno, Result};

use crate::Brick;
use crate::disk::Fd;
use crate::naming::LINKS_OF_ONE_NAME;
use crate::object::Object;

/// The file that the health check writes and reads back.
const PROOF: &[u8] = b".glusterfs/health_check";

/// A forced RMDIR moves the directory here with its contents, for later deletion.
const LANDFILL: &[u8] = b".glusterfs/landfill";

/// How many names of one directory are held in memory while it is emptied.
const BATCH: usize = 4096;

impl Brick {
    /// Writes `pattern` to the health check file and reads it back, as upstream does.
    ///
    /// # Errors
    /// If the write or the read fails, or the data differs (EIO).
    pub fn try_disk(&self, proof: &[u8]) -> Result<()> {
        let flags = OFlags::CREATE | OFlags::TRUNC | OFlags::RDWR;
        let file = self.tree.root.fd.open(PROOF, flags, Mode::from_raw_mode(0o644))?;
        if file.write(0, proof)? == proof.len() && file.read(0, proof.len())? == proof {
            Ok(())
        } else {
            Err(Errno::IO)
        }
    }

    /// Deletes everything in the landfill, together with its gfid handles.
    ///
    /// # Errors
    /// If an entry cannot be removed.
    pub fn clear_landfill(&self) -> Result<()> {
        self.clear(&self.tree.root.fd.open_directory(LANDFILL)?, None)
    }

    /// Empties a directory recursively. `parent` is its gfid, if handles of its subdirectories can refer to
    /// it.
    fn clear(&self, folder: &Fd, parent: Option<Gfid>) -> Result<()> {
        loop {
            let names = folder.names(|_| true, BATCH)?;
            names.iter().try_for_each(|name| self.clear_entry(folder, parent, name))?;
            if names.len() < BATCH {
                return Ok(());
            }
        }
    }

    fn clear_entry(&self, folder: &Fd, parent: Option<Gfid>, name: &[u8]) -> Result<()> {
        let object = Object::within(folder, name);
        let gfid = object.xattr(brick::GFID)?.and_then(|bytes| Gfid::try_from(bytes).ok());
        let stat = object.stat()?;
        // Self-heal may have recreated the gfid elsewhere. The handle then belongs to that copy.
        let has_handle = if FileType::from_raw_mode(stat.st_mode).is_dir() {
            self.clear(&folder.open_directory(name)?, gfid)?;
            folder.unlink(name, AtFlags::REMOVEDIR)?;
            gfid.zip(parent).is_some_and(|(own, parent)| self.tree.is_at(&own, &parent, name))
        } else {
            folder.unlink(name, AtFlags::empty())?;
            stat.st_nlink == LINKS_OF_ONE_NAME
        };
        let Some(gfid) = gfid.filter(|_| has_handle) else { return Ok(()) };
        self.tree.forget(&gfid);
        match self.tree.remove(&gfid) {
            Err(Errno::NOENT) => Ok(()),
            other => other,
        }
    }
}
