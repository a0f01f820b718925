//! Grants write delegations, and keeps other clients from reading an inode whose holder may have buffered changes.

use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{Effect, EntryPlus, Lease, LeaseOf, Listing, PrePost, Reply, Request, Write};
use gluster_format::xdr::{Reader, Xdr};
use gluster_format::{Gfid, write_delegation};
use rustix::fs::FileType;
use rustix::io::{Errno, Result};

use super::Incoming;
use super::table::RECOVERY;
use crate::outcome::{Outcome, Success};
use crate::{Brick, Call, Client, ClientId, PendingReply, Response};

impl Brick {
    /// Makes a new connection that of `mount`, which lets it request write delegations. Returns those of the `wanted`
    /// ones that it takes over, and the replies to the calls that waited for the mount's others.
    pub fn attach_mount(
        &self,
        client: &Client,
        mount: u64,
        wanted: &[Gfid],
    ) -> (Vec<Gfid>, Vec<PendingReply>) {
        let is_unlocked = |gfid: &Gfid| !self.locks.has_other_clients(gfid, client.id);
        let (reclaimed, parked) = self.leases.table().attach_mount(client.id, mount, wanted, is_unlocked);
        (reclaimed, self.resume(parked))
    }

    /// The open connection of `mount` that has write delegations. They cannot be reclaimed before it has closed, because
    /// its calls could overtake those of the new one.
    pub fn writing_client(&self, mount: u64) -> Option<ClientId> {
        self.leases.table().writing_client(mount)
    }

    pub(crate) fn has_connected_writer(&self, gfid: &Gfid) -> bool {
        self.leases.table().has_connected_writer(gfid)
    }

    pub(crate) fn is_writer(&self, client: ClientId, gfid: &Gfid) -> bool {
        self.leases.table().writer(gfid) == Some(client)
    }

    /// Makes the mounts flush and stop buffering if the disk is nearly full, so that a call that finds no space fails
    /// itself.
    pub(crate) fn recall_writers_unless_ample(&self) {
        if !self.has_ample_space(0) {
            self.leases.table().recall_writers();
        }
    }

    /// Suspends a request that would nearly fill the disk at once, until the changes that mounts have acknowledged are
    /// on it.
    pub(super) fn leave_room_for_writers(&self, incoming: &Incoming<'_>) -> Option<Response> {
        let bytes = match incoming.request {
            Request::Fallocate(it) => it.size,
            Request::ZeroFill(it) => it.size,
            _ => return None,
        };
        (!self.has_ample_space(bytes)).then_some(())?;
        let table = &mut *self.leases.table();
        table.recall_writers().map(|gfid| incoming.park(table, gfid))
    }

    /// Grants the write delegation that a successful WRITE has requested.
    pub(crate) fn with_write_delegation(
        &self,
        mut outcome: Outcome<PrePost>,
        call: &Call<'_>,
        request: &Write<'_>,
    ) -> Outcome<PrePost> {
        if let Ok(done) = &mut outcome
            && request.xdata.contains(write_delegation::KEY)
            // A limit must stop the write that exceeds it.
            && !self.policy().quota.is_enforced
            && self.delegate_writes(call.client.id, request.gfid)
        {
            done.xdata.push(write_delegation::KEY.as_bytes(), Value::Int(1));
        }
        outcome
    }

    fn delegate_writes(&self, client: ClientId, gfid: Gfid) -> bool {
        self.recall_writers_unless_ample();
        let mount = self.leases.table().delegate_writes(client, gfid);
        mount.inspect(|mount| self.record_writing_mount(*mount)).is_some()
    }

    /// Grants the write delegation that a LEASE requests. Fails with EOPNOTSUPP if the volume's options rule that out for all.
    pub(crate) fn delegate(&self, call: &Call<'_>, gfid: Gfid) -> Outcome<LeaseOf> {
        if !self.policy().allows_deferral() {
            return Err(Errno::OPNOTSUPP.into());
        }
        let object = self.inode(&gfid)?;
        // The mount cannot predict the permissions in such a directory.
        let has_acl = FileType::from_raw_mode(object.stat()?.st_mode).is_dir()
            && object.xattr_names()?.iter().any(|name| name.starts_with("system.posix_acl_"));
        if has_acl || !self.delegate_writes(call.client.id, gfid) {
            return Err(Errno::AGAIN.into());
        }
        Ok(Success::with_xdata(
            LeaseOf::default(),
            Dict::from_iter([(write_delegation::KEY.as_bytes(), Value::Int(1))]),
        ))
    }

    /// Executes a deferred LEASE.
    pub(super) fn claim_or_end_delegation(&self, client: ClientId, request: &Lease<'_>) -> Result<()> {
        let table = &mut self.leases.table();
        if !request.xdata.contains(write_delegation::KEY) {
            table.end_write_delegation(client, &request.gfid);
            return Ok(());
        }
        table.claim(client, request.gfid, !self.policy().allows_deferral()).then_some(()).ok_or(Errno::NOLCK)
    }

    /// Suspends a request that reads or flushes an inode for which another client has a write delegation, or may
    /// reclaim one.
    pub(super) fn wait_for_writers(&self, incoming: &Incoming<'_>) -> Option<Response> {
        {
            let table = &mut self.leases.table();
            if table.is_recovering() {
                return Some(incoming.park(table, RECOVERY));
            }
            table.has_other_writers(incoming.call.client.id).then_some(())?;
        }
        let inodes: Vec<Gfid> = match incoming.request {
            Request::Fsync(it) | Request::FsyncDir(it) => vec![it.gfid],
            Request::ReadDir(it) | Request::ReadDirP(it) => vec![it.gfid],
            Request::OpenDir(it) => vec![it.gfid],
            Request::Seek(it) => vec![it.gfid],
            Request::Access(it) => vec![it.gfid],
            Request::FGetXattr(it) => vec![it.gfid],
            Request::RChecksum(it) => vec![it.gfid],
            Request::CopyFileRange(it) => vec![it.gfid],
            request => {
                let reach =
                    request.footprint().filter(|it| matches!(it.effect, Effect::Reads | Effect::Inspects))?;
                reach.inodes().chain(self.resolve_names(&reach)).collect()
            }
        };
        incoming.wait_for_recalls(&mut self.leases.table(), &inodes, Effect::Reads)
    }

    /// Executes a READDIRP, or suspends it if it would report the outdated attributes of such a file.
    pub(super) fn list_after_writers(&self, incoming: &Incoming<'_>) -> Response {
        let written = self.leases.table().written_by_others(incoming.call.client.id);
        let response = self.run(incoming);
        let Some(reply) = response.reply.as_ref().filter(|_| !written.is_empty()) else { return response };
        let entries = Reply::<Listing<EntryPlus<'_>>>::read(&mut Reader::new(reply))
            .into_iter()
            .flat_map(|it| it.body.0);
        let outdated: Vec<Gfid> = entries
            .map(|entry| entry.attributes.gfid)
            .filter(|gfid| written.binary_search(gfid).is_ok())
            .collect();
        if outdated.is_empty() {
            return response;
        }
        let parked = incoming.wait_for_recalls(&mut self.leases.table(), &outdated, Effect::Reads);
        parked.unwrap_or_else(|| self.run(incoming))
    }
}
