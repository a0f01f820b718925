//! Watches the lock managers' clients: no two healthy mounts hold conflicting locks, and no valid lock value
//! block is stale.

use std::rc::Rc;
use std::sync::Arc;

use cluster_engine::dlm::{ClientEvent, ClientRequest, Flags, LVB_BYTES, LockResult, Lvb, Mode};
use rustc_hash::FxHashMap;

use super::link::Link;

/// A mount's number, and its ID for a lock.
type LockId = (u64, u64);

#[derive(Debug)]
struct Lock {
    link: Arc<Link>,
    id: LockId,
    mode: Mode,
    /// The pending request returns the value block.
    reads_lvb: bool,
}

#[derive(Debug, Default)]
struct Resource {
    locks: Vec<Lock>,
    /// The value block that was stored last, and by whom.
    lvb: Option<(Lvb, Arc<Link>)>,
}

#[derive(Debug, Default)]
pub struct LockWatch {
    names: FxHashMap<LockId, Rc<[u8]>>,
    resources: FxHashMap<Rc<[u8]>, Resource>,
}

impl LockWatch {
    fn find(&mut self, id: LockId) -> Option<(&mut Resource, usize)> {
        let resource = self.resources.get_mut(self.names.get(&id)?)?;
        let index = resource.locks.iter().position(|lock| lock.id == id)?;
        Some((resource, index))
    }

    /// The resource name of a mount's lock, for traces.
    pub fn name(&self, mount: u64, lock: u64) -> String {
        let name: &[u8] = self.names.get(&(mount, lock)).map_or(&[], |name| name);
        String::from_utf8_lossy(name).split_whitespace().collect::<Vec<_>>().join("/")
    }

    /// Notes a request that a mount has sent.
    pub fn note_request(&mut self, link: &Arc<Link>, request: &ClientRequest) {
        let mount = link.initiator.mount;
        let (id, wanted, flags, lvb): (LockId, Mode, Flags, &Lvb) = match request {
            ClientRequest::Lock { lock, name, flags, .. } => {
                let id: LockId = (mount, *lock);
                let name: Rc<[u8]> = name[..].into();
                let lock =
                    Lock { link: Arc::clone(link), id, mode: Mode::Nl, reads_lvb: flags.has(Flags::VALBLK) };
                self.resources.entry(Rc::clone(&name)).or_default().locks.push(lock);
                self.names.insert(id, name);
                return;
            }
            ClientRequest::Convert { lock, mode, flags, lvb } => ((mount, *lock), *mode, *flags, lvb),
            ClientRequest::Unlock { lock, flags, lvb } => ((mount, *lock), Mode::Nl, *flags, lvb),
            _ => return,
        };
        let Some((resource, index)) = self.find(id) else { return };
        let lock = &mut resource.locks[index];
        if lock.mode == Mode::Ex && flags.has(Flags::VALBLK) && !link.may_be_evicted() {
            resource.lvb = Some((*lvb, Arc::clone(link)));
        } else if lock.mode == Mode::Ex && flags.has(Flags::VALBLK) {
            resource.lvb = None;
        }
        lock.reads_lvb = flags.has(Flags::VALBLK) && wanted > lock.mode;
        lock.mode =
            if flags.has(Flags::CONVDEADLK) && wanted > lock.mode { Mode::Nl } else { lock.mode.min(wanted) };
    }

    /// The lock manager drops the requests of a dead server that it has not read when the next one resumes.
    pub fn forget_values_of(&mut self, link: &Arc<Link>) {
        for resource in self.resources.values_mut() {
            resource.lvb.take_if(|(_, by)| Arc::ptr_eq(by, link));
        }
    }

    /// Notes and checks an event that a lock manager sends to a mount.
    pub fn check_event(&mut self, link: &Link, event: &ClientEvent) -> Result<(), String> {
        let ClientEvent::Completion { lock, result, state } = event else { return Ok(()) };
        let id = (link.initiator.mount, *lock);
        let Some((resource, index)) = self.find(id) else { return Ok(()) };
        let Some(state) = state else {
            resource.locks.swap_remove(index);
            self.names.remove(&id);
            return Ok(());
        };
        let mode = state.mode.unwrap_or(Mode::Nl);
        resource.locks[index].mode = mode;
        if *result != LockResult::Granted || !link.is_healthy() {
            return Ok(());
        }
        let conflicts =
            |other: &&Lock| other.id != id && !other.mode.is_compatible_with(mode) && other.link.is_healthy();
        // A resource loses its value block along with its last lock, and a failed mount's may not have arrived.
        let is_valid = resource.locks[index].reads_lvb && mode >= Mode::Pr && !state.is_lvb_invalid;
        let latest: Option<&Lvb> =
            resource.lvb.as_ref().filter(|(_, by)| by.is_healthy()).map(|(lvb, _)| lvb);
        let wrong = if let Some(other) = resource.locks.iter().find(conflicts) {
            format!("which conflicts with mount {} holding it in {:?}", other.id.0, other.mode)
        } else if is_valid && state.lvb != [0; LVB_BYTES] && latest.is_some_and(|latest| *latest != state.lvb)
        {
            format!("with the value block {:x?} instead of {latest:x?}", state.lvb)
        } else {
            return Ok(());
        };
        Err(format!("is granted {} in {mode:?}, {wrong}", self.name(id.0, id.1)))
    }
}
