//! Geo-replication sessions, and the `volume geo-replication` commands.

pub mod rows;
pub mod settings;

use gluster_conf::options;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// The volume options that are on while a volume has a session. The first makes Lockstep's bricks keep their journal.
pub const VOLUME_OPTIONS: [&str; 3] = [INDEXING, "geo-replication.ignore-pid-check", CHANGELOG];
pub const INDEXING: &str = "geo-replication.indexing";
pub const CHANGELOG: &str = "changelog.changelog";

/// The time, in seconds since the Unix epoch, for which `status` tells whether all earlier changes have arrived.
pub const CHECKPOINT: &str = "checkpoint";

/// `[USER@]HOST::VOLUME`.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Secondary {
    pub user: String,
    pub host: String,
    pub volume: String,
}

impl Secondary {
    /// The parts become file names and arguments of ssh(1).
    pub fn parse(text: &str) -> Option<Self> {
        let (place, volume) = text.strip_prefix("ssh://").unwrap_or(text).rsplit_once("::")?;
        let (user, host) = place.split_once('@').unwrap_or(("root", place));
        let is_plain = |part: &str, others: &str| {
            part.starts_with(|first| first != '-')
                && part.chars().all(|it| it.is_ascii_alphanumeric() || others.contains(it))
        };
        (is_plain(user, "-_.") && is_plain(host, "-_.:") && is_plain(volume, "-_")).then(|| Self {
            user: user.into(),
            host: host.into(),
            volume: volume.into(),
        })
    }
}

impl std::fmt::Display for Secondary {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.user != "root" {
            write!(f, "{}@", self.user)?;
        }
        write!(f, "{}::{}", self.host, self.volume)
    }
}

/// Its names are those in GlusterFS's `monitor.status`.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum SessionState {
    Created,
    Started,
    Paused,
    Stopped,
}

#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Session {
    /// Names the session's cursors in the bricks' journals. A new id makes it compare the volumes.
    pub id: Uuid,
    pub primary: String,
    pub secondary: Secondary,
    pub secondary_id: Uuid,
    pub state: SessionState,
    pub settings: Vec<(String, String)>,
    /// The server that copies the changes.
    pub owner: Option<Uuid>,
    pub origin: SessionOrigin,
    /// The secondary has been seen to be read-only. If it is writable later, it has taken the primary's place.
    #[serde(default)]
    pub was_read_only: bool,
    /// The servers of the secondary, through any of which the session can connect.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub gateways: Vec<String>,
}

/// Where the secondary's files have come from. It counts only as long as the secondary has no stamp.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum SessionOrigin {
    Empty,
    /// What the first comparison has copied so far, from the bricks with which it began.
    Begun,
    /// Files of which the secondary may have the only copy.
    Filled,
    /// What the session has copied, from bricks that may have been replaced since.
    Copied,
    /// What GlusterFS had copied.
    TakenOver,
}

impl Session {
    /// The names in an adopted gsyncd.conf that are no settings.
    pub fn unknown_settings(&self) -> impl Iterator<Item = &str> {
        self.settings.iter().map(|(key, _)| key.as_str()).filter(|key| !settings::exists(key))
    }

    /// The name of its directory in `glusterd`'s store.
    pub fn name(&self) -> String {
        format!("{}_{}_{}", self.primary, self.secondary.host, self.secondary.volume)
    }

    pub fn is_active(&self) -> bool {
        matches!(self.state, SessionState::Started | SessionState::Paused)
    }

    /// The settings that are set, and the defaults of the other implemented ones.
    pub fn all_settings(&self) -> impl Iterator<Item = (&str, &str)> {
        let defaults =
            settings::implemented().filter(|(key, _)| self.settings.iter().all(|(own, _)| own != key));
        self.settings.iter().map(|(key, value)| (&**key, &**value)).chain(defaults)
    }

    pub fn setting(&self, key: &str) -> &str {
        self.settings.iter().find(|(own, _)| own == key).map_or(settings::default(key), |(_, value)| value)
    }

    pub fn is_on(&self, key: &str) -> bool {
        options::boolean(self.setting(key)) == Some(true)
    }

    pub fn checkpoint_s(&self) -> Option<u64> {
        self.setting(CHECKPOINT).parse().ok().filter(|time| *time > 0)
    }
}

#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum SessionAction {
    Start {
        force: bool,
    },
    Stop {
        force: bool,
    },
    Pause {
        force: bool,
    },
    Resume {
        force: bool,
    },
    /// `None` restores the default.
    Configure {
        key: String,
        value: Option<String>,
    },
    Delete,
}

#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum GeoCommand {
    Status,
    /// Describes the named volume as a secondary, or else all secondaries of other pools.
    Copies {
        volume: Option<String>,
    },
    Create {
        primary: String,
        secondary: Secondary,
        ssh_port: Option<u16>,
        pushes_keys: bool,
        verifies: bool,
        force: bool,
    },
    Act {
        primary: String,
        secondary: Secondary,
        action: SessionAction,
    },
    /// `system:: execute gsec_create`: gives each server a key, and collects the public halves.
    CreateKeys,
    /// `system:: copy file`: copies a file of public keys, given relative to the working directory, to all servers.
    CopyKeys {
        file: String,
    },
    /// `system:: execute add_secret_pub`: lets those keys log in as `user` on all servers.
    AuthorizeKeys {
        user: String,
        file: String,
    },
}

/// What the server that runs a session reports.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Progress {
    /// Why nothing is being copied.
    pub fault: Option<String>,
    /// The server of the secondary's site that is in use. `None` until both volumes have been reached.
    pub gateway: Option<String>,
    pub is_comparing: bool,
    /// The positions of the bricks whose records are being read.
    pub bricks: Vec<usize>,
    /// All earlier changes have arrived.
    pub synced_s: Option<u64>,
    /// The time from which the lag counts.
    pub behind_since_s: u64,
    pub backlog_bytes: u64,
    /// The names, the files' data and the attributes that are being worked on.
    pub pending: [u64; 3],
    pub failures: u64,
    /// Describes one of them.
    pub failure: Option<String>,
    /// A checkpoint, and when it was completed.
    pub checkpoint: Option<(u64, u64)>,
    /// How many inodes have gone to `.lockstep-geo-kept` since this server began to run the session.
    #[serde(default)]
    pub kept: u64,
}

/// What a secondary's own bricks say about it.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct CopyStatus {
    pub volume: String,
    /// `HOST::VOLUME`. It comes from another site, and may contain anything.
    pub primary: String,
    /// All earlier changes of the primary have arrived.
    pub complete_s: Option<u64>,
    /// The first brick of each subvolume that says nothing: it is new, replaced or out of reach.
    pub unknown_bricks: Vec<String>,
    /// When a client has first written to the volume.
    pub foreign_write_s: Option<u64>,
    /// The session has been deleted.
    pub is_released: bool,
}

#[cfg(test)]
mod tests {
    use super::Secondary;

    #[test]
    fn a_secondary_is_no_option_and_no_path() {
        for text in ["host::v", "geo@fd00::1::v"] {
            assert_eq!(Secondary::parse(text).unwrap().to_string(), text);
        }
        for text in ["-oProxyCommand=x::v", "a/b::v", "host::", "host:v", "@host::v", "host::v w"] {
            assert_eq!(Secondary::parse(text), None, "{text}");
        }
    }
}
