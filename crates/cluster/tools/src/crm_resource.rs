//! `crm_resource`: queries, changes and controls resources.

mod agent;
mod arguments;
mod constraints;
mod control;
mod moving;
mod parameters;
mod queries;

use std::ffi::OsString;
use std::process::ExitCode;

use cluster_model::{Attributes, CloneSet, Resource};
use cluster_scheduler::ResourceState;

use crate::display::Snapshot;
use crate::tool::{self, Failure, Output};
use arguments::CommandLine;
pub use control::{FailureFilter, clean_up};

/// The clap definition of `crm_resource`, for manual pages and completions.
pub fn command_line() -> clap::Command {
    tool::command::<CommandLine>()
}

pub fn crm_resource(args: Vec<OsString>) -> ExitCode {
    let line: CommandLine = tool::parse(&args);
    line.xml_file.iter().for_each(|path| crate::manager::use_file(path));
    tool::run("crm_resource", &args, &line.output, |output| execute(&line, output))
}

fn execute(line: &CommandLine, output: &mut Output) -> Result<(), Failure> {
    let command = &line.command;
    let action = agent::Action::of(command);
    if command.digests {
        return Err(Failure::unsupported("--digests"));
    } else if let Some((name, _)) = line.overrides.iter().chain(&line.option).next()
        && action.is_none()
    {
        return Err(Failure::usage(format!(
            "the parameter `{name}` needs --validate or a --force-* command"
        )));
    }
    if let Some(action) = action {
        agent::run(line, &action, output)
    } else if command.list_standards {
        agent::list_standards(output);
        Ok(())
    } else if command.list_ocf_providers || command.list_ocf_alternatives.is_some() {
        agent::list_providers(command.list_ocf_alternatives.as_deref(), output)
    } else if let Some(class) = &command.list_agents {
        agent::list_agents(class, output)
    } else if let Some(name) = &command.show_metadata {
        agent::show_metadata(name, output)
    } else if command.wait {
        control::wait(line)
    } else {
        execute_on(&Context::load(line)?, output)
    }
}

fn execute_on(context: &Context<'_>, output: &mut Output) -> Result<(), Failure> {
    let command = &context.line.command;
    if let Some(name) = &command.get_parameter {
        parameters::get(context, name, output)
    } else if let Some(name) = &command.set_parameter {
        parameters::set(context, name, output)
    } else if let Some(name) = &command.delete_parameter {
        parameters::delete(context, name, output)
    } else if command.relocate || command.ban {
        moving::relocate(context, output)
    } else if command.clear {
        moving::clear(context, output)
    } else if command.cleanup || command.refresh {
        control::forget(context, output)
    } else if command.fail {
        control::fail(context)
    } else if command.restart {
        control::restart(context, output)
    } else if command.delete {
        control::delete(context)
    } else if command.constraints || command.stack {
        constraints::print(context, output)
    } else if command.locate {
        queries::locate(context, output)
    } else if command.query_xml || command.query_xml_raw {
        queries::configuration(context, output)
    } else if command.why {
        queries::why(context, output);
        Ok(())
    } else if command.list_operations || command.list_all_operations {
        queries::operations(context, output);
        Ok(())
    } else {
        queries::list(context, output)
    }
}

/// The command line, and the cluster's state. The resource and the node that the line names exist.
struct Context<'a> {
    line: &'a CommandLine,
    snapshot: Snapshot,
}

impl<'a> Context<'a> {
    fn load(line: &'a CommandLine) -> Result<Self, Failure> {
        let snapshot = Snapshot::load()?;
        if let Some(id) = line.resource.as_ref().filter(|id| snapshot.instances(id).is_empty()) {
            return Err(Failure::not_found(format!("Resource '{id}' not found")));
        }
        if let Some(name) = line.node.as_ref().filter(|name| snapshot.configuration().node(name).is_none()) {
            return Err(Failure::not_found(format!("Node '{name}' not found")));
        }
        Ok(Self { line, snapshot })
    }

    /// The argument of `--resource`, which may name an instance.
    fn resource(&self) -> Result<&'a str, Failure> {
        self.line.resource.as_deref().ok_or_else(|| Failure::usage("Must supply a resource id with -r"))
    }

    /// The id in the configuration of the resource that `--resource` names.
    fn id(&self) -> Result<&'a str, Failure> {
        self.resource().map(crate::display::base_name)
    }

    /// The name of the node that `--node` names, as the configuration spells it.
    fn node(&self) -> Option<&str> {
        let node = self.snapshot.configuration().node(self.line.node.as_ref()?)?;
        Some(&node.name)
    }

    /// The top-level resource that is or contains the one with this id. `None` for an orphan.
    fn top(&self, id: &str) -> Option<&Resource> {
        self.snapshot.configuration().resources.iter().find(|top| top.names().any(|(name, _)| name == id))
    }

    fn clone_around(&self, id: &str) -> Option<&CloneSet> {
        self.top(id)?.as_clone()
    }

    /// The nodes on which a resource is active, each with whether it is promoted there.
    fn places(&self, id: &str) -> Vec<(&str, bool)> {
        let mut places: Vec<(&str, bool)> = Vec::new();
        for resource in self.snapshot.instances(id) {
            let is_clone = matches!(resource.kind, cluster_scheduler::ResourceKind::Clone { .. });
            let instances: &[ResourceState] =
                if is_clone { &resource.children } else { std::slice::from_ref(resource) };
            for instance in instances {
                let is_promoted = crate::display::is_promoted(instance);
                places.extend(instance.running_on.iter().map(|node| (node.as_str(), is_promoted)));
            }
        }
        places
    }

    /// What rules see of a node.
    fn attributes_of(&self, name: &str) -> Attributes {
        let node = self.snapshot.state().nodes.iter().find(|node| node.name == name);
        node.map(|node| node.attributes.clone()).unwrap_or_default()
    }

    /// Prints a line unless `--quiet` is given.
    fn inform(&self, output: &mut Output, line: String) {
        if !self.line.quiet {
            output.line(line);
        }
    }
}
