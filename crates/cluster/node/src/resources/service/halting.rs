//! What a node stops by itself: when it has no quorum, and when it returns after the others went on without it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use cluster_controller::{Extent, Halt, kept_without_quorum, limits, primitive_id};
use cluster_manager_api::{Condition, Instance, Level, Reply, Report, Request, Status};
use cluster_model::{NoQuorumPolicy, Primitive, Takeover, exit_code};
use threads::{Instant, JoinHandle};

use super::{ResourceService, State};
use crate::node::MembershipStatus;
use crate::resources::message::wire_view_id;
use crate::resources::now;
use crate::shutdown::Shutdown;

const POLL: Duration = Duration::from_millis(20);

impl ResourceService {
    /// Stops what runs here when the others may go on without this node, and ends the sessions of earlier views.
    pub fn guard(self: &Arc<Self>, shutdown: &Shutdown) {
        let mut before = self.node.membership();
        let mut self_fencing: Option<JoinHandle<()>> = None;
        while !shutdown.is_set() {
            let now = self.node.wait_for_membership_change(&before, self.node.quorum_patience());
            if now.view != before.view {
                self.end_session_outside(wire_view_id(now.view));
            }
            if now.absence_states != before.absence_states {
                self.state().queue_report();
                self.changed.notify_all();
            }
            if now.is_evicted {
                self.recover_from_eviction(now.evictions);
            }
            if now == before && now.is_cut_off {
                self_fencing =
                    self_fencing.filter(|thread| !thread.is_finished()).or_else(|| self.fence_self());
                self.apply_no_quorum_policy();
            }
            if !now.is_cut_off {
                let mut state = self.state();
                // A resource that has failed to stop for the daemon's exit keeps the watchdog armed.
                state.is_halting &= state.is_ending();
            }
            before = now;
        }
    }

    fn recover_from_eviction(self: &Arc<Self>, evictions: u64) {
        let mut state = self.state();
        state.is_stale = true;
        state.is_evicted = true;
        drop(state);
        self.dlm.abandon();
        self.await_current_cib();
        self.halt("this node was evicted", &|_| true, Extent::Stop, self.not_taken_over());
        let mut state = self.state();
        state.is_evicted = false;
        self.node.set_handled_evictions(evictions);
        self.node.resume_drbd_lease(evictions);
        state.queue_report();
        self.changed.notify_all();
    }

    /// Waits up to a token for the CIB of the others, if the own one exempts a running resource from the halt. They may
    /// have ended the maintenance, and taken the resource over.
    fn await_current_cib(self: &Arc<Self>) {
        let has_unmanaged = || {
            let state = self.state();
            state.executor.active(Level::Started).any(|(id, _)| !state.executor.is_managed(id))
        };
        let is_current = || match self.forward(Request::Status, self.node.token()) {
            Reply::Status(status) => self.has_all_reports(&status) && status.cib == self.state().cib.text(),
            _ => false,
        };
        let began = Instant::now();
        while has_unmanaged() && !is_current() && began.elapsed() < self.node.token() {
            threads::sleep(POLL);
        }
    }

    fn has_all_reports(&self, status: &Status) -> bool {
        self.node.membership().members.keys().eq(status.reports.keys())
    }

    /// Starts this node's fencing if `no-quorum-policy=suicide` applies. The resources must not wait for it, because
    /// a node that is cut off may be unable to reach its fence device.
    fn fence_self(&self) -> Option<JoinHandle<()>> {
        let configuration = Arc::clone(self.state().cib.configuration());
        let options = &configuration.options;
        // As in Pacemaker, a node that has never had quorum only waits for it.
        let is_due = options.no_quorum_policy == NoQuorumPolicy::Suicide
            && options.is_fencing_enabled
            && !options.is_in_maintenance
            && self.node.write_lease_deadline_ns().is_some();
        let fencer = Arc::clone(&self.fencer);
        let name = self.node.own_name().to_owned();
        let fence = move || {
            if let Err(why) = fencer.fence_now(&name) {
                tracing::error!(
                    why = why.to_string(),
                    "cannot fence this node for no-quorum-policy=suicide, so it stops its resources instead; check the fence device"
                );
            }
        };
        is_due.then(|| threads::spawn_joinable("suicide", fence))
    }

    fn apply_no_quorum_policy(self: &Arc<Self>) {
        let configuration = Arc::clone(self.state().cib.configuration());
        let policy = configuration.options.no_quorum_policy;
        let extent = if policy == NoQuorumPolicy::Demote { Extent::Demote } else { Extent::Stop };
        self.halt(
            "quorum was lost",
            &|membership| membership.is_cut_off,
            extent,
            kept_without_quorum(&configuration),
        );
    }

    /// The resources that have waited for this node to be fenced. They keep running, as after a crash of the daemon.
    fn not_taken_over(self: &Arc<Self>) -> BTreeSet<String> {
        let configuration = Arc::clone(self.state().cib.configuration());
        let takeover = Takeover::new(&configuration);
        if takeover.not_taken_over(|_| false).is_empty() {
            return BTreeSet::new();
        }
        let Some(others) = self.reports_of_others() else { return BTreeSet::new() };
        let may_have =
            |own: &Instance, level: Level| own.at_most() >= level && own.condition != Condition::Unknown;
        let full = limits(&configuration)
            .filter(|limit| limit.is_reached(others.iter(), |own| may_have(own, limit.level)));
        let elsewhere: BTreeSet<&str> = full.map(|limit| limit.id).collect();
        takeover.not_taken_over(|id| elsewhere.contains(id)).into_iter().map(str::to_owned).collect()
    }

    /// `None` if the coordinator has not heard from all members within a token.
    fn reports_of_others(self: &Arc<Self>) -> Option<Vec<Report>> {
        let began = Instant::now();
        while began.elapsed() < self.node.token() {
            if let Reply::Status(mut status) = self.handle_request(Request::Status)
                && self.has_all_reports(&status)
            {
                status.reports.remove(self.node.own_name());
                return Some(status.reports.into_values().collect());
            }
            threads::sleep(POLL);
        }
        None
    }

    /// Probes everything that may run here, and takes it down in its order, except for the `kept` primitives. Until a
    /// promoted instance has been told to let go, the halt ends as soon as it does not apply any more.
    pub(super) fn halt(
        self: &Arc<Self>,
        why: &str,
        still_applies: &dyn Fn(&MembershipStatus) -> bool,
        extent: Extent,
        kept: BTreeSet<String>,
    ) {
        let own_name = self.node.own_name();
        let mut notified = BTreeSet::<String>::new();
        let mut given_up = BTreeSet::new();
        let mut state = self.state();
        state.is_halting = true;
        state.halts += 1;
        let mut halt = Halt::new(own_name, state.halts, extent, kept.clone());
        while !notified.is_empty() || still_applies(&self.node.membership()) {
            let is_due = |id: &&str| {
                !notified.contains(*id) && !kept.contains(primitive_id(id)) && state.executor.is_managed(id)
            };
            let promoted =
                state.executor.active(Level::Promoted).map(|(id, _)| id).find(is_due).map(str::to_owned);
            if let Some(id) = promoted {
                let call = state.executor.notification(&id, "pre", "demote", own_name);
                // The coordinator must not start anything here in the meantime.
                state.is_leaving = true;
                state.queue_report();
                self.changed.notify_all();
                drop(state);
                // A disk that waits for a lost peer would keep its users from stopping.
                if let Some(mut call) = call {
                    call.meta.insert("notify_is_halt".to_owned(), "true".to_owned());
                    given_up
                        .extend((self.call_agent(call).exit_code == exit_code::SUCCESS).then(|| id.clone()));
                }
                notified.insert(id);
                state = self.state();
                continue;
            }
            // Other users of DRBD may need the lease to stop.
            if state.are_mirrors_harmless(&given_up) {
                self.node.resume_drbd_lease(self.node.membership().evictions);
            }
            let tasks = halt.advance(&mut state.executor, now());
            for (resource, action) in tasks.iter().filter_map(|task| task.resource().zip(task.action())) {
                if ["stop", "demote"].contains(&action) {
                    tracing::warn!(resource, why, "halting resources on this node: running {action}");
                }
            }
            if halt.is_done() {
                break;
            }
            if self.start_jobs(&mut state) {
                self.changed.notify_all();
            } else {
                state = self.wait(state, self.node.token());
            }
        }
        // What cannot be stopped goes on, and with it the need to stop it.
        let remains =
            state.executor.report().iter().any(|(id, own)| halt.applies_to(&state.executor, id, own));
        halt.end(&mut state.executor);
        state.is_halting = remains && still_applies(&self.node.membership());
        state.is_leaving = state.is_evacuating;
        state.queue_report();
        self.changed.notify_all();
    }

    /// Whether this node runs something that has to be stopped.
    pub fn is_halting(&self) -> bool {
        self.state().is_halting
    }
}

impl State {
    /// Whether no resource of `ocf:lockstep:drbd` can write on this node. Those in `given_up` fail their I/O.
    fn are_mirrors_harmless(&self, given_up: &BTreeSet<String>) -> bool {
        let is_mirror =
            |own: &&Primitive| own.agent.name == "drbd" && own.agent.provider.as_deref() == Some("lockstep");
        let is_demoted = |own: &Instance| own.condition == Condition::Good && own.at_most() < Level::Promoted;
        let report = self.executor.report();
        let mut mirrors = self.cib.configuration().primitives().filter(is_mirror);
        mirrors.all(|mirror| given_up.contains(&mirror.id) || report.get(&mirror.id).is_some_and(is_demoted))
    }
}
