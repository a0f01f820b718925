//! Open files and their data.

use std::sync::Arc;

use gluster_format::Gfid;
use gluster_format::fop::{ANONYMOUS_FD, LockRange, PrePost};
use gluster_format::iatt::Iatt;
use gluster_format::open_flags::OpenFlags;
use gluster_format::rpc::Caller;

use super::{Subvolume, on_set, with_set};
use crate::connection_snapshot::ConnectionSnapshot;
use crate::inode::Fds;
use crate::operation::{DataChange, DataOptions, Reach};
use crate::{Handle, Inode, ReadBytes, Result};

impl Subvolume {
    /// Opens a file on all connected bricks, and returns each copy's descriptor.
    pub async fn open(&self, caller: &Caller<'_>, inode: &Inode, flags: OpenFlags) -> Result<Vec<i64>> {
        on_set!(self, |set| set.open(caller, inode, flags))
    }

    /// Closes those of `fds` that no open file shares, after the transaction that was begun through them.
    pub async fn close(&self, inode: &Inode, fds: &Fds) {
        let shared = inode.copies_sharing(fds);
        if let Some(set) = self.replicas() {
            set.release_before_close(inode, fds).await;
        }
        self.release_copies(self.members().difference(shared), &Caller::default(), inode.gfid, fds);
    }

    /// Reads from a good copy. Also returns the file's attributes, which reveal a migration.
    pub async fn read(
        &self,
        caller: &Caller<'_>,
        file: (&Inode, &Fds),
        offset: u64,
        size: u32,
    ) -> Result<(ReadBytes, Iatt)> {
        on_set!(self, |set| set.read(caller, file, offset, size))
    }

    /// Like lseek(2) with `SEEK_DATA`, or with `SEEK_HOLE` if `finds_hole`.
    pub async fn seek(
        &self,
        caller: &Caller<'_>,
        file: (&Inode, &Fds),
        offset: u64,
        finds_hole: bool,
    ) -> Result<u64> {
        on_set!(self, |set| set.seek(caller, file, offset, finds_hole))
    }

    /// Changes a file's data in a transaction that later changes share, and returns its attributes from before and after.
    /// The change is repeated if bricks come or go meanwhile. Each attempt is made only if `precondition` holds.
    pub async fn change_data(
        &self,
        caller: &Caller<'_>,
        file: (&Arc<Inode>, &Fds),
        change: DataChange<'_>,
        options: DataOptions,
        precondition: &(dyn Fn() -> Result<()> + Sync),
    ) -> Result<PrePost> {
        on_set!(self, |set| set.change_data(caller, file, change, options, precondition))
    }

    /// Truncates a file that need not be in the inode table, in one attempt.
    pub async fn truncate_alone(
        &self,
        caller: &Caller<'_>,
        gfid: Gfid,
        size: u64,
        reach: Reach,
    ) -> Result<()> {
        on_set!(self, |set| set.truncate_alone(caller, gfid, size, reach))
    }

    /// Marks the destination of a migration as modified. Upstream's rebalance process then does not overwrite a client's
    /// write with older data.
    pub async fn protect_writes(&self, gfid: Gfid) -> Result<()> {
        on_set!(self, |set| set.protect_writes(gfid))
    }

    /// Releases the caller's POSIX locks on a file, as close(2) does.
    pub async fn release_posix_locks(&self, caller: &Caller<'_>, gfid: Gfid, fds: &Fds) -> Result<()> {
        on_set!(self, |set| set.release_posix_locks(caller, gfid, fds))
    }

    /// Makes this client's blocked requests for a POSIX lock on `range` fail with EINTR.
    pub fn interrupt_posix_lock(&self, caller: &Caller<'_>, gfid: Gfid, fds: &Fds, range: &LockRange<'_>) {
        with_set!(self, |set| set.interrupt_posix_lock(caller, gfid, fds, range));
    }

    /// Reopens files on reconnected bricks that are not copies of their own.
    pub async fn reopen_hidden(&self) {
        if let Some(set) = self.disperse_set() {
            set.reopen_files().await;
        }
    }

    /// Fails with EBADFD if a POSIX lock has been lost on bricks that are not copies of their own.
    pub fn check_hidden_locks(&self, gfid: Gfid, fds: &Fds) -> Result<()> {
        self.disperse_set().map_or(Ok(()), |set| set.check_locks(gfid, fds[0]))
    }

    /// Takes an open file over from the `previous` graph's subvolume, and returns its descriptors and their connections.
    pub async fn adopt(&self, previous: &Self, old: &Handle) -> (Vec<i64>, ConnectionSnapshot) {
        let fds = old.fds();
        let known = old.connected();
        let mut connected = self.snapshot_connections();
        if let Some((set, previous)) = self.disperse_set().zip(previous.disperse_set()) {
            if !set.adopt_file(previous, old.inode.gfid, fds[0]).await {
                // The next use opens the file again.
                connected.epoch = 0;
                connected.connections = vec![None];
            }
            return (fds.to_vec(), connected);
        }
        let before = previous.brick_numbers();
        let now = self.brick_numbers();
        let places = || now.iter().map(|brick| before.iter().position(|other| other == brick));
        connected.connections = places().map(|place| known.connections[place?]).collect();
        // Mark the snapshot stale, so that the file is opened on any new bricks.
        connected.epoch = 0;
        (places().map(|place| place.map_or(ANONYMOUS_FD, |place| (*fds)[place])).collect(), connected)
    }
}
