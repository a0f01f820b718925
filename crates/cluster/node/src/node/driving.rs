//! Passes events to the membership backend, and performs the actions that result.

use cluster_engine::{Action, Event, View, WriteLease};
use cluster_format::Member;
use observe::Kind;
use units::Instant;

use super::unblocking::Unblocking;
use super::{Node, State};
use crate::clock::now;
use crate::membership::MembershipBackend;

impl Node {
    pub(super) fn handle(&self, event: Event) {
        self.handle_locked(&mut self.state(), event);
    }

    pub(super) fn handle_locked(&self, state: &mut State, event: Event) {
        self.drive(state, |backend, now, out| {
            if let MembershipBackend::Builtin(own) = backend {
                own.handle(now, event, out);
            }
        });
    }

    /// Applies `step` to the membership state machine, and performs the resulting actions.
    pub(super) fn drive(
        &self,
        state: &mut State,
        step: impl FnOnce(&mut MembershipBackend, Instant, &mut Vec<Action>),
    ) {
        let mut actions = Vec::new();
        let before = state.backend.view().members.clone();
        let summary = |state: &State| {
            (
                state.backend.view().id,
                state.write_lease.view,
                state.backend.is_agreed(),
                state.absences.states(),
            )
        };
        let summary_before = summary(state);
        step(&mut state.backend, now(), &mut actions);
        for action in actions {
            match action {
                Action::Send(heartbeat) if state.backend.builtin().is_some() => {
                    if !state.exclusions.is_withdrawn() {
                        state.links.send(&heartbeat);
                    }
                }
                Action::Send(heartbeat) => state.corosync_outbox.push(heartbeat),
                Action::Install { view, was_evicted } => state.install(&before, &view, was_evicted),
                Action::WriteLease(lease) => {
                    state.pending_lease = Some(lease);
                    state.activate_pending_lease();
                }
            }
        }
        state.absences.refresh(|member| state.backend.is_gone(member));
        self.host.publish(Kind::Cluster, &|| vec![state.describe()]);
        let is_unsaved = state.backend.last_write_view().is_some_and(|view| view != state.persisted_view);
        if is_unsaved || summary_before != summary(state) {
            self.changed.notify_all();
        }
    }
}

impl State {
    /// `before` are the members of the previous view.
    fn install(&mut self, before: &[Member], view: &View, was_evicted: bool) {
        let members: Vec<_> = view.members.iter().map(|member| self.name_of(member.node)).collect();
        tracing::info!(
            members = members.join(" "),
            number = self.backend.ring(),
            "cluster membership changed"
        );
        self.fencing.install_view(&members);
        self.unblocking = Unblocking::default();
        self.installed_at = now();
        self.exclusions.install_view();
        self.absences.install(before, &view.members);
        self.awaited.retain(|node| view.members.iter().all(|member| member.node != *node));
        if was_evicted {
            self.absences.reset();
            // This also counts for a node that has just started: its previous incarnation may have left resources running.
            self.eviction_count += 1;
            if self.write_lease != WriteLease::default() {
                tracing::warn!(
                    "this node was evicted: the other nodes continued without it. Its resources are stopped and its locks are invalid; look for a stall or a network outage"
                );
            }
        }
        // Zero stands for never.
        let now_s = (now().0 / 1_000_000_000).max(1);
        for member in view.members.iter().filter(|member| !before.contains(member)) {
            self.times.entry(member.node).or_default().joined_s = now_s;
        }
        for member in before.iter().filter(|member| !view.members.contains(member)) {
            self.times.entry(member.node).or_default().gone_s = now_s;
            if view.members.iter().all(|other| other.node != member.node) && !self.backend.is_gone(*member) {
                tracing::warn!(
                    node = self.name_of(member.node),
                    nodeid = member.node,
                    "node lost: it dropped out of the membership without leaving cleanly; check its power and network, and `crm status`"
                );
                self.times.entry(member.node).or_default().lost_s = now_s;
                self.start_fencing(member.node);
            }
        }
    }
}
