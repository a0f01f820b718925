//! `crm ra`: the agents that are installed on this node.

use std::collections::BTreeSet;

use cluster_agents::{CLASSES, Mistake, installed, is_installed, providers};
use cluster_model::{Agent, Attributes};

use super::arguments::Agents;
use crate::CommandResult;

pub fn run(command: &Agents) -> CommandResult {
    let lines: Vec<String> = match command {
        Agents::Classes => {
            let line = |class: &str| {
                if class == "ocf" { format!("ocf / {}", providers().join(" ")) } else { class.to_owned() }
            };
            BTreeSet::from(CLASSES).into_iter().map(line).collect()
        }
        Agents::List { class, provider } => list(class, provider.as_deref())?,
        Agents::Providers { name } => {
            let having: Vec<String> =
                providers().into_iter().filter(|provider| is_installed(&ocf(provider, name))).collect();
            vec![having.join(" ")]
        }
        Agents::Info { agent } => info(&named(agent)?)?,
    };
    lines.iter().for_each(|line| cli::print(format!("{line}\n")));
    Ok(())
}

fn ocf(provider: &str, name: &str) -> Agent {
    Agent { class: "ocf".to_owned(), provider: Some(provider.to_owned()), name: name.to_owned() }
}

/// The provider of an OCF agent that is named without one.
pub fn default_provider(name: &str) -> &'static str {
    ["heartbeat", "pacemaker"]
        .into_iter()
        .find(|provider| is_installed(&ocf(provider, name)))
        .unwrap_or("heartbeat")
}

fn named(text: &str) -> Result<Agent, String> {
    match text.split(':').collect::<Vec<&str>>()[..] {
        [name] | ["ocf", name] => Ok(ocf(default_provider(name), name)),
        ["ocf", provider, name] => Ok(ocf(provider, name)),
        [class, name] => Ok(Agent { class: class.to_owned(), provider: None, name: name.to_owned() }),
        _ => Err(format!(
            "`{text}` is not a valid agent name such as `ocf:heartbeat:IPaddr2` or `systemd:nginx`"
        )),
    }
}

fn list(class: &str, provider: Option<&str>) -> Result<Vec<String>, String> {
    if !CLASSES.contains(&class) {
        return Err(format!("there is no class `{class}`; the classes are {}", CLASSES.join(", ")));
    }
    if let Some(unknown) =
        provider.filter(|provider| class != "ocf" || !providers().iter().any(|own| own == provider))
    {
        return Err(format!("the class {class} has no provider `{unknown}`; `crm ra classes` lists them"));
    }
    let names: BTreeSet<String> = installed(class, provider).into_iter().map(|agent| agent.name).collect();
    Ok(names.into_iter().collect())
}

fn info(agent: &Agent) -> CommandResult<Vec<String>> {
    if let Err(unknown @ Mistake::UnknownAgent { .. }) = cluster_agents::check(agent, &Attributes::new()) {
        return Err(unknown.into());
    }
    let metadata = cluster_agents::metadata(agent)?;
    let mut lines = vec![format!("{} ({agent})", metadata.description)];
    if !metadata.parameters.is_empty() {
        lines.push("\nParameters (*: required, []: default):\n".to_owned());
    }
    for parameter in metadata.parameters.iter().filter(|parameter| !parameter.is_deprecated) {
        let default: Option<&String> = parameter.default.as_ref().filter(|default| !default.is_empty());
        let default = default.map(|default| format!(" [{default}]")).unwrap_or_default();
        let mark = if parameter.is_required { "*" } else { "" };
        lines.push(
            format!("{}{mark}{default}: {}", parameter.name, parameter.description).trim_end().to_owned(),
        );
    }
    lines.push("\nOperations' defaults (advisory minimum):\n".to_owned());
    for action in metadata
        .actions
        .iter()
        .filter(|action| !["meta-data", "metadata", "validate-all"].contains(&action.name.as_str()))
    {
        let values: Vec<String> =
            action.attributes.iter().rev().map(|(name, value)| format!("{name}={value}")).collect();
        lines.push(format!("    {:13} {}", action.name, values.join(" ")).trim_end().to_owned());
    }
    Ok(lines)
}
