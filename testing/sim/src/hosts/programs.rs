//! The programs around a simulated daemon: its agents, DRBD's daemon and `sbd watch`.

use std::collections::BTreeSet;
use std::io;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::sync::Arc;
use std::time::Duration;

use cluster_agents::Metadata;
use cluster_agents::fence::{Device, FenceError};
use cluster_conf::FenceDevice;
use cluster_format::NodeId;
use cluster_model::{Call, Outcome, exit_code};
use cluster_node::host::{FenceAgents, LockClientHandler, Programs, Stop};
use cluster_sbd::protocol::{Request, Status};
use control::ControlError;
use observe::{Kind, Subject};

use super::host::SimulatedHost;
use super::rack::Notice;

use crate::world::{MS, S, US};

const ORPHAN_POLL: Duration = Duration::from_millis(50);

impl SimulatedHost {
    fn run_fence_resource(&self, call: &Call) -> Outcome {
        let exit_code = self.started_devices.with(|started| {
            match call.action.as_str() {
                "start" => started.push(call.resource.clone()),
                "stop" => started.retain(|id| *id != call.resource),
                _ if !started.contains(&call.resource) => return exit_code::NOT_RUNNING,
                _ => {}
            }
            exit_code::SUCCESS
        });
        Outcome { exit_code, ..Outcome::default() }
    }
}

impl Programs for SimulatedHost {
    fn prepare_agents(&self) -> io::Result<()> {
        Ok(())
    }

    fn await_orphans(&self) {
        while self.rack.machine(self.at, |machine| machine.agents.iter().any(|run| *run != self.run)) {
            threads::sleep(ORPHAN_POLL);
        }
    }

    fn run_agent(&self, call: &Call) -> Outcome {
        if call.agent.class == "stonith" {
            return self.run_fence_resource(call);
        }
        let host = self.clone();
        let call = call.clone();
        self.rack.machine(self.at, |machine| machine.agents.push(self.run));
        self.rack.run_beside_daemon(self.at, move || {
            let outcome = host.rack.agents.run(&host.rack, host.at, &call);
            host.rack.machine(host.at, |machine| {
                machine
                    .agents
                    .iter()
                    .position(|run| *run == host.run)
                    .map(|index| machine.agents.remove(index))
            });
            outcome
        })
    }

    fn announce_address(&self, _: &Call) {}

    fn permit_drbd(&self, until_ns: Option<u64>) -> bool {
        self.rack.machine(self.at, |machine| {
            machine.drbd_lease_ns = until_ns.map(|until| machine.world_time_of(until));
        });
        true
    }

    fn has_lease_users(&self) -> bool {
        true
    }

    fn call_sbd(&self, request: Request) -> Option<Status> {
        self.rack.machine(self.at, |machine| {
            let now = machine.boottime();
            machine.sbd.as_mut()?.handle(request, now);
            Some(Status {
                devices: Vec::new(),
                resets_after: self.rack.watchdog_timeout,
                msgwait: None,
                slot_name: None,
                disks: Default::default(),
                problems: Vec::new(),
            })
        })
    }

    fn serve_lock_clients(&self, handler: LockClientHandler) -> Result<Stop, ControlError> {
        self.rack.machine(self.at, |machine| machine.lock_clients = Some(Arc::new(handler)));
        let host = self.clone();
        Ok(Box::new(move || drop(host.rack.machine(host.at, |machine| machine.lock_clients.take()))))
    }

    /// Nothing reads events. The scenarios ask for the status instead.
    fn publish(&self, _: Kind, _: &dyn Fn() -> Vec<Subject>) {}

    fn raise_priority(&self) {}

    fn execute(&self, record: &[u8], _: &dyn Fn() -> bool) -> io::Error {
        self.rack.notify(Notice::Executes { at: self.at, record: record.to_vec() });
        loop {
            threads::sleep(Duration::MAX);
        }
    }
}

impl FenceAgents for SimulatedHost {
    fn metadata(&self, _: &Device) -> Option<Metadata> {
        None
    }

    fn list(&self, _: &Device, _: Duration) -> Result<BTreeSet<String>, FenceError> {
        Ok((1..self.rack.machine_count()).map(super::node_name).collect())
    }

    fn monitor(&self, _: &Device, _: Duration) -> Result<(), FenceError> {
        Ok(())
    }

    fn status(&self, _: &Device, _: &str, _: Duration) -> Result<(), FenceError> {
        Ok(())
    }

    /// The agent goes on if its daemon dies.
    fn act(
        &self,
        _: &Device,
        action: &str,
        _: &str,
        target: Option<NodeId>,
        _: Duration,
    ) -> Result<(), FenceError> {
        let rack = Arc::clone(&self.rack);
        let by = self.at;
        let action = action.to_owned();
        let at = target.expect("the daemon names the target's id") as usize;
        let running = Arc::clone(&self.rack.fence_agents);
        self.rack.run_beside_daemon(by, move || {
            let _running = running;
            let switch = rack.power_switch.with(|switch| *switch);
            threads::sleep(Duration::from_nanos(rack.draw(switch.delay_ns.0, switch.delay_ns.1)));
            if rack.draw(0, 100) < switch.failure_percent {
                let agent = "fence_sim".to_owned();
                let output = "no answer".to_owned();
                return Err(FenceError::Failed { agent, status: ExitStatus::from_raw(1 << 8), output });
            }
            let boots_after = (action == "reboot").then(|| rack.draw(100 * MS, 20 * S));
            rack.notify(Notice::Fenced { at, by: Some(by), boots_after });
            threads::sleep(Duration::from_nanos(rack.draw(100 * US, 100 * MS)));
            Ok(())
        })
    }

    fn run_cman_device(&self, _: &FenceDevice, _: &str, _: Duration) -> Result<(), FenceError> {
        unreachable!("the machines have no cluster.conf")
    }
}
