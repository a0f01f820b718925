//! `mount.glusterfs` itself: its options, signals, and restarts of its daemon. The checks are Python functions in `mounting/`.

use anyhow::{Context, ensure};
use fixtures::container_pool::Implementation::{self, GlusterFs, Lockstep};
use fixtures::container_pool::Pool;

use super::pair;
use crate::scenario::Scenario;
use crate::suites::gluster_servers::{GlusterContext, scenario};

pub const SCENARIOS: &[Scenario<GlusterContext>] = &[
    scenario("calls-within-budget", true, |_| check(Lockstep, "call_budget")),
    scenario("calls-beside-the-real-client", false, |_| check(GlusterFs, "calls_beside_the_real_client")),
    scenario("daemon-killed-in-a-recall", false, |_| check(Lockstep, "killed_in_a_recall")),
    scenario("mount-set-id-bits", false, |_| check(Lockstep, "set_id_bits")),
    scenario("leases-evicted", false, |_| check(Lockstep, "small_caches")),
    scenario("renames-over-files", false, |_| check(GlusterFs, "renames_over_files")),
    scenario("renames-over-files-on-ours", false, |_| check(Lockstep, "renames_over_files")),
    scenario("mount-one-subvolume", false, |_| one_subvolume()),
    scenario("link-files-differ", false, |_| link_files_differ(GlusterFs)),
    scenario("link-files-differ-on-ours", false, |_| link_files_differ(Lockstep)),
    scenario("leases-outlast-timeouts", false, |_| check(Lockstep, "leases_outlast_timeouts")),
    scenario("mount-from-fstab", false, |_| check(GlusterFs, "fstab")),
    scenario("mount-from-fstab-on-ours", false, |_| check(Lockstep, "fstab")),
    scenario("mount-backup-servers", false, |_| backup_servers(GlusterFs)),
    scenario("mount-backup-servers-on-ours", false, |_| backup_servers(Lockstep)),
    scenario("mount-acl", false, |_| check(GlusterFs, "acl")),
    scenario("mount-acl-on-ours", false, |_| check(Lockstep, "acl")),
    scenario("mount-direct-io-mode", false, |_| check(Lockstep, "direct_io")),
    scenario("mount-timeouts", false, |_| check(GlusterFs, "timeouts")),
    scenario("mount-subdirectory", false, |_| check(GlusterFs, "subdirectory")),
    scenario("mount-subdirectory-on-ours", false, |_| check(Lockstep, "subdirectory")),
    scenario("mount-subdirectory-allowed", false, |_| allowed_subdirectory(GlusterFs)),
    scenario("mount-subdirectory-allowed-on-ours", false, |_| allowed_subdirectory(Lockstep)),
    scenario("mount-subdirectory-of-snaps", false, |_| subdirectory_of_snaps(GlusterFs)),
    scenario("mount-subdirectory-of-snaps-on-ours", false, |_| subdirectory_of_snaps(Lockstep)),
    scenario("mount-read-only", false, |_| check(Lockstep, "read_only")),
    scenario("mount-sigterm", false, |_| check(Lockstep, "sigterm")),
    scenario("mount-introspection", false, |_| check(Lockstep, "introspection")),
    scenario("mount-virtual-xattrs", true, |_| check(Lockstep, "virtual_xattrs")),
    scenario("mount-virtual-xattrs-on-theirs", false, |_| check(GlusterFs, "virtual_xattrs")),
    scenario("mount-local-bricks", false, |_| check(Lockstep, "local_bricks")),
    scenario("mount-directories-healed", false, |_| directories_healed(GlusterFs)),
    scenario("mount-directories-healed-on-ours", false, |_| directories_healed(Lockstep)),
    scenario("mount-keeps-its-volume", false, |_| volume_made_again()),
    scenario("mount-learns-servers", false, |_| learned_servers()),
    scenario("lock-wait-interrupted", false, |_| check(GlusterFs, "interrupted_locks")),
    scenario("lock-wait-interrupted-on-ours", false, |_| check(Lockstep, "interrupted_locks")),
    scenario("lock-wait-300", false, |_| check(GlusterFs, "many_waiters")),
    scenario("lock-wait-300-on-ours", false, |_| check(Lockstep, "many_waiters")),
    scenario("lock-wait-and-close", false, |_| check(Lockstep, "close_beside_a_waiter")),
    scenario("daemon-killed", false, |_| check(GlusterFs, "killed")),
    scenario("daemon-killed-on-ours", true, |_| check(Lockstep, "killed")),
    scenario("daemon-upgraded", false, |_| check(Lockstep, "upgraded")),
    scenario("daemon-killed-under-load", false, |_| check(GlusterFs, "resent")),
    scenario("daemon-killed-under-load-on-ours", false, |_| check(Lockstep, "resent")),
    scenario("daemon-killed-with-busy-copiers", true, |_| check(Lockstep, "copiers_take_all")),
    scenario("daemon-drops-kernel-caches", false, |_| check(Lockstep, "caches_are_dropped")),
    scenario("daemon-keeps-contended-locks", false, |_| check(Lockstep, "grace_period")),
    scenario("daemon-reports-a-lost-lock", false, |_| check(GlusterFs, "lost_lock")),
    scenario("broken-lock-on-shards", false, |_| broken_lock(2, "replica 2")),
    scenario("broken-lock-on-dispersed-shards", false, |_| broken_lock(3, "disperse 3 redundancy 1")),
    scenario("leases-show-the-real-clients-changes", false, |_| check(Lockstep, "real_clients_changes")),
    scenario("leases-and-an-unfinished-change", false, |_| check(Lockstep, "unfinished_change")),
    scenario("leases-and-an-open-reader", false, |_| check(Lockstep, "open_reader")),
    scenario("leases-and-own-writes", false, |_| check(Lockstep, "own_writes")),
    scenario("leases-and-own-writes-beside-a-reader", false, |_| {
        check(Lockstep, "own_writes_beside_a_reader")
    }),
    scenario("leases-of-a-stopped-daemon-end", false, |_| check(Lockstep, "stopped_holder")),
    scenario("leases-of-a-stopped-daemon-end-together", false, |_| {
        call(&pool_with_a_short_timeout()?, "stopped_holder_of_a_tree")
    }),
    scenario("write-behind-outlasts-a-stopped-daemon", false, |_| stopped_writer()),
    scenario("write-behind-of-a-stopped-daemon-is-cleared", false, |_| cleared_writer()),
    scenario("defaults-wait-for-the-bricks", false, |_| check(Lockstep, "changes_have_reached_the_bricks")),
    scenario("leases-returned-in-bulk", true, |_| check(Lockstep, "leases_are_returned_in_bulk")),
    scenario("costs-of-removing-a-cached-tree", false, |_| check(Lockstep, "a_tree_takes_one_recall")),
    scenario("leases-and-prefetched-files", false, |_| check(Lockstep, "prefetched_files_follow_changes")),
    scenario("leases-cover-a-large-directory", true, |_| check(Lockstep, "large_directories")),
    scenario("write-behind-streams-replicated", true, |_| streams("replica 2", 2, "features.shard off")),
    scenario("write-behind-streams-sharded", true, |_| streams("replica 2", 4, SHARDS)),
    scenario("write-behind-streams-dispersed", true, |_| streams("disperse 3", 3, "features.shard off")),
    scenario("write-behind-streams-sharded-dispersed", false, |_| streams("disperse 3", 3, SHARDS)),
    scenario("write-behind-merges", false, |_| merged_writes()),
    scenario("write-behind-is-visible", false, |_| check(Lockstep, "buffered_changes_are_visible")),
    scenario("write-behind-outlives-the-daemon", false, |_| check(Lockstep, "buffers_outlive_the_daemon")),
    scenario("write-behind-reports-errors", false, |_| check(Lockstep, "buffered_errors_are_reported")),
    scenario("names-change-as-on-a-local-disk", false, |_| check(Lockstep, "names_change_like_local_ones")),
    scenario("chmod-shows-in-the-acl", false, |_| check(Lockstep, "chmod_shows_in_the_acl")),
    scenario("names-report-a-full-disk", false, |_| full_disk()),
];

const CHECKS: &str = concat!(
    include_str!("mounting/prelude.py"),
    include_str!("mounting/calls.py"),
    include_str!("mounting/options.py"),
    include_str!("mounting/restarts.py"),
    include_str!("mounting/leases.py"),
    include_str!("mounting/write_behind.py"),
    include_str!("mounting/names.py"),
    include_str!("mounting/frozen.py"),
    include_str!("mounting/settings.py"),
    include_str!("mounting/administration.py"),
    "globals()[sys.argv[1]]()"
);

/// Starts a pool with the 2 x 2 volume `v` on its first two servers, and a client whose mount(8) calls our
/// helper.
pub fn start_pool(servers: &[Implementation]) -> anyhow::Result<Pool> {
    start_volume(servers, "replica 2", 4)
}

fn start_volume(servers: &[Implementation], geometry: &str, bricks: usize) -> anyhow::Result<Pool> {
    let pool = Pool::joined(servers)?;
    let pairs = format!("{} {}", pair(0), pair(1));
    let paths = Vec::from_iter(pairs.split(' ').take(bricks)).join(" ");
    pool.run(0, &format!("gluster --mode=script volume create v {geometry} {paths} force"))?;
    pool.run(0, "gluster volume start v")?;
    pool.wait_for(0, &format!("[ $(gluster volume status v | grep -c '^Brick.* Y ') = {bricks} ]"))?;
    pool.run_at_client(&format!(
        "mkdir -p /run/sbin/upper /run/sbin/work
        mount -t overlay -o lowerdir=/sbin,upperdir=/run/sbin/upper,workdir=/run/sbin/work sbin /sbin
        ln -sf {} /sbin/mount.glusterfs
        cat > /run/checks.py <<'END'\n{CHECKS}\nEND",
        fixtures::program().display()
    ))?;
    Ok(pool)
}

/// The last warnings and errors in the mounts' logs.
pub fn logs(pool: &Pool) -> String {
    pool.run_at_client("grep -E ' (WARN|ERROR|E) ' /var/log/glusterfs/*.log | tail").unwrap_or_default()
}

/// Runs the named test function of `checks.py` on the test pool's client machine.
pub fn call(pool: &Pool, function: &str) -> anyhow::Result<()> {
    pool.run_at_client(&format!("python3 /run/checks.py {function}"))
        .map(|stdout| print!("{stdout}"))
        .with_context(|| logs(pool))
}

const SHARDS: &str = "features.shard on features.shard-block-size 4MB";

fn streams(geometry: &str, bricks: usize, options: &str) -> anyhow::Result<()> {
    let pool = start_volume(&[Lockstep; 2], geometry, bricks)?;
    // GlusterFS's client is to ask the bricks each time.
    pool.run(0, &format!("gluster --mode=script volume set v {options} stat-prefetch off quick-read off"))?;
    call(&pool, "streams_outlive_the_daemon")
}

fn check(servers: Implementation, function: &str) -> anyhow::Result<()> {
    call(&start_pool(&[servers; 2])?, function)
}

fn broken_lock(count: usize, kind: &str) -> anyhow::Result<()> {
    let pool = start_pool(&[Lockstep; 2])?;
    let bricks = pair(2) + " " + &pair(3);
    let bricks = bricks.split(' ').take(count).collect::<Vec<_>>().join(" ");
    let create = format!("create v {kind} {bricks} force");
    for command in [
        "stop v",
        "delete v",
        &create,
        "set v features.shard on",
        "set v features.shard-block-size 4MB",
        "start v",
    ] {
        pool.run(0, &format!("gluster --mode=script volume {command}"))?;
    }
    pool.wait_for(0, &format!("[ $(gluster volume status v | grep -c '^Brick.* Y ') = {count} ]"))?;
    call(&pool, "broken_lock")
}

fn merged_writes() -> anyhow::Result<()> {
    let pool = start_pool(&[Lockstep; 2])?;

    call(&pool, "writes_are_merged")?;
    pool.run(0, "gluster volume set v performance.write-behind off")?;
    call(&pool, "writes_are_not_merged")
}

fn pool_with_a_short_timeout() -> anyhow::Result<Pool> {
    let pool = start_pool(&[Lockstep; 2])?;
    pool.run(0, "gluster volume set v network.ping-timeout 10")?;
    Ok(pool)
}

fn stopped_writer() -> anyhow::Result<()> {
    call(&pool_with_a_short_timeout()?, "stopped_writer")
}

fn cleared_writer() -> anyhow::Result<()> {
    let pool = pool_with_a_short_timeout()?;
    call(&pool, "stall_a_writer")?;
    pool.wait_for(0, "grep -r 'has not flushed its buffered changes' /var/log/glusterfs/bricks")?;
    pool.wait_for(1, "grep -r 'has not flushed its buffered changes' /var/log/glusterfs/bricks")?;
    pool.run(0, "gluster volume clear-locks v /f kind granted inode | grep 'granted locks=1'")?;
    call(&pool, "stalled_writer_is_gone")
}

fn full_disk() -> anyhow::Result<()> {
    let pool = start_pool(&[Lockstep; 2])?;
    pool.run(0, "mkdir /srv/small && mount -t tmpfs -o size=400m small /srv/small")?;
    pool.run(
        0,
        "gluster volume create small gluster-00-servers:/srv/small/b force && gluster volume start small",
    )?;
    call(&pool, "full_disk_is_reported")
}

/// A mount of one subvolume must not take that subvolume's hash ranges for layouts with holes.
fn one_subvolume() -> anyhow::Result<()> {
    let pool = start_pool(&[Lockstep; 2])?;
    pool.mount("v", Lockstep)?;
    pool.run_at_client("mkdir /mnt/v/d /mnt/half && umount /mnt/v")?;
    let layouts =
        || pool.run(0, "getfattr --absolute-names -e hex -n trusted.glusterfs.dht /srv/b0 /srv/b0/d");
    let before = layouts()?;
    pool.run_at_client(
        "mount -t glusterfs -o volume-name=v-replicate-0 gluster-00-servers:/v /mnt/half
        cd /mnt/half/d; for n in $(seq 20); do touch f$n; mv f$n g$n; mkdir d$n; done",
    )?;
    let after = layouts()?;
    ensure!(after == before, "the layouts changed from\n{before}to\n{after}");
    Ok(())
}

/// A rename that is interrupted between two replicas leaves link files with different gfids under one name.
fn link_files_differ(servers: Implementation) -> anyhow::Result<()> {
    let pool = start_pool(&[servers; 2])?;
    pool.mount("v", Lockstep)?;
    pool.run_at_client(
        "for n in $(seq 100 163); do echo $n > /mnt/v/a$n; mv /mnt/v/a$n /mnt/v/b$n; done; umount /mnt/v",
    )?;
    for (server, pattern) in ["b*[0-4]", "b*[5-9]"].into_iter().enumerate() {
        pool.run(
            server,
            &format!(
                "links=$(find /srv/b? -maxdepth 1 -name '{pattern}' -perm 1000); test -n \"$links\"
            for link in $links; do
                cp -a $link /srv/stale; find $(dirname $link) -samefile $link -delete; mv /srv/stale $link
                gfid=$(cat /proc/sys/kernel/random/uuid); setfattr -n trusted.gfid -v 0x$(echo $gfid | tr -d -) $link
                handles=$(dirname $link)/.glusterfs/$(echo $gfid | cut -c1-2,3-4 --output-delimiter=/)
                mkdir -p $handles; ln $link $handles/$gfid
            done"
            ),
        )?;
    }
    pool.mount("v", Lockstep)?;
    pool.run_at_client("for n in $(seq 100 163); do grep -qx $n /mnt/v/b$n; done").map(drop)
}

fn subdirectory_of_snaps(servers: Implementation) -> anyhow::Result<()> {
    let pool = start_pool(&[servers; 2])?;
    pool.run(0, &format!("gluster --mode=script volume create snaps replica 2 {} force", pair(2)))?;
    pool.run(0, "gluster volume start snaps")?;
    call(&pool, "subdirectory_of_snaps")
}

/// Checks that `auth.allow` can grant the client one subdirectory, and later revoke it.
fn allowed_subdirectory(servers: Implementation) -> anyhow::Result<()> {
    let pool = start_pool(&[servers; 2])?;
    let allow = |address: &str| {
        let rules = format!("/(10.0.0.1),/some/where(10.*|{address}),/other(10.*),/none(*)");
        pool.run(0, &format!("gluster volume set v auth.allow '{rules}'"))
    };
    pool.mount("v", Lockstep)?;
    pool.run_at_client(
        "mkdir -p /mnt/v/some/where /mnt/v/other; echo old > /mnt/v/some/where/old; umount /mnt/v",
    )?;
    allow("192.168.50.*")?;
    call(&pool, "allowed_subdirectory")?;
    pool.run(0, "grep -x text /srv/b?/some/where/ours /srv/b?/some/where/real")?;
    allow("10.0.0.2")?;
    call(&pool, "subdirectory_taken_away")
}

/// Tests volfile server failover: the first server is dead from the start, the second dies while the volume
/// is mounted, and in the end all are dead.
fn backup_servers(servers: Implementation) -> anyhow::Result<()> {
    let pool = start_pool(&[servers; 3])?;
    call(&pool, "backup_servers")?;
    pool.stop_glusterd(2)?;
    pool.wait_for(0, "gluster volume set v network.ping-timeout 30")?;
    call(&pool, "volfile_has_changed")?;
    pool.stop_glusterd(0)?;
    pool.stop_glusterd(1)?;
    call(&pool, "restarts_without_glusterd")
}

/// A mount that names only one server still follows the volfile after that server's glusterd has stopped.
fn learned_servers() -> anyhow::Result<()> {
    let pool = start_pool(&[Lockstep; 3])?;
    call(&pool, "make_directories")?;
    pool.stop_glusterd(0)?;
    pool.wait_for(1, "gluster volume set v network.ping-timeout 30")?;
    call(&pool, "volfile_has_changed")
}

/// Xattrs of directories and the root's mode change while a subvolume is down, and reach it later.
fn directories_healed(servers: Implementation) -> anyhow::Result<()> {
    let pool = start_pool(&[servers; 2])?;
    call(&pool, "make_directories")?;
    for server in 0..2 {
        pool.run(server, "kill -9 $(cat /var/run/gluster/vols/v/*-b1.pid)")?;
    }
    let changed = pool.run_at_client("python3 /run/checks.py change_directories_with_a_subvolume_down")?;
    pool.run(0, "gluster volume start v force")?;
    call(&pool, "look_at_directories")?;
    let check = format!(
        "cd /srv/b1; [ $(stat -c %a .) = 711 ]
        for d in {}; do
            getfattr -n user.key $d
            getfattr -n trusted.glusterfs.dht.mds -e hex ../b0/$d | grep =0x00000000
        done",
        changed.trim()
    );
    // A lookup between the reconnects of the two replicas leaves the second to self-heal.
    pool.wait_for(0, "gluster volume heal v")?;
    (0..2).try_for_each(|server| pool.wait_for(server, &check))
}

/// A mount whose volume was deleted stays away from a new volume of the same name.
fn volume_made_again() -> anyhow::Result<()> {
    let pool = start_pool(&[Lockstep; 2])?;
    call(&pool, "make_directories")?;
    for command in ["stop v", "delete v", &format!("create v replica 2 {} force", pair(2)), "start v"] {
        pool.run(0, &format!("gluster --mode=script volume {command}"))?;
    }
    call(&pool, "write_to_another_volume_of_that_name")
}
