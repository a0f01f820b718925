//! Runs the daemons' agent calls on the simulated [instances](Instances), and fails the run if one is not allowed.

use std::sync::Arc;
use std::time::Duration;

use cluster_manager_api::Request;
use cluster_model::{Call, Configuration, Outcome};

use super::instances::Instances;
use super::site::Site;
use crate::hosts::{Agents, Rack, node_name};
use crate::shared::Shared;
use crate::world::{MS, S};

pub struct CheckedAgents {
    pub instances: Shared<Instances>,
    /// The administrator's changes leave the limits of this first configuration as they are.
    configuration: Configuration,
    dependencies: Vec<(String, String, bool)>,
    calls: Shared<u64>,
}

impl CheckedAgents {
    pub fn new(site: &Site) -> Self {
        Self {
            instances: Shared::default(),
            configuration: site.with_extra().configuration(),
            dependencies: site.dependencies(),
            calls: Shared::default(),
        }
    }

    pub fn calls(&self) -> u64 {
        self.calls.with(|calls| *calls)
    }
}

/// The agent of a promotable clone has a promotion score while its instance is active.
fn update_score(rack: &Rack, at: usize, call: &Call) {
    let score = match call.action.as_str() {
        _ if !call.meta.contains_key("promoted_max") => return,
        "start" => Some(if rack.draw(0, 3) == 0 { 20 } else { 10 }),
        "stop" => None,
        _ => return,
    };
    let request = Request::Score { resource: call.resource.clone(), score };
    rack.ask(at, |daemon| daemon.handle_resource_request(request));
}

impl Agents for CheckedAgents {
    fn run(&self, rack: &Arc<Rack>, at: usize, call: &Call) -> Outcome {
        let node = node_name(at);
        self.calls.with(|calls| *calls += 1);
        let checked = self.instances.with(|instances| {
            instances.check_order(&node, call, &self.dependencies)?;
            instances.begin(&node, call, &self.configuration)
        });
        if let Err(why) = checked {
            rack.fail(why);
        }
        let longest_ns = if rack.draw(0, 100) < 4 { 3 * S } else { 80 * MS };
        threads::sleep(Duration::from_nanos(rack.draw(MS, longest_ns)));
        update_score(rack, at, call);
        let outcome = self.instances.with(|instances| instances.end(&node, call));
        tracing::debug!("{} {} = {}", call.resource, call.action, outcome.exit_code);
        outcome
    }
}
