//! Finds a directory's subdirectories with READDIR, so that `fix-layout` does not read the inode of every file.

use std::collections::BTreeSet;

use gluster_format::Gfid;
use gluster_format::brick::ANONYMOUS_INODE_DIR_PREFIX;
use gluster_format::fop::{Entry, Listing, OpenDir, OpenedFd, ReadDir, Release, Reply, Request};

use crate::Errno;
use crate::brick_set::BrickSet;
use crate::inode::Inode;
use crate::replicate::{Loc, TransactionType};
use crate::subvolume::Subvolume;
use crate::volume::entry_ops::is_directory;
use crate::volume::listing::{DT_DIR, READDIR_BYTES};
use crate::volume::rebalance::crawl::Rebalancer;
use crate::volume::subvolume_inode::dht_caller;

/// The `d_type` of every entry on a file system that stores none, such as XFS with `ftype=0`.
const DT_UNKNOWN: u32 = 0;

/// Names of directories with their gfids. The gfid is zero where a lookup did not show it.
type Subdirectories = BTreeSet<(Vec<u8>, Gfid)>;

impl Rebalancer<'_> {
    /// Adds the subdirectories that `directory` has on subvolume `at` to `known`, unless their names are there.
    pub(super) async fn add_subdirectories(
        self,
        directory: &Inode,
        at: usize,
        known: &mut Subdirectories,
    ) -> Result<(), Errno> {
        let (subvolume, gfid) = (&self.volume.subvolumes[at], directory.gfid);
        let open = |_| Request::OpenDir(OpenDir { gfid, ..OpenDir::default() });
        let (member, opened) =
            subvolume.read_from(directory, &dht_caller(), TransactionType::Data, open).await?;
        let (brick, fd) = (BrickSet::one(member), opened.decode::<Reply<'_, OpenedFd>>()?.0.body.fd);
        let list = async {
            let mut offset: u64 = 0;
            loop {
                let read = |_| {
                    Request::ReadDir(ReadDir { gfid, fd, offset, size: READDIR_BYTES, ..ReadDir::default() })
                };
                let page = subvolume.call(brick, &dht_caller(), &[], read).await.into_best(brick)?;
                let entries = page.decode::<Reply<'_, Listing<Entry<'_>>>>()?.0.body.0;
                let Some(last) = entries.last() else { return Ok(()) };
                offset = last.offset;
                for entry in entries.iter().filter(|entry| may_be_subdirectory(entry)) {
                    add(subvolume, gfid, entry.name.to_vec(), known).await;
                }
            }
        };
        let listed = list.await;
        subvolume
            .send(brick, &dht_caller(), |_| Request::ReleaseDir(Release { gfid, fd, ..Release::default() }));
        listed
    }
}

fn may_be_subdirectory(entry: &Entry<'_>) -> bool {
    matches!(entry.kind, DT_DIR | DT_UNKNOWN)
        && !matches!(&*entry.name, b"." | b"..")
        && !entry.name.starts_with(ANONYMOUS_INODE_DIR_PREFIX.as_bytes())
}

async fn add(subvolume: &Subvolume, parent: Gfid, name: Vec<u8>, known: &mut Subdirectories) {
    if known.range((name.clone(), Gfid::default())..).next().is_some_and(|(other, _)| *other == name) {
        return;
    }
    match subvolume.lookup(&dht_caller(), Loc::Name(parent, &name)).await {
        Ok(found) => known.extend(is_directory(&found.attributes).then_some((name, found.attributes.gfid))),
        // The crawl looks the name up again, and reports any error with its path.
        Err(_) => known.extend([(name, Gfid::default())]),
    }
}
