//! The one table of drbdsetup's commands. drbdadm's commands of the same names take the same options.

use drbd_conf::option_help;
use drbd_conf::options::{self, Kind, OptionDef, Section};

/// One command.
#[derive(Debug)]
pub struct Verb {
    /// As it is typed.
    pub name: &'static str,
    /// What it does.
    pub help: &'static str,
    /// What follows it, in order.
    pub arguments: &'static [&'static str],
    /// The section whose options it takes.
    pub section: Option<Section>,
    /// Its other options.
    pub extras: &'static [Extra],
    /// What it is about without a word: `all`.
    pub may_be_all: bool,
}

/// An option that no section of drbd.conf has.
#[derive(Clone, Copy, Debug)]
pub struct Extra {
    /// Without its dashes.
    pub name: &'static str,
    /// What it takes.
    pub form: Form,
    /// What it is for.
    pub help: &'static str,
}

/// What an option of a command takes.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Form {
    /// Nothing, or `yes` or `no`.
    YesNo,
    /// Nothing.
    Bare,
    /// A place on the device.
    Sector,
    /// Nothing, or `auto`, `always` or `never`.
    When,
}

const fn extra(name: &'static str, form: Form, help: &'static str) -> Extra {
    Extra { name, form, help }
}

const SET_DEFAULTS: Extra =
    extra("set-defaults", Form::Bare, "Give every option that is not named its default");
const STATISTICS: Extra = extra("statistics", Form::Bare, "Show counters, too");

/// `primary`.
const TO_PRIMARY: &[Extra] =
    &[extra("force", Form::YesNo, "Promote even without UpToDate data, and declare the local data current")];
const TO_DETACH: &[Extra] = &[extra("force", Form::YesNo, "Do not wait for the disk or the peer")];
const TO_DISCONNECT: &[Extra] = &[extra("force", Form::YesNo, "Do not ask the peer")];
const TO_CONNECT: &[Extra] = &[
    extra("discard-my-data", Form::YesNo, "After a split brain, give up what was written on this node"),
    extra("tentative", Form::YesNo, "Only log who would sync from whom, and leave"),
];
const TO_CHANGE: &[Extra] = &[SET_DEFAULTS];
const TO_BEGIN_ANEW: &[Extra] =
    &[extra("clear-bitmap", Form::YesNo, "Declare both disks identical, to skip the initial resync")];
const TO_VERIFY: &[Extra] = &[
    extra(
        "start",
        Form::Sector,
        "Where to begin, in sectors or with a unit; else where the last one ended early",
    ),
    extra("stop", Form::Sector, "Where to end"),
];
const TO_SHOW: &[Extra] = &[extra("show-defaults", Form::Bare, "Show also options that have their default")];
const TO_TELL_STATUS: &[Extra] = &[
    extra("verbose", Form::Bare, "Show all of the state"),
    STATISTICS,
    extra("color", Form::When, "Colours for states; without a word always"),
    extra("json", Form::Bare, "JSON in the form of DRBD 9"),
];
const TO_TELL_EVENTS: &[Extra] = &[
    extra("timestamps", Form::Bare, "Begin each line with the time"),
    STATISTICS,
    extra("now", Form::Bare, "Exit after the current state"),
];

const fn verb(name: &'static str, arguments: &'static [&'static str], help: &'static str) -> Verb {
    Verb { name, help, arguments, section: None, extras: &[], may_be_all: false }
}

/// A command that is about everything unless something is named.
const fn listing(name: &'static str, arguments: &'static [&'static str], help: &'static str) -> Verb {
    Verb { may_be_all: true, ..verb(name, arguments, help) }
}

const ADDRESSES: &[&str] = &["[{af}:]{local_addr}[:{port}]", "[{af}:]{remote_addr}[:{port}]"];
const ADDRESSES_OF: &[&str] = &["{resource}", ADDRESSES[0], ADDRESSES[1]];
const DISKS: &[&str] = &["{minor}", "{lower_dev}", "{meta_data_dev}", "{meta_data_index}"];
const MINOR: &[&str] = &["{minor}"];
const RESOURCE: &[&str] = &["{resource}"];

/// All of them, in the original's order.
pub static VERBS: &[Verb] = &[
    verb("primary", MINOR, "Become primary").extras(TO_PRIMARY),
    verb("secondary", MINOR, "Become secondary"),
    verb("attach", DISKS, "Attach a disk").with(Section::Disk),
    verb("disk-options", MINOR, "Change options of an attached disk").with(Section::Disk).extras(TO_CHANGE),
    verb("detach", MINOR, "Detach the disk").extras(TO_DETACH),
    verb("connect", ADDRESSES_OF, "Connect to the peer").with(Section::Net).extras(TO_CONNECT),
    verb("net-options", ADDRESSES, "Change options of a connection").with(Section::Net).extras(TO_CHANGE),
    verb("disconnect", ADDRESSES, "Disconnect from the peer").extras(TO_DISCONNECT),
    verb("resize", MINOR, "Grow to the size of the disks, or set a size").with(Section::Resize),
    verb("resource-options", RESOURCE, "Change options of a resource")
        .with(Section::Options)
        .extras(TO_CHANGE),
    verb("new-current-uuid", MINOR, "Start a new data generation").extras(TO_BEGIN_ANEW),
    verb("invalidate", MINOR, "Discard the local data and resync everything from the peer"),
    verb("invalidate-remote", MINOR, "Discard the peer's data and resync everything to it"),
    verb("pause-sync", MINOR, "Pause a resync"),
    verb("resume-sync", MINOR, "Resume a paused resync"),
    verb("suspend-io", MINOR, "Suspend I/O"),
    verb("resume-io", MINOR, "Resume I/O, whatever suspended it"),
    verb("outdate", MINOR, "Declare the data of this node no longer current"),
    verb("verify", MINOR, "Compare both disks block by block, and mark what differs").extras(TO_VERIFY),
    verb("down", RESOURCE, "Disconnect, detach and remove a resource"),
    verb("state", MINOR, "Old name of role"),
    verb("role", MINOR, "Print our role and the peer's"),
    listing("sh-status", &["{resource|minor|all}"], "Print the state as variables of a shell"),
    verb("cstate", MINOR, "Print the state of the connection"),
    verb("dstate", MINOR, "Print the state of our disk and of the peer's"),
    verb("show-gi", MINOR, "Print generation identifiers and what they mean"),
    verb("get-gi", MINOR, "Print generation identifiers"),
    listing("show", &["{resource|minor|all}"], "Print the configuration in use").extras(TO_SHOW),
    listing("status", &["{resource|all}"], "Print the state of resources").extras(TO_TELL_STATUS),
    verb("check-resize", MINOR, "Record the disk's size, to find the metadata after it grows"),
    listing("events", &["{resource|minor|all}"], "Print what changes, in the form of 8.3"),
    listing("events2", &["{resource|all}"], "Print the current state, then changes").extras(TO_TELL_EVENTS),
    verb("wait-connect", MINOR, "Wait until the peer has appeared").with(Section::Startup),
    verb("wait-sync", MINOR, "Wait until a resync is done").with(Section::Startup),
    verb("new-resource", RESOURCE, "Create an empty resource").with(Section::Options),
    verb("new-minor", &["{resource}", "{minor}", "{volume}"], "Make a volume"),
    verb("del-minor", MINOR, "Remove a volume that has no disk"),
    verb("del-resource", RESOURCE, "Remove a resource that has no volumes"),
];

/// What `drbdadm create-md` hands to drbdmeta.
pub static CREATE_MD: Verb = verb("create-md", MINOR, "Write fresh meta-data").with(Section::MetaData);

/// The command of that name.
pub fn find(name: &str) -> Option<&'static Verb> {
    VERBS.iter().find(|verb| verb.name == name)
}

/// What only `attach` can say of a disk.
const ONLY_TO_ATTACH: &[&str] = &["size", "max-bio-bvecs"];

/// What configurations may have and no call has.
const ONLY_IN_CONFIGURATIONS: &str = "use-bmbv";

impl Verb {
    const fn with(self, section: Section) -> Self {
        Self { section: Some(section), ..self }
    }

    const fn extras(self, extras: &'static [Extra]) -> Self {
        Self { extras, ..self }
    }

    /// The options of drbd.conf that it takes.
    pub fn options(&self) -> impl Iterator<Item = &'static OptionDef> {
        let is_attached = self.name == "disk-options";
        let all = self.section.into_iter().flat_map(options::of_section);
        all.filter(move |option| {
            option.kind != Kind::Forgotten
                && option.name != ONLY_IN_CONFIGURATIONS
                && !(is_attached && ONLY_TO_ATTACH.contains(&option.name))
        })
    }

    /// `USAGE:` and all words, in the original's lines.
    pub fn usage(&self) -> String {
        const COLUMNS: usize = 80;
        let mut words: Vec<String> = self.arguments.iter().map(|argument| (*argument).to_owned()).collect();
        words.extend(self.extras.iter().map(|extra| match extra.form {
            Form::YesNo => format!("[--{}={{yes|no}}]", extra.name),
            Form::Bare => format!("[--{}]", extra.name),
            Form::Sector => format!("[--{}=(0 ... {})]", extra.name, 2_u64 << 40),
            Form::When => format!("[--{}=...]", extra.name),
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

    /// `status --json` is ours; `connect` of 9.22 has a trial and the addresses of a second path.
    #[test]
    fn usages_are_the_originals() {
        if !Path::new(ORIGINAL).exists() {
            eprintln!("skip usages_are_the_originals: {ORIGINAL} is not installed (package drbd-utils)");
            return;
        }
        for verb in VERBS.iter().filter(|verb| verb.name != "connect") {
            let output = Command::new(ORIGINAL).args(["help", verb.name]).output().unwrap();
            let theirs = String::from_utf8(output.stdout).unwrap();
            // The lines break where its longer name has them break.
            let words = |text: &str| -> Vec<String> {
                text.split_whitespace().filter(|word| *word != "[--json]").map(str::to_owned).collect()
            };
            assert_eq!(words(&verb.usage()), words(&theirs.replace("drbdsetup-84", "drbdsetup")));
        }
    }
}
