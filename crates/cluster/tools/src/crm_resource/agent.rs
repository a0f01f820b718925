//! The commands that list agents, or run one without the cluster.

use std::collections::BTreeSet;
use std::time::Duration;

use cluster_cib::Element;
use cluster_model::{
    Agent, Attributes, Call, Definition, ExecutionStatus, Operation, Primitive, Resource, exit_code,
};

use super::Context;
use super::arguments::{Command, CommandLine};
use crate::manager;
use crate::tool::{self, Failure, Output, exit};

/// A call of an agent that the command line asks for.
pub struct Action<'a> {
    /// The option's name.
    option: &'static str,
    name: &'static str,
    /// `OCF_CHECK_LEVEL`, or empty.
    level: &'a str,
}

impl<'a> Action<'a> {
    pub fn of(command: &'a Command) -> Option<Self> {
        let actions = [
            (command.validate.as_deref(), "validate", "validate-all"),
            (command.force_check.as_deref(), "force-check", "monitor"),
            (command.force_start.then_some(""), "force-start", "start"),
            (command.force_stop.then_some(""), "force-stop", "stop"),
            (command.force_promote.then_some(""), "force-promote", "promote"),
            (command.force_demote.then_some(""), "force-demote", "demote"),
        ];
        actions.into_iter().find_map(|(level, option, name)| Some(Self { option, name, level: level? }))
    }
}

fn print_names<'a>(list: Element, tag: &str, names: impl IntoIterator<Item = &'a str>, output: &mut Output) {
    let items: Vec<Element> = names.into_iter().map(|name| Element::new(tag).with_text(name)).collect();
    items.iter().for_each(|item| output.line(&item.text));
    output.element(list.with_children(items));
}

pub fn list_standards(output: &mut Output) {
    let list = Element::new("list")
        .with("name", "standards")
        .with("count", cluster_agents::CLASSES.len().to_string());
    print_names(list, "item", cluster_agents::CLASSES, output);
}

pub fn list_providers(agent: Option<&str>, output: &mut Output) -> Result<(), Failure> {
    let mut providers = cluster_agents::providers();
    let mut list = Element::new("providers").with("standard", "ocf");
    if let Some(name) = agent {
        list = Element::new("providers").with("for", name);
        providers.retain(|provider| {
            cluster_agents::installed("ocf", Some(provider)).iter().any(|own| own.name == name)
        });
        if providers.is_empty() {
            return Err(Failure::not_found(format!("No OCF providers found for {name}")));
        }
    }
    print_names(list, "provider", providers.iter().map(String::as_str), output);
    Ok(())
}

pub fn list_agents(wanted: &str, output: &mut Output) -> Result<(), Failure> {
    let (class, provider) =
        wanted.split_once(':').map_or((wanted, None), |(class, provider)| (class, Some(provider)));
    let mut agents = cluster_agents::installed(class, provider);
    let is_installed = !agents.is_empty();
    if provider == Some("lockstep") {
        // pcs refuses a short name such as `Filesystem` if two providers list it.
        let others = cluster_agents::installed(class, None);
        agents.retain(|own| others.iter().all(|other| other.name != own.name || other == own));
    }
    if !is_installed {
        let provider = provider.map(|provider| format!(" and provider '{provider}'")).unwrap_or_default();
        return Err(Failure::new(exit::ERROR, format!("No agents found for standard '{class}'{provider}")));
    }
    let mut list = Element::new("agents").with("standard", class);
    provider.inspect(|provider| list.set("provider", *provider));
    print_names(list, "agent", BTreeSet::from_iter(agents.iter().map(|agent| agent.name.as_str())), output);
    Ok(())
}

pub fn show_metadata(name: &str, output: &mut Output) -> Result<(), Failure> {
    let invalid = || Failure::not_found(format!("'{name}' is not a valid agent specification"));
    let (class, rest) = name.split_once(':').ok_or_else(invalid)?;
    let (provider, agent) = match class {
        "ocf" => rest.split_once(':').map(|(provider, agent)| (Some(provider), agent)).ok_or_else(invalid)?,
        _ => (None, rest),
    };
    let agent =
        Agent { class: class.to_owned(), provider: provider.map(str::to_owned), name: agent.to_owned() };
    let failed = |why: cluster_agents::MetadataError| {
        Failure::not_found(format!("Metadata query for {name} failed: {why}"))
    };
    let xml = cluster_agents::metadata(&agent).map_err(failed)?.xml.clone();
    output.line(&xml);
    output.element(Element::new("metadata").with_text(xml));
    Ok(())
}

pub fn run(line: &CommandLine, action: &Action<'_>, output: &mut Output) -> Result<(), Failure> {
    let mut call = match (&line.class, &line.agent) {
        (Some(class), Some(name)) => unconfigured_call(
            Agent { class: class.clone(), provider: line.provider.clone(), name: name.clone() },
            action,
        )?,
        _ => configured_call(&Context::load(line)?, action)?,
    };
    if action.option == "validate" && !["ocf", "stonith"].contains(&call.agent.class.as_str()) {
        return Err(Failure::unsupported(&format!("--validate for the class {}", call.agent.class)));
    }
    call.parameters.extend(line.option.iter().chain(&line.overrides).cloned());
    call.parameters
        .extend((!action.level.is_empty()).then(|| ("OCF_CHECK_LEVEL".to_owned(), action.level.to_owned())));
    call.timeout = line.timeout.filter(|timeout| !timeout.is_zero()).unwrap_or(call.timeout);
    let (outcome, printed) = cluster_agents::run_with_output(&call);

    let code = outcome.exit_code;
    let meaning = exit_code::describe(outcome.exit_code);
    let reason = Some(&outcome.reason).filter(|reason| code != 0 && !reason.is_empty());
    let subject: String = line.resource.as_ref().map(|id| format!(" for {id}")).unwrap_or_default();
    let result = match outcome.execution {
        ExecutionStatus::Done => format!("returned {code} ({meaning}"),
        other => format!("could not be executed ({}", other.describe()),
    };
    let detail = reason.map(|reason| format!(": {reason}")).unwrap_or_default();
    output.line(format!("Operation {}{subject} ({}) {result}{detail})", action.option, call.agent));
    let streams = [("stdout", &printed.stdout), ("stderr", &printed.stderr)];
    let streams: Vec<(&str, &String)> = streams.into_iter().filter(|(_, text)| !text.is_empty()).collect();
    streams.iter().for_each(|(_, text)| output.line(format!("{text}\n")));

    let mut element = Element::new("resource-agent-action").with("action", action.option);
    element = element.with("class", &call.agent.class).with("type", &call.agent.name);
    line.resource.as_ref().inspect(|id| element.set("rsc", *id));
    call.agent.provider.as_ref().inspect(|provider| element.set("provider", *provider));
    let overrides = line
        .overrides
        .iter()
        .map(|(name, value)| Element::new("override").with("name", name).with("value", value));
    let mut status = Element::new("agent-status").with("code", code.to_string()).with("message", meaning);
    status.set("execution_code", (outcome.execution as i32).to_string());
    status.set("execution_message", outcome.execution.describe());
    reason.inspect(|reason| status.set("reason", *reason));
    element.children.extend([Element::new("overrides").with_children(overrides), status]);
    if !streams.is_empty() {
        let texts = streams
            .iter()
            .map(|(source, text)| Element::new("output").with("source", *source).with_text(*text));
        element.children.push(Element::new("command").with("code", code.to_string()).with_children(texts));
    }
    output.element(element);
    match u8::try_from(code).unwrap_or(exit::ERROR) {
        0 => Ok(()),
        status => {
            Err(Failure::new(status, format!("Error performing operation: {}", exit::describe(status))))
        }
    }
}

fn unconfigured_call(agent: Agent, action: &Action<'_>) -> Result<Call, Failure> {
    if !cluster_agents::is_installed(&agent) {
        return Err(Failure::usage(format!("{agent} is not a known resource")));
    }
    Ok(Call {
        resource: "test".to_owned(),
        agent,
        action: action.name.to_owned(),
        interval: Duration::ZERO,
        timeout: Operation::DEFAULT_TIMEOUT,
        parameters: Attributes::new(),
        meta: Attributes::new(),
    })
}

fn configured_call(context: &Context<'_>, action: &Action<'_>) -> Result<Call, Failure> {
    let id = context.id()?;
    let configuration = context.snapshot.configuration();
    let instance = match context.clone_around(id).filter(|clone| clone.id == id).map(|clone| &*clone.child) {
        Some(Resource::Primitive(Primitive { id, .. })) => id,
        _ => context.resource()?,
    };
    let node = tool::node_name(None)?;
    let attributes = context.attributes_of(&node);
    let definition = Definition::new(configuration, instance, &attributes)
        .ok_or_else(|| Failure::unsupported(&format!("--{} for a group or an orphan", action.option)))?;
    if let Some(shadow) = manager::shadow()
        && ["start", "stop", "promote", "demote"].contains(&action.name)
        && !context.line.force
    {
        let message = format!(
            "--{} would act on the real {id} on this node, not on the shadow `{shadow}`; see --force",
            action.option
        );
        return Err(Failure::new(exit::UNSAFE, message));
    }
    let places = context.places(id);
    let is_active = match context.clone_around(id) {
        Some(_) => !places.is_empty(),
        None => places.iter().any(|(other, _)| *other != node),
    };
    let is_risky = is_active || !context.snapshot.unconfirmed(id).is_empty();
    if is_risky && ["start", "promote", "demote"].contains(&action.name) && !context.line.force {
        let message = format!(
            "It is not safe to {} {id} here: the cluster claims it is already active; see --force",
            action.option
        );
        return Err(Failure::new(exit::UNSAFE, message));
    }
    Ok(definition.call(action.name, Duration::ZERO))
}
