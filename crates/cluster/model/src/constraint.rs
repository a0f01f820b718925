//! Constraints, with their sets, tags, templates and patterns expanded to single resources.
//!
//! One element of the CIB may yield several constraints. They all have that element's id.

use crate::resource::Role;
use crate::rule::Rule;
use crate::score::Score;

/// A `<rsc_location>` for one resource, or one of its top-level rules.
#[derive(Clone, Debug, PartialEq)]
pub struct Location {
    pub id: String,
    pub resource: String,
    /// `None` for any role.
    pub role: Option<Role>,
    pub score: LocationScore,
    pub discovery: Discovery,
}

#[derive(Clone, Debug, PartialEq)]
pub enum LocationScore {
    Node {
        node: String,
        score: Score,
    },
    Rule {
        id: String,
        rule: Rule,
        score: Score,
    },
    /// `score-attribute`: each matching node's value of this attribute is its score.
    Attribute {
        id: String,
        rule: Rule,
        attribute: String,
    },
}

/// `resource-discovery`.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub enum Discovery {
    #[default]
    Always,
    Never,
    Exclusive,
}

/// A `<rsc_colocation>` between two resources.
#[derive(Clone, Debug, PartialEq)]
pub struct Colocation {
    pub id: String,
    /// `rsc`.
    pub dependent: ConstraintSide,
    /// `with-rsc`.
    pub primary: ConstraintSide,
    pub score: Score,
    /// `node-attribute`; `None` for the node's name.
    pub node_attribute: Option<String>,
    /// `influence`, which defaults to the dependent's `critical`.
    pub has_influence: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub struct ConstraintSide {
    /// The id of a resource. Pacemaker 1's `rsc-instance` appends `:N`.
    pub resource: String,
    /// `None` for any role.
    pub role: Option<Role>,
}

/// A `<rsc_order>`.
#[derive(Clone, Debug, PartialEq)]
pub struct Order {
    pub id: String,
    /// Several only for a set with `require-all=false`: then any one of them suffices. The symmetrical
    /// inverse applies to each.
    pub first: Vec<OrderSide>,
    pub then: OrderSide,
    pub kind: OrderKind,
    pub is_symmetrical: bool,
    /// The constraint's own `require-all`, from Pacemaker 1. `false` acts like `clone-min=1`.
    pub requires_all: Option<bool>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct OrderSide {
    /// The id of a resource. Pacemaker 1's `first-instance` appends `:N`.
    pub resource: String,
    pub action: OrderedAction,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum OrderedAction {
    Start,
    Stop,
    Promote,
    Demote,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum OrderKind {
    Mandatory,
    Optional,
    Serialize,
}
