//! Settings and states that Pacemaker has gained, or reads differently, since 2.1.5.

use cluster_cib::Element;
use cluster_model::exit_code::{INSTALLED, UNKNOWN};

use super::cluster::{Cluster, NOW_S};
use super::events::{Event, PENDING};
use super::history::Record;

pub const EVENTS: &[(usize, Event)] = &[
    (4, Cluster::leave_node_pending),
    (6, Cluster::leave_monitor_pending),
    (5, Cluster::let_failure_expire),
    (12, Cluster::clean_up_migration),
    (2, Cluster::imply_unique_instances),
    (1, Cluster::add_defaults_by_agent),
    (1, Cluster::add_rival_set),
    (1, Cluster::change_capacity),
];

impl Cluster {
    /// The node is a member, but its controller has not joined. Its state has times in place of flags.
    fn leave_node_pending(&mut self) -> Option<()> {
        let node = self.any_peer()?;
        let since = (NOW_S - self.random.pick(&[10, 1000])).to_string();
        let expected = self.random.pick(&["down", "down", "member"]);
        self.node_state(&node).children.clear();
        self.set_membership(&node, [&since, "0", "down", expected]);
        if self.random.chance(30) {
            self.node_state(&node).remove("uname");
        }
        if self.random.chance(30) {
            self.node_state(&node).remove("expected");
        }
        let timeout = self.random.pick(&[None, Some("0"), Some("5min"), Some("5min")]);
        self.section("crm_config").set_pair("cluster_property_set", "node-pending-timeout", timeout);
        Some(())
    }

    /// A monitor is in progress, or was when its resource stopped.
    fn leave_monitor_pending(&mut self) -> Option<()> {
        let instance = self.any_instance(&["start", "promote", "stop", "monitor"])?;
        let monitor = Record::recurring(*instance.primitive.monitors.first()?);
        let is_left_over = self.random.chance(50);
        if is_left_over {
            self.record(&instance, Record::success("stop"), None);
        }
        let transition = if is_left_over { 0 } else { monitor.transition };
        self.record(
            &instance,
            Record { exit_code: UNKNOWN, execution: PENDING, transition, ..monitor },
            None,
        );
        Some(())
    }

    fn let_failure_expire(&mut self) -> Option<()> {
        let (instance, action) = self.next_action()?;
        self.definition(&instance.primitive.id)?.set_pair("meta_attributes", "failure-timeout", Some("60s"));
        let failure = self.failed(Record::success(action), INSTALLED);
        self.record_failure(&instance, Record { age_s: 300, ..failure }, "INFINITY");
        Some(())
    }

    /// One end of an interrupted migration has lost its history.
    fn clean_up_migration(&mut self) -> Option<()> {
        self.interrupt_migration()?;
        let end = self.any_instance(&["migrate_to", "migrate_from"])?;
        self.histories(&end.node).children.retain(|history| history.id() != end.id);
        Some(())
    }

    fn imply_unique_instances(&mut self) -> Option<()> {
        let resource = self.random.any(&self.resources)?;
        let clone = self.definition(&resource.id)?;
        clone.pair("meta_attributes", "clone-node-max").filter(|count| *count != "1")?;
        clone.set_pair("meta_attributes", "globally-unique", None);
        Some(())
    }

    fn add_defaults_by_agent(&mut self) -> Option<()> {
        let names = self.random.settings(&[
            ("class", 50, &["ocf"]),
            ("provider", 30, &["pacemaker", "heartbeat"]),
            ("type", 80, &["Dummy", "Stateful"]),
        ]);
        let mut expression = self.element("rsc_expression");
        names.into_iter().for_each(|(name, value)| expression.set(name, value));
        let mut defaults = self.pairs("meta_attributes", &[("target-role", "Stopped")]);
        defaults.children.insert(0, self.element("rule").with_children([expression]));
        self.section("rsc_defaults").children.push(defaults);
        Some(())
    }

    /// Two sets give one setting different values.
    fn add_rival_set(&mut self) -> Option<()> {
        let resource = self.random.any(&self.resources)?;
        for role in self.random.shuffled(&["Stopped", "Started"]) {
            let mut set = self.pairs("meta_attributes", &[("target-role", role)]);
            if self.random.chance(40) {
                set.set("score", self.random.pick(&["1", "2"]));
            }
            self.definition(&resource.id)?.children.push(set);
        }
        Some(())
    }

    fn change_capacity(&mut self) -> Option<()> {
        self.option("placement-strategy")?;
        let node = self.random.any(&self.online_nodes())?;
        let amount = self.random.pick(&["0", "16"]);
        let capacity = self.pairs("utilization", &[("cpu", amount)]);
        let mut owners = self.node_state(&node).children.iter_mut();
        owners.find(|own: &&mut Element| own.name == "transient_attributes")?.children.push(capacity);
        Some(())
    }
}
