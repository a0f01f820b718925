//! Locks among clients, on bricks.

use gluster_format::Gfid;
use gluster_format::fop::{
    EntryLk, EntryLockCommand, FInodeLk, InodeLk, LockCommand, LockKind, LockRange, Request,
};
use gluster_format::rpc::Caller;

use super::Replicate;
use crate::Errno;
use crate::connected::Connected;
use crate::inode::Fds;
use crate::members::Members;

/// `ENTRYLK_WRLCK`: nobody reads names under a lock.
const EXCLUSIVE: u32 = 1;

/// Something that can be locked, in a domain of its own.
#[derive(Clone, Debug)]
pub(crate) enum Lock<'a> {
    /// Bytes of an inode: the first one, and how many; 0 for all that follow.
    Inode { domain: &'a str, gfid: Gfid, range: (u64, u64), kind: LockKind },
    /// The same through who has it open: it may have no name any more.
    Open { domain: &'a str, gfid: Gfid, start: u64, fds: Fds },
    /// A name in a directory; all of them if it is empty.
    Name { domain: &'a str, directory: Gfid, name: &'a [u8] },
}

/// `LLONG_MAX - 1`: where locks for metadata begin.
pub(crate) const METADATA_START: u64 = 0x7fff_ffff_ffff_fffe;

enum Step {
    Try,
    Wait,
    Unlock,
}

impl Lock<'_> {
    fn request(&self, step: &Step, member: usize) -> Request<'_> {
        match self {
            Self::Open { domain, gfid, start, fds } => {
                let command =
                    if matches!(step, Step::Wait) { LockCommand::SetWait } else { LockCommand::Set };
                let kind =
                    if matches!(step, Step::Unlock) { LockKind::Unlock } else { LockKind::Write } as u32;
                Request::FInodeLk(FInodeLk {
                    gfid: *gfid,
                    fd: fds[member],
                    command: command as u32,
                    kind,
                    range: LockRange { kind, start: *start, ..LockRange::default() },
                    domain: domain.as_bytes().into(),
                    ..FInodeLk::default()
                })
            }
            Self::Inode { domain, gfid, range: (start, length), kind } => {
                let command =
                    if matches!(step, Step::Wait) { LockCommand::SetWait } else { LockCommand::Set };
                let kind = if matches!(step, Step::Unlock) { LockKind::Unlock } else { *kind } as u32;
                Request::InodeLk(InodeLk {
                    gfid: *gfid,
                    command: command as u32,
                    kind,
                    range: LockRange { kind, start: *start, length: *length, ..LockRange::default() },
                    domain: domain.as_bytes().into(),
                    ..InodeLk::default()
                })
            }
            Self::Name { domain, directory, name } => {
                let command = match step {
                    Step::Try => EntryLockCommand::TryLock,
                    Step::Wait => EntryLockCommand::Lock,
                    Step::Unlock => EntryLockCommand::Unlock,
                };
                Request::EntryLk(EntryLk {
                    gfid: *directory,
                    command: command as u32,
                    kind: EXCLUSIVE,
                    name_bytes: (!name.is_empty()).into(),
                    name: (*name).into(),
                    domain: domain.as_bytes().into(),
                    ..EntryLk::default()
                })
            }
        }
    }
}

/// Locks that are held.
#[derive(Debug)]
pub(crate) struct Held<'a> {
    /// By whom.
    pub owner: Caller<'static>,
    /// Where all of them are.
    pub members: Members,
    /// They last as long as these connections.
    pub connected: Connected,
    /// Each, and where it is.
    locks: Vec<(Lock<'a>, Members)>,
}

impl Replicate {
    /// A new owner for a lock. Upstream's bricks hold back an UNLINK for any INODELK whose pid is not negative, and a healer keeps its own
    /// lock while it waits for the writers': under that one the mover unlinks a file.
    fn owner_for(&self, lock: Option<&Lock<'_>>) -> Caller<'static> {
        match lock {
            Some(Lock::Inode { domain, .. }) if *domain == self.healing => self.healer(),
            _ => self.oneself(),
        }
    }

    /// Locks something for one's own doings, on all that are connected. Fails unless those are a quorum: fewer exclude nobody.
    pub async fn lock<'a>(&self, locks: Vec<Lock<'a>>) -> Result<Held<'a>, Errno> {
        let (owner, connected) = (self.owner_for(locks.first()), self.connected());
        let mut held = Held { owner, members: connected.lasting(), connected, locks: Vec::new() };
        if !self.has_quorum(held.members) {
            return Err(Errno::NOTCONN);
        }
        for lock in locks {
            match self.lock_one(&held, &lock).await {
                Ok(members) => {
                    held.members = members;
                    held.locks.push((lock, members));
                }
                Err(errno) => {
                    self.unlock(held);
                    return Err(errno);
                }
            }
        }
        Ok(held)
    }

    /// Locks something on all of `members`, unless somebody else has it on most of them (`afr_selfheal_tie_breaker_inodelk`): he does then what was to be
    /// done.
    pub async fn lock_if_free<'a>(&self, members: Members, lock: Lock<'a>) -> Result<Held<'a>, Errno> {
        let (owner, connected) = (self.owner_for(Some(&lock)), self.connected());
        let tried = self.ask(members, &owner, &[], |member| lock.request(&Step::Try, member)).await;
        let got = tried.succeeded();
        let held = Held { owner, members: got, connected, locks: vec![(lock.clone(), got)] };
        if got == members {
            return Ok(held);
        }
        let is_taken = tried.errors().any(|errno| errno == Errno::AGAIN);
        // Of two healers with half each, the one with the first brick goes on.
        let has_first = got.iter().next() == members.iter().next();
        let is_mine = 2 * got.len() + usize::from(has_first) > members.len();
        self.unlock_one(&held.owner, got, &lock).await;
        match (is_taken, is_mine) {
            (true, true) => self.lock_on(members, lock).await,
            (true, false) => Err(Errno::AGAIN),
            (false, _) => Err(tried.error()),
        }
    }

    /// Locks something on all of `members`.
    pub async fn lock_on<'a>(&self, members: Members, lock: Lock<'a>) -> Result<Held<'a>, Errno> {
        let held = self.lock(vec![lock]).await?;
        if held.members == members {
            return Ok(held);
        }
        self.unlock(held);
        Err(Errno::NOTCONN)
    }

    async fn lock_one(&self, held: &Held<'_>, lock: &Lock<'_>) -> Result<Members, Errno> {
        let ask = |whom, step| {
            self.ask_on(&held.connected, whom, &held.owner, &[], move |member| lock.request(&step, member))
        };
        let mut answers = ask(held.members, Step::Try).await;
        if answers.errors().any(|errno| errno == Errno::AGAIN) {
            // All clients wait for the bricks in the same order, so none waits for another that waits for it.
            ask(answers.succeeded(), Step::Unlock).await;
            answers.all.clear();
            for place in held.members.iter() {
                answers.all.extend(ask(Members::one(place), Step::Wait).await.all);
            }
        }
        let got = answers.succeeded().and(held.connected.lasting());
        if self.has_quorum(got) {
            return Ok(got);
        }
        ask(got, Step::Unlock).await;
        Err(answers.error())
    }

    /// Gives a lock back, and waits until it is.
    pub async fn unlock_one(&self, owner: &Caller<'_>, whom: Members, lock: &Lock<'_>) {
        self.ask(whom, owner, &[], |member| lock.request(&Step::Unlock, member)).await;
    }

    /// Gives them back, and does not wait for it.
    pub fn unlock(&self, held: Held<'_>) {
        for (lock, members) in held.locks.iter().rev() {
            for place in members.and(held.connected.lasting()).iter() {
                let request = lock.request(&Step::Unlock, place);
                drop(self.port.call(self.bricks[place].number, &held.owner, &request, &[]));
            }
        }
    }
}
