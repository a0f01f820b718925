//! Changes of a directory's entries.

use gluster_format::Gfid;
use gluster_format::iatt::Iatt;
use gluster_format::rpc::Caller;

use super::{Subvolume, on_set};
use crate::Result;
use crate::operation::{CreatedFile, MadeInode, NewEntry, NewFile, NewInode, Removal};

impl Subvolume {
    pub async fn create(
        &self,
        caller: &Caller<'_>,
        entry: &NewEntry<'_>,
        file: NewFile,
    ) -> Result<CreatedFile> {
        on_set!(self, |set| set.create(caller, entry, file))
    }

    pub async fn make_inode(
        &self,
        caller: &Caller<'_>,
        entry: &NewEntry<'_>,
        inode: NewInode<'_>,
    ) -> Result<MadeInode> {
        on_set!(self, |set| set.make_inode(caller, entry, inode))
    }

    /// Gives an inode another name, and returns its attributes.
    pub async fn link(&self, caller: &Caller<'_>, entry: &NewEntry<'_>) -> Result<Iatt> {
        on_set!(self, |set| set.link(caller, entry))
    }

    pub async fn unlink(&self, caller: &Caller<'_>, removal: &Removal<'_>) -> Result<()> {
        on_set!(self, |set| set.unlink(caller, removal))
    }

    /// `directory` is the inode that has the name, and is locked against new entries. With `is_recursive`, its contents
    /// are removed too.
    pub async fn rmdir(
        &self,
        caller: &Caller<'_>,
        removal: &Removal<'_>,
        directory: Gfid,
        is_recursive: bool,
    ) -> Result<()> {
        on_set!(self, |set| set.rmdir(caller, removal, directory, is_recursive))
    }

    /// Renames the first of `names` to the second. A `replaced_directory` is locked against new entries. Fails with
    /// ENOTCONN unless `is_allowed` holds on the connections on which the bricks get the rename.
    pub async fn rename(
        &self,
        caller: &Caller<'_>,
        names: [(Gfid, &[u8]); 2],
        replaced_directory: Option<Gfid>,
        is_allowed: &(dyn Fn() -> bool + Sync),
    ) -> Result<()> {
        on_set!(self, |set| set.rename(caller, names, replaced_directory, is_allowed))
    }

    /// Records that the disconnected bricks are out of date for a name, or for all names of `parent` if `name` is empty.
    pub async fn blame_absent_bricks(&self, caller: &Caller<'_>, parent: Gfid, name: &[u8]) -> Result<()> {
        on_set!(self, |set| set.blame_absent_bricks(caller, parent, name))
    }

    /// Removes a directory from the bricks that have it empty and without a gfid.
    pub async fn remove_half_made_directory(&self, caller: &Caller<'_>, parent: Gfid, name: &[u8]) {
        on_set!(self, |set| set.remove_half_made_directory(caller, parent, name))
    }
}
