//! DHT link files. If a file's data is not on its hashed subvolume, a link file there (mode `---------T`,
//! with a `linkto` xattr) points to it. A committed layout asserts that no link file is missing.

use std::sync::Arc;

use gluster_format::Gfid;
use gluster_format::dict::Value;
use gluster_format::iatt::Iatt;
use gluster_format::rpc::Caller;
use gluster_sets::errno::optional;
use gluster_sets::inode::Inode;
use gluster_sets::keys::{INTERNAL_FOP_KEY, ONLY_CLOSED, ONLY_LINK_FILE, internal_xdata};
use gluster_sets::layout::{LINK, Layout};
use gluster_sets::operation::{Loc, NewEntry};

use super::Volume;
use super::entry_ops::{FORCE_REPLACE_KEY, LINK_FILE, gfid_xdata};
use super::lookup::{ATTEMPTS_MAX, data_file_among};
use super::rename::HashedEntry;
use super::subvolume_inode::dht_caller;
use super::{ATIME, CTIME, MTIME, PARENT_TIMES};
use crate::{Errno, Result};

impl Volume {
    /// Continues a lookup on all subvolumes after the hashed one had nothing, or a stale link file
    /// (`has_link`).
    ///
    /// Upstream skips this for a committed layout (`lookup-optimize`). But a power failure can remove a link
    /// file or directory from the hashed subvolume alone and leave the layout committed, which would make an
    /// fsynced file unreachable.
    pub(super) async fn lookup_everywhere(
        &self,
        caller: &Caller<'_>,
        (parent, name): (Gfid, &[u8]),
        hashed: usize,
        has_link: bool,
    ) -> Result<(Arc<Inode>, Iatt)> {
        let found = self.search(caller, Loc::Name(parent, name)).await;
        let needs_repair = match &found {
            Ok((inode, _)) => !inode.is_directory() && inode.subvolume() != hashed,
            Err(errno) => has_link && *errno == Errno::NOENT,
        };
        if needs_repair {
            match Box::pin(self.repair_link_file(parent, name)).await {
                // A rename replaced the file between the replies of two subvolumes.
                Ok(true) if found.is_err() => return Err(Errno::AGAIN),
                Ok(_) => {}
                Err(errno) => {
                    tracing::debug!(name = %name.escape_ascii(), ?errno, "cannot repair a link file; the next lookup retries")
                }
            }
        }
        found
    }

    /// Creates, redirects or removes a name's link file so that it matches the file's location. Returns
    /// whether the name exists.
    pub(super) async fn repair_link_file(&self, parent: Gfid, name: &[u8]) -> Result<bool> {
        let (directory, _) = self.lookup_directory_gfid(&dht_caller(), parent).await?;
        let hashed = self.layout(&dht_caller(), &directory).await?.hashed_subvolume(name).ok_or(Errno::IO)?;
        let repair = self.repair_link_file_locked(parent, name, hashed);
        self.namespace().with_name(hashed, (parent, name), repair).await
    }

    pub(super) async fn repair_link_file_locked(
        &self,
        parent: Gfid,
        name: &[u8],
        hashed: usize,
    ) -> Result<bool> {
        let found = self.lookup_on_all(&dht_caller(), Loc::Name(parent, name)).await;
        let data = data_file_among(&found, Some(hashed));
        let found: Vec<_> = found.iter().cloned().map(optional).collect::<Result<_, _>>()?;
        let present = || found.iter().enumerate().filter_map(|(at, found)| Some((at, found.as_ref()?)));
        let links = present().filter(|(_, found)| found.is_link_file());
        if data.is_none() && found[hashed].is_some() {
            // A brick that has missed an interrupted unlink would bring the file back, beside the name's next one.
            Box::pin(self.blame_disconnected_bricks(parent, name)).await?;
        }
        let mut is_linked = found[hashed].as_ref().is_some_and(|found| !found.is_link_file());
        for (at, link) in links {
            let instance = self.inode_on(at, link.attributes.gfid);
            match data.filter(|(_, data)| data.attributes.gfid == instance.gfid) {
                Some((cached, _)) if at == hashed => {
                    is_linked = true;
                    if link.link_to.as_deref() != Some(self.subvolumes[cached].name()) {
                        instance.set_link_to(cached).await?;
                    }
                }
                // The link file is the destination of a migration.
                Some((_, data)) if data.link_to.is_some() => {}
                _ => match instance.unlink(parent, name, &[ONLY_LINK_FILE, ONLY_CLOSED]).await {
                    // A client opened it before the file migrated. It is harmless, because no lookup starts
                    // on that subvolume.
                    Err(Errno::BUSY) if at != hashed => {}
                    removed => removed?,
                },
            }
        }
        match data {
            Some((cached, data)) if !is_linked && !super::entry_ops::is_directory(&data.attributes) => {
                let link = self.inode_on(hashed, data.attributes.gfid);
                // The bricks would give the link file's xattrs to a migrated copy that has another name.
                if data.link_to.is_some()
                    && optional(link.lookup().await)?.is_some_and(|it| !it.is_link_file())
                {
                    return Ok(true);
                }
                link.create_link_file(parent, name, cached).await?;
                link.chown(&data.attributes).await.map(|()| true)
            }
            _ => Ok(data.is_some()),
        }
    }

    /// Creates the link file of a file that has just been renamed on subvolume `cached`. Upstream's lookups and
    /// unlinks remove link files without a lock, so a create may have taken the name on the hashed subvolume. The
    /// rename replaces that file too, which would otherwise hide the renamed one.
    pub(super) async fn link_renamed_file(
        &self,
        caller: &Caller<'_>,
        entry: &HashedEntry<'_>,
        cached: usize,
        gfid: Gfid,
    ) -> Result<()> {
        let HashedEntry { parent, name, hashed } = *entry;
        for _ in 0..ATTEMPTS_MAX {
            match self.replace_link_file(caller, entry, cached, gfid).await {
                Err(Errno::BUSY | Errno::EXIST) => {}
                done => return done,
            }
            if !self.inode_on(cached, gfid).has_name(parent, name).await? {
                // The renamed file has been unlinked since, so the other file is its successor.
                return Ok(());
            }
            self.unlink_if_present(&Caller::default(), hashed, entry, internal_xdata()).await?;
        }
        Err(Errno::STALE)
    }

    /// Gives a new link file the owner of its `file`, so that this owner can remove it from a sticky directory
    /// with upstream's client. A link file that keeps its creator as owner works otherwise.
    pub(super) async fn give_away_link_file(&self, creator: &Caller<'_>, hashed: usize, file: &Iatt) {
        if (file.uid, file.gid) != (0, 0) || (creator.uid, creator.gid) != (0, 0) {
            let _ = self.inode_on(hashed, file.gfid).chown(file).await;
        }
    }

    /// Runs `create`, which creates a name on subvolume `at`. If that is not the hashed subvolume, a link
    /// file is first created on the hashed one. Fails with EAGAIN if the name now hashes elsewhere.
    /// `is_checked` means that the request carries the parent's layout, so the brick may detect that instead.
    pub(super) async fn create_link_file_at<T>(
        &self,
        entry @ HashedEntry { parent, name, hashed }: HashedEntry<'_>,
        layout: &Layout,
        gfid: Gfid,
        at: usize,
        is_checked: bool,
        create: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let volume = self;
        if at == hashed && !layout.is_migrating() && (is_checked || !volume.is_distributed()) {
            return create.await;
        }
        // The lock keeps lookups from removing the new link file as stale.
        let guard = volume.namespace().protect(hashed, parent, name).await?;
        let link = volume.inode_on(hashed, gfid);
        let created = async {
            volume.confirm_layout(&entry).await?;
            // A client with the previous layout may have created the name on another subvolume.
            if layout.is_migrating() && !volume.is_name_free(&dht_caller(), parent, name).await? {
                return Err(Errno::EXIST);
            }
            if at != hashed {
                link.create_link_file(parent, name, at).await?;
            }
            create.await
        };
        // After the loss of the lock, another client may have removed the link file and created the name anew.
        let is_exclusive = || at == hashed || self.subvolumes[hashed].still_holds(&guard);
        let created = created.await.and_then(|made| is_exclusive().then_some(made).ok_or(Errno::NOTCONN));
        if created.as_ref().is_err_and(|errno| *errno != Errno::AGAIN) {
            // If this fails too, the next lookup repairs it.
            let _ = Box::pin(self.repair_link_file_locked(parent, name, hashed)).await;
        }
        self.subvolumes[hashed].unlock(guard);
        created
    }

    /// Creates a link file on the first of the two subvolumes that points to the second.
    pub(super) async fn create_link_file(
        &self,
        caller: &Caller<'_>,
        (hashed, cached): (usize, usize),
        gfid: Gfid,
        parent: Gfid,
        name: &[u8],
    ) -> Result<()> {
        let mut xdata = gfid_xdata(gfid);
        xdata.push(INTERNAL_FOP_KEY.as_bytes(), Value::text("yes"));
        xdata.push(FORCE_REPLACE_KEY.as_bytes(), Value::text("yes"));
        xdata.push(LINK.as_bytes(), Value::text(self.subvolumes[cached].name()));
        // The caller owns the link file, so that the caller can rename it in a sticky directory.
        let caller = self.with_timestamp(caller, CTIME | MTIME | ATIME | PARENT_TIMES);
        self.prepare_name(hashed, (parent, name)).await;
        let entry = NewEntry::new((parent, name), gfid, xdata);
        match self.subvolumes[hashed].make_inode(&caller, &entry, LINK_FILE).await {
            Err(Errno::EXIST) if self.inode_on(hashed, gfid).has_name(parent, name).await? => Ok(()),
            made => made.map(drop),
        }
    }

    /// Creates a name's link file, replacing that of the name's previous file. Upstream's bricks do not
    /// always honour `force-replace`.
    pub(super) async fn replace_link_file(
        &self,
        caller: &Caller<'_>,
        entry: &HashedEntry<'_>,
        source_subvolume: usize,
        gfid: Gfid,
    ) -> Result<()> {
        let make = || {
            self.create_link_file(caller, (entry.hashed, source_subvolume), gfid, entry.parent, entry.name)
        };
        match make().await {
            Err(Errno::EXIST) => {
                let mut xdata = internal_xdata();
                xdata.push(ONLY_LINK_FILE.as_bytes(), Value::Int(1));
                self.unlink_if_present(&Caller::default(), entry.hashed, entry, xdata).await?;
                make().await
            }
            made => made,
        }
    }
}
