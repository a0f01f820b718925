//! Migrates symbolic links, FIFOs, sockets and devices (`migrate_special_files`). There are no phases: the
//! inode is recreated with its gfid and then removed from the source. An interrupted migration leaves two
//! equal inodes, and is simply repeated.

use gluster_format::fop::{Link, MkNod, ReadLink, Reply, Request, SymLink, Target};
use gluster_format::iatt::Iatt;

use super::record::Name;
use crate::Errno;
use crate::inode::{SYMBOLIC_LINK, kind};
use crate::members::Members;
use crate::replicate::Place;
use crate::volume::instance::{Instance, ONLY_LINK_FILE, maintainer, optional};
use crate::volume::names::new_gfid;

pub(super) async fn migrate(source: Instance<'_>, to: usize, names: &[Name]) -> Result<(), Errno> {
    let destination = Instance { at: to, ..source };
    let epoch = source.volume.port.epoch();
    let attributes = source.lookup().await?.attributes;
    let target = read_target(source, &attributes).await?;
    let missing = clear_the_way(destination, names).await?;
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
    let essence = |found: &Iatt| (found.mode, found.rdev, found.uid, found.gid);
    let now = optional(source.lookup().await)?
        .map_or_else(|| essence(&attributes), |found| essence(&found.attributes));
    let equal = copies.iter().filter(|copy| essence(&copy.attributes) == now).count();
    if equal != destination.subvolume().size() || read_target(destination, &attributes).await? != target {
        return Err(Errno::BUSY);
    }
    for (parent, name) in names {
        // If the source has lost a name, an application removed it, so remove it from the destination.
        let loser = if source.has_name(*parent, name).await? { source } else { destination };
        if source.volume.port.epoch() != epoch {
            return Err(Errno::NOTCONN);
        }
        loser.unlink(*parent, name, &[]).await?;
    }
    source.sync_names(names).await
}

/// Removes the destination's link files for `names`, and returns the names that it then lacks.
async fn clear_the_way<'n>(destination: Instance<'_>, names: &'n [Name]) -> Result<Vec<&'n Name>, Errno> {
    let mut missing = Vec::new();
    for entry @ (parent, name) in names {
        match optional(destination.subvolume().lookup(&maintainer(), Place::Name(*parent, name)).await)? {
            Some(found) if found.is_link() => {
                Instance { gfid: found.attributes.gfid, ..destination }
                    .unlink(*parent, name, &[ONLY_LINK_FILE])
                    .await?;
            }
            Some(found) if found.attributes.gfid == destination.gfid => continue,
            Some(_) => return Err(Errno::EXIST),
            None => {}
        }
        missing.push(entry);
    }
    Ok(missing)
}

async fn create(file: Instance<'_>, (parent, name): &Name, like: &Iatt, target: &[u8]) -> Result<(), Errno> {
    let (parent, name, xdata) = (*parent, &name[..], new_gfid(file.gfid));
    let request = if optional(file.lookup().await)?.is_some() {
        Request::Link(Link { gfid: file.gfid, new_parent: parent, new_name: name.into(), ..Link::default() })
    } else if kind(like.mode) == SYMBOLIC_LINK {
        Request::SymLink(SymLink { parent, name: name.into(), umask: 0, target: target.into(), xdata })
    } else {
        let dev = like.device_number().into();
        Request::MkNod(MkNod { parent, dev, mode: like.mode, umask: 0, name: name.into(), xdata })
    };
    file.create(parent, name, kind(like.mode), request).await
}

/// The target of a symbolic link; empty for any other file type.
async fn read_target(file: Instance<'_>, attributes: &Iatt) -> Result<Vec<u8>, Errno> {
    if kind(attributes.mode) != SYMBOLIC_LINK {
        return Ok(Vec::new());
    }
    let request = |_| Request::ReadLink(ReadLink { gfid: file.gfid, size: 4096, ..ReadLink::default() });
    let answer = file.ask(file.members(), &[], request).await?.into_best(Members::NONE)?;
    Ok(answer.read::<Reply<'_, Target<'_>>>()?.0.body.path.into_owned())
}
