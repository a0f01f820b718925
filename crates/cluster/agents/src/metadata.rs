//! What agents say about their parameters and actions.

use std::collections::HashMap;
use std::path::Path;
use std::process::Command;
use std::sync::{Arc, LazyLock, OnceLock};
use std::time::{Duration, SystemTime};

use cluster_model::{Agent, Attributes};
use parking_lot::Mutex;
use roxmltree::{Document, Node, ParsingOptions};
use xml_escape::{Style, escape};

use crate::catalogue::Implementation;
use crate::subprocess::run_to_completion;
use crate::{lsb, ocf, outcome, systemd};

/// As in Pacemaker.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The XML parser recurses. Real metadata nests five elements.
const DEPTH_MAX: usize = 64;

#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Metadata {
    /// The agent's output.
    pub xml: String,
    pub description: String,
    /// The version of the OCF standard that the agent follows.
    pub ocf_version: String,
    pub parameters: Vec<Parameter>,
    pub actions: Vec<Action>,
}

#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Parameter {
    pub name: String,
    pub description: String,
    pub default: Option<String>,
    pub is_required: bool,
    pub is_unique: bool,
    pub is_reloadable: bool,
    pub is_deprecated: bool,
    /// The older name of a fence agent's parameter.
    pub obsoletes: Option<String>,
}

#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Action {
    pub name: String,
    /// The others, such as `timeout`, `interval`, `role`, and a fence agent's `automatic` and `on_target`.
    pub attributes: Attributes,
}

#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum MetadataError {
    #[error("the agent {0} is not installed")]
    NotInstalled(String),
    #[error("the agent {agent} gives no valid metadata: {why}")]
    Invalid { agent: String, why: String },
}

impl Metadata {
    pub fn parameter(&self, name: &str) -> Option<&Parameter> {
        self.parameters.iter().find(|parameter| parameter.name == name)
    }

    pub fn action(&self, name: &str) -> Option<&Action> {
        self.actions.iter().find(|action| action.name == name)
    }

    /// The action that applies changed parameters without a restart. Since OCF 1.1, `reload` means something else.
    pub fn reload_action(&self) -> Option<&'static str> {
        let is_legacy = self.ocf_version.parse::<f32>().is_ok_and(|version| version < 1.1);
        let name = if is_legacy || self.ocf_version.is_empty() { "reload" } else { "reload-agent" };
        self.action(name).map(|_| name)
    }

    /// The parameters that a reload cannot change, or `None` if the agent cannot reload.
    pub fn restart_parameters(&self) -> Option<Vec<String>> {
        let is_legacy = self.reload_action()? == "reload";
        let fixed =
            self.parameters.iter().filter(|own| if is_legacy { own.is_unique } else { !own.is_reloadable });
        Some(fixed.map(|parameter| parameter.name.clone()).collect())
    }

    fn parse(xml: String) -> Result<Self, String> {
        if is_too_deep(&xml) {
            return Err(format!("elements are nested more than {DEPTH_MAX} deep"));
        }
        let options = ParsingOptions { allow_dtd: true, ..ParsingOptions::default() };
        let document =
            Document::parse_with_options(xml.trim_start(), options).map_err(|why| why.to_string())?;
        let root = document.root_element();
        if !root.has_tag_name("resource-agent") {
            return Err("its root element is not <resource-agent>".to_owned());
        }
        let all = |name: &'static str| root.descendants().filter(move |node| node.has_tag_name(name));
        let metadata = Self {
            xml: String::new(),
            description: root.attribute("shortdesc").map_or_else(|| text(root, "shortdesc"), str::to_owned),
            ocf_version: text(root, "version"),
            parameters: all("parameter").filter_map(parameter).collect(),
            actions: all("action").filter_map(action).collect(),
        };
        Ok(Self { xml, ..metadata })
    }
}

impl Action {
    pub fn has_flag(&self, name: &str) -> bool {
        self.attributes.get(name).is_some_and(|value| cluster_cib::is_yes(value))
    }
}

fn is_too_deep(xml: &str) -> bool {
    let mut depth: usize = 0;
    xml.split('<').skip(1).any(|tag| {
        if tag.starts_with('/') {
            depth = depth.saturating_sub(1);
        } else if !tag.starts_with(['?', '!']) && !tag.contains("/>") {
            depth += 1;
        }
        depth > DEPTH_MAX
    })
}

fn child<'a, 'b>(node: Node<'a, 'b>, name: &str) -> Option<Node<'a, 'b>> {
    node.children().find(|child| child.has_tag_name(name))
}

fn text(node: Node<'_, '_>, name: &str) -> String {
    child(node, name).and_then(|child| child.text()).unwrap_or_default().trim().to_owned()
}

fn parameter(node: Node<'_, '_>) -> Option<Parameter> {
    let flag = |name: &str| node.attribute(name).is_some_and(cluster_cib::is_yes);
    Some(Parameter {
        name: node.attribute("name")?.to_owned(),
        description: text(node, "shortdesc"),
        default: child(node, "content").and_then(|content| content.attribute("default")).map(str::to_owned),
        is_required: flag("required"),
        is_unique: flag("unique"),
        is_reloadable: flag("reloadable"),
        is_deprecated: flag("deprecated") || child(node, "deprecated").is_some(),
        obsoletes: node.attribute("obsoletes").map(str::to_owned),
    })
}

fn action(node: Node<'_, '_>) -> Option<Action> {
    let mut attributes: Attributes =
        node.attributes().map(|own| (own.name().to_owned(), own.value().to_owned())).collect();
    Some(Action { name: attributes.remove("name")?, attributes })
}

/// An agent's metadata. A program is asked once, and again only after its file has changed.
///
/// # Errors
/// If the agent is not installed, fails, or prints something else than metadata.
pub fn metadata(agent: &Agent) -> Result<Metadata, MetadataError> {
    let missing = || MetadataError::NotInstalled(agent.to_string());
    let ask = |mut command: Command| {
        ocf::prepare(&mut command, agent);
        query(command.env("OCF_RESOURCE_INSTANCE", &agent.name).arg("meta-data"), "")
    };
    let result = match Implementation::of(agent).ok_or_else(missing)? {
        Implementation::Own => ask(ocf::own_command(agent)),
        Implementation::Ocf(path) => cached(&path, || ask(Command::new(&path))),
        Implementation::Fence(path) => of_fence_agent(&path),
        Implementation::InitScript(path) => {
            generic(agent, &lsb::description(&path).unwrap_or_default(), 15, 15)
        }
        Implementation::Unit => {
            generic(agent, &systemd::description(&agent.name).ok_or_else(missing)?, 100, 60)
        }
        Implementation::NoFence => generic(agent, "A placeholder that fences no node", 20, 3600),
    };
    result.map_err(|why| MetadataError::Invalid { agent: agent.to_string(), why })
}

pub(crate) fn of_fence_agent(program: &Path) -> Result<Metadata, String> {
    cached(program, || query(&mut Command::new(program), "action=metadata\n"))
}

/// Failures are cached too, or an agent that hangs would delay every start.
fn cached(program: &Path, ask: impl FnOnce() -> Result<Metadata, String>) -> Result<Metadata, String> {
    type Entry = (Option<SystemTime>, Arc<OnceLock<Result<Metadata, String>>>);
    static CACHE: LazyLock<Mutex<HashMap<Box<Path>, Entry>>> = LazyLock::new(Mutex::default);
    let modified = program.metadata().and_then(|file| file.modified()).ok();
    let mut cache = CACHE.lock();
    let entry = cache.entry(program.into()).or_default();
    if entry.0 != modified {
        *entry = (modified, Arc::default());
    }
    let cell = entry.1.clone();
    drop(cache);
    cell.get_or_init(ask).clone()
}

fn query(command: &mut Command, input: &str) -> Result<Metadata, String> {
    let ended = run_to_completion(command, input, TIMEOUT).map_err(|why| why.to_string())?;
    match ended.status {
        Some(status) if status.success() => Metadata::parse(ended.output.stdout),
        Some(status) => {
            Err(format!("{status}: {}", outcome::reason(&ended.redacted_output(&Attributes::new()))))
        }
        None => Err(format!("no answer within {} s", TIMEOUT.as_secs())),
    }
}

/// Metadata for an agent without parameters, with the timeout and the interval that Pacemaker suggests.
fn generic(agent: &Agent, description: &str, timeout_s: u32, interval_s: u32) -> Result<Metadata, String> {
    let name = escape(&agent.name, Style::Attribute);
    let description = escape(description, Style::Text);
    Metadata::parse(format!(
        r#"<?xml version="1.0"?>
<resource-agent name="{name}" version="0.1">
  <version>1.1</version>
  <longdesc lang="en">{description}</longdesc>
  <shortdesc lang="en">{description}</shortdesc>
  <parameters/>
  <actions>
    <action name="start" timeout="{timeout_s}s"/>
    <action name="stop" timeout="{timeout_s}s"/>
    <action name="status" timeout="{timeout_s}s"/>
    <action name="monitor" timeout="{timeout_s}s" interval="{interval_s}s"/>
    <action name="meta-data" timeout="5s"/>
  </actions>
</resource-agent>
"#
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ocf_version_decides_what_a_reload_can_change() {
        let fixed = |version: &str, action: &str| {
            let xml = format!(
                r#"<resource-agent><version>{version}</version><parameters><parameter name="a" unique="1"/>
                <parameter name="b" reloadable="1"/><parameter name="c"/></parameters>
                <actions><action name="{action}"/></actions></resource-agent>"#
            );
            Metadata::parse(xml).unwrap().restart_parameters().map(|names| names.join(" "))
        };
        assert_eq!(fixed("1.0", "reload").as_deref(), Some("a"));
        assert_eq!(fixed("1.1", "reload-agent").as_deref(), Some("a c"));
        assert_eq!(fixed("1.1", "reload"), None);
        assert_eq!(fixed("1.0", "start"), None);
    }

    #[test]
    fn other_output_is_an_error() {
        for xml in ["", "usage: agent start|stop", "<a/>", &"<a>".repeat(100_000)] {
            assert!(Metadata::parse(xml.to_owned()).is_err());
        }
    }

    #[test]
    fn a_program_is_asked_again_only_after_it_has_changed() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let ask = |answer: &str| cached(file.path(), || Err(answer.to_owned())).unwrap_err();
        assert_eq!([ask("first"), ask("second")], ["first", "first"]);
        file.as_file().set_modified(SystemTime::UNIX_EPOCH).unwrap();
        assert_eq!(ask("third"), "third");
    }
}
