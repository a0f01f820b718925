//! The events for which this node calls alert agents: its own operations and attributes, and what happens to nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use cluster_agents::alerts::{Dispatcher, Event};
use cluster_api::fencing::EventState;
use cluster_manager_api::member_status;
use cluster_model::{Attributes, Call, OperationRecord, Outcome, exit_code};

use super::{POLL_INTERVAL, ResourceService, State};
use crate::clock;
use crate::node::Node;
use crate::resources::now;
use crate::shutdown::Shutdown;

/// How long the exit of the daemon waits for the alerts of its last stops.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct Alerts {
    dispatcher: Arc<Dispatcher>,
    /// The transient attributes as last reported. `None` while no alert selects any.
    attributes: Option<Attributes>,
}

impl ResourceService {
    /// Reports changes of the membership and ended fencings, until the shutdown flag is set.
    pub fn alert_of_nodes(&self, shutdown: &Shutdown) {
        let began_us = clock::timestamp().as_microsecond();
        let mut before = self.node.membership();
        let mut ids = self.node_ids();
        let mut reported: BTreeSet<(u64, u64)> = BTreeSet::new();
        while !shutdown.is_set() {
            let current = self.node.wait_for_membership_change(&before, POLL_INTERVAL);
            let mut history = self.fencer.history();
            history.retain(|event| event.state != EventState::Pending && event.changed_us >= began_us);
            // A node that has been removed from the configuration keeps its id here.
            ids.extend(self.node_ids());
            let state = self.state();
            for (name, &id) in &ids {
                let is_member = current.members.contains_key(name);
                if is_member != before.members.contains_key(name) && id != self.node.id() {
                    state.alert(&Event::Node { name, id, is_member });
                }
            }
            let new = history.iter().rev().filter(|event| !reported.contains(&(event.id, event.revision)));
            new.for_each(|event| state.alert(&Event::Fencing(event)));
            reported = history.iter().map(|event| (event.id, event.revision)).collect();
            before = current;
        }
        let dispatcher = Arc::clone(&self.state().alerts.dispatcher);
        dispatcher.drain(DRAIN_TIMEOUT);
    }

    fn node_ids(&self) -> BTreeMap<String, u32> {
        self.node.names().map(|(id, name)| (name.to_string(), id)).collect()
    }
}

impl State {
    fn alert(&self, event: &Event<'_>) {
        self.alerts.dispatcher.send(&self.cib.configuration().alerts, event);
    }

    pub(super) fn alert_of_result(
        &self,
        node: &str,
        call: &Call,
        outcome: &Outcome,
        expected_code: Option<i32>,
        took: Duration,
    ) {
        let record = OperationRecord {
            action: call.action.clone(),
            interval_ms: call.interval.as_millis() as u64,
            exit_code: outcome.exit_code,
            expected_code,
            execution: outcome.execution,
            took_ms: took.as_millis() as u64,
            ..OperationRecord::default()
        };
        self.alert(&Event::Resource { node, resource: &call.resource, record: &record });
    }

    /// For `crm_resource --fail`.
    pub(super) fn alert_of_failure(&self, node: &str, resource: &str) {
        let action = "asyncmon".to_owned();
        let exit_code = exit_code::GENERIC;
        let record = OperationRecord { action, exit_code, ..OperationRecord::default() };
        self.alert(&Event::Resource { node, resource, record: &record });
    }

    /// Reports the transient attributes, including fail counts, that have changed since the last call.
    pub(super) fn alert_of_attributes(&mut self, node: &Node) {
        let configuration = self.cib.configuration();
        let is_wanted = configuration.alerts.iter().any(|alert| alert.selection.attributes.is_some());
        let current = configuration.node(node.own_name()).filter(|_| is_wanted).map(|own| {
            let report = self.executor.report();
            let attributes = self.executor.attributes();
            member_status(configuration, own, &report, &attributes, self.is_evacuating).attributes
        });
        if let Some((old, new)) = self.alerts.attributes.as_ref().zip(current.as_ref()) {
            let deleted =
                old.keys().filter(|name| !new.contains_key(*name)).map(|name| (name, String::new()));
            let changed = new.iter().filter(|(name, value)| old.get(*name) != Some(value));
            // Pacemaker's value is the time of the request.
            let shown = |name: &str, value: &String| {
                if name == "shutdown" { now().unix_s.to_string() } else { value.clone() }
            };
            for (name, value) in changed.map(|(name, value)| (name, shown(name, value))).chain(deleted) {
                self.alert(&Event::Attribute {
                    node: node.own_name(),
                    node_id: node.id(),
                    name,
                    value: &value,
                });
            }
        }
        self.alerts.attributes = current;
    }
}
