//! Checks that involve several sections of a resource.
//!
//! Upstream: `validate_resource` of drbdadm 8.4.

use conf::{Diagnostic, Span};

use super::model::{Config, Resource, Setting};

/// The inconsistencies in the resources of `node`. Inherited options count only after
/// [`super::effective::expand`].
pub fn findings(config: &Config, node: &str) -> Vec<Diagnostic> {
    config.resources.iter().filter(|resource| resource.host(node).is_some()).flat_map(of_resource).collect()
}

pub fn of_resource(resource: &Resource) -> impl Iterator<Item = Diagnostic> {
    two_primaries(resource).into_iter().chain(unknown_hosts(resource))
}

fn last<'s>(settings: &'s [Setting], name: &str) -> Option<&'s Setting> {
    settings.iter().rfind(|setting| setting.option.name == name)
}

fn two_primaries(resource: &Resource) -> Option<Diagnostic> {
    let both = resource.sections.become_primary_on.iter().find(|name| name.text == "both")?;
    if last(&resource.sections.net, "allow-two-primaries").is_some() {
        return None;
    }
    let name = &resource.name.text;
    let message = format!("{name}: `become-primary-on both` requires `allow-two-primaries`");
    Some(
        Diagnostic::error(message, both.span, "")
            .help("add `allow-two-primaries;` to the net section, or name a single node here"),
    )
}

fn unknown_hosts(resource: &Resource) -> Vec<Diagnostic> {
    let hosts: Vec<_> =
        resource.hosts.iter().flat_map(|host| &host.names).map(|name| name.text.as_str()).collect();
    let of_startup = &resource.sections.become_primary_on;
    let mut named: Vec<(&str, Span)> = of_startup
        .iter()
        .filter(|name| name.text != "both")
        .map(|name| (name.text.as_str(), name.span))
        .collect();
    let policy = last(&resource.sections.net, "after-sb-0pri");
    named.extend(
        policy.and_then(|policy| policy.value.strip_prefix("discard-node-").map(|name| (name, policy.span))),
    );
    let unknown = named.into_iter().filter(|(name, _)| !hosts.contains(name));
    unknown
        .map(|(name, span)| {
            let message = format!("{}: there is no host section for `{name}`", resource.name.text);
            Diagnostic::error(message, span, "").help(format!("the hosts are {}", hosts.join(", ")))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::findings;
    use crate::{effective, load};

    fn messages(sections: &str) -> Vec<String> {
        let hosts: String = ["a", "b"]
            .iter()
            .enumerate()
            .map(|(n, host)| {
                format!(
                    "on {host} {{ device /dev/drbd0; disk /dev/sda1; meta-disk internal; address 10.0.0.{}:7788; }}\n",
                    n + 1
                )
            })
            .collect();
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), format!("resource r0 {{\n{sections}\n{hosts}}}\n")).unwrap();
        let mut config = load(file.path()).unwrap();
        effective::expand(&mut config);
        findings(&config, "a").iter().map(|finding| finding.message().to_owned()).collect()
    }

    #[test]
    fn contradictions_are_reported() {
        assert_eq!(messages("startup { become-primary-on a; }"), [""; 0]);
        assert_eq!(messages("startup { become-primary-on both; } net { allow-two-primaries; }"), [""; 0]);
        assert_eq!(
            messages("startup { become-primary-on both; }"),
            ["r0: `become-primary-on both` requires `allow-two-primaries`"]
        );
        assert_eq!(
            messages("startup { become-primary-on c; } net { after-sb-0pri discard-node-d; }"),
            ["r0: there is no host section for `c`", "r0: there is no host section for `d`"]
        );
    }
}
