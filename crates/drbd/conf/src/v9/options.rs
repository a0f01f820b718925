//! The options that DRBD 9 has added, with the values that DRBD 8.4 can honour.

use support::Support;

use crate::options::{self, Kind, OptionDef, Section};
use crate::value::Scale;

/// An option of DRBD 9.
#[derive(Debug)]
pub struct Option9 {
    pub definition: OptionDef,
    /// If only some values are accepted: those, and what the others would need.
    pub restriction: Option<(&'static [&'static str], &'static str)>,
}

const fn without_effect(section: Section, name: &'static str, kind: Kind, reason: &'static str) -> Option9 {
    Option9 { definition: OptionDef::new(section, name, kind).no_effect(reason), restriction: None }
}

const fn only(
    section: Section,
    name: &'static str,
    kind: Kind,
    values: &'static [&'static str],
    missing: &'static str,
) -> Option9 {
    Option9 { definition: OptionDef::new(section, name, kind), restriction: Some((values, missing)) }
}

const fn number(min: u64, max: u64, default: u64, unit: &'static str) -> Kind {
    Kind::Number { min, max, default, scale: Scale::One, unit }
}

const FLAG: Kind = Kind::Flag { default: true, negated_83: false };
const WORD: Kind = Kind::Text { bytes_max: 64 };
const TENTHS: &str = "tenths of a second";
const NO_QUORUM: &str = "DRBD's own quorum is not implemented; use fencing, or a cluster manager";
const QUORUM_IS_OFF: &str = "`quorum` is always off";
const NO_THIRD_NODE: &str = "peer acknowledgements inform a third node";
const NO_TWO_PHASES: &str = "state changes between two nodes need no two-phase commit";

/// In the order of drbd-utils.
#[rustfmt::skip]
pub static OPTIONS_9: &[Option9] = {
    use Section::{Disk, Handlers, Net, Options};
    &[
        only(Net, "allow-remote-read", FLAG, &["yes"], "a node without a usable disk always reads from its peer"),
        only(Net, "transport", WORD, &["tcp"], "the only transport is TCP"),
        only(Disk, "bitmap", FLAG, &["yes"], "a volume always has a bitmap"),
        only(Options, "auto-promote", FLAG, &["no"],
            "opening a device does not promote it; use `drbdadm primary`, or a cluster manager"),
        without_effect(Options, "peer-ack-window",
            Kind::Number { min: 2048, max: 204_800, default: 4096, scale: Scale::Sectors, unit: "sectors" }, NO_THIRD_NODE),
        without_effect(Options, "peer-ack-delay", number(1, 10_000, 100, "milliseconds"), NO_THIRD_NODE),
        without_effect(Options, "twopc-timeout", number(50, 600, 300, TENTHS), NO_TWO_PHASES),
        without_effect(Options, "twopc-retry-timeout", number(1, 50, 1, TENTHS), NO_TWO_PHASES),
        without_effect(Options, "auto-promote-timeout", number(0, 600, 20, TENTHS), "`auto-promote` is always off"),
        without_effect(Options, "max-io-depth", number(4, u32::MAX as u64, 8000, ""),
            "the device's queue limits the requests in progress"),
        only(Options, "quorum", WORD, &["off", "1"], NO_QUORUM),
        without_effect(Options, "on-no-quorum", Kind::Choice(&[("suspend-io", 1), ("io-error", 0)]), QUORUM_IS_OFF),
        only(Options, "quorum-minimum-redundancy", WORD, &["off", "1"], NO_QUORUM),
        only(Options, "on-suspended-primary-outdated", Kind::Choice(&[("disconnect", 0), ("force-secondary", 1)]),
            &["disconnect"], "a suspended Primary is never demoted by force"),
        without_effect(Handlers, "quorum-lost", Kind::Text { bytes_max: 255 }, QUORUM_IS_OFF),
    ]
};

/// The options of the `disk` section that DRBD 9 keeps for each peer, and allows in a connection.
pub const PEER_DEVICE_OPTIONS: [&str; 7] =
    ["resync-rate", "c-plan-ahead", "c-delay-target", "c-fill-target", "c-max-rate", "c-min-rate", "bitmap"];

/// Looks up an option of DRBD 9 in any section.
pub fn find(word: &str) -> Option<&'static Option9> {
    OPTIONS_9.iter().find(|option| option.definition.name == word)
}

/// Looks up the flag that `no-NAME` turns off. DRBD 9 allows this form for every flag.
pub(crate) fn find_negated(section: Section, word: &str) -> Option<&'static OptionDef> {
    let name = word.strip_prefix("no-")?;
    options::find(section, name)
        .or_else(|| Some(&find(name)?.definition))
        .filter(|option| option.section == section && matches!(option.kind, Kind::Flag { .. }))
}

impl Option9 {
    /// What Lockstep lacks for this value, if anything.
    pub fn missing_for(&self, value: &str) -> Option<&'static str> {
        self.restriction.filter(|(values, _)| !values.contains(&value)).map(|(_, missing)| missing)
    }

    /// A sentence for the manual.
    pub fn describe(&self) -> String {
        match (self.restriction, self.definition.support) {
            (Some((values, missing)), Support::Implemented) => {
                format!("Only `{}` is accepted: {missing}.", values.join("` or `"))
            }
            (_, support) => support.to_string(),
        }
    }
}
