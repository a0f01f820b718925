//! What a configuration uses that Lockstep does not serve, and which processes must not run because of it.
//!
//! [`Pool::apply`] never looks at this: a log that an earlier release wrote has to replay the same on every server. The
//! server that takes a command checks it before the change is proposed.

use support::{Risk, Support, Unsupported};

use crate::Refusal;
use crate::options;
use crate::pool::{Pool, Volume};
use crate::store::File;

/// The part of Lockstep that would ignore a setting.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Part {
    /// `glusterd` itself.
    Management,
    /// Mounts only. Bricks, self-heal and rebalance work below the feature.
    Mounts,
    /// Mounts, self-heal and rebalance.
    Clients,
    /// Bricks, and with them everything above.
    Bricks,
}

/// An unsupported setting that is in use.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Finding {
    /// The setting, and what Lockstep lacks.
    pub setting: Unsupported,
    /// What would ignore it.
    pub part: Part,
}

impl Finding {
    /// The finding for a key of a file, if it is unsupported with this value.
    pub fn of(file: File, key: &str, value: &str) -> Option<Self> {
        let setting: Unsupported = file.support(key, value)?.check(format_args!("{key}={value}"))?;
        let part: Part = match (file, key) {
            (File::Daemon | File::Options, _) => Part::Management,
            (_, "features.shard") => Part::Mounts,
            (_, "client.ssl" | "cluster.dht-xattr-name" | "thin_arbiter_count") => Part::Clients,
            _ => Part::Bricks,
        };
        Some(Self { setting, part })
    }
}

/// One line for each finding.
pub fn lines(findings: &[Finding]) -> String {
    findings.iter().map(|finding| finding.setting.to_string()).collect::<Vec<String>>().join("\n")
}

fn find<'a>(file: File, pairs: impl IntoIterator<Item = &'a (String, String)>) -> Vec<Finding> {
    pairs.into_iter().filter_map(|(key, value)| Finding::of(file, key, value)).collect()
}

/// The keys that neither GlusterFS 10.3 nor 11.1 knows. Both ignore such a key, so it prevents nothing, and is kept.
fn unknown(file: File, pairs: &[(String, String)]) -> Vec<Unsupported> {
    const UNKNOWN: Support =
        Support::Unsupported(Risk::Degraded, "Lockstep does not know this key, and only keeps it");
    let keys = pairs.iter().filter(|(key, value)| file.support(key, value).is_none());
    keys.filter_map(|(key, _)| UNKNOWN.check(key)).collect()
}

impl Volume {
    /// What it uses that Lockstep does not serve.
    pub fn findings(&self) -> Vec<Finding> {
        find(File::Info, self.preserved.iter().chain(&self.options))
    }

    /// The findings that keep this part of Lockstep from serving it.
    pub fn holds(&self, part: Part) -> Vec<Finding> {
        let mut findings: Vec<Finding> = self.findings();
        findings.retain(|finding| finding.setting.risk == Risk::Unsafe && finding.part >= part);
        findings
    }

    /// Whether this part of Lockstep must not serve it.
    pub fn is_held(&self, part: Part) -> bool {
        !self.holds(part).is_empty()
    }

    /// Whether its bricks are arranged in a way that Lockstep's volfiles cannot describe.
    pub fn has_foreign_layout(&self) -> bool {
        find(File::Info, &self.preserved).iter().any(|finding| finding.setting.risk == Risk::Unsafe)
    }

    /// Its stored keys that have no class.
    pub fn unknown_keys(&self) -> Vec<Unsupported> {
        unknown(File::Info, &self.options)
    }
}

impl Pool {
    /// The options of the whole pool that Lockstep does not serve.
    pub fn findings(&self) -> Vec<Finding> {
        find(File::Options, &self.options)
    }

    /// The stored keys of the whole pool that have no class.
    pub fn unknown_keys(&self) -> Vec<Unsupported> {
        unknown(File::Options, &self.options)
    }
}

/// Checks the keys and values of a `volume set`, as typed. Mistyped ones are left to [`Pool::apply`], which has
/// GlusterFS's words for them.
///
/// # Errors
/// If any of them is unsupported.
pub fn check_set(typed: &[(String, String)]) -> Result<(), Refusal> {
    let check = |(typed, value): &(String, String)| {
        let key: &str = options::key(typed).ok()?;
        let is_valid: bool = options::all().all(|option| option.key != key || option.check(value).is_ok());
        Finding::of(File::Info, key, value).filter(|_| is_valid)
    };
    let found: Vec<Finding> = typed.iter().filter_map(check).collect();
    if found.is_empty() { Ok(()) } else { Refusal::new(lines(&found)) }
}
