//! The options of `mount.gfs2`: those of gfs2(5) and of the kernel's module, and Lockstep's own.

use std::time::Duration;

use support::Risk::{Degraded, Unsafe};

use crate::table::{Row, Table, own};

/// A setting that an option of `mount.gfs2` selects.
#[derive(Clone, Debug, PartialEq)]
pub enum Setting {
    /// `commit=`: the longest time between journal commits.
    Commit(Duration),
    /// `discard`, `nodiscard`: whether freed blocks are discarded.
    Discard(bool),
    /// `errors=panic` (true) ends the mount on corruption; `errors=withdraw` (false) fails further requests.
    PanicOnCorruption(bool),
    /// `hostdata=jid=`: the journal to use.
    Journal(u32),
    /// `localflocks`: keep flock(2) and fcntl(2) locks local to this node.
    LocalLocks,
    /// `submounts`, `nosubmounts`: whether other file systems may be mounted on this one.
    Submounts(bool),
    /// `lockproto=`: true for `lock_dlm`, false for `lock_nolock`.
    Shared(bool),
    /// `locktable=`: overrides the superblock's `CLUSTER:NAME`.
    LockTable(String),
    /// `memory=`: the limit for metadata in memory.
    MemoryBytes(u64),
    /// `nowait`: fail instead of waiting for quorum and the lock manager.
    NoWait,
    /// `quota=`, `noquota`: how quotas are handled.
    Quota(Quota),
    /// `quota_quantum=`: the time between quota syncs.
    QuotaQuantum(Duration),
    /// `remount`: change the options of an existing mount.
    Remount,
    /// `spectator`, `norecovery`: mount read-only and replay no journal.
    Spectator,
    /// `statfs_quantum=`: the time between exchanges of statfs counters with other nodes.
    StatfsQuantum(Duration),
}

/// The values of `quota=`.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Quota {
    /// Quotas are off: block usage is not counted.
    Off,
    /// Block usage is counted, but quota limits are not enforced.
    Account,
    /// Quota limits are enforced.
    On,
    /// Quota limits are enforced, but violations are not logged.
    Quiet,
}

const OBSOLETE: &str = "the kernel's GFS2 ignores it too";
const GROUPS: &str = "it only chooses how the kernel caches resource groups";
const COOKIES: &str = "directory positions have 56 bits here, and are the same on all nodes";
const ASSERTIONS: &str = "it concerns assertions in the kernel's module; see errors=";

fn seconds(value: &str) -> Result<Duration, &'static str> {
    value.parse().map(|seconds: u32| Duration::from_secs(seconds.into())).map_err(|_| "a number of seconds")
}

/// Every option of `mount.gfs2`, with its help text and whether Lockstep supports it.
pub static TABLE: Table<Setting> = Table::new(&[
    Row::implemented("acl", "Enable access control lists (always on)", |_| Ok(None)),
    Row::implemented("barrier", "Flush the disk's cache at each commit (always on)", |_| Ok(None)),
    Row::implemented(
        "commit=SECONDS",
        "Longest time between journal commits (default 30; before Linux 6.18 always a quarter of a second)",
        |value| {
            let seconds: Option<u64> = value.parse().ok().filter(|seconds| (1..=86_400).contains(seconds));
            own(Setting::Commit(Duration::from_secs(seconds.ok_or("1 to 86400 seconds")?)))
        },
    ),
    Row::implemented(
        "data=ordered|writeback",
        "Both write data before the metadata that refers to it",
        |value| match value {
            "ordered" | "writeback" => Ok(None),
            _ => Err("ordered or writeback".into()),
        },
    ),
    Row::implemented("discard", "Discard blocks as they are freed", |_| own(Setting::Discard(true))),
    Row::implemented("nodiscard", "Leave discards to fstrim(8) (the default)", |_| {
        own(Setting::Discard(false))
    }),
    Row::implemented(
        "errors=withdraw|panic",
        "On corruption, fail further requests (the default) or end the mount at once",
        |value| match value {
            "withdraw" | "panic" => own(Setting::PanicOnCorruption(value == "panic")),
            _ => Err("withdraw or panic".into()),
        },
    ),
    Row::implemented(
        "hostdata=jid=N",
        "Use journal N (default 0); lock_dlm takes the first free one",
        |value| {
            let jid = value.split(':').find_map(|part| part.strip_prefix("jid="));
            own(Setting::Journal(jid.and_then(|jid| jid.parse().ok()).ok_or("jid=N")?))
        },
    ),
    Row::implemented(
        "submounts",
        "Keep what is mounted below a shared mount when another node takes a lock (the default)",
        |_| own(Setting::Submounts(true)),
    ),
    Row::implemented(
        "nosubmounts",
        "Let the kernel cache the names of a shared mount, which is faster. In return, whatever is mounted below \
         it can be detached without notice when another node changes any directory",
        |_| own(Setting::Submounts(false)),
    ),
    Row::implemented("localflocks", "Keep flock(2) and fcntl(2) locks local to this node", |_| {
        own(Setting::LocalLocks)
    }),
    Row::implemented(
        "lockproto=lock_dlm|lock_nolock",
        "Override the superblock. lock_dlm shares the file system, and needs the lock manager \
         (ocf:pacemaker:controld). With lock_nolock no other node may mount it",
        |value| match value {
            "lock_dlm" | "lock_nolock" => own(Setting::Shared(value == "lock_dlm")),
            _ => Err("lock_nolock or lock_dlm".into()),
        },
    ),
    Row::implemented("locktable=CLUSTER:NAME", "Override the superblock; all nodes must agree", |value| {
        own(Setting::LockTable(value.to_owned()))
    }),
    Row::implemented(
        "memory=MIB",
        "Memory for cached and journaled metadata (default 256, at most 1/8 of RAM)",
        |value| {
            let mib: Option<u64> = value.parse().ok().filter(|mib| (4..=1 << 20).contains(mib));
            own(Setting::MemoryBytes(mib.ok_or("4 to 1048576 MiB")? << 20))
        },
    ),
    Row::implemented("nosuiddir", "New files belong to their creator (the default)", |_| Ok(None)),
    Row::implemented("nowait", "Fail instead of waiting for quorum and the lock manager", |_| {
        own(Setting::NoWait)
    }),
    Row::implemented(
        "quota=off|account|on|quiet",
        "Ignore quotas (the default), count blocks, enforce limits, or enforce them without logging",
        |value| {
            own(Setting::Quota(match value {
                "off" => Quota::Off,
                "account" => Quota::Account,
                "on" | "" => Quota::On,
                "quiet" => Quota::Quiet,
                _ => return Err("off, account, on or quiet".into()),
            }))
        },
    ),
    Row::implemented("noquota", "Same as quota=off", |_| own(Setting::Quota(Quota::Off))),
    Row::implemented(
        "remount",
        "Change a mount's generic options, commit, discard, errors, quota or quanta",
        |_| own(Setting::Remount),
    ),
    Row::implemented("spectator", "Mount read-only and replay no journal", |_| own(Setting::Spectator)),
    Row::implemented("norecovery", "Same as spectator", |_| own(Setting::Spectator)),
    Row::implemented(
        "statfs_quantum=SECONDS",
        "How often a shared mount exchanges free space counts with other nodes (default 30). 0 means twice a second",
        |value| own(Setting::StatfsQuantum(seconds(value)?)),
    ),
    Row::implemented(
        "quota_quantum=SECONDS",
        "How often quota usage is written to the quota file (default 60)",
        |value| own(Setting::QuotaQuantum(seconds(value)?)),
    ),
    Row::no_effect("nobarrier", "it only trades safety for speed; the disk's cache is still flushed"),
    Row::no_effect("io_uring", "requests always arrive through /dev/fuse"),
    Row::no_effect("debug", ASSERTIONS),
    Row::no_effect("nodebug", ASSERTIONS),
    Row::no_effect("loccookie", COOKIES),
    Row::no_effect("noloccookie", COOKIES),
    Row::no_effect("rgrplvb", GROUPS),
    Row::no_effect("norgrplvb", GROUPS),
    Row::no_effect(
        "statfs_percent=PERCENT",
        "nodes exchange their counts of free blocks only by statfs_quantum",
    ),
    Row::no_effect("ignore_local_fs", OBSOLETE),
    Row::no_effect("localcaching", OBSOLETE),
    Row::no_effect("upgrade", OBSOLETE),
    Row::no_effect("quiet", "earlier versions of Lockstep accepted it, and it has no meaning for GFS2"),
    Row::no_effect(
        "norecovery_ok",
        "earlier versions of Lockstep accepted it, and it has no meaning for GFS2",
    ),
    Row::unsupported(
        "noacl",
        Unsafe,
        "access control lists cannot be turned off, so stored ones grant access",
    ),
    Row::unsupported(
        "suiddir",
        Degraded,
        "new files always belong to their creator, not to the directory's owner",
    ),
    Row::unsupported(
        "meta",
        Unsafe,
        "the metadata file system cannot be mounted; gfs2_grow and gfs2_jadd do not need it",
    ),
]);
