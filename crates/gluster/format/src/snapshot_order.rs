//! Lockstep's call with which a client has a snapshot taken or deleted.
//!
//! `glusterd` does not know its clients, but the bricks do. So a client first creates a *permit* in the volume: a directory
//! that root owns, and whose name says what is ordered.

use crate::xdr::{Bytes, structures};

/// A procedure of the handshake program. It returns at once, and is repeated while the work goes on.
pub const PROCEDURE: u32 = 1000;

/// The volume option without which orders are refused.
pub const OPTION: &str = "user.csi-snapshots";

/// How the name of an ordered snapshot begins. What precedes its last dash is unique in the pool.
pub const NAME_PREFIX: &str = "csi-";

/// The directory of the permits, in the volume's root.
pub const PERMITS: &[u8] = b".lockstep-orders";

pub fn permit(snapshot: &str, is_wanted: bool) -> String {
    format!("{}-{snapshot}", if is_wanted { "take" } else { "delete" })
}

/// The values of [`OrderReply::state`].
pub mod state {
    pub const DONE: u32 = 0;
    pub const PENDING: u32 = 1;
    pub const REFUSED: u32 = 2;
    pub const NAME_IN_USE: u32 = 3;
    pub const AT_LIMIT: u32 = 4;
    /// It may have been carried out in part.
    pub const FAILED: u32 = 5;
}

structures! {
    /// Unless `is_wanted` is 0, the snapshot is to exist and to be activated.
    Order<'a> { volume: Bytes<'a>, name: Bytes<'a>, is_wanted: u32, }
    OrderReply<'a> { state: u32, message: Bytes<'a>, created_s: u64, }
}
