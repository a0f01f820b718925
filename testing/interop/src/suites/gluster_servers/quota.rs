//! Directory quota across a takeover and a hand-back, and as Lockstep's client meets it.

use anyhow::{Context, ensure};
use fixtures::container_pool::Implementation::{self, GlusterFs, Lockstep};
use fixtures::container_pool::Pool;

use super::{GlusterContext, scenario};
use crate::scenario::Scenario;

pub const SCENARIOS: &[Scenario<GlusterContext>] = &[
    scenario("limits-taken-over-and-handed-back", false, |_| there_and_back()),
    scenario("limits-at-our-mount", false, |_| at_our_mount(Lockstep, "replica 2", 2)),
    scenario("limits-at-our-mount-of-the-original", false, |_| at_our_mount(GlusterFs, "replica 2", 2)),
    scenario("limits-at-our-dispersed-mount", false, |_| {
        at_our_mount(Lockstep, "disperse 3 redundancy 1", 3)
    }),
];

const QUOTAD: &str = "$(cat /run/gluster/quotad/quotad.pid)";

fn bricks(numbers: std::ops::Range<usize>) -> String {
    numbers.map(|number| format!("gluster-0{}-servers:/srv/b{number} ", number % 2)).collect()
}

/// Starts the volume `v` with two sets, and mounts it. Quota is enabled when /d already holds 4 MiB.
fn start(
    servers: Implementation,
    client: Implementation,
    geometry: &str,
    set_size: usize,
) -> anyhow::Result<Pool> {
    let pool = Pool::joined(&[servers; 2])?;
    let bricks = bricks(0..2 * set_size);
    pool.run(0, &format!("gluster volume create v {geometry} {bricks} force && gluster volume start v"))?;
    pool.mount("v", client)?;
    pool.run_at_client(
        "cd /mnt/v; mkdir d e; for n in 1 2 3 4; do head -c 1M /dev/zero > d/f$n; done; sync d/*",
    )?;
    for command in ["enable", "hard-timeout 0", "soft-timeout 0", "limit-usage /d 8MB"] {
        pool.run(0, &format!("gluster volume quota v {command}"))?;
    }
    await_usage(&pool, "4.0MB").map(|()| pool)
}

fn await_usage(pool: &Pool, used: &str) -> anyhow::Result<()> {
    let waited = pool.wait_for(0, &format!("gluster volume quota v list | grep -q '^/d .*) *{used} '"));
    waited.with_context(|| pool.run(0, "gluster volume quota v list").unwrap_or_default())
}

/// Checks that /d takes a few more files and then refuses with EDQUOT, and that deleting them frees the space.
fn check_enforced(pool: &Pool) -> anyhow::Result<()> {
    let outcome = pool.run_at_client(
        "cd /mnt/v/d; for n in $(seq 12); do
             dd if=/dev/zero of=g$n bs=700k count=1 conv=fsync status=none 2>&1 || break; sleep 0.3
         done; echo stopped at $n; rm -f g*",
    )?;
    let is_at_limit = (6..=8).any(|file| outcome.ends_with(&format!("stopped at {file}\n")));
    ensure!(is_at_limit && outcome.contains("Disk quota exceeded"), "{outcome}");
    await_usage(pool, "4.0MB")
}

fn replace_glusterd(pool: &Pool, implementation: Implementation) -> anyhow::Result<()> {
    (0..2).try_for_each(|server| pool.stop_glusterd(server))?;
    (0..2).try_for_each(|server| pool.start_glusterd(server, implementation))
}

fn await_quotad(pool: &Pool, program: &str) -> anyhow::Result<()> {
    (0..2).try_for_each(|server| {
        pool.wait_for(server, &format!("readlink /proc/{QUOTAD}/exe | grep -q {program}$"))
    })
}

fn switch_bricks(pool: &Pool, verb: &str) -> anyhow::Result<()> {
    for brick in bricks(0..4).split_whitespace() {
        pool.run(0, &format!("gluster {verb} {brick} force"))?;
        // The client reconnects every three seconds.
        pool.wait_for(0, &format!("gluster volume status v {brick} clients | grep -q ^192.168.50.100:"))?;
    }
    Ok(())
}

fn there_and_back() -> anyhow::Result<()> {
    let pool = start(GlusterFs, GlusterFs, "replica 2", 2)?;
    let state = || {
        pool.run(1, "gluster volume quota v list; gluster volume quota v list-objects; cd /var/lib/glusterd/vols/v; cksum quota.*")
    };
    pool.run(0, "gluster volume quota v limit-objects /e 100")?;
    let before = state()?;
    replace_glusterd(&pool, Lockstep)?;
    pool.run(0, "gluster adopt")?;
    ensure!(state()? == before, "before:\n{before}after:\n{}", state()?);
    check_enforced(&pool).context("GlusterFS's bricks and quotad")?;
    (0..2).try_for_each(|server| pool.run(server, &format!("kill {QUOTAD}")).map(drop))?;
    await_quotad(&pool, "lockstep")?;
    check_enforced(&pool).context("GlusterFS's bricks, Lockstep's quotad")?;
    switch_bricks(&pool, "adopt")?;
    check_enforced(&pool).context("Lockstep's bricks and quotad")?;
    pool.run(0, "gluster volume quota v limit-usage /e 1GB 50% && gluster volume quota v remove-objects /e")?;
    switch_bricks(&pool, "hand-back")?;
    pool.run(0, "gluster hand-back")?;
    let before = state()?;
    replace_glusterd(&pool, GlusterFs)?;
    await_quotad(&pool, "glusterfsd")?;
    pool.wait_for(0, "gluster peer status | grep -q 'Peer in Cluster (Connected)'")?;
    await_usage(&pool, "4.0MB")?;
    check_enforced(&pool).context("after the hand-back")?;
    ensure!(state()? == before, "before:\n{before}after:\n{}", state()?);
    Ok(())
}

fn at_our_mount(servers: Implementation, geometry: &str, set_size: usize) -> anyhow::Result<()> {
    let pool = start(servers, Lockstep, geometry, set_size)?;
    check_enforced(&pool)?;
    // Some of these renames replace a file on another subvolume.
    pool.run_at_client(
        "cd /mnt/v/d; for n in $(seq 12); do touch t$n; mv f1 t$n; touch f1; mv t$n f1; done",
    )?;
    await_usage(&pool, "4.0MB").context("after renames")?;
    pool.run(0, "gluster volume quota v limit-objects /e 3 && gluster volume quota v limit-usage / 500MB")?;
    let made =
        pool.run_at_client("cd /mnt/v/e; for n in 1 2; do mkdir $n; sleep 1; done; ! mkdir 3 2>&1 && ls")?;
    ensure!(made.ends_with("Disk quota exceeded\n1\n2\n"), "{made}");
    let moved =
        pool.run_at_client("cd /mnt/v; mkdir big; head -c 5M /dev/zero > big/f; sleep 1; ! mv big d 2>&1")?;
    ensure!(moved.contains("Disk quota exceeded"), "{moved}");

    let first: usize = 2 * set_size;
    pool.run(0, &format!("gluster volume add-brick v {} force", bricks(first..first + set_size)))?;
    let has_limit =
        |path: &str| format!("getfattr -n trusted.glusterfs.quota.limit-set.1 /srv/b{first}{path}");
    if matches!(servers, Lockstep) {
        pool.wait_for(0, &has_limit(""))?;
    }
    pool.wait_for(
        0,
        &format!("gluster volume status v clients | grep -c ^192.168.50.100: | grep -qx {}", 3 * set_size),
    )?;
    pool.run_at_client("sleep 2; ls /mnt/v/d")?;
    pool.wait_for(0, &has_limit("/d"))?;
    pool.run(0, "gluster volume rebalance v start force")?;
    pool.wait_for(0, "gluster volume status v tasks | grep -q completed")?;
    await_usage(&pool, "4.0MB").context("after the rebalance")?;
    check_enforced(&pool).context("after the rebalance")
}
