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

use super::{Member, State};
use crate::node::Standing;
use crate::resources::agent::{self, Notice};
use crate::resources::message::named;
use crate::resources::unclean::limits;

const POLL: Duration = Duration::from_millis(20);

impl Member {
    /// Stops what runs here when the others may go on without this node, and forgets who decided before.
    pub fn guard(self: &Arc<Self>, ends: &AtomicBool) {
        let mut standing = self.node.standing();
        while !ends.load(Relaxed) {
            // A new view takes less than that to be permitted, also by a witness that has to wait for those who are lost.
            let now = self.node.stands_otherwise(&standing, self.node.token() * 2);
            if now.view != standing.view {
                let state = self.state();
                // One of the new view may have begun already.
                let old = state.session.as_ref().filter(|session| session.view != named(now.view));
                let old = old.map(|session| session.number);
                drop(state);
                old.into_iter().for_each(|session| self.end(session));
            }
            if now.fates != standing.fates {
                self.state().say();
                self.changed.notify_all();
            }
            if now.times_lost != self.state().times_lost {
                let mut state = self.state();
                (state.is_stale, state.is_left_over) = (true, true);
                drop(state);
                self.locks.abandon();
                let kept: BTreeSet<String> = self.not_taken_over();
                self.halt("this node was evicted", &|_| true, &|p| kept.contains(&p.id));
                let mut state = self.state();
                (state.is_left_over, state.times_lost) = (false, now.times_lost);
                state.say();
                self.changed.notify_all();
            }
            if now == standing && now.is_cut_off {
                let is_right = |standing: &Standing| standing.is_cut_off;
                self.halt("quorum was lost", &is_right, &Primitive::waits_for_majority);
            }
            if !now.is_cut_off {
                self.state().is_halting = false;
            }
            self.forgive();
            standing = now;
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
            if let Reply::Status(mut status) = self.answer(Request::Status)
                && self.node.standing().members.keys().eq(status.reports.keys())
            {
                status.reports.remove(self.node.own_name());
                return Some(status.reports.into_values().collect());
            }
            std::thread::sleep(POLL);
        }
        None
    }

    /// Forgets failures whose time is over.
    fn forgive(&self) {
        let now_s = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        let mut state = self.state();
        let State { configuration, report, .. } = &mut *state;
        let timeouts = configuration.primitives.iter().filter_map(|p| Some((&p.id, p.failure_timeout?)));
        let mut is_changed = false;
        for (id, timeout) in timeouts {
            is_changed |= report.get_mut(id).is_some_and(|instance| instance.forgive(now_s, timeout));
        }
        if is_changed {
            state.say();
            self.changed.notify_all();
        }
    }

    /// Looks for everything that may run here and stops it in its order, but for what `stays`. As long as nothing that is promoted has been told to let go
    /// it ends when it is no longer right.
    pub(super) fn halt(
        self: &Arc<Self>,
        why: &str,
        is_right: &dyn Fn(&Standing) -> bool,
        stays: &dyn Fn(&Primitive) -> bool,
    ) {
        let own = self.node.own_name();
        let is_meant = |state: &State, id: &str| {
            state.configuration.is_managed(id, own) && !state.configuration.primitive(id).is_some_and(stays)
        };
        let mut told = BTreeSet::new();
        let mut state = self.state();
        state.is_halting = true;
        while !told.is_empty() || is_right(&self.node.standing()) {
            let promoted = state.report.iter().filter(|(_, instance)| instance.role == Role::Promoted);
            let promoted = promoted.filter(|(id, _)| is_meant(&state, id));
            let promoted = promoted.filter_map(|(id, _)| state.started.get(id));
            if let Some(primitive) =
                promoted.into_iter().find(|primitive| !told.contains(&primitive.id)).cloned()
            {
                // The coordinator must not start anything here in the meantime.
                state.leaves = true;
                state.say();
                drop(state);
                // A disk that waits for a peer that is lost keeps everybody who uses it from ending.
                agent::notify(&primitive, Notice::BeforeDemotion(own));
                told.insert(primitive.id);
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
                    tracing::warn!(resource = command.resource, why, "{}", command.operation.name());
                }
                self.start(&mut state, &command);
            }
            state = self.wait(state, self.node.token());
        }
        // What cannot be stopped goes on, and with it the need to stop it.
        let remains: bool = state.report.iter().any(|(id, instance)| is_up(instance) && is_meant(&state, id));
        state.is_halting = remains && is_right(&self.node.standing());
        state.leaves = state.is_evacuating;
        state.say();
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
