//! Translates an edit of the CIB's status section into requests. The daemon derives that section from the
//! nodes' reports, so it cannot be written.

use std::collections::BTreeSet;

use cluster_cib::{Element, is_yes};
use cluster_manager_api::{AttributeUpdate, Request};
use cluster_model::Attributes;

use crate::daemon::RequestError;

fn unsupported(what: String) -> RequestError {
    RequestError::Unsupported(format!("{what} in the status section"))
}

/// The requests with the effect of changing the status of `current` to that of `changed`.
pub(super) fn requests(current: &Element, changed: &Element) -> Result<Vec<Request>, RequestError> {
    let empty = Element::new("status");
    let before = current.child("status").unwrap_or(&empty);
    let after = changed.child("status").unwrap_or(&empty);
    let is_same = |a: &Element, b: &Element| a.name == b.name && a.id() == b.id();
    if let Some(new) = after.children.iter().find(|new| !before.children.iter().any(|old| is_same(old, new)))
    {
        return Err(unsupported(format!("adding <{}>", new.name)));
    }
    let mut requests: Vec<Request> = Vec::new();
    for old in &before.children {
        let node = old.get("uname").unwrap_or_default();
        match after.children.iter().find(|new| is_same(old, new)) {
            Some(new) if new == old => {}
            Some(new) => requests.extend(for_node(node, old, new)?),
            // A node that is cleanly down has no state to forget.
            None if old.get("in_ccm") == Some("false") && old.get("expected") == Some("down") => {}
            None => {
                return Err(unsupported(format!(
                    "deleting the <node_state> of {node}, which is not cleanly down,"
                )));
            }
        }
    }
    Ok(requests)
}

fn for_node(node: &str, old: &Element, new: &Element) -> Result<Vec<Request>, RequestError> {
    let mut names = old.attributes.iter().chain(&new.attributes).map(|(name, _)| name);
    if let Some(name) = names.find(|name| old.get(name) != new.get(name)) {
        return Err(unsupported(format!("changing `{name}` of the <node_state> of {node}")));
    }
    let is_known = |child: &&Element| ["transient_attributes", "lrm"].contains(&child.name.as_str());
    if let Some(other) = new.children.iter().find(|child| !is_known(child)) {
        return Err(unsupported(format!("adding <{}>", other.name)));
    }
    let had = histories(old);
    let has = histories(new);
    if let Some(edited) = has.iter().find(|history| !had.contains(history)) {
        return Err(unsupported(format!(
            "changing the history of {} other than by deleting all of it",
            edited.id()
        )));
    }
    let deleted = had.iter().filter(|history| !has.contains(history));
    let mut requests: Vec<Request> = deleted.map(|history| clean_up(node, history.id())).collect();
    let was = attributes(old)?;
    let is = attributes(new)?;
    for name in BTreeSet::from_iter(was.keys().chain(is.keys())) {
        if was.get(name) != is.get(name) {
            let update = AttributeUpdate {
                name: name.clone(),
                value: is.get(name).cloned(),
                delay_ms: None,
                is_private: false,
            };
            requests.push(attribute_request(node, update)?);
        }
    }
    Ok(requests)
}

fn histories(state: &Element) -> Vec<&Element> {
    state.all("lrm").flat_map(|lrm| lrm.all("lrm_resources")).flat_map(|list| &list.children).collect()
}

fn attributes(state: &Element) -> Result<Attributes, RequestError> {
    let sets = || state.all("transient_attributes");
    let is_plain = |element: &&Element| {
        ["transient_attributes", "instance_attributes", "nvpair"].contains(&element.name.as_str())
    };
    if let Some(other) = sets().flat_map(Element::descendants).find(|element| !is_plain(element)) {
        return Err(unsupported(format!("<{}> among transient attributes", other.name)));
    }
    let pairs = sets().flat_map(|set| set.pairs("instance_attributes"));
    Ok(pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect())
}

fn clean_up(node: &str, resource: &str) -> Request {
    Request::CleanUp { resource: Some(resource.to_owned()), node: Some(node.to_owned()) }
}

/// The request that changes a transient attribute. Those that the cluster manages itself have requests of their own.
///
/// # Errors
/// If only the cluster may give the attribute this value.
pub fn attribute_request(node: &str, update: AttributeUpdate) -> Result<Request, RequestError> {
    let name: &str = &update.name;
    let value: Option<&str> = update.value.as_deref();
    let failure: Option<&str> = name.strip_prefix("fail-count-").or(name.strip_prefix("last-failure-"));
    match (failure, name) {
        (Some(key), _) if value.is_none_or(|value| value == "0") => {
            Ok(clean_up(node, key.split_once('#').map_or(key, |(resource, _)| resource)))
        }
        (Some(_), _) => Err(unsupported(format!("setting {name} to anything but 0"))),
        (None, "shutdown") => Err(unsupported("changing the attribute `shutdown`".to_owned())),
        (None, "terminate") if value.is_some_and(is_yes) => Ok(Request::Fence { node: node.to_owned() }),
        (None, _) => Ok(Request::SetAttribute { node: node.to_owned(), update }),
    }
}

#[cfg(test)]
mod tests {
    use cluster_cib::Element;

    const CIB: &str = r#"<cib><status><node_state id="1" uname="a" in_ccm="true" expected="member">
        <transient_attributes id="1"><instance_attributes id="status-1">
        <nvpair id="p" name="pingd" value="1"/><nvpair id="f" name="fail-count-ip#start_0" value="2"/>
        </instance_attributes></transient_attributes>
        <lrm id="1"><lrm_resources><lrm_resource id="web"><lrm_rsc_op id="o" rc-code="0"/></lrm_resource></lrm_resources></lrm>
        </node_state><node_state id="2" uname="b" in_ccm="false" expected="down"/></status></cib>"#;

    fn translated(from: &str, to: &str) -> String {
        assert!(CIB.contains(from));
        let changed = Element::parse(&CIB.replace(from, to)).unwrap();
        match super::requests(&Element::parse(CIB).unwrap(), &changed) {
            Ok(requests) => serde_json::to_string(&requests).unwrap(),
            Err(why) => why.to_string(),
        }
    }

    #[test]
    fn edits_become_requests_or_are_refused_by_name() {
        let history = r#"<lrm_resource id="web"><lrm_rsc_op id="o" rc-code="0"/></lrm_resource>"#;
        for (from, to, expected) in [
            (r#"value="1""#, r#"value="5""#, r#""node":"a","update":{"name":"pingd","value":"5""#),
            (r#"<nvpair id="p" name="pingd" value="1"/>"#, "", r#""name":"pingd","value":null"#),
            (r#"value="2""#, r#"value="0""#, r#"[{"CleanUp":{"resource":"ip","node":"a"}}]"#),
            (history, "", r#"[{"CleanUp":{"resource":"web","node":"a"}}]"#),
            (r#"<node_state id="2" uname="b" in_ccm="false" expected="down"/>"#, "", "[]"),
            (r#"value="2""#, r#"value="9""#, "setting fail-count-ip#start_0 to anything but 0 in the status"),
            (r#"rc-code="0""#, r#"rc-code="7""#, "changing the history of web"),
            (r#"in_ccm="true""#, r#"in_ccm="false""#, "changing `in_ccm`"),
            ("</status>", "<tickets/></status>", "adding <tickets> in the status section is unsupported"),
        ] {
            assert!(translated(from, to).contains(expected), "{from} -> {to}: {}", translated(from, to));
        }
    }
}
