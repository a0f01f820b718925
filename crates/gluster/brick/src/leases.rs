//! Leases on inodes (docs/gluster-leases.md). Every request from every client passes through this module.
//!
//! Invariants:
//! - An inode is changed only while no other client holds a lease on it, and locked only while it is not
//!   delegated to another client.
//! - A lease is granted before the brick reads anything that the client may cache under it.
//! - No application sees a holder's change of names or attributes while that holder's kernel may still show
//!   the old state.

mod compound;
mod statement;
mod table;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use gluster_format::Gfid;
use gluster_format::fop::{Effect, Reach, Request};
use gluster_format::lease::{Deferred, Grant, Statement};
use rustix::io::{Errno, Result};

pub use compound::{Broken, Preludes};
use table::{Parked, Table};

use crate::attributes::Turns;
use crate::gate::refused;
use crate::{Answer, Brick, Call, Client, ClientId, Notice, Ticket};

/// The interval at which the server must call [`Brick::tick`].
pub const TICK: Duration = Duration::from_millis(250);

/// A brick's lease table and the locks that keep it consistent with the file system.
#[derive(Debug, Default)]
pub struct Leases {
    table: Mutex<Table>,
    /// Locked per parent directory, so that a name refers to the same inode from its resolution until its
    /// change.
    directories: Turns,
    /// A deferred changelog update has failed. No more delegations are granted, so clients wait for the
    /// replies to their updates.
    has_failed: AtomicBool,
}

impl Leases {
    fn table(&self) -> MutexGuard<'_, Table> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A request as received, with everything needed to park and resume it.
struct Asked<'a> {
    call: &'a Call<'a>,
    xid: u32,
    request: &'a Request<'a>,
    payload: &'a [u8],
    /// The request arrived in a compound call, so its client accepts leases.
    is_compound: bool,
}

impl Asked<'_> {
    /// Recalls the conflicting leases and parks the request. Returns `None` if no lease conflicts.
    fn wait_for_recalls(&self, table: &mut Table, inodes: &[Gfid], effect: Effect) -> Option<Answer> {
        let &Self { call, xid, request, payload, is_compound } = self;
        let held: Vec<_> =
            inodes.iter().filter(|gfid| table.recall(call.client.id, **gfid, effect)).collect();
        let gfid = **held.first()?;
        let (client, call) = (call.client.clone(), Deferred::new(call.caller, request, payload));
        let is_parked = table.park(gfid, Parked { client, xid, call, is_compound });
        Some(if is_parked { Answer::default() } else { refused(request, Errno::NOMEM) })
    }
}

impl Brick {
    /// Executes a request, or parks it until other clients have returned conflicting leases. `payload` is the
    /// data that followed the request.
    pub fn serve(&self, call: &Call<'_>, xid: u32, request: &Request<'_>, payload: &[u8]) -> Answer {
        let translated = call.client.translate(request);
        let request = translated.as_ref().unwrap_or(request);
        let (mut answer, _) = self.pass(&Asked { call, xid, request, payload, is_compound: false });
        answer.notices.append(&mut self.leases.table().notices);
        answer
    }

    /// Advances the lease clock by [`TICK`]. Returns the upcalls to send and the clients to disconnect for
    /// ignoring a recall.
    pub fn tick(&self) -> (Vec<Notice>, Vec<ClientId>) {
        let mut table = self.leases.table();
        (std::mem::take(&mut table.notices), table.advance(TICK))
    }

    fn pass(&self, asked: &Asked<'_>) -> (Answer, Statement<'static>) {
        let done = match asked.request.reach() {
            Some(reach) if matches!(reach.effect, Effect::Changes | Effect::Locks) => {
                return self.break_leases(asked, &reach);
            }
            Some(reach) if asked.is_compound => {
                let client = asked.call.client.id;
                let mut grants: Vec<_> = reach.inodes().map(|gfid| self.grant(client, gfid)).collect();
                grants.extend(self.named(&reach).map(|gfid| self.grant(client, gfid)));
                (self.run(asked), self.state(asked, &reach, grants))
            }
            _ => (self.run(asked), Statement::default()),
        };
        self.withhold(asked).map_or(done, |answer| (answer, Statement::default()))
    }

    /// Parks a request that has just read what a lagging holder changed. The check follows the read, because
    /// a change could slip in between an earlier check and the read.
    fn withhold(&self, asked: &Asked<'_>) -> Option<Answer> {
        // Self-heal and rebalance show nothing to applications.
        if asked.call.caller.pid < 0 || !self.leases.table().has_lagging() {
            return None;
        }
        let inodes = match asked.request {
            Request::ReadDir(listing) | Request::ReadDirP(listing) => vec![listing.gfid],
            request => {
                let reach = request.reach().filter(|reach| reach.effect == Effect::Inspects)?;
                reach.inodes().chain(self.named(&reach)).collect()
            }
        };
        asked.wait_for_recalls(&mut self.leases.table(), &inodes, Effect::Inspects)
    }

    fn run(&self, asked: &Asked<'_>) -> Answer {
        self.execute(asked.call, asked.xid, asked.request, asked.payload)
    }

    /// Executes a modifying or locking request, or parks it if leases must be recalled first.
    fn break_leases(&self, asked: &Asked<'_>, reach: &Reach<'_>) -> (Answer, Statement<'static>) {
        let &Asked { call, is_compound, .. } = asked;
        let client = call.client.id;
        let _turns = self.leases.directories.take_all(reach.names().map(|(directory, _)| directory));
        let mut inodes: Vec<Gfid> = reach.inodes().chain(self.named(reach)).collect();
        inodes.sort_unstable();
        inodes.dedup();
        let mut table = self.leases.table();
        if let Some(answer) = asked.wait_for_recalls(&mut table, &inodes, reach.effect) {
            return (answer, Statement::default());
        }
        if reach.effect == Effect::Changes {
            table.change(client, &inodes);
        }
        table.enter(client, &inodes);
        drop(table);
        let grants = is_compound.then(|| inodes.iter().map(|gfid| self.grant(client, *gfid)).collect());
        let answer = self.run(asked);
        self.leases.table().leave(client, &inodes);
        (answer, grants.map(|grants| self.state(asked, reach, grants)).unwrap_or_default())
    }

    fn grant(&self, client: ClientId, gfid: Gfid) -> Grant<'static> {
        let policy = self.policy();
        // A delegate does not wait for the reply to OPEN, so it would learn too late that it may not write.
        let refuses =
            policy.is_read_only || policy.is_write_once || self.leases.has_failed.load(Ordering::Relaxed);
        let mut table = self.leases.table();
        table.grant(client, gfid, !refuses && !self.locks.has_others(&gfid, client))
    }

    /// The gfids that the names in a request currently resolve to.
    fn named(&self, reach: &Reach<'_>) -> impl Iterator<Item = Gfid> {
        reach.names().filter_map(|(directory, name)| self.resolve(&directory, name).ok()?)
    }

    /// Resolves a name to its gfid. Returns `None` if the directory exists but the name does not.
    pub(crate) fn resolve(&self, directory: &Gfid, name: &[u8]) -> Result<Option<Gfid>> {
        match self.tree.entry(&*self.parent(directory, name)?, name) {
            Err(Errno::NOENT) => Ok(None),
            found => found?.1.map(Some).ok_or(Errno::NODATA),
        }
    }

    /// Retries parked calls. Returns their replies, and those of the calls that they unblock.
    fn resume(&self, parked: Vec<Parked>) -> Vec<Ticket> {
        let mut turns = Vec::new();
        for Parked { client, xid, call, is_compound } in parked {
            let (caller, request, payload) = call.unpack().expect("the brick encoded this call itself");
            let call = &Call { caller: &caller, client: &client };
            let (mut answer, statement) =
                self.pass(&Asked { call, xid, request: &request, payload, is_compound });
            self.leases.table().notices.append(&mut answer.notices);
            turns.append(&mut answer.turns);
            if client.is_gone.load(Ordering::SeqCst) {
                // The client was released before this call took a lock or opened a file, so release it again.
                turns.extend(self.forget(&client));
            } else if let Some(reply) = answer.reply {
                let answer = if is_compound { statement.before(&reply) } else { reply };
                turns.push(Ticket { client: client.id, xid, answer });
            }
        }
        turns
    }

    /// Ends all leases of a client. Returns the replies to the calls that waited for them.
    pub(crate) fn end_leases(&self, client: &Client) -> Vec<Ticket> {
        let parked = self.leases.table().forget(client.id);
        self.resume(parked)
    }
}
