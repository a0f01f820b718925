//! The usage pattern of each command, for help, usage errors and abbreviations.

use clap::{Arg, Command};

use crate::session::Failure;

/// The first lines of `gluster help`.
pub const OVERVIEW: &str = " peer help                - display help for peer commands
 volume help              - display help for volume commands
 volume bitrot help       - display help for volume bitrot commands
 volume quota help        - display help for volume quota commands
 snapshot help            - display help for snapshot commands
 global help              - list global commands


";

/// The usage and description of each volume command.
pub const VOLUME: &[(&str, &str)] = &[
    (
        "volume add-brick <VOLNAME> [<replica> <COUNT> [arbiter <COUNT>]] <NEW-BRICK> ... [force]",
        "add bricks, or raise the replica count",
    ),
    (
        "volume clear-locks <VOLNAME> <path> kind {blocked|granted|all}{inode [range]|entry [basename]|posix [range]}",
        "remove locks of a file from the bricks",
    ),
    (
        "volume create <NEW-VOLNAME> [[replica <COUNT> [arbiter <COUNT>]]|[replica 2 thin-arbiter 1]] [disperse [<COUNT>]] \
         [disperse-data <COUNT>] [redundancy <COUNT>] [transport <tcp|rdma|tcp,rdma>] <NEW-BRICK> <TA-BRICK>... [force]",
        "create a volume",
    ),
    ("volume delete <VOLNAME>", "delete a volume; the data on its bricks stays"),
    (
        "volume geo-replication [<PRIMARY-VOLNAME>] [<SECONDARY-IP>]::[<SECONDARY-VOLNAME>] {\\\n create [[ssh-port n] [[no-verify] \\\n \
         | [push-pem]]] [force] \\\n | start [force] \\\n | stop [force] \\\n | pause [force] \\\n | resume [force] \\\n \
         | config [[[\\!]<option>] [<value>]] \\\n | status [detail] \\\n | delete [reset-sync-time]} ",
        "copy a volume's changes to a volume at another site",
    ),
    ("volume get <VOLNAME|all> <key|all>", "show one option or all"),
    (
        "volume heal <VOLNAME> [enable | disable | full |statistics [heal-count [replica <HOSTNAME:BRICKNAME>]] |info [summary | \
         split-brain] |split-brain {bigger-file <FILE> | latest-mtime <FILE> |source-brick <HOSTNAME:BRICKNAME> [<FILE>]} \
         |granular-entry-heal {enable | disable}]",
        "start or inspect self-heal, or resolve split brain",
    ),
    ("volume help", "list these commands"),
    ("volume info [all|<VOLNAME>]", "show the configuration of volumes"),
    ("volume list", "list all volumes"),
    ("volume log <VOLNAME> rotate [BRICK]", "rotate the bricks' logs"),
    (
        "volume profile <VOLNAME> {start|info [peek|incremental [peek]|cumulative|clear]|stop} [nfs]",
        "measure the count and latency of brick operations",
    ),
    (
        "volume rebalance <VOLNAME> {{fix-layout start} | {start [force]|stop|status}}",
        "spread files over all bricks; with fix-layout, only files created from now on",
    ),
    (
        "volume remove-brick <VOLNAME> [replica <COUNT>] <BRICK> ... <start|stop|status|commit|force>",
        "move files off bricks and then remove the bricks, or reduce the replica count",
    ),
    (
        "volume replace-brick <VOLNAME> <SOURCE-BRICK> <NEW-BRICK> {commit force}",
        "replace a brick with a new one",
    ),
    ("volume reset <VOLNAME> [option] [force]", "reset options to their defaults"),
    (
        "volume reset-brick <VOLNAME> <SOURCE-BRICK> {{start} | {<NEW-BRICK> commit}}",
        "take a brick down to change its disk, and use the same directory again",
    ),
    ("volume set <VOLNAME> <KEY> <VALUE>", "set an option (`volume set help` lists them)"),
    ("volume set <VOLNAME> group <GROUP>", "set all options of a file in /var/lib/glusterd/groups"),
    ("volume start <VOLNAME> [force]", "start a volume"),
    (
        "volume statedump <VOLNAME> [[nfs|quotad] [all|mem|iobuf|callpool|priv|fd|inode|history]... | [client \
         <hostname:process-id>]]",
        "dump the bricks' state to /var/run/gluster",
    ),
    (
        "volume status [all | <VOLNAME> [nfs|shd|<BRICK>|quotad]] \
         [detail|clients|mem|inode|fd|callpool|tasks|client-list]",
        "show the processes of volumes",
    ),
    ("volume stop <VOLNAME> [force]", "stop a volume"),
    (
        "volume sync <HOSTNAME> [all|<VOLNAME>]",
        "fetch the configuration from a peer, as after a reinstallation",
    ),
    (
        "volume top <VOLNAME> {open|read|write|opendir|readdir|clear} [nfs|brick <brick>] [list-cnt <value>] | \
         {read-perf|write-perf} [bs <size> count <count>] [brick <brick>] [list-cnt <value>]",
        "list the busiest files",
    ),
];

/// The usage and description of each bitrot command.
pub const BITROT: &[(&str, &str)] = &[
    (
        "volume bitrot <VOLNAME> scrub {pause|resume|status|ondemand}",
        "control scrubbing, or show what it has found",
    ),
    (
        "volume bitrot <VOLNAME> scrub-frequency {hourly|daily|weekly|biweekly|monthly}",
        "set the time between two scrubs",
    ),
    (
        "volume bitrot <VOLNAME> scrub-throttle {lazy|normal|aggressive}",
        "set the share of time that a scrub works",
    ),
    ("volume bitrot <VOLNAME> signer-threads <count>", "set the number of threads of GlusterFS's signer"),
    (
        "volume bitrot <VOLNAME> signing-time <time-in-secs>",
        "set how long a closed file is unchanged before it is signed",
    ),
    ("volume bitrot <VOLNAME> {enable|disable}", "switch the signing and scrubbing of files"),
];

/// The usage and description of each quota command.
pub const QUOTA: &[(&str, &str)] = &[
    ("volume inode-quota <VOLNAME> enable", "allow limits on the number of files and directories"),
    (
        "volume quota <VOLNAME> {alert-time|soft-timeout|hard-timeout} {<time>}",
        "set how often bricks log an exceeded soft limit, and how long they cache usage",
    ),
    (
        "volume quota <VOLNAME> {enable|disable|list [<path> ...]| list-objects [<path> ...] | remove <path>| \
         remove-objects <path> | default-soft-limit <percent>}",
        "switch quota, or list or remove limits",
    ),
    (
        "volume quota <VOLNAME> {limit-objects <path> <number> [<percent>]}",
        "limit the number of files and directories below a directory",
    ),
    ("volume quota <VOLNAME> {limit-usage <path> <size> [<percent>]}", "limit the space below a directory"),
];

/// The usage and description of each snapshot command.
pub const SNAPSHOT: &[(&str, &str)] = &[
    ("snapshot activate <snapname> [force]", "start a snapshot's bricks, so that it can be read"),
    ("snapshot clone <clonename> <snapname>", "make a new volume from a snapshot"),
    (
        "snapshot config [volname] ([snap-max-hard-limit <count>] [snap-max-soft-limit <percent>]) | ([auto-delete \
         <enable|disable>])| ([activate-on-create <enable|disable>])",
        "show or set the limits on snapshots",
    ),
    (
        "snapshot create <snapname> <volname> [no-timestamp] [description <description>]",
        "take a snapshot of a volume",
    ),
    ("snapshot deactivate <snapname>", "stop a snapshot's bricks"),
    ("snapshot delete (all | snapname | volume <volname>)", "delete snapshots with their data"),
    ("snapshot help", "list these commands"),
    ("snapshot info [(snapname | volume <volname>)]", "describe snapshots"),
    ("snapshot list [volname]", "list snapshots, oldest first"),
    (
        "snapshot restore <snapname> [force]",
        "take a stopped volume back to a snapshot, and keep its bricks as a new one",
    ),
    (
        "snapshot schedule [<VOLNAME> [every <interval> keep <count> | off]]",
        "show schedules, or take snapshots regularly and delete the oldest",
    ),
    ("snapshot status [(snapname | volume <volname>)]", "show the bricks of snapshots"),
];

/// The usage and description of each top-level command.
pub const GLOBAL: &[(&str, &str)] = &[
    ("adopt [<BRICK>] [force]", "take over the pool, or one brick, from GlusterFS"),
    (
        "get-state [<daemon>] [[odir </path/to/output/dir/>] [file <filename>]] [detail|volumeoptions]",
        "write glusterd's state to a file",
    ),
    ("global help", "list these commands"),
    ("hand-back [<BRICK> [force]]", "return the pool, or one brick, to GlusterFS"),
];

/// The usage and description of each peer command.
pub const PEER: &[(&str, &str)] = &[
    ("peer detach { <HOSTNAME> | <IP-address> } [force]", "remove a server from the pool"),
    ("peer help", "list these commands"),
    ("peer probe { <HOSTNAME> | <IP-address> }", "add a server to the pool"),
    ("peer status", "show the other servers"),
    ("pool list", "list all servers, including this one"),
];

/// Commands that help does not list.
const UNLISTED: &[(&str, &str)] = &[
    ("help", ""),
    ("quit", ""),
    ("exit", ""),
    ("system:: copy file [<filename>]", ""),
    ("system:: execute <command> [<args>]", ""),
    ("system:: getwd", ""),
    ("system:: workers", ""),
    ("system:: getspec <VOLNAME>", ""),
    ("system:: uuid get", ""),
    ("system:: uuid reset", ""),
    // The usage error of any `volume bitrot` or `volume quota` command shows all of them.
    (
        "volume bitrot <VOLNAME> {enable|disable}\n\
         volume bitrot <VOLNAME> signing-time <time-in-secs>\n\
         volume bitrot <VOLNAME> signer-threads <count>\n\
         volume bitrot <volname> scrub-throttle {lazy|normal|aggressive}\n\
         volume bitrot <volname> scrub-frequency {hourly|daily|weekly|biweekly|monthly}\n\
         volume bitrot <volname> scrub {pause|resume|status|ondemand}",
        "",
    ),
    (
        "volume quota <VOLNAME> {enable|disable|list [<path> ...]| list-objects [<path> ...] | remove <path>| \
         remove-objects <path> | default-soft-limit <percent>}\n\
         volume quota <VOLNAME> {limit-usage <path> <size> [<percent>]}\n\
         volume quota <VOLNAME> {limit-objects <path> <number> [<percent>]}\n\
         volume quota <VOLNAME> {alert-time|soft-timeout|hard-timeout} {<time>}",
        "",
    ),
];

/// Commands of GlusterFS 10.3 that Lockstep lacks, each with the consequence.
const MISSING: &[(&str, &str)] = &[
    ("volume barrier", "bricks hold changes only during `snapshot create`"),
    ("nfs-ganesha", "volumes are not exported by NFS"),
];

/// Formats a section of the help, such as `volume help`.
pub fn help(about: &str, patterns: &[(&str, &str)]) -> String {
    let lines: String = patterns.iter().map(|(pattern, what)| format!("{pattern} - {what}\n")).collect();
    let title = format!("gluster {about} commands");
    format!("\n{title}\n{}\n\n{lines}\n\n", "=".repeat(title.len() + 1))
}

/// Returns the `gluster` commands that its help lists, as a tree of clap subcommands.
pub fn commands() -> Vec<Command> {
    let rows = [VOLUME, BITROT, QUOTA, SNAPSHOT, PEER, GLOBAL].concat();
    subcommands(&rows, 0)
}

/// Builds one clap subcommand for each distinct word at position `depth` in the usage patterns of `gluster`
/// commands. Each row is a pattern and its description; rows that share the word must be adjacent.
fn subcommands(rows: &[(&'static str, &'static str)], depth: usize) -> Vec<Command> {
    let groups = rows.chunk_by(|a, b| verbs(a.0).nth(depth) == verbs(b.0).nth(depth));
    let command = |rows: &[(&'static str, &'static str)]| {
        let name = verbs(rows[0].0).nth(depth)?;
        let children = subcommands(rows, depth + 1);
        if !children.is_empty() {
            return Some(Command::new(name).about(format!("{name} commands")).subcommands(children));
        }
        let (usages, purposes): (Vec<_>, Vec<_>) =
            rows.iter().map(|(pattern, purpose)| (format!("gluster {pattern}"), *purpose)).unzip();
        let command = Command::new(name).about(purposes.join("; ")).override_usage(usages.join("\n"));
        Some(command.args(operands(rows[0].0, depth + 1)))
    };
    groups.filter_map(command).collect()
}

/// The arguments that shells can complete after the first `skip` words of a command's usage pattern. They are
/// hidden from the help, because the pattern documents them.
fn operands(pattern: &'static str, skip: usize) -> impl Iterator<Item = Arg> {
    let words = pattern.split([' ', '[', ']', '{', '}', '|']).skip(skip);
    let keywords = words.filter(|word| word.starts_with(char::is_lowercase) && !word.ends_with('>'));
    let keys = gluster_conf::options::TABLE.iter().map(|option| option.key);
    let takes_key = ["<KEY>", "<key", "[option]"].iter().any(|word| pattern.contains(word));
    let operands = [
        pattern.contains("<VOLNAME").then(|| Arg::new("VOLNAME")),
        takes_key.then(|| Arg::new("KEY").value_parser(keys.collect::<Vec<_>>())),
        Some(Arg::new("WORDS").num_args(0..).value_parser(keywords.collect::<Vec<_>>())),
    ];
    operands.into_iter().flatten().map(|arg| arg.hide(true))
}

fn all() -> impl Iterator<Item = &'static str> {
    [VOLUME, BITROT, QUOTA, SNAPSHOT, PEER, GLOBAL, UNLISTED, MISSING]
        .into_iter()
        .flatten()
        .map(|(pattern, _)| *pattern)
}

/// The fixed words at the start of a pattern, which name the command.
pub fn verbs(pattern: &str) -> impl Iterator<Item = &str> {
    pattern.split(' ').take_while(|word| !word.starts_with(['<', '[', '{', '(']))
}

/// Expands `word` to the one name that it abbreviates or equals.
pub fn expand_abbreviation<'a>(word: &str, names: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let mut names: Vec<&str> = names.into_iter().filter(|name| name.starts_with(word)).collect();
    names.sort_unstable();
    names.dedup();
    match names[..] {
        _ if word.is_empty() => None,
        [name] => Some(name),
        _ => names.into_iter().find(|name| *name == word),
    }
}

/// Finds the command that `words` starts with. Returns its pattern and the number of words in its name.
///
/// # Errors
/// If the command is unknown, incomplete or not implemented.
pub fn find(words: &[&str]) -> Result<(&'static str, usize), Failure> {
    let mut choices: Vec<&'static str> = all().collect();
    for (position, word) in words.iter().enumerate() {
        let name =
            expand_abbreviation(word, choices.iter().filter_map(|pattern| verbs(pattern).nth(position)));
        let name =
            name.ok_or_else(|| unrecognized(&format!("unrecognized word: {word} (position {position})"), 1))?;
        choices.retain(|pattern| verbs(pattern).nth(position) == Some(name));
        // Of two patterns with the same name the later one wins, as in upstream.
        let Some(found) = choices.iter().rev().find(|pattern| verbs(pattern).count() == position + 1) else {
            continue;
        };
        return match MISSING.iter().find(|(missing, _)| missing == found) {
            Some((_, instead)) => {
                Err(Failure::Refused(format!("{found} is not a part of Lockstep: {instead}")))
            }
            None => Ok((found, position + 1)),
        };
    }
    Err(unrecognized("unrecognized command", 1))
}

/// The error for an unknown command or option, followed by the general usage.
pub fn unrecognized(what: &str, status: u8) -> Failure {
    let text = format!(
        "{what}\n\n Usage: gluster [options] <help> <peer> <pool> <volume>\n Options:\n \
         --help  Shows the help information\n --version  Shows the version\n --print-logdir  Shows the log directory\n \
         --print-statedumpdir Shows the state dump directory\n\n"
    );
    Failure::Exit(text, status)
}

#[cfg(test)]
mod tests {
    use super::{find, verbs};
    use crate::session::Failure;

    fn found(line: &str) -> Option<String> {
        let words: Vec<&str> = line.split(' ').collect();
        find(&words).ok().map(|(pattern, count)| verbs(pattern).take(count).collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn words_can_be_abbreviated() {
        assert_eq!(found("v i").as_deref(), None, "inode-quota has the same prefix");
        assert_eq!(found("vol inf web").as_deref(), Some("volume info"));
        assert_eq!(found("volume set a b c").as_deref(), Some("volume set"));
        assert_eq!(
            found("volume reset web").as_deref(),
            Some("volume reset"),
            "an exact match wins over reset-brick"
        );
        assert_eq!((found("p status"), found("volume"), found("volume nonsense")), (None, None, None));
    }

    #[test]
    fn unimplemented_commands_are_named() {
        let refused = |line: &str| {
            let words: Vec<&str> = line.split(' ').collect();
            matches!(find(&words), Err(Failure::Refused(text)) if text.contains("is not a part of Lockstep"))
        };
        assert!(refused("nfs-ganesha enable") && refused("volume barrier"));
        assert!(!refused("volume status") && !refused("system:: uuid get"));
    }
}
