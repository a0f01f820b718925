//! Takes over the locks of a mount whose daemon has exited. Its supervisor has kept the connection open, so the
//! lock manager still holds them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cluster_api::dlm::{ClientEvent, ClientRequest, Flags, Lksb, Mode};
use rustix::io::Errno;

use super::{DlmConnection, EMPTY_LVB, JoinError, LockDlm, Membership, State};
use crate::glock::name::{LockKind, LockMode, LockName};
use crate::handover::{HandoverKey, HandoverStore};

/// The glocks that a previous daemon held.
#[derive(Debug, Default)]
pub struct InheritedGlocks(pub(crate) BTreeMap<LockName, LockMode>);

/// The lock manager's reply to `ClientRequest::Resume`.
struct Listing {
    membership: Membership,
    /// The locks by ID, once none has an operation in progress.
    locks: BTreeMap<u64, (LockName, Lksb)>,
    /// The events that arrived meanwhile.
    later_events: Vec<ClientEvent>,
}

impl Listing {
    fn receive(connection: &dyn DlmConnection) -> Result<Self, JoinError> {
        let mut locks: BTreeMap<u64, (Option<LockName>, Option<Lksb>)> = BTreeMap::new();
        let mut pending: BTreeSet<u64> = BTreeSet::new();
        let membership = loop {
            match connection.receive().ok_or(JoinError::Disconnected)? {
                ClientEvent::HeldLock { lock, name, state, is_pending } => {
                    locks.insert(lock, (LockName::from_bytes(&name), state));
                    pending.extend(is_pending.then_some(lock));
                }
                ClientEvent::Joined { slot, has_kernel_peers, .. } => {
                    break Membership { slot, has_kernel_peers };
                }
                ClientEvent::Refused(why) => return Err(JoinError::Refused(why)),
                // The listing supersedes the events that were meant for the previous daemon.
                _ => {}
            }
        };
        let mut later_events: Vec<ClientEvent> = Vec::new();
        while !pending.is_empty() {
            match connection.receive().ok_or(JoinError::Disconnected)? {
                ClientEvent::Completion { lock, state, .. } => {
                    pending.remove(&lock);
                    locks.entry(lock).and_modify(|(_, known)| *known = state);
                }
                event => later_events.push(event),
            }
        }
        let locks = locks.into_iter().filter_map(|(lock, (name, state))| Some((lock, (name?, state?))));
        Ok(Self { membership, locks: locks.collect(), later_events })
    }
}

impl LockDlm {
    /// Lets a later daemon `resume` this mount with `token`, which must be random, and `store`.
    /// Call it before any file is opened.
    ///
    /// # Errors
    /// ESHUTDOWN if the connection has ended.
    pub fn allow_resume(&self, token: u64, store: Arc<dyn HandoverStore>) -> Result<(), Errno> {
        self.connection.send(&ClientRequest::AllowResume(token))?;
        let mut state = self.state.lock();
        store.set(HandoverKey::RecoveredGeneration, state.recovery.recovered_generation().into());
        state.handover = Some(store);
        Ok(())
    }

    /// Takes over the locks of the daemon that called `allow_resume` with `token` and `store`.
    ///
    /// # Errors
    /// If the lock manager has discarded those locks, that daemon had withdrawn, or the connection ends.
    pub fn resume(
        connection: Box<dyn DlmConnection>,
        token: u64,
        store: Arc<dyn HandoverStore>,
    ) -> Result<(Arc<Self>, InheritedGlocks), JoinError> {
        store.set(HandoverKey::Restarts, store.get(HandoverKey::Restarts).unwrap_or(0) + 1);
        connection.send(&ClientRequest::Resume(token)).map_err(|_| JoinError::Disconnected)?;
        let Listing { membership, locks, later_events } = Listing::receive(&*connection)?;
        let mut state =
            State { last_id: store.first_id(), handover: Some(Arc::clone(&store)), ..State::default() };
        if membership.has_kernel_peers {
            state.recovery.resume(
                store.get(HandoverKey::RecoveredGeneration).map_or(0, |generation| generation as u32),
            );
        }
        for (lock, (name, _)) in locks.iter().filter(|(_, (name, _))| name.kind != LockKind::Flock) {
            state.locks.insert(*name, *lock);
        }
        let dlm = Self::start(connection, membership, state, later_events)?;
        if dlm.lock_id(LockName::journal(dlm.journal_id())).is_none() {
            dlm.leave(false);
            return Err(JoinError::Withdrawn);
        }
        let glocks = dlm.adopt_locks(&locks, &*store).map_err(|_| JoinError::Disconnected)?;
        Ok((dlm, glocks))
    }

    /// Releases the locks of the operations that the previous daemon did not complete, and returns the glocks.
    fn adopt_locks(
        &self,
        locks: &BTreeMap<u64, (LockName, Lksb)>,
        store: &dyn HandoverStore,
    ) -> Result<InheritedGlocks, Errno> {
        let flocks = locks.iter().filter(|(_, (name, _))| name.kind == LockKind::Flock);
        self.adopt_file_locks(flocks.map(|(lock, _)| *lock).collect(), store)?;
        let mut glocks = InheritedGlocks::default();
        for (lock, (name, lksb)) in locks {
            match (*name, lksb.mode) {
                (LockName::CONTROL, _) => {
                    let mut state = self.state.lock();
                    state.control_lvb = zerocopy::transmute!(lksb.lvb);
                    drop(state);
                    self.call(
                        *lock,
                        &ClientRequest::Convert {
                            lock: *lock,
                            mode: Mode::Nl,
                            flags: Flags::default(),
                            lvb: EMPTY_LVB,
                        },
                    )?;
                }
                (
                    LockName::LIVE
                    | LockName::MOUNTED
                    | LockName::MOUNT
                    | LockName { kind: LockKind::Flock, .. },
                    _,
                ) => {}
                (LockName { kind: LockKind::Journal, .. }, _)
                    if *name == LockName::journal(self.journal_id()) => {}
                (LockName { kind: LockKind::Journal, .. }, _) | (_, None | Some(Mode::Nl)) => {
                    self.unlock(*name)?
                }
                (_, Some(mode)) => {
                    glocks
                        .0
                        .insert(*name, if mode == Mode::Ex { LockMode::Exclusive } else { LockMode::Shared });
                }
            }
        }
        // Last, because its next holder takes a journal that it cannot lock to be in use.
        self.unlock(LockName::MOUNT)?;
        Ok(glocks)
    }
}
