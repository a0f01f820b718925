//! The meta-attributes of resources.

use cluster_model::{CloneSet, MultipleActive, Requires, Resource, ResourceOptions, Score, TargetRole};
use support::Risk;

use super::pairs::Pairs;
use super::reader::{Reader, Setting};
use crate::dialect::Dialect;
use crate::element::Element;

/// `pairs` include the inherited ones. `is_promotable` is about the top-level resource.
pub fn options<'a>(reader: &mut Reader<'a>, pairs: &Pairs<'a>, is_promotable: bool) -> ResourceOptions {
    // Pacemaker takes everything but a true value, or the word `default`, for false.
    let mut flag = |name: &str| {
        pairs.value(reader, name, |reader, setting| {
            (setting.value != "default").then(|| reader.boolean(setting) == Some(true))
        })
    };
    let [is_managed, maintenance, migrates, tolerates] =
        ["is-managed", "maintenance", "allow-migrate", "allow-unhealthy-nodes"].map(&mut flag);
    // The scheduler reads these two from the text.
    pairs.word(reader, "provides");
    pairs.flag(reader, "critical");
    let threshold = pairs.score(reader, "migration-threshold").unwrap_or(Score::INFINITY);
    let meta = pairs.effective(reader);
    ResourceOptions {
        priority: pairs.score(reader, "priority").unwrap_or_default(),
        target_role: match pairs.word(reader, "target-role") {
            Some("Stopped") => TargetRole::Stopped,
            Some("Unpromoted" | "Slave") if is_promotable => TargetRole::Unpromoted,
            _ => TargetRole::Unrestricted,
        },
        is_managed: is_managed != Some(false),
        is_in_maintenance: maintenance == Some(true),
        is_held: false,
        is_doubtful: false,
        stickiness: pairs.score(reader, "resource-stickiness"),
        requires: pairs.word(reader, "requires").map(|word| match word {
            "nothing" => Requires::Nothing,
            "quorum" => Requires::Quorum,
            "fencing" => Requires::Fencing,
            _ => Requires::Unfencing,
        }),
        migration_threshold: match reader.dialect() {
            _ if threshold >= Score::ZERO => threshold,
            Dialect::V3 => Score::INFINITY,
            _ => Score::new(1),
        },
        failure_timeout: pairs.duration(reader, "failure-timeout").unwrap_or_default(),
        multiple_active: match pairs.word(reader, "multiple-active") {
            Some("stop_only") => MultipleActive::StopOnly,
            Some("stop_unexpected") => MultipleActive::StopUnexpected,
            Some("block") => MultipleActive::Block,
            _ => MultipleActive::StopStart,
        },
        allows_migration: migrates == Some(true),
        allows_unhealthy_nodes: tolerates == Some(true),
        notifies: meta.get("notify").is_some_and(|value| crate::is_yes(value)),
        restarts_with_dependencies: pairs.word(reader, "restart-type") == Some("restart"),
        meta,
    }
}

/// Reports what cannot apply to the primitive that has inherited it.
pub fn check<'a>(reader: &mut Reader<'a>, pairs: &Pairs<'a>, is_promotable: bool, is_fencing_enabled: bool) {
    let is_one_of = |setting: &Setting<'_>, words: &[&str]| {
        words.iter().any(|own| own.eq_ignore_ascii_case(setting.value))
    };
    if let Some(role) = pairs.setting(reader, "target-role")
        && is_one_of(&role, &["Promoted", "Master", "Unpromoted", "Slave"])
        && !is_promotable
    {
        reader.invalid(
            role.element,
            role,
            Risk::Degraded,
            "only a promotable clone has this role".to_owned(),
        );
    }
    if let Some(requires) = pairs.setting(reader, "requires")
        && is_one_of(&requires, &["fencing", "unfencing"])
        && !is_fencing_enabled
    {
        reader.unsupported(requires.element, requires, Risk::Degraded, "it needs stonith-enabled=true");
    }
}

/// The meta-attributes that only a clone has.
pub struct CloneOptions {
    max: Option<usize>,
    node_max: usize,
    min: usize,
    is_unique: bool,
    is_ordered: bool,
    is_interleaved: bool,
    is_promotable: bool,
    promoted_max: usize,
    promoted_node_max: usize,
}

impl CloneOptions {
    pub fn read<'a>(reader: &mut Reader<'a>, pairs: &Pairs<'a>, is_master: bool) -> Self {
        let [is_ordered, is_interleaved, is_promotable, _] =
            ["ordered", "interleave", "promotable", "notify"]
                .map(|name| pairs.flag(reader, name) == Some(true));
        let mut count = |name: &str| pairs.count(reader, name, Risk::Unsafe);
        let (max, node_max, min) =
            (count("clone-max"), count("clone-node-max").unwrap_or(1), count("clone-min"));
        let promoted_max = count("promoted-max").or(count("master-max")).unwrap_or(1);
        let promoted_node_max = count("promoted-node-max").or(count("master-node-max")).unwrap_or(1);
        let is_unique =
            pairs.flag(reader, "globally-unique").unwrap_or(node_max > 1 && reader.dialect() == Dialect::V3);
        if let Some(setting) = pairs.setting(reader, "clone-node-max")
            && node_max > 1
            && !is_unique
        {
            let reason = "only a clone with globally-unique=true runs twice on a node".to_owned();
            reader.invalid(setting.element, setting, Risk::Degraded, reason);
        }
        Self {
            max,
            node_max: if is_unique { node_max } else { node_max.min(1) },
            min: min.unwrap_or_default(),
            is_unique,
            is_ordered,
            is_interleaved,
            is_promotable: is_promotable || is_master,
            promoted_max,
            promoted_node_max,
        }
    }

    pub fn is_promotable(&self) -> bool {
        self.is_promotable
    }

    pub fn into_clone(self, element: &Element, options: ResourceOptions, child: Resource) -> CloneSet {
        CloneSet {
            id: element.id().to_owned(),
            description: element.get("description").map(str::to_owned),
            options,
            max: self.max,
            node_max: self.node_max,
            min: self.min,
            is_unique: self.is_unique,
            is_ordered: self.is_ordered,
            is_interleaved: self.is_interleaved,
            is_promotable: self.is_promotable,
            promoted_max: self.promoted_max,
            promoted_node_max: self.promoted_node_max,
            child: Box::new(child),
        }
    }
}
