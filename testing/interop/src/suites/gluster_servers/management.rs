//! Tests what `glusterd` enforces for a pool: server quorum, the server's groups, and enough fragments.

use anyhow::ensure;
use fixtures::container_pool::Implementation;
use fixtures::container_pool::Pool;

const VOLUME: &str = "gluster --mode=script volume";

/// The brick of volume `v` on each of three servers.
const BRICKS: &str = "gluster-00-servers:/srv/b gluster-01-servers:/srv/b gluster-02-servers:/srv/b";

const KILL_BRICK: &str = "pid=$(cat /run/gluster/vols/v/*.pid); kill -9 $pid
    while grep -qs gluster /proc/$pid/cmdline; do sleep 0.05; done";

fn expect_refusal(pool: &Pool, line: &str, reason: &str) -> anyhow::Result<()> {
    let finished = pool.finish(0, line)?;
    ensure!(finished.status == Some(1) && finished.stderr.contains(reason), "{line}: {finished:?}");
    Ok(())
}

fn bricks_up(count: usize) -> String {
    format!("[ $(gluster volume status v | grep -c '^Brick.* Y ') = {count} ]")
}

/// A brick leaves a 2+1 set only while the other two have equal fragments. GlusterFS's client writes them.
pub fn needed_fragments_stay() -> anyhow::Result<()> {
    let pool = Pool::joined(&[Implementation::Lockstep; 3])?;
    pool.run(
        0,
        &format!("{VOLUME} create v disperse 3 {BRICKS} && {VOLUME} start v && {VOLUME} heal v disable"),
    )?;
    pool.run(0, &format!("{VOLUME} set v disperse.background-heals 0"))?;
    pool.mount("v", Implementation::GlusterFs)?;
    pool.run_at_client("mkdir /mnt/v/d; seq 1000 > /mnt/v/d/f")?;
    let replace = |server: usize| {
        format!(
            "{VOLUME} replace-brick v gluster-0{server}-servers:/srv/b gluster-0{server}-servers:/srv/new commit force"
        )
    };

    // The client updates versions only when it releases its locks.
    pool.wait_for(2, "! ls /srv/b/.glusterfs/indices/xattrop | grep -v xattrop")?;
    pool.run(2, KILL_BRICK)?;
    let sum = pool
        .run_at_client("seq 100000 | dd of=/mnt/v/d/f conv=notrunc,fsync status=none; md5sum < /mnt/v/d/f")?;
    pool.wait_for(0, "[ \"$(ls /srv/b/.glusterfs/indices/xattrop | grep -v xattrop)\" ]")?;
    expect_refusal(&pool, &replace(1), "gluster-02-servers:/srv/b is not running")?;
    pool.run_at_client("sleep 2; umount /mnt/v")?;
    pool.run(0, &format!("{VOLUME} start v force"))?;
    let stale = "fewer than 2 current fragments of /d/f";
    expect_refusal(&pool, &replace(1), stale)?;
    expect_refusal(&pool, &format!("{VOLUME} reset-brick v gluster-00-servers:/srv/b start"), stale)?;
    pool.run(0, &bricks_up(3))?;

    // The stale brick can leave. The new one counts once it is healed.
    pool.run(0, &replace(2))?;
    expect_refusal(&pool, &replace(1), "fewer than 2 current fragments")?;
    pool.run(0, &format!("{VOLUME} heal v enable"))?;
    pool.wait_for(0, &replace(1))?;
    pool.wait_for(0, &replace(0))?;
    pool.mount("v", Implementation::GlusterFs)?;
    ensure!(pool.run_at_client("md5sum < /mnt/v/d/f")? == sum, "the file has changed");

    let is_unavailable =
        format!("{} status --json | grep -q volume-unavailable", fixtures::program().display());
    pool.run(1, KILL_BRICK)?;
    pool.run(1, &format!("! {is_unavailable}"))?;
    pool.run(2, KILL_BRICK)?;
    pool.wait_for(1, &is_unavailable)
}

/// A server that is alone stops the bricks of volumes with server quorum, and of no others.
pub fn server_quorum(implementation: Implementation) -> anyhow::Result<()> {
    let pool = Pool::joined(&[implementation; 3])?;
    pool.run(
        0,
        &format!("{VOLUME} create v replica 3 {BRICKS} && {VOLUME} create other gluster-00-servers:/srv/o"),
    )?;
    pool.run(
        0,
        &format!(
            "{VOLUME} set v cluster.server-quorum-type server && {VOLUME} start v && {VOLUME} start other"
        ),
    )?;
    let is_served =
        |path: &str| format!("cat /proc/[0-9]*/cmdline | tr '\\0' ' ' | grep -q 'glusterfsd.*[s]rv.{path}'");
    let stays_served = |path: &str| pool.run(0, &format!("sleep 6; {}", is_served(path)));
    let restart = |server: usize| pool.start_glusterd(server, implementation);

    pool.stop_glusterd(2)?;
    stays_served("b")?;
    pool.stop_glusterd(1)?;
    pool.wait_for(0, &format!("! {}", is_served("b")))?;
    pool.run(0, &is_served("o"))?;
    pool.run(0, &format!("! {VOLUME} set v network.ping-timeout 30"))?;
    restart(1)?;
    pool.wait_for(0, &is_served("b"))?;

    restart(2)?;
    pool.wait_for(0, &bricks_up(3))?;
    pool.wait_for(0, &format!("{VOLUME} set all cluster.server-quorum-ratio 90%"))?;
    pool.stop_glusterd(2)?;
    pool.wait_for(0, &format!("! {}", is_served("b")))?;
    // With two of three servers up, only server quorum forbids these.
    for change in ["set v network.ping-timeout 30", "stop v", "set other network.ping-timeout 30"] {
        let finished = pool.finish(0, &format!("{VOLUME} {change}"))?;
        let is_refused = finished.status == Some(1) && finished.stderr.contains("Quorum not met");
        ensure!(is_refused == change.contains(" v"), "{change}: {finished:?}");
    }
    pool.run(0, &format!("{VOLUME} set all cluster.server-quorum-ratio 51"))?;
    pool.wait_for(0, &is_served("b"))
}

/// With `server.manage-gids`, a user has the groups that the server knows, however many, and no others.
pub fn managed_groups(implementation: Implementation) -> anyhow::Result<()> {
    let pool = Pool::start(&[implementation])?;
    pool.run(
        0,
        &format!(
            "echo member:x:4000:4000::/:/bin/sh >> /etc/passwd
             for id in $(seq 5000 5199); do echo g$id:x:$id:member; done >> /etc/group
             {VOLUME} create v gluster-00-servers:/srv/b; {VOLUME} set v server.manage-gids on; {VOLUME} start v"
        ),
    )?;
    pool.mount("v", Implementation::GlusterFs)?;
    let found = pool.run_at_client(
        "cd /mnt/v; for id in 5000 5199 6000; do install -d -m 770 -g $id $id; done
         for user in 4000 4001; do for id in 5000 5199 6000; do
             setpriv --reuid $user --regid $user --groups $(seq -s, 5000 5199),6000 touch $id/$user 2>/dev/null || true
         done; done; ls -d */*",
    )?;
    ensure!(found == "5000/4000\n5199/4000\n", "these files could be created:\n{found}");
    Ok(())
}
