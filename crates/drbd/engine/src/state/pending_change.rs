//! [`PendingStateChange`]: a state change that waits for the peer's consent.

use drbd_format::names::ConnectionState;

use crate::admin::role_change::Promotion;
use crate::event::CommandId;

/// The disk that a clean disconnect marks as Outdated.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Outdates {
    Neither,
    /// The disconnect outdates the peer's disk, because this node is Primary and has a fencing policy.
    Peer,
    /// The disconnect outdates the local disk, because the peer refused to disconnect otherwise.
    Local,
}

/// A state change that waits for the peer's consent (`P_STATE_CHG_REQ`, `P_CONN_ST_CHG_REQ`).
#[derive(Clone, Debug)]
pub enum PendingStateChange {
    Primary(Promotion),
    /// The start of a full resync or of an online verify.
    Resync {
        ticket: CommandId,
        volume: u16,
        /// The connection state that this node asks to enter: `StartingSyncS` or `StartingSyncT` for a full
        /// resync, or `VerifyS` for an online verify.
        side: ConnectionState,
    },
    /// A detach of the local disk.
    Detach {
        ticket: CommandId,
        volume: u16,
    },
    Disconnect {
        ticket: CommandId,
        outdates: Outdates,
    },
}

impl PendingStateChange {
    /// Whether this node's pending state change collides with a state change that the peer requests for
    /// `volume` at the same time. A disconnect collides on every volume, any other change only on its own.
    pub fn conflicts_with(&self, volume: u16) -> bool {
        match self {
            Self::Primary(Promotion { volume: requested, .. })
            | Self::Resync { volume: requested, .. }
            | Self::Detach { volume: requested, .. } => *requested == volume,
            Self::Disconnect { .. } => true,
        }
    }
}
