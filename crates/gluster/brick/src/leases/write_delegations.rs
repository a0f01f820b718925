//! Grants write delegations, and keeps other clients from reading a file whose holder may have buffered changes.

use gluster_format::dict::Value;
use gluster_format::fop::{Effect, EntryPlus, Listing, PrePost, Reply, Request, Write};
use gluster_format::xdr::{Reader, Xdr};
use gluster_format::{Gfid, write_delegation};

use super::{Incoming, ParkedCall};
use crate::outcome::Outcome;
use crate::{Brick, Call, Client, PendingReply, Response};

impl Brick {
    /// Makes a new connection that of `mount`, which lets it request write delegations. Returns those of the `wanted`
    /// ones that it takes over, and the replies to the calls that waited for the mount's others.
    pub fn attach_mount(
        &self,
        client: &Client,
        mount: u64,
        wanted: &[Gfid],
    ) -> (Vec<Gfid>, Vec<PendingReply>) {
        let (reclaimed, parked): (Vec<Gfid>, Vec<ParkedCall>) =
            self.leases.table().attach_mount(client.id, mount, wanted);
        (reclaimed, self.resume(parked))
    }

    /// Whether an open connection of `mount` has write delegations. They cannot be reclaimed before it has closed,
    /// because its calls could overtake those of the new one.
    pub fn is_mount_writing(&self, mount: u64) -> bool {
        self.leases.table().is_writing(mount)
    }

    /// Ends the write delegations that no mount has reclaimed in time. The server must call this periodically, and send
    /// the replies.
    pub fn expire_write_delegations(&self) -> Vec<PendingReply> {
        let parked: Vec<ParkedCall> = self.leases.table().end_grace();
        self.resume(parked)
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
            && self.leases.table().delegate_writes(call.client.id, request.gfid)
        {
            done.xdata.push(write_delegation::KEY.as_bytes(), Value::Int(1));
        }
        outcome
    }

    /// Suspends a request that reads or flushes a file to which another client has a write delegation.
    pub(super) fn wait_for_writers(&self, incoming: &Incoming<'_>) -> Option<Response> {
        if !self.leases.table().has_other_writers(incoming.call.client.id) {
            return None;
        }
        let inodes: Vec<Gfid> = match incoming.request {
            Request::Fsync(it) => vec![it.gfid],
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
        let written: Vec<Gfid> = self.leases.table().written_by_others(incoming.call.client.id);
        let response: Response = self.run(incoming);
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
        let parked: Option<Response> =
            incoming.wait_for_recalls(&mut self.leases.table(), &outdated, Effect::Reads);
        parked.unwrap_or_else(|| self.run(incoming))
    }
}
