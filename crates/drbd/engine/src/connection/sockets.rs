//! [`Sockets`]: assigns TCP connections as the data and the meta socket.

use std::time::Duration;

use crate::event::SocketId;
use crate::time::Instant;

/// The maximum number of accepted sockets that have not sent their initial packet yet.
const UNIDENTIFIED_SOCKETS_MAX: usize = 4;

/// The two sockets of a DRBD connection.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum SocketRole {
    /// DRBD's data socket, which carries writes, read requests and state changes.
    Data,
    /// DRBD's meta socket, which carries acknowledgements and pings.
    Meta,
}

/// What became of an accepted socket that announced itself as the data or the meta socket.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Identified {
    /// There was no data or meta socket of the announced kind yet, and the new socket has become it.
    Adopted,
    /// The new socket has replaced this data or meta socket, which the caller must close.
    Replaced(SocketId),
    /// The existing data or meta socket stays in use, and the caller must close the new one.
    Rejected,
}

/// The open sockets of a connection.
///
/// Invariants: both nodes end up with the same pair of sockets, even if they connect at the same time. Exactly
/// one of them has accepted the meta socket, and is the conflict resolver.
#[derive(Debug, Default)]
pub struct Sockets {
    data: Option<SocketId>,
    meta: Option<SocketId>,
    /// Accepted sockets that have not sent their initial packet, with the time of acceptance, oldest first.
    unidentified: Vec<(SocketId, Instant)>,
    /// The sockets that this node initiated.
    dialled: Vec<SocketId>,
    resolves_conflicts: bool,
    has_seen_foreign_caller: bool,
}

impl Sockets {
    pub fn data(&self) -> Option<SocketId> {
        self.data
    }

    pub fn meta(&self) -> Option<SocketId> {
        self.meta
    }

    pub fn is_data(&self, socket: SocketId) -> bool {
        self.data == Some(socket)
    }

    pub fn is_meta(&self, socket: SocketId) -> bool {
        self.meta == Some(socket)
    }

    /// Whether `socket` is the data or the meta socket.
    pub fn has_role(&self, socket: SocketId) -> bool {
        self.is_data(socket) || self.is_meta(socket)
    }

    /// Whether both the data and the meta socket exist.
    pub fn is_complete(&self) -> bool {
        self.data.is_some() && self.meta.is_some()
    }

    /// Whether this node resolves write conflicts and breaks ties (`RESOLVE_CONFLICTS`).
    pub fn resolves_conflicts(&self) -> bool {
        self.resolves_conflicts
    }

    /// Makes a socket that this node initiated the data socket or, if that exists, the meta socket. Returns
    /// `None` if both exist.
    pub fn adopt_outgoing(&mut self, socket: SocketId) -> Option<SocketRole> {
        self.dialled.retain(|&own| self.data == Some(own) || self.meta == Some(own));
        self.dialled.push(socket);
        if self.data.is_none() {
            self.data = Some(socket);
            Some(SocketRole::Data)
        } else if self.meta.is_none() {
            self.meta = Some(socket);
            self.resolves_conflicts = false;
            Some(SocketRole::Meta)
        } else {
            None
        }
    }

    /// Adds an accepted socket. If too many are unidentified, returns the oldest for the caller to close.
    pub fn accept(&mut self, socket: SocketId, now: Instant) -> Option<SocketId> {
        self.unidentified.push((socket, now));
        (self.unidentified.len() > UNIDENTIFIED_SOCKETS_MAX).then(|| self.unidentified.remove(0).0)
    }

    /// Gives an accepted socket the role that its initial packet names.
    ///
    /// If both nodes connected at the same time, both apply the same rule: the node with the greater address
    /// keeps its outgoing socket. A socket that was accepted earlier is left over from an abandoned attempt.
    pub fn identify(&mut self, socket: SocketId, role: SocketRole, has_greater_address: bool) -> Identified {
        let slot = match role {
            SocketRole::Data => &mut self.data,
            SocketRole::Meta => &mut self.meta,
        };
        if slot.is_some_and(|own| has_greater_address && self.dialled.contains(&own)) {
            return Identified::Rejected;
        }
        self.resolves_conflicts |= role == SocketRole::Meta;
        slot.replace(socket).map_or(Identified::Adopted, Identified::Replaced)
    }

    /// Whether `socket` was accepted and has not sent its initial packet.
    pub fn is_unidentified(&self, socket: SocketId) -> bool {
        self.unidentified.iter().any(|&(other, _)| other == socket)
    }

    /// Removes `socket` from the unidentified sockets. Returns false if it was not among them.
    pub fn remove_unidentified(&mut self, socket: SocketId) -> bool {
        let before = self.unidentified.len();
        self.unidentified.retain(|&(other, _)| other != socket);
        self.unidentified.len() < before
    }

    /// Returns when the oldest unidentified socket was accepted.
    pub fn unidentified_since(&self) -> Option<Instant> {
        self.unidentified.first().map(|&(_, since)| since)
    }

    /// Removes the oldest unidentified socket if it has been silent for `timeout`.
    pub fn take_silent(&mut self, now: Instant, timeout: Duration) -> Option<SocketId> {
        (now.since(self.unidentified_since()?) >= timeout).then(|| self.unidentified.remove(0).0)
    }

    /// Stops using a closed socket as the data or meta socket.
    pub fn vacate(&mut self, socket: SocketId) {
        if self.is_data(socket) {
            self.data = None;
        } else if self.is_meta(socket) {
            self.meta = None;
        }
    }

    /// Records a caller that does not speak DRBD, and returns whether it is the first since the last connection.
    pub fn note_foreign_caller(&mut self) -> bool {
        !std::mem::replace(&mut self.has_seen_foreign_caller, true)
    }

    /// Removes all sockets, and returns them for the caller to close.
    pub fn take_all(&mut self) -> Vec<SocketId> {
        self.has_seen_foreign_caller = false;
        self.unidentified
            .drain(..)
            .map(|(socket, _)| socket)
            .chain(self.data.take())
            .chain(self.meta.take())
            .collect()
    }
}
