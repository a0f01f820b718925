//! Migrates symbolic links, FIFOs, sockets and devices (`migrate_special_files`). There are no phases: the
//! inode is recreated with its gfid and then removed from the source. An interrupted migration leaves two
//! equal inodes, and is simply repeated.

use gluster_format::dict::Dict;
use gluster_format::iatt::Iatt;
use gluster_sets::brick_set::BrickSet;
use gluster_sets::errno::{ensure, optional};
use gluster_sets::inode::{SYMBOLIC_LINK, kind};
use gluster_sets::keys::ONLY_LINK_FILE;
use gluster_sets::operation::{Loc, NewInode};

use super::record::Name;
use crate::volume::entry_ops::gfid_xdata;
use crate::volume::subvolume_inode::{SubvolumeInode, dht_caller};
use crate::{Errno, Result};

pub(super) async fn migrate(source: SubvolumeInode<'_>, to: usize, names: &[Name]) -> Result<()> {
    let destination = SubvolumeInode { at: to, ..source };
    let epoch = source.volume.transport.epoch();
    let attributes = source.lookup().await?.attributes;
    let target = read_target(source, &attributes).await?;
    let missing = remove_link_files(destination, names).await?;
    for name in missing {
        create(destination, name, &attributes, &target).await?;
    }
    destination.chown(&attributes).await?;
    destination.replace_xattrs(&source.xattrs().await?).await?;
    if kind(attributes.mode) != SYMBOLIC_LINK {
        destination.chmod(attributes.mode).await?;
    }
    destination.set_times(&attributes).await?;
    destination.sync_names(names).await?;
    let copies = destination.inspect().await?;
    let identity = |found: &Iatt| (found.mode, found.rdev, found.uid, found.gid);
    let now = optional(source.lookup().await)?
        .map_or_else(|| identity(&attributes), |found| identity(&found.attributes));
    let equal = copies.iter().filter(|copy| identity(&copy.attributes) == now).count();
    if equal != destination.subvolume().member_count()
        || read_target(destination, &attributes).await? != target
    {
        return Err(Errno::BUSY);
    }
    for (parent, name) in names {
        // If the source has lost a name, an application removed it, so remove it from the destination.
        let loser = if source.has_name(*parent, name).await? { source } else { destination };
        ensure(source.volume.transport.epoch() == epoch, Errno::NOTCONN)?;
        loser.unlink(*parent, name, &[]).await?;
    }
    source.sync_names(names).await
}

/// Returns those of `names` that must still be created on the destination.
async fn remove_link_files<'n>(destination: SubvolumeInode<'_>, names: &'n [Name]) -> Result<Vec<&'n Name>> {
    let mut missing = Vec::new();
    for entry @ (parent, name) in names {
        match optional(destination.subvolume().lookup(&dht_caller(), Loc::Name(*parent, name)).await)? {
            Some(found) if found.is_link_file() => {
                let link_file = SubvolumeInode { gfid: found.attributes.gfid, ..destination };
                link_file.unlink(*parent, name, &[ONLY_LINK_FILE]).await?;
            }
            Some(found) if found.attributes.gfid == destination.gfid => continue,
            Some(_) => return Err(Errno::EXIST),
            None => {}
        }
        missing.push(entry);
    }
    Ok(missing)
}

async fn create(file: SubvolumeInode<'_>, (parent, name): &Name, like: &Iatt, target: &[u8]) -> Result<()> {
    let (inode, xdata) = if optional(file.lookup().await)?.is_some() {
        (NewInode::FurtherName { kind: kind(like.mode) }, Dict::default())
    } else if kind(like.mode) == SYMBOLIC_LINK {
        (NewInode::SymbolicLink { target, umask: 0 }, gfid_xdata(file.gfid))
    } else {
        (
            NewInode::Node { mode: like.mode, umask: 0, dev: like.device_number().into() },
            gfid_xdata(file.gfid),
        )
    };
    file.make((*parent, name), inode, xdata).await
}

/// The target of a symbolic link; empty for any other file type.
async fn read_target(file: SubvolumeInode<'_>, attributes: &Iatt) -> Result<Vec<u8>> {
    if kind(attributes.mode) != SYMBOLIC_LINK {
        return Ok(Vec::new());
    }
    let targets = file.subvolume().targets_of_copies(file.members(), &dht_caller(), file.gfid).await;
    targets.require(file.members())?;
    targets.into_best(BrickSet::NONE)
}
