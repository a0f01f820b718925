//! What a node stops without orders: when it has no majority, and when it returns after the others went on without it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use cluster_resources::admin::{Reply, Request};
use cluster_resources::{
    Condition, Configuration, Instance, Operation, Primitive, Report, Role, Takeover, decide,
};

use super::{Executor, State};
use crate::node::MembershipStatus;
use crate::resources::agent::{self, Notification};
use crate::resources::message::wire_view_id;
use crate::resources::unclean::limits;

const POLL: Duration = Duration::from_millis(20);

impl Executor {
    /// Stops what runs here when the others may go on without this node, and forgets who decided before.
    pub fn guard(self: &Arc<Self>, shutdown: &AtomicBool) {
        let mut membership = self.node.membership();
        while !shutdown.load(Relaxed) {
            // A new view takes less than that to be permitted, also by a witness that has to wait for those who are lost.
            let now = self.node.wait_for_membership_change(&membership, self.node.token() * 2);
            if now.view != membership.view {
                let state = self.state();
                // One of the new view may have begun already.
                let old = state.session.as_ref().filter(|session| session.view != wire_view_id(now.view));
                let old = old.map(|session| session.number);
                drop(state);
                old.into_iter().for_each(|session| self.end_session(session));
            }
            if now.absence_states != membership.absence_states {
                self.state().queue_report();
                self.changed.notify_all();
            }
            if now.evictions != self.state().handled_evictions {
                let mut state = self.state();
                (state.is_stale, state.is_evicted) = (true, true);
                drop(state);
                self.dlm.abandon();
                let kept: BTreeSet<String> = self.not_taken_over();
                self.halt("this node was evicted", &|_| true, &|p| kept.contains(&p.id));
                let mut state = self.state();
                (state.is_evicted, state.handled_evictions) = (false, now.evictions);
                state.queue_report();
                self.changed.notify_all();
            }
            if now == membership && now.is_cut_off {
                let still_applies = |membership: &MembershipStatus| membership.is_cut_off;
                self.halt("quorum was lost", &still_applies, &Primitive::stays_without_quorum);
            }
            if !now.is_cut_off {
                self.state().is_halting = false;
            }
            self.expire_failures();
            membership = now;
        }
    }

    /// The resources that have waited for this node to be fenced. They keep running, as after a crash of the daemon.
    fn not_taken_over(&self) -> BTreeSet<String> {
        let configuration: Configuration = self.state().configuration.clone();
        let takeover = Takeover::new(&configuration);
        if takeover.not_taken_over(|_| false).is_empty() {
            return BTreeSet::new();
        }
        let Some(others) = self.reports_of_others() else { return BTreeSet::new() };
        let may_be = |instance: &&Instance, role: Role| {
            instance.at_most() >= role && instance.condition != Condition::Unknown
        };
        let is_full = |(id, role, max): &(&str, Role, usize)| {
            let instances = others.iter().filter_map(|report| report.get(*id));
            instances.filter(|instance| may_be(instance, *role)).count() >= *max
        };
        let elsewhere: BTreeSet<&str> = limits(&configuration).filter(is_full).map(|(id, ..)| id).collect();
        takeover.not_taken_over(|id| elsewhere.contains(id)).into_iter().map(str::to_owned).collect()
    }

    /// None if the coordinator has not heard all members within a token.
    fn reports_of_others(&self) -> Option<Vec<Report>> {
        let began: Instant = Instant::now();
        while began.elapsed() < self.node.token() {
            if let Reply::Status(mut status) = self.handle_request(Request::Status)
                && self.node.membership().members.keys().eq(status.reports.keys())
            {
                status.reports.remove(self.node.own_name());
                return Some(status.reports.into_values().collect());
            }
            std::thread::sleep(POLL);
        }
        None
    }

    /// Forgets failures whose time is over.
    fn expire_failures(&self) {
        let now_s = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        let mut state = self.state();
        let State { configuration, report, .. } = &mut *state;
        let timeouts = configuration.primitives.iter().filter_map(|p| Some((&p.id, p.failure_timeout?)));
        let mut is_changed = false;
        for (id, timeout) in timeouts {
            is_changed |= report.get_mut(id).is_some_and(|instance| instance.expire_failures(now_s, timeout));
        }
        if is_changed {
            state.queue_report();
            self.changed.notify_all();
        }
    }

    /// Looks for everything that may run here and stops it in its order, but for what `stays`. As long as nothing that is promoted has been told to let go
    /// it ends when it is no longer right.
    pub(super) fn halt(
        self: &Arc<Self>,
        why: &str,
        still_applies: &dyn Fn(&MembershipStatus) -> bool,
        stays: &dyn Fn(&Primitive) -> bool,
    ) {
        let own = self.node.own_name();
        let is_meant = |state: &State, id: &str| {
            state.configuration.is_managed(id, own) && !state.configuration.primitive(id).is_some_and(stays)
        };
        let mut notified = BTreeSet::new();
        let mut state = self.state();
        state.is_halting = true;
        while !notified.is_empty() || still_applies(&self.node.membership()) {
            let promoted = state.report.iter().filter(|(_, instance)| instance.role == Role::Promoted);
            let promoted = promoted.filter(|(id, _)| is_meant(&state, id));
            let promoted = promoted.filter_map(|(id, _)| state.started.get(id));
            if let Some(primitive) =
                promoted.into_iter().find(|primitive| !notified.contains(&primitive.id)).cloned()
            {
                // The coordinator must not start anything here in the meantime.
                state.is_leaving = true;
                state.queue_report();
                drop(state);
                // A disk that waits for a peer that is lost keeps everybody who uses it from ending.
                agent::notify(&primitive, Notification::BeforeDemotion(own));
                notified.insert(primitive.id);
                state = self.state();
                continue;
            }
            let mut report = state.report.clone();
            report.retain(|id, _| !state.configuration.primitive(id).is_some_and(stays));
            let is_over = report.values().all(|instance| instance.running.is_none());
            let here = BTreeMap::from([(own.to_owned(), report)]);
            let commands = decide(&state.configuration.halted(stays), &here).commands;
            if commands.is_empty() && is_over {
                break;
            }
            for command in commands {
                if command.operation != Operation::Monitor {
                    tracing::warn!(
                        resource = command.resource,
                        why,
                        "halting resources on this node: running {}",
                        command.operation.name()
                    );
                }
                self.start(&mut state, &command);
            }
            state = self.wait(state, self.node.token());
        }
        // What cannot be stopped goes on, and with it the need to stop it.
        let remains: bool = state.report.iter().any(|(id, instance)| is_up(instance) && is_meant(&state, id));
        state.is_halting = remains && still_applies(&self.node.membership());
        state.is_leaving = state.is_evacuating;
        state.queue_report();
        self.changed.notify_all();
    }

    /// Whether something runs here that has to be stopped.
    pub fn is_halting(&self) -> bool {
        self.state().is_halting
    }
}

/// Also what was to be stopped and was not: it may write.
fn is_up(instance: &Instance) -> bool {
    instance.role > Role::Stopped || instance.condition == Condition::Stuck
}
