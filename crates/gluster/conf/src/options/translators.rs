//! The support classes of translators, and of their options under the names used in volfiles.

use gluster_format::volfile::{Volume, boolean};
use support::Risk::{Degraded, Unsafe};
use support::Support::{self, Implemented, NoEffect};
use support::Unsupported;

use super::{NEUTRAL, all, class, tls};

/// Marks a translator that does nothing until one of its options switches it on.
const IDLE: Support = NoEffect("it is idle until an option switches it on");

const UNKNOWN_TRANSLATOR: Support = Support::Unsupported(Unsafe, "Lockstep does not know this translator");
const UNKNOWN_OPTION: Support = Support::Unsupported(Degraded, "Lockstep does not know this option");

/// Every translator that `glusterd` 10.3 or 11.1 puts into the volfile of a brick or a client.
const TRANSLATORS: &[(&str, Support)] = &[
    ("cluster/disperse", Implemented),
    ("cluster/distribute", Implemented),
    ("cluster/nufa", Implemented),
    ("cluster/replicate", Implemented),
    ("cluster/switch", class::PLACEMENT),
    ("debug/delay-gen", Implemented),
    ("debug/error-gen", Implemented),
    ("debug/io-stats", Implemented),
    ("debug/trace", Implemented),
    ("features/access-control", Implemented),
    ("features/arbiter", Implemented),
    ("features/barrier", IDLE),
    ("features/bitrot-stub", Implemented),
    ("features/cdc", class::COMPRESSION),
    ("features/changelog", IDLE),
    ("features/cloudsync", class::CLOUDSYNC),
    ("features/index", Implemented),
    ("features/leases", IDLE),
    ("features/locks", Implemented),
    ("features/marker", Implemented),
    ("features/namespace", class::STATISTICS),
    ("features/quiesce", class::PROXY),
    ("features/quota", Implemented),
    ("features/read-only", Implemented),
    ("features/sdfs", class::SERIALIZER),
    ("features/selinux", Implemented),
    ("features/shard", Implemented),
    ("features/simple-quota", IDLE),
    ("features/snapview-client", Implemented),
    ("features/thin-arbiter", Implemented),
    ("features/trash", Implemented),
    ("features/upcall", Implemented),
    ("features/utime", Implemented),
    ("features/worm", Implemented),
    ("meta", class::STATISTICS),
    ("performance/io-cache", class::CACHES),
    ("performance/io-threads", class::THREADS),
    ("performance/md-cache", class::CACHES),
    ("performance/nl-cache", class::CACHES),
    ("performance/open-behind", class::CACHES),
    ("performance/quick-read", class::CACHES),
    ("performance/read-ahead", class::CACHES),
    ("performance/readdir-ahead", class::CACHES),
    ("performance/stat-prefetch", class::CACHES),
    ("performance/write-behind", class::CACHES),
    ("playground/template", NoEffect("it passes all calls on unchanged")),
    ("protocol/client", Implemented),
    ("protocol/server", Implemented),
    ("storage/posix", Implemented),
    ("system/posix-acl", Implemented),
];

const ASSERTION: Support = Support::Unsupported(Degraded, "a mount goes on while a brick is down");
const DAEMON_ARGUMENT: Support = NoEffect("Lockstep's daemons get this as an argument");
const FIXED_VALUE: Support = NoEffect("glusterd always writes the value that Lockstep uses");

/// Translator options that no volume option sets under that name: translator, name and support class. `*`
/// matches any text, and the first match wins. An unsupported option is accepted while it is off.
const GENERATED: &[(&str, &str, Support)] = &[
    ("cluster/disperse", "ec-read-mask", Implemented),
    ("cluster/disperse", "iam-self-heal-daemon", FIXED_VALUE),
    ("cluster/disperse", "redundancy", Implemented),
    ("cluster/distribute", "assert-no-child-down", ASSERTION),
    ("cluster/distribute", "commit-hash", DAEMON_ARGUMENT),
    ("cluster/distribute", "decommissioned-bricks", Implemented),
    ("cluster/distribute", "node-uuid", DAEMON_ARGUMENT),
    ("cluster/distribute", "read-freq-threshold", class::OBSOLETE),
    ("cluster/distribute", "rebalance-cmd", DAEMON_ARGUMENT),
    ("cluster/distribute", "write-freq-threshold", class::OBSOLETE),
    (
        "cluster/distribute",
        "rebalance-filter",
        Support::Unsupported(Degraded, "a rebalance considers every file"),
    ),
    (
        "cluster/distribute",
        "unhashed-sticky-bit",
        Support::Unsupported(Degraded, "misplaced files are not marked"),
    ),
    ("cluster/replicate", "*lk-trace", class::LOGGING),
    ("cluster/replicate", "afr-dirty-xattr", Implemented),
    ("cluster/replicate", "consistent-io", ASSERTION),
    ("cluster/replicate", "iam-nfs-daemon", DAEMON_ARGUMENT),
    (
        "cluster/replicate",
        "metadata-splitbrain-forced-heal",
        Support::Unsupported(Degraded, "no split brain is healed by force"),
    ),
    ("cluster/replicate", "node-uuid", DAEMON_ARGUMENT),
    ("cluster/replicate", "pre-op-compat", class::REPLICATION),
    ("cluster/replicate", "afr-pending-xattr", Implemented),
    ("cluster/replicate", "arbiter-count", Implemented),
    ("cluster/replicate", "iam-self-heal-daemon", FIXED_VALUE),
    ("cluster/replicate", "thin-arbiter", Implemented),
    ("cluster/replicate", "volume-id", Implemented),
    ("debug/io-stats", "log-level", class::LOGGING),
    ("debug/io-stats", "threads", class::THREADS),
    ("debug/io-stats", "unique-id", class::STATISTICS),
    ("debug/io-stats", "volume-id", class::STATISTICS),
    ("features/bitrot-stub", "bitrot", Implemented),
    ("features/bitrot-stub", "expiry-time", Implemented),
    ("features/bitrot-stub", "export", FIXED_VALUE),
    ("features/bitrot-stub", "scrub*", Implemented),
    ("features/changelog", "changelog-brick", class::FOR_CHANGELOG),
    ("features/changelog", "changelog-notification", NoEffect("bricks sign their files themselves")),
    ("features/index", "index-base", FIXED_VALUE),
    ("features/index", "xattrop-dirty-watchlist", FIXED_VALUE),
    ("features/index", "xattrop-pending-watchlist", FIXED_VALUE),
    ("features/index", "xattrop64-watchlist", Implemented),
    ("features/marker", "quota-version", Implemented),
    ("features/marker", "timestamp-file", class::FOR_CHANGELOG),
    ("features/marker", "volume-uuid", class::FOR_CHANGELOG),
    ("features/quota", "server-quota", Implemented),
    ("features/quota", "volume-uuid", Implemented),
    ("features/simple-quota", "no-distribute", class::FOR_SIMPLE_QUOTA),
    ("features/trash", "brick-path", Implemented),
    ("performance/*", "*", class::CACHES),
    ("protocol/*", "transport-type", Implemented),
    ("protocol/*", "transport.address-family", Implemented),
    ("protocol/*", "transport.socket.ssl-*", Implemented),
    ("protocol/client", "non-blocking-io", class::CONNECTIONS),
    ("protocol/client", "remote-port", Implemented),
    ("protocol/client", "rpc-timeout", class::CONNECTIONS),
    (
        "protocol/client",
        "testing.old-protocol",
        Support::Unsupported(Degraded, "the client speaks only protocol 400"),
    ),
    ("protocol/client", "transport.socket.keepalive", class::CONNECTIONS),
    ("protocol/client", "transport.socket.lowlat", class::CONNECTIONS),
    ("protocol/client", "transport.socket.nodelay", class::CONNECTIONS),
    ("protocol/client", "transport.socket.read-fail-log", class::LOGGING),
    ("protocol/client", "password", Implemented),
    ("protocol/client", "remote-host", Implemented),
    ("protocol/client", "remote-subvolume", Implemented),
    ("protocol/client", "username", Implemented),
    ("protocol/server", "strict-auth-accept", Implemented),
    ("protocol/client", "transport.listen-backlog", class::CONNECTIONS),
    ("protocol/server", "auth-path", FIXED_VALUE),
    ("protocol/server", "auth.addr.*.allow", Implemented),
    ("protocol/server", "auth.addr.*.reject", Implemented),
    ("protocol/server", "auth.login.*.ssl-allow", Implemented),
    ("protocol/server", "auth.login.*.allow", Implemented),
    ("protocol/server", "auth.login.*.password", Implemented),
    (
        "protocol/server",
        "transport.socket.bind-address",
        NoEffect("glusterd passes the address with --listen"),
    ),
    ("protocol/server", "transport.socket.listen-port", NoEffect("glusterd passes the port with --listen")),
    ("protocol/server", "auth.*", Support::Unsupported(Unsafe, "Lockstep does not know this access rule")),
    (
        "protocol/server",
        "rpc-auth.*",
        Support::Unsupported(Unsafe, "Lockstep does not know this access rule"),
    ),
    ("storage/posix", "directory", Implemented),
    ("storage/posix", "shared-brick-count", Implemented),
    ("storage/posix", "volume-id", Implemented),
];

/// Whether `text` matches `pattern`, in which one `*` stands for any text.
pub(crate) fn matches_pattern(pattern: &str, text: &str) -> bool {
    match pattern.split_once('*') {
        Some((start, end)) => text.strip_prefix(start).is_some_and(|rest| rest.ends_with(end)),
        None => pattern == text,
    }
}

/// How far Lockstep supports a translator such as `features/cdc`, or `None` if the translator is unknown.
pub fn translator_support(kind: &str) -> Option<Support> {
    TRANSLATORS.iter().find(|(known, _)| *known == kind).map(|(_, support)| *support)
}

/// `cluster/nufa` and `cluster/switch` extend `cluster/distribute`, and take its options.
pub(crate) fn base(kind: &str) -> &str {
    if ["cluster/nufa", "cluster/switch"].contains(&kind) { "cluster/distribute" } else { kind }
}

/// Finds the volume option behind `option NAME VALUE` in a translator of this type. Returns its key and its
/// support class with that value.
pub fn translator_option(kind: &str, name: &str, value: &str) -> Option<(&'static str, Support)> {
    let option = all().find(|option| {
        [kind, base(kind)].contains(&option.translator) && option.name.trim_start_matches('!') == name
    })?;
    Some((option.key, option.support_of(value)))
}

/// How far Lockstep supports a translator option that only `glusterd` writes, or `None` if the option is
/// unknown.
pub(crate) fn generated_option(kind: &str, name: &str, value: &str) -> Option<Support> {
    let (.., support) = GENERATED
        .iter()
        .find(|(kinds, names, _)| matches_pattern(kinds, base(kind)) && matches_pattern(names, name))?;
    if let Some(support) = tls::socket_support(name, value) {
        return Some(support);
    }
    let is_off = boolean(value) == Some(false);
    Some(if matches!(support, Support::Unsupported(..)) && is_off { NEUTRAL } else { *support })
}

/// Lists what Lockstep does not support in one translator of a volfile, including an unknown type and unknown
/// options.
pub fn unsupported_in(node: &Volume) -> Vec<Unsupported> {
    let kind = &node.kind;
    if let Some(found) = translator_support(kind).unwrap_or(UNKNOWN_TRANSLATOR).check(kind) {
        return vec![found];
    }
    let check = |(name, value): &(String, String)| match translator_option(kind, name, value) {
        Some((key, support)) => support.check(format_args!("{key}={value}")),
        // Omit the value: an unknown option may hold a secret.
        None => generated_option(kind, name, value)
            .unwrap_or(UNKNOWN_OPTION)
            .check(format_args!("option {name} of {kind}")),
    };
    node.options.iter().filter_map(check).collect()
}
