//! The state of one device, and the rules for valid states and transitions.
//!
//! Upstream: `union drbd_state`, `sanitize_state`, `is_valid_state`, `is_valid_soft_transition`
//! (drbd_state.c).

use drbd_format::names::{ConnectionState, DiskState, Role};
use drbd_format::wire::StateWord;

use crate::admin::Refusal;
use crate::resync_after::ResyncActivity;

/// DRBD's result codes: `enum drbd_state_rv` (`SS_*`, up to 2) and `enum drbd_ret_code` (`ERR_*`, above 100).
pub mod code {
    /// Both nodes would be Primary without `allow-two-primaries`.
    pub const TWO_PRIMARIES: i32 = -1;
    /// The requested state needs access to UpToDate data.
    pub const NO_UP_TO_DATE_DISK: i32 = -2;
    /// A resync needs a local disk.
    pub const NO_LOCAL_DISK: i32 = -4;
    /// A resync needs a disk on the peer.
    pub const NO_REMOTE_DISK: i32 = -5;
    /// A connected disk cannot be Outdated.
    pub const CONNECTED_OUTDATES: i32 = -6;
    /// The fencing policy forbids being Primary while the peer is not outdated.
    pub const PRIMARY_NOP: i32 = -7;
    /// A resync or an online verify is already running.
    pub const RESYNC_RUNNING: i32 = -8;
    /// The device is already StandAlone.
    pub const ALREADY_STANDALONE: i32 = -9;
    /// The peer refused the state change.
    pub const CW_FAILED_BY_PEER: i32 = -10;
    /// The operation needs a disk, and the device is Diskless.
    pub const IS_DISKLESS: i32 = -11;
    /// The device is open and cannot be demoted.
    pub const DEVICE_IN_USE: i32 = -12;
    /// The resource has no network configuration.
    pub const NO_NET_CONFIG: i32 = -13;
    /// Online verify needs `verify-alg`.
    pub const NO_VERIFY_ALG: i32 = -14;
    /// A resync or an online verify needs a connection.
    pub const NEED_CONNECTION: i32 = -15;
    /// A disk state below Outdated cannot be changed to Outdated.
    pub const LOWER_THAN_OUTDATED: i32 = -16;
    /// The peer's protocol version does not support the operation.
    pub const NOT_SUPPORTED: i32 = -17;
    /// The state is transient; retry after the next state change.
    pub const IN_TRANSIENT_STATE: i32 = -18;
    /// Another state change is in progress.
    pub const CONCURRENT_STATE_CHANGE: i32 = -19;
    /// Another volume is Primary on the peer, and `allow-two-primaries` is not set.
    pub const OTHER_VOLUME_PEER_PRIMARY: i32 = -20;
    /// The state change succeeded (`SS_SUCCESS`).
    pub const SUCCESS: i32 = 1;
    /// The device already has the requested state (`SS_NOTHING_TO_DO`).
    pub const NOTHING_TO_DO: i32 = 2;
    /// The resource already has a network configuration.
    pub const NET_CONFIGURED: i32 = 125;
    /// The device already has a disk attached.
    pub const DISK_CONFIGURED: i32 = 124;
    /// The backing device is smaller than the device size.
    pub const DISK_TOO_SMALL: i32 = 111;
    /// An I/O error occurred on the metadata device.
    pub const IO_MD_DISK: i32 = 118;
    /// The metadata device is too small.
    pub const MD_DISK_TOO_SMALL: i32 = 112;
    /// A resize is not allowed during a resync.
    pub const RESIZE_RESYNC: i32 = 130;
    /// A resize needs one Primary node.
    pub const NO_PRIMARY: i32 = 131;
    /// `--assume-clean` needs protocol version 93.
    pub const NEED_APV_93: i32 = 153;
    /// Changing the activity log's layout needs a connection, or `--assume-peer-has-space`.
    pub const MD_LAYOUT_CONNECTED: i32 = 166;
    /// The requested activity log is too large.
    pub const MD_LAYOUT_TOO_BIG: i32 = 167;
    /// The requested activity log is too small.
    pub const MD_LAYOUT_TOO_SMALL: i32 = 168;
    /// The requested metadata layout does not fit on the device.
    pub const MD_LAYOUT_NO_FIT: i32 = 169;
    /// The operation would shrink the device without an explicit size.
    pub const IMPLICIT_SHRINK: i32 = 170;
    /// `resync-after` names an invalid minor.
    pub const RESYNC_AFTER: i32 = 132;
    /// `resync-after` would form a dependency cycle.
    pub const RESYNC_AFTER_CYCLE: i32 = 133;
    /// The resync is already paused.
    pub const PAUSE_IS_SET: i32 = 134;
    /// The resync is not paused.
    pub const PAUSE_IS_CLEAR: i32 = 135;
    /// The command needs an attached disk.
    pub const NO_DISK: i32 = 138;
    /// The command is allowed only while StandAlone.
    pub const CONNECTED: i32 = 151;
    /// An `on-congestion` policy other than `block` needs protocol A.
    pub const CONG_NOT_PROTO_A: i32 = 155;
    /// The resync is paused by a `resync-after` dependency, not by `pause-sync`.
    pub const PIC_AFTER_DEP: i32 = 156;
    /// The resync is paused by the peer, not by this node.
    pub const PIC_PEER_DEP: i32 = 157;
    /// The disk's data is not the generation that this Primary has exposed.
    pub const DATA_NOT_CURRENT: i32 = 150;
    /// `data-integrity-alg` names an unknown digest.
    pub const INTEGRITY_ALG: i32 = 141;
    /// `csums-alg` names an unknown digest.
    pub const CSUMS_ALG: i32 = 144;
    /// `verify-alg` names an unknown digest.
    pub const VERIFY_ALG: i32 = 146;
    /// `csums-alg` cannot change during a resync.
    pub const CSUMS_RESYNC_RUNNING: i32 = 148;
    /// `verify-alg` cannot change during an online verify.
    pub const VERIFY_RUNNING: i32 = 149;
    /// Changing this option while connected needs protocol version 100.
    pub const NEED_APV_100: i32 = 163;
    /// `cram-hmac-alg` names an unknown digest.
    pub const AUTH_ALG: i32 = 120;
    /// `fencing resource-and-stonith` is not allowed with protocol A (`ERR_STONITH_AND_PROT_A`).
    pub const STONITH_AND_PROTOCOL_A: i32 = 154;
    /// `allow-two-primaries` needs protocol C.
    pub const NOT_PROTO_C: i32 = 139;
}

/// Builds a refusal with an error code and no detail text.
pub fn refused(code: i32) -> Refusal {
    Refusal { code, detail: String::new() }
}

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

use ConnectionState as C;
use DiskState as D;

impl State {
    /// The state of a newly created device.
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

    /// Whether writes are sent to the peer (`drbd_should_do_remote`).
    pub fn replicates(self) -> bool {
        self.pdsk == D::UpToDate
            || (self.pdsk >= D::Inconsistent && self.conn >= C::WFBitMapT && self.conn < C::Ahead)
    }

    /// Whether the peer is a diskless Primary, whose writes reach only the local disk.
    pub fn serves_diskless_primary(self) -> bool {
        self.pdsk < D::Inconsistent && self.peer == Role::Primary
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
