//! Fence devices that are configured as resources: `primitive NAME stonith:fence_ipmilan params …`.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster_resources::{Configuration, FenceDevice, Fencing};

use cluster_agents::fence::{self, FenceError};

/// The fence devices and levels of a CIB.
#[derive(Clone, Default)]
pub struct Devices {
    fencing: Fencing,
    /// `reboot` or `off`.
    action: &'static str,
}

impl Devices {
    /// Those that may be used: none with `stonith-enabled=false`.
    pub fn of(configuration: &Configuration) -> Self {
        Self { fencing: configuration.fencing.clone(), action: configuration.fence_action }
    }

    /// Whether a device, or a complete level, is configured for a node.
    pub fn can_fence(&self, node: &str) -> bool {
        !self.fencing.methods(node).is_empty()
    }

    /// Whether configured delays decide a fencing race.
    pub fn has_delays(&self) -> bool {
        let has_delay = |device: &FenceDevice| {
            device.delays.values().chain([&device.delay_max]).any(|delay| !delay.is_zero())
        };
        self.fencing.devices.iter().any(has_delay)
    }

    /// Tries the devices or levels in their order, until one has worked.
    ///
    /// # Errors
    /// Why the last one has not.
    pub fn fence(&self, node: &str) -> Result<(), FenceError> {
        let mut outcome: Result<(), FenceError> = Err(FenceError::NoDevice);
        for method in self.fencing.methods(node) {
            outcome = outcome.or_else(|_| self.apply(&method, node));
        }
        outcome
    }

    fn apply(&self, method: &[&FenceDevice], node: &str) -> Result<(), FenceError> {
        // Rebooting redundant power feeds in turn would never cut the power.
        let is_split: bool = self.action == "reboot" && method.len() > 1;
        for device in method {
            std::thread::sleep(delay(device, node));
            run(device, if is_split { "off" } else { self.action }, node)?;
        }
        for device in method.iter().filter(|_| is_split) {
            // The node has been off, so it is fenced whatever comes of this.
            if let Err(why) = run(device, "on", node) {
                tracing::info!(
                    node,
                    device = device.id,
                    why = why.to_string(),
                    "fenced, but could not be powered on again"
                );
            }
        }
        Ok(())
    }
}

fn delay(device: &FenceDevice, node: &str) -> Duration {
    let base =
        device.delays.get(&node.to_ascii_lowercase()).or(device.delays.get("")).copied().unwrap_or_default();
    if device.delay_max.is_zero() {
        return base;
    }
    let share: f64 = f64::from(getrandom::u32().unwrap_or_default()) / f64::from(u32::MAX);
    base.min(device.delay_max) + device.delay_max.saturating_sub(base).mul_f64(share)
}

fn run(device: &FenceDevice, action: &str, node: &str) -> Result<(), FenceError> {
    let action = &device.actions[action];
    let mut options: BTreeMap<String, String> = device.parameters.clone();
    options.insert("action".to_owned(), action.name.clone());
    let port: &str = device.ports.get(&node.to_ascii_lowercase()).map_or(node, String::as_str);
    options.extend(device.port_parameter.clone().map(|name| (name, port.to_owned())));
    fence::execute(device.agent.as_ref(), Some(node), &options, action.timeout).map(drop)
}

#[cfg(test)]
mod tests;
