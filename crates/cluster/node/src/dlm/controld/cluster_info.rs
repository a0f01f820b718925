//! What the lock manager reads from Corosync before it starts.

use std::net::IpAddr;
use std::time::Duration;

use cluster_bindings::corosync::{Cfg, Cmap, CorosyncError, ProcessGroup};
use cluster_conf::{DlmSettings, SctpDetected, TOKEN_MS};
use cluster_engine::dlm::controld::Options;
use cluster_format::NodeId;
use cluster_format::controld::MEMBERS_MAX;

use super::patiently;

/// Why the lock manager cannot run on this node's Corosync.
#[derive(Debug, thiserror::Error)]
pub enum ClusterInfoError {
    #[error("cannot use Corosync; check that it is running: {0}")]
    Corosync(#[from] CorosyncError),
    #[error("corosync.conf has no totem.cluster_name, which GFS2's lock table must match")]
    NoName,
    #[error("Corosync has no IP address for this node")]
    NoAddress,
    #[error(transparent)]
    Sctp(#[from] SctpDetected),
}

/// The cluster's configuration, combined with that of dlm.conf.
pub struct ClusterInfo {
    pub name: String,
    /// This node's address on Corosync's first link.
    pub address: IpAddr,
    pub token: Duration,
    pub consensus: Duration,
    pub options: Options,
}

impl ClusterInfo {
    /// Asks the running Corosync.
    pub fn read(settings: &DlmSettings) -> Result<Self, ClusterInfoError> {
        let me = patiently(|| ProcessGroup::connect(b"")?.own_node())?;
        let addresses = patiently(|| Cfg::connect()?.addresses(me))?;
        let cmap = patiently(Cmap::connect)?;
        let number = |key: &str| patiently(|| cmap.number(key));
        let text = |key: &str| patiently(|| cmap.text(key));
        settings.check_transport(text("totem.rrp_mode")?.as_deref())?;
        let ids =
            (0..MEMBERS_MAX).map_while(|index| number(&format!("nodelist.node.{index}.nodeid")).transpose());
        let nodes: Vec<NodeId> = ids.collect::<Result<_, _>>()?;
        let token = Duration::from_millis(number("runtime.config.totem.token")?.map_or(TOKEN_MS, u64::from));
        Ok(Self {
            name: text("totem.cluster_name")?.ok_or(ClusterInfoError::NoName)?,
            address: *addresses.first().ok_or(ClusterInfoError::NoAddress)?,
            token,
            consensus: number("runtime.config.totem.consensus")?
                .map_or(token * 6 / 5, |ms| Duration::from_millis(ms.into())),
            options: Options {
                me,
                is_two_node: nodes.len() == 2 && number("quorum.two_node")?.is_some_and(|value| value != 0),
                nodes,
                enable_fencing: settings.enable_fencing,
                enable_startup_fencing: settings.enable_startup_fencing,
                enable_concurrent_fencing: settings.enable_concurrent_fencing,
                repeat_failed_fencing: settings.repeat_failed_fencing,
                enable_quorum_fencing: settings.enable_quorum_fencing,
                enable_quorum_lockspace: settings.enable_quorum_lockspace,
                post_join_delay: settings.post_join_delay,
            },
        })
    }
}
