//! Phase 5: the public form of the result.

mod causes;
mod changes;
mod graph;
mod placements;
mod state;

use crate::actions::Plan;
use crate::transition::Transition;
pub use changes::summary;
pub use state::state;

pub fn transition(plan: &Plan<'_>) -> Transition {
    let primitives = plan.cluster.all_primitives();
    let mut warnings = plan.cluster.warnings.clone();
    let graph = graph::Graph::new(plan, &mut warnings);
    Transition {
        actions: graph.actions(plan),
        changes: changes::list(plan, &primitives),
        placements: placements::list(plan, &graph, &primitives),
        scores: placements::scores(&plan.cluster, &primitives),
        recheck_s: plan.cluster.recheck_s,
        warnings,
    }
}
