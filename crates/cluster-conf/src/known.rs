//! The words of corosync.conf(5), of corosync 1 to 3: the original passes over any other, and with it over a typing error.

use conf::{Diagnostic, nearest};

use crate::section::Section;

/// Path of a section, what can be set in it, and what sections it can have.
const WORDS: &[(&str, &str, &str)] = &[
    (
        "",
        "compatibility",
        "totem logging quorum nodelist resources system uidgid nozzle amf service aisexec pload",
    ),
    (
        "totem",
        "version cluster_name token token_coefficient token_retransmit token_retransmits_before_loss_const token_warning \
         hold join send_join consensus merge downcheck fail_recv_const seqno_unchanged_const threads netmtu max_messages \
         window_size miss_count_const max_network_delay heartbeat_failures_allowed secauth crypto_cipher crypto_hash \
         crypto_model crypto_type key keyfile transport ip_version link_mode nodeid clear_node_high_bit vsftype rrp_mode \
         rrp_problem_count_timeout rrp_problem_count_threshold rrp_problem_count_mcast_threshold rrp_token_expired_timeout \
         rrp_autorecovery_check_timeout knet_compression_model knet_compression_threshold knet_compression_level knet_mtu \
         knet_pmtud_interval block_unlisted_ips cancel_token_hold_on_retransmit config_version cluster_uuid",
        "interface",
    ),
    (
        "totem.interface",
        "ringnumber linknumber bindnetaddr broadcast mcastaddr mcastport ttl knet_link_priority knet_ping_interval \
         knet_ping_timeout knet_ping_precision knet_pong_count knet_transport",
        "member",
    ),
    ("totem.interface.member", "memberaddr", ""),
    (
        "quorum",
        "provider expected_votes votes two_node wait_for_all last_man_standing last_man_standing_window auto_tie_breaker \
         auto_tie_breaker_node allow_downscale expected_votes_tracking leaving_timeout",
        "device",
    ),
    ("quorum.device", "model votes timeout sync_timeout master_wins", "net disk heuristics"),
    (
        "quorum.device.net",
        "host port tls algorithm tie_breaker connect_timeout force_ip_version keep_active_partition_tie_breaker",
        "",
    ),
    ("quorum.device.disk", "device", ""),
    ("nodelist", "", "node"),
    (
        "nodelist.node",
        "nodeid name quorum_votes ring0_addr ring1_addr ring2_addr ring3_addr ring4_addr ring5_addr ring6_addr ring7_addr",
        "",
    ),
    ("resources", "watchdog_device", "system process"),
    ("system", "qb_ipc_type sched_rr priority move_to_root_cgroup allow_knet_handle_fallback state_dir", ""),
];

/// The keys that have an effect.
const HELP: &[(&str, &str)] = &[
    ("totem.cluster_name", "The cluster's name, which GFS2 lock tables must match"),
    ("totem.token", "Milliseconds of silence after which a node is lost (default 3000)"),
    ("totem.token_coefficient", "Milliseconds added to token per nodelist entry beyond two (default 650)"),
    ("totem.consensus", "Milliseconds to wait for agreement on membership (default 1.2 times token)"),
    ("totem.secauth", "Encrypt and authenticate with authkey (default: off with a nodelist, else on)"),
    ("totem.crypto_cipher", "Any value but `none` turns secauth on"),
    ("totem.interface.mcastport", "The heartbeat port (default 5405); heartbeats are always unicast"),
    ("quorum.expected_votes", "The total of votes, if more than the nodes and the witness have"),
    ("quorum.two_node", "Marks a two-node cluster and turns wait_for_all on"),
    ("quorum.wait_for_all", "After a cold start, wait for all nodes before granting quorum"),
    ("quorum.device.votes", "The witness's votes (default 1)"),
    ("quorum.device.net.host", "The machine that runs `lockstep witness`"),
    ("quorum.device.disk.device", "A shared disk prepared by `lockstep cluster make-witness`"),
    ("nodelist.node.nodeid", "A unique number from 1; required"),
    ("nodelist.node.name", "The node's `uname -n` (default: ring0_addr)"),
    ("nodelist.node.quorum_votes", "The node's votes (default 1)"),
    ("nodelist.node.ring_addr", "The node's address on this link; link 0 is required"),
    ("resources.watchdog_device", "A watchdog that resets the node if it cannot stop its resources"),
];

/// Each section's path and keys, with help for the keys that have an effect.
pub fn known_keys() -> impl Iterator<Item = (&'static str, Vec<(&'static str, Option<&'static str>)>)> {
    WORDS.iter().filter(|(_, keys, _)| !keys.is_empty()).map(|&(section, keys, _)| {
        let described = keys.split_whitespace().map(|key| {
            // ring0_addr to ring7_addr share a row.
            let path = format!("{section}.{key}").replace(char::is_numeric, "");
            (key, HELP.iter().find(|(known, _)| *known == path).map(|(_, help)| *help))
        });
        (section, described.collect())
    })
}

/// What says nothing: keys and sections that are not known, in sections that are.
pub fn remarks(file: &Section) -> Vec<Diagnostic> {
    let mut remarks = Vec::new();
    look("", file, &mut remarks);
    remarks
}

fn look(path: &str, section: &Section, remarks: &mut Vec<Diagnostic>) {
    let Some((_, keys, sections)) = WORDS.iter().find(|(known, ..)| *known == path) else { return };
    let (keys, sections) = (keys.split_whitespace(), sections.split_whitespace());
    let mut check = |word: &str, span, kind: &str, known: Vec<&str>| {
        if known.contains(&word) {
            return;
        }
        let place = if path.is_empty() { "corosync.conf" } else { path };
        let message = format!("{place} has no {kind} `{word}`");
        let remark = Diagnostic::error(message, span, "this is passed over").into_warning();
        remarks.push(match nearest(word, known) {
            Some(near) => remark.help(format!("did you mean `{near}`?")),
            None => remark,
        });
    };
    for (key, span) in section.keys() {
        check(key, span, "key", keys.clone().collect());
    }
    for inner in section.sections() {
        check(&inner.name, inner.span, "section", sections.clone().collect());
    }
    for inner in section.sections() {
        let below = if path.is_empty() { inner.name.clone() } else { format!("{path}.{}", inner.name) };
        look(&below, inner, remarks);
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn all_help_belongs_to_known_keys() {
        let used: Vec<_> =
            super::known_keys().flat_map(|(_, keys)| keys).filter_map(|(_, help)| help).collect();
        for (key, help) in super::HELP {
            assert!(used.contains(help), "{key}");
        }
    }
}
