//! From what is wanted and what there is to what is to be done now.

mod failures;
mod placement;
mod steps;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::configuration::Configuration;
use crate::report::{Operation, Report, Role};

/// What a node is to do now.
#[derive(Clone, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub struct Command {
    /// Which node.
    pub node: String,
    /// The primitive.
    pub resource: String,
    pub operation: Operation,
}

/// What is to be, and what is to be done for it now. What else there is to do follows when this is done.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Decision {
    /// By primitive and node; where it is not to run it is not in it.
    pub wanted: BTreeMap<(String, String), Role>,
    /// All of it at once.
    pub commands: Vec<Command>,
    /// Nodes on which something cannot be stopped: until they are fenced it runs nowhere else.
    pub to_fence: BTreeSet<String>,
}

/// Decides for the nodes of a view, of which each has said how things are since it is in this view, and outside of which
/// nothing runs.
pub fn decide(configuration: &Configuration, nodes: &BTreeMap<String, Report>) -> Decision {
    let to_fence: BTreeSet<String> = failures::to_fence(configuration, nodes);
    let configuration: &Configuration = &failures::restricted(configuration, nodes);
    let wanted = placement::place(configuration, nodes);
    let mut commands = steps::steps(configuration, nodes, &wanted);
    if configuration.is_in_maintenance {
        // To look changes nothing.
        commands.retain(|command| command.operation == Operation::Monitor);
        return Decision { commands, ..Decision::default() };
    }
    let name =
        |(primitive, node): (usize, &str)| (configuration.primitives[primitive].id.clone(), node.to_owned());
    Decision {
        wanted: wanted.into_iter().map(|(place, role)| (name(place), role)).collect(),
        commands,
        to_fence,
    }
}

/// By index of the primitive, and node.
type Wanted<'a> = BTreeMap<(usize, &'a str), Role>;
