//! Whether a start, promotion, demotion or move has had its effect. A cluster also settles when no node can run a resource.

use cluster_model::Role;

use super::{settled_snapshot, unmonitored};
use crate::CommandResult;
use crate::display::Snapshot;

/// What a command has told the cluster to do with a resource.
#[derive(Clone, Copy)]
pub enum Goal<'a> {
    Started,
    Promoted,
    /// Promoted on no node.
    Demoted,
    /// Active on this node.
    On(&'a str),
    /// Active on some other node than this one.
    AwayFrom(&'a str),
    PromotedOn(&'a str),
    /// Promoted on some other node than this one.
    PromotedAwayFrom(&'a str),
}

impl Goal<'_> {
    /// Waits until the cluster has settled, and fails unless every primitive of `ids` has reached the goal.
    pub fn complete(self, ids: &[String]) -> CommandResult {
        let Some(snapshot) = settled_snapshot()? else { return Ok(()) };
        let primitives = ids.iter().flat_map(|id| snapshot.configuration().primitives_of(id));
        let mut missed = unmonitored(&snapshot, ids);
        missed.extend(primitives.filter_map(|own| self.miss(&snapshot, &own.id)));
        if missed.is_empty() {
            return Ok(());
        }
        Err(format!("the command was accepted, but has not had its effect:\n  {}", missed.join("\n  "))
            .into())
    }

    /// A sentence, unless the primitive `id` has reached the goal.
    fn miss(self, snapshot: &Snapshot, id: &str) -> Option<String> {
        let mut instances = snapshot.instances(id);
        let is_demoted = instances.iter().all(|own| own.role != Role::Promoted);
        instances.retain(|instance| !instance.is_failed);
        let mut nodes = instances.iter().flat_map(|instance| &instance.running_on);
        let promoted = instances.iter().filter(|own| own.role == Role::Promoted);
        let mut promoted_nodes = promoted.flat_map(|instance| &instance.running_on);
        let (is_reached, wanted) = match self {
            Self::Started => (nodes.next().is_some(), "running".to_owned()),
            Self::Promoted => (promoted_nodes.next().is_some(), "promoted".to_owned()),
            Self::PromotedOn(node) => {
                (promoted_nodes.any(|own| own.eq_ignore_ascii_case(node)), format!("promoted on {node}"))
            }
            Self::PromotedAwayFrom(node) => (
                promoted_nodes.any(|own| !own.eq_ignore_ascii_case(node)),
                format!("promoted on another node than {node}"),
            ),
            Self::Demoted => (is_demoted, "demoted".to_owned()),
            Self::On(node) => (nodes.any(|own| own.eq_ignore_ascii_case(node)), format!("running on {node}")),
            Self::AwayFrom(node) => (
                nodes.any(|own| !own.eq_ignore_ascii_case(node)),
                format!("running on another node than {node}"),
            ),
        };
        (!is_reached).then(|| format!("{id} is not {wanted}; `lockstep cluster explain {id}` says why"))
    }
}
