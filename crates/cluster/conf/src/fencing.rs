//! Fence methods from the `<fence>` elements of cluster.conf.

use std::collections::BTreeMap;

use conf::{Diagnostic, Span};
use roxmltree::Node as Element;

/// A fence agent with its options, merged from a `<device>` and its `<fencedevice>`.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct FenceDevice {
    /// The name or path of the agent program, such as `fence_ipmilan`.
    pub agent: String,
    /// The options that the agent gets on standard input.
    pub options: BTreeMap<String, String>,
}

/// A node's fence methods, tried in order. A method succeeds when all its devices succeed.
pub type Methods = Vec<Vec<FenceDevice>>;

/// Reads the fence methods of one `<clusternode>`.
///
/// # Errors
/// If a method names a device that is not defined or has no agent.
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
        let attributes = shared.attributes().chain(device.attributes());
        let options = attributes
            .filter(|option| !["name", "agent"].contains(&option.name()))
            .map(|option| (option.name().to_owned(), option.value().to_owned()));
        Ok(FenceDevice { agent: agent.to_owned(), options: options.collect() })
    };
    let methods = node.descendants().filter(|element| element.has_tag_name("method"));
    let devices = |method: Element<'_, '_>| -> Result<Vec<FenceDevice>, Diagnostic> {
        method.children().filter(|element| element.has_tag_name("device")).map(device).collect()
    };
    // A method without devices would succeed without fencing anything.
    methods.map(devices).filter(|method| !method.as_ref().is_ok_and(Vec::is_empty)).collect()
}
