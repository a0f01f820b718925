//! The table: variant, name, severity, summary, background, mend. Scripts match on the names, so they never change.

codes! {
    Unreadable "unreadable" Error "A file cannot be read"
        "The path does not exist, permission is denied, or it is not a text file of at most 16 MiB. The other files are \
         still checked. The exit status is 3."
        "make it a readable text file, or give another path";
    Syntax "syntax" Error "A file cannot be parsed"
        "Checks that depend on the file are left out, and the exit status is 3. In a runbook, where listings are often \
         excerpts, this is a note."
        "correct the syntax at this line";
    Invalid "invalid" Error "A setting is invalid"
        "The file can be parsed, but has an unknown option, a value out of range, a missing include, or something twice \
         that must be unique."
        "correct or remove the setting";
    Unsupported "unsupported" Note "Lockstep does not implement this"
        "The original programs act on this setting, and Lockstep does not. With `--takeover` it is an error, and `lockstep \
         links enable` and `gluster adopt` refuse. Each format's manual page lists what is unsupported."
        "to run this configuration on Lockstep, remove the setting first";
    ProgramMissing "program-missing" Warning "A handler or an agent is not installed"
        "A DRBD handler, a resource agent or a fence agent that the configuration names does not exist on this host, or is \
         not executable. This usually shows only at the first failover. With `--takeover` it is an error."
        "install the program, or correct its name";
    HostUnfit "host-unfit" Error "This host lacks something that Lockstep needs"
        "Reported with `--takeover`: the kernel is too old, FUSE or loop devices are missing, or the cluster's key or \
         watchdog is. A missing SBD disk is also reported without that option."
        "provide what the finding names";
    DrbdVersion9 "drbd-version-9" Warning "The DRBD configuration is written for DRBD 9"
        "Reported with `--takeover`. Lockstep reads this syntax, but has the meta-data and the protocol of DRBD 8.4, and no \
         automatic promotion."
        "if DRBD 9 has run here, stop both nodes and convert the meta-data with `drbdadm create-md`";
    TakeoverLimit "takeover-limit" Warning "GFS2 can be taken over, but loses something that the kernel's offers"
        "Reported with `--takeover`. Lockstep's GFS2 is a FUSE file system. It needs a recent kernel for shared mappings \
         and for sync(2), SELinux gives all its files one label, its NFS file handles differ, \
         and libvirt does not take it for shared storage. Lint goes by the \
         kernel's version, and does not see what a vendor has backported."
        "check that no application depends on it, or keep the kernel's GFS2 on this node";
    FailoverTime "failover-time" Note "How long writes stop when a node dies"
        "Corosync waits `token` ms before it suspects a node, then `consensus` ms (by default 1.2 times as long) before \
         it forms a membership without it. Each listed node beyond two adds `token_coefficient` (650 ms) to the token. \
         Under cman the token is 10000 ms by default, and consensus is a fifth of it (200 to 2000 ms) for two nodes, else \
         2000 ms more than it. Lockstep's own cluster daemon goes on after about one token."
        "lower token for a faster failover; raise it if healthy nodes get fenced";
    SplitBrain "split-brain" Note "How a DRBD pair can split brain"
        "After a split brain each node has writes that the other lacks, and one side must be discarded. Preventing it \
         takes both a DRBD fencing policy, which holds writes and promotion back, and a cluster that really stops the \
         other node."
        "use `fencing resource-and-stonith` with a fence-peer handler, and a real fence device";
    SyncTime "sync-time" Note "How long a full DRBD sync takes"
        "There is only one good copy until the first sync, or the one after a disk is replaced, has finished. The figure \
         follows from the configured limit; disks and network may be slower. DRBD 8.3 calls the limit `rate` and has it \
         in the syncer section."
        "raise c-max-rate, or resync-rate if c-plan-ahead is 0";
    VolumeSurvival "volume-survival" Note "Which servers a GlusterFS volume can lose"
        "Consecutive bricks form a replica set, and each file is in one set. A volume survives if every set can still be \
         read and written, given client quorum, server quorum, arbiters and disperse redundancy. Defaults are those of \
         GlusterFS 10."
        "keep the servers of each replica set in separate failure domains; add replicas to survive more";
    GlusterSplitBrain "gluster-split-brain" Note "A replicated volume can split brain"
        "Replica 2 has no client quorum by default. Clients that reach different bricks can change the same file, which \
         then gives I/O errors until an administrator chooses a copy."
        "use replica 3 or an arbiter, with cluster.quorum-type auto";
    GlusterFailoverTime "gluster-failover-time" Note "How long GlusterFS clients hang when a server dies"
        "A server that loses power closes no connections, so clients wait for `network.ping-timeout`. Lockstep's client \
         fails over sooner when enough other replicas respond."
        "lower network.ping-timeout if applications cannot wait that long";
    DrbdFileNotIncluded "drbd-file-not-included" Warning "A file in drbd.d is never read"
        "The usual drbd.conf includes `global_common.conf` and `*.res`. A file named `global_common` or `r0.conf` is \
         silently ignored. Backups such as `r0.res.bak` are not reported."
        "rename the file, or include it";
    DrbdDualPrimaryNoFencing "drbd-dual-primary-no-fencing" Error "Two primaries without DRBD fencing"
        "With two primaries, any interruption of the link is a split brain unless DRBD suspends writes until one node has \
         been fenced. Only `resource-and-stonith` does that."
        "set `fencing resource-and-stonith;` in the disk section (DRBD 9: net), and a fence-peer handler";
    DrbdFenceHandlerMissing "drbd-fence-handler-missing" Warning "A fencing policy without a handler"
        "The policy only says when DRBD calls the fence-peer handler. The handler does the fencing."
        "add `handlers { fence-peer \"/usr/lib/drbd/crm-fence-peer.sh\"; }`, or with Lockstep's cluster the handler \
         `lockstep cluster fence-peer`";
    DrbdDualPrimaryProtocol "drbd-dual-primary-protocol" Error "Two primaries without protocol C"
        "DRBD refuses `allow-two-primaries` unless replication is synchronous."
        "set `protocol C;`";
    DrbdAsynchronous "drbd-asynchronous" Note "Replication is not synchronous"
        "Protocol A completes a write when it is in the send buffer, and B when it is in the peer's memory."
        "set `protocol C;` unless the link is too slow for it";
    DrbdUnauthenticated "drbd-unauthenticated" Warning "DRBD does not authenticate its peer"
        "Any host that can use the peer's address can read and overwrite the device. Setting neither option is common on a \
         direct cable, and only a note."
        "set both cram-hmac-alg and shared-secret in the net section";
    DrbdTimeoutOrder "drbd-timeout-order" Note "DRBD's timeout is not below its intervals"
        "`timeout` and `ping-timeout` count tenths of a second, `ping-int` and `connect-int` seconds. A long `timeout` \
         does not make DRBD tolerate a lossy network while pings still time out quickly."
        "lower timeout; to tolerate a slow network, raise ping-timeout";
    DrbdHostNotListed "drbd-host-not-listed" Warning "No DRBD resource mentions this host"
        "drbdadm picks the `on` section whose name is what `uname -n` prints. Lint takes that name from /etc/hostname."
        "make the name after `on` and the host name agree";
    DrbdAddressNotLocal "drbd-address-not-local" Warning "DRBD's address is not this host's"
        "The static network configuration has another address on the same subnet. DRBD cannot listen on an address that \
         the host does not have."
        "correct the address, or add it to the interface";
    DrbdAddressMistyped "drbd-address-mistyped" Warning "A DRBD address looks mistyped"
        "One node has a private address, and the other a public one whose network differs from it in one octet."
        "correct the address";
    DrbdHostNotInCluster "drbd-host-not-in-cluster" Warning "A DRBD host is not a cluster node"
        "No node has this host's name, in corosync.conf or in its attribute `drbd-host`. crm-fence-peer.sh with \
         `--fencing-attribute` may then wait for its whole timeout. This is a note if no handler needs the name, or if \
         ocf:lockstep:drbd is going to set the attribute."
        "use the names that `uname -n` prints in both places, or set the node's attribute `drbd-host`";
    DrbdPeerUnknownToCluster "drbd-peer-unknown-to-cluster" Error "DRBD could not fail over from this host"
        "The fence-peer handler finds a host among the cluster's nodes by their attribute `drbd-host`, or else by their \
         names. Case and domain may differ. `lockstep cluster fence-peer` also finds it by its DRBD address, if that is a \
         cluster link or the attribute `drbd-address-RESOURCE`. The cluster cannot vouch for any other host."
        "run `crm_attribute --node NODE --name drbd-host --update HOST`; ocf:lockstep:drbd does that when it runs there";
    DrbdFlushesDisabled "drbd-flushes-disabled" Note "DRBD does not flush the disk's cache"
        "This is safe only with a cache that survives a power cut."
        "remove the option unless the cache has a battery or capacitors";
    DrbdPromotedTwice "drbd-promoted-twice" Note "Both the drbd service and the cluster promote"
        "With `become-primary-on`, the drbd service promotes at boot without asking the cluster."
        "remove become-primary-on, and disable the drbd service";
    TwoNodeMissing "two-node-missing" Warning "Two nodes lose quorum when one dies"
        "One vote of two is no majority. The lock manager, and with it GFS2, stops without quorum whatever \
         `no-quorum-policy` says."
        "add a quorum device, or set two_node and make sure that fencing works";
    TwoNodeMisused "two-node-misused" Warning "two_node does not fit this cluster"
        "It is for exactly two nodes without a quorum device. Under cman it also needs `expected_votes=\"1\"`."
        "remove two_node, or set expected_votes";
    QuorumFragile "quorum-fragile" Warning "One failure loses quorum"
        "More votes are expected than the remaining nodes can supply. Unequal votes and `auto_tie_breaker` do this on \
         purpose, and give a note."
        "remove expected_votes, even out the votes, or add a quorum device";
    QuorumIgnored "quorum-ignored" Warning "Pacemaker ignores the loss of quorum"
        "This is safe only for two nodes with working fencing, where it is not reported."
        "set no-quorum-policy to freeze (with GFS2) or stop, and use two_node or a quorum device";
    CorosyncConfIgnored "corosync-conf-ignored" Warning "cman does not read corosync.conf"
        "cman starts corosync with settings from cluster.conf and with defaults of its own. This is a note if no timeout \
         is lost that way. Lockstep reads both files."
        "under cman, make changes in cluster.conf";
    CorosyncUnauthenticated "corosync-unauthenticated" Warning "Cluster messages are not authenticated"
        "Any host that can send them can change the membership and Pacemaker's configuration, whose resources run as root. \
         Authentication is off by default in corosync 3."
        "set `secauth: on` and remove any crypto_hash or crypto_cipher that is none; run corosync-keygen and copy the key \
         to all nodes";
    CorosyncTimeoutShort "corosync-timeout-short" Note "A corosync timeout is short"
        "Virtual machines pause, for example during migration, which makes a token below 1000 ms risky. With three or \
         more nodes, corosync.conf(5) warns of odd membership changes if consensus is below the token."
        "use the defaults";
    CorosyncUnknownKey "corosync-unknown-key" Note "An unknown name in corosync.conf"
        "A misspelt key leaves the default in force without any message. The key may also belong to a version of corosync \
         that lint does not know."
        "check the spelling in corosync.conf(5)";
    CmanDefaultKey "cman-default-key" Note "cman's key can be guessed"
        "cman encrypts cluster messages, but by default with the cluster's name as the key."
        "add `keyfile=\"/etc/cluster/corosync.key\"` to the cman element, with the same random key on all nodes";
    FencingTestAgent "fencing-test-agent" Error "The fence device is a test agent"
        "`stonith:null` and `fence_dummy` report success and do nothing, so the cluster recovers a node's journals while \
         that node still writes. The ssh agents work only while the node is healthy."
        "replace it with an agent that cuts power or storage, such as fence_ipmilan, fence_sbd or fence_openstack";
    FencingDisabled "fencing-disabled" Warning "Fencing is disabled"
        "Pacemaker then assumes that a silent node has stopped. This is a note where DRBD 9's quorum stops that node \
         from writing, or Lockstep's write lease covers every resource."
        "configure a fence device and set stonith-enabled=true";
    FencingMissing "fencing-missing" Warning "A node cannot be fenced"
        "Recovery waits until the lost node is known to be off. Watchdog fencing needs no device, nor do resources \
         that obey Lockstep's write lease in a cluster with a third vote."
        "add a stonith resource that covers every node";
    FencingSbd "fencing-sbd" Error "SBD would not fence a node"
        "/etc/default/sbd or /etc/sysconfig/sbd does not fit the CIB or the cluster's votes, or sbd.service is disabled. A \
         lost node then keeps running, or its peer is reset with it."
        "enable sbd.service with a watchdog, and give it either shared disks or three votes";
    CrmUnknownNode "crm-unknown-node" Warning "Pacemaker has a node that the cluster lacks"
        "The node was renamed or removed in corosync.conf or cluster.conf only."
        "use the same name in both, or delete the node";
    CrmDrbdMismatch "crm-drbd-mismatch" Error "Pacemaker and drbd.conf disagree"
        "The cluster names a DRBD resource that does not exist, or promotes more nodes than it allows."
        "make the two configurations agree";
    CrmConstraintMissing "crm-constraint-missing" Warning "A file system is not tied to its DRBD device or lock manager"
        "Pacemaker does not know that one needs the other unless constraints say so."
        "add an order and a colocation constraint";
    CrmUnknownResource "crm-unknown-resource" Warning "A constraint names a resource that does not exist"
        "An order or a colocation with a misspelt or deleted resource does not protect the one that was meant."
        "correct the name, or delete the constraint";
    CrmLockManagerMissing "crm-lock-manager-missing" Note "The cluster mounts GFS2 but does not start the lock manager"
        "Mounting fails unless dlm_controld runs. This is a note, because it may be started outside the cluster."
        "clone an ocf:pacemaker:controld resource, and order the file system after it";
    CrmAdvisoryOrder "crm-advisory-order" Note "A dependency is only advisory"
        "An order with score 0 or kind Optional applies only when both resources happen to start or stop in the same \
         transition."
        "make the order Mandatory";
    LocalFsOnDualPrimary "local-fs-on-dual-primary" Error "A local file system on two primaries"
        "ext4, XFS and GFS2 with `lock_nolock` assume that no other node writes to their device. This is a note if nothing \
         mounts or promotes on both nodes automatically."
        "use GFS2 with lock_dlm, or remove allow-two-primaries";
    ClusterFsOnSinglePrimary "cluster-fs-on-single-primary" Warning "A cluster file system on one primary"
        "A secondary cannot open the device, so the mount fails on the second node."
        "set allow-two-primaries together with fencing, or mount it on one node only";
    BackingDiskMounted "backing-disk-mounted" Error "DRBD's backing disk is mounted directly"
        "DRBD cannot attach a mounted disk, and does not learn what was written to it, so the copies differ silently."
        "mount the DRBD device instead";
    DrbdUnknownDevice "drbd-unknown-device" Note "A mount names a DRBD device that no resource has"
        "The device's number is mistyped, or its resource is in a file that was not read."
        "use the device of the intended resource, or /dev/drbd/by-res/RESOURCE/VOLUME";
    FstabDrbdAtBoot "fstab-drbd-at-boot" Warning "A DRBD device is mounted at boot"
        "Resources start as secondary, and a failed local mount stops the boot in emergency mode. With `nofail` or \
         `_netdev` the boot goes on, and this is a note."
        "add noauto, and mount after promotion";
    FstabClusterManaged "fstab-cluster-managed" Warning "Both fstab and the cluster mount a directory"
        "The mount at boot ignores the cluster's ordering and placement."
        "add noauto, or remove the line";
    FstabNetdevMissing "fstab-netdev-missing" Warning "A network file system lacks _netdev"
        "The option tells the init system to mount after the network is up and to unmount before it goes down. systemd \
         infers it for the types that it knows. For GFS2 and OCFS2 this is a note."
        "add _netdev to the options";
    GlusterReplicasOnOneServer "gluster-replicas-on-one-server" Warning "Replicas share a server"
        "Replica sets are formed in the order of the bricks: `a:/1 a:/2 b:/1 b:/2` with replica 2 keeps both copies of \
         every file on one server."
        "move the brick to another server with `gluster volume replace-brick`";
    GlusterNoBackupServer "gluster-no-backup-server" Note "A mount depends on one server"
        "A client fetches the volume's layout from the named server when it mounts. After that it talks to all bricks."
        "add the option backup-volfile-servers=SERVER2:SERVER3";
    GlusterUnknownVolume "gluster-unknown-volume" Warning "A mount names a volume that does not exist"
        "The server is in this pool, and the pool has no such volume. A mount takes the volume's name, not a brick's \
         path."
        "write SERVER:/VOLUME";
    GlusterOpenVolume "gluster-open-volume" Note "Any host may mount a volume"
        "Without `auth.allow` or TLS, only the firewall protects the files. Root on a client is root on the volume."
        "set auth.allow to the clients' addresses";
    GlusterAllowUnknownNetwork "gluster-allow-unknown-network" Warning "auth.allow names an unknown network"
        "Clients that it does not match cannot mount. This is a warning if the pattern is a public network that differs \
         from a known private one in one octet, else a note."
        "check the pattern against the clients' addresses";
    GlusterBrickIsMountPoint "gluster-brick-is-mount-point" Note "A brick is the top of a file system"
        "If the mount fails, old versions fill the root file system instead. Current versions create such a brick only \
         with `force`."
        "put new bricks in a subdirectory of the mount point";
    GlusterGeoAccess "gluster-geo-access" Note "A geo-replication session needs more of its secondary"
        "GlusterFS mounts the secondary on one of that site's servers. Lockstep reaches it through SSH forwarding. If the \
         secondary runs GlusterFS with TLS, the primary's servers then need certificates that it trusts. Lint cannot \
         see the other site."
        "allow forwarding in the secondary's sshd; if it uses TLS, take it over first, or exchange certificates with it";
    GlusterPeerRejected "gluster-peer-rejected" Warning "A peer is rejected"
        "The servers disagree on the checksum of a volume's configuration, often after an upgrade."
        "compare the vols directories of both servers, bring the rejected one up to date and restart its glusterd";
    HostsWrongAddress "hosts-wrong-address" Error "/etc/hosts has a wrong address for a node"
        "It is a public address one octet away from the private network in use (172.168 for 172.16), or another address \
         on the node's own subnet, or it is outside the cluster's `bindnetaddr`."
        "give the node's address on the cluster's network";
    HostsOtherNetwork "hosts-other-network" Note "A node's name and its replication address differ"
        "This is normal with a dedicated replication network, and a mistake without one."
        "nothing, if the node has both addresses";
    HostsLoopback "hosts-loopback" Error "A cluster node's name resolves to loopback"
        "Debian's installer maps the host name to 127.0.1.1. Corosync listens on the address that the node's name \
         resolves to."
        "remove the name from this line, and list it with its real address";
    HostsAmbiguous "hosts-ambiguous" Warning "A cluster node's name has several addresses"
        "Corosync uses only one of them, and the nodes may not pick the same network."
        "keep one line for the name";
    HostsMissingName "hosts-missing-name" Note "A server's name is not in /etc/hosts"
        "Storage then cannot start or reconnect while DNS is down. Lint does not query DNS."
        "add the name to /etc/hosts on every server";
    HostsMalformed "hosts-malformed" Warning "A line of /etc/hosts is ignored"
        "The resolver skips lines that do not start with a valid address."
        "write the address first, then the names";
    FirewallOpenInterface "firewall-open-interface" Warning "The firewall accepts everything on an interface"
        "One compromised host on that network can reach every service, and the storage protocols mostly trust their \
         network. Loopback, container and VPN interfaces are not reported."
        "accept only the ports in use, from the hosts that use them (GlusterFS: tcp 24007 and the bricks' ports; DRBD: \
         its tcp port; corosync: udp 5405; DLM: tcp 21064, and 21065 with TLS)";
    FirewallBlocksPort "firewall-blocks-port" Error "The firewall blocks a port that is needed"
        "Lint follows a new IPv4 connection from each peer through the saved rules, and reports it only if no rule can \
         accept it. DRBD connects in both directions, so it fails once both nodes have such rules."
        "accept the port from the other servers";
    SshdRootPassword "sshd-root-password" Warning "Root can log in with a password"
        "Root on one node has all the data and the cluster's keys."
        "set `PermitRootLogin prohibit-password`";
    SshdEmptyPasswords "sshd-empty-passwords" Warning "sshd accepts empty passwords"
        "Every account without a password is open to the network."
        "set `PermitEmptyPasswords no`";
    SshdPasswords "sshd-passwords" Note "sshd accepts passwords"
        "Unlike keys, passwords can be guessed over the network."
        "install keys, then set `PasswordAuthentication no`";
    SshdGssapi "sshd-gssapi" Note "GSSAPI can delay logins"
        "Clients that try it wait for DNS and Kerberos lookups, also during an outage."
        "set `GSSAPIAuthentication no` unless you use Kerberos";
    AttachSameId "attach-same-id" Error "A volume is attached by the server's ID"
        "The command takes a server and then a volume. It fails, and the server gets no disk."
        "give the server's UUID first, then the volume's from `nova volume-list`";
    InstallRepeated "install-repeated" Error "An install command is typed twice"
        "There is no package called install, and apt-get then installs none of the others either."
        "remove the repeated words";
    InstallUnverified "install-unverified" Warning "A package is installed over plain HTTP"
        "Anybody on the path can replace the package, whose scripts run as root."
        "use an https URL, or the distribution's repository";
    BootNoAntiAffinity "boot-no-anti-affinity" Note "Servers may share a hypervisor"
        "Only an anti-affinity policy makes the scheduler keep replicas on separate machines."
        "create a server group with the anti-affinity policy, and boot with `--hint group=ID`";
    HeredocUnterminated "heredoc-unterminated" Warning "A here-document does not end"
        "The shell ends it only at a line that is exactly the delimiter."
        "remove the trailing space";
    NetworkNameUnknown "network-name-unknown" Warning "A network goes by two names"
        "The runbook refers to a network that it does not create, and creates one with a similar name."
        "use the name that the network was created with";
    PartitionSizeMismatch "partition-size-mismatch" Warning "A partition does not have the size that was typed"
        "The fdisk transcript contradicts itself. DRBD's first sync covers the whole partition, so its duration is off by \
         the same factor."
        "create the partition again with the intended size, or correct the transcript";
    SyncSlow "sync-slow" Note "A transcript shows a sync that takes hours"
        "The time is `oos` divided by `speed` in the pasted /proc/drbd."
        "check the device's size, and that the sync rate is set in a file that drbd.conf includes";
    MkfsMismatch "mkfs-mismatch" Error "mkfs.gfs2 does not fit the cluster"
        "The lock table must start with the cluster's name, and each node that mounts needs a journal."
        "correct -t or -j";
    RedundancyOverstated "redundancy-overstated" Warning "The text overstates a volume's redundancy"
        "A claim that N servers can be lost is compared with the nearest `gluster volume create`. Distribution adds \
         capacity, not copies: 2 x 2 bricks survive one server, or two in different replica sets."
        "correct the text, or add replicas";
    ThroughputUnits "throughput-units" Warning "Bytes per second are converted wrongly to bits"
        "A result in Mb/s is ten times a measurement in MB/s above it, or the same figure."
        "multiply by 8";
}
