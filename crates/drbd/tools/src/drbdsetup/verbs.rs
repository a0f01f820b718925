//! The table of drbdsetup's commands. drbdadm's commands of the same names accept the same options.

use drbd_conf::option_help;
use drbd_conf::options::{self, Kind, OptionDef, Section};

/// The syntax and description of one drbdsetup command.
#[derive(Debug)]
pub struct Verb {
    pub name: &'static str,
    /// A one-line description of the drbdsetup command.
    pub help: &'static str,
    /// The placeholders of the positional arguments, in order.
    pub arguments: &'static [&'static str],
    /// The drbd.conf section whose options the command accepts.
    pub section: Option<Section>,
    /// The options that exist only on the command line.
    pub extras: &'static [ExtraOption],
    /// Whether the command's argument is optional and defaults to `all`.
    pub may_be_all: bool,
}

/// A command-line option that has no counterpart in drbd.conf.
#[derive(Clone, Copy, Debug)]
pub struct ExtraOption {
    /// The long name without the leading dashes.
    pub name: &'static str,
    /// The kind of value that the option takes.
    pub form: ValueForm,
    pub help: &'static str,
}

/// The kind of value that a command-line option takes.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum ValueForm {
    /// `yes`, `no`, or no value, which means `yes`.
    YesNo,
    /// The command-line option is a flag that takes no value.
    Bare,
    /// A sector number, or a size with a unit.
    Sector,
    /// The command-line option takes `auto`, `always` or `never`. Without a value it means `always`.
    When,
}

const fn extra(name: &'static str, form: ValueForm, help: &'static str) -> ExtraOption {
    ExtraOption { name, form, help }
}

const SET_DEFAULTS: ExtraOption =
    extra("set-defaults", ValueForm::Bare, "Reset all options that are not given to their defaults");
const STATISTICS: ExtraOption = extra("statistics", ValueForm::Bare, "Also show counters");

const PRIMARY_OPTIONS: &[ExtraOption] = &[extra(
    "force",
    ValueForm::YesNo,
    "Promote even without UpToDate data, and declare the local data current",
)];
const DETACH_OPTIONS: &[ExtraOption] =
    &[extra("force", ValueForm::YesNo, "Do not wait for the disk or the peer")];
const DISCONNECT_OPTIONS: &[ExtraOption] = &[extra("force", ValueForm::YesNo, "Do not ask the peer")];
const CONNECT_OPTIONS: &[ExtraOption] = &[
    extra("discard-my-data", ValueForm::YesNo, "After a split brain, discard this node's changes"),
    extra(
        "tentative",
        ValueForm::YesNo,
        "Only log the direction in which a resync would run, then disconnect",
    ),
];
const CHANGE_OPTIONS: &[ExtraOption] = &[SET_DEFAULTS];
const NEW_UUID_OPTIONS: &[ExtraOption] =
    &[extra("clear-bitmap", ValueForm::YesNo, "Declare both disks identical, to skip the initial resync")];
const VERIFY_OPTIONS: &[ExtraOption] = &[
    extra(
        "start",
        ValueForm::Sector,
        "Start position, in sectors or with a unit; by default, resume an interrupted verify",
    ),
    extra("stop", ValueForm::Sector, "Stop position, in sectors or with a unit"),
];
const SHOW_OPTIONS: &[ExtraOption] =
    &[extra("show-defaults", ValueForm::Bare, "Also show options that have their default value")];
const STATUS_OPTIONS: &[ExtraOption] = &[
    extra("verbose", ValueForm::Bare, "Show all state fields"),
    STATISTICS,
    extra("color", ValueForm::When, "When to colour states; always if no value is given"),
    extra("json", ValueForm::Bare, "Print JSON in the format of DRBD 9"),
];
const EVENTS_OPTIONS: &[ExtraOption] = &[
    extra("timestamps", ValueForm::Bare, "Begin each line with the time"),
    STATISTICS,
    extra("now", ValueForm::Bare, "Exit after the current state"),
];

const fn verb(name: &'static str, arguments: &'static [&'static str], help: &'static str) -> Verb {
    Verb { name, help, arguments, section: None, extras: &[], may_be_all: false }
}

/// Defines a drbdsetup command whose argument is optional and defaults to `all`.
const fn listing(name: &'static str, arguments: &'static [&'static str], help: &'static str) -> Verb {
    Verb { may_be_all: true, ..verb(name, arguments, help) }
}

const ADDRESSES: &[&str] = &["[{af}:]{local_addr}[:{port}]", "[{af}:]{remote_addr}[:{port}]"];
const RESOURCE_AND_ADDRESSES: &[&str] = &["{resource}", ADDRESSES[0], ADDRESSES[1]];
const DISKS: &[&str] = &["{minor}", "{lower_dev}", "{meta_data_dev}", "{meta_data_index}"];
const MINOR: &[&str] = &["{minor}"];
const RESOURCE: &[&str] = &["{resource}"];

/// All commands, in the order of drbd-utils' help.
pub static VERBS: &[Verb] = &[
    verb("primary", MINOR, "Promote this node to Primary").extras(PRIMARY_OPTIONS),
    verb("secondary", MINOR, "Demote this node to Secondary"),
    verb("attach", DISKS, "Attach a disk").with(Section::Disk),
    verb("disk-options", MINOR, "Change options of an attached disk")
        .with(Section::Disk)
        .extras(CHANGE_OPTIONS),
    verb("detach", MINOR, "Detach the disk").extras(DETACH_OPTIONS),
    verb("connect", RESOURCE_AND_ADDRESSES, "Connect to the peer").with(Section::Net).extras(CONNECT_OPTIONS),
    verb("net-options", ADDRESSES, "Change options of a connection")
        .with(Section::Net)
        .extras(CHANGE_OPTIONS),
    verb("disconnect", ADDRESSES, "Disconnect from the peer").extras(DISCONNECT_OPTIONS),
    verb("resize", MINOR, "Grow to the size of the disks, or set a size").with(Section::Resize),
    verb("resource-options", RESOURCE, "Change options of a resource")
        .with(Section::Options)
        .extras(CHANGE_OPTIONS),
    verb("new-current-uuid", MINOR, "Start a new data generation").extras(NEW_UUID_OPTIONS),
    verb("invalidate", MINOR, "Discard the local data and resync everything from the peer"),
    verb("invalidate-remote", MINOR, "Discard the peer's data and resync everything to it"),
    verb("pause-sync", MINOR, "Pause a resync"),
    verb("resume-sync", MINOR, "Resume a paused resync"),
    verb("suspend-io", MINOR, "Suspend I/O"),
    verb("resume-io", MINOR, "Resume I/O, regardless of what suspended it"),
    verb("outdate", MINOR, "Mark the local data as Outdated"),
    verb("verify", MINOR, "Compare both disks and mark the differences as out of sync")
        .extras(VERIFY_OPTIONS),
    verb("down", RESOURCE, "Disconnect, detach and remove a resource"),
    verb("state", MINOR, "Old name of role"),
    verb("role", MINOR, "Print the local and the peer's role"),
    listing("sh-status", &["{resource|minor|all}"], "Print the state as shell variables"),
    verb("cstate", MINOR, "Print the connection state"),
    verb("dstate", MINOR, "Print the local and the peer's disk state"),
    verb("show-gi", MINOR, "Print the generation identifiers with explanations"),
    verb("get-gi", MINOR, "Print generation identifiers"),
    listing("show", &["{resource|minor|all}"], "Print the running configuration").extras(SHOW_OPTIONS),
    listing("status", &["{resource|all}"], "Print the state of resources").extras(STATUS_OPTIONS),
    verb("check-resize", MINOR, "Record the disk's size, to find the metadata after it grows"),
    listing("events", &["{resource|minor|all}"], "Print state changes in the format of DRBD 8.3"),
    listing("events2", &["{resource|all}"], "Print the current state, then changes").extras(EVENTS_OPTIONS),
    verb("wait-connect", MINOR, "Wait for the peer to connect").with(Section::Startup),
    verb("wait-sync", MINOR, "Wait until a resync is done").with(Section::Startup),
    verb("new-resource", RESOURCE, "Create an empty resource").with(Section::Options),
    verb("new-minor", &["{resource}", "{minor}", "{volume}"], "Create a volume"),
    verb("del-minor", MINOR, "Remove a volume that has no disk"),
    verb("del-resource", RESOURCE, "Remove a resource that has no volumes"),
];

/// The options that `drbdadm create-md` passes to drbdmeta.
pub static CREATE_MD: Verb = verb("create-md", MINOR, "Create new meta-data").with(Section::MetaData);

/// Looks up a command by name.
pub fn find(name: &str) -> Option<&'static Verb> {
    VERBS.iter().find(|verb| verb.name == name)
}

/// Disk options that `attach` accepts but `disk-options` does not.
const ATTACH_ONLY: &[&str] = &["size", "max-bio-bvecs"];

/// An obsolete option that drbd.conf accepts but no command does.
const ONLY_IN_CONFIGURATIONS: &str = "use-bmbv";

impl Verb {
    const fn with(self, section: Section) -> Self {
        Self { section: Some(section), ..self }
    }

    const fn extras(self, extras: &'static [ExtraOption]) -> Self {
        Self { extras, ..self }
    }

    /// The drbd.conf options that the command accepts.
    pub fn options(&self) -> impl Iterator<Item = &'static OptionDef> {
        let is_attached = self.name == "disk-options";
        let all = self.section.into_iter().flat_map(options::of_section);
        all.filter(move |option| {
            option.kind != Kind::Obsolete
                && option.name != ONLY_IN_CONFIGURATIONS
                && !(is_attached && ATTACH_ONLY.contains(&option.name))
        })
    }

    /// The `USAGE:` text with all arguments and options, wrapped as in drbd-utils.
    pub fn usage(&self) -> String {
        const COLUMNS: usize = 80;
        let mut words: Vec<String> = self.arguments.iter().map(|argument| (*argument).to_owned()).collect();
        words.extend(self.extras.iter().map(|extra| match extra.form {
            ValueForm::YesNo => format!("[--{}={{yes|no}}]", extra.name),
            ValueForm::Bare => format!("[--{}]", extra.name),
            ValueForm::Sector => format!("[--{}=(0 ... {})]", extra.name, 2_u64 << 40),
            ValueForm::When => format!("[--{}=...]", extra.name),
        }));
        words.extend(self.options().map(|option| match self.section {
            Some(Section::Startup) => format!("[--{}=...]", option.name),
            _ => format!("[--{}={}]", option.name, option_help::values(option)),
        }));
        let mut text = "USAGE:\n".to_owned();
        let mut line = format!(" drbdsetup {}", self.name);
        for word in words {
            if line.len() + 1 + word.len() > COLUMNS {
                text += &line;
                text += "\n";
                line = "   ".to_owned();
            }
            line += " ";
            line += &word;
        }
        text + &line + "\n"
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::process::Command;

    use super::VERBS;

    const ORIGINAL: &str = "/lib/drbd/drbdsetup-84";

    /// Compares each command's usage text with that of the installed drbdsetup. Two differences are expected:
    /// `--json` and `--tls` are Lockstep's additions, and `connect` has more arguments in drbd-utils 9.22.
    #[test]
    fn usages_match_drbd_utils() {
        if !Path::new(ORIGINAL).exists() {
            eprintln!("skip usages_match_drbd_utils: {ORIGINAL} is not installed (package drbd-utils)");
            return;
        }
        for verb in VERBS.iter().filter(|verb| verb.name != "connect") {
            let output = Command::new(ORIGINAL).args(["help", verb.name]).output().unwrap();
            let theirs = String::from_utf8(output.stdout).unwrap();
            // Compare words, because upstream's longer program name moves the line breaks.
            let words = |text: &str| -> Vec<String> {
                text.split_whitespace()
                    .filter(|word| !["[--json]", "[--tls={yes|no}]"].contains(word))
                    .map(str::to_owned)
                    .collect()
            };
            assert_eq!(words(&verb.usage()), words(&theirs.replace("drbdsetup-84", "drbdsetup")));
        }
    }
}
