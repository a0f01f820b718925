//! `glusterfs`, the command line of upstream's client. It is translated to that of `mount.glusterfs`.

mod other_daemons;

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{Arg, ArgAction, ArgMatches, Command};
use gluster_connections::connections::REFUSAL;
use gluster_mount_options::TABLE;
use supervisor::mount::{USAGE_ERROR, notify_helper};

use crate::options::MountRequest;
use crate::start::{self, Failure};

const PROGRAM: &str = "glusterfs";

/// The exit status of upstream's argument parser (`EX_USAGE`).
const ARGUMENT_ERROR: u8 = 64;

/// The options that need a value, and have the name of a mount option.
const WITH_VALUE: [&str; 22] = [
    "attr-times-granularity",
    "attribute-timeout",
    "background-qlen",
    "cache-size",
    "congestion-threshold",
    "dump-fuse",
    "entry-timeout",
    "fuse-dev-eperm-ratelimit-ns",
    "fuse-mountopts",
    "gid-timeout",
    "inode-table-size",
    "invalidate-limit",
    "log-file",
    "log-level",
    "lru-limit",
    "negative-timeout",
    "oom-score-adj",
    "process-name",
    "reader-thread-count",
    "subdir-mount",
    "volume-name",
    "xlator-option",
];

/// The options that take a value only after `=`, and have the name of a mount option.
const SWITCHES: [&str; 22] = [
    "acl",
    "auto-invalidation",
    "aux-gfid-mount",
    "capability",
    "direct-io-mode",
    "enable-ino32",
    "event-history",
    "fopen-keep-cache",
    "fuse-flush-handle-interrupt",
    "global-threading",
    "io-engine",
    "kernel-writeback-cache",
    "localtime-logging",
    "no-root-squash",
    "partial-listings",
    "resolve-gids",
    "secure-mgmt",
    "selinux",
    "thin-client",
    "use-readdirp",
    "volfile-check",
    "worm",
];

/// The options that need a value, each with the mount option that has the same meaning.
const RENAMED: [(&str, &str); 3] = [
    ("volfile-max-fetch-attempts", "fetch-attempts"),
    ("volfile-server-port", "server-port"),
    ("volfile-server-transport", "transport"),
];

/// The command line of `glusterfs`.
pub fn command_line() -> Command {
    let long = |name: &'static str| Arg::new(name).long(name);
    let flag = |name: &'static str| long(name).action(ArgAction::SetTrue);
    let like = |name: &'static str, mount_option: &str| {
        let help = format!("Like the mount option {mount_option}");
        long(name).value_name("VALUE").action(ArgAction::Append).allow_negative_numbers(true).help(help)
    };
    let switch = |name| like(name, name).num_args(0..=1).require_equals(true).default_missing_value("yes");
    Command::new(PROGRAM)
        .version(env!("CARGO_PKG_VERSION"))
        .about("Mount a GlusterFS volume, with the arguments of the original's client")
        .long_about(
            "Mount a GlusterFS volume, with the arguments of the original's client. See mount.glusterfs for the \
             options. `--entry-timeout=0` also turns leases off, unless --cache-size is given. The option \
             defer-connect is always set. If the bricks refuse the client, nothing is mounted, but \
             the exit status is 0, as with the original.\n\n\
             No link named glusterfs is installed, because the original's programs run that command \
             for other purposes. A link that you create works.",
        )
        .args_override_self(true)
        .infer_long_args(true)
        .arg(Arg::new("DIRECTORY").help(
            "The mount point. Without one, --volfile describes a brick, or with \
             --process-name=glustershd a self-heal daemon",
        ))
        .arg((long("volfile-server").short('s').value_name("SERVER").action(ArgAction::Append))
            .requires("volfile-id").help("A server that provides the volfile; may be repeated"))
        .arg(long("volfile-id").value_name("VOLUME").help("The volume to mount"))
        .arg((long("volfile").short('f').value_name("FILE").required_unless_present("volfile-server"))
            .help("Read the volfile from this file"))
        .arg(long("pid-file").short('p').value_name("FILE").help("Write the daemon's process ID to this file"))
        .arg(flag("no-daemon").short('N').help("Stay in the foreground"))
        .arg(flag("read-only").help("Mount read-only"))
        .args(WITH_VALUE.map(|name| like(name, name)))
        .args(SWITCHES.map(switch))
        .args(RENAMED.map(|(name, mount_option)| like(name, mount_option)))
        .mut_arg("log-file", |arg| arg.short('l'))
        .mut_arg("log-level", |arg| arg.short('L'))
}

/// The entry point of `glusterfs`.
pub fn glusterfs(args: Vec<OsString>) -> ExitCode {
    start::main(PROGRAM, &args, run)
}

fn run(words: &[String]) -> Result<ExitCode, Failure> {
    let matches = cli::matches(command_line(), words, ARGUMENT_ERROR);
    if !matches.contains_id("DIRECTORY") {
        return other_daemons::start(&matches).map_err(|why| (USAGE_ERROR, why));
    }
    let here = std::env::current_dir().unwrap_or_default();
    let mount_words = mount_words(&matches).map_err(|why| (ARGUMENT_ERROR, why))?;
    let request = MountRequest::read(&cli::matches(crate::command_line(), &mount_words, USAGE_ERROR))
        .map_err(|why| (ARGUMENT_ERROR, why.to_string()))?
        .relative_to(&here);
    if let Some(mistake) = request.mistakes.first() {
        return Err((ARGUMENT_ERROR, mistake.to_string()));
    }
    if !matches.get_flag("no-daemon") {
        // The daemon keeps these arguments, because scripts search the process list for them.
        return match start::start(&request, &[PROGRAM, "--no-daemon"], words) {
            // Upstream's client has exited with status 0 when the bricks refuse it. Its daemon then unmounts.
            Err((_, why)) if why.contains(REFUSAL) => Err((0, why)),
            started => started.map(|()| ExitCode::SUCCESS),
        };
    }
    if let Some(path) = matches.get_one::<String>("pid-file") {
        let written = write_pid_file(path, std::process::id());
        written.inspect_err(|why| notify_helper(why)).map_err(|why| (USAGE_ERROR, why))?;
    }
    gluster_connections::use_upstream_process_name();
    start::run_supervisor(&request, &here, &mount_words)
}

fn write_pid_file(path: &str, pid: u32) -> Result<(), String> {
    std::fs::write(path, format!("{pid}\n")).map_err(|why| format!("{path}: {why}"))
}

/// Returns the equivalent arguments of `mount.glusterfs`.
fn mount_words(matches: &ArgMatches) -> Result<Vec<String>, String> {
    let values = |name: &str| matches.get_many::<String>(name).into_iter().flatten().map(String::as_str);
    let source: String = match values("volfile").next() {
        Some(file) => {
            std::path::absolute(file).map_err(|why| format!("{file}: {why}"))?.display().to_string()
        }
        None => {
            let servers: Vec<&str> = values("volfile-server").collect();
            format!("{}:{}", servers.join(","), values("volfile-id").collect::<String>())
        }
    };
    let mut options: Vec<String> = Vec::new();
    let same = WITH_VALUE.into_iter().chain(SWITCHES).map(|name| (name, name));
    for (name, mount_option) in same.chain(RENAMED) {
        for value in values(name) {
            if value.contains(',') && name != "fuse-mountopts" {
                return Err(format!("--{name}: the value cannot contain a comma"));
            }
            if name == "use-readdirp" && gluster_format::volfile::boolean(value).is_none() {
                return Err(format!("--{name}: `{value}` is neither yes nor no"));
            }
            let is_bare = value == "yes" && !TABLE.takes_value(mount_option);
            let option =
                |part: &str| if is_bare { mount_option.into() } else { format!("{mount_option}={part}") };
            options.extend(value.split(',').map(option));
        }
    }
    // Leases would cache names in spite of this explicit request.
    if values("entry-timeout").next_back() == Some("0") && values("cache-size").next().is_none() {
        options.push("cache-size=0".to_owned());
    }
    options.push("defer-connect".to_owned());
    options.push(if matches.get_flag("read-only") { "ro" } else { "rw" }.to_owned());
    Ok(vec![source, values("DIRECTORY").collect(), "-o".to_owned(), options.join(",")])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn translated(line: &str) -> String {
        mount_words(&command_line().get_matches_from(line.split(' '))).unwrap().join(" ")
    }

    #[test]
    fn arguments_become_mount_options() {
        assert_eq!(
            translated(
                "glusterfs --acl -s a --volfile-server=b --volfile-id /v --gid-timeout -1 --read-only /mnt"
            ),
            "a,b:/v /mnt -o gid-timeout=-1,acl=yes,defer-connect,ro"
        );
        assert_eq!(
            translated("glusterfs -f /v.vol --enable-ino32 /mnt --fuse-mountopts=noatime,nodev"),
            "/v.vol /mnt -o fuse-mountopts=noatime,fuse-mountopts=nodev,enable-ino32,defer-connect,rw"
        );
    }

    #[test]
    fn every_option_is_a_mount_option() {
        for name in WITH_VALUE.into_iter().chain(SWITCHES).chain(RENAMED.map(|(_, name)| name)) {
            assert!(TABLE.support(name).is_some(), "{name}");
        }
    }
}
