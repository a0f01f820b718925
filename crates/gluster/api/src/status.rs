//! The data behind `peer status` and `volume status`.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::BrickSpec;

/// A peer as the responding server sees it.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct PeerStatus {
    /// The peer's UUID (`MYUUID`).
    pub id: Uuid,
    /// Host names and addresses. The first is the primary name.
    pub names: Vec<String>,
    /// Whether the responding server can reach the peer.
    pub is_connected: bool,
    /// For a server that GlusterFS's store lists but that is not in the pool, its `glusterd_friend_sm_state_t`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unjoined_state: Option<u32>,
}

/// The state of a member of the pool (`GD_FRIEND_STATE_BEFRIENDED`).
pub const PEER_IN_CLUSTER: u32 = 3;

impl PeerStatus {
    /// The number and the name of the peer's state in GlusterFS.
    pub fn state(&self) -> (u32, &'static str) {
        const NAMES: [&str; 11] = [
            "Establishing Connection",
            "Probe Sent to Peer",
            "Probe Received from Peer",
            "Peer in Cluster",
            "Accepted peer request",
            "Sent and Received peer request",
            "Peer Rejected",
            "Peer detach in progress",
            "Probe Received from peer",
            "Connected to Peer",
            "Peer is connected and Accepted",
        ];
        let number = self.unjoined_state.unwrap_or(PEER_IN_CLUSTER);
        (number, NAMES.get(number as usize).unwrap_or(&"Invalid State"))
    }
}

/// The kind of process in a row of `volume status`.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum ProcessRole {
    /// The `glusterfsd` of this brick.
    Brick(BrickSpec),
    SelfHeal,
    Quota,
    /// Only the CLI makes these two rows, because its earlier releases could not read them.
    Signer,
    Scrubber,
}

/// One row of `volume status`: a brick process or a daemon.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct ProcessStatus {
    pub role: ProcessRole,
    /// The UUID of the server that runs this brick process or self-heal daemon.
    pub server: Uuid,
    /// The server's name, or `localhost` for the responding server.
    pub host: String,
    /// The process id, or `None` if the process is not running.
    pub pid: Option<u32>,
    /// The TCP port on which the process listens, or 0 if it has none.
    pub port: u16,
    /// The brick's file system, if its server could inspect it.
    pub disk: Option<DiskStatus>,
    /// The brick's connected clients. Filled only for an in-depth request.
    pub clients: Vec<ClientStatus>,
    /// The number of entries in the brick's heal index. Set only for an in-depth request.
    #[serde(rename = "noted")]
    pub pending_heals: Option<usize>,
}

/// A client connection to a brick.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct ClientStatus {
    /// The client's IP address and port.
    pub address: String,
    /// Bytes that the brick has received from the client.
    pub bytes_read: u64,
    /// Bytes that the brick has sent to the client.
    pub bytes_written: u64,
    /// The highest op-version that the client supports (`GD_OP_VERSION_MAX`).
    pub op_version: u32,
}

/// The file system that holds a brick, for `volume status … detail`.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct DiskStatus {
    /// The file system type, such as `ext4` or `xfs`.
    pub file_system: String,
    /// The mount source, usually a block device.
    pub device: String,
    pub mount_options: String,
    /// The file system's block size.
    pub block_bytes: u64,
    /// The on-disk inode size, if it can be determined.
    pub inode_bytes: Option<u64>,
    /// Free space, including the blocks reserved for root.
    pub free_bytes: u64,
    pub total_bytes: u64,
    pub inodes: u64,
    pub free_inodes: u64,
}

/// One of a brick's internal tables, with the bit that selects it in a status request (`GF_CLI_STATUS_*`).
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum BrickTable {
    Memory = 0x1,
    Inodes = 0x4,
    Descriptors = 0x8,
    Calls = 0x10,
}

/// The keys and values with which a brick describes a [`BrickTable`], such as `conn0.fdtable.openfds`.
pub type TableValues = std::collections::BTreeMap<String, String>;
