//! The catalogue of conditions. `lockstep status` and docs/conditions.md are both made from it.

use crate::model::Severity;

/// A kind of condition.
#[derive(Debug)]
pub struct Code {
    /// The condition's identifier. It never changes, because scripts and alert rules match on it.
    pub code: &'static str,
    pub severity: Severity,
    /// The explanation that `lockstep status --explain` prints.
    pub meaning: &'static str,
    /// What to do. `{name}` is the subject's name, `{item}` the condition's item, and any other `{key}` a property.
    pub action: &'static str,
}

impl Code {
    /// The action with its placeholders in capitals, as in a manual.
    pub fn general_action(&self) -> String {
        let parts = self.action.split(['{', '}']).enumerate();
        parts.map(|(at, part)| if at % 2 == 1 { part.to_uppercase() } else { part.to_owned() }).collect()
    }
}

macro_rules! codes {
    ($($id:ident: $severity:ident $code:literal $meaning:literal $action:literal;)*) => {
        $(
            #[doc = $meaning]
            pub const $id: Code =
                Code { code: $code, severity: Severity::$severity, meaning: $meaning, action: $action };
        )*

        /// Every condition code, in the order of the manual.
        pub const ALL: &[Code] = &[$($id),*];
    };
}

codes! {
    DAEMON_DEAD: Critical "daemon-dead"
        "A daemon crashed or was killed, and has not been started again."
        "Read its log, then run `{start_command}`.";
    DAEMON_UNRESPONSIVE: Critical "daemon-unresponsive"
        "A daemon does not answer. It is stopped, overloaded, or waiting for a disk. The state of what it \
         serves is unknown."
        "Run `ps -Lo stat,wchan {pid}`. State T: `kill -CONT {pid}`. State D: check the disks with `dmesg`.";
    DAEMON_NOT_RUNNING: Critical "daemon-not-running"
        "This host is configured for a service whose daemon is not running."
        "Run `{start_command}`.";
    NOT_PERMITTED: Unknown "not-permitted"
        "The caller lacks the role `view`, so the daemon's state is unknown."
        "Run this as root or as a member of the group lockstep-view.";
    UNREADABLE: Unknown "unreadable"
        "A file that says what should be running cannot be read, so something may be missing unnoticed."
        "Check the permissions of {item}, and run `lockstep lint`.";
    UNCHECKED: Info "unchecked"
        "The caller cannot read drbd.conf, which usually holds a secret. Mirrors that are up are reported; \
         one that is configured and down is not."
        "Run this as root for the complete check.";
    SETTING_UNSUPPORTED: Warning "setting-unsupported"
        "The stored configuration has a setting that Lockstep does not implement. It has no effect; data is safe, \
         and service goes on."
        "Remove {item}, or hand back to the original software; `lockstep lint` explains it.";
    SETTING_HELD: Critical "setting-held"
        "The stored configuration has a setting that Lockstep does not implement, and ignoring it could corrupt \
         data or weaken access control. What the setting affects is held as it is."
        "Remove {item}, or hand back to the original software; `lockstep lint` explains it.";
    MIRROR_HANDLER_MISSING: Warning "mirror-handler-missing"
        "A handler in drbd.conf names a program that does not exist. Without its fence-peer handler, a mirror \
         cannot fail over."
        "Install {item}, or correct the `handlers` section.";
    MIRROR_DOWN: Critical "mirror-down"
        "drbd.conf has a resource for this host that is not up."
        "Run `drbdadm up {resource}`; if the cluster manages it, see `crm status`.";
    MIRROR_DISCONNECTED: Warning "mirror-disconnected"
        "The mirror is waiting for its peer. Writes reach only this node's disk, and are resynchronised \
         when the peer returns."
        "Check the network, and run `lockstep status` on the peer.";
    MIRROR_STANDALONE: Warning "mirror-standalone"
        "The mirror is not trying to connect: it was disconnected by command, or it refused the peer and \
         logged why."
        "If the log says that the peer was refused, as for a wrong shared-secret, correct that. Then run \
         `drbdadm connect {resource}`.";
    MIRROR_SPLIT_BRAIN: Critical "mirror-split-brain"
        "Both nodes were Primary while disconnected, and no after-sb policy resolved it. The changes of one \
         node must be discarded; back up what you need of them first. If that node is not StandAlone, run \
         `drbdadm disconnect` there before the steps below."
        "On the node whose changes you give up: unmount, `drbdadm secondary {resource}`, `drbdadm connect \
         --discard-my-data {resource}`. On the other, if it is StandAlone: `drbdadm connect {resource}`.";
    MIRROR_SYNCING: Warning "mirror-syncing"
        "A resync is running. Until it ends only the source has a usable copy."
        "Keep the source running; `drbdsetup wait-sync {device}` returns when it is done.";
    MIRROR_SYNC_PAUSED: Warning "mirror-sync-paused"
        "A resync is needed and is not advancing."
        "If it was paused, run `drbdadm resume-sync {resource}` on that node. Otherwise check the network, \
         the disks and `resync-after`.";
    MIRROR_OUT_OF_SYNC: Warning "mirror-out-of-sync"
        "Blocks differ although the nodes are connected, usually found by an online verify."
        "Keep both disks, and find out which one is sound, as \"The copies differ\" in failures-drbd.md \
         describes. Make that node the only Primary, then disconnect and connect. The Primary's blocks \
         overwrite the other's at any reconnection.";
    MIRROR_DISK_DEGRADED: Warning "mirror-disk-degraded"
        "One of the two disks is detached, failed or out of date. The other one serves all requests."
        "On that node check the disk with `dmesg`, then run `drbdadm adjust {resource}`.";
    MIRROR_NO_DATA: Critical "mirror-no-data"
        "No up-to-date copy is within reach, so the device cannot be used. A new mirror is in this state \
         until its first sync."
        "Connect the node that has the data. For a new mirror, run `drbdadm primary --force {resource}` on \
         one node: it overwrites the other.";
    MIRROR_INCOMPLETE: Critical "mirror-incomplete"
        "This disk is the target of a resync that has not ended, and the source's disk is out of reach. The \
         device cannot be used. Forcing this disk would serve a mixture of old and new data."
        "Bring back the peer. If it is Diskless, check its disk and run `drbdadm adjust {resource}` there.";
    MIRROR_UNREADABLE: Critical "mirror-unreadable"
        "Some sectors cannot be read. Everything else is served and replicated. A resync that needs them \
         stays open, so its target cannot take over until they are written."
        "Keep both disks. If the peer is away, connect it first: it may have the data. Otherwise restore the \
         file that holds these sectors of {device}, as \"An unreadable sector\" in failures-drbd.md describes.";
    MIRROR_SUSPENDED: Critical "mirror-suspended"
        "I/O on the device is held back, so programs that use it hang."
        "Restore quorum or the peer. After `suspend-io`, or if the peer is certainly off: `drbdadm \
         resume-io {resource}`.";
    CLUSTER_NO_QUORUM: Critical "cluster-no-quorum"
        "This node may not write: its partition lacks votes, or a lost node is not yet known to be off. \
         Mirrors and GFS2 wait, and resources are stopped."
        "Bring back the missing nodes, or repair the network to them. If they are certainly off, confirm that: \
         `{unblock_command}`.";
    CLUSTER_NODE_DOWN: Warning "cluster-node-down"
        "A configured node is not a member of the cluster."
        "Check that {item} is on and reachable, and run `lockstep status` there.";
    CLUSTER_NODE_UNCLEAN: Critical "cluster-node-unclean"
        "A node was lost and has not been fenced. Its resources may still be active there, so they start nowhere \
         else."
        "Wait for fencing, or turn {item} off yourself and run `lockstep cluster confirm-off {item}`.";
    CLUSTER_LINK_DOWN: Warning "cluster-link-down"
        "A member's heartbeats do not arrive on one of its redundant links."
        "Check the network to {item}; `corosync-cfgtool -s` lists the links.";
    CLUSTER_WITNESS_DOWN: Warning "cluster-witness-down"
        "The witness does not vote for this node. Losing a node now may cost the quorum."
        "Run `lockstep status` on the witness. For a witness disk, do what the reason says, or restore access to it.";
    CLUSTER_FENCING_FAILED: Critical "cluster-fencing-failed"
        "A node could not be fenced. Recovery may be waiting for that."
        "Repair the fence device, or turn {item} off yourself and run `lockstep cluster confirm-off \
         {item}`.";
    CLUSTER_WATCHDOG_UNUSABLE: Warning "cluster-watchdog-unusable"
        "`stonith-watchdog-timeout` is set, but a node's watchdog does not fence it as configured."
        "Run `lockstep lint` and `systemctl status sbd` on {item}. If it is lost, turn it off yourself and run \
         `lockstep cluster confirm-off {item}`.";
    CLUSTER_SBD_DEGRADED: Warning "cluster-sbd-degraded"
        "An SBD device cannot be read, or this node may keep running when the others fence it through SBD."
        "Repair the device that the reason names; sbd keeps trying it. Check the settings with `lockstep lint`.";
    CLUSTER_SBD_UNWATCHED: Warning "cluster-sbd-unwatched"
        "No sbd on a node reads the slot that a fence device writes to, so that device cannot fence the node."
        "If the reason names a slot, correct the device's `plug` or `pcmk_host_map`. Otherwise give {item} the shared disks \
         in /etc/default/sbd, and run `systemctl enable sbd && systemctl restart corosync` there. If it is lost, turn it off \
         yourself and run `lockstep cluster confirm-off {item}`.";
    CLUSTER_SBD_TIMEOUT_SHORT: Warning "cluster-sbd-timeout-short"
        "Every fencing through this device fails, because its timeout is not above SBD's `msgwait`."
        "Raise the property `stonith-timeout`, or the `pcmk_reboot_timeout` or `pcmk_off_timeout` of {item}, to a fifth \
         above `msgwait`.";
    CLUSTER_NODE_REJECTED: Critical "cluster-node-rejected"
        "A node is running with another key, or with settings that do not fit the members', so it cannot be a member."
        "Give all nodes the same /etc/corosync/authkey and corosync.conf. Then run `corosync-cfgtool -R` here and on \
         {item}. A node that had the wrong cluster name needs `systemctl restart corosync` instead.";
    CLUSTER_SETTINGS_DIFFER: Warning "cluster-settings-differ"
        "The nodes run with different votes or timeouts. A write lease needs a quorum by each of their settings."
        "Give all nodes the same corosync.conf, and run `corosync-cfgtool -R`. If {item} is off, confirm that with \
         `lockstep cluster confirm-off {item}`.";
    CLUSTER_NODE_UNCONNECTED: Critical "cluster-node-unconnected"
        "A node sends heartbeats, but its TCP port is filtered or TLS fails. It is kept out, excluded if a quorum remains, or \
         fenced. Where none of that is possible, no resource is recovered."
        "Open that port on {item}, or compare `lockstep tls status` on both nodes. It then joins by itself, and \
         `corosync-quorumtool -l` lists it. If resources wait for it, run `systemctl restart corosync` there. If locks \
         do, turn it off, or run `stonith_admin --reboot {item}`.";
    CLUSTER_STATE_UNSAVED: Critical "cluster-state-unsaved"
        "The disk of /var/lib is full, read-only or hung. The node works from memory, but gets no write lease \
         while a lost node is not fenced."
        "Free space or repair the disk; see `df /var/lib/corosync /var/lib/pacemaker`. The daemon keeps trying.";
    CLUSTER_CHANGES_DISCARDED: Warning "cluster-changes-discarded"
        "Two nodes have each changed the configuration while the other was away. The other's has prevailed, and this \
         node has kept its own in a file."
        "Compare `CIB_file=FILE crm configure show` with `crm configure show`, and repeat the changes that you need. \
         Then remove the file.";
    CLUSTER_WAITING_FOR_NODE: Critical "cluster-waiting-for-node"
        "A member cannot save the membership while a lost node is not fenced. No resource is recovered meanwhile."
        "Repair the disk of {item}; `lockstep status` there says what has failed. If the lost nodes are certainly off, \
         run `{unblock_command}` there.";
    CLUSTER_STOP_WAITING: Warning "cluster-stop-waiting"
        "The cluster daemon was told to stop, and stays a member until a shared GFS2 or a lockspace is no longer in use."
        "End its users. `{release_command}` does that without asking.";
    CLUSTER_STOP_BLOCKED: Warning "cluster-stop-blocked"
        "The cluster daemon was told to stop, and stays a member because an unmanaged resource needs one that runs here."
        "To leave both running, run `crm node maintenance {item}`. To move both, manage the other resource again.";
    WITNESS_NODE_SILENT: Warning "witness-node-silent"
        "The witness receives no heartbeats from a configured node."
        "Check the network to {item}, and run `lockstep status` there.";
    RESOURCE_FAILED: Warning "resource-failed"
        "An operation of a resource failed on a node. The failure counts against that node until it is \
         cleaned up."
        "Remove the cause, then run `crm resource cleanup {name}`.";
    RESOURCE_BLOCKED: Critical "resource-blocked"
        "A resource could not be stopped. It is started nowhere else until that node is fenced or the \
         failure is cleaned up."
        "Stop it by hand on {item}, then run `crm resource cleanup {name}`.";
    RESOURCE_DUPLICATED: Critical "resource-duplicated"
        "A resource is active, or promoted, on more nodes than it may be. Its instances can corrupt each other's data."
        "Stop or demote the extra instances by hand, then run `crm resource refresh {name}`.";
    RESOURCE_STOPPED: Critical "resource-stopped"
        "A resource that should run, or be promoted, is not on any member."
        "If it waits for quorum or fencing, follow the advice for the cluster. Otherwise remove the cause: see `crm status` \
         for failures and standby nodes, and `crm configure show` for constraints.";
    RESOURCE_UNMANAGED: Info "resource-unmanaged"
        "The cluster neither starts nor stops this resource, because of `maintenance-mode` or \
         `is-managed=false`."
        "When the maintenance is over, reset that setting; see `crm configure show`. If the resource has been removed from the \
         configuration, stop it by hand and run `crm resource cleanup`.";
    LOCKSPACE_RECOVERING: Warning "lockspace-recovering"
        "The lockspace grants no locks while its members change. This normally takes a moment."
        "If it lasts, follow the advice on the node that is lost or unconnected. `dlm_tool ls` lists the members.";
    FILESYSTEM_NOT_MOUNTED: Critical "filesystem-not-mounted"
        "/etc/fstab lists a GFS2 or GlusterFS file system, without `noauto`, that is not mounted."
        "Run `mount {name}`.";
    FILESYSTEM_UNMONITORED: Unknown "filesystem-unmonitored"
        "A GFS2 or GlusterFS file system is mounted and no daemon of Lockstep reports on it. The original \
         software or an older release may be serving it."
        "To have this release serve it, run `umount {name} && mount {name}`.";
    FILESYSTEM_WITHDRAWN: Critical "filesystem-withdrawn"
        "GFS2 found corruption or a disk error, or this node was evicted from the cluster. Every operation fails."
        "Run `umount {name}` and mount it again. After corruption, first unmount it on all nodes and run \
         `fsck.gfs2 {source}`.";
    FILESYSTEM_BLOCKED: Critical "filesystem-blocked"
        "A shared GFS2 may not write, because this node lacks quorum or its cluster daemon is gone. \
         Programs that use it hang."
        "Restore the cluster on this node; see `corosync-quorumtool`.";
    FILESYSTEM_FROZEN: Warning "filesystem-frozen"
        "The file system is frozen, so writers wait."
        "Run `lockstep gfs2 thaw {name}` on the node that froze it.";
    FILESYSTEM_BRICK_DISCONNECTED: Warning "filesystem-brick-disconnected"
        "A GlusterFS mount does not reach one of the volume's bricks."
        "Run `lockstep status` on the brick's server, and check the network and `auth.allow`.";
    FILESYSTEM_UNAVAILABLE: Critical "filesystem-unavailable"
        "A GlusterFS mount reaches too few bricks of a subvolume. Operations on the files there fail."
        "Bring back the disconnected bricks; see `gluster volume status` on a server.";
    SPACE_LOW: Warning "space-low"
        "Less than 5% of a GFS2 file system or of a brick is free."
        "Delete files, or add space (`gfs2_grow`, `gluster volume add-brick`).";
    TLS_UNUSABLE: Critical "tls-unusable"
        "This host's TLS certificate, key or list of authorities is missing or unusable, or its certificate is \
         not valid now. Existing connections continue, but new ones fail."
        "Replace the file that the reason names. New connections use it without a restart.";
    TLS_EXPIRING: Warning "tls-expiring"
        "This host's TLS certificate expires within 14 days. New connections will then fail."
        "Renew the certificate. If it is self-signed, first add the new one to every host's list of authorities.";
    TLS_FAILED: Warning "tls-failed"
        "The last attempt to make a TLS connection with another node failed: one of the two refused the other's \
         certificate, or only one of them uses TLS. While its coordinator cannot reach a member, a cluster \
         moves no resources and recovers no locks."
        "Compare the output of `lockstep tls status` on both nodes. Install the right files, or stop the node at fault.";
    LINK_IN_CLEAR: Info "link-in-clear"
        "This node has a certificate, but a link to another node does not use TLS."
        "Upgrade the other node and run `lockstep tls install` there. A mirror also needs `tls yes` in drbd.conf.";
    TLS_NOT_APPLIED: Warning "tls-not-applied"
        "TLS was turned on or off after a process had started or a client had connected, and the earlier setting \
         still applies to it."
        "Restart or mount again what the reason names.";
    POOL_NO_QUORUM: Warning "pool-no-quorum"
        "No majority of the pool's servers is reachable. Volumes are served, but cannot be changed."
        "Start glusterd on the missing servers; see `gluster peer status`.";
    POOL_NOT_ADOPTED: Warning "pool-not-adopted"
        "This glusterd serves volumes that GlusterFS's own has left. Until the pool is adopted it cannot \
         ask the other servers, so only this server's bricks are checked."
        "When every server runs Lockstep's glusterd, run `gluster adopt`. If the others are adopted already, run `gluster \
         volume sync` with one of them instead.";
    POOL_HANDED_BACK: Warning "pool-handed-back"
        "`gluster hand-back` has frozen the configuration. Until GlusterFS's glusterd takes over, no geo-replication, \
         rebalance or scheduled snapshot runs."
        "Start GlusterFS's glusterd in place of Lockstep's on every server, or cancel the hand-back with `gluster adopt`.";
    POOL_PEER_DOWN: Warning "pool-peer-down"
        "The glusterd of another server does not answer. Its bricks may still be running."
        "Check that {item} is on and reachable, and run `lockstep status` there.";
    POOL_PEER_UNRETURNED: Warning "pool-peer-unreturned"
        "Another server still has the configuration from before `glusterd --force-new-pool`, and follows no change."
        "Run `gluster peer probe NAME` here.";
    POOL_REPLACED: Critical "pool-replaced"
        "Another server has founded a new pool from this one with `glusterd --force-new-pool`. This server accepts no \
         changes, and stops those of its bricks that the new pool has removed."
        "On the server that the reason names, run `gluster peer probe` for this one.";
    VOLUME_STOPPED: Info "volume-stopped"
        "The volume is not started, so it cannot be mounted."
        "To serve it, run `gluster volume start {name}`.";
    VOLUME_IN_CLEAR: Info "volume-in-clear"
        "This node has a certificate, but the volume's file data travels without TLS. Only the volume's options \
         decide that: `lockstep tls require` does not apply to bricks and their clients."
        "Install GlusterFS's certificate files on all servers and clients, then turn on `server.ssl` and \
         `client.ssl` with `gluster volume set {name}`.";
    VOLUME_UNMONITORED: Unknown "volume-unmonitored"
        "Some of the volume's daemons run here, but only glusterd knows about all of its bricks."
        "Get glusterd running; see `systemctl status glusterd`.";
    VOLUME_OUTDATED: Critical "volume-outdated"
        "A brick has seen a later definition of its volume than this server has, as after the restore of an old \
         backup, or after `--force-new-pool` on a server that had missed changes. That brick is not started."
        "Follow the reason, and see 'Restoring all nodes' in the manual's page on backups.";
    VOLUME_BRICK_DOWN: Warning "volume-brick-down"
        "A brick's process is not running, or its server does not answer."
        "Check its server, its disk and its log, then run `gluster volume start {name} force`.";
    VOLUME_UNAVAILABLE: Critical "volume-unavailable"
        "A subvolume has too few bricks up to serve its files."
        "Bring back its servers, then run `gluster volume start {name} force`.";
    VOLUME_SELF_HEAL_DOWN: Warning "volume-self-heal-down"
        "This server's self-heal daemon for the volume is not running."
        "Run `gluster volume start {name} force`.";
    VOLUME_HEAL_PENDING: Warning "volume-heal-pending"
        "A brick has changes that another replica has missed. They are healed automatically once both are \
         up."
        "Keep this brick up until they are healed; `gluster volume heal {name} info` lists them.";
    VOLUME_SPLIT_BRAIN: Critical "volume-split-brain"
        "Replicas of a file blame each other. Access to it fails until a source is chosen."
        "List them with `gluster volume heal {name} info split-brain`, then choose, for example `gluster \
         volume heal {name} split-brain latest-mtime FILE`. \
         `gluster volume heal {name}` counts them again.";
    VOLUME_DAMAGED_FILES: Critical "volume-damaged-files"
        "A brick's copy of a file does not match its signature. If this lasts, no good copy is within reach."
        "Start the volume's other bricks and its self-heal daemon. If that does not help, remove the file and \
         restore it from a backup. `gluster volume bitrot {name} scrub status` lists the files.";
    VOLUME_SNAPSHOT_DAMAGED: Warning "volume-snapshot-damaged"
        "A snapshot has lost a brick, or files of one."
        "Mount the brick's disk if it is only missing. Otherwise take a new snapshot before you delete this one. \
         `gluster snapshot status volume {name}` shows all bricks.";
    VOLUME_SNAPSHOT_OVERDUE: Warning "volume-snapshot-overdue"
        "The volume has a schedule, but no recent snapshot."
        "`gluster snapshot create NAME {name}` shows the reason. All bricks must be up, and the limit must leave room.";
    VOLUME_GEO_FAULTY: Warning "volume-geo-faulty"
        "Geo-replication cannot reach a volume, or cannot copy some files. It keeps trying."
        "Remove the cause that the reason names. `gluster volume geo-replication {name} status detail` shows the progress.";
    VOLUME_GEO_LAGGING: Warning "volume-geo-lagging"
        "A secondary lacks changes that are more than five minutes old."
        "This is normal during the first copy. Otherwise check the link's speed, or raise the session's `sync-jobs`.";
    VOLUME_NAMELESS_FILES: Warning "volume-nameless-files"
        "A rename was interrupted, and other files have taken both names. The file is kept on the bricks."
        "`gluster volume heal {name} info` shows its path below the brick's root. Copy it into a mount if it \
         is needed, then remove it from each brick.";
    VOLUME_REBALANCING: Info "volume-rebalancing"
        "This server is moving files for a rebalance or a remove-brick."
        "Keep all bricks up; `gluster volume status {name} tasks` shows the task.";
    VOLUME_REBALANCE_FAILED: Warning "volume-rebalance-failed"
        "A rebalance or remove-brick left files unmoved on this server."
        "Read /var/log/glusterfs/{name}-rebalance.log and start the task again. Do not commit a \
         remove-brick before.";
}
