//! The support classes, each with its reason, that the tables of options, translators and store keys share.

use support::Risk::{Degraded, Unsafe};
use support::Support::{self, NoEffect, Unsupported};

// Tuning of machinery that Lockstep does not have.
pub const CACHES: Support =
    NoEffect("it tunes GlusterFS's client, and Lockstep's mount manages its own caches");
pub const CONNECTIONS: Support =
    NoEffect("Lockstep sets its own socket options, and detects dead peers by network.ping-timeout");
pub const DISK_IO: Support = NoEffect("it selects how GlusterFS's bricks submit disk I/O");
pub const LOGGING: Support = NoEffect("Lockstep's daemons have log settings of their own");
pub const LOOKUPS: Support = NoEffect("it tunes how GlusterFS's client searches and lists directories");
pub const MEMORY: Support = NoEffect("it tunes the memory use of GlusterFS's processes");
pub const MULTIPLEXING: Support = NoEffect("it tunes how GlusterFS's glusterd attaches bricks");
pub const REPLICATION: Support =
    NoEffect("it tunes how GlusterFS's client batches locks, changelogs and heals");
pub const STATISTICS: Support =
    NoEffect("statistics come from `gluster volume profile` and `lockstep metrics`");
pub const THREADS: Support = NoEffect("Lockstep sizes its own thread pools");
pub const OBSOLETE: Support = NoEffect("GlusterFS 10 on Linux ignores it too");
pub const DISPERSAL: Support = NoEffect("it tunes how GlusterFS's client caches, writes and heals fragments");

// Lockstep behaves the same with either value.
pub const ALWAYS_DIRTY: Support = NoEffect("every change of a dispersed file sets the dirty mark");
pub const ALWAYS_JSON: Support = NoEffect("statistics files are always in JSON");
pub const ALWAYS_NAMES: Support = NoEffect("bricks always record the names of a file");
pub const ALWAYS_SHA256: Support = NoEffect("bricks always use SHA-256 for heal checksums");
pub const DH_PARAMETERS: Support = NoEffect("Lockstep's key exchange uses only elliptic curves");
pub const FORCE_MIGRATION: Support = NoEffect("a rebalance moves files safely while they are written");
pub const LOCK_MIGRATION: Support = NoEffect("a rebalance leaves locked files where they are");
pub const SAME_TIMES: Support = NoEffect("features.ctime already gives all replicas the same times");
pub const SEND_GIDS: Support = NoEffect("it follows from server.manage-gids");

// Parameters of an unsupported feature. They remain in the store after the feature is switched off.
pub const FOR_CHANGELOG: Support =
    NoEffect("it applies only to the changelog and the geo-replication of GlusterFS's bricks");
pub const FOR_CLOUDSYNC: Support = NoEffect("it applies only with features.cloudsync");
pub const FOR_COMPRESSION: Support = NoEffect("it applies only with network.compression");
pub const FOR_HALO: Support = NoEffect("it applies only with cluster.halo-enabled");
pub const FOR_LEASES: Support = NoEffect("it applies only with features.leases");
pub const FOR_NFS: Support = NoEffect("it applies only with nfs.disable off");
pub const FOR_PLACEMENT: Support = NoEffect("it applies only with cluster.switch");
pub const FOR_PROXY: Support = NoEffect("it applies only with config.gfproxyd");
pub const FOR_REVOCATION: Support = NoEffect("it applies only with lock revocation");
pub const FOR_SIMPLE_QUOTA: Support = NoEffect("it applies only with simple quota");
pub const FOR_BARRIER: Support = NoEffect("it applies only with features.barrier");
pub const FOR_GFAPI: Support = NoEffect("it applies only to Samba with libgfapi");

// Ignoring one of these corrupts data or weakens access control.
pub const CLOUDSYNC: Support = Unsupported(Unsafe, "Lockstep cannot fetch archived files");
pub const COMPRESSION: Support = Unsupported(Unsafe, "Lockstep does not compress or decompress traffic");
pub const LAYOUT_NAME: Support = Unsupported(Unsafe, "Lockstep keeps layouts only in trusted.glusterfs.dht");
pub const SIMPLE_QUOTA: Support =
    Unsupported(Unsafe, "Lockstep has only the quota of `gluster volume quota`, not simple quota");

// A feature is missing, but data is safe.
pub const ZFS: Support = Unsupported(Degraded, "Lockstep has no snapshots on ZFS");
pub const BARRIER: Support =
    Unsupported(Degraded, "bricks hold changes only during `gluster snapshot create`");
pub const CHANGELOG: Support =
    Unsupported(Degraded, "bricks keep a journal only for Lockstep's geo-replication");
pub const CUSTOM_TRANSLATOR: Support = Unsupported(Degraded, "Lockstep cannot load translators");
pub const DEBUGGING: Support =
    Unsupported(Degraded, "Lockstep traces calls and injects faults only above a translator of a brick");
pub const GANESHA: Support = Unsupported(Degraded, "Lockstep does not manage NFS-Ganesha exports");
pub const HALO: Support = Unsupported(Degraded, "Lockstep writes to all replicas, whatever their latency");
pub const LEASES: Support = Unsupported(Degraded, "bricks grant no leases to Samba or NFS-Ganesha");
pub const NFS: Support = Unsupported(Degraded, "Lockstep has no NFS server");
pub const NO_ACL: Support = Unsupported(Degraded, "bricks always check permissions");
pub const PATH_FORMAT: Support = Unsupported(Degraded, "bricks always separate paths by colons");
pub const PLACEMENT: Support =
    Unsupported(Degraded, "Lockstep does not place files by patterns of their names");
pub const PROXY: Support = Unsupported(Degraded, "Lockstep has no gfproxy daemon");
pub const REVOCATION: Support = Unsupported(Degraded, "bricks never revoke the locks of a connected client");
pub const SAMBA: Support = Unsupported(Degraded, "Lockstep does not run the hook that adds Samba shares");
pub const SERIALIZER: Support = Unsupported(Degraded, "bricks have no dentry serializer");
pub const SHARED_STORAGE: Support =
    Unsupported(Degraded, "Lockstep does not create or mount gluster_shared_storage");
pub const STATIC_AUTH: Support =
    Unsupported(Degraded, "bricks always disconnect a client that is no longer allowed");
pub const TRANSPORT: Support = Unsupported(Degraded, "Lockstep serves only TCP");
