//! Leases: every request passes here, of whichever client (docs/gluster-leases.md).
//!
//! *Invariant:* an inode is changed only while no other client holds a lease on it, and locked only while it is delegated to no other
//! client. *Invariant:* a lease is granted before anything is read that the client may keep under it. *Invariant:* no
//! program sees a holder's change of names or attributes while that holder's kernel may still show the state before it.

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

/// How often [`Brick::tick`] is to be called.
pub const TICK: Duration = Duration::from_millis(250);

/// The leases of a brick.
#[derive(Debug, Default)]
pub struct Leases {
    table: Mutex<Table>,
    /// By directory: between resolving a name and changing it, it stays the same inode's.
    directories: Turns,
    /// A deferred changelog update has failed, so clients are to wait for the answers to theirs.
    has_failed: AtomicBool,
}

impl Leases {
    fn table(&self) -> MutexGuard<'_, Table> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A request as it has come.
struct Asked<'a> {
    call: &'a Call<'a>,
    xid: u32,
    request: &'a Request<'a>,
    payload: &'a [u8],
    /// It came in a compound call: its client takes leases.
    is_compound: bool,
}

impl Asked<'_> {
    /// Recalls the leases that are in its way and parks it; none if there are none.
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
    /// Carries out a request, now or when other clients have returned their leases; `payload` is what followed it.
    pub fn serve(&self, call: &Call<'_>, xid: u32, request: &Request<'_>, payload: &[u8]) -> Answer {
        let translated = call.client.translate(request);
        let request = translated.as_ref().unwrap_or(request);
        let (mut answer, _) = self.pass(&Asked { call, xid, request, payload, is_compound: false });
        answer.notices.append(&mut self.leases.table().notices);
        answer
    }

    /// Advances the clock of leases by [`TICK`]. Gives notices to send, and clients to disconnect because they ignore a recall.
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

    /// Parks a request that has just read what a lagging holder has changed. Asked before the reading, a change could come in between.
    fn withhold(&self, asked: &Asked<'_>) -> Option<Answer> {
        // Healers and movers show nothing to programs.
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

    /// A change or a lock request: it is parked if leases have to be recalled for it.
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
        // A delegate does not wait for OPEN, and so would hear too late that it may not write.
        let refuses =
            policy.is_read_only || policy.is_write_once || self.leases.has_failed.load(Ordering::Relaxed);
        let mut table = self.leases.table();
        table.grant(client, gfid, !refuses && !self.locks.has_others(&gfid, client))
    }

    /// The inodes that have a request's names now.
    fn named(&self, reach: &Reach<'_>) -> impl Iterator<Item = Gfid> {
        reach.names().filter_map(|(directory, name)| self.resolve(&directory, name).ok()?)
    }

    /// The inode of a name; none if the directory is there and the name is not.
    pub(crate) fn resolve(&self, directory: &Gfid, name: &[u8]) -> Result<Option<Gfid>> {
        match self.tree.entry(&*self.parent(directory, name)?, name) {
            Err(Errno::NOENT) => Ok(None),
            found => found?.1.map(Some).ok_or(Errno::NODATA),
        }
    }

    /// Tries parked calls again; gives their answers, and those of calls that waited for them.
    fn resume(&self, parked: Vec<Parked>) -> Vec<Ticket> {
        let mut turns = Vec::new();
        for Parked { client, xid, call, is_compound } in parked {
            let (caller, request, payload) = call.unpack().expect("the brick has written it");
            let call = &Call { caller: &caller, client: &client };
            let (mut answer, statement) =
                self.pass(&Asked { call, xid, request: &request, payload, is_compound });
            self.leases.table().notices.append(&mut answer.notices);
            turns.append(&mut answer.turns);
            if client.is_gone.load(Ordering::SeqCst) {
                // It was forgotten before this call took a lock or opened a file.
                turns.extend(self.forget(&client));
            } else if let Some(reply) = answer.reply {
                let answer = if is_compound { statement.before(&reply) } else { reply };
                turns.push(Ticket { client: client.id, xid, answer });
            }
        }
        turns
    }

    /// Ends all leases of a client; gives the answers to the calls that waited for them.
    pub(crate) fn end_leases(&self, client: &Client) -> Vec<Ticket> {
        let parked = self.leases.table().forget(client.id);
        self.resume(parked)
    }
}
