//! Reads directories and heal indices on a single brick, with the healer's credentials.

use gluster_format::dict::Value;
use gluster_format::fop::{
    Entry, GetXattr, Listing, OpenDir, OpenedFd, ReadDir, Release, Reply, Request, RmDir, Unlink, Values,
};
use gluster_format::{Gfid, ROOT};

use crate::Errno;
use crate::brick_set::BrickSet;
use crate::replicate::Replicate;

/// The size of one READDIR request.
const READDIR_BYTES: u32 = 128 << 10;

/// The virtual xattr that returns the gfid of a brick's index of inodes with pending counts
/// (`indices/xattrop`).
pub(super) const PENDING_INDEX: &str = "glusterfs.xattrop_index_gfid";

/// The virtual xattr that returns the gfid of a brick's index of dirty inodes (`indices/dirty`).
pub(super) const DIRTY_INDEX: &str = "glusterfs.xattrop_dirty_gfid";

/// The virtual xattr that returns the gfid of a brick's granular entry index, which has a subdirectory per
/// directory (`indices/entry-changes`).
pub(super) const ENTRY_CHANGES_INDEX: &str = "glusterfs.xattrop_entry_changes_gfid";

/// An open directory on one brick, with the READDIR position.
pub(super) struct DirectoryReader {
    member: usize,
    gfid: Gfid,
    fd: i64,
    offset: u64,
}

impl Replicate {
    pub(super) async fn open_directory(&self, member: usize, gfid: Gfid) -> Result<DirectoryReader, Errno> {
        let one = BrickSet::one(member);
        let request = |_| Request::OpenDir(OpenDir { gfid, ..OpenDir::default() });
        let answer = self.call(one, &self.healer_caller(), &[], request).await.into_best(one)?;
        let fd = answer.decode::<Reply<'_, OpenedFd>>()?.0.body.fd;
        Ok(DirectoryReader { member, gfid, fd, offset: 0 })
    }

    /// Reads the next batch of names. Returns `None` at the end, and closes the directory.
    pub(super) async fn next_names(&self, list: &mut DirectoryReader) -> Result<Option<Vec<Vec<u8>>>, Errno> {
        let &mut DirectoryReader { member, gfid, fd, offset } = list;
        let one = BrickSet::one(member);
        let request =
            |_| Request::ReadDir(ReadDir { gfid, fd, offset, size: READDIR_BYTES, ..ReadDir::default() });
        let answer = self.call(one, &self.healer_caller(), &[], request).await.into_best(one);
        let close = |_| Request::ReleaseDir(Release { gfid, fd, ..Release::default() });
        let answer = answer.inspect_err(|_| self.send(one, &self.healer_caller(), close))?;
        let entries = answer.decode::<Reply<'_, Listing<Entry<'_>>>>()?.0.body.0;
        let Some(last) = entries.last() else {
            self.send(one, &self.healer_caller(), close);
            return Ok(None);
        };
        list.offset = last.offset;
        let names = entries.iter().map(|entry| entry.name.to_vec());
        Ok(Some(names.filter(|name| !matches!(&**name, b"." | b"..")).collect()))
    }

    /// The gfid of one of a brick's index directories.
    pub(super) async fn index_gfid(&self, member: usize, index_key: &str) -> Result<Gfid, Errno> {
        let one = BrickSet::one(member);
        let request = |_| {
            let (name, name_bytes) = (index_key.as_bytes().into(), index_key.len() as u32);
            Request::GetXattr(GetXattr { gfid: ROOT, name_bytes, name, ..GetXattr::default() })
        };
        let answer = self.call(one, &self.healer_caller(), &[], request).await.into_best(one)?;
        let values = answer.decode::<Reply<'_, Values<'_>>>()?.0.body.values;
        let gfid = values.get(index_key).and_then(Value::as_bytes).and_then(|bytes| bytes.try_into().ok());
        gfid.ok_or(Errno::IO)
    }

    /// Removes an entry from an index or from the anonymous inode directory.
    pub(super) async fn remove_internal_entry(
        &self,
        member: usize,
        parent: Gfid,
        name: &[u8],
        is_directory: bool,
    ) {
        let request = |_| match is_directory {
            true => Request::RmDir(RmDir { parent, flags: 1, name: name.into(), ..RmDir::default() }),
            false => Request::Unlink(Unlink { parent, name: name.into(), ..Unlink::default() }),
        };
        // If the removal fails, the next crawl retries it.
        self.call(BrickSet::one(member), &self.healer_caller(), &[], request).await;
    }
}
