//! The state of one device, and the rules for valid states and transitions.
//!
//! Upstream: `union drbd_state`, `sanitize_state`, `is_valid_state`, `is_valid_soft_transition`
//! (drbd_state.c).

mod peer_state;
pub mod pending_change;
mod requests;
pub mod split_brain;
pub mod suspended;
pub mod suspension;
pub mod sync_handshake;
pub(crate) mod transition;

use drbd_api::code;
use drbd_format::names::{ConnectionState as C, ConnectionState, DiskState as D, DiskState, Role};
use drbd_format::wire::StateWord;

use crate::resync_after::ResyncActivity;

/// The resource-wide facts that a state check needs to detect two Primaries.
#[derive(Clone, Copy, Debug)]
pub struct Primaries {
    /// `allow-two-primaries` is set, or there is no network configuration.
    pub two_allowed: bool,
    /// The highest role among the peer's volumes.
    pub peer_role: Role,
}

/// The roles, connection state and disk states of one device (`union drbd_state`).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct State {
    /// The local role.
    pub role: Role,
    pub peer: Role,
    pub conn: ConnectionState,
    /// The state of the local disk.
    pub disk: DiskState,
    /// The state of the peer's disk.
    pub pdsk: DiskState,
    /// The resync is paused by a `resync-after` dependency.
    pub aftr_isp: bool,
    /// The resync is paused by `pause-sync` on this node.
    pub user_isp: bool,
    /// The resync is paused by the peer.
    pub peer_isp: bool,
    /// The disk has a fencing policy: a disconnected Primary requires the peer to be outdated.
    pub fences: bool,
}

impl State {
    /// The state of a newly created DRBD device: Secondary, StandAlone and Diskless.
    pub const NEW: Self = Self {
        role: Role::Secondary,
        peer: Role::Unknown,
        conn: C::StandAlone,
        disk: D::Diskless,
        pdsk: D::DUnknown,
        aftr_isp: false,
        user_isp: false,
        peer_isp: false,
        fences: false,
    };

    /// Encodes the state for `P_STATE`.
    pub fn word(self) -> StateWord {
        let mut word = StateWord::new(self.role, self.peer, self.conn, self.disk, self.pdsk);
        if self.peer_isp {
            word.0 |= StateWord::PEER_ISP;
        }
        if self.user_isp {
            word.0 |= StateWord::USER_ISP;
        }
        if self.aftr_isp {
            word.0 |= StateWord::AFTR_ISP;
        }
        word
    }

    /// Adjusts the fields of `next` to be consistent with each other (`sanitize_state`).
    pub fn sanitized(mut next: Self) -> Self {
        if next.conn < C::Connected {
            next.peer_isp = false;
            next.peer = Role::Unknown;
            if next.pdsk > D::DUnknown || next.pdsk < D::Inconsistent {
                next.pdsk = D::DUnknown;
            }
        }
        if next.conn > C::Connected && (next.disk <= D::Failed || next.pdsk <= D::Failed) {
            next.conn = C::Connected;
            // A disk whose sync source has failed holds stale data. The next rule must not make it UpToDate
            // (upstream allows that), or applications would read stale data.
            for disk in [&mut next.disk, &mut next.pdsk] {
                if matches!(*disk, D::Consistent | D::Outdated) {
                    *disk = D::Inconsistent;
                }
            }
        }
        // Consistent and Outdated disks become UpToDate when the nodes connect without a resync.
        if next.conn >= C::Connected && next.conn < C::Ahead {
            if matches!(next.disk, D::Consistent | D::Outdated) {
                next.disk = D::UpToDate;
            }
            if matches!(next.pdsk, D::Consistent | D::Outdated) {
                next.pdsk = D::UpToDate;
            }
        }
        let (disk, pdsk) = disk_limits(next.conn);
        next.disk = next.disk.clamp(disk.0, disk.1);
        next.pdsk = next.pdsk.clamp(pdsk.0, pdsk.1);
        let paused = next.aftr_isp || next.peer_isp || next.user_isp;
        next.conn = match (next.conn, paused) {
            (C::SyncSource, true) => C::PausedSyncS,
            (C::SyncTarget, true) => C::PausedSyncT,
            (C::PausedSyncS, false) => C::SyncSource,
            (C::PausedSyncT, false) => C::SyncTarget,
            (conn, _) => conn,
        };
        next
    }

    /// Returns the error code if this state is invalid (`is_valid_state`).
    pub fn validation_error(self, primaries: Primaries) -> Option<i32> {
        let primary = self.role == Role::Primary;
        let alone_without_data = self.conn < C::Connected && self.disk < D::UpToDate;
        let has_no_usable_data = self.disk <= D::Inconsistent && self.pdsk <= D::Inconsistent;
        let alone = primary && !primaries.two_allowed;
        if alone && self.peer == Role::Primary {
            Some(code::TWO_PRIMARIES)
        } else if alone && primaries.peer_role == Role::Primary {
            Some(code::OTHER_VOLUME_PEER_PRIMARY)
        } else if primary && (alone_without_data || has_no_usable_data) {
            Some(code::NO_UP_TO_DATE_DISK)
        } else if self.fences && primary && self.conn < C::Connected && self.pdsk >= D::DUnknown {
            Some(code::PRIMARY_NOP)
        } else if self.conn > C::Connected && self.disk < D::Inconsistent {
            Some(code::NO_LOCAL_DISK)
        } else if self.conn > C::Connected && self.pdsk < D::Inconsistent {
            Some(code::NO_REMOTE_DISK)
        } else if self.conn > C::Connected && self.disk < D::UpToDate && self.pdsk < D::UpToDate {
            Some(code::NO_UP_TO_DATE_DISK)
        } else if matches!(self.conn, C::Connected | C::WFBitMapS | C::SyncSource | C::PausedSyncS)
            && self.disk == D::Outdated
        {
            Some(code::CONNECTED_OUTDATES)
        } else if primary && self.disk < D::UpToDate && self.pdsk < D::UpToDate {
            Some(code::NO_UP_TO_DATE_DISK)
        } else if self.conn >= C::Connected && self.pdsk == D::DUnknown {
            Some(code::CONNECTED_OUTDATES)
        } else {
            None
        }
    }

    /// Returns the error code if the transition to `next` is invalid, even though `next` itself may be valid
    /// (`is_valid_soft_transition`).
    pub fn transition_error(self, next: Self, is_exchanging_state: bool) -> Option<i32> {
        if next.conn == C::Disconnecting && self.conn == C::StandAlone {
            return Some(code::ALREADY_STANDALONE);
        }
        let starts_sync = matches!(next.conn, C::StartingSyncS | C::StartingSyncT);
        if starts_sync && self.conn > C::Connected {
            return Some(code::RESYNC_RUNNING);
        }
        if next.disk > D::Attaching && self.disk == D::Diskless {
            return Some(code::IS_DISKLESS);
        }
        if next.disk == D::Outdated && self.disk < D::Outdated && self.disk != D::Attaching {
            return Some(code::LOWER_THAN_OUTDATED);
        }
        if starts_sync && self.conn < C::Connected {
            return Some(code::NEED_CONNECTION);
        }
        let connecting = (next.conn == C::WFReportParams && self.conn == C::WFConnection)
            || (next.conn >= C::Connected && self.conn == C::WFReportParams);
        if is_exchanging_state && !connecting {
            return Some(code::IN_TRANSIENT_STATE);
        }
        // Do not promote during the handshake of a resync that the peer's `primary --force` started.
        if self.role != Role::Primary
            && next.role == Role::Primary
            && next.pdsk == D::UpToDate
            && next.disk != D::UpToDate
            && next.disk != D::Diskless
            && (next.conn <= C::WFSyncUUID || next.conn != self.conn)
        {
            return Some(code::IN_TRANSIENT_STATE);
        }
        None
    }

    /// Validates a requested (not forced) change to `next`. Returns the error code if it is refused.
    pub fn check(self, next: Self, primaries: Primaries, is_exchanging_state: bool) -> Result<(), i32> {
        if let Some(code) = next.validation_error(primaries) {
            // A violation that already exists does not block a change that leaves it as it is.
            if self.validation_error(primaries) != Some(code) {
                return Err(code);
            }
        }
        self.transition_error(next, is_exchanging_state).map_or(Ok(()), Err)
    }

    /// Returns the error code if a full resync in which this node is `side` lacks a disk, or would overwrite the
    /// only usable data. [`Self::check`] cannot tell, because `sanitized` declares any source UpToDate.
    pub fn full_resync_error(self, side: ConnectionState) -> Option<i32> {
        let (source, target) = match side {
            C::StartingSyncS => (self.disk, self.pdsk),
            C::StartingSyncT => (self.pdsk, self.disk),
            _ => return None,
        };
        if self.conn != C::Connected {
            None
        } else if self.disk < D::Inconsistent {
            Some(code::NO_LOCAL_DISK)
        } else if self.pdsk < D::Inconsistent {
            Some(code::NO_REMOTE_DISK)
        } else if source == D::Inconsistent && target > D::Inconsistent {
            Some(code::NO_UP_TO_DATE_DISK)
        } else {
            None
        }
    }

    /// Whether writes are sent to the peer (`drbd_should_do_remote`).
    pub fn replicates(self) -> bool {
        self.pdsk == D::UpToDate
            || (self.pdsk >= D::Inconsistent && self.conn >= C::WFBitMapT && self.conn < C::Ahead)
    }

    /// Whether the peer is a diskless Primary, whose writes reach only the local disk.
    pub fn serves_diskless_primary(self) -> bool {
        self.pdsk < D::Inconsistent && self.peer == Role::Primary
    }

    pub fn has_primary(self) -> bool {
        self.role == Role::Primary || self.peer == Role::Primary
    }

    /// Whether this node has no disk, and the connected peer's is UpToDate.
    pub fn relies_on_peer_disk(self) -> bool {
        self.disk == D::Diskless && self.conn >= C::Connected && self.pdsk == D::UpToDate
    }

    /// Returns the part of the state that `resync-after` dependencies look at.
    pub fn resync_activity(self) -> ResyncActivity {
        ResyncActivity {
            has_disk: self.disk != D::Diskless,
            syncs: matches!(self.conn, C::SyncSource | C::SyncTarget | C::PausedSyncS | C::PausedSyncT),
            verifies: matches!(self.conn, C::VerifyS | C::VerifyT),
            is_paused: self.user_isp || self.peer_isp,
        }
    }

    /// Whether the local disk, or a connected peer's disk, is UpToDate.
    pub fn has_current_data(self) -> bool {
        self.disk == D::UpToDate || (self.conn >= C::Connected && self.pdsk == D::UpToDate)
    }
}

/// Returns the disk states that a connection state allows: `((disk min, max), (pdsk min, max))`.
fn disk_limits(conn: ConnectionState) -> ((DiskState, DiskState), (DiskState, DiskState)) {
    match conn {
        C::WFBitMapT | C::PausedSyncT | C::StartingSyncT | C::WFSyncUUID | C::Behind => {
            ((D::Inconsistent, D::Outdated), (D::UpToDate, D::UpToDate))
        }
        C::VerifyS | C::VerifyT => ((D::UpToDate, D::UpToDate), (D::UpToDate, D::UpToDate)),
        C::Connected => ((D::Diskless, D::UpToDate), (D::Diskless, D::UpToDate)),
        C::WFBitMapS | C::PausedSyncS | C::StartingSyncS | C::Ahead => {
            ((D::UpToDate, D::UpToDate), (D::Inconsistent, D::Consistent))
        }
        C::SyncTarget => ((D::Inconsistent, D::Inconsistent), (D::UpToDate, D::UpToDate)),
        C::SyncSource => ((D::UpToDate, D::UpToDate), (D::Inconsistent, D::Inconsistent)),
        _ => ((D::Diskless, D::UpToDate), (D::Inconsistent, D::DUnknown)),
    }
}

/// Converts the peer's state word to the local point of view (`convert_state`).
pub fn mirrored(peer: StateWord) -> State {
    State {
        role: peer.peer(),
        peer: peer.role(),
        conn: match peer.conn() {
            C::StartingSyncS => C::StartingSyncT,
            C::StartingSyncT => C::StartingSyncS,
            C::Disconnecting => C::TearDown,
            C::VerifyS => C::VerifyT,
            other => other,
        },
        disk: peer.pdsk(),
        pdsk: peer.disk(),
        aftr_isp: false,
        user_isp: false,
        fences: false,
        peer_isp: peer.0 & (StateWord::AFTR_ISP | StateWord::USER_ISP) != 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_target_whose_source_loses_its_disk_is_not_current() {
        let target = State { conn: C::WFBitMapT, disk: D::Outdated, pdsk: D::Failed, ..State::NEW };
        let target = State::sanitized(target);
        assert_eq!((target.conn, target.disk), (C::Connected, D::Inconsistent));
        let source = State { conn: C::WFBitMapS, disk: D::Failed, pdsk: D::Consistent, ..State::NEW };
        let source = State::sanitized(source);
        assert_eq!((source.conn, source.pdsk), (C::Connected, D::Inconsistent));
        assert!(!source.has_current_data());
    }
}
