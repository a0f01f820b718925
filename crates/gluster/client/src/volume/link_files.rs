//! Names whose contents are not on their hashed subvolume. A link file there (mode `---------T`, with a link-to attribute) says where they
//! are; a committed layout promises that no such link file is missing.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use gluster_format::Gfid;
use gluster_format::iatt::Iatt;
use gluster_format::rpc::Caller;

use super::Volume;
use super::instance::{ONLY_CLOSED, ONLY_LINK_FILE, maintainer, optional};
use super::lookup::file_among;
use super::renaming::Entry;
use crate::Errno;
use crate::inode::Inode;
use crate::layout::Layout;
use crate::replicate::{Found, Place};

impl Volume {
    /// The volume's commit hash as it was last read.
    pub(super) fn known_commit(&self) -> u32 {
        self.commit.load(Relaxed)
    }

    /// Takes the commit hash from lookups of the root. Every rebalance replaces it before it changes a layout; it is 0 until the first.
    pub(super) fn learn_commit(&self, root: &[Result<Found, Errno>]) {
        self.commit.store(root.iter().flatten().find_map(|found| found.commit).unwrap_or(0), Relaxed);
    }

    /// Continues a lookup after the hashed subvolume had nothing, or a link file that leads nowhere (`has_link`).
    ///
    /// Upstream stops here in a committed layout (`lookup-optimize`). But a power cut can take a link file or a directory from the hashed
    /// subvolume alone, and leaves the layout committed: a synced file would be out of reach.
    pub(super) async fn look_elsewhere(
        &self,
        caller: &Caller<'_>,
        (parent, name): (Gfid, &[u8]),
        hashed: usize,
        has_link: bool,
    ) -> Result<(Arc<Inode>, Iatt), Errno> {
        let found = self.search(caller, Place::Name(parent, name)).await;
        let needs_repair = match &found {
            Ok((inode, _)) => !inode.is_directory() && inode.subvolume() != hashed,
            Err(errno) => has_link && *errno == Errno::NOENT,
        };
        if needs_repair {
            match Box::pin(self.repair_link_file(parent, name)).await {
                // A rename has replaced the file between the answers of two subvolumes.
                Ok(true) if found.is_err() => return Err(Errno::AGAIN),
                Ok(_) => {}
                Err(errno) => {
                    tracing::debug!(name = %name.escape_ascii(), ?errno, "a link file was not repaired")
                }
            }
        }
        found
    }

    /// Creates, redirects or removes the link file of a name, so that its hashed subvolume tells the truth. Returns whether the name exists.
    pub(super) async fn repair_link_file(&self, parent: Gfid, name: &[u8]) -> Result<bool, Errno> {
        let (directory, _) = self.find_directory(&maintainer(), Place::Inode(parent), parent).await?;
        let hashed = self.layout(&maintainer(), &directory).await?.subvolume(name).ok_or(Errno::IO)?;
        self.protected(hashed, (parent, name), self.repair_protected(parent, name, hashed)).await
    }

    pub(super) async fn repair_protected(
        &self,
        parent: Gfid,
        name: &[u8],
        hashed: usize,
    ) -> Result<bool, Errno> {
        let found = self.look_at_all(&maintainer(), Place::Name(parent, name)).await;
        let data = file_among(&found, Some(hashed));
        let found: Vec<_> = found.iter().cloned().map(optional).collect::<Result<_, _>>()?;
        let present = || found.iter().enumerate().filter_map(|(at, found)| Some((at, found.as_ref()?)));
        let links = present().filter(|(_, found)| found.is_link());
        let mut is_linked = found[hashed].as_ref().is_some_and(|found| !found.is_link());
        for (at, link) in links {
            let instance = self.instance(at, link.attributes.gfid);
            match data.filter(|(_, data)| data.attributes.gfid == instance.gfid) {
                Some((has, _)) if at == hashed => {
                    is_linked = true;
                    if link.link.as_ref() != Some(&self.subvolumes[has].name) {
                        instance.point_at(has).await?;
                    }
                }
                // Part of a migration.
                Some((_, data)) if data.link.is_some() => {}
                _ => match instance.unlink(parent, name, &[ONLY_LINK_FILE, ONLY_CLOSED]).await {
                    // A client has it open since before the file moved. No lookup starts there.
                    Err(Errno::BUSY) if at != hashed => {}
                    removed => removed?,
                },
            }
        }
        match data {
            Some((has, data)) if !is_linked && !super::names::is_directory(&data.attributes) => {
                let link = self.instance(hashed, data.attributes.gfid);
                link.create_link_file(parent, name, has).await?;
                link.chown(&data.attributes).await.map(|()| true)
            }
            _ => Ok(data.is_some()),
        }
    }

    /// Runs `create`, which makes a name on the subvolume `at`. If that is not the hashed one, a link file claims the name there first.
    /// Fails with AGAIN if the name hashes elsewhere by now, unless the brick has refused a `create` that `is_checked` for that reason.
    pub(super) async fn create_at<T>(
        &self,
        (parent, name): (Gfid, &[u8]),
        layout: &Layout,
        gfid: Gfid,
        (hashed, at): (usize, usize),
        is_checked: bool,
        create: impl Future<Output = Result<T, Errno>>,
    ) -> Result<T, Errno> {
        if at == hashed && !layout.is_migrating() && (is_checked || !self.is_distributed()) {
            return create.await;
        }
        // Keeps lookups from removing the link file as stale.
        let guard = self.protect(hashed, parent, name).await?;
        let link = self.instance(hashed, gfid);
        let created = async {
            self.confirm_layout(&Entry { parent, name, belongs: hashed }).await?;
            // A client with the earlier layout may have made the name elsewhere.
            if layout.is_migrating() && !self.is_free(&maintainer(), parent, name).await? {
                return Err(Errno::EXIST);
            }
            if at != hashed {
                link.create_link_file(parent, name, at).await?;
            }
            create.await
        };
        let created = created.await;
        if created.as_ref().is_err_and(|errno| *errno != Errno::AGAIN) {
            // If this fails too, the next lookup repairs it.
            let _ = Box::pin(self.repair_protected(parent, name, hashed)).await;
        }
        self.subvolumes[hashed].unlock(guard);
        created
    }
}
