//! Volume options. One table drives `volume set`, `volume reset`, `volume get` and volfile generation.

mod check;
pub(crate) mod class;
mod modes;
mod nearest;
mod release;
mod table;
pub(crate) mod tls;
pub(crate) mod translators;

use support::Support;

pub use check::{boolean, seconds, size_bytes};
pub use modes::DEBUG_POSITIONS;
pub use release::{OP_VERSION_10, OP_VERSION_11, Release, op_versions, raises_op_versions};
pub use table::TABLE;
pub(crate) use translators::matches_pattern;
pub use translators::{translator_option, translator_support, unsupported_in};

use crate::Refusal;

/// The prefix of user-defined keys, which GlusterFS stores without interpreting.
const USER: &str = "user.";

/// One row of the volume option table.
#[derive(Clone, Copy, Debug)]
pub struct VolumeOption {
    /// The key for `volume set`, as `domain.name`. Several rows can share a key.
    pub key: &'static str,
    /// The type of the translator that receives the option.
    pub translator: &'static str,
    /// The option's name in the volfile. A leading `!` marks an option that controls volfile generation
    /// instead.
    pub name: &'static str,
    pub default: Default,
    /// The values that `volume set` accepts.
    pub value_type: ValueType,
    /// The op-version that introduced the option.
    pub since: Since,
    /// Whether the option is implemented, accepted without effect, or unsupported. [`Self::support_of`] also
    /// takes the value into account.
    pub support: Support,
}

/// The classification of an option value that leaves an unsupported feature switched off: it is accepted and
/// has no effect.
pub(crate) const NEUTRAL: Support = Support::NoEffect("this value asks for nothing that Lockstep lacks");

impl VolumeOption {
    /// The one value that is accepted although the option is unsupported: its default, or `off`.
    pub fn neutral_value(&self) -> Option<&'static str> {
        match (self.default, self.value_type) {
            (Default::Volfile(value) | Default::Translator(value), _) => Some(value),
            (_, ValueType::Boolean) => Some("off"),
            _ => (self.key == "config.transport").then_some("tcp"),
        }
    }

    /// Whether the option with this value is implemented, accepted without effect, or unsupported.
    pub fn support_of(&self, value: &str) -> Support {
        let is_same =
            |neutral: &str| neutral == value || boolean(neutral).is_some_and(|on| boolean(value) == Some(on));
        match self.support {
            Support::Unsupported(..) if self.neutral_value().is_some_and(is_same) => NEUTRAL,
            support => (tls::support(self.name.trim_start_matches('!'), value))
                .or_else(|| modes::support(self.name, value))
                .unwrap_or(support),
        }
    }
}

/// The options of GlusterFS 10.3 and 11.1.
pub fn all() -> impl Iterator<Item = &'static VolumeOption> {
    TABLE.iter()
}

/// How far Lockstep supports a volume option with this value, or `None` if the full key is unknown.
pub fn support(key: &str, value: &str) -> Option<Support> {
    match key.strip_prefix(USER) {
        Some("smb" | "cifs") if boolean(value) == Some(true) => Some(class::SAMBA),
        Some(name) if name.starts_with("xlator.") => Some(class::CUSTOM_TRANSLATOR),
        Some(_) => Some(Support::Implemented),
        None => all().find(|option| option.key == key).map(|option| option.support_of(value)),
    }
}

/// An option's default, and where it comes from.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Default {
    /// glusterd's default, which is written into every volfile.
    Volfile(&'static str),
    /// The translator's built-in default, which is not written into volfiles.
    Translator(&'static str),
    /// The volume option has no default value, so `gluster volume get` shows `(null)`.
    Absent,
    /// No default, and `volume get VOLUME all` omits the option.
    Unlisted,
}

/// The type and range of an option's values.
#[derive(Clone, Copy, Debug)]
pub enum ValueType {
    /// The volume option accepts any string.
    Any,
    /// The volume option accepts `on`, `off` or one of their synonyms.
    Boolean,
    /// The volume option accepts an integer between these bounds, inclusive.
    Int(i64, i64),
    /// The volume option accepts a size between these bounds in bytes, written with an optional unit.
    Size(i64, i64),
    /// The volume option accepts a duration between these bounds in seconds, written with an optional unit.
    Seconds(i64, i64),
    /// The volume option accepts a percentage from 0 to 100.
    Percent,
    /// The volume option accepts a percentage or a size.
    PercentOrSize,
    /// The volume option accepts an absolute path.
    Path,
    /// The volume option accepts a comma-separated list of host names and addresses, with wildcards.
    Addresses,
    /// The volume option accepts one of these words, in upper or lower case.
    OneOf(&'static [&'static str]),
}

/// The op-version that an option requires.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Since {
    /// Only the servers must support this op-version. Clients can be older.
    Bricks(u32),
    /// The volume option requires this op-version on both the servers and the clients.
    Clients(u32),
}

const fn row(
    key: &'static str,
    translator: &'static str,
    name: &'static str,
    default: Default,
    value_type: ValueType,
    since: Since,
    support: Support,
) -> VolumeOption {
    VolumeOption { key, translator, name, default, value_type, since, support }
}

/// Resolves a typed key to its full form. The domain can be omitted if the name is unambiguous. Any key that
/// starts with `user.` is valid.
///
/// # Errors
/// If there is no such option. The message suggests the nearest key.
pub fn key(typed: &str) -> Result<&str, Refusal> {
    let found = if typed.starts_with(USER) {
        Some(typed)
    } else if typed.contains('.') {
        all().find(|option| option.key == typed).map(|option| option.key)
    } else {
        let mut same = all().map(|option| option.key).filter(|key| {
            let (_, name) = key.split_once('.').unwrap_or(("", key));
            name == typed
        });
        same.next().filter(|first| same.all(|other| other == *first))
    };
    found.ok_or_else(|| no_such_key(typed, Release::V10))
}

/// Like [`key`], but also refuses a key that `release` has dropped.
///
/// # Errors
/// If there is no such option. The message suggests the nearest key.
pub fn key_in(typed: &str, release: Release) -> Result<&str, Refusal> {
    key(typed).ok().filter(|key| !release.has_dropped(key)).ok_or_else(|| no_such_key(typed, release))
}

fn no_such_key(typed: &str, release: Release) -> Refusal {
    Refusal(format!("option : {typed} does not exist\nDid you mean {}?", nearest::nearest(typed, release)))
}

/// The key's value among the options in `set`, or else the default that is written into every volfile.
pub fn value<'a>(set: &'a [(String, String)], key: &str) -> Option<&'a str> {
    let own = set.iter().find(|(name, _)| name == key).map(|(_, value)| value.as_str());
    own.or_else(|| {
        TABLE.iter().filter(|option| option.key == key).find_map(|option| match option.default {
            Default::Volfile(value) => Some(value),
            _ => None,
        })
    })
}

/// Whether the key's [`value`] is a true boolean.
pub fn is_on(set: &[(String, String)], key: &str) -> bool {
    value(set, key).and_then(boolean) == Some(true)
}

/// The rows of `volume get VOLUME KEY`, where KEY can be `all`.
///
/// # Errors
/// If there is no such option.
pub fn list(
    set: &[(String, String)],
    typed: &str,
    release: Release,
) -> Result<Vec<(String, String)>, Refusal> {
    let default = |option: &VolumeOption| shown_default(release.default_of(option));
    if typed != "all" {
        let key = key_in(typed, release)?;
        if let Some((_, value)) = set.iter().find(|(own, _)| own == key) {
            return Ok(vec![(key.to_owned(), value.clone())]);
        }
        let row = all().find(|option| option.key == key);
        return Ok(vec![(key.to_owned(), row.and_then(default).unwrap_or_else(|| "(null)".into()))]);
    }
    let rows = all().filter(|option| release.has(option)).filter_map(|option| {
        if let Some((_, value)) = set.iter().find(|(key, _)| key == option.key) {
            return (option.default != Default::Unlisted).then(|| (option.key.to_owned(), value.clone()));
        }
        Some((option.key.to_owned(), default(option)?))
    });
    Ok(rows.collect())
}

fn shown_default(default: Default) -> Option<String> {
    match default {
        Default::Volfile(value) => Some(value.to_owned()),
        Default::Translator(value) => Some(format!("{value} (DEFAULT)")),
        Default::Absent => Some("(null) (DEFAULT)".to_owned()),
        Default::Unlisted => None,
    }
}

/// The pool-wide options and their defaults, in upstream's order (`valid_all_vol_opts`).
pub const GLOBAL_OPTIONS: [(&str, &str); 10] = [
    ("cluster.server-quorum-ratio", "51 (DEFAULT)"),
    ("cluster.enable-shared-storage", "disable (DEFAULT)"),
    (OP_VERSION, "100000"),
    (MAX_OP_VERSION, "110000"),
    ("cluster.brick-multiplex", "disable (DEFAULT)"),
    ("cluster.max-bricks-per-process", "250 (DEFAULT)"),
    ("glusterd.vol_count_per_thread", "100 (DEFAULT)"),
    ("cluster.localtime-logging", "disable (DEFAULT)"),
    ("cluster.daemon-log-level", "INFO (DEFAULT)"),
    ("cluster.brick-graceful-cleanup", "disable (DEFAULT)"),
];

/// Whether `key` is that of a pool-wide option.
pub fn is_global(key: &str) -> bool {
    GLOBAL_OPTIONS.iter().any(|(own, _)| *own == key)
}

/// Without this option, a sharded file ends after its first shard. With it, other files stay readable.
pub const SHARD: &str = "features.shard";

/// A pool-wide key that can be read but not set.
pub const MAX_OP_VERSION: &str = "cluster.max-op-version";

/// The pool-wide key that reads and raises the pool's op-version. It is not stored among the options.
pub const OP_VERSION: &str = "cluster.op-version";

/// The rows of `volume get all KEY`, where KEY can be `all`.
///
/// # Errors
/// If there is no such pool-wide option.
pub fn list_global(set: &[(String, String)], typed: &str) -> Result<Vec<(String, String)>, Refusal> {
    let only = if typed == "all" { None } else { Some(key(typed)?) };
    let wanted: Vec<_> =
        GLOBAL_OPTIONS.into_iter().filter(|(key, _)| only.is_none_or(|only| only == *key)).collect();
    if wanted.is_empty() {
        return Refusal::new("Not a valid option for all volumes");
    }
    let value = |key: &str, default: &str| {
        set.iter().find(|(own, _)| own == key).map_or(default, |(_, value)| value).to_owned()
    };
    Ok(wanted.into_iter().map(|(key, default)| (key.to_owned(), value(key, default))).collect())
}

#[cfg(test)]
mod tests {
    use super::{TABLE, is_on, key, list};

    #[test]
    fn keys_with_and_without_their_domain() {
        assert_eq!(key("cluster.eager-lock").as_deref(), Ok("cluster.eager-lock"));
        assert_eq!(key("root-squash").as_deref(), Ok("server.root-squash"));
        assert!(key("eager-lock").is_err(), "the name exists in both cluster and disperse");
        let refusal = key("nosuch.option").expect_err("no such option").0;
        assert_eq!(refusal, "option : nosuch.option does not exist\nDid you mean auth.allow?");
    }

    #[test]
    fn defaults_pass_validation() {
        for option in TABLE {
            if let super::Default::Volfile(value) | super::Default::Translator(value) = option.default
                && !value.is_empty()
                // Upstream would reject its own defaults for these keys.
                && !["cluster.server-quorum-type", "changelog.changelog-dir"].contains(&option.key)
            {
                option.check(value).unwrap_or_else(|refusal| panic!("{}: {refusal}", option.key));
            }
        }
    }

    #[test]
    fn a_set_value_overrides_the_default() {
        let set = [("performance.write-behind".to_owned(), "off".to_owned())];
        assert!(!is_on(&set, "performance.write-behind") && is_on(&[], "performance.write-behind"));
        let row = |typed: &str| {
            list(&set, typed, super::Release::V10).expect("options").into_iter().find(|row| row.0 == set[0].0)
        };
        assert_eq!((row("all"), row("write-behind")), (Some(set[0].clone()), Some(set[0].clone())));
    }
}
