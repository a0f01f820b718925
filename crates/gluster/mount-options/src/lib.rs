//! The source and the options of `mount.glusterfs`: those of GlusterFS 10 and 11, and Lockstep's own.

#![forbid(unsafe_code)]

mod servers;
mod table;

use std::time::Duration;

pub use servers::Source;
pub use table::TABLE;

/// A setting that an option of `mount.glusterfs` selects.
#[derive(Clone, Debug, PartialEq)]
pub enum Setting {
    /// `acl`: whether POSIX access control lists are enabled.
    Acl(bool),
    /// `attribute-timeout=`: how long attributes are cached without a lease.
    AttributeTimeout(Duration),
    /// `background-qlen=`: how many background requests the kernel sends at once.
    BackgroundRequests(u16),
    /// `backup-volfile-servers=`, `backupvolfile-server=`: further servers to fetch the volfile from.
    BackupServers(Vec<String>),
    /// `cache-size=`: the memory for names and attributes that are cached under leases.
    CacheBytes(usize),
    /// `capability`: whether file capabilities are enabled.
    Capabilities(bool),
    /// `congestion-threshold=`: the number of background requests at which the kernel stops reading ahead.
    CongestionThreshold(u16),
    /// `connect-timeout=`: how long a new mount waits for a volfile server and for enough bricks.
    ConnectTimeout(Duration),
    /// `copy-threads=`: the threads for large reads and writes.
    CopyThreads(u8),
    /// `defer-connect`: mount even if the volume's root cannot be reached.
    DeferConnect,
    /// `direct-io-mode=`: whether to bypass the page cache.
    DirectIo(bool),
    /// `entry-timeout=`: how long names are cached without a lease.
    EntryTimeout(Duration),
    /// `exclusive`: the directory, relative to the mount's root, that no other such mount may have.
    Exclusive(String),
    /// `aux-gfid-mount`: offer the directory `.gfid`.
    GfidDirectory,
    /// `gid-timeout=`: how long a process's groups are cached.
    GroupTimeout(Duration),
    /// `idmap`: whether ID-mapped mounts can be made of this one.
    IdMapping(bool),
    /// `enable-ino32`: report 32-bit inode numbers.
    Ino32,
    /// `lru-limit=`: how many unused inodes the kernel may keep; 0 is unlimited.
    InodesMax(usize),
    /// `log-file=`: the path of the log.
    LogFile(String),
    /// `log-level=`: the name of the log level.
    LogLevel(String),
    /// `negative-timeout=`: how long failed lookups are cached without a lease.
    NegativeTimeout(Duration),
    /// `oom-score-adj=`: the daemon's `oom_score_adj`.
    OomScore(i16),
    /// `localflocks`: keep flock(2) and fcntl(2) locks local to this mount.
    LocalLocks,
    /// `stable-offsets`: list directories with offsets that hold on every mount.
    StableOffsets,
    /// `partial-listings`: whether a listing that lacks a subvolume ends without an error.
    PartialListings(bool),
    /// `server-port=`: the port of glusterd.
    Port(u16),
    /// `use-readdirp=`: whether a listing also gives the kernel the attributes of its entries.
    ReadDirPlus(bool),
    /// `no-root-squash=`: whether to act as an internal client, which bricks do not squash if they trust it.
    SquashExempt(bool),
    /// `secure-mgmt`: whether connections to glusterd use TLS.
    SecureManagement(bool),
    /// `selinux`: whether SELinux labels and file capabilities are enabled.
    SeLinux(bool),
    /// `xlator-option=transport.address-family=`: the family of server addresses to try first.
    ServerFamily(Family),
    /// `subdir-mount=`: the directory of the volume to mount.
    Subdirectory(String),
    /// `volume-name=`: the translator to mount instead of the volfile's last one.
    TopTranslator(String),
    /// `xlator-option=`: overrides an option in the volfile.
    Translator(TranslatorOption),
}

/// A translator option from the command line, which overrides the volfile.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct TranslatorOption {
    /// An fnmatch(3) pattern for the names of translators.
    pub pattern: String,
    pub name: String,
    pub value: String,
}

/// A value of `transport.address-family`.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Family {
    V4,
    V6,
}

impl Family {
    /// Parses `inet` or `inet6`, in any case.
    pub fn named(name: &str) -> Option<Self> {
        match &*name.to_ascii_lowercase() {
            "inet" => Some(Self::V4),
            "inet6" => Some(Self::V6),
            _ => None,
        }
    }
}
