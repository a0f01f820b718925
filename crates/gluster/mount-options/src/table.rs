//! The table of `mount.glusterfs` options, and the parsers for their values.

use std::time::Duration;

use gluster_conf::client_options::{self, OverrideError};
use gluster_format::volfile::boolean;
use mount_options::{Fault, Reading, Row, Table, own, read_generic};
use support::Risk::{Degraded, Unsafe};

use crate::{Family, Setting, TranslatorOption, servers};

const LOG_LEVELS: [&str; 9] =
    ["trace", "debug", "info", "warn", "warning", "error", "critical", "none", "off"];

const NAMES: &str = "a change of names or attributes always waits for the bricks";
const THREADS: &str = "one event loop serves all requests";
const CACHES: &str = "the kernel's caches are dropped whenever they may be out of date";
const DIAGNOSTICS: &str = "it only adds to the original's state dumps";
const HALO: &str = "every write goes to all replicas";

/// Every option of `mount.glusterfs`, with its help text and whether Lockstep supports it.
pub static TABLE: Table<Setting> = Table::new(&[
    Row::implemented(
        "backup-volfile-servers=SERVER:SERVER...",
        "Servers to ask if the first does not answer. IPv6 addresses go in brackets",
        backup_servers,
    ),
    Row::implemented(
        "backupvolfile-server=SERVER",
        "Older spelling of backup-volfile-servers",
        backup_servers,
    ),
    Row::implemented("server-port=PORT", "Port of the servers' glusterd (default 24007)", |value| {
        own(Setting::Port(value.parse().map_err(|_| "a port")?))
    }),
    Row::implemented(
        "secure-mgmt[=yes|no]",
        "Use TLS with glusterd (default: if /var/lib/glusterd/secure-access exists)",
        |value| own(Setting::SecureManagement(switch(value)?)),
    ),
    Row::implemented("transport=tcp", "The only transport", |value| match value {
        "tcp" | "socket" | "" => Ok(None),
        _ => Err(Fault::Unsupported(Degraded, "the only transport is tcp".to_owned())),
    }),
    Row::implemented(
        "subdir-mount=DIRECTORY",
        "Mount this directory, unless the source names one",
        |value| own(Setting::Subdirectory(text(value, "a directory of the volume")?)),
    ),
    Row::implemented(
        "volume-name=TRANSLATOR",
        "Mount this translator of the volfile instead of the last",
        |value| own(Setting::TopTranslator(text(value, "the name of a translator")?)),
    ),
    Row::implemented(
        "xlator-option=PATTERN.OPTION=VALUE",
        "Override an option of the translators whose names match; it has the class of that option. With \
         transport.address-family=inet or inet6, the servers' addresses of that family are tried first",
        translator_option,
    ),
    Row::implemented(
        "cache-size=MIB",
        "Memory for names and attributes cached under the leases of Lockstep's bricks (default 80, at most \
         1/16 of RAM); 0 turns leases off",
        |value| {
            let mib: u16 = value.parse().map_err(|_| "a number of MiB, up to 65535")?;
            own(Setting::CacheBytes(usize::from(mib) << 20))
        },
    ),
    Row::implemented(
        "attribute-timeout=SECONDS",
        "Without leases, cache attributes this long (default 1)",
        |value| own(Setting::AttributeTimeout(seconds(value)?)),
    ),
    Row::implemented("entry-timeout=SECONDS", "Without leases, cache names this long (default 1)", |value| {
        own(Setting::EntryTimeout(seconds(value)?))
    }),
    Row::implemented(
        "negative-timeout=SECONDS",
        "Without leases, cache failed lookups this long (default 0)",
        |value| own(Setting::NegativeTimeout(seconds(value)?)),
    ),
    Row::implemented(
        "gid-timeout=SECONDS",
        "Cache a process's groups this long (default 5); -1 is 300",
        |value| own(Setting::GroupTimeout(seconds(if value == "-1" { "300" } else { value })?)),
    ),
    Row::implemented("direct-io-mode=yes|no", "Bypass the page cache (default no)", |value| {
        own(Setting::DirectIo(value != "auto" && boolean(value).ok_or("yes or no")?))
    }),
    Row::implemented(
        "lru-limit=NUMBER",
        "Unused inodes the kernel may keep, on Linux 6.18 or later (default 65536); 0 is unlimited",
        |value| own(Setting::InodesMax(value.parse().map_err(|_| "a number of inodes")?)),
    ),
    Row::implemented(
        "background-qlen=NUMBER",
        "Background requests that the kernel sends at once (default 64)",
        |value| own(Setting::BackgroundRequests(requests(value)?)),
    ),
    Row::implemented(
        "congestion-threshold=NUMBER",
        "Background requests from which the kernel stops reading ahead (default 3/4 of background-qlen)",
        |value| own(Setting::CongestionThreshold(requests(value)?)),
    ),
    Row::implemented("oom-score-adj=NUMBER", "The daemon's oom_score_adj, from -1000 to 1000", |value| {
        let score: Option<i16> = value.parse().ok().filter(|score| (-1000..=1000).contains(score));
        own(Setting::OomScore(score.ok_or("-1000 to 1000")?))
    }),
    Row::implemented("log-file=FILE", "Log here (default /var/log/glusterfs/DIRECTORY.log)", |value| {
        own(Setting::LogFile(text(value, "a file name")?))
    }),
    Row::implemented(
        "log-level=LEVEL",
        "TRACE, DEBUG, INFO (the default), WARNING, ERROR, CRITICAL or NONE",
        |value| {
            if !LOG_LEVELS.iter().any(|level| value.eq_ignore_ascii_case(level)) {
                return Err("TRACE, DEBUG, INFO, WARNING, ERROR, CRITICAL or NONE".into());
            }
            own(Setting::LogLevel(value.to_owned()))
        },
    ),
    Row::implemented("acl[=yes|no]", "Enable POSIX access control lists", |value| {
        own(Setting::Acl(switch(value)?))
    }),
    Row::implemented("aux-gfid-mount", "Let root reach every inode as .gfid/GFID", |_| {
        own(Setting::GfidDirectory)
    }),
    Row::implemented("capability[=yes|no]", "Enable file capabilities; slows every write", |value| {
        own(Setting::Capabilities(switch(value)?))
    }),
    Row::implemented("selinux[=yes|no]", "Enable SELinux labels and file capabilities", |value| {
        own(Setting::SeLinux(switch(value)?))
    }),
    Row::implemented(
        "connect-timeout=SECONDS",
        "Wait this long for a volfile server and for a quorum of bricks (default 75 for a line of fstab, a mount \
         unit or with _netdev, otherwise 0)",
        |value| own(Setting::ConnectTimeout(seconds(value)?)),
    ),
    Row::implemented(
        "defer-connect",
        "Mount without enough bricks; requests fail until they connect",
        |_| own(Setting::DeferConnect),
    ),
    Row::implemented(
        "copy-threads=NUMBER",
        "Threads for large reads and writes; three or more also take small transfers under load (default: one less \
         than the processors, at most 4)",
        |value| own(Setting::CopyThreads(value.parse().map_err(|_| "a number from 0 to 255")?)),
    ),
    // An fstab that a release has accepted must still mount, so any value is accepted.
    Row::implemented(
        "use-readdirp=yes|no",
        "Give the kernel attributes with a listing (default yes)",
        |value| own(Setting::ReadDirPlus(boolean(value) != Some(false))),
    ),
    Row::implemented(
        "partial-listings[=yes|no]",
        "While a subvolume is down, list directories without its files and without an error, as the original does. \
         Programs then take those files for deleted: rsync --delete removes them from its copy",
        |value| own(Setting::PartialListings(switch(value)?)),
    ),
    Row::implemented(
        "localflocks",
        "Keep flock(2) and fcntl(2) locks local to this mount, so that an NFS server's successor can grant them again",
        |_| own(Setting::LocalLocks),
    ),
    Row::implemented(
        "exclusive[=DIRECTORY]",
        "Fail while another mount has this option for the mount's root, or for this directory below it. A mount that is \
         cut off from the bricks can be replaced, and then ends",
        |value| own(Setting::Exclusive(value.to_owned())),
    ),
    Row::implemented(
        "idmap[=yes|no]",
        "Allow ID-mapped mounts of this one, from Linux 6.12. The bricks then leave permissions to the kernel, which \
         enforces access control lists only with acl",
        |value| own(Setting::IdMapping(switch(value)?)),
    ),
    Row::implemented(
        "stable-offsets",
        "List directories with 64-bit offsets that hold after changes and on every mount, as NFS-Ganesha needs. \
         The first entry then waits for the whole directory. The kernel's NFS server always gets such offsets",
        |_| own(Setting::StableOffsets),
    ),
    Row::implemented("enable-ino32", "Show 32-bit inode numbers, which are not unique", |_| {
        own(Setting::Ino32)
    }),
    Row::implemented(
        "no-root-squash=yes|no",
        "On a server of the pool, be exempt from squashing, and also from features.read-only, WORM and quota",
        |value| own(Setting::SquashExempt(switch(value)?)),
    ),
    Row::implemented("root-squash=yes|no", "The opposite of no-root-squash", |value| {
        own(Setting::SquashExempt(!switch(value)?))
    }),
    Row::implemented("fuse-mountopts=OPTION", "A generic option of mount(8)", |value| match value {
        "allow_other" | "default_permissions" => Ok(None),
        _ => read_generic(value).unwrap_or_else(|| {
            Err(Fault::Unsupported(Degraded, "only the generic options of mount(8) are passed on".to_owned()))
        }),
    }),
    Row::no_effect("attr-times-granularity=NS", "it only applies to the kernel's write-back cache"),
    Row::no_effect("auto-invalidation=yes|no", CACHES),
    Row::no_effect("auto_unmount", "a daemon that dies is restarted under the mount"),
    Row::no_effect("defer-entries", NAMES),
    Row::no_effect("defer-entries-after=NUMBER", NAMES),
    Row::no_effect("event-history=yes|no", DIAGNOSTICS),
    Row::no_effect("fetch-attempts=NUMBER", "each server is asked once; the original ignores it too"),
    Row::no_effect("fopen-keep-cache[=yes|no]", CACHES),
    Row::no_effect("fuse-dev-eperm-ratelimit-ns=NS", "it paces a retry loop that this daemon does not have"),
    Row::no_effect(
        "fuse-flush-handle-interrupt=yes|no",
        "it is for testing the original; close(2) runs to its end",
    ),
    Row::no_effect("global-threading", THREADS),
    Row::no_effect("halo-max-latency=MS", HALO),
    Row::no_effect("halo-max-replicas=NUMBER", HALO),
    Row::no_effect("halo-min-replicas=NUMBER", HALO),
    Row::no_effect("inode-table-size=NUMBER", "the table of inodes grows as needed"),
    Row::no_effect("invalidate-limit=NUMBER", "it limits a queue that this daemon does not have"),
    Row::no_effect("io-engine=NAME", THREADS),
    Row::no_effect("io_uring", "requests always arrive through /dev/fuse"),
    Row::no_effect(
        "kernel-writeback-cache=yes|no",
        "it only delays writes, which here reach the bricks at once",
    ),
    Row::no_effect("localtime-logging", "the log's times name their zone"),
    Row::no_effect("mem-accounting", DIAGNOSTICS),
    Row::no_effect("process-name=NAME", "it only labels the process"),
    Row::no_effect("reader-thread-count=NUMBER", THREADS),
    Row::no_effect("request-threads=NUMBER", THREADS),
    Row::no_effect("resolve-gids", "it lifts a limit of 32 groups that this client does not have"),
    Row::no_effect("volfile-check", "the volfile always comes from a server or from the named file"),
    Row::no_effect("volume-id=NAME", "the source names the volume, and wins in the original too"),
    Row::unsupported("dump-fuse=FILE", Degraded, "FUSE traffic cannot be recorded"),
    Row::unsupported("thin-client", Degraded, "there is no client for gfproxyd"),
    Row::unsupported("worm", Unsafe, "the client cannot make files write-once"),
]);

fn text(value: &str, expected: &str) -> Result<String, Fault> {
    if value.is_empty() { Err(expected.into()) } else { Ok(value.to_owned()) }
}

/// Parses a boolean option. Without a value it is on.
fn switch(value: &str) -> Result<bool, Fault> {
    Ok(value.is_empty() || boolean(value).ok_or("yes or no")?)
}

fn seconds(value: &str) -> Result<Duration, Fault> {
    let seconds: Option<f64> = value.parse().ok();
    Ok(seconds.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok()).ok_or("a number of seconds")?)
}

/// Parses a number of requests, clamped to the 16 bits that FUSE has for it.
fn requests(value: &str) -> Result<u16, Fault> {
    let count: u32 = value.parse().ok().filter(|count| *count > 0).ok_or("a number of requests")?;
    Ok(u16::try_from(count).unwrap_or(u16::MAX))
}

fn backup_servers(value: &str) -> Reading<Setting> {
    let expected = "servers separated by colons, with IPv6 addresses in brackets: [fd00::2]:[fd00::3]";
    own(Setting::BackupServers(servers::list(value).ok_or(expected)?))
}

fn translator_option(text: &str) -> Reading<Setting> {
    let parts = text.split_once('=').and_then(|(key, value)| Some((key.split_once('.')?, value)));
    let ((pattern, name), value) =
        parts.filter(|(_, value)| !value.is_empty()).ok_or("PATTERN.OPTION=VALUE")?;
    if (pattern, name) == ("transport", "address-family") {
        return own(Setting::ServerFamily(Family::named(value).ok_or("inet or inet6")?));
    }
    match client_options::check_override(pattern, name, value) {
        Err(OverrideError::Invalid(why)) => Err(Fault::Expected(why)),
        Err(OverrideError::Unknown) => {
            Err(Fault::Unsupported(Unsafe, format!("no translator of this client has an option `{name}`")))
        }
        Err(OverrideError::Unsupported(risk, reason)) => Err(Fault::Unsupported(risk, reason.to_owned())),
        Ok(()) => {
            let [pattern, name, value] = [pattern, name, value].map(str::to_owned);
            own(Setting::Translator(TranslatorOption { pattern, name, value }))
        }
    }
}
