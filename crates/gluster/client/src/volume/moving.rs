//! Files that somebody moves to another subvolume just then (`dht_migrate_file`). As long as he copies one, all who change it do so in both
//! places; when he has, a link is left in the old place, and then nothing.

use std::sync::Arc;

use gluster_format::brick::CHANGED;
use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{ANONYMOUS_FD, LockKind, PrePost, Reply, Request, SetXattr};
use gluster_format::iatt::Iatt;
use gluster_format::rpc::Caller;

use super::Volume;
use super::instance::optional;
use super::rebalance::RECORD;
use super::renaming::FILES;
use crate::Errno;
use crate::inode::{FILE, Fds, Handle, Inode, kind};
use crate::members::Members;
use crate::replicate::{Answers, Held, Lock, Place, is_link};

/// `IS_DHT_MIGRATION_PHASE1`: both bits on a file say that it is being copied.
pub(super) const COPIED: u32 = 0o3000;

/// `DHT_IATT_IN_XDATA_KEY`: asks SETXATTR and REMOVEXATTR for the attributes, which show a migration.
const WITH_ATTRIBUTES: &str = "dht-get-iatt-in-xattr";
/// `O_WRONLY`, `O_APPEND`
const WRITE_ONLY: u32 = 1;
const APPEND: u32 = 0o2000;
/// Migrations that [`Volume::pin`] waits for at most.
const PIN_ATTEMPTS: usize = 8;

pub(super) const fn is_phase_one(attributes: &Iatt) -> bool {
    kind(attributes.mode) == FILE && attributes.mode & COPIED == COPIED
}

/// The answer to [`Volume::wish_for_attributes`].
pub(super) fn attributes_in(answers: &Answers) -> Option<Iatt> {
    answers.each().find_map(|(_, answer)| {
        match answer.read::<Reply<'_, ()>>().ok()?.0.xdata.get(WITH_ATTRIBUTES)? {
            Value::Iatt(attributes) => Some((**attributes).clone()),
            _ => None,
        }
    })
}

impl Volume {
    pub(super) fn wish_for_attributes(&self) -> Dict<'static> {
        self.is_distributed().then_some((WITH_ATTRIBUTES.as_bytes(), Value::Int(1))).into_iter().collect()
    }

    /// Keeps a file from being moved, so that its names can be changed. Waits for a running migration, and ends an abandoned one. Returns
    /// the file's subvolume, and the lock there.
    pub(super) async fn pin(&self, inode: &Inode) -> Result<(usize, Held<'static>), Errno> {
        self.pin_on(inode, None).await
    }

    /// The same; fails with AGAIN if the file is not on the `expected` subvolume.
    pub(super) async fn pin_on(
        &self,
        inode: &Inode,
        expected: Option<usize>,
    ) -> Result<(usize, Held<'static>), Errno> {
        let lock = Lock::Inode { domain: FILES, gfid: inode.gfid, range: (0, 0), kind: LockKind::Write };
        for attempt in 1..=PIN_ATTEMPTS {
            let at = inode.subvolume();
            if expected.is_some_and(|expected| expected != at) {
                return Err(Errno::AGAIN);
            }
            if let Some(held) = optional(self.subvolumes[at].lock(vec![lock.clone()]).await)? {
                if !self.is_distributed() {
                    return Ok((at, held));
                }
                let found = self.instance(at, inode.gfid).lookup().await;
                // Marks that outlast every recovery are those of two diverged copies, which must stay removable.
                if found
                    .as_ref()
                    .is_ok_and(|found| found.link.is_none() || attempt == PIN_ATTEMPTS && !found.is_link())
                {
                    return Ok((at, held));
                }
                self.subvolumes[at].unlock(held);
                if optional(found)?.is_some() {
                    match Box::pin(self.end_migration(at, inode.gfid, &[])).await {
                        Ok(()) | Err(Errno::EXIST) => {}
                        Err(errno) => return Err(errno),
                    }
                }
            }
            self.search(&Caller::default(), Place::Inode(inode.gfid)).await?;
        }
        Err(Errno::STALE)
    }

    /// What a POSIX lock was just granted on, as far as [`Self::at_its_place`] cares: a lock on a moved file's source excludes no one.
    pub(super) async fn locked_file(&self, inode: &Inode, at: usize) -> Option<Iatt> {
        if !self.is_distributed() {
            return None;
        }
        let found = optional(self.instance(at, inode.gfid).lookup().await).ok()?;
        Some(found.map_or_else(
            || Iatt { mode: super::names::LINK_MODE, ..Iatt::default() },
            |found| found.attributes,
        ))
    }

    pub(super) fn unpin(&self, pinned: Option<(usize, Held<'_>)>) {
        pinned.into_iter().for_each(|(at, held)| self.subvolumes[at].unlock(held));
    }

    /// Whether what was `seen` on a subvolume is only a link file, or the source of a migration that is committed.
    pub(super) async fn has_left(&self, inode: &Inode, at: usize, seen: &Iatt) -> bool {
        if let Ok(Some(to)) = self.copied_to(inode, at, seen).await {
            return self.instance(to, inode.gfid).lookup().await.is_ok_and(|copy| !copy.is_link());
        }
        is_link(seen)
            && self.is_distributed()
            && !self.instance(at, inode.gfid).lookup().await.is_ok_and(|found| found.link.is_none())
    }

    /// Upstream's mover does not notice when a chmod clears the phase-1 bits. Ours does, and begins again: writes may have been missed.
    pub(super) async fn is_copied_by_upstream(
        &self,
        inode: &Inode,
        at: usize,
        seen: &Iatt,
    ) -> Result<bool, Errno> {
        if self.copied_to(inode, at, seen).await?.is_none() {
            return Ok(false);
        }
        let replicas = self.instance(at, inode.gfid).replicas(&[RECORD]).await;
        Ok(replicas
            .is_ok_and(|replicas| replicas.iter().all(|(_, xattrs)| !xattrs.contains_key(RECORD.as_bytes()))))
    }

    /// Does something with an inode where it is, and again if it turns out to be elsewhere. `act` gets the subvolume, and tells which attributes
    /// it has seen there last, if any.
    pub(super) async fn at_its_place<T>(
        &self,
        inode: &Inode,
        act: impl AsyncFn(usize) -> Result<(T, Option<Iatt>), Errno>,
    ) -> Result<T, Errno> {
        loop {
            let at = inode.subvolume();
            let outcome = act(at).await;
            let may_be_elsewhere = match &outcome {
                Ok((_, seen)) => seen.as_ref().is_some_and(|seen| is_link(seen) || is_phase_one(seen)),
                Err(errno) => matches!(*errno, Errno::NOENT | Errno::STALE),
            };
            if !may_be_elsewhere || !Box::pin(self.has_moved(inode, at)).await? {
                let (done, seen) = outcome?;
                if seen.as_ref().is_some_and(is_link) && self.is_distributed() && !inode.is_nameless() {
                    // It may have been moved and then removed: what is still open here is the emptied source.
                    optional(Box::pin(self.search(&Caller::default(), Place::Inode(inode.gfid))).await)?
                        .ok_or(Errno::STALE)?;
                }
                return Ok(done);
            }
        }
    }

    /// Fails with STALE if the file has left this subvolume.
    pub(super) async fn confirm_place(&self, inode: &Inode, at: usize) -> Result<(), Errno> {
        let is_plain =
            optional(self.instance(at, inode.gfid).lookup().await)?.is_some_and(|found| found.link.is_none());
        if !is_plain && self.has_moved(inode, at).await? { Err(Errno::STALE) } else { Ok(()) }
    }

    pub(super) fn can_move(&self, inode: &Inode) -> bool {
        self.is_distributed() && !inode.is_directory() && !inode.is_nameless()
    }

    /// Fails if that cannot be known: what was done may have been done to a copy that does not count any more.
    async fn has_moved(&self, inode: &Inode, from: usize) -> Result<bool, Errno> {
        Ok(self.can_move(inode)
            && optional(self.search(&Caller::default(), Place::Inode(inode.gfid)).await)?.is_some()
            && inode.subvolume() != from)
    }

    /// Where a file is being copied to, of which this was seen last.
    pub(super) async fn copied_to(
        &self,
        inode: &Inode,
        at: usize,
        seen: &Iatt,
    ) -> Result<Option<usize>, Errno> {
        if !is_phase_one(seen) || !self.is_distributed() {
            return Ok(None);
        }
        let found = self.subvolumes[at].lookup(&Caller::default(), Place::Inode(inode.gfid)).await?;
        Ok(found.link.and_then(|link| self.linked(&link)).filter(|to| *to != at))
    }

    /// What bricks of a subvolume know a file by that they do not have open.
    fn unopened(&self, at: usize) -> Fds {
        Fds::new(at, vec![ANONYMOUS_FD; self.subvolumes[at].size()])
    }

    /// Changes a file's contents, or has them on stable storage. `request` gets the subvolume, and the brick's number for the file.
    pub(super) async fn change_contents<'r>(
        &self,
        caller: &Caller<'_>,
        (inode, handle): (&Arc<Inode>, Option<&Handle>),
        payload: &[u8],
        request: impl Fn(usize, i64) -> Request<'r>,
    ) -> Result<Iatt, Errno> {
        let change = async |fds: &Fds| {
            let at = fds.subvolume;
            let request = |member: usize| request(at, fds[member]);
            let answers = self.subvolumes[at].write((inode, fds), caller, payload, request).await?;
            Ok(answers.into_best(Members::NONE)?.read::<Reply<'_, PrePost>>()?.0.body.post)
        };
        let change_all = async |at: usize| {
            let fds = match handle {
                Some(handle) => self.fds(handle).await?,
                None => self.unopened(at),
            };
            let changed = change(&fds).await?;
            let Some(to) = self.copied_to(inode, fds.subvolume, &changed).await? else {
                return Ok((changed.clone(), Some(changed)));
            };
            if caller.time.is_some() {
                self.mark_changed(inode, to).await;
            }
            let copy = if handle.is_some_and(|handle| handle.flags & APPEND != 0) {
                // The source has ignored the offset, and so must the destination.
                let append = async {
                    let connected = self.subvolumes[to].connected();
                    let fds = Fds::new(
                        to,
                        self.open_on_all(&Caller::default(), to, inode, WRITE_ONLY | APPEND).await?,
                    )
                    .on(&connected);
                    let copy = change(&fds).await;
                    self.close_file(inode, &fds).await;
                    copy
                };
                Box::pin(append).await
            } else {
                let copy = change(&self.unopened(to)).await;
                // The mover needs this lock for every block.
                self.subvolumes[to].end_writing(inode).await;
                copy
            };
            let Err(errno) = copy else { return Ok((changed, None)) };
            // Whoever copied it may have given up, or be ready.
            let now = self.subvolumes[fds.subvolume].lookup(caller, Place::Inode(inode.gfid)).await?;
            if now.attributes.mode & COPIED == COPIED && now.link.is_some() {
                return Err(errno);
            }
            Ok((changed, Some(now.attributes)))
        };
        self.at_its_place(inode, change_all).await
    }

    /// Before a copy is changed: whoever copies has to see that before he writes what he read earlier.
    async fn mark_changed(&self, inode: &Inode, to: usize) {
        let request = |_| {
            let values = Dict::from_iter([(CHANGED.as_bytes(), Value::text("1"))]);
            Request::SetXattr(SetXattr { gfid: inode.gfid, values, ..SetXattr::default() })
        };
        // If there is no copy any more, the change tells.
        let _ = self.subvolumes[to].ask_all(&Caller::default(), request).await;
    }
}
