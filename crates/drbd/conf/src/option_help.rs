//! What each option is for, in a line: for `drbdsetup help`, the manual pages and completions.

use super::options::{Kind, OptionDef};
use super::value::Scale;

/// Name and purpose. What an option takes and what it is without one stands in [`super::options`].
const PURPOSES: &[(&str, &str)] = &[
    ("protocol", "When a write is complete: sent (A), received (B) or written (C) by the peer"),
    ("timeout", "How long the peer may take to answer before it counts as lost"),
    ("max-epoch-size", "Most writes between two barriers"),
    ("max-buffers", "Most pages that writes and resyncs of the peer may take here"),
    ("unplug-watermark", "Obsolete"),
    ("connect-int", "Pause between tries to connect"),
    ("ping-int", "Pause between keep-alive pings on an idle connection"),
    ("sndbuf-size", "Socket buffer for what is sent; 0: the system decides"),
    ("rcvbuf-size", "Socket buffer for what arrives; 0: the system decides"),
    ("ko-count", "How many timeouts a single write may take before the peer is given up; 0: any"),
    ("allow-two-primaries", "Both nodes may be primary at once, for a cluster's file system"),
    ("cram-hmac-alg", "Digest with which both nodes prove that they know the secret"),
    ("shared-secret", "The secret that both nodes know"),
    ("after-sb-0pri", "What to do after a split brain when no node is primary"),
    ("after-sb-1pri", "What to do after a split brain when one node is primary"),
    ("after-sb-2pri", "What to do after a split brain when both are primary"),
    ("always-asbp", "Follow the after-sb policies also where the histories of the data say something else"),
    ("rr-conflict", "What to do when a resync would overwrite a primary's data"),
    ("ping-timeout", "How long the answer to a ping may take"),
    ("data-integrity-alg", "Digest that goes with every block of data on the wire"),
    ("tcp-cork", "Collect small packets before they are sent"),
    ("on-congestion", "What to do when the connection cannot keep up (protocol A)"),
    ("congestion-fill", "How much may be in flight before that counts as congestion; 0: no limit"),
    ("congestion-extents", "How many extents may be hot before that counts as congestion"),
    ("csums-alg", "Digest by which a resync finds blocks that are equal, and does not send them"),
    ("csums-after-crash-only", "Use csums-alg only for the resync after a primary's crash"),
    ("verify-alg", "Digest with which `verify` compares blocks"),
    ("use-rle", "Run-length encode bitmaps"),
    ("socket-check-timeout", "How long to look whether a new connection is alive"),
    ("size", "Size of the device, where it is not to be the disk's"),
    ("on-io-error", "What to do when the disk fails"),
    ("fencing", "Whether a lost peer must be fenced before this node goes on alone"),
    ("max-bio-bvecs", "Obsolete"),
    ("disk-timeout", "How long the disk may take before it counts as failed; 0: any time"),
    ("read-balancing", "Which node's disk reads are served from"),
    ("rs-discard-granularity", "Resync zeroes as discards of this size; 0: as data"),
    ("disable-write-same", "Do not announce WRITE_SAME to the file system"),
    ("use-bmbv", "Obsolete"),
    ("disk-barrier", "Order writes by barriers of the disk"),
    ("disk-flushes", "Order writes by flushes of the disk's cache"),
    ("disk-drain", "Order writes by waiting for those before"),
    ("md-flushes", "Flush the disk's cache after the meta-data are written"),
    ("resync-rate", "Rate of a resync where `c-plan-ahead` is 0, and at its start"),
    ("resync-after", "Resync only when that device is done"),
    ("al-extents", "Extents of 4 MiB that may be hot: what is synced after a primary's crash"),
    ("al-updates", "Keep the activity log; without, a crash costs a full resync"),
    ("discard-zeroes-if-aligned", "Discards of the disk are taken for zeroes where they are aligned"),
    ("c-plan-ahead", "How far the rate of a resync is planned ahead; 0: `resync-rate` is the rate"),
    ("c-delay-target", "How long what a resync has in flight may take"),
    ("c-fill-target", "How much a resync keeps in flight; 0: `c-delay-target` decides"),
    ("c-max-rate", "Highest rate of a resync"),
    ("c-min-rate", "Rate down to which a resync gives way to an application"),
    ("cpu-mask", "Processors to run on, as a hexadecimal mask"),
    ("on-no-data-accessible", "What requests get when neither disk can be reached"),
    ("wfc-timeout", "How long to wait for the peer at the start; 0: for ever"),
    ("degr-wfc-timeout", "Like wfc-timeout, if the peer was lost before the start; 0: for ever"),
    ("outdated-wfc-timeout", "Like wfc-timeout, if the peer's data were outdated; 0: for ever"),
    ("wait-after-sb", "Go on waiting after a split brain"),
    ("pri-on-incon-degr", "Run when a Primary has no access to UpToDate data"),
    ("pri-lost-after-sb", "Run when a Primary loses the automatic resolution of a split brain"),
    ("pri-lost", "Run when a Primary would have to become the target of a resync"),
    ("initial-split-brain", "Run when a split brain is detected, even if a policy resolves it"),
    ("split-brain", "Run when a split brain remains unresolved"),
    ("fence-peer", "Run to fence a lost peer, if `fencing` asks for that"),
    ("unfence-peer", "Run when a fenced peer is up to date again"),
    ("local-io-error", "Run after a disk error, with `on-io-error call-local-io-error`"),
    ("before-resync-target", "Run on the target before a resync, which waits for it"),
    ("after-resync-target", "Run on the target after a resync"),
    ("before-resync-source", "Run on the source before a resync, which waits for it"),
    ("out-of-sync", "Run when online verify has found differences"),
    ("assume-peer-has-space", "Assume that the peer's disk has grown as well"),
    ("assume-clean", "Assume that what is new is equal on both nodes: it is not synced"),
    ("peer-max-bio-size", "Largest request that the peer is assumed to take; 0: not known"),
    ("al-stripes", "Parts over which the activity log is spread, as for a RAID"),
    ("al-stripe-size-kB", "Size of such a part"),
];

/// What an option is for, what it takes and what it is without one.
pub fn help(option: &OptionDef) -> String {
    let purpose = PURPOSES.iter().find(|(name, _)| *name == option.name).map_or("", |(_, purpose)| purpose);
    let takes = match option.kind {
        Kind::Number { default, scale, unit, .. } => {
            let unit =
                if unit.is_empty() || scale != Scale::One { String::new() } else { format!("in {unit}, ") };
            let suffix = match scale {
                Scale::One => "",
                Scale::Kib => "K",
                Scale::Sectors => "s",
            };
            format!("{unit}default {default}{suffix}")
        }
        Kind::Flag { default, .. } => format!("default {}", if default { "yes" } else { "no" }),
        Kind::Choice(choices) => format!("default {}", choices[0].0),
        Kind::Protocol => "default C".to_owned(),
        Kind::Device | Kind::Text { .. } | Kind::Forgotten => return purpose.to_owned(),
    };
    format!("{purpose} [{takes}]")
}

/// The values that an option takes, as the original's usage has them.
pub fn values(option: &OptionDef) -> String {
    match option.kind {
        // In a configuration it is a name; the call has the minor.
        Kind::Device => "(-1 ... 1048575)".to_owned(),
        Kind::Number { min, max, .. } => format!("({min} ... {max})"),
        Kind::Flag { .. } => "{yes|no}".to_owned(),
        Kind::Choice(choices) => {
            let mut sorted = choices.to_vec();
            sorted.sort_by_key(|(_, number)| *number);
            let words: Vec<_> = sorted.into_iter().map(|(word, _)| word).collect();
            format!("{{{}}}", words.join("|"))
        }
        Kind::Protocol => "{A|B|C}".to_owned(),
        Kind::Text { .. } | Kind::Forgotten => "<str>".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::PURPOSES;
    use crate::options::{COMMAND_OPTIONS, Kind, OPTIONS};

    #[test]
    fn every_option_has_its_purpose_and_no_other_has() {
        let is_said = |name: &str| PURPOSES.iter().filter(|(said, _)| *said == name).count();
        let all = || OPTIONS.iter().chain(COMMAND_OPTIONS);
        for option in all().filter(|o| o.kind != Kind::Forgotten) {
            assert_eq!(is_said(option.name), 1, "{}", option.name);
        }
        for (name, _) in PURPOSES {
            assert!(all().any(|option| option.name == *name), "{name}");
        }
    }
}
