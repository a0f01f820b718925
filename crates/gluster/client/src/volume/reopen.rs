//! Reopens files, and reacquires their POSIX locks, on bricks that have reconnected or that a file has
//! migrated to.

use gluster_format::Gfid;
use gluster_format::dict::Dict;
use gluster_format::fop::{ANONYMOUS_FD, LockCommand, LockRange};
use gluster_format::open_flags::CREATION_FLAGS;
use gluster_format::rpc::Caller;
use gluster_sets::brick_set::BrickSet;
use gluster_sets::inode::{Fds, Handle};
use gluster_sets::lock_ranges::{RETAKE_ATTEMPTS, RETAKE_PAUSE, retake_xdata};
use gluster_sets::per_copy::PerCopy;
use gluster_sets::replicate::Absence;
use gluster_sets::subvolume::Subvolume;

use super::Volume;
use crate::{Errno, Result};

#[derive(Clone, Copy, Eq, PartialEq)]
pub(super) enum Occasion {
    /// A brick has reconnected, or self-heal may have given it the file.
    Recovery,
    /// The volume's bricks change, and a quorum has had the file open without interruption.
    BrickChange,
}

impl Volume {
    /// Reopens all open files on the bricks that have reconnected.
    pub async fn reopen_files(&self) {
        for subvolume in &self.subvolumes {
            subvolume.reopen_hidden().await;
        }
        for handle in self.inodes.handles() {
            // An error is reported at the handle's next use.
            let _ = self.current_fds(&handle).await;
        }
    }

    /// Moves a file's descriptors after a brick has announced its migration. An idle program would otherwise lose the
    /// file if it is removed. An error is reported at a handle's next use.
    pub async fn follow_migration(&self, gfid: Gfid) {
        let Some(inode) = self.inodes.find(&gfid).filter(|inode| self.can_migrate(inode)) else {
            return;
        };
        if self.find_file(gfid).await.is_ok() {
            for handle in inode.handles() {
                let _ = self.current_fds(&handle).await;
            }
        }
    }

    /// The current descriptors of an open file. Reopens it first if a brick has reconnected or the file has
    /// migrated.
    /// Fails with EBADFD if a POSIX lock held through the handle has been lost, and with ESTALE after a restore.
    pub(super) async fn current_fds(&self, handle: &Handle) -> Result<Fds> {
        let is_outdated = handle.connected().epoch != self.transport.epoch();
        if is_outdated || handle.fds().subvolume != handle.inode.subvolume() || handle.is_reopen_due() {
            Box::pin(self.reopen_handle(handle, Occasion::Recovery)).await;
        }
        handle.failure().map_or_else(|| Ok(handle.fds()), Err)
    }

    /// Takes a file's POSIX locks again if a brick has reconnected, for I/O that does not use its descriptors.
    /// Fails with EBADFD if one has been lost.
    pub(crate) async fn check_locks(&self, handle: &Handle) -> Result<()> {
        if handle.locks().is_empty() && handle.failure().is_none() {
            return Ok(());
        }
        let fds = self.current_fds(handle).await?;
        self.subvolumes[fds.subvolume].check_hidden_locks(handle.inode.gfid, &fds)
    }

    /// Opens a file, and takes its POSIX locks, on the connected bricks that do not have it open.
    pub(super) async fn reopen_handle(&self, handle: &Handle, occasion: Occasion) {
        let _guard = handle.reopen_lock.lock().await;
        if handle.is_closed() {
            return;
        }
        let old = handle.fds();
        let index = handle.inode.subvolume();
        let subvolume = &self.subvolumes[index];
        let mut known = handle.connected();
        let mut now = subvolume.snapshot_connections();
        let mut fds = old.to_vec();
        let has_moved = index != old.subvolume;
        if has_moved {
            // No brick of the new subvolume has the file open yet.
            fds = vec![ANONYMOUS_FD; subvolume.member_count()];
            known.connections = vec![None; subvolume.member_count()];
        } else if known.epoch == now.epoch && !fds.contains(&ANONYMOUS_FD) {
            return;
        }
        let unopened: BrickSet =
            (0..fds.len()).filter(|at| old.is_open() && fds[*at] == ANONYMOUS_FD).collect();
        let is_new = |at: &usize| {
            now.connections[*at].is_some()
                && (now.connections[*at] != known.connections[*at] || unopened.contains(*at))
        };
        let reconnected: BrickSet = (0..fds.len()).filter(is_new).collect();
        let opened = if old.is_open() { reconnected } else { BrickSet::NONE };
        opened.iter().for_each(|at| fds[at] = ANONYMOUS_FD);
        let replies = open_again(subvolume, handle, opened, occasion).await;
        for (at, fd) in replies.iter().flat_map(PerCopy::successes) {
            fds[at] = *fd;
        }
        let file = (handle.inode.gfid, &Fds::new(index, fds.clone()));
        let holders: BrickSet =
            (0..fds.len()).filter(|at| now.connections[*at].is_some() && !is_new(at)).collect();
        let is_exclusive = subvolume.replicas().is_some_and(|set| set.intersects_every_quorum(holders))
            || occasion == Occasion::BrickChange && !holders.is_empty();
        let may_retake = has_moved || is_exclusive || subvolume.may_retake_locks(holders);
        let xdata = retake_xdata(is_exclusive);
        let mut refusing = BrickSet::NONE;
        if !reconnected.is_empty() {
            for range in handle.locks().iter() {
                let bricks = reconnected.difference(refusing);
                if may_retake {
                    refusing =
                        refusing.union(self.retake_lock(subvolume, file, bricks, (range, &xdata)).await);
                }
                if !may_retake || !is_exclusive && !refusing.is_empty() {
                    handle.lose_locks();
                    break;
                }
            }
        }
        if is_exclusive && !refusing.is_empty() {
            // Only waiters have the lock there, in passing. Without a descriptor, these bricks are asked again later.
            subvolume.release_copies(refusing, &Caller::default(), file.0, file.1);
            refusing.iter().for_each(|at| fds[at] = ANONYMOUS_FD);
        }
        for (now, known) in now.connections.iter_mut().zip(known.connections) {
            // For a disconnected brick, keep the connection on which its descriptor was obtained.
            *now = now.or(known);
        }
        if let Some(left) = handle.set_fds(index, fds, now) {
            self.close_file(&handle.inode, &left).await;
        }
    }

    /// Takes a lock on `bricks`. Returns those on which another owner has it.
    async fn retake_lock(
        &self,
        subvolume: &Subvolume,
        file: (Gfid, &Fds),
        mut bricks: BrickSet,
        (range, xdata): (&LockRange<'static>, &Dict<'static>),
    ) -> BrickSet {
        let caller = Caller { lock_owner: range.owner.clone(), ..Caller::default() };
        for _ in 0..RETAKE_ATTEMPTS {
            bricks = subvolume
                .lock_copies(bricks, &caller, file, LockCommand::Set, range, xdata)
                .await
                .failed_with(Errno::AGAIN);
            if bricks.is_empty() {
                break;
            }
            let _ = self.transport.sleep(RETAKE_PAUSE).await;
        }
        bricks
    }

    pub(super) async fn fds_on(&self, at: usize, handle: Option<&Handle>) -> Result<Fds> {
        match handle {
            Some(handle) => self.current_fds(handle).await,
            None => Ok(self.anonymous_fds(at)),
        }
    }
}

/// Opens a file on `bricks`. Those that lack it get it at once if its quorum, its locks or a change of bricks cannot wait for self-heal.
async fn open_again(
    subvolume: &Subvolume,
    handle: &Handle,
    bricks: BrickSet,
    occasion: Occasion,
) -> Vec<PerCopy<i64>> {
    let gfid = handle.inode.gfid;
    let flags = handle.flags & !CREATION_FLAGS;
    let open_on = async |bricks| {
        let mut replies = vec![subvolume.open_copies(bricks, &Caller::default(), gfid, flags).await];
        // The volume squashes root.
        let denied = replies[0].failed_with(Errno::ACCES);
        if !denied.is_empty() {
            replies.push(subvolume.open_copies(denied, &handle.opener, gfid, flags).await);
        }
        replies
    };
    let connections = subvolume.snapshot_connections();
    let mut replies = open_on(bricks).await;
    let absent = replies[0].absent();
    let is_urgent = occasion == Occasion::BrickChange
        || !handle.locks().is_empty()
        || !subvolume.has_quorum(subvolume.members().difference(absent));
    let set = match subvolume.replicas() {
        Some(set) if is_urgent && !absent.is_empty() && set.replica_count() > 1 => set,
        _ => return replies,
    };
    let is_filled = set.fill_path(gfid, Absence::OfOpenFile).await;
    // The caller would take a descriptor of a later connection for lost, and never release it.
    let absent = absent.intersection(connections.still_connected());
    if is_filled {
        replies.extend(open_on(absent).await);
    } else if occasion == Occasion::BrickChange {
        replies.extend(set.open_nameless(gfid, flags, absent).await);
    }
    replies
}
