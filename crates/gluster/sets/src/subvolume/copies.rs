//! Operations on chosen copies, with a result for each. A replica set runs them outside any transaction, so that no
//! changelog records a copy that has missed a change. Their callers compare or repair the copies themselves.

use gluster_format::Gfid;
use gluster_format::dict::Dict;
use gluster_format::fop::{LockCommand, LockRange};
use gluster_format::open_flags::OpenFlags;
use gluster_format::rpc::Caller;

use super::{Subvolume, on_set, with_set};
use crate::ReadBytes;
use crate::brick_set::BrickSet;
use crate::inode::Fds;
use crate::operation::{Capacity, DataChange, DataOptions, Description, Loc};
use crate::per_copy::PerCopy;

impl Subvolume {
    /// Looks up a name or gfid, with the values that `xdata` asks for.
    pub async fn describe_copies(
        &self,
        copies: BrickSet,
        caller: &Caller<'_>,
        place: Loc<'_>,
        xdata: &Dict<'_>,
    ) -> PerCopy<Description> {
        on_set!(self, |set| set.describe_copies(copies, caller, place, xdata))
    }

    pub async fn xattrs_of_copies(
        &self,
        copies: BrickSet,
        caller: &Caller<'_>,
        gfid: Gfid,
    ) -> PerCopy<Dict<'static>> {
        on_set!(self, |set| set.xattrs_of_copies(copies, caller, gfid))
    }

    /// Reads the target of a symbolic link.
    pub async fn targets_of_copies(
        &self,
        copies: BrickSet,
        caller: &Caller<'_>,
        gfid: Gfid,
    ) -> PerCopy<Vec<u8>> {
        on_set!(self, |set| set.targets_of_copies(copies, caller, gfid))
    }

    /// The space of each copy that stores file data, as statfs(2) shows it for the directory `gfid`.
    pub async fn capacities(
        &self,
        caller: &Caller<'_>,
        gfid: Gfid,
        ignores_quota: bool,
    ) -> PerCopy<Capacity> {
        on_set!(self, |set| set.capacities(caller, gfid, ignores_quota))
    }

    /// Returns each copy's descriptor.
    pub async fn open_copies(
        &self,
        copies: BrickSet,
        caller: &Caller<'_>,
        gfid: Gfid,
        flags: OpenFlags,
    ) -> PerCopy<i64> {
        on_set!(self, |set| set.open_copies(copies, caller, gfid, flags))
    }

    /// Closes those descriptors of `copies` that are not anonymous, without waiting.
    pub fn release_copies(&self, copies: BrickSet, caller: &Caller<'_>, gfid: Gfid, fds: &Fds) {
        with_set!(self, |set| set.release_copies(copies, caller, gfid, fds));
    }

    pub async fn read_copies(
        &self,
        copies: BrickSet,
        caller: &Caller<'_>,
        file: (Gfid, &Fds),
        offset: u64,
        size: u32,
    ) -> PerCopy<ReadBytes> {
        on_set!(self, |set| set.read_copies(copies, caller, file, offset, size))
    }

    /// Like lseek(2) with `SEEK_DATA`.
    pub async fn seek_data_in_copies(
        &self,
        copies: BrickSet,
        caller: &Caller<'_>,
        file: (Gfid, &Fds),
        offset: u64,
    ) -> PerCopy<u64> {
        on_set!(self, |set| set.seek_data_in_copies(copies, caller, file, offset))
    }

    pub async fn change_copies(
        &self,
        copies: BrickSet,
        caller: &Caller<'_>,
        file: (Gfid, &Fds),
        change: DataChange<'_>,
        options: DataOptions,
    ) -> PerCopy<()> {
        on_set!(self, |set| set.change_copies(copies, caller, file, change, options))
    }

    /// Tests, takes or releases a POSIX lock. The result of a test is the conflicting lock, if any.
    pub async fn lock_copies(
        &self,
        copies: BrickSet,
        caller: &Caller<'_>,
        file: (Gfid, &Fds),
        command: LockCommand,
        range: &LockRange<'_>,
        xdata: &Dict<'_>,
    ) -> PerCopy<LockRange<'static>> {
        on_set!(self, |set| set.lock_copies(copies, caller, file, command, range, xdata))
    }

    /// Makes the entries of every copy of a directory durable.
    pub async fn sync_directory(&self, caller: &Caller<'_>, gfid: Gfid) -> PerCopy<()> {
        on_set!(self, |set| set.sync_directory(caller, gfid))
    }
}
