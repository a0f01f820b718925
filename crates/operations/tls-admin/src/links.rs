//! What the running daemons report about their links.

use std::time::Duration;

use observe::{Kind, Subject, condition};
use status::Reports;
use tls::node::{self, MODE_PROPERTY};
use tls::{Mode, NodeTls, Summary};

const TIMEOUT: Duration = Duration::from_secs(5);

/// The kinds of subject whose links use the node's certificate.
const KINDS: [Kind; 4] = [Kind::Mirror, Kind::Cluster, Kind::Lockspace, Kind::Pool];

fn peer_count(subject: &Subject) -> usize {
    match subject.kind {
        Kind::Mirror => 1,
        Kind::Cluster => subject.properties.keys().filter(|key| key.starts_with("votes.")).skip(1).count(),
        _ => 0,
    }
}

/// A line for each link or fault, and whether it describes a working TLS link.
fn findings() -> Vec<(String, bool)> {
    let subjects = Reports::collect(TIMEOUT).of_daemons(|_| true).subjects;
    let mut found: Vec<(String, bool)> = Vec::new();
    for subject in &subjects {
        let mut add = |text: &str, is_good: bool| {
            found.push((format!("{} {}: {text}", subject.kind, subject.name), is_good))
        };
        if subject.kind == Kind::Daemon {
            add("its links are unknown; see `lockstep status`", false);
        } else if !KINDS.contains(&subject.kind) {
            continue;
        } else if !subject.properties.contains_key(MODE_PROPERTY) {
            add("its daemon runs a release without TLS; see `lockstep upgrade`", false);
        } else if node::links(subject).len() < peer_count(subject) {
            add("a peer is not connected, so it may lack a certificate", false);
        }
        for (peer, is_encrypted) in node::links(subject) {
            add(&format!("{} to {peer}", if is_encrypted { "TLS" } else { "no TLS" }), is_encrypted);
        }
        let failures = subject.conditions.iter().filter(|raised| raised.code == condition::TLS_FAILED.code);
        failures.for_each(|failure| add(&failure.reason, false));
    }
    found.sort();
    found
}

/// The reasons against requiring TLS now.
pub fn obstacles() -> Vec<String> {
    findings().into_iter().filter(|(_, is_good)| !is_good).map(|(text, _)| text).collect()
}

/// The output of `lockstep tls status`.
pub fn describe(node: &NodeTls) -> String {
    let mut lines = vec![format!("mode: {}", node.mode().name())];
    match node.context().map(|context| context.summary()) {
        _ if node.mode() == Mode::Off => {}
        Ok(Summary { name, issuer, expires, authorities }) => {
            lines.push(format!("certificate: {name}, from {issuer}, valid until {expires}"));
            lines.push(format!("trusted: {}", authorities.join(", ")));
        }
        Err(why) => lines.push(format!("certificate: {why}")),
    }
    lines.extend(findings().into_iter().map(|(text, _)| text));
    lines.join("\n")
}
