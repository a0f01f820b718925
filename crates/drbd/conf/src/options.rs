//! The table of all options, with their section, DRBD 8.3 name, type and limits.
//!
//! Upstream: drbd.conf(5) of 8.3 and 8.4, `drbd_limits.h`, and the enums of `linux/drbd.h`. The parser, the
//! dumps and the command lines all use this table.

use support::Support;

use super::value::Scale;

/// The drbd.conf section, or the command, that an option belongs to.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Section {
    Net,
    Disk,
    Options,
    Startup,
    Handlers,
    /// The options of the `resize` command, which do not appear in drbd.conf.
    Resize,
    /// The options of `create-md`, which do not appear in drbd.conf.
    MetaData,
}

impl Section {
    /// The keyword that opens this section in drbd.conf. For options that exist only on a command line, it is
    /// the name of that command.
    pub fn name(self) -> &'static str {
        match self {
            Self::Net => "net",
            Self::Disk => "disk",
            Self::Options => "options",
            Self::Startup => "startup",
            Self::Handlers => "handlers",
            Self::Resize => "resize",
            Self::MetaData => "create-md",
        }
    }
}

/// An option's type, with its limits and default.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Kind {
    /// A number. The inclusive limits and the default are in units of `scale`.
    Number {
        min: u64,
        max: u64,
        /// The value if the option is not set.
        default: u64,
        /// The unit of a number without a suffix.
        scale: Scale,
        /// The unit's name for messages; empty for plain counts.
        unit: &'static str,
    },
    /// `yes` or `no`. The option without a value means `yes`.
    Flag {
        /// The value if the option is not set.
        default: bool,
        /// Whether DRBD 8.3 turned this option off with the statement `no-NAME;`.
        negated_83: bool,
    },
    /// One of these keywords, each with upstream's numeric value. The first is the default.
    Choice(&'static [(&'static str, u32)]),
    /// The replication protocol: `A`, `B` or `C`, in either case.
    Protocol,
    /// Another device: `RESOURCE` or `RESOURCE/VOLUME` in drbd.conf; a minor, or -1 for none, for drbdsetup.
    Device,
    /// Any text of at most `bytes_max` bytes.
    Text { bytes_max: usize },
    /// An obsolete option that is parsed and discarded, as in drbd-utils.
    Obsolete,
}

#[derive(Debug)]
pub struct OptionDef {
    /// The option's name in DRBD 8.4.
    pub name: &'static str,
    /// The option's section in DRBD 8.4.
    pub section: Section,
    /// The option's type, limits and default.
    pub kind: Kind,
    /// Whether DRBD 8.3 had the option in the `syncer` section.
    pub syncer_83: bool,
    /// The option's name in DRBD 8.3, if it differs.
    pub name_83: Option<&'static str>,
    /// Whether Lockstep implements the option, or why it has no effect.
    pub support: Support,
}

impl OptionDef {
    pub(crate) const fn new(section: Section, name: &'static str, kind: Kind) -> Self {
        Self { name, section, kind, syncer_83: false, name_83: None, support: Support::Implemented }
    }

    pub(crate) const fn no_effect(self, reason: &'static str) -> Self {
        Self { support: Support::NoEffect(reason), ..self }
    }

    const fn syncer(self) -> Self {
        Self { syncer_83: true, ..self }
    }

    const fn formerly(self, name_83: &'static str) -> Self {
        Self { name_83: Some(name_83), ..self }
    }

    /// Whether the option's value must be hidden in output.
    pub fn is_secret(&self) -> bool {
        self.name == "shared-secret"
    }

    /// Whether `word` is this option's name in DRBD 8.3 or 8.4.
    pub fn is_named(&self, word: &str) -> bool {
        self.name == word || self.name_83 == Some(word)
    }
}

/// Looks up an option of `section` by its DRBD 8.3 or 8.4 name.
pub fn find(section: Section, word: &str) -> Option<&'static OptionDef> {
    OPTIONS.iter().chain(COMMAND_OPTIONS).find(|option| option.section == section && option.is_named(word))
}

/// Looks up an option of DRBD 8.3's `syncer` section.
pub fn find_syncer(word: &str) -> Option<&'static OptionDef> {
    OPTIONS.iter().find(|option| option.syncer_83 && option.is_named(word))
}

/// Looks up the flag that a DRBD 8.3 keyword such as `no-disk-barrier` turns off.
pub fn find_negated(section: Section, word: &str) -> Option<&'static OptionDef> {
    let name = word.strip_prefix("no-")?;
    find(section, name).filter(|option| matches!(option.kind, Kind::Flag { negated_83: true, .. }))
}

/// Looks up a drbd.conf option in any section.
pub fn find_anywhere(word: &str) -> Option<&'static OptionDef> {
    OPTIONS.iter().find(|option| option.is_named(word))
}

pub fn of_section(section: Section) -> impl Iterator<Item = &'static OptionDef> {
    OPTIONS.iter().chain(COMMAND_OPTIONS).filter(move |option| option.section == section)
}

pub fn names(section: Section) -> impl Iterator<Item = &'static str> {
    of_section(section).map(|option| option.name)
}

/// The options of DRBD 9 that are always refused, listed to give a better error than "unknown option".
pub const ONLY_IN_9: &[&str] = &[
    "block-size",
    "discard-granularity",
    "disconnected",
    "drbd8-api-compatibility",
    "load-balance-paths",
    "peer-tiebreaker",
    "rdma-ctrl-rcvbuf-size",
    "rdma-ctrl-sndbuf-size",
    "resync-without-replication",
    "tiebreaker",
    "tls-certificate",
    "tls-keyring",
    "tls-privkey",
];

const fn number(min: u64, max: u64, default: u64, scale: Scale, unit: &'static str) -> Kind {
    Kind::Number { min, max, default, scale, unit }
}

const fn count(min: u64, max: u64, default: u64) -> Kind {
    number(min, max, default, Scale::One, "")
}

const fn tenths(min: u64, max: u64, default: u64) -> Kind {
    number(min, max, default, Scale::One, "tenths of a second")
}

const fn seconds(min: u64, max: u64, default: u64) -> Kind {
    number(min, max, default, Scale::One, "seconds")
}

const fn flag(default: bool) -> Kind {
    Kind::Flag { default, negated_83: false }
}

const fn flag_negated_83(default: bool) -> Kind {
    Kind::Flag { default, negated_83: true }
}

const fn text(bytes_max: usize) -> Kind {
    Kind::Text { bytes_max }
}

const fn net(name: &'static str, kind: Kind) -> OptionDef {
    OptionDef::new(Section::Net, name, kind)
}

const fn disk(name: &'static str, kind: Kind) -> OptionDef {
    OptionDef::new(Section::Disk, name, kind)
}

const fn handler(name: &'static str) -> OptionDef {
    OptionDef::new(Section::Handlers, name, text(255))
}

const OBSOLETE: &str = "the kernel's DRBD 8.4 ignores it, too";

/// Maximum length of a secret or of an algorithm's name (`SHARED_SECRET_MAX`).
const SECRET_BYTES_MAX: usize = 64;

const RATE_MAX_KIB_PER_S: u64 = 4 << 20;
const AL_EXTENTS_MIN: u64 = 67;
const AL_EXTENTS_MAX: u64 = 0xfffe;
const AL_EXTENTS_DEFAULT: u64 = 1237;
const SOCKET_BUFFER_BYTES_MAX: u64 = 10 << 20;
const WFC_TIMEOUT_S_MAX: u64 = 300_000;

/// The `after-sb-0pri` policies, with their values in `enum drbd_after_sb_p`.
const AFTER_SB_0PRI: &[(&str, u32)] = &[
    ("disconnect", 0),
    ("discard-younger-primary", 1),
    ("discard-older-primary", 2),
    ("discard-zero-changes", 3),
    ("discard-least-changes", 4),
    ("discard-local", 5),
    ("discard-remote", 6),
];

const AFTER_SB_1PRI: &[(&str, u32)] = &[
    ("disconnect", 0),
    ("consensus", 7),
    ("discard-secondary", 8),
    ("call-pri-lost-after-sb", 9),
    ("violently-as0p", 10),
];

const AFTER_SB_2PRI: &[(&str, u32)] =
    &[("disconnect", 0), ("call-pri-lost-after-sb", 9), ("violently-as0p", 10)];

const READ_BALANCING: &[(&str, u32)] = &[
    ("prefer-local", 0),
    ("prefer-remote", 1),
    ("round-robin", 2),
    ("least-pending", 3),
    ("when-congested-remote", 4),
    ("32K-striping", 5),
    ("64K-striping", 6),
    ("128K-striping", 7),
    ("256K-striping", 8),
    ("512K-striping", 9),
    ("1M-striping", 10),
];

const fn al_stripes(section: Section) -> OptionDef {
    OptionDef::new(section, "al-stripes", count(1, 1024, 1))
}

const fn al_stripe_size(section: Section) -> OptionDef {
    OptionDef::new(section, "al-stripe-size-kB", number(4, 16_777_216, 32, Scale::Kib, "KiB"))
}

/// The options of `resize` and `create-md`, which drbd.conf does not have.
pub static COMMAND_OPTIONS: &[OptionDef] = &[
    OptionDef::new(Section::Resize, "size", number(0, 2 << 40, 0, Scale::Sectors, "sectors")),
    OptionDef::new(Section::Resize, "assume-peer-has-space", flag(false)),
    OptionDef::new(Section::Resize, "assume-clean", flag(false)),
    al_stripes(Section::Resize),
    al_stripe_size(Section::Resize),
    OptionDef::new(Section::MetaData, "peer-max-bio-size", number(0, 1 << 20, 0, Scale::One, "bytes")),
    al_stripes(Section::MetaData),
    al_stripe_size(Section::MetaData),
];

/// Every drbd.conf option, in the order in which drbd-utils lists them.
pub static OPTIONS: &[OptionDef] = &[
    net("protocol", Kind::Protocol),
    net("timeout", tenths(1, 600, 60)),
    net("max-epoch-size", count(1, 20_000, 2048)),
    net("max-buffers", count(32, 131_072, 2048)),
    net("unplug-watermark", count(1, 131_072, 128)).no_effect(OBSOLETE),
    net("connect-int", seconds(1, 120, 10)),
    net("ping-int", seconds(1, 120, 10)),
    net("sndbuf-size", number(0, SOCKET_BUFFER_BYTES_MAX, 0, Scale::One, "bytes")),
    net("rcvbuf-size", number(0, SOCKET_BUFFER_BYTES_MAX, 0, Scale::One, "bytes")),
    net("ko-count", count(0, 200, 7)),
    net("allow-two-primaries", flag(false)),
    net("cram-hmac-alg", text(SECRET_BYTES_MAX)),
    net("shared-secret", text(SECRET_BYTES_MAX)),
    net("after-sb-0pri", Kind::Choice(AFTER_SB_0PRI)),
    net("after-sb-1pri", Kind::Choice(AFTER_SB_1PRI)),
    net("after-sb-2pri", Kind::Choice(AFTER_SB_2PRI)),
    net("always-asbp", flag(false)),
    net("rr-conflict", Kind::Choice(&[("disconnect", 0), ("call-pri-lost", 9), ("violently", 10)])),
    net("ping-timeout", tenths(1, 300, 5)),
    net("data-integrity-alg", text(SECRET_BYTES_MAX)),
    net("tcp-cork", flag_negated_83(true)),
    net("on-congestion", Kind::Choice(&[("block", 0), ("pull-ahead", 1), ("disconnect", 2)])),
    net("congestion-fill", number(0, 10 << 21, 0, Scale::Sectors, "sectors")),
    net("congestion-extents", count(AL_EXTENTS_MIN, AL_EXTENTS_MAX, AL_EXTENTS_DEFAULT)),
    net("csums-alg", text(SECRET_BYTES_MAX)).syncer(),
    net("csums-after-crash-only", flag(false)),
    net("verify-alg", text(SECRET_BYTES_MAX)).syncer(),
    net("use-rle", flag(true)).syncer(),
    net("socket-check-timeout", tenths(0, 300, 0)),
    net("tls", flag(false)),
    disk("size", number(0, 2 << 40, 0, Scale::Sectors, "sectors")),
    disk("max-bio-bvecs", count(0, 128, 0)).no_effect(OBSOLETE),
    disk("on-io-error", Kind::Choice(&[("detach", 2), ("pass_on", 0), ("call-local-io-error", 1)])),
    disk("fencing", Kind::Choice(&[("dont-care", 0), ("resource-only", 1), ("resource-and-stonith", 2)])),
    disk("disk-barrier", flag_negated_83(false))
        .no_effect("Linux has no barriers any more; flushes order writes"),
    disk("disk-flushes", flag_negated_83(true)),
    disk("disk-drain", flag_negated_83(true)),
    disk("md-flushes", flag_negated_83(true)),
    disk("resync-rate", number(1, RATE_MAX_KIB_PER_S, 250, Scale::Kib, "KiB/s")).syncer().formerly("rate"),
    disk("resync-after", Kind::Device).syncer().formerly("after"),
    disk("al-extents", count(AL_EXTENTS_MIN, AL_EXTENTS_MAX, AL_EXTENTS_DEFAULT)).syncer(),
    disk("al-updates", flag(true)),
    disk("discard-zeroes-if-aligned", flag(true)),
    disk("disable-write-same", flag(false)).no_effect("the device never offers WRITE SAME"),
    disk("c-plan-ahead", tenths(0, 300, 20)).syncer(),
    disk("c-delay-target", tenths(1, 100, 10)).syncer(),
    disk("c-fill-target", number(0, 1 << 20, 100, Scale::Sectors, "sectors")).syncer(),
    disk("c-max-rate", number(250, RATE_MAX_KIB_PER_S, 102_400, Scale::Kib, "KiB/s")).syncer(),
    disk("c-min-rate", number(0, RATE_MAX_KIB_PER_S, 250, Scale::Kib, "KiB/s")).syncer(),
    disk("disk-timeout", tenths(0, 6000, 0)),
    disk("read-balancing", Kind::Choice(READ_BALANCING)),
    disk("rs-discard-granularity", number(0, 1 << 20, 0, Scale::One, "bytes")),
    disk("use-bmbv", flag(false)).no_effect(OBSOLETE),
    disk("delay-probe-volume", Kind::Obsolete).syncer().no_effect(OBSOLETE),
    disk("delay-probe-interval", Kind::Obsolete).syncer().no_effect(OBSOLETE),
    disk("throttle-threshold", Kind::Obsolete).syncer().no_effect(OBSOLETE),
    disk("hold-off-threshold", Kind::Obsolete).syncer().no_effect(OBSOLETE),
    OptionDef::new(Section::Options, "cpu-mask", text(64)).syncer(),
    OptionDef::new(
        Section::Options,
        "on-no-data-accessible",
        Kind::Choice(&[("io-error", 0), ("suspend-io", 1)]),
    )
    .syncer(),
    OptionDef::new(Section::Startup, "wfc-timeout", seconds(0, WFC_TIMEOUT_S_MAX, 0)),
    OptionDef::new(Section::Startup, "degr-wfc-timeout", seconds(0, WFC_TIMEOUT_S_MAX, 0)),
    OptionDef::new(Section::Startup, "outdated-wfc-timeout", seconds(0, WFC_TIMEOUT_S_MAX, 0)),
    OptionDef::new(Section::Startup, "wait-after-sb", flag(false)),
    handler("pri-on-incon-degr"),
    handler("pri-lost-after-sb"),
    handler("pri-lost"),
    handler("initial-split-brain"),
    handler("split-brain"),
    handler("fence-peer").formerly("outdate-peer"),
    handler("unfence-peer"),
    handler("local-io-error"),
    handler("before-resync-target"),
    handler("after-resync-target"),
    handler("before-resync-source"),
    handler("out-of-sync"),
];

#[cfg(test)]
mod tests {
    use drbd_api::admin::{DiskOptions, NetOptions, ResourceOptions};

    use super::*;

    /// For every option that the engine implements, its default matches the table's.
    #[test]
    fn defaults_agree_with_the_engine() {
        let disk = serde_json::to_value(DiskOptions::default()).unwrap();
        let mut net = serde_json::to_value(NetOptions::default()).unwrap();
        net["tls"] = NetOptions::default().tls.into();
        let resource = serde_json::to_value(ResourceOptions::default()).unwrap();
        let is_the_engines = |section| !matches!(section, Section::Startup | Section::Handlers);
        for option in
            OPTIONS.iter().filter(|o| o.support == Support::Implemented && is_the_engines(o.section))
        {
            let fields = match option.section {
                Section::Net => &net,
                Section::Options => &resource,
                _ => &disk,
            };
            let stem = option.name.replace('-', "_");
            let (_, field) = fields
                .as_object()
                .unwrap()
                .iter()
                .filter(|(name, _)| name.starts_with(&stem))
                .min_by_key(|(name, _)| name.len())
                .unwrap_or_else(|| panic!("{} is not in the engine's options", option.name));
            let expected: serde_json::Value = match option.kind {
                Kind::Number { default, .. } => default.into(),
                Kind::Flag { default, .. } => default.into(),
                Kind::Choice(choices) => choices[0].1.into(),
                Kind::Protocol => "C".into(),
                Kind::Device => serde_json::Value::Null,
                Kind::Text { .. } | Kind::Obsolete => "".into(),
            };
            assert_eq!(*field, expected, "{}", option.name);
        }
    }

    #[test]
    fn option_names_are_unique() {
        for (index, option) in OPTIONS.iter().enumerate() {
            let later = &OPTIONS[index + 1..];
            assert!(!later.iter().any(|other| other.is_named(option.name)), "{}", option.name);
        }
    }
}
