//! Fence devices that are configured as resources, and the order in which they are tried.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The devices that may be used. Disabled ones, and those with an unsafe setting, are left out.
#[derive(Clone, Debug, Default)]
pub struct Fencing {
    /// In the order of the configuration.
    pub devices: Vec<FenceDevice>,
    /// `<fencing-topology>`, by ascending index.
    pub levels: Vec<FenceLevel>,
}

/// A primitive of class `stonith`. Node names are in lower case.
#[derive(Clone, Debug)]
pub struct FenceDevice {
    /// The primitive's name.
    pub id: String,
    /// The program.
    pub agent: String,
    /// The parameters that are meant for the agent.
    pub parameters: BTreeMap<String, String>,
    /// The nodes that it can fence; none for all.
    pub targets: Option<BTreeSet<String>>,
    /// `pcmk_host_map`: by node, the ports to pass in place of its name.
    pub ports: BTreeMap<String, String>,
    /// The parameter that names the port; none if it gets no such parameter.
    pub port_parameter: Option<String>,
    /// By the standard name: `reboot`, `off`, `on` and `monitor`.
    pub actions: BTreeMap<&'static str, FenceAction>,
    /// `pcmk_delay_base`, by target. The empty name stands for all others.
    pub delays: BTreeMap<String, Duration>,
    /// `pcmk_delay_max`: the limit of the base delay plus a random one; zero for no random delay.
    pub delay_max: Duration,
}

/// How a device carries out an action.
#[derive(Clone, Debug)]
pub struct FenceAction {
    /// The agent's name for it.
    pub name: String,
    /// How long the agent may take.
    pub timeout: Duration,
}

/// Devices that must all succeed to fence a node.
#[derive(Clone, Debug)]
pub struct FenceLevel {
    /// The node, in lower case.
    pub target: String,
    /// Names of primitives.
    pub devices: Vec<String>,
}

impl Fencing {
    /// The ways to fence a node, in the order in which they are tried. One has worked when all its devices have.
    pub fn methods(&self, node: &str) -> Vec<Vec<&FenceDevice>> {
        let node: String = node.to_ascii_lowercase();
        let can =
            |device: &&FenceDevice| device.targets.as_ref().is_none_or(|targets| targets.contains(&node));
        let capable = || self.devices.iter().filter(can);
        let levels: Vec<&FenceLevel> = self.levels.iter().filter(|level| level.target == node).collect();
        if levels.is_empty() {
            return capable().map(|device| vec![device]).collect();
        }
        let device = |id: &String| capable().find(|device| device.id == *id);
        levels.into_iter().filter_map(|level| level.devices.iter().map(device).collect()).collect()
    }
}
