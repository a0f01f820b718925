//! What `gluster` asks of `glusterd`, `glusterd` of its bricks, and a foreign `glusterd` of ours. Dictionaries are serialized.

use serde::{Deserialize, Serialize};

use crate::xdr::{Bytes, Reader, Xdr, structures};
use crate::{Gfid, Malformed};

/// `DEFAULT_GLUSTERD_SOCKFILE`: where programs on a server reach its `glusterd`.
pub const GLUSTERD_SOCKET: &str = "/var/run/glusterd.socket";

/// `unsigned char uuid[16]`: XDR gives each of the bytes a word of its own.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct SpreadUuid(pub Gfid);

impl<'a> Xdr<'a> for SpreadUuid {
    fn read(from: &mut Reader<'a>) -> Result<Self, Malformed> {
        let mut uuid = [0; 16];
        for byte in &mut uuid {
            let word = u32::read(from)?;
            *byte = u8::try_from(word).map_err(|_| from.malformed(word, "a byte in a word of its own"))?;
        }
        Ok(Self(uuid))
    }
    fn write(&self, to: &mut Vec<u8>) {
        self.0.iter().for_each(|&byte| u32::from(byte).write(to));
    }
}

/// `GF_CLI_STATUS_CLIENTS`, of `cmd` in the question for a brick's status.
pub const STATUS_CLIENTS: i64 = 2;

/// What a brick is to tell of its work (`gf1_cli_info_op`).
#[derive(Clone, Copy, Debug, Eq, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum InfoOp {
    /// Since it began, and since it was asked last.
    All = 1,
    /// Since it was asked last.
    Incremental = 2,
    /// Since it began.
    Cumulative = 3,
    /// Nothing: it counts from 0 again.
    Clear = 4,
}

impl InfoOp {
    /// The one with this number; anything else means all.
    pub const fn of(number: Option<i64>) -> Self {
        match number {
            Some(2) => Self::Incremental,
            Some(3) => Self::Cumulative,
            Some(4) => Self::Clear,
            _ => Self::All,
        }
    }
}

structures! {
    /// `gf_cli_req`.
    CliRequest<'a> { dict: Bytes<'a>, }
    /// `gf_cli_rsp`.
    CliReply<'a> { result: i32, errno: i32, error: Bytes<'a>, dict: Bytes<'a>, }
    /// `gf1_cli_peer_list_req`; `flags` is 2 with this node itself, 1 without.
    PeerList<'a> { flags: i32, dict: Bytes<'a>, }
    /// `gf1_cli_peer_list_rsp`.
    PeerListReply<'a> { result: i32, errno: i32, friends: Bytes<'a>, }
    /// `gf1_cli_getwd_req`.
    GetWd { unused: i32, }
    /// `gf1_cli_getwd_rsp`.
    GetWdReply<'a> { result: i32, errno: i32, path: Bytes<'a>, }

    /// `gd1_mgmt_brick_op_req`.
    BrickOp<'a> { name: Bytes<'a>, operation: i32, input: Bytes<'a>, dict: Bytes<'a>, }
    /// `gd1_mgmt_brick_op_rsp`.
    BrickOpReply<'a> { result: i32, errno: i32, output: Bytes<'a>, error: Bytes<'a>, }

    /// `gf_mgmt_hndsk_req`.
    Versions<'a> { dict: Bytes<'a>, }
    /// `gf_mgmt_hndsk_rsp`.
    VersionsReply<'a> { result: i32, errno: i32, dict: Bytes<'a>, }

    /// `gd1_mgmt_probe_req`.
    Probe<'a> { uuid: SpreadUuid, host: Bytes<'a>, port: i32, }
    /// `gd1_mgmt_probe_rsp`.
    ProbeReply<'a> { uuid: SpreadUuid, host: Bytes<'a>, port: i32, result: i32, errno: i32, error: Bytes<'a>, }
}
