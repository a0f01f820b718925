//! The commands that make the running cluster act: cleanup, refresh, fail, restart, delete and wait.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use cluster_cib::Element;
use cluster_manager_api::{Request, Status};
use cluster_model::NodeStatus;

use super::arguments::CommandLine;
use super::{Context, moving};
use crate::daemon::RequestError;
use crate::display::{Snapshot, base_name};
use crate::restarting::{self, FormerRoles, Restoration};
use crate::tool::{self, Failure, Output, exit};
use crate::{crm, manager};

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(3600);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Selects failures. A criterion that is `None` matches all.
pub struct FailureFilter<'a> {
    pub primitives: Option<Vec<&'a str>>,
    pub node: Option<&'a str>,
    /// The operation's name and interval.
    pub operation: Option<(&'a str, Duration)>,
}

impl FailureFilter<'_> {
    fn matches(&self, node: &str, id: &str, key: &str) -> bool {
        self.node.is_none_or(|wanted| wanted.eq_ignore_ascii_case(node))
            && self.primitives.as_ref().is_none_or(|wanted| wanted.contains(&base_name(id)))
            && self.operation.is_none_or(|(name, interval)| key == format!("{name}_{}", interval.as_millis()))
    }

    /// The selected fail counts of a node, each with its resource's id.
    pub fn counts<'n>(&self, node: &'n NodeStatus) -> impl Iterator<Item = (&'n str, &'n str)> {
        node.attributes.iter().filter_map(move |(name, count)| {
            let name = name.strip_prefix("fail-count-")?;
            let (id, key) = name.split_once('#').unwrap_or((name, ""));
            self.matches(&node.name, id, key).then_some((id, count.as_str()))
        })
    }
}

/// Sends a request, unless a file stands in for the cluster.
fn send(request: &Request) -> Result<(), Failure> {
    match manager::file() {
        Some(path) => eprintln!("Dry run: the cluster is not told, because the CIB is {}", path.display()),
        None => drop(manager::call(request)?),
    }
    Ok(())
}

/// Forgets the history of the resources that have a selected failure, on the members where they have it.
pub fn clean_up(snapshot: &Snapshot, filter: &FailureFilter<'_>) -> Result<(), Failure> {
    let mut failed: BTreeSet<(&str, &str)> = BTreeSet::new();
    for node in snapshot.status().nodes.iter().filter(|node| node.has_controller) {
        failed.extend(filter.counts(node).map(|(id, _)| (base_name(id), node.name.as_str())));
        for action in snapshot.state().failed_actions.iter().filter(|action| action.node == node.name) {
            let key = format!("{}_{}", action.record.action, action.record.interval_ms);
            failed.extend(
                filter
                    .matches(&node.name, &action.resource, &key)
                    .then(|| (base_name(&action.resource), node.name.as_str())),
            );
        }
    }
    failed.into_iter().try_for_each(|(id, node)| {
        send(&Request::CleanUp { resource: Some(id.to_owned()), node: Some(node.to_owned()) })
    })
}

/// `--cleanup` and `--refresh`.
pub fn forget(context: &Context<'_>, output: &mut Output) -> Result<(), Failure> {
    let line = context.line;
    let id = context.id().ok().map(|id| context.top(id).filter(|_| !line.force).map_or(id, |top| top.id()));
    let primitives: Option<Vec<&str>> =
        id.map(|id| match context.snapshot.configuration().primitives_of(id) {
            [] => vec![id],
            configured => configured.iter().map(|primitive| primitive.id.as_str()).collect(),
        });
    let node = context.node();
    let operation = line.operation.as_deref().map(|name| (name, line.interval.unwrap_or_default()));
    let filter = FailureFilter { primitives, node, operation };
    if line.command.refresh {
        send(&Request::CleanUp { resource: id.map(str::to_owned), node: node.map(str::to_owned) })?;
    } else {
        clean_up(&context.snapshot, &filter)?;
    }
    let Some(primitives) = &filter.primitives else {
        context.inform(output, format!("Cleaned up all resources on {}", node.unwrap_or("all nodes")));
        return Ok(());
    };
    let nodes = context.snapshot.state().nodes.iter().filter(|own| {
        node.map_or(own.is_online, |name| name == own.name && (own.is_online || line.command.refresh))
    });
    for node in nodes {
        primitives.iter().for_each(|id| context.inform(output, format!("Cleaned up {id} on {}", node.name)));
    }
    Ok(())
}

pub fn fail(context: &Context<'_>) -> Result<(), Failure> {
    let id = context.id()?;
    if context.snapshot.configuration().primitive(id).is_none() {
        return Err(Failure::usage(format!("only a primitive can fail, and {id} is none")));
    }
    let node = match (context.node(), &context.places(context.resource()?)[..]) {
        (Some(node), _) | (None, &[(node, _)]) => node.to_owned(),
        (None, _) => tool::node_name(None)?,
    };
    let is_unique = context.clone_around(id).is_some_and(|clone| clone.is_unique);
    send(&Request::Fail { resource: if is_unique { context.resource()? } else { id }.to_owned(), node })
}

pub fn delete(context: &Context<'_>) -> Result<(), Failure> {
    fn remove(parent: &mut Element, tag: &str, id: &str) {
        parent.children.retain(|child| child.name != tag || child.id() != id);
        parent.children.iter_mut().for_each(|child| remove(child, tag, id));
    }
    let id = context.id()?;
    let tag = context
        .line
        .resource_type
        .as_deref()
        .ok_or_else(|| Failure::not_found("You need to specify a resource type with -t"))?;
    if context.line.force {
        manager::overrule_safeguard();
    }
    manager::transact(|cib| {
        let resources = cib.child_mut("configuration").child_mut("resources");
        if let Some(found) =
            resources.descendants().into_iter().find(|own| own.is_resource() && own.id() == id)
            && found.name != tag
        {
            return Err(Failure::not_found(format!("{id} is not a {tag}; use `-t {}`", found.name)));
        }
        remove(resources, tag, id);
        Ok(())
    })
}

fn deadline(line: &CommandLine) -> Instant {
    Instant::now() + line.timeout.filter(|timeout| !timeout.is_zero()).unwrap_or(DEFAULT_TIMEOUT)
}

/// Nothing ever happens to a file, so there is nothing to wait for.
pub fn wait(line: &CommandLine) -> Result<(), Failure> {
    if manager::file().is_some() { Ok(()) } else { settle(deadline(line), line.verbose > 0) }
}

fn settle(deadline: Instant, is_verbose: bool) -> Result<(), Failure> {
    let mut shown: Vec<String> = Vec::new();
    loop {
        let status = match manager::status() {
            // The coordinator is changing.
            Err(RequestError::Refused(_)) => Status::default(),
            status => status?,
        };
        if manager::is_settled(&status) {
            return Ok(());
        }
        let mut running: Vec<String> = Vec::new();
        for (node, report) in &status.reports {
            running.extend(
                report
                    .iter()
                    .filter_map(|(id, own)| Some(format!("\n\t{} of {id} on {node}", own.running?.name()))),
            );
        }
        if Instant::now() >= deadline {
            return Err(Failure::new(
                exit::TIMEOUT,
                format!("Error performing operation: Timeout occurred{}", running.concat()),
            ));
        } else if is_verbose && running != shown && !running.is_empty() {
            eprintln!("Waiting for:{}", running.concat());
        }
        shown = running;
        std::thread::sleep(POLL_INTERVAL);
    }
}

pub fn restart(context: &Context<'_>, output: &mut Output) -> Result<(), Failure> {
    let id = context.id()?;
    let is_running = |context: &Context<'_>| {
        context.places(id).iter().any(|(node, _)| context.node().is_none_or(|wanted| wanted == *node))
    };
    if !is_running(context) {
        let place = context.node().map_or("anywhere".to_owned(), |node| format!("on {node}"));
        return Err(Failure::not_found(format!("{id} is not running {place} and so cannot be restarted")));
    } else if manager::file().is_some() {
        return Err(Failure::unsupported("--restart with a CIB file"));
    } else if context.snapshot.instances(id).iter().any(|instance| !instance.is_managed) {
        return Err(Failure::new(
            exit::UNIMPLEMENTED,
            format!("{id} is not managed and so cannot be restarted"),
        ));
    }
    let ban = context.clone_around(id).map(|clone| clone.id.as_str()).zip(context.node());
    let undo = if ban.is_some() { "clear" } else { "start" };
    let (roles, earlier_ban) = manager::transact(|cib| match ban {
        Some((clone, node)) => Ok((FormerRoles::default(), moving::add_ban(cib, clone, node))),
        None => {
            let roles = FormerRoles::read(cib, &[id.to_owned()])?;
            crm::apply(cib, &roles.stops())?;
            Ok::<_, Failure>((roles, None))
        }
    })
    .map_err(|why| Failure::new(why.status, restarting::after_failed_stop(&why, undo, id)))?;
    let deadline = deadline(context.line);
    let expect = |should_run: bool, verb: &str| {
        settle(deadline, false)?;
        match is_running(&Context::load(context.line)?) == should_run {
            true => Ok(()),
            false => Err(Failure::new(exit::ERROR, format!("{id} did not {verb}; see `crm status`"))),
        }
    };
    let stopped = expect(false, "stop").map_err(|why| {
        Failure::new(
            why.status,
            format!("{why}\nThe outcome is unknown: {id} may still stop and start again"),
        )
    });
    let overruled = manager::transact(|cib| {
        ban.inspect(|(clone, node)| moving::lift_ban(cib, clone, node, earlier_ban.as_ref()));
        let Restoration { adjustments, objection } = roles.restoration(cib)?;
        crm::apply(cib, &adjustments)?;
        Ok::<_, Failure>(objection)
    })
    .map_err(|why| {
        let text =
            format!("{why}\nThe stop has taken effect; `crm resource {undo} {id}` completes the restart");
        Failure::new(why.status, text)
    })?;
    overruled.map_or(stopped, |why| Err(Failure::new(exit::ERROR, why)))?;
    expect(true, "start again")?;
    context.inform(output, format!("Restarted {id}"));
    Ok(())
}
