//! Classifies every key of corosync.conf(5) and votequorum(5), in Corosync 1 to 3, as implemented, without
//! effect, or unsupported.

use conf::{Diagnostic, Span, nearest};

use crate::section::Section;
use crate::table::{self, ANY, Finding, Keys, implemented, no_effect, unsupported};

const OFF: &[&str] = &["0", "no", "off"];

const TOTEM: &str = "it tunes Corosync's wire protocol, and Lockstep has its own";
const UNICAST: &str = "heartbeats go by unicast UDP to every address in the node list";
const LOGGING: &str = "the daemon logs to the journal, as configured for all of Lockstep";
const PROCESS: &str = "it tunes the corosync process";
const MAJORITY: &str = "quorum is a majority of the configured votes; `corosync-cfgtool -R` changes them";

/// The support table for corosync.conf, from which warnings and the manual page are generated.
#[rustfmt::skip]
pub const COROSYNC_KEYS: &[Keys] = &[
    no_effect("", "compatibility", TOTEM),
    implemented("totem", "cluster_name", "The cluster's name, which GFS2 lock tables must match"),
    implemented("totem", "token", "Milliseconds of silence after which a node is lost (default 3000)"),
    implemented("totem", "token_coefficient", "Milliseconds added to token per nodelist entry beyond two (default 650)"),
    implemented("totem", "consensus", "Milliseconds to wait for agreement on membership (default 1.2 times token)"),
    implemented("totem", "secauth", "Encrypt and authenticate with the key (default: off with a nodelist, else on)"),
    implemented("totem", "crypto_cipher crypto_hash", "Any value but `none` turns secauth on; the algorithm is Lockstep's own"),
    implemented("totem", "keyfile", "The file with the cluster's key (default /etc/corosync/authkey)"),
    implemented("totem", "ip_version", "The address family of names: `ipv4`, `ipv6`, `ipv4-6` or `ipv6-4` (default: the resolver's first answer)"),
    unsupported("totem", "key", &[], "the key is read from a file only; see keyfile"),
    unsupported("totem", "transport", &["knet", "udp", "udpu"], UNICAST),
    no_effect("totem", "version token_retransmit token_retransmits_before_loss_const token_warning hold join send_join merge \
        downcheck fail_recv_const seqno_unchanged_const threads netmtu max_messages window_size miss_count_const \
        max_network_delay heartbeat_failures_allowed crypto_model crypto_type crypto_compat crypto_accept vsftype \
        knet_compression_model knet_compression_threshold knet_compression_level knet_mtu knet_pmtud_interval \
        cancel_token_hold_on_retransmit ip_dscp", TOTEM),
    no_effect("totem", "link_mode rrp_mode rrp_problem_count_timeout rrp_problem_count_threshold \
        rrp_problem_count_mcast_threshold rrp_token_expired_timeout rrp_autorecovery_check_timeout", UNICAST),
    no_effect("totem", "nodeid clear_node_high_bit", "node ids come from the node list"),
    no_effect("totem", "block_unlisted_ips", "only the nodes of the node list are ever admitted"),
    no_effect("totem", "config_version", "members may differ in their settings, and then need a quorum by each"),
    no_effect("totem", "cluster_uuid", "it is a label for management tools"),
    implemented("totem.interface", "mcastport", "The heartbeat port of all links, taken from the first interface (default 5405)"),
    unsupported("totem.interface", "knet_transport", &["udp"], UNICAST),
    no_effect("totem.interface", "ringnumber linknumber bindnetaddr broadcast mcastaddr ttl knet_link_priority", UNICAST),
    no_effect("totem.interface", "knet_ping_interval knet_ping_timeout knet_ping_precision knet_pong_count", TOTEM),
    no_effect("totem.interface.member", "memberaddr", UNICAST),
    implemented("quorum", "expected_votes", "The total of votes, if more than the nodes and the witness have"),
    implemented("quorum", "two_node", "Marks a two-node cluster and turns wait_for_all on"),
    implemented("quorum", "wait_for_all", "After a cold start, wait for all nodes before granting quorum"),
    unsupported("quorum", "provider", &["corosync_votequorum", "quorum_cman"], MAJORITY),
    implemented("quorum", "auto_tie_breaker", "Exactly half of the votes are a quorum if they include one chosen node"),
    implemented("quorum", "auto_tie_breaker_node", "That node: `lowest` (the default), `highest`, or a nodeid"),
    implemented("quorum", "last_man_standing", "Lost nodes no longer count, once the others have kept their quorum for a while"),
    implemented("quorum", "last_man_standing_window", "That time in milliseconds (default 10000)"),
    unsupported("quorum", "allow_downscale expected_votes_tracking", OFF, MAJORITY),
    no_effect("quorum", "leaving_timeout", "it tunes a feature that is unsupported"),
    no_effect("quorum", "votes", "votes come from the node list"),
    implemented("quorum.device", "votes", "The witness's votes (default 1)"),
    unsupported("quorum.device", "model", &["net", "disk"], "a witness is a machine or a disk"),
    unsupported("quorum.device", "master_wins", OFF, MAJORITY),
    no_effect("quorum.device", "timeout sync_timeout", "the witness follows token"),
    implemented("quorum.device.net", "host", "The machine that runs `lockstep witness`"),
    implemented("quorum.device.net", "tls", "`required` turns secauth on, which covers the witness"),
    unsupported("quorum.device.net", "algorithm", &["ffsplit"], "the witness votes for the largest partition"),
    unsupported("quorum.device.net", "tie_breaker", &["lowest"], "the witness prefers the partition that runs more resources"),
    no_effect("quorum.device.net", "port connect_timeout force_ip_version keep_active_partition_tie_breaker \
        host_resolve_timeout", "it tunes corosync-qnetd; the witness takes heartbeats as a node does"),
    implemented("quorum.device.disk", "device", "A shared disk prepared by `lockstep cluster make-witness`"),
    unsupported("quorum.device.heuristics", "mode", &["off"], "the witness runs no heuristics"),
    no_effect("quorum.device.heuristics", ANY, "it tunes a feature that is unsupported"),
    implemented("nodelist.node", "nodeid", "A unique number from 1; required"),
    implemented("nodelist.node", "name", "The node's `uname -n` (default: its first address)"),
    implemented("nodelist.node", "quorum_votes", "The node's votes (default 1)"),
    implemented("nodelist.node", "ring0_addr ring1_addr ring2_addr ring3_addr ring4_addr ring5_addr ring6_addr ring7_addr",
        "The node's address on each link; one is required"),
    implemented("resources", "watchdog_device", "A watchdog that resets the node if it cannot stop its resources"),
    unsupported("resources", "watchdog_timeout", &[], "the watchdog keeps its driver's timeout"),
    unsupported("resources.system", ANY, &[], "load and memory are not monitored"),
    unsupported("resources.process", ANY, &[], "processes are monitored only as cluster resources"),
    implemented("system", "sched_rr", "With `no`, the heartbeat thread gets no real-time priority"),
    no_effect("system", "qb_ipc_type priority move_to_root_cgroup allow_knet_handle_fallback state_dir", PROCESS),
    no_effect("qb", "ipc_type", PROCESS),
    no_effect("logging", "timestamp fileline function_name blackbox to_stderr to_logfile to_file to_syslog logfile \
        logfile_priority syslog_facility syslog_priority debug tags", LOGGING),
    no_effect("logging.logger_subsys", ANY, LOGGING),
    no_effect("logging.logging_daemon", ANY, LOGGING),
    no_effect("logging.logger", ANY, LOGGING),
    no_effect("uidgid", "uid gid", "Corosync's library interface is absent; the groups lockstep-* give access to the daemon"),
    unsupported("nozzle", "name ipaddr ipprefix macaddr", &[], "there is no tap device on the cluster's links"),
    unsupported("amf", "mode", &["disabled"], "there is no Availability Management Framework"),
    unsupported("service", "name", &["pacemaker", "corosync_quorum", "corosync_cman"], "Corosync's plug-ins cannot be loaded"),
    no_effect("service", "ver use_mgmtd use_logd", "the resource manager is part of the daemon"),
    no_effect("aisexec", "user group", PROCESS),
    no_effect("pload", "count size", "it sets up Corosync's load test"),
];

/// The unknown and unsupported settings that [`review`] found in a corosync.conf.
#[derive(Debug, Default)]
pub struct Review {
    /// Warnings about names that no Corosync version knows. Corosync ignores these, including typing errors.
    pub unknown: Vec<Diagnostic>,
    /// Settings that Corosync would act on and Lockstep does not.
    pub unsupported: Vec<Finding>,
}

/// Checks every key and section of a corosync.conf against the table of supported settings, and collects the
/// unknown and unsupported ones.
pub fn review(file: &Section) -> Review {
    let mut review = Review::default();
    review.section("", file);
    review
}

impl Review {
    fn section(&mut self, path: &str, section: &Section) {
        for (key, value, span) in section.settings() {
            let Some(keys) = table::find(COROSYNC_KEYS, path, key) else {
                let known = COROSYNC_KEYS.iter().filter(|keys| keys.section() == path).flat_map(Keys::names);
                self.note_unknown(path, "key", key, span, known.collect());
                continue;
            };
            let name = table::join(path, key);
            let setting = if key == "key" { name } else { format!("{name}: {value}") };
            self.unsupported.extend(keys.check(setting, value, span));
        }
        let known = table::subsections(COROSYNC_KEYS, path);
        for inner in section.sections() {
            if known.contains(&inner.name.as_str()) || table::covering(COROSYNC_KEYS, path).is_some() {
                self.section(&table::join(path, &inner.name), inner);
            } else {
                self.note_unknown(path, "section", &inner.name, inner.span, known.clone());
            }
        }
    }

    fn note_unknown(&mut self, path: &str, kind: &str, word: &str, span: Span, known: Vec<&str>) {
        let place = if path.is_empty() { "corosync.conf" } else { path };
        let message = format!("{place} has no {kind} `{word}`");
        let remark = Diagnostic::error(message, span, "this is ignored").into_warning();
        self.unknown.push(match nearest(word, known) {
            Some(near) => remark.help(format!("did you mean `{near}`?")),
            None => remark,
        });
    }
}
