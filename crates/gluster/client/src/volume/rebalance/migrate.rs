//! Migrates a regular file, through the states that upstream's clients expect from `dht_migrate_file`.

use std::time::Duration;

use gluster_format::brick::PROTECT_WRITES;
use gluster_format::fop::{LockCommand, LockKind};
use gluster_format::iatt::Iatt;
use gluster_format::lease::SHARD_XATTR_PREFIX;
use gluster_sets::errno::{ensure, optional};
use gluster_sets::inode::is_link;
use gluster_sets::keys::{ONLY_CLOSED, ONLY_LINK_FILE};
use gluster_sets::layout::{LINK, MIGRATION_RECORD};
use gluster_sets::operation::Loc;

use super::CopyControl;
use super::copy::{copy, is_equal};
use super::open_file::OpenFile;
use super::record::{MigrationRecord, Name, ReplicaState};
use crate::volume::entry_ops::LINK_MODE;
use crate::volume::migration::{PHASE_ONE_BITS, is_phase_one};
use crate::volume::subvolume_inode::{SubvolumeInode, Xattrs, dht_caller};
use crate::volume::xattrs::ACCESS_ACL;
use crate::{Errno, Result};

/// The pause between checks while a migration waits, before its commit, for clients to repeat their appends
/// and truncations on the destination.
const CATCH_UP_PAUSE: Duration = Duration::from_millis(20);
const CATCH_UP_ROUNDS: usize = 50;

/// How long a migration waits for clients to move their descriptors, and its first and longest pause. GlusterFS's client
/// moves them only when it uses them.
const FOLLOW_TIMEOUT: Duration = Duration::from_secs(2);
const FOLLOW_PAUSES: [Duration; 2] = [Duration::from_millis(5), Duration::from_millis(200)];

/// A file under migration, open on its source and destination. The rebalance process holds the source's
/// `dht.file.migrate` lock.
pub(super) struct Migration<'a> {
    pub source: OpenFile<'a>,
    pub destination: OpenFile<'a>,
    pub names: &'a [Name],
}

/// The values of a migrating file that clients change by relative amounts: its size, by appends, and a
/// sharded file's total size, by XATTROP. They must be equal on source and destination when the data copy
/// (phase 1) begins. They cannot be corrected later, because a change may be in flight.
#[derive(PartialEq)]
struct RelativeState {
    size: u64,
    shard: Xattrs,
}

impl RelativeState {
    async fn of(file: SubvolumeInode<'_>) -> Result<Self> {
        let readable = file.lookup().await?.readable;
        let replicas = file.replicas(&[&format!("{SHARD_XATTR_PREFIX}*")]).await?;
        let copy = |member: usize| replicas.get(member).ok_or(Errno::NOENT);
        let size = copy(readable.data.iter().next().ok_or(Errno::IO)?)?.0.size;
        let mut shard = Xattrs::new();
        // Good copies differ after an interrupted update. Clients then use the largest size, which sorts last.
        for member in readable.metadata.iter() {
            let own =
                copy(member)?.1.iter().filter(|(key, _)| key.starts_with(SHARD_XATTR_PREFIX.as_bytes()));
            for (key, value) in own {
                let kept = shard.entry(key.clone()).or_default();
                *kept = value.max(kept).clone();
            }
        }
        Ok(Self { size, shard })
    }
}

/// Creates a link file on subvolume `to` for each of a file's names, and returns that inode as the
/// migration's destination.
pub(super) async fn create_destination<'a>(
    source: SubvolumeInode<'a>,
    to: usize,
    names: &[Name],
) -> Result<SubvolumeInode<'a>> {
    let destination = SubvolumeInode { at: to, ..source };
    ensure(destination.inspect().await?.iter().all(ReplicaState::is_link_file), Errno::EXIST)?;
    for (parent, name) in names {
        match optional(destination.subvolume().lookup(&dht_caller(), Loc::Name(*parent, name)).await)? {
            // Reuse the inode: a client may still have it open from an earlier attempt, and would mirror
            // writes into a replaced one.
            Some(found) if found.attributes.gfid == source.gfid => {
                if found.readable.data != destination.subvolume().data_members() {
                    // If the blame stays, the verification of the copy fails.
                    let _ = Box::pin(destination.subvolume().healer().heal_members(source.gfid)).await;
                }
                continue;
            }
            Some(found) if found.is_link_file() => {
                let stale = SubvolumeInode { gfid: found.attributes.gfid, ..destination };
                stale.unlink(*parent, name, &[ONLY_LINK_FILE, ONLY_CLOSED]).await?;
            }
            Some(_) => return Err(Errno::EXIST),
            None => {}
        }
        destination.create_link_file(*parent, name, source.at).await?;
    }
    // An interrupted unlink can leave a reused inode with a name that no `gfid2path` xattr records. The commit
    // could not remove that name, and would turn it into a name of the file.
    let known = destination.names(names).await?.len();
    if destination.inspect().await?.iter().any(|replica| replica.attributes.nlink as usize > known) {
        return Err(Errno::BUSY);
    }
    Ok(destination)
}

impl<'a> Migration<'a> {
    pub async fn open(
        source: SubvolumeInode<'a>,
        destination: SubvolumeInode<'a>,
        names: &'a [Name],
    ) -> Result<Self> {
        let source = source.open().await?;
        let destination = destination.open().await.inspect_err(|_| source.close())?;
        Ok(Self { source, destination, names })
    }

    pub fn close(self) {
        self.source.close();
        self.destination.close();
    }

    fn check(&self) -> Result<()> {
        self.source.check_connections().and(self.destination.check_connections())
    }

    /// The migration's source, for use while the caller holds its AFR data and metadata locks. Operations on
    /// it do not take the metadata lock again.
    const fn frozen_source(&self) -> SubvolumeInode<'a> {
        SubvolumeInode { is_locked: true, ..self.source.file }
    }

    /// Runs the migration. After an error the file is intact, but needs [`super::recover`].
    /// Fails with EAGAIN if an application holds a lock on the file; EBUSY if the file changed in a way that clients do
    /// not mirror; EINTR if the rebalance was stopped.
    pub async fn run(&self, control: CopyControl<'_>) -> Result<()> {
        self.source.posix_lock(LockCommand::Get, LockKind::Write).await?;
        if self.destination.file.subvolume().needs_durable_names() {
            // A version step cannot be completed on a brick that has lost the inode in a power failure.
            self.destination.file.sync_names(self.names).await?;
        }
        let attributes = self.source.file.without_writes(Box::pin(self.begin())).await?;
        copy(&self.source, &self.destination, &attributes, control).await?;
        self.flush().await?;
        if self.destination.may_have_lost_writes() && !is_equal(&self.source, &self.destination).await? {
            return Err(Errno::BUSY);
        }
        self.destination.file.sync_names(self.names).await?;
        let switch = async {
            self.source.posix_lock(LockCommand::Set, LockKind::Write).await?;
            self.verify().await?;
            self.commit(attributes.mode).await?;
            self.retire().await
        };
        let switched = self.source.file.frozen(switch).await;
        // An unreachable brick has dropped the lock with the connection.
        let _ = self.source.posix_lock(LockCommand::Set, LockKind::Unlock).await;
        switched?;
        Box::pin(self.await_followers()).await;
        Ok(())
    }

    /// Waits until no client has the retired source open. Its bricks have told the clients to open the destination
    /// instead. Meanwhile the caller's lock on the name, and its descriptors, keep the file from being removed.
    async fn await_followers(&self) {
        let mut waited = Duration::ZERO;
        let mut pause = FOLLOW_PAUSES[0];
        while waited < FOLLOW_TIMEOUT && self.source.has_other_holders().await {
            let _ = self.source.file.volume.transport.sleep(pause).await;
            waited += pause;
            pause = FOLLOW_PAUSES[1].min(2 * pause);
        }
    }

    /// Flushes the source too: clients would stop mirroring if it lost its phase-1 bits in a power failure.
    async fn flush(&self) -> Result<()> {
        let (source, destination) =
            futures_util::future::join(self.source.sync(), self.destination.sync()).await;
        source.and(destination)
    }

    /// Starts phase 1 of a file migration, in which data is copied and clients repeat their writes on the
    /// destination. Returns the source's previous attributes.
    async fn begin(&self) -> Result<Iatt> {
        let source = self.frozen_source();
        let destination = self.destination.file;
        let before = source.lookup().await?.attributes;
        self.check()?;
        MigrationRecord::Partial.write(destination).await?;
        MigrationRecord::Source { mode: before.mode }.write(source).await?;
        destination.set_link_to(source.at).await?;
        destination.chown(&before).await?;
        destination.truncate(0).await?;
        let extent = RelativeState::of(source).await?;
        let size = extent.size;
        destination.truncate(size).await?;
        for (key, value) in &extent.shard {
            destination.set_xattr(key, value).await?;
        }
        self.check()?;
        // Set the mode first: a file with mode 1000 and a `linkto` xattr would be a link file.
        let replaced = source.replace_mode(before.mode | PHASE_ONE_BITS).await?;
        if replaced.mode != before.mode {
            source.chmod(replaced.mode).await?;
            return Err(Errno::BUSY);
        }
        source.set_link_to(destination.at).await?;
        ensure(RelativeState::of(source).await? == extent, Errno::BUSY)?;
        Ok(Iatt { size, ..before })
    }

    /// Checks that a migration's destination is a complete copy of the source, and records this in the
    /// migration xattr. Fails with EBUSY if it is not.
    async fn verify(&self) -> Result<()> {
        let source = self.frozen_source();
        let destination = self.destination.file;
        for _ in 0..CATCH_UP_ROUNDS {
            let copy = destination.lookup().await?;
            // chmod and chown clear the phase-1 bits, and later writes have reached the source only.
            let is_mirrored = source.inspect().await?.iter().all(ReplicaState::is_mirrored);
            let is_complete = copy.readable.data == destination.subvolume().data_members();
            if !is_mirrored || !is_complete || source.names(self.names).await? != self.names {
                break;
            }
            let (original, copy) =
                futures_util::future::join(RelativeState::of(source), RelativeState::of(destination)).await;
            if original? == copy? {
                // Recovery does not compare the two again, so neither may lose a change made since the first flush.
                self.flush().await?;
                self.check()?;
                return MigrationRecord::Verified.write(destination).await;
            }
            let _ = source.volume.transport.sleep(CATCH_UP_PAUSE).await;
        }
        Err(Errno::BUSY)
    }

    /// Copies the metadata and makes the destination the authoritative file. `recorded_mode` says which
    /// phase-1 bits the file had originally.
    pub async fn commit(&self, recorded_mode: u32) -> Result<()> {
        let source = self.frozen_source();
        let destination = self.destination.file;
        let present = destination.names(self.names).await?;
        for (parent, name) in self.names.iter().filter(|name| !present.contains(name)) {
            destination.create_link_file(*parent, name, source.at).await?;
        }
        for (parent, name) in present.iter().filter(|name| !self.names.contains(name)) {
            destination.unlink(*parent, name, &[ONLY_LINK_FILE]).await?;
        }
        let mut attributes = source.lookup().await?.attributes;
        attributes.mode &= !PHASE_ONE_BITS | recorded_mode;
        let mut xattrs = source.xattrs().await?;
        // Hold back the ACL: setting it changes the mode, which would publish the destination early.
        let acl = xattrs.remove(ACCESS_ACL);
        destination.chown(&attributes).await?;
        destination.replace_xattrs(&xattrs).await?;
        destination.set_times(&attributes).await?;
        // After a power failure, one published replica commits all. The others must not have lost the metadata.
        self.destination.sync().await?;
        self.check()?;
        publish(destination, &attributes, acl).await
    }

    /// Finishes a file migration whose commit was interrupted after at least one brick of the destination had
    /// received the file's real `attributes`.
    pub async fn complete_commit(&self, attributes: &Iatt) -> Result<()> {
        let locked = SubvolumeInode { is_locked: true, ..self.destination.file };
        let complete = async {
            // Clients use the destination already, and may have changed its mode since.
            let now = locked.lookup().await?;
            let own = locked.xattrs().await?.remove(ACCESS_ACL);
            let acl = own.or(self.source.file.xattrs().await?.remove(ACCESS_ACL));
            publish(locked, if now.is_link_file() { attributes } else { &now.attributes }, acl).await
        };
        self.destination.file.with_metadata_locked(complete).await
    }

    /// Ends a committed migration: turns the source into a link file that still has its data (upstream's
    /// phase 2), checks the destination, and then removes the source.
    pub async fn retire(&self) -> Result<()> {
        let source = self.frozen_source();
        let destination = self.destination.file;
        self.destination.sync().await?;
        let names = source.names(self.names).await?;
        self.check()?;
        // Repeat concurrent unlinks on the destination: unlink takes no migration lock, and a client with an
        // old layout does not know the destination.
        for (parent, name) in self.names.iter().filter(|name| !names.contains(name)) {
            destination.unlink(*parent, name, &[]).await?;
        }
        let Some(last) = optional(source.replace_mode(LINK_MODE).await)? else { return Ok(()) };
        if !is_phase_one(&last) && !is_link(&last) {
            // A client has changed the source's mode since the commit, and perhaps more.
            if is_equal(&self.source, &self.destination).await != Ok(true) {
                source.chmod(last.mode).await?;
                return Err(Errno::EXIST);
            }
            destination.chown(&last).await?;
            destination.chmod(last.mode).await?;
        }
        self.check()?;
        remove_retired_source(source, destination, &names).await?;
        self.source.free_blocks().await;
        Ok(())
    }
}

/// Gives the destination the file's real mode, after which lookups treat it as the file.
async fn publish(destination: SubvolumeInode<'_>, attributes: &Iatt, acl: Option<Vec<u8>>) -> Result<()> {
    if is_link(attributes) {
        destination.remove_xattrs(&[LINK]).await?;
    }
    destination.chmod(attributes.mode).await?;
    // Upstream's bricks ignore an ACL for a link file.
    if let Some(acl) = acl {
        destination.set_xattr(ACCESS_ACL, &acl).await?;
        destination.chmod(attributes.mode).await?;
    }
    Ok(())
}

/// Unlinks a migration's source after it has been turned into a link file. Requires that every brick of the
/// destination has the file, or that none has because an application removed it.
pub(super) async fn remove_retired_source(
    source: SubvolumeInode<'_>,
    destination: SubvolumeInode<'_>,
    names: &[Name],
) -> Result<()> {
    let connected = source.subvolume().snapshot_connections();
    let copies = destination.inspect().await?;
    if copies.iter().any(ReplicaState::is_link_file)
        || ![0, destination.subvolume().member_count()].contains(&copies.len())
    {
        return Err(Errno::IO);
    }
    optional(Box::pin(empty_if_stale(source)).await)?;
    // While a client has the inode open, a brick reuses it for any new link file of this gfid.
    optional(source.remove_xattrs(&[MIGRATION_RECORD]).await)?;
    for (parent, name) in names {
        source.unlink(*parent, name, &[ONLY_LINK_FILE]).await?;
    }
    source.sync_names(names).await?;
    // A brick that has lost power before the flush may have the source again, and only the marks lead to it.
    ensure(connected.still_connected().len() == source.subvolume().member_count(), Errno::NOTCONN)?;
    optional(clear_marks(destination).await).map(drop)
}

/// Empties a retired source that has a stale replica. If the unlink then lasts only on the good one, self-heal needs
/// no source for the rest.
async fn empty_if_stale(source: SubvolumeInode<'_>) -> Result<()> {
    let set = source.subvolume();
    if set.member_count() == 1 || source.lookup().await?.readable.data == set.data_members() {
        return Ok(());
    }
    let file = source.open().await?;
    let empty = async {
        // No replica may return from a power failure as the file, and be healed from an emptied one.
        file.sync().await?;
        file.free_blocks().await;
        file.sync().await
    };
    let emptied = empty.await;
    file.close();
    emptied
}

pub(super) async fn clear_marks(file: SubvolumeInode<'_>) -> Result<()> {
    file.remove_xattrs(&[LINK, PROTECT_WRITES, MIGRATION_RECORD]).await
}
