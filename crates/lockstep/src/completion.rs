//! Shell completion from the definitions that parse the command lines.
//!
//! The installed scripts only call `lockstep --complete LINE`. Generated static scripts could not complete
//! `-o a,b` lists or the names of resources and volumes.

use std::collections::BTreeMap;
use std::process::Stdio;

use clap::builder::StyledStr;
use clap::{Arg, Command};

use crate::personality::{self, PERSONALITIES};

/// The path below share/ and the template of each shell's completion script.
const SCRIPTS: &[(&str, &str)] = &[
    ("bash-completion/completions/@NAME@", include_str!("completion/lockstep.bash")),
    ("zsh/site-functions/_@NAME@", include_str!("completion/lockstep.zsh")),
    ("fish/vendor_completions.d/@NAME@.fish", include_str!("completion/lockstep.fish")),
];

/// Maps each completion to its help text.
type Candidates = BTreeMap<String, String>;

fn scripts() -> impl Iterator<Item = (String, String)> {
    let linked = PERSONALITIES.iter().filter(|p| p.link.is_some()).map(|p| p.name);
    std::iter::once("lockstep").chain(linked).flat_map(|name| {
        SCRIPTS.iter().map(move |(path, text)| (path.replace("@NAME@", name), text.replace("@NAME@", name)))
    })
}

/// Returns the paths of all completion scripts, relative to share/.
pub fn files() -> impl Iterator<Item = String> {
    scripts().map(|(path, _)| path)
}

/// Returns the text of the shell completion script that is installed as `file`, a path relative to share/.
pub fn script(file: &str) -> Option<String> {
    scripts().find(|(path, _)| path == file).map(|(_, text)| text)
}

/// Returns a line `WORD<tab>HELP` for each completion of the last word of `line`. If there is none, shells
/// complete file names.
pub fn complete(line: &str) -> String {
    let (before, last) = line.rsplit_once(' ').unwrap_or_default();
    let mut words: Vec<&str> = before.split_whitespace().collect();
    if let Some(program) = words.first_mut() {
        *program = program.rsplit('/').next().unwrap_or_default();
    }
    let candidates = match words.strip_prefix(&["lockstep"]).unwrap_or(&words) {
        [] if last.starts_with('-') => options(&crate::command_line()),
        [] => PERSONALITIES.iter().map(|p| (p.name.to_owned(), p.about())).collect(),
        [name, rest @ ..] => {
            personality::find(name).map(|p| candidates(&p.command(), rest, last)).unwrap_or_default()
        }
    };
    let matching = candidates.iter().filter(|(word, _)| word.starts_with(last));
    matching.map(|(word, help)| format!("{word}\t{help}\n")).collect()
}

/// Returns the words that may follow `words` in `command`. `last` is the unfinished word.
fn candidates(mut command: &Command, words: &[&str], last: &str) -> Candidates {
    let mut operands = 0;
    let mut awaiting_value = None;
    for word in words {
        if awaiting_value.take().is_some() {
            continue;
        }
        if word.starts_with('-') && *word != "-" {
            awaiting_value = option(command, word)
                .filter(|arg| arg.get_action().takes_values() && !arg.is_require_equals_set());
        } else if let Some(subcommand) = command.find_subcommand(word) {
            command = subcommand;
            operands = 0;
        } else {
            operands += 1;
        }
    }
    if let Some(arg) = awaiting_value {
        return values(arg, last.trim_end_matches(|c| c != ','));
    }
    if last.starts_with('-') {
        let Some((name, _)) = last.split_once('=') else { return options(command) };
        return option(command, name).map(|arg| values(arg, &format!("{name}="))).unwrap_or_default();
    }
    let repeated =
        command.get_positionals().find(|arg| arg.get_num_args().is_some_and(|n| n.max_values() > 1));
    let operand = command.get_positionals().nth(operands).or(repeated);
    let mut found = operand.map(|arg| values(arg, "")).unwrap_or_default();
    let subcommands = command.get_subcommands().filter(|sub| operands == 0 && !sub.is_hide_set());
    found.extend(subcommands.map(|sub| (sub.get_name().to_owned(), one_line(sub.get_about()))));
    found
}

/// Returns an option's short and long spellings, including visible aliases.
pub fn spellings(arg: &Arg) -> impl Iterator<Item = String> {
    let short = arg.get_short_and_visible_aliases().into_iter().flatten().map(|letter| format!("-{letter}"));
    short.chain(arg.get_long_and_visible_aliases().into_iter().flatten().map(|name| format!("--{name}")))
}

fn option<'c>(command: &'c Command, word: &str) -> Option<&'c Arg> {
    command.get_arguments().find(|arg| spellings(arg).any(|spelling| spelling == word))
}

fn options(command: &Command) -> Candidates {
    let mut found = Candidates::new();
    for arg in command.get_arguments().filter(|arg| !arg.is_hide_set()) {
        let needs_equals =
            arg.is_require_equals_set() && arg.get_num_args().is_some_and(|n| n.min_values() > 0);
        let suffix = if needs_equals { "=" } else { "" };
        found.extend(spellings(arg).map(|spelling| (spelling + suffix, one_line(arg.get_help()))));
    }
    found
}

/// Returns the possible values of `arg`, each after `prefix`.
fn values(arg: &Arg, prefix: &str) -> Candidates {
    let configured = match arg.get_id().as_str() {
        "RESOURCE" => command_output(&["drbdadm", "sh-resources"]) + " all",
        "VOLNAME" => command_output(&["gluster", "--timeout=1", "volume", "list"])
            .lines()
            .filter(|line| !line.contains(' '))
            .collect::<Vec<_>>()
            .join(" "),
        _ => String::new(),
    };
    let mut found: Candidates =
        configured.split_whitespace().map(|name| (name.to_owned(), String::new())).collect();
    for value in arg.get_possible_values().iter().filter(|value| !value.is_hide_set()) {
        let name = cli::name_of(value.get_name());
        let suffix = if value.get_name().contains('=') { "=" } else { "" };
        found.insert(format!("{prefix}{name}{suffix}"), one_line(value.get_help()));
    }
    found
}

/// Runs another `lockstep` command and returns its stdout, or an empty string if it fails.
fn command_output(words: &[&str]) -> String {
    let output = std::process::Command::new("/proc/self/exe").args(words).stdin(Stdio::null()).output();
    let output = output.ok().filter(|output| output.status.success());
    output.map(|output| String::from_utf8_lossy(&output.stdout).into_owned()).unwrap_or_default()
}

fn one_line(help: Option<&StyledStr>) -> String {
    help.map(|help| help.to_string().replace('\n', " ")).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    #[test]
    fn commands_options_and_values_are_completed() {
        for (line, expected) in [
            ("lockstep drbda", "drbdadm"),
            ("lockstep --na", "--names"),
            ("/sbin/drbdadm pri", "primary"),
            ("lockstep drbdadm -c up disk-options --c-max", "--c-max-rate"),
            ("drbdadm net-options --after-sb-1pri c", "call-pri-lost-after-sb consensus"),
            ("drbdadm net-options --after-sb-1pri=co", "--after-sb-1pri=consensus"),
            ("drbdmeta - v08 /dev/sdb internal re", "read-dev-uuid restore-md"),
            ("mount.gfs2 /dev/sdb /mnt -o ro,com", "ro,commit="),
            ("gluster --mo", "--mode="),
            ("gluster volume set web auth.al", "auth.allow"),
            ("gluster volume heal web info su", "summary"),
            ("crm -w configure load ", "replace update"),
            ("lockstep drbd ", "daemon stop upgrade"),
            ("lockstep nonsense ", ""),
        ] {
            let found = super::complete(line);
            let words: Vec<_> = found.lines().filter_map(|line| line.split('\t').next()).collect();
            assert_eq!(words.join(" "), expected, "{line}");
        }
    }
}
