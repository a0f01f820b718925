//! The settings of a session: their kinds and defaults.

use gluster_conf::options;

use super::{CHECKPOINT, Secondary};
use crate::Refusal;

/// GlusterFS's message for a name that is no setting.
pub const UNKNOWN: &str = "Invalid option";

#[derive(Clone, Copy)]
enum Kind {
    Switch,
    Number(u64, u64),
    /// The words, separated by spaces.
    Choice(&'static str),
    Text,
}

use Kind::{Choice, Number, Switch, Text};

const COUNT: Kind = Number(0, u32::MAX as u64);
const LEVEL: Kind = Choice("ERROR WARNING INFO DEBUG");

/// The name, the kind and the default.
type Setting = (&'static str, Kind, &'static str);

const IMPLEMENTED: &[Setting] = &[
    (CHECKPOINT, COUNT, "0"),
    ("ignore-deletes", Switch, "false"),
    ("ssh-command", Text, "ssh"),
    (
        "ssh-options",
        Text,
        "-oPasswordAuthentication=no -oStrictHostKeyChecking=accept-new -i ${glusterd_workdir}/geo-replication/secret.pem",
    ),
    ("ssh-port", Number(1, 65_535), "22"),
    ("sync-acls", Switch, "true"),
    ("sync-jobs", Number(1, 100), "3"),
    ("sync-xattrs", Switch, "true"),
];

/// These only tune GlusterFS's programs. They are kept for a hand-back, so GlusterFS must accept their values.
const KEPT: &[Setting] = &[
    ("access-mount", Switch, "false"),
    ("change-detector", Choice("changelog xsync"), "changelog"),
    ("change-interval", COUNT, "5"),
    ("changelog-archive-format", Text, "%Y%m"),
    ("changelog-batch-size", COUNT, "727040"),
    ("changelog-log-file", Text, ""),
    ("changelog-log-level", LEVEL, "INFO"),
    ("cli-log-file", Text, ""),
    ("cli-log-level", LEVEL, "INFO"),
    ("connection-timeout", COUNT, "60"),
    ("gfid-conflict-resolution", Switch, "true"),
    ("gluster-cli-options", Text, ""),
    ("gluster-command", Text, "gluster"),
    ("gluster-command-dir", Text, ""),
    ("gluster-log-file", Text, ""),
    ("gluster-log-level", LEVEL, "INFO"),
    ("gluster-params", Text, "aux-gfid-mount acl"),
    ("log-file", Text, ""),
    ("log-level", LEVEL, "INFO"),
    ("log-rsync-performance", Switch, "false"),
    ("max-rsync-retries", COUNT, "10"),
    ("meta-volume-mnt", Text, "/run/gluster/shared_storage"),
    ("remote-gsyncd", Text, ""),
    ("replica-failover-interval", COUNT, "1"),
    ("rsync-command", Text, "rsync"),
    ("rsync-opt-existing", Switch, "true"),
    ("rsync-opt-ignore-missing-args", Switch, "true"),
    ("rsync-options", Text, ""),
    ("rsync-ssh-options", Text, ""),
    ("secondary-access-mount", Switch, "false"),
    ("secondary-gluster-command-dir", Text, ""),
    ("secondary-gluster-log-file", Text, ""),
    ("secondary-gluster-log-level", LEVEL, "INFO"),
    ("secondary-gluster-params", Text, "aux-gfid-mount acl"),
    ("secondary-log-file", Text, ""),
    ("secondary-log-level", LEVEL, "INFO"),
    ("secondary-timeout", COUNT, "120"),
    ("special-sync-mode", Choice("partial recover"), ""),
    ("ssh-options-tar", Text, ""),
    ("sync-method", Choice("rsync tarssh"), "rsync"),
    ("tar-command", Text, "tar"),
    ("use-meta-volume", Switch, "false"),
    ("use-rsync-xattrs", Switch, "false"),
];

/// The settings whose values GlusterFS's `glusterd` checks itself, and not through gsyncd.
const CHECKED_BY_GLUSTERD: [&str; 5] =
    ["change-detector", "ignore-deletes", "log-level", "special-sync-mode", "use-meta-volume"];

fn find(key: &str) -> Option<&'static Setting> {
    IMPLEMENTED.iter().chain(KEPT).find(|(own, ..)| *own == key)
}

pub fn exists(key: &str) -> bool {
    find(key).is_some()
}

pub fn is_implemented(key: &str) -> bool {
    implemented().any(|(own, _)| own == key)
}

pub(super) fn default(key: &str) -> &'static str {
    find(key).map_or("", |(.., value)| value)
}

/// The settings that take effect, with their defaults.
pub(super) fn implemented<'a>() -> impl Iterator<Item = (&'a str, &'a str)> {
    IMPLEMENTED.iter().map(|(key, _, value)| (*key, *value))
}

/// What would be right, if `value` is not valid for the setting `key`.
pub fn expectation(key: &str, value: &str) -> Option<String> {
    let (is_valid, expected) = match find(key)?.1 {
        Switch => (options::boolean(value).is_some(), "true or false".to_owned()),
        Number(least, most) => (
            value.parse().is_ok_and(|number| (least..=most).contains(&number)),
            format!("a number from {least} to {most}"),
        ),
        Choice(words) => {
            (words.split(' ').any(|word| word == value), format!("one of {}", words.replace(' ', ", ")))
        }
        Text => (!value.contains(char::is_control), "text without control characters".to_owned()),
    };
    (!is_valid).then(|| format!("{key} must be {expected}"))
}

/// Checks the name of a setting, and its value if there is one.
///
/// # Errors
/// With GlusterFS's message, and a second line that says what would be right.
pub fn check(primary: &str, secondary: &Secondary, key: &str, value: Option<&str>) -> Result<(), Refusal> {
    match value.and_then(|value| Some((value, expectation(key, value)?))) {
        _ if !exists(key) => Refusal::new(UNKNOWN),
        None => Ok(()),
        Some((value, right)) if CHECKED_BY_GLUSTERD.contains(&key) => {
            Refusal::new(format!("Invalid value({value}) for option {key}\n{right}"))
        }
        Some((_, right)) => {
            Refusal::new(format!("geo-replication config-set failed for {primary} {secondary}\n{right}"))
        }
    }
}
