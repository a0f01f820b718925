//! The support classes of the keys in glusterd's store files and in glusterd.vol.
//!
//! Lockstep writes an implemented key from its own state. Every other key keeps its existing value.

use gluster_format::volfile::boolean;
use support::Risk::{Degraded, Unsafe};
use support::Support::{self, Implemented, NoEffect, Unsupported};

use crate::options::{self, NEUTRAL, class, matches_pattern, tls};

/// A kind of key-value file that glusterd reads.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum FileKind {
    /// `vols/VOLUME/info`: a volume's structure and options.
    Info,
    /// `vols/VOLUME/bricks/HOST:-PATH`: one brick.
    Brick,
    /// `vols/VOLUME/node_state.info`: this server's rebalance progress.
    NodeState,
    /// `glusterd.info`: this server's UUID and op-version.
    Identity,
    /// `options`: the pool-wide options.
    Options,
    /// `peers/UUID`: another server.
    Peer,
    /// The options in /etc/glusterfs/glusterd.vol.
    Daemon,
}

/// Describes a known key of one of glusterd's key-value files: a key pattern (`*` matches any text), how far
/// Lockstep supports the key, and the values with which an unsupported key is still accepted.
pub type KeyRow = (&'static str, Support, &'static [&'static str]);

const FOR_GLUSTERFS: Support = NoEffect("it is kept for GlusterFS, and Lockstep does not need it");
const QUOTA_VERSION: Support =
    NoEffect("it names the xattrs of quota, and only `volume quota enable` changes it");
const OF_SNAPSHOTS: Support = NoEffect("only `gluster snapshot` uses and changes it");
const OF_SESSIONS: Support = NoEffect("only `gluster volume geo-replication` uses and changes it");
const FOR_TIERING: Support = NoEffect("it applies only to tiered volumes");
const NO_RDMA: Support = NoEffect("GlusterFS 10 has no RDMA transport either");
const ANY_PORT: Support = Unsupported(Unsafe, "Lockstep's glusterd answers clients on any source port");

const INFO: &[KeyRow] = &[
    (
        "type",
        Unsupported(Unsafe, "Lockstep serves only distributed, replicated and dispersed volumes"),
        &["0", "2", "4"],
    ),
    ("count", Implemented, &[]),
    ("status", Implemented, &[]),
    ("sub_count", Implemented, &[]),
    ("replica_count", Implemented, &[]),
    ("arbiter_count", Implemented, &[]),
    ("version", Implemented, &[]),
    ("volume-id", Implemented, &[]),
    ("username", Implemented, &[]),
    ("password", Implemented, &[]),
    ("brick-*", Implemented, &[]),
    ("stripe_count", Unsupported(Unsafe, "Lockstep has no striped volumes"), &["0", "1"]),
    ("disperse_count", Implemented, &[]),
    ("redundancy_count", Implemented, &[]),
    ("thin_arbiter_count", Implemented, &[]),
    ("ta-brick-*", Implemented, &[]),
    ("transport-type", class::TRANSPORT, &["0"]),
    ("op-version", FOR_GLUSTERFS, &[]),
    ("client-op-version", FOR_GLUSTERFS, &[]),
    ("quota-version", QUOTA_VERSION, &[]),
    ("tier-enabled", FOR_TIERING, &[]),
    ("parent_volname", OF_SNAPSHOTS, &[]),
    ("restored_from_snap*", OF_SNAPSHOTS, &[]),
    ("snap-max-hard-limit", OF_SNAPSHOTS, &[]),
    ("snap_plugin", OF_SNAPSHOTS, &[]),
    ("secondary*", OF_SESSIONS, &[]),
    ("slave*", OF_SESSIONS, &[]),
    ("caps", class::OBSOLETE, &[]),
    ("port", class::OBSOLETE, &[]),
];

const BRICK: &[KeyRow] = &[
    ("uuid", Implemented, &[]),
    ("hostname", Implemented, &[]),
    ("path", Implemented, &[]),
    ("real_path", Implemented, &[]),
    ("listen-port", Implemented, &[]),
    ("decommissioned", Implemented, &[]),
    ("brick-id", Implemented, &[]),
    ("brick-fsid", Implemented, &[]),
    ("rdma.listen-port", NO_RDMA, &[]),
    ("device_path", OF_SNAPSHOTS, &[]),
    ("fs-type", OF_SNAPSHOTS, &[]),
    ("mnt-opts", OF_SNAPSHOTS, &[]),
    ("mount_dir", OF_SNAPSHOTS, &[]),
    ("origin_path", OF_SNAPSHOTS, &[]),
    ("snap-status", OF_SNAPSHOTS, &[]),
    ("snap-type", OF_SNAPSHOTS, &[]),
    ("vg", class::OBSOLETE, &[]),
];

const NODE_STATE: &[KeyRow] = &[
    ("rebalance_status", Implemented, &[]),
    ("status", Implemented, &[]),
    ("rebalance_op", Implemented, &[]),
    ("rebalance-id", Implemented, &[]),
    ("rebalanced-files", Implemented, &[]),
    ("size", Implemented, &[]),
    ("scanned", Implemented, &[]),
    ("failures", Implemented, &[]),
    ("skipped", Implemented, &[]),
    ("run-time", Implemented, &[]),
    ("time-left", Implemented, &[]),
    ("count", Implemented, &[]),
    ("brick*", Implemented, &[]),
    ("migrat*", FOR_TIERING, &[]),
    ("rb_*", class::OBSOLETE, &[]),
];

const IDENTITY: &[KeyRow] =
    &[("UUID", Implemented, &[]), ("operating-version", Implemented, &[]), ("snap-max-*", OF_SNAPSHOTS, &[])];

const OPTIONS: &[KeyRow] = &[
    ("global-option-version", Implemented, &[]),
    ("auto-delete", OF_SNAPSHOTS, &[]),
    ("snap-*", OF_SNAPSHOTS, &[]),
    ("nfs-ganesha", class::GANESHA, &["off"]),
];

const PEER: &[KeyRow] =
    &[("uuid", Implemented, &[]), ("state", Implemented, &[]), ("hostname*", Implemented, &[])];

const DAEMON: &[KeyRow] = &[
    ("working-directory", Implemented, &[]),
    ("run-directory", Implemented, &[]),
    ("logging-directory", Implemented, &[]),
    ("glusterd-sockfile", Implemented, &[]),
    ("base-port", Implemented, &[]),
    ("max-port", Implemented, &[]),
    ("transport.socket.listen-port", Implemented, &[]),
    ("transport.socket.bind-address", Implemented, &[]),
    ("transport.socket.ssl-enabled", Implemented, &[]),
    ("transport.socket.ssl-*", Implemented, &[]),
    ("transport.address-family", Implemented, &[]),
    ("transport.rdma.*", NO_RDMA, &[]),
    ("transport-type", NO_RDMA, &[]),
    ("transport.*", class::CONNECTIONS, &[]),
    ("ping-timeout", class::CONNECTIONS, &[]),
    ("bind-insecure", class::CONNECTIONS, &[]),
    ("client-bind-insecure", class::CONNECTIONS, &[]),
    ("rpc.outstanding-rpc-limit", class::CONNECTIONS, &[]),
    ("rpc-auth-allow-insecure", ANY_PORT, &["on"]),
    ("rpc-auth.*", Unsupported(Unsafe, "Lockstep's glusterd has no access rules for clients"), &["on"]),
    ("event-threads", class::THREADS, &[]),
    ("lock-timer", NoEffect("changes are ordered by a log, without pool-wide locks"), &[]),
    ("mgmt-v3-lock-timeout", NoEffect("changes are ordered by a log, without pool-wide locks"), &[]),
    ("server-quorum-*", NoEffect("GlusterFS also takes it only from `volume set`"), &[]),
    ("upgrade", NoEffect("volfiles are brought up to date at every start"), &[]),
    ("downgrade", NoEffect("volfiles are brought up to date at every start"), &[]),
    ("cluster-test-mode", class::LOGGING, &[]),
    ("snap-brick-path", NoEffect("GlusterFS 10 also mounts snapshots below the run directory"), &[]),
    ("run-with-valgrind", Unsupported(Degraded, "Lockstep does not start bricks under Valgrind"), &["off"]),
    (
        "mountbroker*",
        Unsupported(
            Degraded,
            "Lockstep's geo-replication mounts nothing, and GlusterFS's cannot write to this pool",
        ),
        &[],
    ),
    ("geo-replication-log-group", class::FOR_CHANGELOG, &[]),
    ("*", Unsupported(Degraded, "Lockstep does not know this option"), &[]),
];

impl FileKind {
    pub const ALL: [Self; 7] =
        [Self::Info, Self::Brick, Self::NodeState, Self::Identity, Self::Options, Self::Peer, Self::Daemon];

    /// The path pattern of this kind of glusterd file, for documentation. Relative paths start at glusterd's
    /// working directory.
    pub const fn path(self) -> &'static str {
        match self {
            Self::Info => "vols/VOLUME/info",
            Self::Brick => "vols/VOLUME/bricks/BRICK",
            Self::NodeState => "vols/VOLUME/node_state.info",
            Self::Identity => "glusterd.info",
            Self::Options => "options",
            Self::Peer => "peers/UUID",
            Self::Daemon => "/etc/glusterfs/glusterd.vol",
        }
    }

    /// The table of the keys that this kind of file can contain.
    pub const fn keys(self) -> &'static [KeyRow] {
        match self {
            Self::Info => INFO,
            Self::Brick => BRICK,
            Self::NodeState => NODE_STATE,
            Self::Identity => IDENTITY,
            Self::Options => OPTIONS,
            Self::Peer => PEER,
            Self::Daemon => DAEMON,
        }
    }

    /// The first entry in this file's table of known keys whose pattern matches `key`.
    fn row(self, key: &str) -> Option<&'static KeyRow> {
        self.keys().iter().find(|(pattern, ..)| matches_pattern(pattern, key))
    }

    /// Whether `key` is a known field of this kind of glusterd file, as opposed to a volume option or an
    /// unknown key.
    pub fn has_field(self, key: &str) -> bool {
        self.row(key).is_some()
    }

    /// Whether Lockstep implements `key` in this kind of glusterd file, and so generates its value when it
    /// writes the file.
    pub fn is_written(self, key: &str) -> bool {
        self.row(key).is_some_and(|(_, support, _)| *support == Implemented)
    }

    /// How far Lockstep supports a key with this value, or `None` if the key is unknown.
    pub fn support(self, key: &str, value: &str) -> Option<Support> {
        let Some((_, support, accepted)) = self.row(key) else {
            return options::support(key, value).filter(|_| matches!(self, Self::Info | Self::Options));
        };
        if let Some(support) = tls::socket_support(key, value) {
            return Some(support);
        }
        // Only `on` and `off` match their synonyms: the numbers in these files are counts, not booleans.
        let is_same =
            |word: &&str| *word == value || ["on", "off"].contains(word) && boolean(word) == boolean(value);
        Some(if accepted.iter().any(is_same) { NEUTRAL } else { *support })
    }
}
