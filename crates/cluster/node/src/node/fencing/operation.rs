//! One attempt to fence or unfence a node: which devices run, in which order, and on which member.

use std::time::Duration;

use cluster_agents::fence::{Device, FenceError};
use cluster_api::fencing::Action;
use serde::{Deserialize, Serialize};

use super::watchdog::WatchdogDevice;
use super::{Devices, FencingError};

/// What one member is asked to run.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Step {
    pub means: Means,
    pub action: Action,
    pub target: String,
    pub target_id: Option<u32>,
    /// Applies unless the device has its own.
    pub timeout: Duration,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
pub enum Means {
    /// The id of a device in the CIB.
    Device(String),
    /// The position of one of the target's methods in cluster.conf.
    Method(usize),
}

#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum StepResult {
    Succeeded,
    Failed(String),
    /// The device does not have the target's port.
    Incapable,
    /// The member does not answer or may not use the device, so another one should try.
    Declined,
}

impl From<Result<(), FenceError>> for StepResult {
    fn from(result: Result<(), FenceError>) -> Self {
        result.map_or_else(|why| Self::Failed(why.to_string()), |()| Self::Succeeded)
    }
}

/// What an operation needs from the cluster.
pub trait Members {
    /// The current members, in the order of preference.
    fn names(&self) -> Vec<String>;
    fn execute(&self, member: &str, step: &Step) -> StepResult;
    /// Waits until the target's watchdog has reset it. Returns the member that vouches for that.
    fn await_reset(&self, device: &WatchdogDevice) -> Result<String, FencingError>;
    /// Waits, and returns whether the operation is still wanted.
    fn proceeds_after(&self, delay: Duration) -> bool;
}

pub struct Operation<'a> {
    pub members: &'a dyn Members,
    pub devices: &'a Devices,
    /// How many methods cluster.conf has for the target. They are tried first.
    pub method_count: usize,
    pub target: &'a str,
    pub target_id: Option<u32>,
    pub action: Action,
    pub timeout: Duration,
    /// Whether `pcmk_delay_base` and `pcmk_delay_max` apply.
    pub has_delays: bool,
    /// How many attempts have failed before. Each attempt prefers another member, which may reach the device.
    pub attempt: usize,
}

impl Operation<'_> {
    /// Tries the methods and levels in their order until one has worked. Returns the member that ran the last agent.
    pub fn run(&self) -> Result<String, FencingError> {
        let unfencing =
            if self.action == Action::On { self.devices.unfencing(self.target) } else { Vec::new() };
        if !unfencing.is_empty() {
            return self.run_level(&unfencing);
        }
        let methods = (0..self.method_count).filter(|_| self.action != Action::On).map(|index| {
            self.wait(Duration::ZERO).and_then(|()| self.run_step(Means::Method(index), self.action))
        });
        let levels = self.devices.methods(self.target).into_iter().map(|ids| self.run_level(&ids));
        let mut error = FencingError::NoDevice;
        for result in methods.chain(levels) {
            match result {
                Ok(_) | Err(FencingError::Cancelled) => return result,
                Err(FencingError::NoDevice) => {}
                Err(why) => error = why,
            }
        }
        Err(error)
    }

    fn wait(&self, delay: Duration) -> Result<(), FencingError> {
        if self.members.proceeds_after(delay) { Ok(()) } else { Err(FencingError::Cancelled) }
    }

    fn run_level(&self, ids: &[&str]) -> Result<String, FencingError> {
        // Rebooting redundant power feeds in turn would never cut the power.
        let is_split = self.action == Action::Reboot && ids.len() > 1;
        let action = if is_split { Action::Off } else { self.action };
        let watchdog = self.devices.watchdog_of(self.target).filter(|own| ids.contains(&own.id()));
        let ids: Vec<&str> =
            ids.iter().copied().filter(|id| watchdog.is_none_or(|own| own.id() != *id)).collect();
        // A level is not begun unless it can be completed.
        let users: Option<Vec<&Device>> =
            ids.iter().map(|id| self.devices.get(id, self.users(id, action).first()?)).collect();
        let users = users.ok_or(FencingError::NoDevice)?;
        self.wait(users.iter().map(|device| self.delay(device)).sum())?;
        let mut delegate = String::new();
        for id in &ids {
            delegate = self.run_step(Means::Device((*id).to_owned()), action)?;
        }
        match watchdog {
            Some(device) if action != Action::On => delegate = self.members.await_reset(device)?,
            Some(_) if ids.is_empty() => return Err(FencingError::NoDevice),
            _ => {}
        }
        // Access to storage is given back only when the node has rejoined.
        let stays_off =
            |id: &str| self.devices.unfencing(self.target).contains(&id) || self.devices.is_on_target(id);
        for id in ids.iter().filter(|id| is_split && !stays_off(id)) {
            // The node has been off, so it is fenced whatever comes of this.
            if let Err(why) = self.run_step(Means::Device((*id).to_owned()), Action::On) {
                let why = why.to_string();
                tracing::info!(
                    node = self.target,
                    device = id,
                    why,
                    "fenced, but could not be powered on again"
                );
            }
        }
        Ok(delegate)
    }

    fn delay(&self, device: &Device) -> Duration {
        if !self.has_delays || self.action == Action::On {
            return Duration::ZERO;
        }
        let (shortest, longest) = device.delay(self.target);
        let share = f64::from(threads::random() as u32) / f64::from(u32::MAX);
        shortest + (longest - shortest).mul_f64(share)
    }

    /// The members that may run a device's action.
    fn users(&self, id: &str, action: Action) -> Vec<String> {
        let mut names = self.members.names();
        if action == Action::On && self.devices.is_on_target(id) {
            names.retain(|name| name == self.target);
        }
        names.retain(|name| self.devices.get(id, name).is_some());
        names
    }

    fn run_step(&self, means: Means, action: Action) -> Result<String, FencingError> {
        let users = match &means {
            Means::Device(id) => self.users(id, action),
            Means::Method(_) => self.members.names(),
        };
        // A node that fences itself cannot report the result, so it is the last choice.
        let (last, mut users): (Vec<String>, Vec<String>) =
            users.into_iter().partition(|name| name == self.target && action != Action::On);
        let turn = self.attempt.checked_rem(users.len()).unwrap_or_default();
        users.rotate_left(turn);
        let step = Step {
            means,
            action,
            target: self.target.to_owned(),
            target_id: self.target_id,
            timeout: self.timeout,
        };
        for member in users.into_iter().chain(last) {
            match self.members.execute(&member, &step) {
                StepResult::Succeeded => return Ok(member),
                StepResult::Failed(why) => return Err(FencingError::Failed { member, why }),
                StepResult::Incapable => break,
                StepResult::Declined => {}
            }
        }
        Err(FencingError::NoDevice)
    }
}

#[cfg(test)]
mod tests;
