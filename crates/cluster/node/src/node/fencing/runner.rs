//! Runs fence devices on this node.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use cluster_agents::fence::{Device, FenceError, HostCheck};
use threads::{Condvar, Mutex};

use super::operation::{Step, StepResult};
use crate::host::FenceAgents;

/// Keeps to each device's `pcmk_action_limit`, and remembers which ports the devices have listed.
pub struct Runner {
    agents: Arc<dyn FenceAgents>,
    /// By device id, how many actions are running.
    running: Mutex<BTreeMap<String, usize>>,
    has_ended: Condvar,
    /// By device id, its latest list and the settings with which it was asked.
    lists: Mutex<BTreeMap<String, (Device, BTreeSet<String>)>>,
}

impl Runner {
    pub fn new(agents: Arc<dyn FenceAgents>) -> Self {
        Self { agents, running: Mutex::default(), has_ended: Condvar::new(), lists: Mutex::default() }
    }

    /// Fetches a device's metadata and list ahead of time, so that fencing does not have to wait for them.
    pub fn prepare(&self, device: &Device, timeout: Duration) {
        let can_list = self.agents.metadata(device).is_some_and(|metadata| metadata.action("list").is_some());
        if *device.host_check() == HostCheck::DynamicList
            || *device.host_check() == HostCheck::Unspecified && can_list
        {
            // Not counted against the action limit: a device that hangs here must not delay fencing.
            let _ = self.list(device, timeout);
        }
    }

    pub fn list(&self, device: &Device, timeout: Duration) -> Result<BTreeSet<String>, FenceError> {
        let ports = self.agents.list(device, timeout)?;
        self.lists.lock().insert(device.id().to_owned(), (device.clone(), ports.clone()));
        Ok(ports)
    }

    /// Applies `pcmk_host_check`.
    pub fn can_fence(&self, device: &Device, target: &str, timeout: Duration) -> Result<bool, FenceError> {
        let has_port = |ports: &BTreeSet<String>| {
            device.port(target).split(',').all(|port| ports.contains(&port.to_ascii_lowercase()))
        };
        let known = self
            .lists
            .lock()
            .get(device.id())
            .filter(|(asked, _)| asked == device)
            .map(|(_, ports)| has_port(ports));
        let ask = || self.limited(device, || self.list(device, timeout)).map(|ports| has_port(&ports));
        match (device.host_check(), known) {
            (HostCheck::StaticList(names), _) => Ok(names.contains(&target.to_ascii_lowercase())),
            (HostCheck::Status, _) => {
                self.limited(device, || self.agents.status(device, target, timeout)).map(|()| true)
            }
            // Without a list, the action itself fails for a port that the device does not have.
            (HostCheck::All, _) | (_, Some(true)) | (HostCheck::Unspecified, None) => Ok(true),
            (HostCheck::Unspecified, Some(false)) => ask().or(Ok(true)),
            (HostCheck::DynamicList, _) => ask(),
        }
    }

    pub fn run(&self, device: &Device, step: &Step) -> StepResult {
        let act = || self.agents.act(device, step.action.name(), &step.target, step.target_id, step.timeout);
        match self.can_fence(device, &step.target, step.timeout) {
            Ok(true) => self.limited(device, act).into(),
            Ok(false) => StepResult::Incapable,
            Err(why) => StepResult::Failed(why.to_string()),
        }
    }

    fn limited<T>(&self, device: &Device, action: impl FnOnce() -> T) -> T {
        let is_full = |running: &mut BTreeMap<String, usize>| {
            running.get(device.id()).is_some_and(|count| *count >= device.action_limit())
        };
        *self
            .has_ended
            .wait_while(self.running.lock(), is_full)
            .entry(device.id().to_owned())
            .or_default() += 1;
        let result = action();
        self.running.lock().entry(device.id().to_owned()).and_modify(|count| *count -= 1);
        self.has_ended.notify_all();
        result
    }
}
