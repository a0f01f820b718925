//! The source and the options of `mount.glusterfs`: those of GlusterFS 10 and 11, and Lockstep's own.

mod servers;
mod table;

use std::time::Duration;

pub use servers::Source;
pub use table::TABLE;

/// What an option sets.
#[derive(Clone, Debug, PartialEq)]
pub enum Setting {
    /// `acl`
    Acl(bool),
    /// `attribute-timeout=`
    AttributeTimeout(Duration),
    /// `background-qlen=`
    BackgroundRequests(u16),
    /// `backup-volfile-servers=`, `backupvolfile-server=`
    BackupServers(Vec<String>),
    /// `cache-size=`
    CacheBytes(usize),
    /// `capability`
    Capabilities(bool),
    /// `congestion-threshold=`
    CongestionThreshold(u16),
    /// `direct-io-mode=`
    DirectIo(bool),
    /// `entry-timeout=`
    EntryTimeout(Duration),
    /// `gid-timeout=`
    GroupTimeout(Duration),
    /// `enable-ino32`
    Ino32,
    /// `lru-limit=`
    InodesMax(usize),
    /// `log-file=`
    LogFile(String),
    /// `log-level=`
    LogLevel(String),
    /// `negative-timeout=`
    NegativeTimeout(Duration),
    /// `oom-score-adj=`
    OomScore(i16),
    /// `server-port=`
    Port(u16),
    /// `selinux`
    SeLinux(bool),
    /// `xlator-option=transport.address-family=`
    ServerFamily(Family),
    /// `subdir-mount=`
    Subdirectory(String),
    /// `volume-name=`
    TopTranslator(String),
    /// `xlator-option=`
    Translator(TranslatorOption),
}

/// An option that overrides the volfile.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct TranslatorOption {
    /// An fnmatch(3) pattern for the names of translators.
    pub pattern: String,
    /// The option's name.
    pub name: String,
    /// Its value.
    pub value: String,
}

/// A value of `transport.address-family`.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Family {
    /// `inet`
    V4,
    /// `inet6`
    V6,
}

impl Family {
    /// The family with this name.
    pub fn named(name: &str) -> Option<Self> {
        match &*name.to_ascii_lowercase() {
            "inet" => Some(Self::V4),
            "inet6" => Some(Self::V6),
            _ => None,
        }
    }
}
