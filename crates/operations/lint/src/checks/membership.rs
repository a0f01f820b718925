//! Corosync and cman: quorum, authentication, and how long a failure goes unnoticed.

use std::fmt;

use cluster_conf::{TOKEN_COEFFICIENT_MS, TOKEN_MS};

use crate::model::System;
use crate::model::cluster::Cluster;
use crate::text::{duration, list};
use crate::{Code, Report};

/// The default `token` before corosync 3.1.
const OLD_TOKEN_MS: u64 = 1000;

/// The default `token` under cman; see cman(5).
const CMAN_TOKEN_MS: u64 = 10_000;

pub fn check(system: &System, report: &mut Report) {
    if let Some(corosync) = &system.corosync {
        authentication(corosync, system.uses_cman(), report);
    }
    if let Some((corosync, cman)) = system.corosync.as_ref().zip(system.cman.as_ref()) {
        both_files(corosync, cman, system.uses_cman(), report);
    }
    let Some(cluster) = system.cluster() else { return };
    if system.uses_cman() {
        cman_authentication(cluster, report);
    }
    quorum(cluster, system, report);
    short_timeouts(cluster, system.uses_cman(), report);
    failover_time(cluster, system, report);
}

fn authentication(corosync: &Cluster, is_ignored: bool, report: &mut Report) {
    let hash = corosync.get("crypto_hash");
    let secauth = corosync.get("secauth");
    let (at, cause) = match (hash, secauth) {
        (Some(hash), _) if hash.text == "none" => (&hash.at, "crypto_hash: none"),
        (None, Some(secauth)) if secauth.text == "off" => (&secauth.at, "secauth: off"),
        (None, None) if !corosync.is_before_3() => (&corosync.totem_at, "no secauth or crypto_hash"),
        _ => return,
    };
    if let Some(cipher) = corosync.get("crypto_cipher").filter(|cipher| cipher.text != "none") {
        let reason = "corosync refuses crypto_cipher without crypto_hash";
        report.add(Code::Invalid, &cipher.at, reason).mend("set `crypto_hash: sha256`");
        return;
    }
    let when = if is_ignored { " whenever this file is used instead of cman's" } else { "" };
    let reason = format!("with {cause}, anybody on the network can forge cluster messages{when}");
    report.add(Code::CorosyncUnauthenticated, at, reason);
}

fn cman_authentication(cman: &Cluster, report: &mut Report) {
    if let Some(secauth) = cman.get("secauth").filter(|secauth| secauth.text == "off") {
        let reason = "with secauth=\"off\", anybody on the network can forge cluster messages";
        report.add(Code::CorosyncUnauthenticated, &secauth.at, reason).mend("remove the attribute");
    } else if cman.get("keyfile").is_none() {
        report.add(
            Code::CmanDefaultKey,
            &cman.quorum_at,
            "without a keyfile, cman derives its key from the cluster's name",
        );
    }
}

fn both_files(corosync: &Cluster, cman: &Cluster, uses_cman: bool, report: &mut Report) {
    let wanted = Timeouts::of_corosync(corosync);
    let actual = Timeouts::of_cman(cman);
    let timeouts = [
        ("token", wanted.token_ms, actual.token_ms),
        ("consensus", wanted.consensus_ms, actual.consensus_ms),
    ];
    let lost = timeouts
        .iter()
        .filter(|(key, wanted, actual)| uses_cman && wanted != actual && corosync.get(key).is_some());
    let lost: Vec<_> = lost.map(|(key, wanted, actual)| format!("{key} is {actual}, not {wanted}")).collect();
    let reason = "corosync.conf is ignored when cman starts corosync from cluster.conf";
    if lost.is_empty() {
        report.add(Code::CorosyncConfIgnored, &corosync.totem_at, reason).note_if(true);
    } else {
        let token = wanted.token_ms;
        let consensus = wanted.consensus_ms;
        report
            .add(Code::CorosyncConfIgnored, &corosync.totem_at, format!("{reason}: {}", lost.join("; ")))
            .mend(format!("put `<totem token=\"{token}\" consensus=\"{consensus}\"/>` into cluster.conf"));
    }
}

fn quorum(cluster: &Cluster, system: &System, report: &mut Report) {
    let count = cluster.nodes.len();
    let is_cman = system.uses_cman();
    if let Some(two_node) = cluster.two_node() {
        let (reason, mend) = match count {
            3.. => (format!("two_node is set, but there are {count} nodes"), "remove two_node"),
            _ if cluster.device_votes > 0 => {
                ("two_node cannot be combined with a quorum device".into(), "remove two_node")
            }
            _ if is_cman && cluster.number("expected_votes") != Some(1) => {
                ("cman requires expected_votes=\"1\" with two_node=\"1\"".into(), "set expected_votes=\"1\"")
            }
            _ => return,
        };
        report.add(Code::TwoNodeMisused, &two_node.at, reason).mend(mend);
        return;
    }
    let needed = cluster.indispensable_nodes();
    if needed.is_empty() {
        return;
    }
    let is_deliberate =
        needed.len() < count || cluster.get("auto_tie_breaker").is_some_and(|value| value.is_on());
    if count == 2 && cluster.device_votes == 0 && !is_deliberate {
        let mend = if is_cman {
            "write `<cman two_node=\"1\" expected_votes=\"1\"/>`, and make sure that fencing works"
        } else {
            "add a quorum device, or set `two_node: 1` in the quorum section and make sure that fencing works"
        };
        let reason =
            "two nodes without two_node: if either dies, the other has 1 of 2 votes and loses quorum";
        report.add(Code::TwoNodeMissing, &cluster.quorum_at, reason).mend(mend);
    } else {
        let names = list(needed.iter().map(|node| &node.name));
        let reason =
            format!("the other nodes have no majority of the expected votes without any one of: {names}");
        report.add(Code::QuorumFragile, &cluster.quorum_at, reason).note_if(is_deliberate);
    }
}

#[derive(PartialEq)]
struct Timeouts {
    token_ms: u64,
    consensus_ms: u64,
}

impl Timeouts {
    /// The effective timeouts under corosync, by the rules of corosync.conf(5).
    fn of_corosync(cluster: &Cluster) -> Self {
        let base =
            cluster.number("token").unwrap_or(if cluster.is_before_3() { OLD_TOKEN_MS } else { TOKEN_MS });
        let coefficient = cluster.number("token_coefficient").unwrap_or(TOKEN_COEFFICIENT_MS);
        let token_ms = base + coefficient * cluster.nodes.len().saturating_sub(2) as u64;
        Self { token_ms, consensus_ms: cluster.number("consensus").unwrap_or(token_ms * 6 / 5) }
    }

    /// The effective timeouts under cman, by "Changing Consensus Timeout" in Red Hat's Cluster Administration
    /// guide.
    fn of_cman(cluster: &Cluster) -> Self {
        let token_ms = cluster.number("token").unwrap_or(CMAN_TOKEN_MS);
        let default = if cluster.nodes.len() > 2 { token_ms + 2000 } else { (token_ms / 5).clamp(200, 2000) };
        Self { token_ms, consensus_ms: cluster.number("consensus").unwrap_or(default) }
    }
}

impl fmt::Display for Timeouts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { token_ms, consensus_ms } = self;
        let total = duration((token_ms + consensus_ms) as f64 / 1000.0);
        write!(f, "{total}: token {token_ms} + consensus {consensus_ms}")
    }
}

fn short_timeouts(cluster: &Cluster, is_cman: bool, report: &mut Report) {
    let Timeouts { token_ms, consensus_ms } =
        if is_cman { Timeouts::of_cman(cluster) } else { Timeouts::of_corosync(cluster) };
    if let Some(token) = cluster.get("token")
        && token_ms < OLD_TOKEN_MS
    {
        let reason = format!("a pause of {token_ms} ms is enough for a healthy node to be suspected");
        report.add(Code::CorosyncTimeoutShort, &token.at, reason).mend(format!("raise token to {TOKEN_MS}"));
    }
    if let Some(consensus) = cluster.get("consensus")
        && cluster.nodes.len() > 2
        && consensus_ms < token_ms
    {
        let reason = format!("consensus {consensus_ms} is below the effective token {token_ms}");
        report.add(Code::CorosyncTimeoutShort, &consensus.at, reason).mend("remove consensus");
    }
}

fn failover_time(cluster: &Cluster, system: &System, report: &mut Report) {
    let node = match system.node_names()[..] {
        [] => "a node",
        [_] => return,
        [first, ..] => first,
    };
    let timeouts = system.corosync.as_ref().map_or_else(|| Timeouts::of_cman(cluster), Timeouts::of_corosync);
    let mut reason =
        format!("if {node} dies, writes stop for {timeouts}, plus the time for fencing and recovery");
    if system.uses_cman() {
        let actual = Timeouts::of_cman(cluster);
        if actual != timeouts {
            reason += &format!("; under cman, which ignores this file, for {actual}");
        }
    } else if cluster.get("token").is_none() {
        reason += &format!("; the default token is {TOKEN_MS} since corosync 3.1 and {OLD_TOKEN_MS} before");
    }
    if cluster.indispensable_nodes().iter().any(|needed| needed.name == node) {
        reason += "; whatever needs quorum then stays stopped";
    }
    let source = system.corosync.as_ref().unwrap_or(cluster);
    report.add(Code::FailoverTime, source.get("token").map_or(&source.totem_at, |token| &token.at), reason);
}
