//! `stonith_admin`: fences nodes, queries fence devices and agents, and shows the fencing history.

mod arguments;

use std::ffi::OsString;
use std::process::ExitCode;
use std::time::Duration;

use cluster_agents::fence::{self};
use cluster_api::fencing::{Action, Event, EventState, FenceRequest, Reply, Request};
use cluster_api::membership::{self, NodeStatus};
use cluster_cib::Element;
use cluster_model::{Agent, Attributes};

use crate::daemon::{self, RequestError};
use crate::fencing;
use crate::tool::exit::{ERROR, NO_SUCH_OBJECT, TIMEOUT, UNIMPLEMENTED};
use crate::tool::{self, Failure};
use arguments::Arguments;

const PROGRAM: &str = "stonith_admin";

/// A command's result in both formats.
#[derive(Default)]
struct Report {
    lines: Vec<String>,
    xml: Option<Element>,
}

/// The clap definition of `stonith_admin`, for manual pages and completions.
pub fn command_line() -> clap::Command {
    tool::command::<Arguments>()
}

/// Runs `stonith_admin` with the given arguments.
pub fn stonith_admin(args: Vec<OsString>) -> ExitCode {
    let arguments: Arguments = tool::parse(&args);
    tool::run(PROGRAM, &args, &arguments.output, |output| {
        let mut report = Report::default();
        let result = run(&arguments, &mut report);
        report.lines.into_iter().for_each(|line| output.line(line));
        report.xml.into_iter().for_each(|element| output.element(element));
        result
    })
}

fn run(arguments: &Arguments, report: &mut Report) -> Result<(), Failure> {
    if let Some(option) = arguments.unsupported() {
        let why = format!("{option} is unsupported: configure fence devices and levels in the CIB");
        return Err(Failure::new(UNIMPLEMENTED, why));
    }
    let command = &arguments.command;
    let timeout_ms = arguments.timeout;
    let requests =
        [(&command.fence, Action::Off), (&command.reboot, Action::Reboot), (&command.unfence, Action::On)];
    let agent = Agent {
        class: "stonith".to_owned(),
        provider: None,
        name: arguments.agent.clone().unwrap_or_default(),
    };
    let list = |names: Vec<String>, title: &str, noun: &str| list(names, title, noun, arguments.quiet);
    if let Some((target, action)) =
        requests.into_iter().find_map(|(target, action)| Some((target.as_ref()?, action)))
    {
        fence(arguments, target, action)?;
    } else if let Some(node) = &command.confirm {
        confirm(node)?;
    } else if command.list_registered || command.list.is_some() {
        *report = list(
            ask(Request::Devices { target: command.list.clone() })?,
            "registered fence devices",
            "fence device",
        );
    } else if command.list_installed {
        let names: Vec<String> =
            cluster_agents::installed("stonith", None).into_iter().map(|agent| agent.name).collect();
        *report = list(names, "installed fence devices", "fence device");
    } else if let Some(device) = command.list_targets.clone() {
        *report = list(ask(Request::Targets { device, timeout_ms })?, "fence targets", "fence target");
    } else if let Some(device) = command.query.clone() {
        ask(Request::Monitor { device, timeout_ms })?;
    } else if command.metadata {
        let xml = cluster_agents::metadata(&agent)
            .map_err(|why| Failure::new(NO_SUCH_OBJECT, why.to_string()))?
            .xml;
        *report = Report {
            xml: Some(Element::new("metadata").with_text(&xml)),
            lines: vec![xml.trim_end().to_owned()],
        };
    } else if command.validate {
        validate(arguments, &agent, report)?;
    } else if let Some(node) = &command.history {
        *report = history(arguments, Some(node.as_str()).filter(|node| *node != "*"))?;
    } else if let Some(node) = &command.last {
        *report = last(arguments, node)?;
    }
    Ok(())
}

/// Returns the names in the reply, if it has any.
fn ask(request: Request) -> Result<Vec<String>, Failure> {
    match fencing::call(request)? {
        Reply::Done => Ok(Vec::new()),
        Reply::Names(names) => Ok(names),
        Reply::NoDevice(why) => Err(Failure::new(NO_SUCH_OBJECT, why)),
        Reply::Failed(why) => Err(Failure::new(ERROR, why)),
        Reply::History(_) => Err(RequestError::UnexpectedReply.into()),
    }
}

fn list_xml(title: &str, children: Vec<Element>) -> Element {
    let mut list = Element::new("list").with("name", title).with("count", children.len().to_string());
    list.children = children;
    list
}

fn list(mut names: Vec<String>, title: &str, noun: &str, is_quiet: bool) -> Report {
    let item = |name: &String| Element::new("item").with("name", "device").with_text(name);
    let xml = list_xml(title, names.iter().map(item).collect());
    let total = format!("{} {noun}{} found", names.len(), if names.len() == 1 { "" } else { "s" });
    names.extend((!is_quiet).then_some(total));
    Report { lines: names, xml: Some(xml) }
}

fn has_succeeded(event: &Event, target: &str) -> bool {
    event.state == EventState::Succeeded && event.target.eq_ignore_ascii_case(target)
}

fn fence(arguments: &Arguments, target: &str, action: Action) -> Result<(), Failure> {
    if arguments.tolerance > 0 {
        let since_us = jiff::Timestamp::now().as_microsecond() - arguments.tolerance as i64 * 1000;
        let latest = fencing::history(false)?.into_iter().find(|event| has_succeeded(event, target));
        if latest.is_some_and(|event| event.action == action && event.changed_us >= since_us) {
            return Ok(());
        }
    }
    let request = FenceRequest {
        target: target.to_owned(),
        action,
        delay_ms: u64::try_from(arguments.delay).ok().map(|seconds| seconds * 1000),
        timeout_ms: Some(arguments.timeout).filter(|timeout| *timeout > 0),
        client: format!("{}.{}", arguments.tag.as_deref().unwrap_or(PROGRAM), std::process::id()),
    };
    let verb = if action == Action::On { "unfence" } else { "fence" };
    let (status, why) = match fencing::call(Request::Fence(request))? {
        Reply::Done => return Ok(()),
        Reply::NoDevice(why) => (NO_SUCH_OBJECT, why),
        // An agent can fail or time out after its device has acted.
        Reply::Failed(why) => {
            (ERROR, format!("{why}. The state of {target} is unknown: check it at the device"))
        }
        _ => return Err(RequestError::UnexpectedReply.into()),
    };
    Err(Failure::new(status, format!("cannot {verb} {target}: {why}")))
}

fn find_node(wanted: &str, is_id: bool) -> Result<NodeStatus, Failure> {
    let status = tool::membership()?;
    let is_it = |node: &NodeStatus| {
        if is_id { node.id.to_string() == wanted } else { node.name.eq_ignore_ascii_case(wanted) }
    };
    let missing = || Failure::new(NO_SUCH_OBJECT, format!("`{wanted}` is not a node of this cluster"));
    status.nodes.into_iter().find(is_it).ok_or_else(missing)
}

fn confirm(node: &str) -> Result<(), Failure> {
    Ok(daemon::change_membership(&membership::Request::Fenced(find_node(node, false)?.id))?)
}

fn history(arguments: &Arguments, node: Option<&str>) -> Result<Report, Failure> {
    let mut lines: Vec<String> = Vec::new();
    if arguments.cleanup {
        ask(Request::CleanUp { target: node.map(str::to_owned) })?;
        lines.push(format!(
            "cleaning up fencing-history{}",
            node.map(|node| format!(" for node {node}")).unwrap_or_default()
        ));
    }
    lines.extend(arguments.broadcast.then(|| "gather fencing-history from all nodes".to_owned()));
    let mut events = fencing::history(arguments.broadcast)?;
    events.retain(|event| node.is_none_or(|node| event.target.eq_ignore_ascii_case(node)));
    if arguments.verbose == 0 || arguments.quiet {
        events = events.into_iter().filter(|event| event.state == EventState::Succeeded).take(1).collect();
    }
    if arguments.quiet {
        lines = events.iter().map(|event| fencing::seconds(event).to_string()).collect();
    } else {
        lines.extend(events.iter().map(|event| fencing::event_line(event, true)));
        lines.push(format!("{} event{} found", events.len(), if events.len() == 1 { "" } else { "s" }));
    }
    Ok(Report {
        lines,
        xml: Some(list_xml("Fencing history", events.iter().map(fencing::event_xml).collect())),
    })
}

fn last(arguments: &Arguments, node: &str) -> Result<Report, Failure> {
    let name = if arguments.as_node_id { find_node(node, true)?.name } else { node.to_owned() };
    let events = fencing::history(false)?;
    let Some(event) = events.iter().find(|event| has_succeeded(event, &name) && event.action != Action::On)
    else {
        return Ok(Report { lines: vec![format!("Node {node} has never been fenced")], xml: None });
    };
    let when = fencing::format_time(event, "%F %T %:z");
    Ok(Report {
        lines: vec![format!("Node {node} last fenced at: {}", fencing::format_time(event, "%a %b %e %T %Y"))],
        xml: Some(Element::new("last-fenced").with("target", node).with("when", when)),
    })
}

fn parameters(arguments: &Arguments) -> Result<Attributes, Failure> {
    let given = arguments.option.iter().map(|pair| {
        let (name, value) =
            pair.split_once('=').ok_or(Failure::usage("--option takes NAME=VALUE".to_owned()))?;
        Ok((name.to_owned(), value.to_owned()))
    });
    let inherited = arguments.env_option.iter().map(|name| {
        let variable = format!("OCF_RESKEY_{name}");
        Ok((
            name.clone(),
            std::env::var(&variable).map_err(|why| Failure::usage(format!("{variable}: {why}")))?,
        ))
    });
    given.chain(inherited).collect()
}

fn validate(arguments: &Arguments, agent: &Agent, report: &mut Report) -> Result<(), Failure> {
    let parameters = parameters(arguments)?;
    let timeout = Duration::from_millis(arguments.timeout);
    let program = fence::program(agent);
    let ended = program.map(|program| fence::validate(&program, &parameters, timeout));
    let (status, message): (u8, String) = match ended {
        None => (NO_SUCH_OBJECT, format!("Agent {} not found", agent.name)),
        Some(Err(why)) => (ERROR, why.to_string()),
        Some(Ok(ended)) => {
            let status = ended.status.map_or(TIMEOUT, |status| if status.success() { 0 } else { ERROR });
            (status, ended.redacted_output(&parameters))
        }
    };
    let mut command = Element::new("command").with("code", status.to_string());
    command.children.extend(
        (!message.is_empty()).then(|| Element::new("output").with("source", "stderr").with_text(&message)),
    );
    let mut xml =
        Element::new("validate").with("agent", &agent.name).with("valid", (status == 0).to_string());
    xml.children.push(command);
    let verdict =
        format!("Validation of {} {}", agent.name, if status == 0 { "succeeded" } else { "failed" });
    let lines = [verdict, message].into_iter().filter(|line| !arguments.quiet && !line.is_empty());
    *report = Report { lines: lines.collect(), xml: Some(xml) };
    if status == 0 { Ok(()) } else { Err(Failure::new(status, "the parameters are not valid")) }
}
