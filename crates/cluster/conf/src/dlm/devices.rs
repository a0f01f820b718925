//! The fence devices of dlm.conf.

use cluster_format::NodeId;

/// The first words of the lines that describe fence devices.
pub(super) const KEYWORDS: [&str; 5] = ["fence_all", "unfence_all", "device", "connect", "unfence"];

/// The agent for nodes without a device, which asks the cluster manager to fence them.
const DEFAULT_AGENT: &str = "dlm_stonith";

/// The fence devices, in the order of the file.
#[derive(Clone, Debug, Default)]
pub struct DlmFencing {
    devices: Vec<Device>,
}

#[derive(Clone, Debug)]
struct Device {
    /// `None` for `fence_all`, which is connected to every node.
    name: Option<String>,
    agent: String,
    arguments: Vec<String>,
    connections: Vec<(NodeId, Vec<String>)>,
    unfences: bool,
}

/// One run of a fence agent.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct DlmFenceAgent {
    pub program: String,
    /// The `NAME=VALUE` lines for its standard input. They can contain a password.
    pub arguments: Vec<String>,
}

impl Device {
    fn agent_for(&self, node: NodeId) -> Option<DlmFenceAgent> {
        let mut arguments = self.arguments.clone();
        if self.name.is_some() {
            arguments.extend_from_slice(&self.connections.iter().find(|(other, _)| *other == node)?.1);
        } else if !arguments.iter().any(|argument| argument.starts_with("node=")) {
            arguments.push(format!("node={node}"));
        }
        Some(DlmFenceAgent { program: self.agent.clone(), arguments })
    }

    /// The part of a name such as `pdu:1` that parallel devices share.
    fn base_name(&self) -> Option<&str> {
        Some(self.name.as_ref()?.split_once(':')?.0)
    }
}

impl DlmFencing {
    pub(super) fn parse_line(&mut self, key: &str, words: &[&str]) -> Result<(), String> {
        let owned = |words: &[&str]| words.iter().map(|word| (*word).to_owned()).collect::<Vec<String>>();
        let (name, words): (Option<&str>, &[&str]) = match (key, words) {
            ("fence_all" | "unfence_all", _) => (None, words),
            (_, [name, rest @ ..]) => (Some(name), rest),
            _ => return Err(format!("`{key}` needs the name of a device")),
        };
        if let "fence_all" | "device" = key {
            let [agent, arguments @ ..] = words else { return Err(format!("`{key}` needs a fence agent")) };
            if self.devices.first().is_some_and(|first| first.name.is_none() || name.is_none()) {
                return Err("`fence_all` cannot be combined with other fence devices".to_owned());
            }
            self.devices.push(Device {
                name: name.map(str::to_owned),
                agent: (*agent).to_owned(),
                arguments: owned(arguments),
                connections: Vec::new(),
                unfences: false,
            });
            return Ok(());
        }
        let device: &mut Device =
            self.devices.last_mut().filter(|device| device.name.as_deref() == name).ok_or_else(|| {
                format!(
                    "`{key}` must follow `{}`",
                    name.map_or("fence_all".to_owned(), |name| format!("device {name}"))
                )
            })?;
        if key == "connect" {
            let node: Option<NodeId> = words.iter().find_map(|word| word.strip_prefix("node=")?.parse().ok());
            device.connections.push((node.ok_or("`connect` needs node=NODEID")?, owned(words)));
        } else if let Some(word) = words.first() {
            return Err(format!("unexpected `{word}` after `{key}`"));
        } else {
            device.unfences = true;
        }
        Ok(())
    }

    /// The ways to fence `node`, in the order in which they are tried. All agents of one must succeed.
    pub fn methods(&self, node: NodeId) -> Vec<Vec<DlmFenceAgent>> {
        let connected: Vec<(&Device, DlmFenceAgent)> =
            self.devices.iter().filter_map(|device| Some((device, device.agent_for(node)?))).collect();
        if connected.is_empty() {
            let arguments = vec![format!("node={node}")];
            return vec![vec![DlmFenceAgent { program: DEFAULT_AGENT.to_owned(), arguments }]];
        }
        connected
            .chunk_by(|(a, _), (b, _)| a.base_name().is_some() && a.base_name() == b.base_name())
            .map(|method| method.iter().map(|(_, agent)| agent.clone()).collect())
            .collect()
    }

    /// The agents that give `node` access to its storage again when its daemon starts.
    pub fn unfencing(&self, node: NodeId) -> Vec<DlmFenceAgent> {
        self.devices
            .iter()
            .filter(|device| device.unfences)
            .filter_map(|device| device.agent_for(node))
            .collect()
    }
}
