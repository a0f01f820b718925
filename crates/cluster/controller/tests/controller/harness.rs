use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use cluster_cib::crm;
use cluster_controller::{Controller, Executor, Job, MemberReport, Origin, Output, Ticket, Time};
use cluster_manager_api::AttributeUpdate;
use cluster_model::{Call, Configuration, Outcome};

pub fn configuration(text: &str) -> Arc<Configuration> {
    let mut sources = conf::Sources::new();
    let file = sources.add("test".as_ref(), format!("node 1: a\nnode 2: b\n{text}")).unwrap();
    let mut cib = cluster_cib::empty();
    crm::update(&mut cib, crm::read(&sources, file).unwrap()).unwrap();
    let reading = cluster_cib::read(&cib, &jiff::ZonedDateTime::now());
    assert!(reading.findings.is_empty(), "{:?}", reading.findings);
    Arc::new(reading.configuration)
}

pub fn at(seconds: u64) -> Time {
    Time {
        monotonic: units::Instant(0) + Duration::from_secs(seconds),
        unix_s: 1_800_000_000 + seconds as i64,
    }
}

/// Nodes `a` and `b`, whose agents end only when the test says so.
pub struct Cluster {
    pub controller: Controller,
    pub executors: BTreeMap<&'static str, Executor>,
    pub leaving: BTreeSet<&'static str>,
    pub now_s: u64,
    received: BTreeMap<String, u64>,
    running: Vec<(&'static str, Call)>,
    /// The exit code of a monitor, by node and resource.
    states: BTreeMap<(&'static str, String), i32>,
}

impl Cluster {
    pub fn new(text: &str) -> Self {
        let mut cluster = Self {
            controller: Controller::new("a", ["a", "b"].map(str::to_owned)),
            executors: ["a", "b"].map(|node| (node, Executor::new(node, Arc::default()))).into(),
            leaving: BTreeSet::new(),
            now_s: 0,
            received: BTreeMap::new(),
            running: Vec::new(),
            states: BTreeMap::new(),
        };
        cluster.configure(text);
        cluster
    }

    pub fn configure(&mut self, text: &str) {
        let configuration = configuration(text);
        self.executors
            .values_mut()
            .for_each(|executor| executor.configure(configuration.clone(), at(self.now_s)));
        self.controller.configure(configuration);
    }

    /// Exchanges messages until nothing more can begin, and lists the running calls.
    pub fn running(&mut self) -> Vec<String> {
        let now = at(self.now_s);
        for _ in 0..10 {
            for (node, executor) in &mut self.executors {
                for job in executor.poll(now) {
                    let Job::Agent(call) = job else { panic!("unexpected unfencing") };
                    self.running.push((node, call));
                }
                let report = MemberReport {
                    report: executor.report(),
                    attributes: executor.attributes(),
                    received: self.received.get(*node).copied().unwrap_or_default(),
                    pending: executor.pending(Origin::Session(1)),
                    is_leaving: self.leaving.contains(node),
                };
                self.controller.receive(node, report, now);
            }
            // `crm_resource --wait` may ask between the reports and the poll.
            let is_idle = !self.controller.is_in_transition()
                && self.controller.deadline().is_none_or(|deadline| deadline > now.monotonic);
            for output in self.controller.poll(now) {
                assert!(!is_idle, "an idle controller has returned {output:?}");
                match output {
                    Output::Task { node, number, task } => {
                        let ticket = Ticket { origin: Origin::Session(1), number };
                        self.executors.get_mut(&*node).unwrap().submit(ticket, task, now);
                        self.received.insert(node, number);
                    }
                    Output::Fence(_) | Output::Warn(_) => {}
                }
            }
        }
        self.running.iter().map(|(node, call)| describe(node, call)).collect()
    }

    pub fn call(&self, name: &str) -> &Call {
        &self.running.iter().find(|(node, call)| describe(node, call) == name).expect(name).1
    }

    /// Ends a running call with an exit code, or as a working agent would.
    pub fn finish(&mut self, name: &str, code: Option<i32>) {
        let at_index = self.running.iter().position(|(node, call)| describe(node, call) == name).expect(name);
        let (node, call) = self.running.remove(at_index);
        let state = self.states.entry((node, call.resource.clone())).or_insert(7);
        match call.action.as_str() {
            "start" | "demote" | "migrate_from" => *state = 0,
            "promote" => *state = 8,
            "stop" => *state = 7,
            _ => {}
        }
        let exit_code = code.unwrap_or(if call.action == "monitor" { *state } else { 0 });
        if call.action == "start" && call.meta.contains_key("promoted_max") {
            self.set_promotion_score(node, &call.resource, if node == "a" { 20 } else { 10 });
        }
        let executor = self.executors.get_mut(node).unwrap();
        executor.complete(&call.resource, &Outcome { exit_code, ..Outcome::default() }, at(self.now_s));
    }

    pub fn set_promotion_score(&mut self, node: &str, resource: &str, score: i32) {
        let update = AttributeUpdate {
            name: format!("master-{resource}"),
            value: Some(score.to_string()),
            delay_ms: None,
            is_private: false,
        };
        self.executors.get_mut(node).unwrap().set_attribute(update, at(self.now_s)).unwrap();
    }

    /// Lets all calls but `hung` succeed until none is left. Returns the rounds of calls other than probes.
    pub fn settle_except(&mut self, hung: &str) -> Vec<String> {
        let mut rounds = Vec::new();
        for _ in 0..100 {
            let mut running = self.running();
            running.retain(|name| name != hung);
            if running.is_empty() {
                return rounds;
            }
            running.iter().for_each(|name| self.finish(name, None));
            running.retain(|name| !name.starts_with("probe"));
            rounds.extend((!running.is_empty()).then(|| running.join(", ")));
        }
        panic!("the transition does not end: {rounds:?}");
    }

    pub fn settle(&mut self) -> Vec<String> {
        self.settle_except("")
    }
}

fn describe(node: &str, call: &Call) -> String {
    let action = match call.action.as_str() {
        "monitor" if call.interval.is_zero() => "probe".to_owned(),
        "notify" => format!("{}-{}", call.meta["notify_type"], call.meta["notify_operation"]),
        action => action.to_owned(),
    };
    format!("{action} {} on {node}", call.resource)
}
