//! Checks whether Lockstep's client supports the options in its volfile and in `xlator-option=`.
//!
//! The support classes are those of [`options`]. The client also validates values, because a volfile can be
//! written by hand.

use gluster_format::volfile::Volume;
use support::Risk::{self, Degraded, Unsafe};
use support::Support::{self, Implemented};
use support::Unsupported;

use crate::options::translators::{base, generated_option};
use crate::options::{self, VolumeOption, class, translator_option, translator_support};

const PROTOCOL_CLIENT: &str = "protocol/client";
const REPLICATE: &str = "cluster/replicate";
const DISTRIBUTE: &str = "cluster/distribute";
const NUFA: &str = "cluster/nufa";
const DISPERSE: &str = "cluster/disperse";
const SHARD: &str = "features/shard";

/// The translators that decide where data is stored. An unknown option on one of them is unsafe.
const STORAGE_TRANSLATORS: [&str; 5] = [PROTOCOL_CLIENT, REPLICATE, DISTRIBUTE, DISPERSE, SHARD];

/// The translators in a supported volume's client volfile, apart from those that decide where data is stored.
const OTHER_TRANSLATORS: [&str; 11] = [
    "features/utime",
    "debug/io-stats",
    "performance/io-cache",
    "performance/io-threads",
    "performance/md-cache",
    "performance/nl-cache",
    "performance/open-behind",
    "performance/quick-read",
    "performance/read-ahead",
    "performance/readdir-ahead",
    "performance/write-behind",
];

/// Options that are implemented only for some values: translator, option, supported values, and the reason
/// for the limit.
const PARTLY_SUPPORTED: [(&str, &str, &[&str], &str); 3] = [
    (PROTOCOL_CLIENT, "transport-type", &["tcp", "socket", "tcp/client"], "the only transport is tcp"),
    (REPLICATE, "afr-dirty-xattr", &["trusted.afr.dirty"], "the dirty mark has a fixed name"),
    (REPLICATE, "arbiter-count", &["0", "1"], "a replica set has one arbiter at most"),
];

fn settable(kind: &str, name: &str) -> Option<&'static VolumeOption> {
    options::all().find(|option| option.translator == kind && option.name.trim_start_matches('!') == name)
}

/// How far Lockstep supports `option NAME VALUE` in a client translator of this type, or `None` if the option
/// is unknown.
pub fn support(kind: &str, name: &str, value: &str) -> Option<Support> {
    match PARTLY_SUPPORTED.iter().find(|row| (row.0, row.1) == (kind, name)) {
        Some((.., values, reason)) if !values.contains(&value) => Some(Support::Unsupported(Unsafe, reason)),
        _ => translator_option(kind, name, value)
            .map(|(_, class)| class)
            .or_else(|| generated_option(kind, name, value)),
    }
}

/// Returns the reason if the value is invalid for an option that the client implements.
fn validation_error(kind: &str, name: &str, value: &str) -> Option<String> {
    if (kind, name) == (PROTOCOL_CLIENT, "remote-port") {
        return value.parse::<u16>().is_err().then(|| "a port".to_owned());
    }
    let option = settable(kind, name).filter(|option| option.support == Implemented)?;
    option.check(value).err().map(|refusal| refusal.0)
}

/// The volume option that enables an unsupported translator, which the administrator must reset.
fn enabling_option(kind: &str) -> Option<&'static str> {
    let is_switch =
        |it: &&VolumeOption| it.translator == kind && matches!(it.support, Support::Unsupported(..));
    options::all().find(is_switch).map(|option| option.key)
}

/// Lists the settings of one translator in a client volfile that Lockstep does not support.
pub fn unsupported_in(node: &Volume) -> Vec<Unsupported> {
    if node.kind.starts_with("debug/") && !OTHER_TRANSLATORS.contains(&node.kind.as_str()) {
        return class::DEBUGGING.check(&node.kind).into_iter().collect();
    }
    if !STORAGE_TRANSLATORS.contains(&base(&node.kind)) {
        let name = |found: Unsupported| match enabling_option(&found.setting) {
            Some(key) => Unsupported { setting: format!("{key} ({})", found.setting), ..found },
            None => found,
        };
        return options::unsupported_in(node).into_iter().map(name).collect();
    }
    let translator = translator_support(&node.kind).and_then(|class| class.check(&node.kind));
    let unknown = Support::Unsupported(Unsafe, "Lockstep does not know this option");
    let check = |(name, value): &(String, String)| {
        let kind = base(&node.kind);
        // Omit the value: an option that `volume set` does not know may hold a secret.
        let setting = match settable(kind, name) {
            Some(option) => format!("{}={value}", option.key),
            None => format!("option {name} of {}", node.kind),
        };
        if let Some(problem) = validation_error(kind, name, value) {
            // The default applies instead. It can allow a split brain, cut files differently, or drop TLS.
            let is_unsafe = name.starts_with("quorum-") || name.contains("ssl") || kind == SHARD;
            let risk = if is_unsafe { Unsafe } else { Degraded };
            return Some(Unsupported { setting, reason: format!("its value is invalid: {problem}"), risk });
        }
        support(&node.kind, name, value).unwrap_or(unknown).check(setting)
    };
    translator.into_iter().chain(node.options.iter().filter_map(check)).collect()
}

/// Why an `xlator-option=` is rejected.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum OverrideError {
    /// No translator has an option of this name.
    Unknown,
    /// Lockstep does not implement the option. Holds the risk of ignoring it and the reason.
    Unsupported(Risk, &'static str),
    /// The value is invalid, for the given reason.
    Invalid(String),
}

/// Validates `xlator-option=PATTERN.NAME=VALUE` without a volfile.
///
/// # Errors
/// If the option is unknown or unsupported, or its value is invalid.
pub fn check_override(pattern: &str, name: &str, value: &str) -> Result<(), OverrideError> {
    // The performance translators accept any option, so an unknown option counts as theirs only if the
    // pattern names one of them.
    let has_option = |kind: &&str| {
        let is_named = kind.split_once('/').is_some_and(|(_, suffix)| pattern.contains(suffix));
        !kind.starts_with("performance/") || is_named || settable(kind, name).is_some()
    };
    let mut kinds = STORAGE_TRANSLATORS.into_iter().chain([NUFA]).chain(OTHER_TRANSLATORS).filter(has_option);
    match kinds.find_map(|kind| Some((kind, support(kind, name, value)?))).ok_or(OverrideError::Unknown)? {
        (_, Support::Unsupported(risk, reason)) => Err(OverrideError::Unsupported(risk, reason)),
        (kind, _) => {
            validation_error(kind, name, value).map_or(Ok(()), |problem| Err(OverrideError::Invalid(problem)))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(kind: &str, name: &str, value: &str) -> Vec<(String, Risk)> {
        let found = unsupported_in(&Volume::new("v", kind).option(name, value));
        found.into_iter().map(|found| (found.setting, found.risk)).collect()
    }

    #[test]
    fn what_could_change_the_stored_data_is_unsafe() {
        for (kind, name, value, setting) in [
            ("features/cdc", "mode", "client", "network.compression (features/cdc)"),
            (SHARD, "shard-block-size", "1KB", "features.shard-block-size=1KB"),
            ("encryption/crypt", "master-key", "secret", "encryption/crypt"),
            (REPLICATE, "arbiter-count", "2", "option arbiter-count of cluster/replicate"),
            (REPLICATE, "afr-dirty-xattr", "trusted.other", "option afr-dirty-xattr of cluster/replicate"),
            (REPLICATE, "quorum-type", "most", "cluster.quorum-type=most"),
            (DISTRIBUTE, "novelty", "secret", "option novelty of cluster/distribute"),
            (DISTRIBUTE, "xattr-name", "trusted.other", "cluster.dht-xattr-name=trusted.other"),
            (PROTOCOL_CLIENT, "transport-type", "rdma", "option transport-type of protocol/client"),
        ] {
            assert_eq!(found(kind, name, value), [(setting.to_owned(), Unsafe)]);
        }
    }

    #[test]
    fn tuning_and_neutral_values_pass() {
        for (kind, name, value) in [
            ("performance/readdir-ahead", "performance.readdir-ahead", "on"),
            (NUFA, "local-volume-name", "v-client-1"),
            (REPLICATE, "consistent-io", "no"),
            (REPLICATE, "arbiter-count", "1"),
            (PROTOCOL_CLIENT, "transport-type", "tcp"),
            (PROTOCOL_CLIENT, "remote-port", "49152"),
            (PROTOCOL_CLIENT, "transport.socket.nodelay", "on"),
        ] {
            assert_eq!(found(kind, name, value), [], "{name}");
        }
    }

    #[test]
    fn a_client_runs_no_debugging_translator() {
        assert_eq!(found("debug/error-gen", "failure", "5"), [("debug/error-gen".to_owned(), Degraded)]);
    }

    #[test]
    fn a_placement_policy_does_not_hide_the_options_below_it() {
        let risks: Vec<Risk> =
            found("cluster/switch", "xattr-name", "other").into_iter().map(|found| found.1).collect();
        assert_eq!(risks, [Degraded, Unsafe]);
    }
}
