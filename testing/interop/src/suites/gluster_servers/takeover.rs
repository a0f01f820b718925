//! Takes a running GlusterFS pool over and hands it back while a client writes.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, ensure};
use fixtures::container_pool::Implementation;
use fixtures::container_pool::Pool;

use super::{shell, write_lines};

/// The number of test servers: four, with two replicas of each file, as in docs/dev/tutorial.md.
const SERVERS: usize = 4;

/// The minimum time for which the test's client keeps writing after each stage of switching the servers from
/// GlusterFS to Lockstep or back.
const LOAD: Duration = Duration::from_millis(500);

/// Runs the administrator's commands for a takeover, a hand-back and a second takeover. The client must lose
/// no line. `geometry` holds the words of `volume create` that precede the bricks.
pub fn there_and_back(geometry: &str) -> anyhow::Result<()> {
    let pool = Pool::joined(&[Implementation::GlusterFs; SERVERS])?;
    let bricks: Vec<String> =
        (0..SERVERS).map(|server| format!("gluster-{server:02}-servers:/srv/brick")).collect();
    let create = format!("gluster --mode=script volume create webData {geometry} {}", bricks.join(" "));
    for line in
        [&*create, "gluster volume set webData auth.allow '192.168.50.*'", "gluster volume start webData"]
    {
        pool.run(0, line)?;
    }
    pool.mount("webData", Implementation::GlusterFs)?;
    let directory = pool.mounted("webData");
    let stop = AtomicBool::new(false);
    let written = std::thread::scope(|scope| {
        let writer = scope.spawn(|| write_lines(&directory, 0, &stop));
        let changed = take_over(&pool)
            .and_then(|()| switch_bricks(&pool, &bricks, "adopt", "lockstep"))
            .and_then(|()| hand_back(&pool, &bricks))
            // Lockstep's log from the first takeover is stale by now.
            .and_then(|()| take_over(&pool));
        stop.store(true, Ordering::Relaxed);
        let written = writer.join().expect("no panic").context("the client")?;
        changed.map(|()| written)
    })?;
    let found = shell(&directory, "cat lines-* | sort -n | uniq | wc -l")?;
    ensure!(found.trim().parse() == Ok(written), "{written} lines were written, {} are there", found.trim());
    Ok(())
}

fn take_over(pool: &Pool) -> anyhow::Result<()> {
    let before = all_volume_infos(pool)?;
    for server in 0..SERVERS {
        if server == SERVERS - 1 {
            let early = pool.finish(0, "gluster adopt")?;
            let expected = "gluster-03-servers: GlusterFS's own glusterd is running there";
            ensure!(
                early.status == Some(1) && early.stderr.contains(expected),
                "taken over too early: {early:?}"
            );
        }
        pool.stop_glusterd(server)?;
        pool.start_glusterd(server, Implementation::Lockstep)?;
        let change = pool.finish(server, "gluster volume set webData diagnostics.client-log-level INFO")?;
        ensure!(change.stderr.contains("'gluster adopt'"), "changed before it was taken over: {change:?}");
        std::thread::sleep(LOAD);
    }
    pool.run(0, "gluster adopt")?;
    pool.wait_for(0, "grep -q -e --all-volumes /proc/$(cat /var/run/gluster/shd/webData/*.pid)/cmdline")
        .context("GlusterFS's self-heal daemon has not been replaced")?;
    for server in 0..SERVERS {
        pool.wait_for(server, &format!("[ $(gluster pool list | grep -c ' *Connected') = {SERVERS} ]"))?;
        let before = &before[server];
        let after = volume_info(pool, server)?;
        ensure!(*before == after, "before:\n{before}\nafter:\n{after}");
    }
    pool.run(1, "gluster volume set webData diagnostics.client-log-level INFO").map(drop)
}

fn hand_back(pool: &Pool, bricks: &[String]) -> anyhow::Result<()> {
    // The other half keep running Lockstep's brick under GlusterFS's glusterd.
    switch_bricks(pool, &bricks[..SERVERS / 2], "hand-back", "glusterfsd")?;
    let before = all_volume_infos(pool)?;
    pool.run(2, "gluster hand-back")?;
    for server in 0..SERVERS {
        pool.stop_glusterd(server)?;
        pool.start_glusterd(server, Implementation::GlusterFs)?;
        std::thread::sleep(LOAD);
    }
    for server in 0..SERVERS {
        pool.wait_for(server, &format!("[ $(gluster pool list | grep -c ' *Connected') = {SERVERS} ]"))?;
        let before = &before[server];
        let after = volume_info(pool, server)?;
        ensure!(*before == after, "before:\n{before}\nafter:\n{after}");
    }
    pool.wait_for(3, &format!("[ $(gluster volume status webData | grep -c '^Brick.* Y ') = {SERVERS} ]"))?;
    pool.run(3, "gluster volume set webData diagnostics.client-log-level WARNING")?;
    pool.run(0, "gluster volume get webData diagnostics.client-log-level | grep WARNING").map(drop)
}

/// Switches the bricks between GlusterFS and Lockstep one by one with `gluster VERB BRICK`. After each,
/// checks that the brick runs `program` and waits for self-heal to finish.
fn switch_bricks(pool: &Pool, bricks: &[String], verb: &str, program: &str) -> anyhow::Result<()> {
    for (server, brick) in bricks.iter().enumerate() {
        pool.wait_for(server, &format!("gluster {verb} {brick}"))?;
        pool.run(
            server,
            &format!("readlink /proc/$(cat /run/gluster/vols/webData/*.pid)/exe | grep {program}"),
        )?;
        std::thread::sleep(LOAD);
        pool.wait_for(server, "! gluster volume heal webData info | grep 'Number of entries: [^0]'")?;
    }
    Ok(())
}

fn all_volume_infos(pool: &Pool) -> anyhow::Result<Vec<String>> {
    (0..SERVERS).map(|server| volume_info(pool, server)).collect()
}

/// A server's `volume info`, op-version and client volfiles. The first is sorted, because GlusterFS reverses the
/// order of options at each start.
/// GlusterFS 11 shows `nfs.disable` for a new volume but does not store it, so its own restart drops that line.
fn volume_info(pool: &Pool, server: usize) -> anyhow::Result<String> {
    let is_stored = pool.run(server, "cat /var/lib/glusterd/vols/webData/info")?.contains("nfs.disable");
    let filter = if is_stored { "cat" } else { "grep -v ^nfs.disable:" };
    pool.run(
        server,
        &format!(
            "gluster volume info webData | {filter} | sort; gluster volume get all cluster.op-version
             cd /var/lib/glusterd; cat glusterd.info vols/webData/webData.tcp-fuse.vol vols/webData/webData-shd.vol"
        ),
    )
}

/// Takes over a server whose bricks share one process. Each must leave it without disturbing the others.
pub fn multiplexed() -> anyhow::Result<()> {
    const NAMES: [&str; 3] = ["a", "b", "c"];
    let pool = Pool::start(&[Implementation::GlusterFs])?;
    let volume = |words: &str| pool.run(0, &format!("gluster --mode=script volume {words}"));
    let brick = |name: &str| format!("gluster-00-servers:/srv/{name}");
    let pid = |name: &str| volume(&format!("status {name} | awk '/^Brick.* Y / {{ print $NF }}'"));
    let write = |name: &str| {
        pool.wait_for(0, &format!("mkdir -p /mnt/{name}; mountpoint -q /mnt/{name} || mount -t glusterfs localhost:/{name} /mnt/{name}; date > /mnt/{name}/f && cmp /mnt/{name}/f /srv/{name}/f"))
    };
    volume("set all cluster.brick-multiplex on")?;
    for name in NAMES {
        volume(&format!("create {name} {}", brick(name)))?;
        volume(&format!("start {name}"))?;
        write(name)?;
    }
    let shared = pid("a")?;
    let expect_shared = |names: &[&str]| {
        for name in NAMES {
            ensure!((pid(name)? == shared) == names.contains(&name), "{name} runs in process {}", pid(name)?);
        }
        names.iter().try_for_each(|name| write(name))
    };
    expect_shared(&NAMES)?;
    pool.stop_glusterd(0)?;
    pool.start_glusterd(0, Implementation::Lockstep)?;
    pool.run(0, "gluster adopt && gluster hand-back && gluster adopt")?;
    expect_shared(&NAMES)?;

    volume("stop b")?;
    expect_shared(&["a", "c"])?;
    volume("start b")?;
    pool.run(0, &format!("gluster adopt {} force", brick("a")))?;
    expect_shared(&["c"])?;
    volume("status c clients | grep 'Clients connected : [1-9]'")?;
    NAMES.into_iter().try_for_each(write)?;

    pool.run(0, "! gluster hand-back")?;
    volume("set all cluster.brick-multiplex off")?;
    pool.run(0, "! gluster hand-back")?;
    pool.run(0, &format!("gluster hand-back {} force", brick("c")))?;
    pool.wait_for(0, &format!("! grep -qs brick-mux /proc/{}/cmdline", shared.trim()))?;
    pool.run(0, &format!("gluster hand-back {} force && ! gluster hand-back", brick("a")))?;
    // This brick now gets a process of Lockstep's for itself.
    pool.run(0, &format!("gluster adopt {} force && gluster hand-back", brick("b")))?;
    let pids = || NAMES.into_iter().map(pid).collect::<anyhow::Result<Vec<String>>>();
    let before = pids()?;
    pool.stop_glusterd(0)?;
    pool.start_glusterd(0, Implementation::GlusterFs)?;
    pool.wait_for(0, "[ $(gluster volume status | grep -c '^Brick.* Y ') = 3 ]")?;
    ensure!(pids()? == before, "GlusterFS has started other processes");
    NAMES.into_iter().try_for_each(write)
}

/// Tests that `lockstep status` reports the pending heals of a brick that GlusterFS still runs.
pub fn pending_heals() -> anyhow::Result<()> {
    let pool = Pool::start(&[Implementation::GlusterFs])?;
    pool.run(
        0,
        "gluster --mode=script volume create v replica 2 gluster-00-servers:/srv/a gluster-00-servers:/srv/b force &&
        gluster volume start v && gluster volume heal v disable",
    )?;
    pool.wait_for(0, "mkdir -p /mnt/v && mount -t glusterfs localhost:/v /mnt/v")?;
    pool.run(0, "kill -9 $(cat /var/run/gluster/vols/v/*-srv-b.pid) && date > /mnt/v/f && umount /mnt/v")?;
    pool.stop_glusterd(0)?;
    pool.start_glusterd(0, Implementation::Lockstep)?;
    pool.run(0, "gluster adopt")?;
    let is_reported =
        format!("{} status | grep 'files to be healed from .*/srv/a'", fixtures::program().display());
    pool.wait_for(0, &is_reported)?;
    pool.run(0, "gluster volume heal v enable")?;
    pool.wait_for(0, &format!("gluster volume heal v && ! {is_reported}")).map(drop)
}
