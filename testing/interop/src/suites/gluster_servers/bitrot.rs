//! Bitrot detection: signatures across a takeover and a hand-back, and the repair of damaged copies.

use anyhow::{Context, ensure};
use fixtures::container_pool::Implementation::{self, GlusterFs, Lockstep};
use fixtures::container_pool::Pool;

use super::{GlusterContext, scenario};
use crate::scenario::Scenario;

pub const SCENARIOS: &[Scenario<GlusterContext>] = &[
    scenario("signatures-taken-over-and-handed-back", false, |_| there_and_back()),
    scenario("damage-on-replicas", false, |_| repair("replica 2", 2, Lockstep)),
    scenario("damage-beside-an-arbiter", false, |_| repair("replica 3 arbiter 1", 3, Lockstep)),
    scenario("damage-on-fragments", false, |_| repair("disperse 3 redundancy 1", 3, Lockstep)),
    scenario("damage-on-replicas-at-the-originals-mount", false, |_| repair("replica 3", 3, GlusterFs)),
    scenario("damage-on-fragments-at-the-originals-mount", false, |_| {
        repair("disperse 3 redundancy 1", 3, GlusterFs)
    }),
    scenario("damage-without-a-good-copy", false, |_| no_good_copy()),
    scenario("damage-on-the-originals-bricks", false, |_| on_original_bricks()),
];

/// The files differ in how a read is checked, and in whether a check is made at once.
const FILES: &str = "small medium large";

fn bricks(count: usize) -> String {
    (0..count).map(|number| format!("gluster-00-servers:/srv/b{number} ")).collect()
}

/// Starts the volume `v` on one server, and fills it. Returns once the first two bricks have signed the files.
fn start(
    servers: Implementation,
    client: Implementation,
    geometry: &str,
    count: usize,
) -> anyhow::Result<Pool> {
    let pool = Pool::joined(&[servers])?;
    pool.run(
        0,
        &format!(
            "gluster volume create v {geometry} {} force && gluster volume set v features.expiry-time 1 &&
             gluster volume start v",
            bricks(count)
        ),
    )?;
    pool.run(0, "gluster volume bitrot v enable && gluster volume bitrot v scrub-throttle aggressive")?;
    if matches!(servers, GlusterFs) {
        // Its signer misses files that are written while it connects.
        pool.wait_for(0, &format!("sleep 5; [ $(grep -c 'Completed crawling' /var/log/glusterfs/bitd.log) -ge {count} ] && sleep 5"))?;
    }
    pool.mount("v", client)?;
    // GlusterFS signs about 128 KiB a second.
    let large = if matches!(servers, GlusterFs) { "200k" } else { "12M" };
    pool.run_at_client(&format!(
        "cd /mnt/v; fill() {{ head -c $2 /dev/urandom >$1; }}; fill small 3k; fill medium 150k; fill large {large}
         sha256sum {FILES} >/run/sums"
    ))?;
    if matches!(servers, GlusterFs) && await_signatures(&pool, FILES).is_err() {
        // Its signer sometimes hears nothing from one brick of a server, but crawls all when it starts.
        pool.run(0, "pkill -9 -f 'gluster/bit[d]'; sleep 1; gluster volume start v force; sleep 25")?;
    }
    await_signatures(&pool, FILES).map(|()| pool)
}

fn await_signatures(pool: &Pool, files: &str) -> anyhow::Result<()> {
    let is_signed = "getfattr -e hex -n trusted.bit-rot.signature $f | grep -q $(sha256sum <$f | cut -c-64)";
    pool.wait_for(
        0,
        &format!("for b in 0 1; do cd /srv/b$b; for f in {files}; do {is_signed} || exit 1; done; done"),
    )
    .with_context(|| {
        pool.run(0, "getfattr -d -m bit-rot -e hex /srv/b0/*; tail /var/log/glusterfs/bitd.log")
            .unwrap_or_default()
    })
}

/// Changes bytes and leaves the size and the times.
fn damage(pool: &Pool, brick: usize, files: &str) -> anyhow::Result<()> {
    let script = format!(
        "cd /srv/b{brick}; for f in {files}; do
             touch -r $f /run/time; echo rotten | dd of=$f bs=1 seek=$(($(stat -c %s $f) * 2 / 3)) conv=notrunc,fsync; touch -r /run/time $f
         done"
    );
    pool.run(0, &script).map(drop)
}

fn check_contents(pool: &Pool, client: Implementation) -> anyhow::Result<()> {
    pool.run_at_client("umount /mnt/v")?;
    pool.mount("v", client)?;
    pool.run_at_client("cd /mnt/v; sha256sum -c /run/sums").map(drop)
}

/// Scrubs until the brick has marked exactly these files.
fn scrub_finds(pool: &Pool, brick: usize, files: &[&str]) -> anyhow::Result<()> {
    let marked = format!(
        "cd /srv/b{brick}; getfattr -n trusted.bit-rot.bad-file * 2>/dev/null | sed -n 's/# file: //p' | xargs"
    );
    let found = format!(
        "gluster volume bitrot v scrub ondemand; sleep 3; [ \"$({marked})\" = '{}' ]",
        files.join(" ")
    );
    pool.wait_for(0, &found).with_context(|| pool.run(0, &marked).unwrap_or_default())
}

fn repair(geometry: &str, count: usize, client: Implementation) -> anyhow::Result<()> {
    let pool = start(Lockstep, client, geometry, count)?;
    pool.run(
        0,
        &format!("cd /srv; for b in 0 1; do sha256sum $(printf \"b$b/%s \" {FILES}); done >/run/copies"),
    )?;
    let await_repair = || {
        pool.wait_for(0, "cd /srv; sha256sum -c /run/copies && gluster volume bitrot v scrub status | grep -q 'Error count: 0'")
            .with_context(|| pool.run(0, "gluster volume bitrot v scrub status | grep .; tail /var/log/glusterfs/glustershd.log").unwrap_or_default())?;
        await_signatures(&pool, FILES)
    };
    damage(&pool, 0, FILES)?;
    check_contents(&pool, client).context("before a scrub")?;
    pool.run(0, "gluster volume bitrot v scrub ondemand")?;
    await_repair().context("the first brick")?;
    damage(&pool, 1, FILES)?;
    pool.run(0, "gluster volume heal v disable")?;
    scrub_finds(&pool, 1, &["large", "medium", "small"])?;
    pool.run_at_client("cd /mnt/v; echo more >>medium; sha256sum small medium large >/run/sums")?;
    check_contents(&pool, client).context("beside marked copies")?;
    pool.run(0, "sed -i /medium/d /run/copies; gluster volume heal v enable")?;
    await_repair().context("the second brick")?;
    pool.wait_for(
        0,
        &format!("[ $(gluster volume heal v info | grep -cx 'Number of entries: 0') = {count} ]"),
    )?;
    pool.run(0, "kill $(gluster volume status v | awk '/^Brick.*b0/ { print $NF }')")?;
    // Two replicas have no quorum without the first brick.
    if count > 2 { check_contents(&pool, client).context("from the repaired brick") } else { Ok(()) }
}

fn no_good_copy() -> anyhow::Result<()> {
    let pool = start(Lockstep, Lockstep, "replica 2", 2)?;
    (0..2).try_for_each(|brick| damage(&pool, brick, "small medium"))?;
    let copies = || pool.run(0, "sha256sum /srv/b?/small /srv/b?/medium");
    let before = copies()?;
    pool.run_at_client("umount /mnt/v")?;
    pool.mount("v", Lockstep)?;
    let read = pool.run_at_client("cd /mnt/v; ! cat small 2>&1 && ls -l >/dev/null")?;
    ensure!(read == "cat: small: Input/output error\n", "{read}");
    (0..2).try_for_each(|brick| scrub_finds(&pool, brick, &["medium", "small"]))?;
    let status = format!("{} status", fixtures::program().display());
    pool.wait_for(0, &format!("{status} | grep 'b1 has 2 damaged files' | grep /small | grep -q /medium"))?;
    pool.run(0, "gluster volume heal v full; sleep 3; grep -q 'CORRUPTION DETECTED: Object /small' /var/log/glusterfs/scrub.log")?;
    ensure!(copies()? == before, "self-heal has changed a copy");
    // One file is given up, and the other accepted as it is.
    pool.run_at_client("rm /mnt/v/small")?;
    pool.run(0, "setfattr -x trusted.bit-rot.signature /srv/b0/medium; setfattr -x trusted.bit-rot.bad-file /srv/b0/medium")?;
    pool.wait_for(0, &format!("gluster volume heal v; ! {status} | grep -q damaged"))?;
    pool.run_at_client("grep -q rotten /mnt/v/medium").map(drop)
}

/// GlusterFS's bricks answer even a lookup of a damaged copy with EIO.
fn on_original_bricks() -> anyhow::Result<()> {
    for geometry in ["replica 3", "disperse 3 redundancy 1"] {
        let pool = start(GlusterFs, Lockstep, geometry, 3)?;
        damage(&pool, 0, FILES)?;
        scrub_finds(&pool, 0, &["large", "medium", "small"])?;
        check_contents(&pool, Lockstep).context(geometry)?;
        pool.run_at_client("cd /mnt/v; echo more >>small; tail -c 5 small | grep -q more; rm medium")
            .context(geometry)?;
    }
    Ok(())
}

fn switch(pool: &Pool, verb: &str) -> anyhow::Result<()> {
    for brick in bricks(2).split_whitespace() {
        pool.run(0, &format!("gluster {verb} {brick} force"))?;
        pool.wait_for(0, &format!("gluster volume status v {brick} clients | grep -q ^192.168.50.100:"))?;
    }
    Ok(())
}

fn there_and_back() -> anyhow::Result<()> {
    let pool = start(GlusterFs, GlusterFs, "replica 2", 2)?;
    pool.run(0, "gluster volume heal v disable")?;
    damage(&pool, 0, "small")?;
    scrub_finds(&pool, 0, &["small"])?;
    // GlusterFS sometimes does not answer.
    let listed = || {
        pool.run(0, "until timeout 10 gluster volume bitrot v scrub status >/run/status; do :; done; grep -vi 'number of\\|last' /run/status")
    };
    let before = listed()?;
    damage(&pool, 0, "large")?;
    pool.stop_glusterd(0)?;
    pool.start_glusterd(0, Lockstep)?;
    pool.run(0, "gluster adopt")?;
    switch(&pool, "adopt")?;
    ensure!(listed()? == before, "GlusterFS:\n{before}Lockstep:\n{}", listed()?);
    pool.wait_for(0, "! pgrep -f 'gluster/(bit[d]|scru[b])'")?;
    scrub_finds(&pool, 0, &["large", "small"]).context("by GlusterFS's signatures")?;
    pool.run(0, "gluster volume heal v enable")?;
    pool.wait_for(0, &format!("for f in {FILES}; do cmp /srv/b0/$f /srv/b1/$f || exit 1; done"))?;
    pool.run_at_client("cd /mnt/v; echo new >new; echo more >>medium; sha256sum * >/run/sums")?;
    await_signatures(&pool, &format!("{FILES} new"))?;

    pool.run(0, "gluster volume heal v disable")?;
    damage(&pool, 1, "small")?;
    scrub_finds(&pool, 1, &["small"])?;
    // GlusterFS signs every file anew soon after it starts, so its scrubber must come first.
    pool.run(0, "gluster volume bitrot v signing-time 600")?;
    damage(&pool, 1, "medium")?;
    switch(&pool, "hand-back")?;
    pool.run(0, "gluster hand-back")?;
    pool.stop_glusterd(0)?;
    pool.start_glusterd(0, GlusterFs)?;
    pool.wait_for(0, "timeout 10 gluster volume bitrot v scrub status | grep -q 'path: /small'")?;
    scrub_finds(&pool, 0, &[]).context("GlusterFS's scrubber on intact files")?;
    scrub_finds(&pool, 1, &["medium", "small"]).context("by Lockstep's signatures")?;
    check_contents(&pool, GlusterFs)
}
