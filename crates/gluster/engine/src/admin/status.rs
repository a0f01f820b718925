//! What `peer status` and `volume status` report.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::Place;

/// A server as another one sees it.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct PeerStatus {
    /// `MYUUID`.
    pub id: Uuid,
    /// Names and addresses; the first one is what it is called.
    pub names: Vec<String>,
    /// Whether it answers.
    pub is_connected: bool,
}

/// What a process of a volume is for.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Role {
    /// It serves this brick.
    Brick(Place),
    /// It heals.
    SelfHeal,
}

/// A process of a volume.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct ProcessStatus {
    /// What it is for.
    pub role: Role,
    /// Whose it is.
    pub server: Uuid,
    /// The server's name; `localhost` for the one that answers.
    pub host: String,
    /// The number of its process, if it runs.
    pub pid: Option<u32>,
    /// Where it listens; 0: nowhere.
    pub port: u16,
    /// What a brick's folder is on, if its server could tell.
    pub disk: Option<DiskStatus>,
    /// Who uses a brick, if that was asked for.
    pub clients: Vec<ClientStatus>,
    /// How many files a brick has noted that others lack something of, if that was asked for.
    pub noted: Option<usize>,
}

/// Somebody who uses a brick.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct ClientStatus {
    /// Address and port.
    pub address: String,
    /// Bytes that the brick has read of what it sent.
    pub bytes_read: u64,
    /// Bytes that it was sent.
    pub bytes_written: u64,
    /// What it can do at most (`GD_OP_VERSION_MAX`).
    pub op_version: u32,
}

/// The file system below a brick.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct DiskStatus {
    /// `ext4`, `xfs`.
    pub file_system: String,
    /// What is mounted.
    pub device: String,
    /// How.
    pub mount_options: String,
    /// Bytes of a block.
    pub block_bytes: u64,
    /// Bytes of an inode on the disk, where the file system tells.
    pub inode_bytes: Option<u64>,
    /// Bytes that are free, those for root included.
    pub free_bytes: u64,
    /// Bytes in all.
    pub total_bytes: u64,
    /// Inodes in all.
    pub inodes: u64,
    /// Inodes that are free.
    pub free_inodes: u64,
}
