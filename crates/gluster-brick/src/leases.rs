//! Leases: every request passes here, of whichever client (docs/gluster-leases.md).
//!
//! *Invariant:* an inode is changed only while no other client holds a lease on it, and locked only while it is delegated to no other
//! client. *Invariant:* a lease is granted before anything is read that the client may keep under it.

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

impl Brick {
    /// Carries out a request, now or when other clients have returned their leases; `payload` is what followed it.
    pub fn serve(&self, call: &Call<'_>, xid: u32, request: &Request<'_>, payload: &[u8]) -> Answer {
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
        match asked.request.reach() {
            Some(reach) if matches!(reach.effect, Effect::Changes | Effect::Locks) => {
                self.break_leases(asked, &reach)
            }
            Some(reach) if asked.is_compound => {
                let client = asked.call.client.id;
                let mut grants: Vec<_> = reach.inodes().map(|gfid| self.grant(client, gfid)).collect();
                grants.extend(self.named(&reach).map(|gfid| self.grant(client, gfid)));
                (self.run(asked), self.state(asked, &reach, grants))
            }
            _ => (self.run(asked), Statement::default()),
        }
    }

    fn run(&self, asked: &Asked<'_>) -> Answer {
        self.execute(asked.call, asked.xid, asked.request, asked.payload)
    }

    /// A change or a lock request: it is parked if leases have to be recalled for it.
    fn break_leases(&self, asked: &Asked<'_>, reach: &Reach<'_>) -> (Answer, Statement<'static>) {
        let &Asked { call, xid, request, payload, is_compound } = asked;
        let client = call.client.id;
        let _turns = self.leases.directories.take_all(reach.names().map(|(directory, _)| directory));
        let mut inodes: Vec<Gfid> = reach.inodes().chain(self.named(reach)).collect();
        inodes.sort_unstable();
        inodes.dedup();
        let mut table = self.leases.table();
        let held: Vec<_> = inodes.iter().filter(|gfid| table.recall(client, **gfid, reach.effect)).collect();
        if let Some(gfid) = held.first() {
            let (client, call) = (call.client.clone(), Deferred::new(call.caller, request, payload));
            if table.park(**gfid, Parked { client, xid, call, is_compound }) {
                return (Answer::default(), Statement::default());
            }
            return (refused(request, Errno::NOMEM), Statement::default());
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
    fn resolve(&self, directory: &Gfid, name: &[u8]) -> Result<Option<Gfid>> {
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
