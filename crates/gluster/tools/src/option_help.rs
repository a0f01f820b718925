//! Descriptions of the volume options that Lockstep implements. Values and defaults are in
//! [`gluster_conf::options::TABLE`].

const HELP: &[(&str, &str)] = &[
    ("auth.allow", "Clients that may connect; `/DIRECTORY(HOST)` confines one to a directory"),
    ("auth.reject", "Clients that may not connect"),
    ("auth.ssl-allow", "Certificate names of the clients that may connect over TLS"),
    ("client.bind-insecure", "With `off`, clients connect from a port below 1024"),
    ("client.ssl", "Clients connect to bricks over TLS"),
    ("client.strict-locks", "Fail I/O on an open file whose locks were lost in a disconnect"),
    ("cluster.background-self-heal-count", "Heals that a mount runs at once"),
    ("cluster.choose-local", "Prefer to read from a brick on the client's machine"),
    ("cluster.data-self-heal", "Let mounts heal file contents"),
    ("cluster.data-self-heal-algorithm", "Copy only differing blocks, or whole files"),
    ("cluster.disperse-self-heal-daemon", "Let the self-heal daemon heal a dispersed volume"),
    ("cluster.ensure-durability", "Flush data before clearing a file's dirty mark"),
    ("cluster.entry-self-heal", "Let mounts heal directories"),
    ("cluster.extra-hash-regex", "A second pattern like cluster.rsync-hash-regex"),
    ("cluster.favorite-child-policy", "Resolve split brain automatically by this rule"),
    ("cluster.granular-entry-heal", "Record which names of a directory a brick has missed"),
    ("cluster.heal-timeout", "Longest pause between self-heal crawls, in seconds"),
    ("cluster.heal-wait-queue-length", "Heals that a mount queues"),
    ("cluster.lookup-optimize", "In a balanced directory, look for a name only where it hashes"),
    ("cluster.max-op-version", "The highest operating version; it cannot be set"),
    ("cluster.metadata-self-heal", "Let mounts heal owners, modes and attributes"),
    ("cluster.min-free-disk", "Place new files elsewhere when a brick has less free space"),
    ("cluster.min-free-inodes", "Place new files elsewhere when a brick has fewer free inodes"),
    ("cluster.op-version", "The operating version of the pool; it can only be raised"),
    ("cluster.quorum-count", "Replicas required when cluster.quorum-type is `fixed`"),
    ("cluster.quorum-type", "How many replicas must be up; `auto` if unset with more than two"),
    ("cluster.randomize-hash-range-by-gfid", "Derive a directory's layout from its gfid"),
    ("cluster.read-hash-mode", "How to choose the replica to read from"),
    ("cluster.read-subvolume", "Name of the preferred replica for reads"),
    ("cluster.read-subvolume-index", "Index of the preferred replica for reads"),
    ("cluster.rebal-throttle", "How many files a rebalance moves at once"),
    ("cluster.rsync-hash-regex", "Hash only the part of a name that this pattern captures"),
    ("cluster.self-heal-daemon", "Let the self-heal daemon heal"),
    ("cluster.self-heal-window-size", "Heal block size in units of 128 KiB; at most 8 are used"),
    ("cluster.server-quorum-ratio", "The share of the servers that server quorum needs; a majority if unset"),
    ("cluster.server-quorum-type", "With `server`, a server without server quorum stops the volume's bricks"),
    ("cluster.shd-max-threads", "Inodes that the self-heal daemon heals at once; 16 if unset"),
    ("cluster.subvols-per-directory", "Spread a directory over at most this many subvolumes"),
    ("cluster.use-anonymous-inode", "Keep renamed files in a hidden directory while healing"),
    ("cluster.weighted-rebalance", "Size hash ranges by brick capacity"),
    ("ctime.noatime", "With `off`, access times are recorded"),
    ("diagnostics.count-fop-hits", "Set by `volume profile start`"),
    ("diagnostics.latency-measurement", "Set by `volume profile start`"),
    ("disperse.cpu-extensions", "The vector instructions that the erasure code may use"),
    ("disperse.eager-lock", "Keep the lock of a file between its reads and writes"),
    ("disperse.eager-lock-timeout", "Seconds for which an unused lock of a file is kept"),
    ("disperse.other-eager-lock", "Keep the lock of a directory or special file between changes"),
    ("disperse.other-eager-lock-timeout", "Seconds for which such a lock is kept unused"),
    ("disperse.quorum-count", "Bricks of a disperse set that a write needs; the data bricks if unset"),
    ("disperse.read-policy", "How to choose the bricks to read fragments from"),
    ("disperse.self-heal-window-size", "Heal block size of a dispersed volume, in units of 128 KiB"),
    ("disperse.shd-max-threads", "Inodes of a dispersed volume that the self-heal daemon heals at once"),
    ("features.cache-invalidation", "Notify clients of changes to inodes they have used"),
    ("features.cache-invalidation-timeout", "For how many seconds after use a client is notified"),
    ("features.ctime", "Keep file times in an attribute, so that replicas agree"),
    ("features.locks-notify-contention", "Tell a lock's holder when another client waits"),
    ("features.locks-notify-contention-delay", "Shortest pause between such notifications"),
    ("features.read-only", "Refuse all changes"),
    ("features.selinux", "Store SELinux labels"),
    ("features.shard", "Store new files in pieces that are placed and healed separately"),
    ("features.shard-block-size", "The size of the shards of new files"),
    ("features.shard-deletion-rate", "Shards of a deleted file that are removed at once"),
    ("features.shard-lru-limit", "Shards that a mount keeps resolved"),
    ("features.worm", "Make the whole volume write-once"),
    ("network.ping-timeout", "How long a brick may be silent before a client disconnects"),
    ("server.all-squash", "Map all users to the anonymous user"),
    ("server.allow-insecure", "With `off`, bricks admit addresses only from a port below 1024"),
    ("server.anongid", "The anonymous group id"),
    ("server.anonuid", "The anonymous user id"),
    ("server.gid-timeout", "Seconds for which a brick remembers a user's groups"),
    ("server.manage-gids", "Take a user's groups from the server's user database, not from the client"),
    ("server.root-squash", "Map root to the anonymous user"),
    ("server.ssl", "Bricks accept only TLS connections"),
    ("ssl.ca-list", "The file with the trusted certificates"),
    ("ssl.certificate-depth", "Longest accepted certificate chain"),
    ("ssl.cipher-list", "The TLS cipher suites that may be used"),
    ("ssl.crl-path", "The directory of the revocation lists"),
    ("ssl.ec-curve", "The curve of the key exchange: prime256v1, secp384r1 or X25519"),
    ("ssl.own-cert", "The file with the certificate"),
    ("ssl.private-key", "The file with the private key"),
    ("storage.create-directory-mask", "Permission bits that directories may have"),
    ("storage.create-mask", "Permission bits that files may have"),
    ("storage.force-create-mode", "Permission bits that files always get"),
    ("storage.force-directory-mode", "Permission bits that directories always get"),
    ("storage.health-check-interval", "Seconds between checks of a brick's disk; 0 disables them"),
    ("storage.health-check-timeout", "Seconds that such a check may take"),
    ("storage.max-hardlinks", "Most hard links to one file"),
    ("storage.owner-gid", "Group of the bricks' root directories"),
    ("storage.owner-uid", "Owner of the bricks' root directories"),
    ("storage.reserve", "Space to keep free on each brick"),
    ("transport.address-family", "The address family that clients try first"),
];

/// The description of the volume option `key`, or `None` if Lockstep does not implement it.
pub fn option_help(key: &str) -> Option<&'static str> {
    HELP.iter().find(|(known, _)| *known == key).map(|(_, help)| *help)
}

#[cfg(test)]
mod tests {
    #[test]
    fn exactly_the_implemented_options_have_help() {
        for option in gluster_conf::options::all() {
            let is_implemented = option.support == support::Support::Implemented;
            assert_eq!(super::option_help(option.key).is_some(), is_implemented, "{}", option.key);
        }
        for (key, _) in super::HELP {
            assert!(gluster_conf::options::key(key).is_ok(), "{key}");
        }
    }
}
