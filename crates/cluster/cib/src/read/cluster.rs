//! Cluster properties and nodes.

use std::collections::HashSet;
use std::time::Duration;

use cluster_model::{
    ClusterOptions, Configuration, HealthStrategy, NoQuorumPolicy, Node, PlacementStrategy, Score, Takeover,
};
use support::Risk;

use super::ACCEPTS_DATA_LOSS;
use super::pairs::{Pairs, Sets};
use super::reader::Reader;
use super::rules::Subject;
use crate::dialect::Dialect;
use crate::element::Element;
use crate::table::Scope;

/// Twice Pacemaker's default: a cloud gives a hung server a minute to shut down.
const FENCE_TIMEOUT: Duration = Duration::from_secs(120);

/// The options, and [`ACCEPTS_DATA_LOSS`].
pub fn properties<'a>(reader: &mut Reader<'a>, section: &'a Element) -> (ClusterOptions, bool) {
    let config = reader.child(section, "crm_config");
    let pairs = Sets::read(reader, config.as_slice(), "cluster_property_set", Some(Scope::Property))
        .pairs(reader, &Subject::default());
    let fences_concurrently = reader.dialect() == Dialect::V3;
    let mut options =
        ClusterOptions { fence_timeout: FENCE_TIMEOUT, fences_concurrently, ..ClusterOptions::default() };
    // Pacemaker 3's name of a property follows the one that it replaces.
    for (names, flag) in [
        ("symmetric-cluster", &mut options.is_symmetric),
        ("maintenance-mode", &mut options.is_in_maintenance),
        ("stop-all-resources", &mut options.stops_all_resources),
        ("stop-orphan-resources stop-removed-resources", &mut options.stops_orphan_resources),
        ("stop-orphan-actions cancel-removed-actions", &mut options.stops_orphan_actions),
        ("start-failure-is-fatal", &mut options.is_start_failure_fatal),
        ("enable-startup-probes", &mut options.probes_at_startup),
        ("stonith-enabled fencing-enabled", &mut options.is_fencing_enabled),
        ("have-watchdog", &mut options.has_external_fencing),
        ("shutdown-lock", &mut options.locks_at_shutdown),
        ("startup-fencing", &mut options.fences_unseen_nodes),
        ("concurrent-fencing", &mut options.fences_concurrently),
    ] {
        *flag = names.split(' ').fold(*flag, |before, name| pairs.flag(reader, name).unwrap_or(before));
    }
    for (names, duration) in [
        ("stonith-timeout fencing-timeout", &mut options.fence_timeout),
        ("priority-fencing-delay", &mut options.priority_fencing_delay),
        ("shutdown-lock-limit", &mut options.shutdown_lock_limit),
        ("node-pending-timeout", &mut options.node_pending_timeout),
        ("dc-deadtime", &mut options.dc_deadtime),
        ("cluster-recheck-interval", &mut options.recheck_interval),
    ] {
        *duration =
            names.split(' ').fold(*duration, |before, name| pairs.duration(reader, name).unwrap_or(before));
    }
    if options.fence_timeout.is_zero() {
        options.fence_timeout = FENCE_TIMEOUT;
    }
    options.watchdog_timeout = super::fencing::watchdog_timeout(reader, &pairs);
    let [old, new] = ["stonith-action", "fencing-action"].map(|name| pairs.word(reader, name));
    if matches!(new.or(old), Some("off" | "poweroff")) {
        options.fence_action = "off";
    }
    let mut limit = |name: &str| pairs.score(reader, name).and_then(|own| usize::try_from(own.value()).ok());
    options.batch_limit = limit("batch-limit").filter(|limit| *limit > 0);
    options.migration_limit = limit("migration-limit").filter(|limit| *limit > 0);
    options.cluster_name = pairs.text(reader, "cluster-name").map(str::to_owned);
    options.no_quorum_policy = match pairs.word(reader, "no-quorum-policy") {
        Some("freeze") => NoQuorumPolicy::Freeze,
        Some("ignore") => NoQuorumPolicy::Ignore,
        Some("demote") => NoQuorumPolicy::Demote,
        Some("suicide" | "fence") => NoQuorumPolicy::Suicide,
        _ => NoQuorumPolicy::Stop,
    };
    options.placement_strategy = match pairs.word(reader, "placement-strategy") {
        Some("utilization") => PlacementStrategy::Utilization,
        Some("minimal") => PlacementStrategy::Minimal,
        Some("balanced") => PlacementStrategy::Balanced,
        _ => PlacementStrategy::Default,
    };
    health(reader, &pairs, &mut options);
    (options, pairs.flag(reader, ACCEPTS_DATA_LOSS) == Some(true))
}

/// The quorate nodes take over a mirror without fencing, so no policy can keep it running on the others.
pub fn warn_of_leased_storage(reader: &mut Reader<'_>, configuration: &Configuration) {
    let policy = match configuration.options.no_quorum_policy {
        NoQuorumPolicy::Freeze => "freeze",
        NoQuorumPolicy::Ignore => "ignore",
        _ => return,
    };
    if !Takeover::new(configuration).needing_write_lease().is_empty() {
        reader.remark(format!(
            "no-quorum-policy={policy}: a node without quorum still stops ocf:lockstep:drbd, and whatever depends on it or on GFS2"
        ));
    }
}

fn health<'a>(reader: &mut Reader<'a>, pairs: &Pairs<'a>, options: &mut ClusterOptions) {
    const ZERO: Score = Score::ZERO;
    const BAN: Score = Score::MINUS_INFINITY;
    let [base, green, yellow, red] = [("base", ZERO), ("green", ZERO), ("yellow", ZERO), ("red", BAN)]
        .map(|(name, default)| pairs.score(reader, &format!("node-health-{name}")).unwrap_or(default));
    (options.health_strategy, options.health_base, options.health_colors) =
        match pairs.word(reader, "node-health-strategy") {
            Some("migrate-on-red") => (HealthStrategy::MigrateOnRed, ZERO, [ZERO, ZERO, BAN]),
            Some("only-green") => (HealthStrategy::OnlyGreen, ZERO, [ZERO, BAN, BAN]),
            Some("progressive") => (HealthStrategy::Progressive, base, [green, yellow, red]),
            Some("custom") => (HealthStrategy::Custom, ZERO, [green, yellow, red]),
            _ => (HealthStrategy::None, ZERO, [ZERO; 3]),
        };
}

pub fn nodes<'a>(reader: &mut Reader<'a>, section: &'a Element) -> Vec<Node> {
    let Some(list) = reader.child(section, "nodes") else { return Vec::new() };
    let mut names: HashSet<String> = HashSet::new();
    let mut nodes: Vec<Node> = Vec::new();
    for element in reader.children(list, "node") {
        match node(reader, element) {
            Some(node) if names.insert(node.name.to_ascii_lowercase()) => nodes.push(node),
            Some(_) => {
                reader.invalid(element, "node", Risk::Degraded, "another node has the same name".to_owned())
            }
            None => {}
        }
    }
    nodes
}

fn node<'a>(reader: &mut Reader<'a>, element: &'a Element) -> Option<Node> {
    let kind = reader.choice(element, "type");
    let subject: Subject<'_> = Subject::default();
    let attributes = Sets::read(reader, &[element], "instance_attributes", Some(Scope::NodeAttribute))
        .pairs(reader, &subject);
    attributes.flag(reader, "standby");
    attributes.flag(reader, "maintenance");
    attributes.take_all(reader, |name| {
        name == "site-name" || name.starts_with("#health") || name.starts_with("master-")
    });
    let utilization = Sets::read(reader, &[element], "utilization", None).pairs(reader, &subject);
    let [id, name] = ["id", "uname"].map(|name| reader.required(element, name));
    let node = Node {
        id: id?.value.to_owned(),
        name: name?.value.to_owned(),
        is_ping: kind == Some("ping"),
        attributes: attributes.effective(reader),
        utilization: utilization.amounts(reader),
    };
    (kind != Some("remote")).then_some(node)
}
