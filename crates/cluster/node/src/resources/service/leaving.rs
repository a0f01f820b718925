//! Leaving the cluster in order: resources move away, GFS2 is unmounted, and only then the others are told.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use cluster_api::dlm::admin::{Reply, Request};
use cluster_controller::management::is_needed_by_unmanaged;
use cluster_controller::{Extent, Origin, primitive_id};
use cluster_manager_api::{Condition, Level};
use cluster_model::{Call, Definition};
use control::readiness;
use observe::{Subject, condition};
use threads::Instant;

use super::unmounting::Dependents;
use super::{ResourceService, State};
use crate::resources::now;

/// What the coordinator has not begun to stop by then, this node stops by itself.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(120);

/// How long a shutdown waits for a write lease, beyond the time that a new view takes to get one. An orderly stop needs the lease.
const LEASE_GRACE: Duration = Duration::from_secs(10);

/// An ordinary unmount takes less than this, and is not reported.
const REPORT_AFTER: Duration = Duration::from_secs(3);

/// Without quorum, the coordinator does not pass on what is left running.
const ANNOUNCEMENT_TIMEOUT: Duration = Duration::from_secs(10);

/// This node may be the coordinator, which has yet to answer the command that has ended its wait.
const REPLY_GRACE: Duration = Duration::from_secs(2);

const POLL: Duration = Duration::from_millis(100);

/// Agents of what a GFS2 that the cluster does not manage may be mounted from.
const STORAGE_AGENTS: &[&str] =
    &["LVM", "LVM-activate", "Raid1", "clvm", "crypt", "drbd", "iscsi", "lvmlockd", "mdraid"];

/// The users of the lock manager that have to be gone.
#[derive(Clone, Copy, Eq, PartialEq)]
enum Users {
    /// The GFS2 mounts that no agent will unmount.
    UnmanagedMounts,
    /// Everything that uses the lock manager.
    All,
}

impl ResourceService {
    /// Has everything moved away, or stopped, before the node leaves. Unmanaged resources keep running, and in
    /// maintenance that is all of them: the next daemon, or another cluster manager, finds them.
    pub fn leave(self: &Arc<Self>) {
        self.state().is_stopping = true;
        loop {
            let is_detaching = self.state().cib.configuration().options.is_in_maintenance;
            if !is_detaching {
                self.evacuate();
            }
            self.find_started_by_hand();
            if !self.release(Users::All) {
                tracing::error!(
                    "stopping with DLM lockspaces in use; the other nodes will treat this node as failed. Reboot it"
                );
                return self.node.suppress_leave();
            }
            // Maintenance may have ended while a mount was busy, and another mount may have been made since.
            let is_done = !is_detaching || self.state().cib.configuration().options.is_in_maintenance;
            if is_done && matches!(self.dlm.handle_request(Request::Stop), Reply::Done) {
                return self.state().record_survivors(&self.node);
            }
        }
    }

    /// Whether the daemon was told to end, or the machine to shut down.
    pub fn is_stopping(&self) -> bool {
        self.state().is_ending()
    }

    fn evacuate(self: &Arc<Self>) {
        loop {
            let mut was_blocked = false;
            self.await_evacuation(|state| {
                was_blocked |= state.unmanaged_obstacle().is_some();
                false
            });
            if was_blocked {
                threads::sleep(REPLY_GRACE);
            }
            let carries_unmanaged = self.state().carries_unmanaged();
            if !(carries_unmanaged && self.may_stay()) {
                self.halt_remainder();
                if !self.may_wait_for_unmanaged() {
                    return self.report_remainder();
                }
                self.state().is_halting = false;
            }
            tracing::warn!(
                "the node stays in the cluster because an unmanaged resource needs one that has to stop; see `lockstep status`"
            );
        }
    }

    /// Follows a halt. If no stop has failed, only an unmanaged dependent can have prevented one. Leaving now would get the
    /// node fenced, which ends that resource too.
    fn may_wait_for_unmanaged(&self) -> bool {
        let state = self.state();
        let has_failed = state.executor.report().values().any(|own| own.condition == Condition::Stuck);
        let is_blocked = state.is_halting && !has_failed && state.awaits_commands();
        drop(state);
        is_blocked && self.may_stay()
    }

    fn may_stay(&self) -> bool {
        self.node.membership().has_write_lease && !cluster_agents::is_shutting_down()
    }

    /// The other nodes hold back only what they know to be left running here, and nothing monitors a stopped resource.
    fn find_started_by_hand(self: &Arc<Self>) {
        let mut state = self.state();
        let before = state.active_primitives();
        state.executor.probe_unmanaged(now());
        // Each probe has a timeout of its own.
        while !state.executor.pending(Origin::Executor).is_empty() {
            if self.start_jobs(&mut state) {
                self.changed.notify_all();
            }
            state = self.wait(state, POLL);
        }
        let found = &state.active_primitives() - &before;
        drop(state);
        let began = Instant::now();
        while !found.is_subset(&self.node.known_unmanaged()) && began.elapsed() < ANNOUNCEMENT_TIMEOUT {
            threads::sleep(POLL);
        }
    }

    /// Asks the coordinator to move everything away, and waits while it does. Returns true as soon as `is_enough`.
    pub(super) fn await_evacuation(&self, mut is_enough: impl FnMut(&mut State) -> bool) -> bool {
        let began = Instant::now();
        let mut last_lease = Instant::now();
        let mut state = self.state();
        state.is_evacuating = true;
        state.is_leaving = true;
        state.alert_of_attributes(&self.node);
        state.queue_report();
        self.changed.notify_all();
        // Each operation has a timeout of its own.
        while state.executor.report().values().any(|instance| instance.running.is_some())
            || began.elapsed() < LEAVE_TIMEOUT
                && self.had_recent_lease(&mut last_lease)
                && state.awaits_commands()
        {
            if is_enough(&mut state) {
                return true;
            }
            state = self.wait(state, POLL);
        }
        false
    }

    pub(super) fn stop_remainder(self: &Arc<Self>) {
        self.halt_remainder();
        self.report_remainder();
    }

    fn halt_remainder(self: &Arc<Self>) {
        self.release(Users::UnmanagedMounts);
        self.halt("the node is leaving", &|_| true, Extent::Stop, BTreeSet::new());
    }

    fn report_remainder(&self) {
        if self.is_halting() {
            tracing::error!(
                "stopping with a resource that failed to stop; the other nodes will treat this node as failed. Stop the resource by hand, or reboot"
            );
            self.node.suppress_leave();
        }
    }

    /// While the daemon stops, the lock manager and storage wait for GFS2: a failed stop would get the node fenced.
    pub(super) fn release_before(&self, call: &Call) {
        let users = match call.agent.name.as_str() {
            _ if call.agent.class != "ocf" || !["stop", "demote"].contains(&call.action.as_str()) => return,
            "controld" => Users::All,
            name if STORAGE_AGENTS.contains(&name) => Users::UnmanagedMounts,
            _ => return,
        };
        if self.state().is_ending() {
            self.await_unmounts_by_systemd();
            self.release(users);
        }
    }

    /// Unmounts, and waits for as long as a mount is busy. False if the node has lost its write lease instead.
    fn release(&self, users: Users) -> bool {
        let began = Instant::now();
        let mut last_lease = Instant::now();
        loop {
            let dependents = self.dependents();
            self.unmounter.lock().advance(&dependents);
            let lockspaces = self.dlm.used_lockspaces();
            if lockspaces.is_empty() || users == Users::UnmanagedMounts && dependents.is_empty() {
                return true;
            }
            if !self.had_recent_lease(&mut last_lease) {
                return false;
            }
            if began.elapsed() >= REPORT_AFTER {
                self.report_busy(match dependents.points() {
                    [] => format!("lockspace {}", lockspaces.join(", ")),
                    points => points.join(", "),
                });
            }
            threads::sleep(POLL);
        }
    }

    pub(super) fn dependents(&self) -> Dependents {
        let managed = self.state().managed_directories();
        let managed: Vec<&Path> = managed.iter().map(Path::new).collect();
        Dependents::find(&self.dlm.client_pids(), &managed)
    }

    /// Adds to the cluster's status what keeps the daemon from stopping.
    pub fn report_stop(&self, cluster: &mut Subject) {
        if let Some(why) = self.state().unmanaged_obstacle() {
            cluster.raise_for(&condition::CLUSTER_STOP_BLOCKED, self.node.own_name(), why);
        }
        let lockspaces = self.dlm.used_lockspaces();
        let Some(lockspace) = lockspaces.first().filter(|_| !self.state().reported_busy.is_empty()) else {
            return;
        };
        let (busy, command) = match self.dependents().points() {
            [] => (format!("lockspace {lockspace}"), format!("dlm_tool leave {lockspace}")),
            // Without -M, fuser would kill the users of the parent file system once the mount is gone.
            points => (points.join(", "), format!("fuser -kMm {}", points.join(" "))),
        };
        cluster.set("release_command", command);
        cluster.raise(&condition::CLUSTER_STOP_WAITING, format!("not stopping while in use: {busy}"));
    }

    fn report_busy(&self, busy: String) {
        // systemd would otherwise give the unit up while the node is still a member.
        readiness::notify(&format!("STATUS=Not stopping while in use: {busy}\nEXTEND_TIMEOUT_USEC=60000000"));
        let mut state = self.state();
        if state.reported_busy != busy {
            tracing::warn!(
                busy,
                "the node stays in the cluster until GFS2 can be unmounted; end the processes that use it (`fuser -vm DIRECTORY`)"
            );
            state.reported_busy = busy;
        }
    }

    /// Whether the node has had a write lease lately. `latest` is when it was last seen to have one.
    fn had_recent_lease(&self, latest: &mut Instant) -> bool {
        if self.node.membership().has_write_lease {
            *latest = Instant::now();
        }
        latest.elapsed() < self.node.quorum_patience() + LEASE_GRACE
    }
}

impl State {
    pub(super) fn is_ending(&self) -> bool {
        self.is_stopping || self.is_evacuating
    }

    fn active_primitives(&self) -> BTreeSet<String> {
        self.executor.active(Level::Started).map(|(id, _)| primitive_id(id).to_owned()).collect()
    }

    /// Names the unmanaged resources that run here, while the daemon waits for a stop that has not begun.
    fn unmanaged_obstacle(&self) -> Option<String> {
        let is_idle = self.executor.report().values().all(|instance| instance.running.is_none());
        let (managed, unmanaged): (Vec<String>, Vec<String>) =
            self.active_primitives().into_iter().partition(|id| self.executor.is_managed(id));
        (self.is_evacuating && is_idle && self.awaits_commands() && !unmanaged.is_empty()).then(|| {
            format!("{} has yet to stop, and {} is unmanaged", managed.join(", "), unmanaged.join(", "))
        })
    }

    /// Whether the coordinator has yet to stop something here that an unmanaged resource needs.
    fn carries_unmanaged(&self) -> bool {
        let report = self.executor.report();
        let is_managed = |id: &str| self.executor.is_managed(id);
        let is_needed = |id: &String| {
            is_managed(id)
                && is_needed_by_unmanaged(self.cib.configuration(), &report, (id, Level::Started), is_managed)
        };
        self.awaits_commands() && report.keys().any(is_needed)
    }

    /// Whether the coordinator has yet to stop something here.
    fn awaits_commands(&self) -> bool {
        let report = self.executor.report();
        let mut active = report.iter().filter(|(_, instance)| instance.level > Level::Stopped);
        self.session.is_some()
            && active
                .any(|(id, instance)| instance.condition == Condition::Good && self.executor.is_managed(id))
    }

    /// The mount points that an agent is going to unmount.
    fn managed_directories(&self) -> Vec<String> {
        let report = self.executor.report();
        let will_stop = |id: &str| {
            let is_up = report.get(id).is_none_or(|instance| {
                instance.at_most() > Level::Stopped && instance.condition != Condition::Stuck
            });
            is_up && self.executor.is_managed(id)
        };
        let mounts = self
            .cib
            .configuration()
            .primitives()
            .filter(|own| own.agent.name == "Filesystem" && will_stop(&own.id));
        let definitions = mounts.filter_map(|own| self.executor.definition(&own.id));
        definitions.filter_map(|own: Definition| own.parameters().remove("directory")).collect()
    }
}
