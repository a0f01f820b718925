//! firewalld's zones.
//!
//! NetworkManager can assign interfaces to zones, so a port counts as open if any configured zone opens it.

use cluster_cib::Element;

use super::{Condition, Dialect, Firewall, Verdict};
use crate::Report;
use crate::input::Root;

/// firewalld services that are known to open no storage port. They are used when a service's definition is
/// missing, as in a copied tree without /usr/lib/firewalld.
const UNRELATED_SERVICES: &[&str] =
    &["ssh", "dhcpv6-client", "cockpit", "http", "https", "mdns", "samba-client"];

pub fn read(root: &Root, report: &mut Report) -> Option<Firewall> {
    let settings = root.document("/etc/firewalld/firewalld.conf");
    let default =
        settings.as_ref().and_then(|file| file.variable("DefaultZone")).map_or("public", |(_, zone)| zone);
    let mut zones = root.glob("/etc/firewalld/zones/*.xml");
    let default_file = format!("{default}.xml");
    if settings.is_some() && !zones.iter().any(|path| path.ends_with(&default_file)) {
        zones.extend(root.glob(format!("/usr/lib/firewalld/zones/{default_file}")));
    }
    let has_other_rules =
        ["direct.xml", "policies/*.xml"].iter().any(|p| !root.glob(format!("/etc/firewalld/{p}")).is_empty());
    let mut firewall = Firewall::new(Dialect::Firewalld);
    firewall.chains.entry("zones".into()).or_default();
    let mut rejected_at = None;
    for path in zones {
        let document = root.document(&path)?;
        let zone = document.xml(report)?;
        if path.ends_with(&default_file) && !has_other_rules {
            rejected_at = Some(document.at(zone.offset));
        }
        let mut accept = |element: &Element, conditions| {
            firewall.append("zones", document.at(element.offset), conditions, Verdict::Accept);
        };
        if zone.get("target") == Some("ACCEPT") {
            accept(&zone, vec![Condition::Unknown]);
            for interface in zone.all("interface") {
                accept(interface, vec![Condition::interfaces(interface.get("name").as_slice())]);
            }
        }
        for element in &zone.children {
            opened(element, root).into_iter().for_each(|conditions| accept(element, conditions));
        }
    }
    firewall.inputs.insert("zones".into(), rejected_at);
    Some(firewall)
}

/// The traffic that an XML element of a firewalld zone, such as `<port>` or `<service>`, accepts. Each inner
/// list holds the match conditions for one kind of traffic.
fn opened(element: &Element, root: &Root) -> Vec<Vec<Condition>> {
    let unknown = || vec![vec![Condition::Unknown]];
    let attribute = |name| element.get(name).unwrap_or_default();
    match element.name.as_str() {
        "port" => {
            vec![vec![Condition::protocols(&[attribute("protocol")]), Condition::ports(&[attribute("port")])]]
        }
        "protocol" => vec![vec![Condition::protocols(&[attribute("value")])]],
        "service" => {
            let name = attribute("name");
            let file = ["/etc", "/usr/lib"]
                .iter()
                .find_map(|top| root.optional(format!("{top}/firewalld/services/{name}.xml")));
            match file.and_then(|file| Element::parse(&file.text).ok()) {
                Some(service) if service.child("include").is_none() => service
                    .all("port")
                    .chain(service.all("protocol"))
                    .flat_map(|port| opened(port, root))
                    .collect(),
                None if UNRELATED_SERVICES.contains(&name) => Vec::new(),
                _ => unknown(),
            }
        }
        "rule" if element.child("accept").is_some() => {
            let subject = ["port", "protocol", "service"].iter().find_map(|name| element.child(name));
            subject.map_or_else(unknown, |subject| opened(subject, root))
        }
        "source-port" => unknown(),
        _ => Vec::new(),
    }
}
