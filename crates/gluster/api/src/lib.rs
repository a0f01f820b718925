//! The control protocol of `glusterd`: a client sends a [`Request`] to the [`control_socket`] and receives a
//! [`Response`], both as JSON.
//!
//! The crate holds only these messages and the types that they carry, so that tools need not link the pool's state
//! machine. The serialized names are a released format: tools of other releases read them, and [`Volume`] is also
//! stored in the Raft log.

#![forbid(unsafe_code)]

pub mod bitrot;
pub mod geo;
mod geometry;
pub mod outcome;
pub mod path_text;
mod protocol;
pub mod quota;
pub mod rebalance;
pub mod snapshot;
mod statistics;
mod status;
mod volume;

pub use geometry::{DATA_BRICKS_MAX, Geometry};
pub use gluster_conf::Refusal;
pub use protocol::{BrickSpec, HealFeature, Implementation, Request, Response, control_socket};
pub use statistics::{BrickStatistics, StatisticsQuery, TopFile};
pub use status::{
    BrickTable, ClientStatus, DiskStatus, PEER_IN_CLUSTER, PeerStatus, ProcessRole, ProcessStatus,
    TableValues,
};
pub use volume::{
    Brick, PROFILE_OPTIONS, THIN_ARBITER_SETS_MAX, Volume, VolumeState, default_options, volume_type,
};
