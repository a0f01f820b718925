//! Restores on a bad day: with other access rules, a full disk, a lost brick or a lost server.

use anyhow::ensure;
use fixtures::container_pool::Implementation::Lockstep;
use fixtures::container_pool::Pool;

use super::{COPIES, GLUSTER, make_disk, snapshot};

/// Starts the volume `v` with a brick on each of the first `bricks` servers, and takes the snapshot `monday` of it.
fn with_snapshot(servers: usize, geometry: &str, bricks: usize) -> anyhow::Result<Pool> {
    let pool = Pool::joined(&vec![Lockstep; servers])?;
    (0..servers).try_for_each(|server| make_disk(&pool, server, "xfs"))?;
    let bricks: String = (0..bricks).map(|at| format!("{} ", brick(at))).collect();
    pool.run(0, &format!("{GLUSTER} volume create v {geometry} {bricks} && gluster volume start v"))?;
    write(&pool, "monday")?;
    snapshot(&pool, 0, "create monday v no-timestamp")?;
    write(&pool, "tuesday")?;
    Ok(pool)
}

fn brick(server: usize) -> String {
    format!("gluster-0{server}-servers:/mnt/disk/b")
}

/// Runs a script in the root of a new mount.
fn mounted(pool: &Pool, volume: &str, script: &str) -> anyhow::Result<String> {
    pool.mount_at(volume, "/mnt/m", Lockstep)?;
    pool.run_at_client(&format!("(cd /mnt/m; {script}); umount /mnt/m"))
}

fn write(pool: &Pool, text: &str) -> anyhow::Result<()> {
    mounted(pool, "v", &format!("mkdir -p d; for n in 1 2 3 4 5 6; do echo {text} >d/$n; done")).map(drop)
}

fn expect(pool: &Pool, volume: &str, text: &str) -> anyhow::Result<()> {
    let found = mounted(pool, volume, "cat d/*")?;
    ensure!(found == format!("{text}\n").repeat(6), "{volume} has {found:?} instead of {text:?}");
    Ok(())
}

fn contains(text: &str, parts: &[&str]) -> anyhow::Result<()> {
    ensure!(parts.iter().all(|part| text.contains(part)), "expected {parts:?} in:\n{text}");
    Ok(())
}

/// Checks that a command fails with these words, and changes neither the volume nor the snapshots.
fn refuse(pool: &Pool, command: &str, parts: &[&str]) -> anyhow::Result<()> {
    let describe = || pool.run(0, "gluster volume info; gluster snapshot list 2>&1");
    let before = describe()?;
    let finished = pool.finish(0, &format!("{GLUSTER} {command}"))?;
    ensure!(finished.status == Some(1), "`{command}` was not refused: {}", finished.stderr);
    contains(&finished.stderr, parts)?;
    ensure!(describe()? == before, "the refused `{command}` has had an effect");
    Ok(())
}

fn stop(pool: &Pool) -> anyhow::Result<()> {
    pool.run(0, &format!("{GLUSTER} volume stop v")).map(drop)
}

/// Restores the stopped volume, starts it, and returns what the restore has printed.
fn restore(pool: &Pool, words: &str) -> anyhow::Result<String> {
    let account = snapshot(pool, 0, &format!("restore {words} 2>&1"))?;
    pool.run(0, "gluster volume start v").map(|_| account)
}

fn await_status(pool: &Pool, server: usize, test: &str) -> anyhow::Result<()> {
    pool.wait_for(
        server,
        &format!("{} status >/run/status; {test} /run/status", fixtures::program().display()),
    )
}

pub fn undone() -> anyhow::Result<()> {
    let pool = with_snapshot(1, "", 1)?;
    snapshot(&pool, 0, "activate monday")?;
    expect(&pool, "snaps/monday/v", "monday")?;
    await_status(&pool, 0, "! grep -q UNKNOWN")?;

    // The snapshot, its clone and the restored volume all get the rule that is younger than the snapshot.
    pool.run(0, "gluster volume set v auth.reject '*'")?;
    snapshot(&pool, 0, "clone c monday")?;
    pool.run(0, "gluster volume start c")?;
    ensure!(pool.mount_at("snaps/monday/v", "/mnt/m", Lockstep).is_err(), "the snapshot admits the client");
    stop(&pool)?;
    contains(&restore(&pool, "monday")?, &[&brick(0), "`gluster snapshot restore before-restore-v-1`"])?;
    for volume in ["v", "c"] {
        ensure!(pool.mount_at(volume, "/mnt/m", Lockstep).is_err(), "{volume} admits the client");
    }
    pool.run(0, "gluster volume reset v auth.reject")?;
    expect(&pool, "v", "monday")?;
    write(&pool, "wednesday")?;

    contains(&snapshot(&pool, 0, "delete all 2>&1")?, &["before-restore-v-1 stays"])?;
    snapshot(&pool, 0, "activate before-restore-v-1")?;
    expect(&pool, "snaps/before-restore-v-1/v", "tuesday")?;
    refuse(&pool, &format!("volume create other {} force", brick(0)), &["before-restore-v-1"])?;
    stop(&pool)?;
    restore(&pool, "before-restore-v-1")?;
    expect(&pool, "v", "tuesday")?;
    stop(&pool)?;
    refuse(&pool, "snapshot restore before-restore-v-1", &["does not exist"])?;
    restore(&pool, "before-restore-v-2")?;
    expect(&pool, "v", "wednesday")?;

    contains(&snapshot(&pool, 0, "delete before-restore-v-3 2>&1")?, &[&brick(0)])?;
    pool.wait_for(0, "[ -z \"$(ls -A /var/lib/glusterd/lockstep/snaps)\" ]")?;
    expect(&pool, "v", "wednesday")?;
    pool.run(0, "grep -qx tuesday /mnt/disk/b/d/1").map(drop)
}

pub fn on_a_full_disk() -> anyhow::Result<()> {
    let pool = with_snapshot(1, "", 1)?;
    pool.run(0, "gluster volume bitrot v enable && gluster volume set v features.trash on")?;
    // Release 0.3.0 made its copies without these directories.
    pool.run(
        0,
        &format!("cd {COPIES}/*/.glusterfs && rm -r landfill unlink changelogs indices/entry-changes"),
    )?;
    snapshot(&pool, 0, "create tuesday v no-timestamp")?;
    write(&pool, "wednesday")?;
    // There will be no room for an empty brick in its place.
    pool.run(0, &format!("gluster volume add-brick v {}2", brick(0)))?;
    let fill = "mkdir -p /mnt/disk/filler; cd /mnt/disk/filler
        for size in 256M 16M 1M 64K 4K; do while fallocate -l $size $((n += 1)).$$; do :; done; done 2>/dev/null
        while mkdir $((n += 1)).$$; do :; done 2>/dev/null
        mkdir last 2>&1 | grep 'No space left'";
    for name in ["tuesday", "monday"] {
        pool.run(0, fill)?;
        snapshot(&pool, 0, &format!("activate {name}"))?;
        expect(&pool, &format!("snaps/{name}/v"), name)?;
        stop(&pool)?;
        pool.run(0, fill)?;
        restore(&pool, name)?;
        expect(&pool, "v", name)?;
    }
    pool.run(0, "rm -r /mnt/disk/filler")?;
    pool.wait_for(0, &format!("[ $(ls -d {COPIES}/*/.glusterfs/indices/entry-changes | wc -l) = 2 ]"))?;
    pool.wait_for(0, &format!("[ $(ls -d {COPIES}/*/.trashcan | wc -l) = 2 ]"))?;
    mounted(&pool, "v", "mv d e; exec 3<e/1; rm -r e; grep -q monday <&3").map(drop)
}

pub fn of_lost_bricks() -> anyhow::Result<()> {
    let pool = with_snapshot(3, "replica 3", 3)?;
    stop(&pool)?;
    pool.run(1, &format!("rm {COPIES}/*/d/3"))?;
    refuse(&pool, "snapshot restore monday", &["gluster-01", "damaged", "force"])?;
    pool.run(1, &format!("rm -r {COPIES}/*"))?;
    contains(&snapshot(&pool, 0, "status monday")?, &["Fault", "it is lost"])?;
    await_status(&pool, 1, "grep -q 'snapshot monday is not whole'")?;
    for server in [0, 2] {
        pool.run(server, &format!("mv {COPIES} /mnt/disk/away"))?;
    }
    refuse(&pool, "snapshot restore monday force", &["Too few bricks"])?;
    pool.run(0, &format!("mv /mnt/disk/away {COPIES}"))?;
    contains(&restore(&pool, "monday force")?, &["starts empty"])?;
    expect(&pool, "v", "monday")?;
    for server in [1, 2] {
        pool.wait_for(
            server,
            "gluster volume heal v; [ $(cat /mnt/disk/restored-*/d/? | grep -cx monday) = 6 ]",
        )?;
    }
    Ok(())
}

pub fn after_a_lost_server() -> anyhow::Result<()> {
    let pool = with_snapshot(4, "disperse 3 redundancy 1", 3)?;
    snapshot(&pool, 0, "activate monday")?;
    pool.stop_glusterd(2)?;
    pool.run(2, "pkill -9 -f 'gluster(fs|s)[dh]'")?;
    contains(&snapshot(&pool, 0, "status monday")?, &["gluster-02", "its server does not answer"])?;
    refuse(&pool, "snapshot clone c monday", &["gluster-02", "replace"])?;
    pool.run(0, &format!("{GLUSTER} volume stop v force"))?;
    refuse(&pool, "snapshot restore monday", &["gluster-02-servers does not answer"])?;
    pool.run(0, "gluster volume start v force; gluster volume status v")?;
    pool.wait_for(0, &format!("{GLUSTER} volume replace-brick v {} {} commit force", brick(2), brick(3)))?;
    refuse(&pool, "peer detach gluster-02-servers", &["force"])?;
    pool.run(0, &format!("{GLUSTER} peer detach gluster-02-servers force"))?;
    contains(&snapshot(&pool, 0, "status monday")?, &["has been detached"])?;

    contains(&snapshot(&pool, 0, "clone c monday 2>&1")?, &["gluster-03", "starts empty"])?;
    pool.run(0, "gluster volume start c")?;
    stop(&pool)?;
    restore(&pool, "monday")?;
    pool.run(0, "! gluster volume info | grep gluster-02")?;
    pool.wait_for(
        3,
        "gluster volume heal v; gluster volume heal c; [ $(find /mnt/disk/restored-*/d -type f -size +0 | wc -l) = 12 ]",
    )?;
    ["v", "c"].into_iter().try_for_each(|volume| expect(&pool, volume, "monday"))
}

pub fn of_a_grown_volume() -> anyhow::Result<()> {
    let pool = with_snapshot(2, "", 1)?;
    pool.run(0, &format!("gluster volume add-brick v {}", brick(1)))?;
    stop(&pool)?;
    contains(&restore(&pool, "monday")?, &["gluster-01", "A rebalance gives it files"])?;
    expect(&pool, "v", "monday")?;
    mounted(&pool, "v", "mkdir new; touch $(seq -f new/%g 40)")?;
    pool.run(1, "ls /mnt/disk/restored-*/new | grep -q .").map(drop)
}

pub fn after_a_damaged_successor() -> anyhow::Result<()> {
    let pool = with_snapshot(1, "", 1)?;
    snapshot(&pool, 0, "schedule v every 1s keep 100")?;
    pool.wait_for(0, "[ $(gluster snapshot list | grep -c scheduled) -ge 2 ]")?;
    stop(&pool)?;
    // A copy that had begun before the stop may still be committed.
    pool.wait_for(0, &format!("[ $(ls {COPIES} | wc -l) = $(gluster snapshot list | wc -l) ]"))?;
    let before = snapshot(&pool, 0, "list")?;
    pool.run(0, &format!("rm -r $(gluster snapshot status | grep -o '{COPIES}/.*' | tail -1)"))?;
    snapshot(&pool, 0, "schedule v every 1s keep 1")?;
    pool.wait_for(0, "grep 'the oldest snapshot stays' /var/log/glusterfs/glusterd.log")?;
    ensure!(snapshot(&pool, 0, "list")? == before, "the schedule has deleted a whole snapshot");
    snapshot(&pool, 0, "schedule v off")?;
    restore(&pool, before.lines().nth(1).unwrap_or_default())?;
    expect(&pool, "v", "tuesday")
}

pub fn with_long_names() -> anyhow::Result<()> {
    let pool = with_snapshot(1, "", 1)?;
    let longest = "n".repeat(254);
    let refused = pool.finish(0, &format!("gluster snapshot create n{longest} v no-timestamp"))?;
    contains(&(refused.stdout + &refused.stderr), &["cannot exceed 254 characters"])?;
    refuse(&pool, &format!("snapshot create {longest} v"), &["with its timestamp"])?;
    snapshot(&pool, 0, &format!("create {longest} v no-timestamp"))?;
    snapshot(&pool, 0, &format!("activate {longest}"))?;
    refuse(&pool, &format!("snapshot clone {} {longest}", &longest[..200]), &["too long"])?;
    stop(&pool)?;
    restore(&pool, &longest)?;
    expect(&pool, "v", "tuesday")
}

/// Btrfs has no checksums for such files, and clones them only into files that have none either.
pub fn without_copy_on_write() -> anyhow::Result<()> {
    let pool = Pool::joined(&[Lockstep])?;
    make_disk(&pool, 0, "btrfs")?;
    pool.run(0, "mkdir /mnt/disk/b && chattr +C /mnt/disk/b")?;
    pool.run(0, &format!("gluster volume create v {} && gluster volume start v", brick(0)))?;
    mounted(&pool, "v", "head -c 8M /dev/urandom >big; sync big")?;
    snapshot(&pool, 0, "create monday v no-timestamp")?;
    pool.run(0, &format!("cmp /mnt/disk/b/big {COPIES}/*/big && filefrag -v {COPIES}/*/big | grep -q shared"))
        .map(drop)
}
