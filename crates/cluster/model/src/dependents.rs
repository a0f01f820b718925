//! Which primitives have to stop before another does.

use crate::configuration::Configuration;
use crate::constraint::{OrderKind, OrderedAction};
use crate::resource::Primitive;

/// A primitive that starts only after another.
pub struct Dependent<'a> {
    pub primitive: &'a Primitive,
    /// It also has to stop before the other is demoted.
    pub needs_promotion: bool,
}

impl Configuration {
    /// The later members of a primitive's group, and what a mandatory, symmetrical order starts after it.
    pub fn dependents(&self, id: &str) -> Vec<Dependent<'_>> {
        let members = self.locate(id).map(|(resource, _)| resource.primitives()).unwrap_or_default();
        let later = members.iter().skip_while(|member| member.id != id).skip(1);
        let mut dependents =
            Vec::from_iter(later.map(|primitive| Dependent { primitive, needs_promotion: false }));
        for order in &self.orders {
            if order.kind != OrderKind::Mandatory
                || !order.is_symmetrical
                || order.then.action != OrderedAction::Start
            {
                continue;
            }
            let raising = order
                .first
                .iter()
                .filter(|side| matches!(side.action, OrderedAction::Start | OrderedAction::Promote));
            for side in
                raising.filter(|side| self.primitives_of(&side.resource).iter().any(|first| first.id == id))
            {
                let needs_promotion = side.action == OrderedAction::Promote;
                let then = self.primitives_of(&order.then.resource);
                dependents.extend(then.iter().map(|primitive| Dependent { primitive, needs_promotion }));
            }
        }
        dependents
    }
}
