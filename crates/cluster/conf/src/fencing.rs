//! How a node is turned off: cluster.conf's `<fence>`.

use std::collections::BTreeMap;

use conf::{Diagnostic, Span};
use roxmltree::Node as Element;

/// One agent, and what it is told (`<device>` and its `<fencedevice>`).
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct FenceDevice {
    /// The program.
    pub agent: String,
    /// Its options.
    pub options: BTreeMap<String, String>,
}

/// Ways to turn a node off, to be tried in this order. A way has worked when all its devices have.
pub type Methods = Vec<Vec<FenceDevice>>;

/// What `<clusternode>` says of it.
///
/// # Errors
/// A device that does not exist, or has no agent.
pub fn read(node: Element<'_, '_>, span: impl Fn(Element<'_, '_>) -> Span) -> Result<Methods, Diagnostic> {
    let document = node.document();
    let named = |name: &str| {
        document.descendants().find(|e| e.has_tag_name("fencedevice") && e.attribute("name") == Some(name))
    };
    let device = |device: Element<'_, '_>| {
        let name = device.attribute("name").unwrap_or_default();
        let missing = |message: String, label: &str| Diagnostic::error(message, span(device), label);
        let shared = named(name).ok_or_else(|| {
            missing(format!("there is no fence device `{name}`"), "<fencedevices> has none of that name")
        })?;
        let agent = shared.attribute("agent");
        let agent = agent.ok_or_else(|| {
            missing(format!("fence device `{name}` has no agent"), "agent=\"…\" is missing")
        })?;
        let said = shared.attributes().chain(device.attributes());
        let options = said
            .filter(|option| !["name", "agent"].contains(&option.name()))
            .map(|option| (option.name().to_owned(), option.value().to_owned()));
        Ok(FenceDevice { agent: agent.to_owned(), options: options.collect() })
    };
    let methods = node.descendants().filter(|element| element.has_tag_name("method"));
    let devices = |method: Element<'_, '_>| -> Result<Vec<FenceDevice>, Diagnostic> {
        method.children().filter(|element| element.has_tag_name("device")).map(device).collect()
    };
    // A method without devices would succeed without turning anything off.
    methods.map(devices).filter(|method| !method.as_ref().is_ok_and(Vec::is_empty)).collect()
}
