//! `glusterfs.dht.nuke`: removes a directory with everything below it. Each brick moves its copy to the landfill and
//! deletes it in the background.

use std::sync::Arc;

use gluster_format::ROOT;
use gluster_format::dict::Dict;
use gluster_format::rpc::Caller;
use gluster_sets::errno::{ensure, optional};
use gluster_sets::healer_client::HealerClient;
use gluster_sets::operation::{Loc, Removal};

use super::Volume;
use super::lookup::is_complete;
use super::{CTIME, PARENT_TIMES};
use crate::{Errno, Inode, Result};

impl Volume {
    /// Only root may do this, because it skips the permission checks on the contents.
    pub(crate) async fn remove_tree(&self, caller: &Caller<'_>, directory: &Inode) -> Result<()> {
        ensure(directory.is_directory(), Errno::OPNOTSUPP)?;
        if caller.uid != 0 || directory.gfid == ROOT {
            return Err(Errno::PERM);
        }
        let (parent, name) = self.name_of(caller, directory).await?;
        let caller = &self.with_timestamp(caller, CTIME | PARENT_TIMES);
        let entry = self.entry(caller, &parent, &name).await?;
        let remove = async {
            self.confirm_layout(&entry).await?;
            let found = self.lookup_on_all(caller, Loc::Name(parent.gfid, &name)).await;
            ensure(is_complete(&found), Errno::NOTCONN)?;
            if found.iter().flatten().any(|found| found.attributes.gfid != directory.gfid) {
                return Err(Errno::STALE);
            }
            let removal = Removal::new((parent.gfid, &name), Dict::default());
            for at in (0..self.subvolumes.len()).filter(|at| *at != entry.hashed).chain([entry.hashed]) {
                optional(self.subvolumes[at].rmdir(caller, &removal, directory.gfid, true).await)?;
            }
            Ok(())
        };
        self.namespace().with_name(entry.hashed, (parent.gfid, &name), remove).await
    }

    /// A directory's parent and name, from the first brick whose path for it is current.
    async fn name_of(&self, caller: &Caller<'_>, directory: &Inode) -> Result<(Arc<Inode>, Vec<u8>)> {
        for number in self.subvolumes[directory.subvolume()].brick_numbers() {
            let path = HealerClient::new(&self.transport, number).path(directory.gfid).await;
            let mut inode = self.root(caller).await?.0;
            for name in path.split(|byte| *byte == b'/').skip(1).filter(|name| !name.is_empty()) {
                let found = optional(self.lookup(caller, &inode, name).await)?;
                let Some((child, _)) = found else { break };
                if child.gfid == directory.gfid {
                    return Ok((inode, name.to_vec()));
                }
                inode = child;
            }
        }
        Err(Errno::NOENT)
    }
}
