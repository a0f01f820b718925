//! Finds what has a name, on whichever subvolume it is.

use std::sync::Arc;

use gluster_format::Gfid;
use gluster_format::fop::{Lookup, Request, Stat};
use gluster_format::iatt::Iatt;
use gluster_format::rpc::Caller;

use super::Volume;
use super::instance::{maintainer, optional};
use super::moving::is_phase_one;
use super::names::{is_directory, new_gfid};
use crate::Errno;
use crate::inode::Inode;
use crate::replicate::{Found, Place};

/// How often an operation begins again because another client has changed its names under it. Then it fails with ESTALE.
pub(super) const ATTEMPTS_MAX: usize = 16;

/// The subvolume whose file counts, of those that have answered a lookup of one name or gfid.
pub(super) fn file_among(found: &[Result<Found, Errno>], hashed: Option<usize>) -> Option<(usize, &Found)> {
    let there = || found.iter().enumerate().filter_map(|(at, found)| Some((at, found.as_ref().ok()?)));
    let named = there().find(|(at, _)| Some(*at) == hashed).map(|(_, found)| found.attributes.gfid);
    // An interrupted rename can leave two files. A source in phase 1 is outdated as soon as its destination is no link file any more.
    let rank = |found: &Found| (Some(found.attributes.gfid) != named, is_phase_one(&found.attributes));
    there().filter(|(_, found)| !found.is_link()).min_by_key(|(_, found)| rank(found))
}

/// Whether every subvolume has said what it has.
pub(super) fn is_complete(found: &[Result<Found, Errno>]) -> bool {
    !found.iter().any(|found| matches!(found, Err(Errno::NOTCONN | Errno::IO)))
}

impl Volume {
    /// What has a name in a directory.
    ///
    /// # Errors
    /// NOENT if nothing has; NOTCONN, IO, STALE.
    pub async fn lookup(
        &self,
        caller: &Caller<'_>,
        parent: &Inode,
        name: &[u8],
    ) -> Result<(Arc<Inode>, Iatt), Errno> {
        for _ in 0..ATTEMPTS_MAX {
            match self.look_up_once(caller, parent, name).await {
                Err(Errno::AGAIN | Errno::NODATA) => Box::pin(self.settle_name(parent, name)).await?,
                // A power cut has undone its removal, unless this lookup has only overtaken that.
                Ok((inode, attributes)) if inode.is_nameless() => {
                    if Box::pin(self.instance(inode.subvolume(), inode.gfid).has_name(parent.gfid, name))
                        .await?
                    {
                        inode.regain_name();
                    }
                    return Ok((inode, attributes));
                }
                found => return found,
            }
        }
        Err(Errno::STALE)
    }

    /// Fails with AGAIN if the subvolumes' answers do not fit together, and with NODATA if one has the name without a gfid.
    async fn look_up_once(
        &self,
        caller: &Caller<'_>,
        parent: &Inode,
        name: &[u8],
    ) -> Result<(Arc<Inode>, Iatt), Errno> {
        let layout = self.layout(caller, parent).await?;
        let place = Place::Name(parent.gfid, name);
        let Some(mut at) = layout.subvolume(name) else { return Box::pin(self.search(caller, place)).await };
        let hashed = at;
        let elsewhere =
            |has_link| Box::pin(self.look_elsewhere(caller, (parent.gfid, name), hashed, has_link));
        let mut found = match self.subvolumes[at].lookup(caller, place).await {
            Err(Errno::NOENT | Errno::STALE) if self.is_distributed() => return elsewhere(false).await,
            found => found?,
        };
        let gfid = found.attributes.gfid;
        if is_directory(&found.attributes) {
            return self.find_directory(caller, place, gfid).await;
        }
        if found.is_link() {
            let Some(to) = found.link.and_then(|link| self.linked(&link)) else {
                return elsewhere(true).await;
            };
            (at, found) = match self.subvolumes[to].lookup(caller, place).await {
                Ok(found) if !found.is_link() && found.attributes.gfid == gfid => (to, found),
                Ok(_) | Err(Errno::NOENT | Errno::STALE) => return elsewhere(true).await,
                Err(errno) => return Err(errno),
            };
        }
        if found.link.is_some() && is_phase_one(&found.attributes) {
            return Box::pin(self.search(caller, place)).await;
        }
        Ok((self.know(at, &found), found.attributes))
    }

    /// Waits for a client that is changing a name. Gives a gfid to what has none, because it was put on a brick by hand or the brick
    /// was killed while it made it. Fails with IO if the subvolumes have different directories, none of them empty.
    async fn settle_name(&self, parent: &Inode, name: &[u8]) -> Result<(), Errno> {
        let hashed = self.layout(&maintainer(), parent).await?.subvolume(name).unwrap_or_default();
        let parent = parent.gfid;
        self.protected(hashed, (parent, name), async {
            let found = self.look_at_all(&maintainer(), Place::Name(parent, name)).await;
            let all = || found.iter().flatten().map(|found| &found.attributes);
            let mut directory: Option<Gfid> = all().find(|found| is_directory(found)).map(|found| found.gfid);
            if directory.is_some_and(|gfid| all().any(|other| other.gfid != gfid)) {
                return self.remove_rival((parent, name), &found).await;
            }
            for at in (0..found.len()).filter(|at| matches!(found[*at], Err(Errno::NODATA))) {
                if directory.is_none() && !is_complete(&found) {
                    return Err(Errno::NOTCONN);
                }
                let gfid = *directory.get_or_insert_with(|| self.port.new_gfid());
                let request = |_| {
                    Request::Lookup(Lookup {
                        parent,
                        name: name.into(),
                        xdata: new_gfid(gfid),
                        ..Lookup::default()
                    })
                };
                // A replica that is away may have given it a gfid already.
                let replicate = &self.subvolumes[at];
                if replicate.connected().to.contains(&None) {
                    return Err(Errno::NOTCONN);
                }
                replicate.ask(replicate.connected().lasting(), &maintainer(), &[], request).await;
            }
            Ok(())
        })
        .await
    }

    /// Whether no subvolume has more than a link file under a name.
    pub(super) async fn is_free(
        &self,
        caller: &Caller<'_>,
        parent: Gfid,
        name: &[u8],
    ) -> Result<bool, Errno> {
        let layout = self.inodes.known(&parent).and_then(|parent| parent.layout());
        let is_migrating = layout.is_some_and(|layout| layout.is_migrating());
        for _ in 0..ATTEMPTS_MAX {
            let epoch = self.port.epoch();
            if is_migrating {
                Box::pin(self.overrule_absent(parent, name)).await?;
            }
            let found = self.look_at_all(caller, Place::Name(parent, name)).await;
            match file_among(&found, None) {
                None if !is_complete(&found) => break,
                None if is_migrating && self.port.epoch() != epoch => {}
                file => return Ok(file.is_none()),
            }
        }
        Err(Errno::NOTCONN)
    }

    /// Blames the bricks that are away for a name, by a change that changes nothing. One of them may have accepted a create by the earlier
    /// layout that the others have refused, and a heal would spread that file when the name is another subvolume's.
    pub(super) async fn overrule_absent(&self, parent: Gfid, name: &[u8]) -> Result<(), Errno> {
        for (at, subvolume) in self.subvolumes.iter().enumerate() {
            if subvolume.connected().to.contains(&None) {
                let nothing = Request::Stat(Stat { gfid: parent, ..Stat::default() });
                optional(
                    self.instance(at, parent).change(self.entry_change(at, parent, name), nothing).await,
                )?;
            }
        }
        Ok(())
    }

    /// Looks on all subvolumes: what was moved may not be where its name belongs.
    pub(super) async fn search(
        &self,
        caller: &Caller<'_>,
        place: Place<'_>,
    ) -> Result<(Arc<Inode>, Iatt), Errno> {
        let mut found = self.look_at_all(caller, place).await;
        if found.iter().any(Result::is_ok) && found.iter().flatten().all(Found::is_link) {
            // A migration may have switched between the answers of its destination and its source.
            found = self.look_at_all(caller, place).await;
        }
        if let Some(directory) = found.iter().flatten().find(|found| is_directory(&found.attributes)) {
            return self.find_directory(caller, place, directory.attributes.gfid).await;
        }
        // A subvolume that is not connected may have it. One that came later may not have the directory yet.
        let failure = |at: usize| {
            found[at].as_ref().err().copied().filter(|errno| !matches!(*errno, Errno::NOENT | Errno::STALE))
        };
        if let Some((at, file)) = file_among(&found, None) {
            let destination = file
                .link
                .as_ref()
                .filter(|_| is_phase_one(&file.attributes))
                .and_then(|link| self.linked(link));
            return destination
                .and_then(failure)
                .map_or_else(|| Ok((self.know(at, file), file.attributes.clone())), Err);
        }
        let is_stale = found.iter().all(|found| matches!(found, Err(Errno::STALE)));
        Err((0..found.len()).find_map(failure).unwrap_or(if is_stale { Errno::STALE } else { Errno::NOENT }))
    }
}
