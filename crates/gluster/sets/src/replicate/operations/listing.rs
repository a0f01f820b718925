//! Lists a directory from one replica with good entries.

use gluster_format::Gfid;
use gluster_format::fop::{Entry, EntryPlus, Listing, OpenDir, OpenedFd, ReadDir, Release, Request};
use gluster_format::rpc::Caller;

use crate::brick_set::BrickSet;
use crate::errno::ensure;
use crate::operation::{Aspect, ListedEntry, READDIR_BYTES, listing_xdata};
use crate::replicate::Replicate;
use crate::{Errno, Inode, Result};

/// A directory that is open on one replica.
#[derive(Debug)]
pub struct OpenDirectory {
    gfid: Gfid,
    replica: usize,
    fd: i64,
    /// The connection on which `fd` is valid. A later one may give the number to another directory.
    connection: Option<u32>,
    offset: u64,
}

impl Replicate {
    fn connection_to(&self, replica: usize) -> Option<u32> {
        self.transport.connection(self.bricks[replica].number)
    }

    pub async fn open_directory(&self, caller: &Caller<'_>, directory: &Inode) -> Result<OpenDirectory> {
        let gfid = directory.gfid;
        let request = |_| Request::OpenDir(OpenDir { gfid, ..OpenDir::default() });
        let (replica, answer) = self.read_from(directory, caller, Aspect::Data, request).await?;
        let fd = answer.body::<OpenedFd>()?.fd;
        Ok(OpenDirectory { gfid, replica, fd, connection: self.connection_to(replica), offset: 0 })
    }

    pub async fn read_directory(
        &self,
        caller: &Caller<'_>,
        directory: &mut OpenDirectory,
        is_bare: bool,
    ) -> Result<Vec<ListedEntry>> {
        let OpenDirectory { gfid, replica, fd, connection, offset } = *directory;
        ensure(connection == self.connection_to(replica), Errno::NOTCONN)?;
        let request = |_| {
            let read = ReadDir { gfid, fd, offset, size: READDIR_BYTES, ..ReadDir::default() };
            match is_bare {
                true => Request::ReadDir(read),
                false => Request::ReadDirP(ReadDir { xdata: listing_xdata(self.requested_xattrs), ..read }),
            }
        };
        let one = BrickSet::one(replica);
        let answer = self.call(one, caller, &[], request).await.into_best(one)?;
        if is_bare {
            let Listing(entries) = answer.body::<Listing<Entry<'_>>>()?;
            directory.offset = entries.last().map_or(offset, |last| last.offset);
            return Ok(entries.iter().map(ListedEntry::bare).collect());
        }
        let Listing(entries) = answer.body::<Listing<EntryPlus<'_>>>()?;
        directory.offset = entries.last().map_or(offset, |last| last.offset);
        Ok(entries.into_iter().map(|entry| ListedEntry::new(entry, replica, self.requested_xattrs)).collect())
    }

    pub fn close_directory(&self, OpenDirectory { gfid, replica, fd, connection, .. }: OpenDirectory) {
        if connection == self.connection_to(replica) {
            let request = |_| Request::ReleaseDir(Release { gfid, fd, ..Release::default() });
            self.send(BrickSet::one(replica), &Caller::default(), request);
        }
    }
}
