//! Runs the executor's jobs, each in a thread of its own.

use std::sync::Arc;

use cluster_controller::{Completion, Job};
use cluster_manager_api::Level;
use cluster_model::{Call, Outcome};
use threads::Instant;

use super::{ResourceService, State};
use crate::resources::now;

/// In the cost of moving this node's resources, a promoted one counts for this many others.
const PROMOTED_WEIGHT: usize = 100;

impl ResourceService {
    /// Starts what the executor has ready, and passes its changes on. Call it after any input to the executor.
    /// Returns whether there were changes.
    pub(super) fn start_jobs(self: &Arc<Self>, state: &mut State) -> bool {
        for job in state.executor.poll(now()) {
            let service = Arc::clone(self);
            threads::spawn(move || service.run_job(job));
        }
        let is_changed = state.executor.take_changed();
        if is_changed {
            let count = |level: Level| state.executor.active(level).count();
            let weight = count(Level::Started) + PROMOTED_WEIGHT * count(Level::Promoted);
            self.node.set_weight(weight.try_into().unwrap_or(u32::MAX));
            state.queue_report();
            self.publish(state);
            state.alert_of_attributes(&self.node);
        }
        is_changed
    }

    fn run_job(self: &Arc<Self>, job: Job) {
        let mut state = match job {
            Job::Agent(call) => {
                self.node.host().await_orphans();
                self.release_before(&call);
                let began = Instant::now();
                let outcome = self.call_agent(call.clone());
                let took = began.elapsed();
                let mut state = self.state();
                let expected_code = state.executor.expected_code(&call);
                let completion = state.executor.complete(&call.resource, &outcome, now());
                let State { survivors, executor, .. } = &mut *state;
                survivors.update_for(&call.resource, &**self.node.host(), executor);
                log(&call, &outcome, completion);
                if completion != Completion::Unchanged {
                    state.alert_of_result(self.node.own_name(), &call, &outcome, expected_code, took);
                }
                state
            }
            Job::Unfence => {
                let result = self.fencer.unfence_self();
                if let Err(why) = &result {
                    tracing::error!(
                        why = why.to_string(),
                        "unfencing failed and will be retried; resources that require it cannot start here. Repair the fence device"
                    );
                }
                let mut state = self.state();
                state.executor.complete_unfencing(result.is_ok(), now());
                state
            }
        };
        self.start_jobs(&mut state);
        self.changed.notify_all();
    }

    pub(super) fn call_agent(&self, mut call: Call) -> Outcome {
        if call.agent.provider.as_deref() == Some("lockstep") {
            let members: Vec<String> = self.node.membership().members.into_keys().collect();
            call.meta.insert("members".to_owned(), members.join(" "));
        }
        self.node.host().run_agent(&call)
    }
}

fn log(call: &Call, outcome: &Outcome, completion: Completion) {
    let resource: &str = &call.resource;
    let what: &str = &call.action;
    let status = outcome.exit_code;
    let said = &outcome.reason;
    match completion {
        Completion::Failed if !call.interval.is_zero() => tracing::error!(
            resource,
            status,
            said,
            "monitor found an unexpected resource state; see the agent's output and `crm status`"
        ),
        Completion::Failed => tracing::error!(
            resource,
            status,
            said,
            "{what}: failed; fix the cause in the agent's output, then run `crm resource cleanup`"
        ),
        Completion::Succeeded if !["monitor", "notify"].contains(&what) => {
            tracing::info!(resource, "{what}: done")
        }
        Completion::Succeeded | Completion::Unchanged => {}
    }
}
