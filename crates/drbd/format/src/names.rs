//! Roles, connection states and disk states: their wire values and the names that the tools print.
//!
//! Each type wraps an integer, so that an unknown value survives a round trip.
//!
//! Upstream: `enum drbd_role`, `enum drbd_conns`, `enum drbd_disk_state` (include/linux/drbd.h), and
//! drbd_strings.c.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Defines an integer newtype for one of DRBD's wire enums (role, connection state or disk state), with a
/// constant for each value and the name that the tools print for it.
macro_rules! wire_names {
    ($(#[$doc:meta])* $name:ident($repr:ty), $what:literal { $($(#[$vdoc:meta])* $konst:ident = $value:literal, $text:literal;)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
        pub struct $name(pub $repr);

        #[allow(non_upper_case_globals)]
        impl $name {
            $($(#[$vdoc])* pub const $konst: Self = Self($value);)*

            /// Returns the name that the tools print, or `None` for an unknown value.
            pub fn name(self) -> Option<&'static str> {
                match self.0 { $($value => Some($text),)* _ => None }
            }

            /// Parses a name as the tools print it.
            pub fn from_name(name: &str) -> Option<Self> {
                match name { $($text => Some(Self::$konst),)* _ => None }
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                match self.name() {
                    Some(name) => f.pad(name),
                    None => write!(f, concat!($what, "({})"), self.0),
                }
            }
        }
    };
}

wire_names! {
    /// The role of a node for a device (`enum drbd_role`).
    Role(u8), "role" {
        /// The role of a peer that is not connected.
        Unknown = 0, "Unknown";
        /// Applications may read and write the device.
        Primary = 1, "Primary";
        /// The node only receives the Primary's writes.
        Secondary = 2, "Secondary";
    }
}

wire_names! {
    /// The connection state of a device (`enum drbd_conns`). States below `WFReportParams` have no
    /// established connection.
    ConnectionState(u8), "cs" {
        /// The resource has no network configuration.
        StandAlone = 0, "StandAlone";
        /// The connection is being closed, and StandAlone follows.
        Disconnecting = 1, "Disconnecting";
        /// A transient state before the next connection attempt.
        Unconnected = 2, "Unconnected";
        /// The connection was dropped because a request timed out.
        Timeout = 3, "Timeout";
        /// The connection was closed or reset unexpectedly.
        BrokenPipe = 4, "BrokenPipe";
        /// The connection was dropped because the peer stopped answering.
        NetworkFailure = 5, "NetworkFailure";
        /// The connection was dropped because the peer violated the protocol.
        ProtocolError = 6, "ProtocolError";
        /// The peer is closing the connection.
        TearDown = 7, "TearDown";
        /// Waiting for the peer to become reachable.
        WFConnection = 8, "WFConnection";
        /// The sockets are open, and the peer's parameters and state have not arrived yet.
        WFReportParams = 9, "WFReportParams";
        /// The connection is established, and no resync is running.
        Connected = 10, "Connected";
        /// A full resync that an administrator requested is starting, with this node as the source.
        StartingSyncS = 11, "StartingSyncS";
        /// A full resync that an administrator requested is starting, with this node as the target.
        StartingSyncT = 12, "StartingSyncT";
        /// The future sync source waits for the bitmap exchange.
        WFBitMapS = 13, "WFBitMapS";
        /// The future sync target waits for the bitmap exchange.
        WFBitMapT = 14, "WFBitMapT";
        /// The future sync target waits for the source's sync UUID.
        WFSyncUUID = 15, "WFSyncUUID";
        /// A resync is running, with this node as the source.
        SyncSource = 16, "SyncSource";
        /// A resync is running, with this node as the target.
        SyncTarget = 17, "SyncTarget";
        /// An online verify is running, started by this node.
        VerifyS = 18, "VerifyS";
        /// An online verify is running, started by the peer.
        VerifyT = 19, "VerifyT";
        /// A resync is paused, with this node as the source.
        PausedSyncS = 20, "PausedSyncS";
        /// A resync is paused, with this node as the target.
        PausedSyncT = 21, "PausedSyncT";
        /// Replication is suspended because of congestion, and this node has the newer data.
        Ahead = 22, "Ahead";
        /// Replication is suspended because of congestion, and the peer has the newer data.
        Behind = 23, "Behind";
    }
}

wire_names! {
    /// The state of a disk (`enum drbd_disk_state`). Greater values mean more usable data.
    DiskState(u8), "ds" {
        /// No backing device is attached.
        Diskless = 0, "Diskless";
        /// The metadata is being read.
        Attaching = 1, "Attaching";
        /// The disk has failed or is being detached, and Diskless follows.
        Failed = 2, "Failed";
        /// The disk was attached while connected, and its state depends on the peer's reply.
        Negotiating = 3, "Negotiating";
        /// The disk holds a mix of old and new data, for example during a resync.
        Inconsistent = 4, "Inconsistent";
        /// The data is consistent but known to be stale.
        Outdated = 5, "Outdated";
        /// The disk state of a peer that is not connected.
        DUnknown = 6, "DUnknown";
        /// The data is consistent. Whether it is current is unknown until the peer connects.
        Consistent = 7, "Consistent";
        /// The data is consistent and current.
        UpToDate = 8, "UpToDate";
    }
}

impl ConnectionState {
    /// Whether packets may be exchanged (`C_WF_REPORT_PARAMS` and above).
    pub fn has_socket(self) -> bool {
        self >= Self::WFReportParams
    }

    /// Whether the handshake is complete (`C_CONNECTED` and above).
    pub fn is_connected(self) -> bool {
        self >= Self::Connected
    }

    /// Whether a resync is running or paused.
    pub fn is_syncing(self) -> bool {
        matches!(self, Self::SyncSource | Self::SyncTarget | Self::PausedSyncS | Self::PausedSyncT)
    }
}

pub(crate) use wire_names;
