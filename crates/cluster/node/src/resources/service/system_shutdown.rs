//! The cluster's turn in a shutdown of the machine, before systemd stops the units that resources are or need.
//!
//! systemd unmounts an unmanaged GFS2 only afterwards, once the services on it have stopped. The lock manager and
//! storage below it are therefore left for later, unless a unit is ordered behind them.

use std::sync::Arc;
use std::time::Duration;

use cluster_manager_api::Level;
use cluster_model::Agent;
use threads::Instant;

use super::{POLL_INTERVAL, ResourceService, State};

/// If only deferred stops are in progress for this long, the remaining units are taken to wait for them.
const STALL_TIMEOUT: Duration = Duration::from_secs(5);

/// The stops that wait for systemd to unmount GFS2.
#[derive(Default)]
pub(super) struct Deferral {
    is_allowed: bool,
    waiting: usize,
}

impl ResourceService {
    /// Moves the resources away if systemd would otherwise stop some of them, or what they need, out of order.
    pub(super) fn precede_system_shutdown(self: &Arc<Self>) {
        if !cluster_agents::is_shutting_down() || self.state().cib.configuration().options.is_in_maintenance {
            return;
        }
        let units = self.units();
        if !self.state().runs_any(&units) && !cluster_agents::has_shutdown_dependencies() {
            return;
        }
        self.state().deferral.is_allowed = true;
        let mut last_progress = Instant::now();
        let is_rest_deferred = self.await_evacuation(|state| {
            let running = state.executor.report().values().filter(|own| own.running.is_some()).count();
            if running == 0 || running > state.deferral.waiting {
                last_progress = Instant::now();
                return false;
            }
            let has_units = state.runs_any(&units);
            state.deferral.is_allowed &= !has_units || last_progress.elapsed() < STALL_TIMEOUT;
            !has_units
        });
        if !is_rest_deferred {
            let mut state = self.state();
            state.deferral.is_allowed = false;
            let has_remainder = state.runs_any(&Vec::from_iter(state.executor.report().into_keys()));
            drop(state);
            if has_remainder {
                self.stop_remainder();
            }
        }
    }

    /// The ids of this node's resources that are systemd units.
    fn units(&self) -> Vec<String> {
        let state = self.state();
        let known = state.executor.active(Level::Stopped);
        let agents: Vec<(String, Agent)> =
            known.map(|(id, own)| (id.to_owned(), own.primitive().agent.clone())).collect();
        drop(state);
        agents.into_iter().filter(|(_, agent)| cluster_agents::is_unit(agent)).map(|(id, _)| id).collect()
    }

    pub(super) fn await_unmounts_by_systemd(&self) {
        let is_deferred = || {
            let state = self.state();
            state.deferral.is_allowed && !state.is_stopping
        };
        let must_wait = || is_deferred() && !self.dependents().is_empty();
        if must_wait() {
            self.state().deferral.waiting += 1;
            while must_wait() {
                threads::sleep(POLL_INTERVAL);
            }
            self.state().deferral.waiting -= 1;
        }
    }
}

impl State {
    fn runs_any(&self, ids: &[String]) -> bool {
        let report = self.executor.report();
        let is_active = |id: &String| {
            report.get(id).is_some_and(|own| own.level > Level::Stopped || own.running.is_some())
        };
        ids.iter().any(|id| is_active(id) && self.executor.is_managed(id))
    }
}
