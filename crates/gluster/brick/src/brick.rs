//! The interface between a brick and its server.

mod assembly;
mod scrubbing;
mod snapshots;
mod status;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use gluster_format::fop::Request;
use gluster_format::{Gfid, ROOT};
use rustix::io::Errno;

use crate::bitrot::Bitrot;
use crate::callback::Upcall;
use crate::client::{Call, Client, ClientId};
use crate::compound::CompoundCalls;
use crate::debugging::Debugging;
use crate::held_files::HeldFiles;
use crate::incoming::Incoming;
use crate::index::Index;
use crate::journal::Journal;
use crate::leases::Leases;
use crate::locked_io::LockedIo;
use crate::locks::{Cleared, Locks, Selection};
use crate::pipeline::Pipeline;
use crate::policy::{CurrentPolicy, Policy};
use crate::prelude::CompoundError;
use crate::quota::{Backlog, QuotaReport};
use crate::response::{PendingReply, Response};
use crate::snapshot::{Barrier, Captures};
use crate::space::Space;
use crate::statistics::Statistics;
use crate::store::{SetupError, Store};
use crate::trash::Trash;
use crate::{health, landfill};

pub use scrubbing::BitrotCounts;
pub use status::InodeCounts;

/// This bit is set in the id of a placeholder client, which holds a disconnected mount's locks
/// until they are reclaimed. No connection's id has it.
const PLACEHOLDER_BIT: u64 = 1 << 63;

/// An open brick. Shared by all threads that serve requests.
#[derive(Debug)]
pub struct Brick {
    store: Arc<Store>,
    policy: Arc<CurrentPolicy>,
    index: Arc<Index>,
    locks: Arc<Locks>,
    leases: Arc<Leases>,
    quota_backlog: Arc<Backlog>,
    space: Arc<Space>,
    trash: Arc<Trash>,
    statistics: Arc<Statistics>,
    held_files: Arc<HeldFiles>,
    locked_io: Arc<LockedIo>,
    pipeline: Arc<Pipeline>,
    debugging: Arc<Debugging>,
    bitrot: Bitrot,
    barrier: Arc<Barrier>,
    captures: Arc<Captures>,
    journal: Arc<Journal>,
    compound_calls: CompoundCalls,
}

impl Drop for Brick {
    fn drop(&mut self) {
        self.settle_quota();
        self.close_journal();
        self.store.open_inodes().leave_parked_links();
    }
}

impl Brick {
    /// Executes a request, or suspends it until other clients have returned conflicting leases. `payload` is
    /// the data that followed the request.
    pub fn serve(&self, call: &Call<'_>, xid: u32, request: &Request<'_>, payload: &[u8]) -> Response {
        let translated = call.client.root.translate_root(request);
        let request = translated.as_ref().unwrap_or(request);
        let (mut answer, _) =
            self.pipeline.serve(&Incoming { call, xid, request, payload, is_compound: false });
        answer.upcalls.extend(self.leases.take_upcalls());
        answer
    }

    /// Must precede each [`Self::serve_compound`]. Returns upcalls that the client must get before the reply to this or
    /// any later call.
    #[must_use]
    pub fn renew_leases(&self, client: &Client) -> Vec<Upcall> {
        self.leases.note_renewal(client.id)
    }

    /// Executes a compound call and counts its parts in the statistics. The response's unblocked replies and
    /// upcalls must always be sent. If an error is also returned, the client must be disconnected.
    pub fn serve_compound(
        &self,
        call: &Call<'_>,
        xid: u32,
        arguments: &[u8],
    ) -> (Response, Option<CompoundError>) {
        self.compound_calls.serve(call, xid, arguments)
    }

    /// Waits up to `timeout` for requests that need reports on inodes of the whole volume, gets those from `ask`,
    /// executes them and passes their replies to `send`. The server must call this in a loop, on a thread of its own.
    pub fn serve_quota_waiters(
        &self,
        timeout: Duration,
        ask: impl FnMut(&Gfid) -> Result<QuotaReport, Errno>,
        send: impl FnMut(Response),
    ) {
        self.pipeline.serve_quota_waiters(timeout, ask, send);
    }

    /// Carries recent changes of usage up to the root. The server must call this at every [`TICK`](crate::TICK), and before
    /// it exits without dropping the brick.
    pub fn settle_quota(&self) {
        self.quota_backlog.settle();
    }

    /// Writes the recent changes to the journal. The server must call this at every [`TICK`](crate::TICK).
    pub fn flush_journal(&self) {
        self.journal.flush();
    }

    /// Marks the journal as complete. No request may run any more.
    pub fn close_journal(&self) {
        self.journal.close();
    }

    /// Advances the clock of leases and reservations by [`TICK`](crate::TICK). Returns the upcalls to send, and the clients to disconnect because an
    /// administrator has cleared their write delegations.
    pub fn tick(&self) -> (Vec<Upcall>, Vec<ClientId>) {
        self.store.reservations().age(crate::TICK, self.store.open_inodes());
        self.leases.tick()
    }

    /// Ends the waits for silent holders that have lasted long enough. The server must call this periodically, and send
    /// the replies.
    pub fn expire_leases(&self) -> Vec<PendingReply> {
        self.pipeline.resume(self.leases.expire())
    }

    /// Retries the I/O that waits for locks or for an abandoned snapshot, and returns the replies. The server must call this at every
    /// [`TICK`](crate::TICK).
    pub fn retry_locked_io(&self) -> Vec<PendingReply> {
        self.held_files.age_held_files();
        let mut replies = self.pipeline.resume(self.barrier.tick());
        replies.extend(self.pipeline.retry(self.locked_io.take()));
        replies
    }

    /// Sets how long the client may be silent before others stop waiting for its changes.
    pub fn set_ping_timeout(&self, client: &Client, timeout: Duration) {
        self.leases.set_ping_timeout(client.id, timeout);
    }

    /// Makes the directory at `path` the client's root. The client must not send compound calls afterwards,
    /// because leases use real gfids.
    ///
    /// # Errors
    /// If the directory does not exist, or the client already has a root.
    pub fn confine(&self, client: &Client, path: &[u8]) -> Result<(), Errno> {
        let mut names = path.split(|byte| *byte == b'/').filter(|name| !name.is_empty());
        let gfid =
            names.try_fold(ROOT, |parent, name| self.store.resolve(&parent, name)?.ok_or(Errno::NOENT))?;
        self.store.directory(&gfid)?;
        client.root.set(gfid)
    }

    /// Makes a new connection that of `mount`, which lets it request write delegations. Returns those of the `wanted`
    /// ones that it takes over, and the replies to the calls that waited for the mount's others.
    pub fn attach_mount(
        &self,
        client: &Client,
        mount: u64,
        wanted: &[Gfid],
    ) -> (Vec<Gfid>, Vec<PendingReply>) {
        let (reclaimed, parked) = self.leases.attach_mount(client.id, mount, wanted);
        (reclaimed, self.pipeline.resume(parked))
    }

    /// The open connection of `mount` that has write delegations. They cannot be reclaimed before it has closed, because
    /// its calls could overtake those of the new one.
    pub fn writing_client(&self, mount: u64) -> Option<ClientId> {
        self.leases.writing_client(mount)
    }

    /// Records which mount the client belongs to. A lock owner is the same across all connections of one
    /// mount.
    pub fn identify(&self, client: &Client, mount: u64) {
        self.locks.identify(client.id, mount);
    }

    /// Keeps the files that a disconnected mount had open for `grace`, in case they are removed before it returns. They
    /// count as closed. Call this before [`Brick::release_client`].
    pub fn reserve_open_files(&self, client: &Client, grace: Duration) {
        if self.locks.is_mount(client.id) {
            self.store.reservations().add(client.fd_table.files(), grace, self.store.open_inodes());
        }
    }

    /// Moves a disconnected mount's POSIX locks to a placeholder client, which holds them until
    /// [`Brick::release_client`]. Returns `None` if there is nothing to reclaim.
    pub fn keep_for_reclaim(&self, client: &Client) -> Option<Client> {
        let placeholder = Client::new(ClientId(client.id.0 | PLACEHOLDER_BIT));
        let locks = self.locks.transfer_posix_locks(client.id, placeholder.id)?;
        (locks > 0).then_some(placeholder)
    }

    /// Closes the files of a disconnected client and releases its locks and leases. Returns the replies for
    /// other clients' calls that this unblocks.
    pub fn release_client(&self, client: &Client) -> Vec<PendingReply> {
        self.pipeline.release_client(client)
    }

    /// Removes the locks of an inode that `selection` describes as `tTYPE.kKIND[.RANGE or NAME]`. Returns
    /// GlusterFS's summary, which names the brick as `name`, and the replies that the server must send.
    ///
    /// # Errors
    /// EINVAL if `selection` is malformed.
    pub fn clear_locks(
        &self,
        gfid: &Gfid,
        selection: &str,
        name: &str,
    ) -> Result<(String, Vec<PendingReply>), Errno> {
        let selection = Selection::parse(selection).ok_or(Errno::INVAL)?;
        let Cleared { blocked, mut granted, mut replies } = self.locks.clear(gfid, &selection);
        if selection.includes_write_delegation()
            && let Some(parked) = self.leases.evict_stalled_writer(gfid)
        {
            granted += 1;
            replies.extend(self.pipeline.resume(parked));
        }
        let summary = match blocked + granted {
            0 => "No locks cleared.".to_owned(),
            _ => format!("{name}: {} blocked locks={blocked} granted locks={granted}", selection.lock_type()),
        };
        Ok((summary, replies))
    }

    /// Returns the volume options that the brick currently applies. The result is not affected by later
    /// changes.
    pub fn policy(&self) -> Arc<Policy> {
        self.policy.get()
    }

    /// Replaces the options, sets the root's owner, prepares the trash, recalls leases that the options forbid and
    /// rechecks the free space.
    ///
    /// # Errors
    /// If the owner of the root directory cannot be changed, or the trash directory cannot be created or renamed.
    pub fn set_policy(&self, policy: Policy) -> Result<(), SetupError> {
        let (uid, gid) = policy.owner;
        if (uid, gid) != (None, None) {
            self.store.tree().root.fd.chown(uid, gid).map_err(|errno| {
                let path = self.store.config().directory.clone();
                SetupError::System("cannot change the owner of the brick directory", path, errno)
            })?;
        }
        if let Some(trash) = &policy.trash {
            self.trash.prepare_trash(trash).map_err(|errno| {
                let path = self.store.config().directory.join(&trash.directory);
                SetupError::System("cannot create or rename the trash directory", path, errno)
            })?;
        }
        self.journal.switch(policy.keeps_journal).map_err(|errno| {
            SetupError::System(
                "cannot open the journal of geo-replication",
                self.store.config().directory.clone(),
                errno,
            )
        })?;
        let ends = |allows: fn(&Policy) -> bool| allows(&self.policy.get()) && !allows(&policy);
        let recalls = !policy.allows_leases() || ends(Policy::allows_requested_delegations);
        // Signatures count only while versions rise.
        let has_bitrot = policy.bitrot.is_some();
        if has_bitrot {
            self.switch_versioning(true);
        }
        self.policy.replace(policy);
        if !has_bitrot {
            self.switch_versioning(false);
        }
        if recalls {
            self.leases.recall_all();
        }
        self.space.check_reserve();
        Ok(())
    }

    /// A failure, as on a full disk, must not keep the brick from serving its files.
    fn switch_versioning(&self, is_on: bool) {
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        if let Err(errno) = self.bitrot.versioning.switch(is_on, now) {
            let brick = self.store.config().directory.display();
            tracing::error!("{brick}: cannot record the switch of bitrot detection: {errno}");
        }
    }

    /// Rereads the free space and records whether it has fallen to the reserve. Makes up for what a full disk has
    /// prevented at the start.
    pub fn check_reserve(&self) {
        self.store.complete_setup();
        self.trash.complete_setup();
        self.space.check_reserve();
    }

    /// Writes `pattern` to the health check file and reads it back, as upstream does.
    ///
    /// # Errors
    /// If the write or the read fails, or the data differs (EIO). A full disk is healthy: clients need the brick
    /// to read files, and to delete them.
    pub fn check_health(&self, pattern: &[u8]) -> Result<(), Errno> {
        health::check(&self.store.tree().root.fd, pattern)
    }

    /// Deletes everything in the landfill, together with its gfid handles.
    ///
    /// # Errors
    /// If an entry cannot be removed.
    pub fn clear_landfill(&self) -> Result<(), Errno> {
        // A snapshot may still need what is there.
        landfill::clear(self.store.tree(), &|| self.captures.is_active())
    }

    #[cfg(test)]
    pub(crate) fn store(&self) -> &Store {
        &self.store
    }
}
