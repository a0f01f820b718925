//! Finds misspelt agents and parameters.

use cluster_model::{Agent, Attributes};

use crate::catalogue::{CLASSES, installed, is_installed};
use crate::fence;
use crate::metadata::{Metadata, Parameter, metadata};

/// The shell library of the resource-agents package reads these for every agent.
const OCF_PARAMETERS: [&str; 4] = ["OCF_CHECK_LEVEL", "trace_dir", "trace_file", "trace_ra"];

/// The cluster supplies these to a fence agent.
const SUPPLIED: [&str; 5] = ["action", "nodeid", "nodename", "plug", "port"];

#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum Mistake {
    #[error("the agent {agent} is not installed on this node{}", suggest(nearest))]
    UnknownAgent { agent: String, nearest: Option<String> },
    #[error("the agent {agent} has no parameter `{name}`{}", suggest(nearest))]
    UnknownParameter { agent: String, name: String, nearest: Option<String> },
    #[error("the agent {agent} requires the parameter `{name}`")]
    MissingParameter { agent: String, name: String },
}

fn suggest(nearest: &Option<String>) -> String {
    nearest.as_ref().map(|nearest| format!("; did you mean `{nearest}`?")).unwrap_or_default()
}

impl Mistake {
    /// Whether a right name is close. Otherwise the agent may exist on other nodes, or its metadata be incomplete.
    pub fn is_misspelling(&self) -> bool {
        matches!(
            self,
            Self::UnknownAgent { nearest: Some(_), .. } | Self::UnknownParameter { nearest: Some(_), .. }
        )
    }
}

/// Compares a resource's agent and parameter names with what is installed on this node. An agent without valid
/// metadata accepts all parameters.
///
/// # Errors
/// A misspelling if there is one, and else the first other mistake.
pub fn check(agent: &Agent, parameters: &Attributes) -> Result<(), Mistake> {
    if !is_installed(agent) {
        return Err(Mistake::UnknownAgent { agent: agent.to_string(), nearest: nearest_agent(agent) });
    }
    metadata(agent).map_or(Ok(()), |metadata| check_parameters(agent, &metadata, parameters))
}

fn nearest_agent(agent: &Agent) -> Option<String> {
    let class = conf::nearest(&agent.class, CLASSES)?;
    let mut agents = installed(class, None);
    let provider = agent.provider.as_deref().unwrap_or("heartbeat");
    let providers = agents.iter().filter_map(|own| own.provider.as_deref());
    let provider = conf::nearest(provider, providers).map(str::to_owned);
    // Of equally near names, the first one wins.
    agents.sort_by_key(|own| own.provider != provider);
    let names: Vec<String> = agents.iter().map(|own| own.name.to_lowercase()).collect();
    let name = conf::nearest(&agent.name.to_lowercase(), names.iter().map(String::as_str))?;
    agents.iter().find(|own| own.name.to_lowercase() == name).map(Agent::to_string)
}

fn check_parameters(agent: &Agent, metadata: &Metadata, given: &Attributes) -> Result<(), Mistake> {
    let is_fence_agent = agent.class == "stonith";
    let common: Vec<String> =
        if is_fence_agent { fence::cluster_parameters() } else { OCF_PARAMETERS.map(str::to_owned).into() };
    let known = || metadata.parameters.iter().map(|own| &own.name).chain(&common).map(String::as_str);
    let unknown = given.keys().filter(|name| known().all(|own| own != *name)).map(|name| {
        let nearest = conf::nearest(name, known()).map(str::to_owned);
        Mistake::UnknownParameter { agent: agent.to_string(), name: name.clone(), nearest }
    });
    let is_missing = |own: &&Parameter| {
        own.is_required
            && !own.is_deprecated
            && own.default.as_deref().is_none_or(str::is_empty)
            && !(is_fence_agent && SUPPLIED.contains(&own.name.as_str()))
            && !own.obsoletes.iter().chain([&own.name]).any(|name| given.contains_key(name))
    };
    let missing = metadata.parameters.iter().filter(is_missing);
    let missing =
        missing.map(|own| Mistake::MissingParameter { agent: agent.to_string(), name: own.name.clone() });
    missing.chain(unknown).min_by_key(|mistake| !mistake.is_misspelling()).map_or(Ok(()), Err)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_misspelt_agent_gets_the_nearest_name() {
        for (class, provider, name) in [("ocf", "lockstep", "IPadr2"), ("ofc", "lokstep", "ipaddr2")] {
            let agent = Agent { class: class.into(), provider: Some(provider.into()), name: name.into() };
            let message = check(&agent, &Attributes::new()).unwrap_err().to_string();
            assert!(message.ends_with("did you mean `ocf:lockstep:IPaddr2`?"), "{message}");
        }
    }

    #[test]
    fn parameters_are_compared_with_the_metadata() {
        let required =
            |name: &str| Parameter { name: name.into(), is_required: true, ..Parameter::default() };
        let old = Parameter { is_deprecated: true, ..required("login") };
        let new = Parameter { obsoletes: Some("login".into()), ..required("username") };
        let metadata = Metadata { parameters: vec![required("plug"), old, new], ..Metadata::default() };
        let agent = Agent { class: "stonith".into(), provider: None, name: "fence_x".into() };
        for (names, expected) in [
            ("login pcmk_host_list", ""),
            ("usernme", "the agent stonith:fence_x has no parameter `usernme`; did you mean `username`?"),
            ("colour", "the agent stonith:fence_x requires the parameter `username`"),
            ("username colour", "the agent stonith:fence_x has no parameter `colour`"),
        ] {
            let given = names.split(' ').map(|name| (name.to_owned(), "1".to_owned())).collect();
            let found = check_parameters(&agent, &metadata, &given).err();
            assert_eq!(found.map(|mistake| mistake.to_string()).unwrap_or_default(), expected);
        }
    }
}
