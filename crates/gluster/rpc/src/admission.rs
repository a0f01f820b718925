//! Decides which TCP connections a server keeps.
//!
//! A new connection *waits* until its service establishes it. Waiting connections are limited in number, and a new one
//! displaces an old one, so idle or slow callers cannot keep a real client out. An established one is not displaced.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap, HashSet, VecDeque};
use std::net::IpAddr;

const WAITING_MAX: usize = 512;

const ESTABLISHED_MAX: usize = 16 << 10;

/// How many unidentified connections may send large records at a time.
const LARGE_SENDERS_MAX: usize = 2;

/// Connections by their IDs, which increase. No ID is both waiting and established, and no set in `waiting` is empty.
#[derive(Debug)]
pub(crate) struct Admission {
    waiting: HashMap<IpAddr, BTreeSet<u64>>,
    waiting_max: usize,
    established: HashSet<u64>,
    established_max: usize,
    large_senders: VecDeque<u64>,
}

impl Admission {
    /// Leaves at least a quarter of the process's `descriptors` for other uses.
    pub(crate) fn new(descriptors: usize) -> Self {
        Self {
            waiting: HashMap::new(),
            waiting_max: (descriptors / 8).clamp(1, WAITING_MAX),
            established: HashSet::new(),
            established_max: (descriptors / 8 * 5).min(ESTABLISHED_MAX),
            large_senders: VecDeque::new(),
        }
    }

    /// Adds a waiting connection, and returns the one to close for it: the oldest of the address that has the most.
    pub(crate) fn enter(&mut self, id: u64, address: IpAddr) -> Option<u64> {
        self.waiting.entry(address).or_default().insert(id);
        if self.waiting.values().map(BTreeSet::len).sum::<usize>() <= self.waiting_max {
            return None;
        }
        let (&busiest, ids) =
            self.waiting.iter().max_by_key(|(_, ids)| (ids.len(), Reverse(ids.first().copied())))?;
        let oldest = *ids.first()?;
        self.leave(oldest, busiest);
        Some(oldest)
    }

    /// Protects a connection from displacement. A sixteenth of the places is reserved for identified connections.
    ///
    /// # Errors
    /// The limit, if it has been reached. The connection goes on waiting.
    pub(crate) fn establish(&mut self, id: u64, address: IpAddr, is_identified: bool) -> Result<(), usize> {
        let limit = self.established_max - if is_identified { 0 } else { self.established_max / 16 };
        if self.established.len() >= limit && !self.established.contains(&id) {
            return Err(limit);
        }
        if self.stop_waiting(id, address) {
            self.established.insert(id);
        }
        if is_identified {
            self.large_senders.retain(|other| *other != id);
        }
        Ok(())
    }

    /// Lets an unidentified connection send large records, and returns the one to close for it.
    pub(crate) fn allow_large(&mut self, id: u64) -> Option<u64> {
        if !self.large_senders.contains(&id) {
            self.large_senders.push_back(id);
        }
        if self.large_senders.len() > LARGE_SENDERS_MAX { self.large_senders.pop_front() } else { None }
    }

    pub(crate) fn leave(&mut self, id: u64, address: IpAddr) {
        self.stop_waiting(id, address);
        self.established.remove(&id);
        self.large_senders.retain(|other| *other != id);
    }

    fn stop_waiting(&mut self, id: u64, address: IpAddr) -> bool {
        let Some(ids) = self.waiting.get_mut(&address) else { return false };
        let was_waiting = ids.remove(&id);
        if ids.is_empty() {
            self.waiting.remove(&address);
        }
        was_waiting
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host(number: u64) -> IpAddr {
        [10, 0, 0, number as u8].into()
    }

    #[test]
    fn a_busy_address_displaces_only_its_own_waiting_connections() {
        let mut admission = Admission::new(32);
        assert_eq!([admission.enter(0, host(1)), admission.enter(1, host(2))], [None, None]);
        admission.establish(1, host(2), false).unwrap();
        let displaced: Vec<u64> = (2..100).filter_map(|id| admission.enter(id, host(2))).collect();
        assert_eq!(displaced, Vec::from_iter(2..97));
    }

    #[test]
    fn among_equal_addresses_the_oldest_goes() {
        let mut admission = Admission::new(32);
        let displaced: Vec<u64> = (0..100).filter_map(|id| admission.enter(id, host(id))).collect();
        assert_eq!(displaced, Vec::from_iter(0..96));
        assert_eq!(admission.waiting.len(), 4);
    }

    #[test]
    fn anonymous_clients_leave_room_for_identified_ones() {
        let mut admission = Admission::new(256);
        let mut admits = |id, is_identified| {
            admission.enter(id, host(1));
            admission.establish(id, host(1), is_identified).is_ok()
        };
        assert_eq!((0..200).filter(|id| admits(*id, false)).count(), 150);
        assert_eq!((200..400).filter(|id| admits(*id, true)).count(), 10);
        admission.leave(0, host(1));
        assert_eq!(admission.establish(399, host(1), true), Ok(()));
    }

    #[test]
    fn a_large_sender_is_displaced_only_until_it_is_identified() {
        let mut admission = Admission::new(256);
        assert_eq!([0, 1, 1, 2].map(|id| admission.allow_large(id)), [None, None, None, Some(0)]);
        admission.establish(1, host(1), true).unwrap();
        assert_eq!([3, 4].map(|id| admission.allow_large(id)), [None, Some(2)]);
    }
}
