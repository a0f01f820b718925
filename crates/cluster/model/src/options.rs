//! Cluster properties.

use std::time::Duration;

use crate::score::Score;

/// The cluster properties that have an effect. [`Default`] gives Pacemaker's defaults.
#[derive(Clone, Debug, PartialEq)]
pub struct ClusterOptions {
    pub cluster_name: Option<String>,
    /// `symmetric-cluster`.
    pub is_symmetric: bool,
    /// `maintenance-mode`.
    pub is_in_maintenance: bool,
    pub no_quorum_policy: NoQuorumPolicy,
    /// `stop-all-resources`.
    pub stops_all_resources: bool,
    /// `stop-orphan-resources`.
    pub stops_orphan_resources: bool,
    /// `stop-orphan-actions`.
    pub stops_orphan_actions: bool,
    /// `start-failure-is-fatal`.
    pub is_start_failure_fatal: bool,
    /// `enable-startup-probes`.
    pub probes_at_startup: bool,
    /// `stonith-enabled`.
    pub is_fencing_enabled: bool,
    /// Nodes can be fenced without a device in the CIB, by cluster.conf's methods. The daemon sets this.
    pub has_external_fencing: bool,
    /// A healthy clone instance is never stopped only for another to start on its node. Pacemaker sometimes does that.
    pub keeps_instances: bool,
    /// `stonith-action`: `reboot` or `off`.
    pub fence_action: &'static str,
    /// `stonith-timeout`.
    pub fence_timeout: Duration,
    /// `stonith-watchdog-timeout`, unless it is zero. A negative one, which leaves the time to SBD, is zero here.
    pub watchdog_timeout: Option<Duration>,
    /// `startup-fencing`.
    pub fences_unseen_nodes: bool,
    /// `concurrent-fencing`.
    pub fences_concurrently: bool,
    pub priority_fencing_delay: Duration,
    /// How long a member may lack a controller before it is fenced; zero for ever.
    pub node_pending_timeout: Duration,
    pub dc_deadtime: Duration,
    /// `shutdown-lock`.
    pub locks_at_shutdown: bool,
    /// `shutdown-lock-limit`; zero for none.
    pub shutdown_lock_limit: Duration,
    /// `cluster-recheck-interval`; zero for never.
    pub recheck_interval: Duration,
    /// `batch-limit`: the most agent actions that run at once in the cluster.
    pub batch_limit: Option<usize>,
    /// `migration-limit`: the most live migrations that a node takes part in at once.
    pub migration_limit: Option<usize>,
    pub placement_strategy: PlacementStrategy,
    pub health_strategy: HealthStrategy,
    /// `node-health-base`.
    pub health_base: Score,
    /// The scores of `green`, `yellow` and `red`, with the strategy applied.
    pub health_colors: [Score; 3],
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum NoQuorumPolicy {
    Stop,
    Freeze,
    Ignore,
    Demote,
    Suicide,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum PlacementStrategy {
    Default,
    Utilization,
    Minimal,
    Balanced,
}

/// `node-health-strategy`.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum HealthStrategy {
    None,
    MigrateOnRed,
    OnlyGreen,
    Progressive,
    Custom,
}

impl ClusterOptions {
    /// The first second in which a shutdown lock from this time does not hold any more.
    pub fn shutdown_lock_expiry_s(&self, since_s: i64) -> Option<i64> {
        let limit_s = self.shutdown_lock_limit.as_secs();
        (limit_s > 0).then(|| since_s.saturating_add_unsigned(limit_s + 1))
    }
}

impl Default for ClusterOptions {
    fn default() -> Self {
        Self {
            cluster_name: None,
            is_symmetric: true,
            is_in_maintenance: false,
            no_quorum_policy: NoQuorumPolicy::Stop,
            stops_all_resources: false,
            stops_orphan_resources: true,
            stops_orphan_actions: true,
            is_start_failure_fatal: true,
            probes_at_startup: true,
            is_fencing_enabled: true,
            has_external_fencing: false,
            keeps_instances: false,
            fence_action: "reboot",
            fence_timeout: Duration::from_secs(60),
            watchdog_timeout: None,
            fences_unseen_nodes: true,
            fences_concurrently: false,
            priority_fencing_delay: Duration::ZERO,
            node_pending_timeout: Duration::ZERO,
            dc_deadtime: Duration::from_secs(20),
            locks_at_shutdown: false,
            shutdown_lock_limit: Duration::ZERO,
            recheck_interval: Duration::from_secs(15 * 60),
            batch_limit: None,
            migration_limit: None,
            placement_strategy: PlacementStrategy::Default,
            health_strategy: HealthStrategy::None,
            health_base: Score::ZERO,
            health_colors: [Score::ZERO; 3],
        }
    }
}
