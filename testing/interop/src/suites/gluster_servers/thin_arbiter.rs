//! Two replicas with GlusterFS's thin arbiter, used by both clients at once.

use anyhow::{Context, ensure};
use fixtures::container_pool::Implementation::{self, GlusterFs, Lockstep};
use fixtures::container_pool::Pool;

use super::{GlusterContext, scenario};
use crate::scenario::Scenario;

pub const SCENARIOS: &[Scenario<GlusterContext>] = &[
    scenario("thin-arbitration", false, |_| arbitrate(&start(Lockstep)?)),
    scenario("thin-arbitration-by-the-original", false, |_| arbitrate(&start(GlusterFs)?)),
    scenario("thin-arbitration-taken-over-and-handed-back", false, |_| there_and_back()),
];

/// The server on which the thin arbiter takes the place of `glusterd`.
const ARBITER: usize = 2;

const START_ARBITER: &str = "mkdir -p /srv/ta/.glusterfs/indices
    sed 's|/mnt/thin-arbiter|/srv/ta|' /etc/glusterfs/thin-arbiter.vol > /run/ta.vol
    /usr/sbin/glusterfsd -p /run/ta.pid --volfile-id ta -f /run/ta.vol --brick-port 24007 \\
        --xlator-option ta-server.transport.socket.listen-port=24007";

/// GlusterFS's CLI appends the thin arbiter's name to uninitialized memory. This makes malloc(3) return zeros.
const ZEROED: &str = "GLIBC_TUNABLES=glibc.malloc.tcache_count=0:glibc.malloc.perturb=255";

/// Starts the volume `v`. GlusterFS's client mounts it at /mnt/v, and Lockstep's at /mnt/ours.
fn start(servers: Implementation) -> anyhow::Result<Pool> {
    let pool = Pool::start(&[servers; 3])?;
    pool.join(2)?;
    pool.stop_glusterd(ARBITER)?;
    pool.run(ARBITER, START_ARBITER)?;
    let bricks = "gluster-00-servers:/srv/b gluster-01-servers:/srv/b gluster-02-servers:/srv/ta";
    pool.run(
        0,
        &format!(
            "{ZEROED} gluster volume create v replica 2 thin-arbiter 1 {bricks} && gluster volume start v"
        ),
    )?;
    pool.mount("v", GlusterFs)?;
    let program = fixtures::program();
    pool.run_at_client(&format!(
        "mkdir /mnt/ours; {} mount.glusterfs gluster-00-servers:/v /mnt/ours",
        program.display()
    ))?;
    Ok(pool)
}

fn kill(pool: &Pool, server: usize, pid_file: &str) -> anyhow::Result<()> {
    let line = format!(
        "pid=$(cat {pid_file}); kill -9 $pid; while [ -e /proc/$pid/exe ]; do sleep 0.05; done; sleep 1"
    );
    pool.run(server, &line).map(drop)
}

fn kill_brick(pool: &Pool, server: usize) -> anyhow::Result<()> {
    kill(pool, server, "/run/gluster/vols/v/*.pid")
}

/// Starts the bricks that are down, and waits until both clients are connected to them.
fn restart_bricks(pool: &Pool) -> anyhow::Result<()> {
    pool.run(0, "gluster volume start v force")?;
    pool.wait_for(0, "gluster volume status v clients | grep -c ^192.168.50.100: | grep -qx 4")
}

/// A shell condition: the thin arbiter blames a brick whose number matches the pattern.
fn blames(brick: &str) -> String {
    format!(
        "getfattr -d -m trusted.afr -e hex /srv/ta/trusted.afr.v-ta-2.* | grep -q '^trusted.afr.v-client-{brick}=0x0*[1-9a-f]'"
    )
}

fn await_healed(pool: &Pool) -> anyhow::Result<()> {
    pool.run(0, "gluster volume heal v enable")?;
    pool.wait_for(
        0,
        "gluster volume heal v && ! gluster volume heal v info | grep -q 'Number of entries: [^0]'",
    )?;
    pool.run(0, "gluster volume heal v")?;
    pool.wait_for(ARBITER, &format!("! {{ {}; }}", blames(".")))
}

/// One client writes while a brick is down. Neither client may then use that brick alone, until it is healed.
fn arbitrate(pool: &Pool) -> anyhow::Result<()> {
    for (writer, stale) in [("/mnt/ours", 1), ("/mnt/v", 0)] {
        let round = || {
            pool.run(0, "gluster volume heal v disable")?;
            pool.run_at_client(&format!("echo old > {writer}/f{stale}; sync {writer}/f{stale}; sleep 2"))?;
            kill_brick(pool, stale)?;
            pool.run_at_client(&format!(
                "cd {writer} && echo new > f{stale} && mkdir d{stale} && sync f{stale}; sleep 2"
            ))?;
            pool.run(ARBITER, &blames(&stale.to_string()))?;
            restart_bricks(pool)?;
            kill_brick(pool, 1 - stale)?;
            for client in ["/mnt/ours", "/mnt/v"] {
                let read = pool.finish_at_client(&format!("cat {client}/f{stale}"))?.stdout;
                ensure!(!read.contains("old"), "{client} has read from the stale brick");
            }
            let refused = pool.run_at_client(&format!("! sh -c 'echo lost > /mnt/ours/f{stale}' 2>&1"))?;
            ensure!(refused.contains("Input/output error"), "{refused}");
            restart_bricks(pool)?;
            await_healed(pool)?;
            kill_brick(pool, 1 - stale)?;
            let read = pool
                .run_at_client(&format!("cat /mnt/ours/f{stale} /mnt/v/f{stale}; ls /mnt/ours/d{stale}"))?;
            ensure!(read == "new\nnew\n", "the healed brick has: {read}");
            restart_bricks(pool)
        };
        round().with_context(|| format!("{writer} writes"))?;
    }
    kill(pool, ARBITER, "/run/ta.pid")?;
    pool.run_at_client("echo both > /mnt/ours/g").context("two bricks need no thin arbiter")?;
    kill_brick(pool, 1)?;
    let refused = pool.run_at_client("! touch /mnt/ours/h 2>&1")?;
    ensure!(refused.contains("not connected"), "{refused}");
    Ok(())
}

/// What GlusterFS's thin arbiter has recorded before a takeover is healed after it, and the reverse.
fn there_and_back() -> anyhow::Result<()> {
    let pool = start(GlusterFs)?;
    let state = || {
        pool.run(1, "gluster volume info v | grep -v -e ^nfs -e heal | sort; cat /var/lib/glusterd/vols/v/v.tcp-fuse.vol")
    };
    let before = state()?;
    for (glusterd, writer) in [(Lockstep, "/mnt/v"), (GlusterFs, "/mnt/ours")] {
        pool.run(0, "gluster volume heal v disable")?;
        kill_brick(&pool, 1)?;
        pool.run_at_client(&format!("echo {writer} >> {writer}/f && sync {writer}/f && sleep 2"))?;
        pool.run(ARBITER, &blames("1"))?;
        if matches!(glusterd, GlusterFs) {
            pool.run(0, "gluster hand-back")?;
        }
        (0..2).try_for_each(|server| pool.stop_glusterd(server))?;
        (0..2).try_for_each(|server| pool.start_glusterd(server, glusterd))?;
        if matches!(glusterd, Lockstep) {
            pool.run(0, "gluster adopt")?;
        }
        pool.wait_for(0, "gluster volume status v clients | grep -c ^192.168.50.100: | grep -qx 4")?;
        await_healed(&pool)?;
        ensure!(state()? == before, "before:\n{before}after:\n{}", state()?);
    }
    let healed = pool.run(1, "cat /srv/b/f")?;
    ensure!(healed == "/mnt/v\n/mnt/ours\n", "the second brick has: {healed}");
    Ok(())
}
