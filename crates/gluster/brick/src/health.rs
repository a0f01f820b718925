//! The disk health check, and cleanup of `.glusterfs/landfill`.

use gluster_format::{Gfid, brick};
use rustix::fs::{AtFlags, FileType, Mode, OFlags};
use rustix::io::{Errno, Result};

use crate::Brick;
use crate::disk::Fd;
use crate::entry_ops::LINKS_OF_ONE_NAME;
use crate::object::Object;

/// The file that the health check writes and reads back.
const HEALTH_CHECK_FILE: &[u8] = b".glusterfs/health_check";

/// A forced RMDIR moves the directory here with its contents, for later deletion.
const LANDFILL: &[u8] = b".glusterfs/landfill";

/// How often a brick process empties its landfill. Until then clients find the files in it by their gfids, which
/// delays the deletion of their shards.
pub const LANDFILL_INTERVAL: std::time::Duration = std::time::Duration::from_secs(1);

/// How many names of one directory are held in memory while it is emptied.
const BATCH: usize = 4096;

impl Brick {
    /// Writes `pattern` to the health check file and reads it back, as upstream does.
    ///
    /// # Errors
    /// If the write or the read fails, or the data differs (EIO). A full disk is healthy: clients need the brick
    /// to read files, and to delete them.
    pub fn check_health(&self, pattern: &[u8]) -> Result<()> {
        match self.write_and_read_back(pattern) {
            Err(Errno::NOSPC | Errno::DQUOT) => Ok(()),
            result => result,
        }
    }

    fn write_and_read_back(&self, pattern: &[u8]) -> Result<()> {
        let flags = OFlags::CREATE | OFlags::TRUNC | OFlags::RDWR;
        let file = self.tree.root.fd.open(HEALTH_CHECK_FILE, flags, Mode::from_raw_mode(0o644))?;
        if file.write(0, pattern)? == pattern.len() && file.read(0, pattern.len())? == pattern {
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
        self.clear_directory(&self.tree.root.fd.open_directory(LANDFILL)?, None)
    }

    /// Empties a directory recursively. `parent` is its gfid, if handles of its subdirectories can refer to
    /// it.
    fn clear_directory(&self, directory: &Fd, parent: Option<Gfid>) -> Result<()> {
        loop {
            let names = directory.names(|_| true, BATCH)?;
            names.iter().try_for_each(|name| self.clear_entry(directory, parent, name))?;
            if names.len() < BATCH {
                return Ok(());
            }
        }
    }

    fn clear_entry(&self, directory: &Fd, parent: Option<Gfid>, name: &[u8]) -> Result<()> {
        let object = Object::within(directory, name);
        let gfid = object.xattr(brick::GFID)?.and_then(|bytes| Gfid::try_from(bytes).ok());
        let stat = object.stat()?;
        // Self-heal may have recreated the gfid elsewhere. The handle then belongs to that copy.
        let has_handle = if FileType::from_raw_mode(stat.st_mode).is_dir() {
            self.clear_directory(&directory.open_directory(name)?, gfid)?;
            directory.unlink(name, AtFlags::REMOVEDIR)?;
            gfid.zip(parent).is_some_and(|(own, parent)| self.tree.points_to(&own, &parent, name))
        } else {
            directory.unlink(name, AtFlags::empty())?;
            stat.st_nlink == LINKS_OF_ONE_NAME
        };
        let Some(gfid) = gfid.filter(|_| has_handle) else { return Ok(()) };
        self.tree.evict(&gfid);
        match self.tree.remove(&gfid) {
            Err(Errno::NOENT) => Ok(()),
            other => other,
        }
    }
}

#[cfg(test)]
mod tests {
    use rustix::fs::{CWD, FileType, Mode, makedev, mknodat};
    use rustix::io::Errno;

    use crate::Policy;
    use crate::test_brick::TestBrick;

    #[test]
    fn a_full_disk_is_healthy_but_one_that_loses_data_is_not() {
        let (full, null) = (makedev(1, 7), makedev(1, 3));
        for (device, expected) in [(full, Ok(())), (null, Err(Errno::IO))] {
            let Some(brick) = TestBrick::new("a_full_disk_is_healthy", Policy::default()) else { return };
            let path = brick.path_of(".glusterfs/health_check");
            mknodat(CWD, path, FileType::CharacterDevice, Mode::RWXU, device).unwrap();
            assert_eq!(brick.check_health(b"pattern"), expected);
        }
    }
}
