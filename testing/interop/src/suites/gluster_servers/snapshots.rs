//! Snapshots with reflinks. GlusterFS has none, so its client judges what is in them.

mod lvm;
mod restores;

use anyhow::{Context, ensure};
use fixtures::container_pool::Implementation::{self, GlusterFs, Lockstep};
use fixtures::container_pool::Pool;

use super::{GlusterContext, LOGICAL_VOLUMES, scenario};
use crate::scenario::Scenario;

pub const SCENARIOS: &[Scenario<GlusterContext>] = &[
    scenario("snapshots-of-sharded-replicas", false, |_| one_moment("replica 3", "xfs", Lockstep)),
    scenario("snapshots-of-fragments", false, |_| one_moment("disperse 3 redundancy 1", "xfs", Lockstep)),
    scenario("snapshots-on-btrfs", false, |_| one_moment("replica 3 arbiter 1", "btrfs", Lockstep)),
    scenario("snapshots-of-replicas-at-the-originals-mount", false, |_| {
        one_moment("replica 3", "xfs", GlusterFs)
    }),
    scenario("snapshots-of-fragments-at-the-originals-mount", false, |_| {
        one_moment("disperse 3 redundancy 1", "xfs", GlusterFs)
    }),
    scenario("snapshots-restored-and-cloned", false, |_| restore_and_clone()),
    scenario("snapshots-restore-undone", true, |_| restores::undone()),
    scenario("snapshots-restore-on-a-full-disk", false, |_| restores::on_a_full_disk()),
    scenario("snapshots-restore-of-lost-bricks", false, |_| restores::of_lost_bricks()),
    scenario("snapshots-restore-after-a-lost-server", false, |_| restores::after_a_lost_server()),
    scenario("snapshots-restore-of-a-grown-volume", false, |_| restores::of_a_grown_volume()),
    scenario("snapshots-restore-after-a-damaged-successor", false, |_| restores::after_a_damaged_successor()),
    scenario("snapshots-with-long-names", false, |_| restores::with_long_names()),
    scenario("snapshots-without-copy-on-write", false, |_| restores::without_copy_on_write()),
    scenario("snapshots-for-users", false, |_| for_users()),
    scenario("snapshots-interrupted", false, |_| interrupted()),
    scenario("snapshots-on-schedule", false, |_| on_schedule()),
    Scenario {
        name: "snapshots-lvm-commands",
        quick: false,
        needs: LOGICAL_VOLUMES,
        run: |context| lvm::compare_commands(&context.segment),
    },
    Scenario {
        name: "snapshots-lvm-taken-over-and-handed-back",
        quick: false,
        needs: LOGICAL_VOLUMES,
        run: |context| lvm::there_and_back(&context.segment),
    },
    Scenario {
        name: "snapshots-lvm-restored-and-deleted",
        quick: false,
        needs: LOGICAL_VOLUMES,
        run: |context| lvm::delete_restored_snapshot(&context.segment),
    },
];

const SERVERS: usize = 3;
const GLUSTER: &str = "gluster --mode=script";
const COPIES: &str = "/mnt/disk/.lockstep-snapshots";
const PAUSE_MAX_S: f64 = 1.0;

fn make_disk(pool: &Pool, server: usize, file_system: &str) -> anyhow::Result<()> {
    let script = format!(
        "truncate -s 2G /run/disk; mkfs.{file_system} -q /run/disk; mkdir /mnt/disk; mount -o loop /run/disk /mnt/disk"
    );
    pool.run(server, &script).map(drop)
}

/// Starts and mounts the volume `v`, with two bricks on each server.
fn start(
    geometry: &str,
    file_system: &str,
    options: &[&str],
    client: Implementation,
) -> anyhow::Result<Pool> {
    let pool = Pool::joined(&[Lockstep; SERVERS])?;
    (0..SERVERS).try_for_each(|server| make_disk(&pool, server, file_system))?;
    let bricks: String =
        (0..2 * SERVERS).map(|at| format!("gluster-0{}-servers:/mnt/disk/b{at} ", at % SERVERS)).collect();
    let set: String = options.iter().map(|option| format!("gluster volume set v {option} && ")).collect();
    pool.run(0, &format!("gluster volume create v {geometry} {bricks} && {set} gluster volume start v"))?;
    pool.mount("v", client).map(|()| pool)
}

fn snapshot(pool: &Pool, server: usize, command: &str) -> anyhow::Result<String> {
    pool.run(server, &format!("{GLUSTER} snapshot {command}"))
}

fn await_no_copies(pool: &Pool) -> anyhow::Result<()> {
    (0..SERVERS).try_for_each(|server| {
        pool.wait_for(
            server,
            &format!("[ -z \"$(ls -A {COPIES}; ls -A /var/lib/glusterd/lockstep/snaps)\" ]"),
        )
    })
}

fn one_moment(geometry: &str, file_system: &str, client: Implementation) -> anyhow::Result<()> {
    let shards: &[&str] =
        if geometry == "replica 3" { &["features.shard on", "features.shard-block-size 4MB"] } else { &[] };
    let pool = start(geometry, file_system, shards, client)?;
    pool.run_at_client(&format!(
        "cat >/run/journal.py <<'END'\n{}END\npython3 /run/journal.py write /mnt/v >/run/pause 2>&1 &
         until [ -s /run/count -o -s /run/pause ]; do sleep 0.1; done; sleep 3",
        include_str!("snapshots/journal.py")
    ))?;
    let mut synced = Vec::new();
    for number in 0..6 {
        synced.push(
            pool.run_at_client(&format!("echo closed >/mnt/v/closed{number}; sleep 0.5; cat /run/count"))?,
        );
        snapshot(&pool, number % SERVERS, &format!("create s{number} v no-timestamp"))?;
    }
    let pause =
        pool.run_at_client("touch /run/stop; until [ -s /run/pause ]; do sleep 0.1; done; cat /run/pause")?;
    let pause_s: f64 = pause.trim().parse().with_context(|| pause.clone())?;
    println!("    the longest write and fsync took {pause_s:.2} s");
    pool.run_at_client("rm /mnt/v/*")?;
    for (number, least) in synced.iter().enumerate() {
        snapshot(&pool, 0, &format!("activate s{number}"))?;
        pool.mount_at(&format!("snaps/s{number}/v"), "/mnt/s", [Lockstep, GlusterFs][number % 2])?;
        pool.run_at_client(&format!(
            "python3 /run/journal.py check /mnt/s {least}; grep -q closed /mnt/s/closed{number}
             [ ! -e /mnt/s/closed{} ]; touch /mnt/s/new 2>&1 | grep -q Read-only; umount /mnt/s",
            number + 1
        ))
        .with_context(|| format!("snapshot {number}"))?;
        snapshot(&pool, 1, &format!("delete s{number}"))?;
    }
    ensure!(pause_s <= PAUSE_MAX_S, "a writer has waited for {pause_s} s");
    await_no_copies(&pool)
}

/// Fills the current directory, and describes it.
const FILL: &str =
    "mkdir -p d/e; head -c 9M /dev/urandom >d/big; echo one >f; ln f d/link; ln -s f symlink; mkfifo fifo
    truncate -s 40M sparse; chown 12:34 d f; chmod 2750 d; setfattr -n user.a -v b f d";
const DESCRIBE: &str =
    "(find . -mindepth 1 ! -type d -printf '%p %M %U %G %s %n %T@ %l\\n' -o -printf '%p %M %U %G\\n' | sort
    sha256sum f d/big sparse; getfattr -d f d)";

fn restore_and_clone() -> anyhow::Result<()> {
    let pool = start("replica 3", "xfs", &["features.shard on", "features.shard-block-size 4MB"], Lockstep)?;
    pool.run(0, "gluster volume quota v enable && gluster volume heal v disable")?;
    pool.run_at_client(&format!("cd /mnt/v; {FILL}"))?;
    // The snapshot inherits heals that the first server's bricks need.
    pool.run(0, "gluster volume quota v limit-usage /d 1GB; pkill -f 'glusterfs[d] '; sleep 1")?;
    let before = pool.run_at_client(&format!(
        "cd /mnt/v; echo two >>f; for n in 1 2 3 4 5 6; do echo $n >d/e/$n; done; {DESCRIBE}"
    ))?;
    let refused = pool.finish(0, "gluster snapshot create s v")?;
    ensure!(
        refused.status == Some(1) && refused.stderr.contains("bricks are not running"),
        "{}",
        refused.stderr
    );
    pool.run(0, "gluster volume start v force")?;
    snapshot(&pool, 0, "create s v no-timestamp")?;
    pool.run_at_client("rm -r /mnt/v/*; echo later >/mnt/v/later; umount /mnt/v")?;
    snapshot(&pool, 1, "activate s")?;
    snapshot(&pool, 2, "clone c s")?;
    pool.run(
        0,
        &format!("! {GLUSTER} snapshot restore s && {GLUSTER} volume stop v && ! {GLUSTER} volume delete v"),
    )?;
    // One server misses the restore.
    pool.stop_glusterd(2)?;
    snapshot(&pool, 0, "restore s force")?;
    pool.start_glusterd(2, Lockstep)?;
    for (name, client) in [("v", GlusterFs), ("c", Lockstep)] {
        pool.wait_for(0, &format!("gluster volume start {name}"))?;
        pool.run(0, &format!("gluster volume heal {name} enable"))?;
        let healed = format!("[ $(gluster volume heal {name} info | grep -cx 'Number of entries: 0') = 6 ]");
        pool.wait_for(0, &format!("gluster volume heal {name}; {healed}"))?;
        pool.run(1, &format!("kill $(gluster volume status {name} | tr -d '\\n' | grep -oP 'Brick gluster-01.*? Y +\\K\\d+')"))?;
        pool.mount(name, client)?;
        let after = pool.run_at_client(&format!("cd /mnt/{name}; {DESCRIBE}; echo new >new"))?;
        ensure!(after == before, "before:\n{before}{name}:\n{after}");
        pool.run(0, &format!("gluster volume quota {name} list /d | grep -q '1.0GB.* 9.0MB'"))?;
    }
    pool.run(
        0,
        &format!(
            "[ $(ls {COPIES}/*/d/e/? | wc -l) = 12 ] && [ -e /mnt/disk/b0/later -o -e /mnt/disk/b3/later ]"
        ),
    )?;
    pool.run(0, "gluster volume start v force; gluster snapshot list >/run/list 2>/run/remarks")?;
    pool.run(0, "grep -x 'No snapshots present' /run/list; grep before-restore-v-1 /run/remarks")?;
    pool.run(0, "gluster volume info v | grep -x 'Snapshot Count: 0'")?;
    snapshot(&pool, 0, "create again v")?;
    pool.run(0, "gluster volume create e gluster-00-servers:/srv/e && gluster volume start e")?;
    let refused = pool.finish(0, "gluster snapshot create s e")?.stderr;
    ensure!(
        refused
            .contains("gluster-00-servers:/srv/e cannot be copied: its file system (ext4) has no reflinks"),
        "{refused}"
    );
    Ok(())
}

fn for_users() -> anyhow::Result<()> {
    let pool = start("replica 3", "xfs", &[], Lockstep)?;
    let before = pool
        .run_at_client(&format!("cd /mnt/v; {FILL}; mkdir many; (cd many; touch $(seq 700)); {DESCRIBE}"))?;
    snapshot(&pool, 0, "create hidden v no-timestamp")?;
    snapshot(&pool, 0, "config activate-on-create enable")?;
    snapshot(&pool, 0, "create s v no-timestamp")?;
    pool.run_at_client("cd /mnt/v; [ ! -e .snaps ] && rm -r d/* f many; mkdir young")?;
    pool.run(0, "gluster volume set v features.uss on; sleep 2")?;
    let after = pool.run_at_client(&format!("cd /mnt/v/.snaps/s && {DESCRIBE}"))?;
    ensure!(after == before, "before:\n{before}in .snaps:\n{after}");
    pool.run_at_client(
        "set -ex; cd /mnt/v; [ \"$(ls .snaps)\" = s ]; [ -z \"$(ls -a | grep snaps)\" ]; [ ! -e young/.snaps/s ]
         ls -l young/.snaps; [ -z \"$(ls young/.snaps)\" ]; [ \"$(ls d/.snaps)\" = s ]
         cp -a d/.snaps/s/big d/; cmp d/big .snaps/s/d/big
         for change in 'rm .snaps/s/f' 'touch .snaps/s/f' 'mkdir .snaps/x' 'mv sparse .snaps/s/x' 'ln .snaps/s/f x'; do
             $change 2>&1 | grep -q Read-only
         done
         user() { setpriv --reuid $1 --regid $1 --clear-groups cat .snaps/s/d/link; }; user 12; user 13 2>&1 | grep -q denied",
    )?;
    // GlusterFS's client serves the volume while it waits for its snapshot daemon.
    pool.mount_at("v", "/mnt/original", GlusterFs)?;
    pool.run_at_client("cmp /mnt/original/d/big /mnt/v/d/big")?;
    let await_listing = |names: &str| {
        pool.run_at_client(&format!(
            "for _ in $(seq 30); do [ \"$(echo $(ls /mnt/original/.snaps || echo failed))\" = '{names}' ] && exit; sleep 1; done; exit 1"
        ))
    };
    await_listing("s")?;
    let after = pool.run_at_client(&format!("cd /mnt/original/.snaps/s && {DESCRIBE}"))?;
    ensure!(after == before, "before:\n{before}in .snaps of GlusterFS's client:\n{after}");
    snapshot(&pool, 0, "activate hidden")?;
    await_listing("hidden s")?;
    snapshot(&pool, 0, "deactivate hidden")?;
    snapshot(&pool, 0, "deactivate s")?;
    pool.run_at_client("sleep 2.5; cd /mnt/v; [ -z \"$(ls .snaps)\" -a ! -e .snaps/s/f ]")?;
    await_listing("")?;
    pool.run(0, "pgrep -f 'snapd/[v]' && gluster volume set v features.uss off")?;
    pool.wait_for(0, "! pgrep -f 'snapd/[v]'")
}

fn interrupted() -> anyhow::Result<()> {
    let pool = start("", "xfs", &[], Lockstep)?;
    pool.run_at_client("cd /mnt/v; seq 12000 | xargs touch")?;
    let create = format!(
        "gluster snapshot create s v >/run/created 2>&1 & until [ -d \"$(echo {COPIES}/*_0/.glusterfs)\" ]; do :; done"
    );
    let is_gone = |what: &str| {
        pool.run_at_client("timeout 10 touch /mnt/v/$RANDOM.new")
            .and_then(|_| await_no_copies(&pool))
            .context(what.to_owned())?;
        pool.run(1, "gluster snapshot info | grep -qx 'No snapshots present'").context(what.to_owned())
    };
    pool.run(0, &format!("{create}; kill -9 $(cat /run/glusterd.pid); wait"))?;
    pool.run_at_client("timeout 10 touch /mnt/v/without-coordinator")?;
    pool.wait_for(1, &format!("[ -z \"$(ls -A {COPIES})\" ]"))?;
    pool.start_glusterd(0, Lockstep)?;
    is_gone("after the loss of the coordinator")?;
    pool.run(0, &format!("{create}; pkill -9 -f 'glusterfs[d] '; wait; grep failed /run/created && gluster volume start v force; sleep 4"))?;
    is_gone("after the loss of bricks")?;
    pool.run(2, "fallocate -l $(($(df -k --output=avail /mnt/disk | tail -1) - 1024))K /mnt/disk/filler; ! gluster snapshot create s v 2>/run/created")?;
    pool.run(2, "rm /mnt/disk/filler; grep 'No space left' /run/created && sleep 6")?;
    is_gone("after a full disk")?;
    snapshot(&pool, 0, "create s v").map(drop)
}

fn on_schedule() -> anyhow::Result<()> {
    let pool = start("replica 3", "xfs", &[], Lockstep)?;
    // An earlier release has left GlusterFS's snapshots in the store without knowing them.
    pool.run(0, "mkdir -p /var/lib/glusterd/snaps/unknown/volume")?;
    snapshot(&pool, 0, "create manual v no-timestamp")?;
    let set = snapshot(&pool, 1, "schedule v every 2s keep 2")?;
    ensure!(set == "v: every 2s, keep 2\n", "{set}");
    pool.wait_for(0, "gluster snapshot list | grep scheduled-v_GMT >/run/first")?;
    pool.wait_for(0, "gluster snapshot list >/run/list; ! grep -qf /run/first /run/list && [ $(wc -l </run/list) = 3 ] && grep -qx manual /run/list")?;
    pool.run(0, "ls -d /var/lib/glusterd/snaps/unknown")?;
    snapshot(&pool, 0, "config v snap-max-hard-limit 4")?;
    snapshot(&pool, 0, "config auto-delete enable")?;
    pool.wait_for(
        0,
        &format!("{} status | grep -q 'has not produced a snapshot'", fixtures::program().display()),
    )?;
    pool.run(0, "gluster snapshot info manual; grep 'would remove the snapshot manual' /var/log/glusterfs/glusterd.log")?;
    pool.run(2, "pkill -f 'glusterfs[d] '")?;
    snapshot(&pool, 1, "schedule v off")?;
    snapshot(&pool, 1, "delete volume v")?;
    await_no_copies(&pool)
}
