//! Finds the settings of a configuration that Lockstep does not support, and decides which processes must not
//! run because of them.
//!
//! `Pool::apply` never consults these checks, because a log written by an earlier release must replay
//! identically on every server. The server that receives a command checks it before proposing the change.

use support::{Risk, Support, Unsupported};

use crate::Refusal;
use crate::options;
use crate::store::FileKind;

/// The part of Lockstep that would ignore an unsupported setting. The variants are ordered: each one also
/// covers the processes of the earlier ones.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Component {
    /// The unsupported GlusterFS setting affects only `glusterd`, and no brick or client.
    Management,
    /// The unsupported GlusterFS setting affects all clients of the bricks: mounts, self-heal daemons and
    /// rebalance processes.
    Clients,
    /// The unsupported GlusterFS setting affects the bricks, and therefore also all their clients.
    Bricks,
}

/// An unsupported setting that is in use.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Finding {
    /// The GlusterFS setting that Lockstep does not support, with the reason and the risk of ignoring it.
    pub setting: Unsupported,
    /// The part of Lockstep (such as `glusterd`, the mounts or the bricks) that would ignore the unsupported
    /// setting.
    pub component: Component,
}

impl Finding {
    /// Describes the unsupported setting, if this key of a store file is unsupported with this value.
    pub fn of(file: FileKind, key: &str, value: &str) -> Option<Self> {
        let setting = file.support(key, value)?.check(format_args!("{key}={value}"))?;
        let component = match (file, key) {
            (FileKind::Daemon | FileKind::Options, _) => Component::Management,
            (_, "cluster.dht-xattr-name") => Component::Clients,
            _ => Component::Bricks,
        };
        Some(Self { setting, component })
    }
}

/// Whether another option of the volume gives this unsupported one its effect. Lockstep's journal of geo-replication takes
/// the place of the changelog.
pub fn is_replaced(key: &str, is_on: impl Fn(&str) -> bool) -> bool {
    key == "changelog.changelog" && is_on("geo-replication.indexing")
}

/// Formats a list of unsupported settings, one per line.
pub fn lines(findings: &[Finding]) -> String {
    findings.iter().map(|finding| finding.setting.to_string()).collect::<Vec<String>>().join("\n")
}

/// Lists the unsupported settings among the key and value pairs of a store file.
pub fn find<'a>(file: FileKind, pairs: impl IntoIterator<Item = &'a (String, String)>) -> Vec<Finding> {
    pairs.into_iter().filter_map(|(key, value)| Finding::of(file, key, value)).collect()
}

/// Lists the keys that neither GlusterFS 10.3 nor 11.1 knows. Both ignore such keys, so Lockstep preserves
/// them and blocks nothing.
pub fn unknown_keys(file: FileKind, pairs: &[(String, String)]) -> Vec<Unsupported> {
    const UNKNOWN: Support =
        Support::Unsupported(Risk::Degraded, "Lockstep does not know this key, and only keeps it");
    let keys = pairs.iter().filter(|(key, value)| file.support(key, value).is_none());
    keys.filter_map(|(key, _)| UNKNOWN.check(key)).collect()
}

/// Checks the keys and values of a `volume set` for unsupported settings. Unknown keys and invalid values are
/// left to `Pool::apply`, which rejects them in GlusterFS's wording.
///
/// # Errors
/// If any setting is unsupported.
pub fn check_set(typed: &[(String, String)]) -> Result<(), Refusal> {
    let check = |(typed, value): &(String, String)| {
        let key = options::key(typed).ok()?;
        let is_valid = options::all().all(|option| option.key != key || option.check(value).is_ok());
        Finding::of(FileKind::Info, key, value).filter(|_| is_valid)
    };
    let found: Vec<Finding> = typed.iter().filter_map(check).collect();
    if found.is_empty() { Ok(()) } else { Refusal::new(lines(&found)) }
}
