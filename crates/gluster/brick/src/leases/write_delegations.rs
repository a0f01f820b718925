//! Grants write delegations, and keeps other clients from reading an inode whose holder may have buffered changes.

use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{
    DataChangeKind, Effect, EntryPlus, Lease, LeaseOf, Listing, PrePost, Reply, Request, Write,
};
use gluster_format::xdr::{Reader, Xdr};
use gluster_format::{Gfid, write_delegation};
use rustix::fs::FileType;
use rustix::io::{Errno, Result};

use super::table::RECOVERY;
use super::{Leases, park, wait_for_recalls};
use crate::client::{Call, ClientId};
use crate::incoming::{Incoming, ParkedCall};
use crate::outcome::{Outcome, Success};
use crate::response::Response;

impl Leases {
    /// Makes `client` the connection of `mount`. Returns the write delegations that it takes over, and the calls to retry.
    pub fn attach_mount(
        &self,
        client: ClientId,
        mount: u64,
        wanted: &[Gfid],
    ) -> (Vec<Gfid>, Vec<ParkedCall>) {
        let is_unlocked = |gfid: &Gfid| !self.locks.has_other_clients(gfid, client);
        self.table().attach_mount(client, mount, wanted, is_unlocked)
    }

    pub fn writing_client(&self, mount: u64) -> Option<ClientId> {
        self.table().writing_client(mount)
    }

    /// Gives up on the buffered changes of the client that has stalled with the inode's write delegation. Returns the
    /// calls to retry, or `None` if there is no such client.
    pub fn evict_stalled_writer(&self, gfid: &Gfid) -> Option<Vec<ParkedCall>> {
        self.table().evict_stalled_writer(gfid)
    }

    pub fn has_connected_writer(&self, gfid: &Gfid) -> bool {
        self.table().has_connected_writer(gfid)
    }

    /// Makes the mounts flush and stop buffering if the disk is nearly full, so that a call that finds no space fails
    /// itself.
    pub fn recall_writers_unless_ample(&self) {
        if !self.space.has_ample_space(0) {
            self.table().recall_writers();
        }
    }

    /// Makes the mounts flush the files for which `is_meant` holds. It is called without the table's lock.
    pub fn recall_writers_of(&self, is_meant: impl Fn(&Gfid) -> bool) {
        let written = self.table().written();
        written.into_iter().filter(is_meant).for_each(|gfid| self.table().recall_writer(gfid));
    }

    /// Suspends a request that would nearly fill the disk at once, until the changes that mounts have acknowledged are
    /// on it.
    pub fn leave_room_for_writers(&self, incoming: &Incoming<'_>) -> Option<Response> {
        let change = incoming.request.data_change()?;
        if change.kind != DataChangeKind::Allocation || self.space.has_ample_space(change.size) {
            return None;
        }
        let table = &mut *self.table();
        table.recall_writers().map(|gfid| park(table, incoming, gfid))
    }

    /// Grants the write delegation that a successful WRITE has requested.
    pub fn with_write_delegation(
        &self,
        mut outcome: Outcome<PrePost>,
        call: &Call<'_>,
        request: &Write<'_>,
    ) -> Outcome<PrePost> {
        if let Ok(done) = &mut outcome
            && request.xdata.contains(write_delegation::KEY)
            && self.delegate_writes(call.client.id, request.gfid)
        {
            done.xdata.push(write_delegation::KEY.as_bytes(), Value::Int(1));
        }
        outcome
    }

    fn delegate_writes(&self, client: ClientId, gfid: Gfid) -> bool {
        self.recall_writers_unless_ample();
        let mount = self.table().delegate_writes(client, gfid);
        mount.inspect(|mount| self.record_writing_mount(*mount)).is_some()
    }

    /// Grants the write delegation that a LEASE requests. Fails with EOPNOTSUPP for a directory, and if the volume's options
    /// rule that out for all files.
    pub fn delegate(&self, call: &Call<'_>, gfid: Gfid) -> Outcome<LeaseOf> {
        let is_directory = FileType::from_raw_mode(self.store.inode(&gfid)?.stat()?.st_mode).is_dir();
        if is_directory || !self.policy.get().allows_requested_delegations() {
            return Err(Errno::OPNOTSUPP.into());
        }
        if !self.delegate_writes(call.client.id, gfid) {
            return Err(Errno::AGAIN.into());
        }
        Ok(Success::with_xdata(
            LeaseOf::default(),
            Dict::from_iter([(write_delegation::KEY.as_bytes(), Value::Int(1))]),
        ))
    }

    /// Executes a deferred LEASE that gives a write delegation up. None is granted without a reply.
    pub fn end_delegation(&self, client: ClientId, request: &Lease<'_>) -> Result<()> {
        if request.xdata.contains(write_delegation::KEY) {
            return Err(Errno::NOLCK);
        }
        self.table().end_write_delegation(client, &request.gfid);
        Ok(())
    }

    /// Suspends a request that reads or flushes an inode for which another client has a write delegation, or may
    /// reclaim one.
    pub fn wait_for_writers(&self, incoming: &Incoming<'_>) -> Option<Response> {
        {
            let table = &mut self.table();
            if table.is_recovering() {
                return Some(park(table, incoming, RECOVERY));
            }
            table.has_other_writers(incoming.call.client.id).then_some(())?;
        }
        let inodes: Vec<Gfid> = match incoming.request {
            request if super::is_bookkeeping(request) => return None,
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
                reach.inodes().chain(self.store.resolve_names(&reach)).collect()
            }
        };
        wait_for_recalls(&mut self.table(), incoming, &inodes, Effect::Reads)
    }

    /// Executes a READDIRP by calling `run`, or suspends it if it would report the outdated attributes of such a file.
    pub fn list_after_writers(&self, incoming: &Incoming<'_>, run: impl Fn() -> Response) -> Response {
        let written = self.table().written_by_others(incoming.call.client.id);
        let response = run();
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
        let parked = wait_for_recalls(&mut self.table(), incoming, &outdated, Effect::Reads);
        parked.unwrap_or_else(run)
    }
}
