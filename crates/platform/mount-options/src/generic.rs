//! The options that mount(8) defines for every file system.

use fuse::{FLAGS, MountFlags};
use support::Support;

use crate::table::{Effect, Reading};

const LABELS: [&str; 4] = ["context", "fscontext", "defcontext", "rootcontext"];

/// A mount option that the shared `FLAGS` table of mount(2) flags does not list, because it is the default.
const NO_STRICT_ATIME: &str = "nostrictatime";

const FOR_OTHERS: &str = "mount(8), the init system or another program acts on them";

/// The generic mount options that are accepted but have no effect, grouped by the reason why none is needed.
const NO_EFFECT: [(&str, &[&str]); 5] = [
    (
        FOR_OTHERS,
        &[
            "defaults",
            "auto",
            "noauto",
            "user",
            "nouser",
            "users",
            "nousers",
            "owner",
            "noowner",
            "group",
            "nogroup",
            "_netdev",
            "nofail",
            "comment",
            "loop",
            "offset",
            "sizelimit",
            "x-*",
            "X-*",
        ],
    ),
    (
        "times are written with the change that sets them",
        &["lazytime", "nolazytime", "lazyatime", "nolazyatime"],
    ),
    ("FUSE has no change counter", &["iversion", "noiversion"]),
    ("Linux has had no mandatory locks since 5.15", &["mand", "nomand"]),
    ("the kernel shows it in mount tables", &["seclabel"]),
];

pub fn support(name: &str) -> Option<Support> {
    if LABELS.contains(&name) || name == NO_STRICT_ATIME || FLAGS.iter().any(|(word, ..)| *word == name) {
        return Some(Support::Implemented);
    }
    let matches = |pattern: &&str| match pattern.strip_suffix('*') {
        Some(prefix) => name.starts_with(prefix),
        None => *pattern == name,
    };
    NO_EFFECT.iter().find(|(_, names)| names.iter().any(matches)).map(|(reason, _)| Support::NoEffect(reason))
}

/// Parses a generic option. Returns `None` if the option is not a generic one.
pub fn read<S>(option: &str) -> Option<Reading<S>> {
    let (name, value) = option.split_once('=').unwrap_or((option, ""));
    if support(name)? != Support::Implemented {
        return Some(Ok(None));
    }
    if LABELS.contains(&name) {
        let label = value.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')).unwrap_or(value);
        return Some(if label.is_empty() || label.contains('"') {
            Err("an SELinux label".into())
        } else {
            Ok(Some(Effect::Label(format!("{name}=\"{label}\""))))
        });
    }
    let flags = FLAGS.iter().chain(&[(NO_STRICT_ATIME, MountFlags::STRICTATIME, false)]);
    let flag = flags.copied().find(|(word, ..)| *word == option);
    Some(flag.map(|(_, flag, sets)| Some(Effect::Flag(flag, sets))).ok_or_else(|| "it takes no value".into()))
}

/// The help text for the generic mount options, grouped into paragraphs by how Lockstep treats them.
pub fn help() -> String {
    let flags = FLAGS.iter().map(|(word, ..)| *word).chain([NO_STRICT_ATIME]);
    let passed: Vec<&str> = flags.chain(LABELS).collect();
    let accepted =
        NO_EFFECT.map(|(reason, names)| format!("`{}`: {}", names.join("`, `"), Support::NoEffect(reason)));
    format!("`{}`: Passed to the kernel.\n\n{}", passed.join("`, `"), accepted.join("\n\n"))
}
