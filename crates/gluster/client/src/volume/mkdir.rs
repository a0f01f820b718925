//! Creates a directory on all subvolumes. One that is down gets no hash range, and a later lookup creates its copy.

use std::sync::Arc;

use futures_util::future::join_all;
use gluster_format::dict::{Dict, Value};
use gluster_format::iatt::Iatt;
use gluster_format::rpc::Caller;
use gluster_format::{Gfid, shard};
use gluster_sets::brick_set::BrickSet;
use gluster_sets::errno::optional;
use gluster_sets::inode::Inode;
use gluster_sets::keys::internal_xdata;
use gluster_sets::layout::{Layout, MDS};
use gluster_sets::operation::{Loc, NewEntry, NewInode};

use super::Volume;
use super::entry_ops::gfid_xdata;
use super::{ATIME, CTIME, MTIME, PARENT_TIMES, as_directory};
use crate::{Errno, Result};

impl Volume {
    /// Creates a directory with the given gfid. Retries keep the gfid, because a replica with an outdated
    /// layout may have accepted an earlier attempt.
    pub(crate) async fn mkdir(
        &self,
        caller: &Caller<'_>,
        parent: &Inode,
        name: &[u8],
        mode: (u32, u32),
        gfid: Gfid,
    ) -> Result<(Arc<Inode>, Iatt)> {
        let caller = &self.with_timestamp(caller, CTIME | MTIME | ATIME | PARENT_TIMES);
        let parent_layout = self.layout(caller, parent).await?;
        let hashed = self.hashed_subvolume(&parent_layout, name)?;
        if parent_layout.ranges.contains(&None) {
            Box::pin(self.heal_directory_path_for(caller, parent.gfid)).await?;
        }
        let make = async {
            if parent_layout.is_migrating() {
                // An interrupted mkdir may have left the directory on the name's previous hashed subvolume.
                for found in self.lookup_on_all(caller, Loc::Name(parent.gfid, name)).await {
                    if optional(found)?.is_some_and(|found| found.attributes.gfid != gfid) {
                        return Err(Errno::EXIST);
                    }
                }
            }
            let placement = (&*parent_layout, hashed);
            let (attributes, absent) =
                self.mkdir_everywhere(caller, parent.gfid, name, mode, gfid, placement).await?;
            // A heal creates the missing copies and the layout, but only if every subvolume replies.
            if !absent.is_empty() && !absent.iter().any(|at| self.health().is_down(*at)) {
                return Ok((attributes, None));
            }
            let layout = self.child_layout(&absent, gfid, (parent.gfid, name), hashed).await;
            let held = self.namespace().lock_layout(&absent, gfid).await?;
            let written = self.write_ranges(gfid, &layout, false).await;
            self.namespace().unlock_layout(held);
            written.map(|()| (attributes, Some(layout)))
        };
        let made = self.namespace().with_name(hashed, (parent.gfid, name), make).await;
        let (attributes, layout) = match made {
            // The brick rejected the request because our layout of the parent is outdated.
            Err(Errno::IO) => {
                self.newer_layout(caller, parent, &parent_layout).await?;
                return Box::pin(self.mkdir(caller, parent, name, mode, gfid)).await;
            }
            made => made?,
        };
        let inode = self.register_new_inode(hashed, &attributes, BrickSet::NONE);
        inode.set_readable(hashed, None);
        inode.set_name(parent.gfid, name);
        match layout {
            Some(layout) => inode.set_layout(layout, self.transport.now().0),
            // Heal after unlocking, because the parent may need a new layout. The directory exists even if this
            // fails, and the next lookup tries again.
            None => drop(Box::pin(self.heal_directory_path_for(caller, gfid)).await),
        }
        Ok((inode, as_directory(attributes)))
    }

    /// Creates the directory on the hashed subvolume, which becomes its MDS, and then on the others. Also
    /// returns those that have not made it.
    async fn mkdir_everywhere(
        &self,
        caller: &Caller<'_>,
        parent: Gfid,
        name: &[u8],
        mode: (u32, u32),
        gfid: Gfid,
        (parent_layout, hashed): (&Layout, usize),
    ) -> Result<(Iatt, Vec<usize>)> {
        let mut xdata = Self::create_xdata(parent_layout, hashed, gfid);
        xdata.push(MDS.as_bytes(), Value::Binary(vec![0; 4].into()));
        let attributes = self.mkdir_at(caller, hashed, (parent, name), mode, gfid, xdata).await?;
        let others = (0..self.subvolumes.len()).filter(|at| *at != hashed);
        let made =
            others.clone().map(|at| self.mkdir_at(caller, at, (parent, name), mode, gfid, gfid_xdata(gfid)));
        let mut absent = Vec::new();
        for (at, made) in others.zip(join_all(made).await) {
            match made {
                // Another client's lookup may have healed the directory onto this subvolume already.
                Ok(_) | Err(Errno::EXIST) => {}
                Err(Errno::NOENT | Errno::STALE) => absent.push(at),
                Err(Errno::NOTCONN) if self.health().is_down(at) => absent.push(at),
                // The hashed subvolume has decided on the quota, which does not apply to the heal that follows.
                Err(Errno::DQUOT) => absent.push(at),
                Err(errno) => return Err(errno),
            }
        }
        Ok((attributes, absent))
    }

    async fn mkdir_at(
        &self,
        caller: &Caller<'_>,
        at: usize,
        (parent, name): (Gfid, &[u8]),
        (mode, umask): (u32, u32),
        gfid: Gfid,
        mut xdata: Dict<'static>,
    ) -> Result<Iatt> {
        if shard::is_internal_directory(gfid) {
            // Removing a sharded file needs these, so they may use the space that `storage.reserve` keeps free.
            xdata.pairs.extend(internal_xdata().pairs);
        }
        self.prepare_name(at, (parent, name)).await;
        let entry = NewEntry::new((parent, name), gfid, xdata);
        Ok(self.subvolumes[at]
            .make_inode(caller, &entry, NewInode::Directory { mode, umask })
            .await?
            .attributes)
    }
}
