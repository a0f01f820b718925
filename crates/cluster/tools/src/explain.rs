//! `lockstep cluster explain`, which says in plain words why a resource is where it is.

mod loss;
mod relations;
mod scores;

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{CommandFactory, Parser};
use cluster_manager_api::as_scheduled;
use cluster_model::{Configuration, Primitive, Resource, Role, Status};
use cluster_scheduler::{Change, Placement, ResourceState, Transition};
use jiff::ZonedDateTime;

use crate::display::{self, LoadError, Options, Snapshot, Source, UnknownName, View, base_name, primitives};

/// Explain why a resource is where it is, or what the loss of a node would do to it
#[derive(Parser)]
#[command(name = "lockstep cluster explain")]
struct CommandLine {
    /// A primitive, a group or a clone. With --if-lost, the default is all resources
    #[arg(required_unless_present = "if_lost")]
    resource: Option<String>,
    /// Show what would happen if this node failed now
    #[arg(long, value_name = "NODE")]
    if_lost: Option<String>,
    /// Read the CIB from a file, as `cibadmin --query` prints it, instead of from the cluster
    #[arg(short, long, value_name = "FILE")]
    xml_file: Option<PathBuf>,
}

#[derive(Debug, thiserror::Error)]
enum Error {
    #[error(transparent)]
    Load(#[from] LoadError),
    #[error(transparent)]
    Name(#[from] UnknownName),
    #[error("{0} is not online, so it cannot be lost")]
    Offline(String),
}

/// The clap definition of `lockstep cluster explain`, for manual pages and completions.
pub fn command_line() -> clap::Command {
    CommandLine::command()
}

pub fn explain(args: Vec<OsString>) -> ExitCode {
    let line = cli::parse(args, 2);
    crate::exit_status("lockstep cluster explain", explanation(&line).map(cli::print))
}

fn explanation(line: &CommandLine) -> Result<String, Error> {
    let source = line.xml_file.as_deref().map_or_else(Source::live, Source::file)?;
    if line.xml_file.is_some() {
        cluster_cib::check_schedulable(source.cib()).map_err(LoadError::from)?;
    }
    let snapshot = source.read(&ZonedDateTime::now())?;
    let options = Options::full();
    let (configuration, status) = snapshot.scheduler_input();
    let configuration = as_scheduled(&configuration);
    let id = line.resource.as_deref();
    let subject: Vec<&Primitive> = match id {
        Some(id) => configuration.primitives_of(base_name(id)).iter().collect(),
        None => configuration.primitives().collect(),
    };
    if let Some(id) = id
        && subject.is_empty()
    {
        return Err(UnknownName::resource(id, &configuration).into());
    }
    let transition = cluster_scheduler::explain(&configuration, &status, snapshot.now_s());
    let cluster = Cluster {
        snapshot: &snapshot,
        view: snapshot.view(&options),
        configuration: &configuration,
        status,
        transition,
    };
    let paragraphs = match &line.if_lost {
        Some(node) => loss::explain(&cluster, &subject, node, id.is_some())?,
        None => cluster.present(base_name(id.unwrap_or_default()), &subject),
    };
    Ok(paragraphs.into_iter().filter(|paragraph| !paragraph.is_empty()).collect::<Vec<String>>().join("\n"))
}

/// A cluster, what its scheduler is given, and what that decides.
struct Cluster<'a> {
    snapshot: &'a Snapshot,
    view: View<'a>,
    configuration: &'a Configuration,
    status: Status,
    transition: Transition,
}

impl Cluster<'_> {
    fn present(&self, id: &str, subject: &[&Primitive]) -> Vec<String> {
        let reasons = display::reasons(self.snapshot, &self.view);
        let mut state = self.introduction(id, subject);
        for primitive in subject {
            let reason = reasons.iter().find(|(id, _)| *id == primitive.id).map(|(_, reason)| reason);
            state += &self.situation(primitive, reason);
        }
        for change in &self.transition.changes {
            if let Change::Fence { node, action: "reboot" | "off", reason } = change {
                state += &format!("The cluster first fences {node}: {reason}.\n");
            }
        }
        let mut paragraphs = vec![state];
        // A group's first member chooses the node, and the others follow it if they can.
        let is_kept_out =
            |primitive: &Primitive| placements(&self.transition, primitive).all(|own| own.node.is_none());
        let first_kept_out = subject.iter().copied().find(|primitive| is_kept_out(primitive));
        let leader = self.view.top(id).and_then(|top| top.primitives().first());
        let mut deciding: Vec<&Primitive> =
            [leader, subject.first().copied(), first_kept_out].into_iter().flatten().collect();
        deciding.dedup_by_key(|primitive| &primitive.id);
        paragraphs.extend(
            deciding.iter().flat_map(|primitive| scores::tables(&self.transition, &self.view, primitive)),
        );
        paragraphs.push(relations::explain(self, subject));
        paragraphs
    }

    fn introduction(&self, id: &str, subject: &[&Primitive]) -> String {
        let Some(top) = self.view.top(id) else { return String::new() };
        let kind = |resource: &Resource| match resource {
            Resource::Clone(clone) if clone.is_promotable => "promotable clone",
            Resource::Clone(_) => "clone",
            _ => "group",
        };
        let inner = top.as_clone().map_or(top, |clone| &clone.child);
        let members: Vec<&str> = subject.iter().map(|primitive| primitive.id.as_str()).collect();
        let what = match self.view.primitive(id) {
            Some(primitive) => format!("a resource of type {}", primitive.agent),
            None => format!("a {} of {}", kind(if top.id() == id { top } else { inner }), list(&members)),
        };
        let mut parents = vec![inner, top];
        parents.dedup_by_key(|parent| parent.id());
        let parents = parents.iter().filter(|parent| top.id() != id && parent.id() != id);
        let parents: String =
            parents.map(|parent| format!(", in the {} {}", kind(parent), parent.id())).collect();
        format!("{id} is {what}{parents}.\n")
    }

    fn instances(&self, primitive: &Primitive) -> Vec<&ResourceState> {
        self.view.state.resources.iter().flat_map(primitives).filter(|own| own.name == primitive.id).collect()
    }

    /// Where a primitive is, as the rest of a sentence: "runs on a and b".
    fn whereabouts(&self, primitive: &Primitive) -> String {
        let instances = self.instances(primitive);
        let is_online = |node: &str| self.view.node(node).is_some_and(|node| node.is_online);
        let verb = |instance: &ResourceState, node: &str| match instance.role {
            _ if !is_online(node) => "may still run on the lost node",
            _ if instance.is_failed => "has failed on",
            Role::Promoted => "is promoted on",
            _ if self.view.is_promotable(instance) => "is unpromoted on",
            _ => "runs on",
        };
        let places = instances
            .iter()
            .flat_map(|own| own.running_on.iter().map(|node| (verb(own, node), node.as_str())));
        clauses(places.collect()).unwrap_or_else(|| "is not running".to_owned())
    }

    /// Where a primitive is, what is about to change, and what is in its way.
    fn situation(&self, primitive: &Primitive, reason: Option<&String>) -> String {
        let mut text = format!("{} {}.\n", primitive.id, self.whereabouts(primitive));
        let changes: Vec<String> = changes(&self.transition, primitive).collect();
        let obstacle: Option<&String> =
            placements(&self.transition, primitive).find_map(|own| own.obstacle.as_ref());
        let is_active = self.instances(primitive).iter().any(|instance| instance.role > Role::Stopped);
        let is_placed = placements(&self.transition, primitive).any(|own| own.node.is_some());
        let reason = reason
            .filter(|reason| !reason.starts_with(display::DUE))
            .or(obstacle.filter(|_| !is_active || !is_placed));
        text.extend(changes.iter().map(|change| format!("  Next:   {change}\n")));
        text.extend(reason.map(|reason| format!("  Reason: {reason}\n")));
        if self.instances(primitive).iter().any(|instance| !instance.is_managed) {
            text += "  It is unmanaged: the cluster does not start, stop or recover it.\n";
        }
        let counts =
            self.view.state.fail_counts.iter().filter(|own| base_name(&own.resource) == primitive.id);
        let counts = counts.filter(|own| own.count.value() > 0);
        let counts: Vec<String> = counts.map(|own| format!("{} on {}", own.count, own.node)).collect();
        if !counts.is_empty() {
            let counts = counts.join(", ");
            let id = &primitive.id;
            text += &format!("  Fail count: {counts}. `crm resource cleanup {id}` clears it.\n");
        }
        text
    }
}

fn placements<'t>(
    transition: &'t Transition,
    primitive: &'t Primitive,
) -> impl Iterator<Item = &'t Placement> {
    transition.placements.iter().filter(|placement| placement.name == primitive.id)
}

/// What a transition does to a primitive's instances, such as "move (a -> b)".
fn changes<'t>(transition: &'t Transition, primitive: &'t Primitive) -> impl Iterator<Item = String> {
    transition.changes.iter().filter_map(|change| match change {
        Change::Resource { verb, resource, details, reason, is_blocked }
            if base_name(resource) == primitive.id =>
        {
            let reason: String =
                reason.as_ref().map(|reason| format!(", due to {reason}")).unwrap_or_default();
            let blocked = if *is_blocked { "; this is blocked" } else { "" };
            Some(format!("{} ({}){reason}{blocked}", verb.to_lowercase(), details.trim()))
        }
        _ => None,
    })
}

/// "a", "a and b", or "a, b and c".
fn list(words: &[&str]) -> String {
    match words.split_last() {
        Some((last, others @ [_, ..])) => format!("{} and {last}", others.join(", ")),
        _ => words.concat(),
    }
}

/// Joins pairs of a verb and a node: "is promoted on a, and is unpromoted on b and c".
fn clauses(mut places: Vec<(&str, &str)>) -> Option<String> {
    places.sort_by_cached_key(|(verb, node)| (*verb, display::natural_key(node)));
    places.dedup();
    let clause = |same: &[(&str, &str)]| {
        format!("{} {}", same[0].0, list(&Vec::from_iter(same.iter().map(|own| own.1))))
    };
    let clauses: Vec<String> = places.chunk_by(|a, b| a.0 == b.0).map(clause).collect();
    (!clauses.is_empty()).then(|| clauses.join(", and "))
}
