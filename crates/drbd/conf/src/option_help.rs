//! One-line descriptions of the options, for `drbdsetup help`, the manual pages and completions.

use super::options::{Kind, OptionDef};
use super::value::Scale;

/// The description of each option. Types, limits and defaults are in [`super::options`].
const DESCRIPTIONS: &[(&str, &str)] = &[
    ("protocol", "When a write completes: once sent to (A), received by (B) or written by (C) the peer"),
    ("timeout", "How long the peer may take to answer before it counts as lost"),
    ("max-epoch-size", "Maximum number of writes between two barriers"),
    ("max-buffers", "Maximum number of pages used to buffer the peer's writes and resync data"),
    ("unplug-watermark", "Obsolete"),
    ("connect-int", "Interval between connection attempts"),
    ("ping-int", "Interval between keep-alive pings on an idle connection"),
    ("sndbuf-size", "Size of the socket's send buffer; 0: automatic"),
    ("rcvbuf-size", "Size of the socket's receive buffer; 0: automatic"),
    ("ko-count", "Disconnect if a single write takes this many timeouts; 0: never"),
    ("allow-two-primaries", "Allow both nodes to be Primary at once, for a cluster file system"),
    ("cram-hmac-alg", "Hash algorithm for authenticating the peer with the shared secret"),
    ("shared-secret", "The secret for peer authentication"),
    ("after-sb-0pri", "Split brain recovery policy if neither node is Primary"),
    ("after-sb-1pri", "Split brain recovery policy if one node is Primary"),
    ("after-sb-2pri", "Split brain recovery policy if both nodes are Primary"),
    ("always-asbp", "Apply the after-sb policies even if the UUIDs suggest that a third node was involved"),
    ("rr-conflict", "What to do when a resync would overwrite a primary's data"),
    ("ping-timeout", "How long to wait for the reply to a ping"),
    ("data-integrity-alg", "Hash algorithm for checking every data block sent over the network"),
    ("tcp-cork", "Collect small packets before they are sent"),
    ("on-congestion", "What to do when the connection cannot keep up (protocol A)"),
    ("congestion-fill", "Amount of data in flight that counts as congestion; 0: no limit"),
    ("congestion-extents", "Number of active activity log extents that counts as congestion"),
    ("csums-alg", "Hash algorithm with which a resync skips blocks that are already identical"),
    ("csums-after-crash-only", "Use csums-alg only for the resync after a primary's crash"),
    ("verify-alg", "Hash algorithm with which `verify` compares blocks"),
    ("use-rle", "Run-length encode bitmaps"),
    ("socket-check-timeout", "How long to wait before checking that a new connection is alive"),
    ("tls", "Encrypt the connection with the certificates of `lockstep tls`; the peer must be Lockstep"),
    ("size", "Size of the device, if it should be smaller than the disk"),
    ("on-io-error", "What to do when the disk fails"),
    ("fencing", "Whether a lost peer must be fenced before this node continues alone"),
    ("max-bio-bvecs", "Obsolete"),
    ("disk-timeout", "How long the disk may take before it counts as failed; 0: no limit"),
    ("read-balancing", "Which node's disk reads are served from"),
    ("rs-discard-granularity", "Resync zeroes as discards of this size; 0: as data"),
    ("disable-write-same", "Do not announce WRITE_SAME to the file system"),
    ("use-bmbv", "Obsolete"),
    ("disk-barrier", "Order writes with disk barriers"),
    ("disk-flushes", "Order writes by flushing the disk's cache"),
    ("disk-drain", "Order writes by waiting for earlier ones to complete"),
    ("md-flushes", "Flush the disk's cache after the meta-data are written"),
    ("resync-rate", "Initial resync rate, or the fixed rate if `c-plan-ahead` is 0"),
    ("resync-after", "Resync only after the given device has finished its resync"),
    ("al-extents", "Number of 4 MiB extents in the activity log, which are resynced after a Primary crashes"),
    ("al-updates", "Write the activity log to disk; without it, a crash requires a full resync"),
    ("discard-zeroes-if-aligned", "Assume that aligned discards on the disk read back as zeroes"),
    ("c-plan-ahead", "How far ahead the resync controller plans; 0: use the fixed `resync-rate`"),
    ("c-delay-target", "Target delay of the resync data in flight"),
    ("c-fill-target", "Target amount of resync data in flight; 0: use `c-delay-target`"),
    ("c-max-rate", "Highest rate of a resync"),
    ("c-min-rate", "Rate to which a resync is throttled during application I/O"),
    ("cpu-mask", "CPUs to run on, as a hexadecimal mask"),
    ("on-no-data-accessible", "What happens to I/O when neither disk is accessible"),
    ("wfc-timeout", "How long to wait for the peer at boot; 0: forever"),
    ("degr-wfc-timeout", "Like wfc-timeout, if the peer was already lost before the reboot; 0: forever"),
    ("outdated-wfc-timeout", "Like wfc-timeout, if the peer's data was Outdated; 0: forever"),
    ("wait-after-sb", "Keep waiting after a split brain"),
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
    ("assume-clean", "Assume that the new space is identical on both nodes, and do not resync it"),
    ("peer-max-bio-size", "Largest request that the peer is assumed to accept; 0: unknown"),
    ("al-stripes", "Number of stripes of the activity log, to match a RAID"),
    ("al-stripe-size-kB", "Size of one activity log stripe"),
];

/// An option's description followed by its unit and default.
pub fn help(option: &OptionDef) -> String {
    let purpose =
        DESCRIPTIONS.iter().find(|(name, _)| *name == option.name).map_or("", |(_, purpose)| purpose);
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
        Kind::Device | Kind::Text { .. } | Kind::Obsolete => return purpose.to_owned(),
    };
    format!("{purpose} [{takes}]")
}

/// The placeholder for an option's values, as in drbd-utils' usage.
pub fn values(option: &OptionDef) -> String {
    match option.kind {
        // drbd.conf names a resource here, but drbdsetup takes a minor.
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
        Kind::Text { .. } | Kind::Obsolete => "<str>".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::DESCRIPTIONS;
    use crate::options::{COMMAND_OPTIONS, Kind, OPTIONS};

    #[test]
    fn descriptions_match_the_option_table() {
        let occurrences =
            |name: &str| DESCRIPTIONS.iter().filter(|(described, _)| *described == name).count();
        let all = || OPTIONS.iter().chain(COMMAND_OPTIONS);
        for option in all().filter(|o| o.kind != Kind::Obsolete) {
            assert_eq!(occurrences(option.name), 1, "{}", option.name);
        }
        for (name, _) in DESCRIPTIONS {
            assert!(all().any(|option| option.name == *name), "{name}");
        }
    }
}
