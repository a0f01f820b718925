//! Management messages: from `gluster` to `glusterd`, from `glusterd` to its bricks, and from an upstream
//! `glusterd` to ours. Dictionaries use the `dict_serialize` encoding.

use serde::{Deserialize, Serialize};

use crate::xdr::{Bytes, Reader, Xdr, structures};
use crate::{Gfid, Malformed};

/// The Unix socket on which `glusterd` serves local clients (`DEFAULT_GLUSTERD_SOCKFILE`).
pub const GLUSTERD_SOCKET: &str = "/var/run/glusterd.socket";

/// A UUID declared as `unsigned char uuid[16]`, which XDR encodes with four bytes per element.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct WideUuid(pub Gfid);

impl<'a> Xdr<'a> for WideUuid {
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

/// The bit in a brick status request's `cmd` that asks for the list of clients (`GF_CLI_STATUS_CLIENTS`).
pub const STATUS_CLIENTS: i64 = 2;
/// Asks for the allocator's statistics (`GF_CLI_STATUS_MEM`).
pub const STATUS_MEMORY: i64 = 1;
/// Asks for the sizes of the inode table (`GF_CLI_STATUS_INODE`).
pub const STATUS_INODES: i64 = 4;
/// Asks for each client's open files (`GF_CLI_STATUS_FD`).
pub const STATUS_FDS: i64 = 8;
/// Asks for the calls that have not been answered yet (`GF_CLI_STATUS_CALLPOOL`).
pub const STATUS_CALLS: i64 = 0x10;

/// Which profile statistics a brick should report (`gf1_cli_info_op`).
#[derive(Clone, Copy, Debug, Eq, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum InfoOp {
    /// Report both the profile statistics since the brick started and those since the previous request.
    All = 1,
    /// Statistics since the previous request.
    Incremental = 2,
    /// Statistics since the brick started.
    Cumulative = 3,
    /// Reset the brick's profile counters and report nothing (`volume profile … info clear`).
    Clear = 4,
}

impl InfoOp {
    /// Converts the `gf1_cli_info_op` number in a profile request. A missing or unknown number means
    /// [`Self::All`].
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
    /// A command from the `gluster` CLI, with its arguments in `dict` (`gf_cli_req`).
    CliRequest<'a> { dict: Bytes<'a>, }
    /// The result of a CLI command (`gf_cli_rsp`).
    CliReply<'a> { result: i32, errno: i32, error: Bytes<'a>, dict: Bytes<'a>, }
    /// Lists the pool's peers (`gf1_cli_peer_list_req`). `flags` is 2 to include the local node, 1 to omit
    /// it.
    PeerList<'a> { flags: i32, dict: Bytes<'a>, }
    /// The pool's peers, as a serialized dictionary (`gf1_cli_peer_list_rsp`).
    PeerListReply<'a> { result: i32, errno: i32, friends: Bytes<'a>, }
    /// Asks for `glusterd`'s working directory (`gf1_cli_getwd_req`).
    GetWd { unused: i32, }
    /// The path of `glusterd`'s working directory (`gf1_cli_getwd_rsp`).
    GetWdReply<'a> { result: i32, errno: i32, path: Bytes<'a>, }

    /// A command from `glusterd` to a brick or daemon (`gd1_mgmt_brick_op_req`).
    BrickOp<'a> { name: Bytes<'a>, operation: i32, input: Bytes<'a>, dict: Bytes<'a>, }
    /// The result of a [`BrickOp`] (`gd1_mgmt_brick_op_rsp`).
    BrickOpReply<'a> { result: i32, errno: i32, output: Bytes<'a>, error: Bytes<'a>, }

    /// Starts the op-version handshake between two `glusterd` peers (`gf_mgmt_hndsk_req`).
    Versions<'a> { dict: Bytes<'a>, }
    /// The op-versions that a peer supports (`gf_mgmt_hndsk_rsp`).
    VersionsReply<'a> { result: i32, errno: i32, dict: Bytes<'a>, }

    /// Invites a node into the pool (`gd1_mgmt_probe_req`).
    Probe<'a> { uuid: WideUuid, host: Bytes<'a>, port: i32, }
    /// A node's acceptance or refusal of a [`Probe`] (`gd1_mgmt_probe_rsp`).
    ProbeReply<'a> { uuid: WideUuid, host: Bytes<'a>, port: i32, result: i32, errno: i32, error: Bytes<'a>, }
}
