//! Provokes the losses that follow from GlusterFS's design, to check the manual's claim that the original has them too.

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};

use super::Trial;
use super::pool::{Pool, Shape};
use super::programs::{Client, PYTHON, Program};
use super::table::{DISTRIBUTED, REPLICA_2, REPLICA_3, TWO_BY_TWO};
use super::verdict::{Finding, Outcome};

/// Keeps a client's lock and dirty mark between two writes, however slow the machine is.
const LONG_TRANSACTIONS: &[&str] = &["cluster.post-op-delay-secs 120"];

const HEAL_TIME_MAX: Duration = Duration::from_secs(60);

fn losses(outcome: &Outcome) -> Finding {
    outcome.first_loss().map_or_else(|| Finding::Intact(outcome.to_string()), Finding::Damage)
}

/// `remove-brick … force` takes a subvolume's files out of the volume.
pub fn forced_removal(trial: &Trial<'_>) -> anyhow::Result<Finding> {
    let pool = Pool::start(trial, DISTRIBUTED, 1)?;
    let programs = pool.start_programs(&[Program::Close], &[Client::Worker])?;
    programs.stop(&[Client::Worker])?;
    pool.volume(&format!("remove-brick v {} force", pool.bricks([trial.victim(DISTRIBUTED.bricks())])))?;
    Ok(losses(&pool.survey(&programs, 0)?))
}

/// One of two replicas accepts synced files alone. Then its server is lost, the other returns, and the lost one is replaced.
pub fn only_current_replica_replaced(trial: &Trial<'_>) -> anyhow::Result<Finding> {
    let mut pool = Pool::start(trial, REPLICA_2, 3)?;
    let programs = pool.start_programs(&[Program::Fsync], &[Client::Worker])?;
    pool.server_of(0).run(&format!("kill -KILL {}", pool.pid_of(0)?))?;
    programs.await_successes(10)?;
    programs.stop(&[Client::Worker])?;
    pool.cut_power(&[1])?;
    pool.server_of(0).wait_for("gluster peer status | grep Disconnected")?;
    pool.server_of(0).wait_for("gluster volume start v force")?;
    pool.await_bricks(1)?;
    pool.volume(&format!("replace-brick v {} {} commit force", pool.bricks([1]), pool.bricks([2])))?;
    pool.await_bricks(2)?;
    Ok(losses(&pool.survey(&programs, 0)?))
}

/// A script that starts a process which opens `$top/FILE`, and overwrites its first block with each letter that is written to
/// /run/letters. It appends the letter to /run/written when write(2) has returned.
fn start_overwriter(file: &str) -> String {
    let program = r#"import os, sys
file, letters = os.open(sys.argv[1], os.O_WRONLY), os.open("/run/letters", os.O_RDWR)
while letter := os.read(letters, 1):
    os.pwrite(file, letter * 4096, 0)
    os.write(1, letter)"#;
    format!("mkfifo /run/letters; setsid {PYTHON} -c '{program}' $top/{file} >/run/written 2>&1 </dev/null &")
}

/// Waits until the first block of a brick's copy of `file` consists of `letter`.
fn await_letter(pool: &Pool<'_>, brick: usize, file: &str, letter: char) -> anyhow::Result<()> {
    pool.server_of(brick).wait_for(&format!("test $(head -c 1 {}/{file}) = {letter}", Pool::path(brick)))
}

/// Compares the first block of `file` on two replicas, after self-heal has done all it can.
fn compare_replicas(pool: &Pool<'_>, bricks: [usize; 2], file: &str) -> anyhow::Result<Finding> {
    pool.client(Client::Rival)
        .run(&format!("top=/mnt/survey; {}; cat $top/{file}", pool.mount_script("v", 0)))?;
    pool.await_heal(bricks.len())?;
    let letter = |brick| pool.server_of(brick).run(&format!("head -c 1 {}/{file}", Pool::path(brick)));
    let first = letter(bricks[0])?;
    let second = letter(bricks[1])?;
    Ok(if first == second {
        Finding::Intact(format!("both replicas have block {first}"))
    } else {
        Finding::Damage(format!("one replica has block {first} and the other {second}, with nothing to heal"))
    })
}

/// Both replicas lose power after one has written an overwritten block back, and before either has committed the dirty mark.
pub fn unsynced_block(trial: &Trial<'_>) -> anyhow::Result<Finding> {
    let mut pool = Pool::start(trial, Shape { options: LONG_TRANSACTIONS, ..REPLICA_2 }, 1)?;
    let worker = pool.client(Client::Worker);
    worker.run("head -c 8192 /dev/zero | tr '\\0' A | dd of=$top/file conv=fsync status=none")?;
    // Mounting again ends the transaction.
    worker.run(&format!("umount $top; {}", pool.mount_script("v", 0)))?;
    pool.await_heal(2)?;
    pool.server_of(0).run("sync --file-system /srv")?;
    worker.run(&format!("{}\nprintf B >/run/letters", start_overwriter("file")))?;
    (0..2).try_for_each(|brick| await_letter(&pool, brick, "file", 'B'))?;
    // This writes the block back as the kernel may at any time, without a commit of the journal.
    pool.server_of(0)
        .run(&format!("dd if={}/file of=/dev/null iflag=direct bs=4096 status=none", Pool::path(0)))?;
    pool.cut_power_of_worker()?;
    pool.cut_power(&[0])?;
    pool.power_on(&[0])?;
    pool.await_bricks(2)?;
    compare_replicas(&pool, [0, 1], "file")
}

/// One of three replicas loses power after all have acknowledged new files, appends, modes and xattrs. Nothing blames it.
/// Each of these changes is made in many directories, so that some are read from that replica. Lockstep must show them all.
pub fn unsynced_files(trial: &Trial<'_>) -> anyhow::Result<Finding> {
    const DIRECTORIES: usize = 12;
    let mut pool = Pool::start(trial, REPLICA_3, 3)?;
    let victim = trial.victim(3);
    let each = |step: &str| format!("for n in $(seq {DIRECTORIES}); do {step}; done");
    let remount = format!("umount $top; {}", pool.mount_script("v", 0));
    let worker = pool.client(Client::Worker);
    worker.run(&each("mkdir $top/$n; echo one >$top/$n/log; touch $top/$n/secret"))?;
    // Mounting again ends the transactions.
    worker.run(&remount)?;
    pool.await_heal(3)?;
    pool.server_of(victim).run("sync --file-system /srv")?;
    worker.run(&each("echo new >$top/$n/new; echo two >>$top/$n/log; chmod 600 $top/$n/secret"))?;
    worker.run(&each("setfattr -n user.kept -v 1 $top/$n/log"))?;
    worker.run(&remount)?;
    pool.await_heal(3)?;
    pool.cut_power(&[victim])?;
    pool.power_on(&[victim])?;
    pool.await_bricks(3)?;
    pool.await_heal(3)?;
    // A lookup by name would heal, so the files are found by listing their directories.
    let count = |test: &str| {
        let script = format!("top=/mnt/survey; {}; {test} | wc -l; umount $top", pool.mount_script("v", 0));
        anyhow::Ok(pool.client(Client::Rival).run(&script)?.trim().parse::<usize>()?)
    };
    let kept = [
        count("find $top -name new")?,
        count("grep -r --include=log two $top")?,
        count("find $top -name secret -perm 600")?,
    ];
    let healed @ [healed_modes, xattrs] = metadata_after_full_heal(&pool)?;
    let [names, appends, modes] = kept;
    let text = format!(
        "of {DIRECTORIES} each, {names} names, {appends} appends and {modes} modes are seen; \
         a full heal keeps {healed_modes} modes and {xattrs} xattrs"
    );
    let is_intact = kept == [DIRECTORIES; 3] && healed == [DIRECTORIES; 2];
    ensure!(is_intact || pool.is_original(), "{text}");
    Ok(if is_intact { Finding::Intact(text) } else { Finding::Damage(text) })
}

/// The numbers of new modes and of new xattrs from [`unsynced_files`] that the worst replica has after a full heal.
fn metadata_after_full_heal(pool: &Pool<'_>) -> anyhow::Result<[usize; 2]> {
    let script = "stat -c %a */secret; getfattr --dump */log";
    let list = |brick| pool.server_of(brick).run(&format!("cd {}; {script}", Pool::path(brick)));
    let deadline = Instant::now() + HEAL_TIME_MAX;
    pool.volume("heal v full")?;
    loop {
        let copies = [list(0)?, list(1)?, list(2)?];
        // GlusterFS's full heal sometimes leaves the replicas different.
        if copies.iter().all(|other| *other == copies[0]) || Instant::now() > deadline {
            let fewest =
                |text| copies.iter().map(|copy| copy.matches(text).count()).min().unwrap_or_default();
            return Ok(["600", "user.kept"].map(fewest));
        }
        sleep(Duration::from_secs(1));
    }
}

/// A file is renamed over one on another subvolume, whose server then loses power.
pub fn half_a_rename(trial: &Trial<'_>) -> anyhow::Result<Finding> {
    let mut pool = Pool::start(trial, Shape { sets: 2, ..DISTRIBUTED }, 2)?;
    let worker = pool.client(Client::Worker);
    worker.run("for name in $(seq 30); do echo $name | dd of=$top/$name conv=fsync status=none; done")?;
    let file_on = |brick| {
        let names =
            pool.server_of(brick).run(&format!("sync --file-system /srv; ls {}", Pool::path(brick)))?;
        names.lines().next().map(str::to_owned).context("no file hashes to one of the bricks")
    };
    let source = file_on(0)?;
    let target = file_on(1)?;
    worker.run(&format!("mv $top/{source} $top/{target}"))?;
    pool.server_of(0).wait_for(&format!("test -s {}/{target}", Pool::path(0)))?;
    pool.cut_power(&[1])?;
    pool.power_on(&[1])?;
    pool.await_bricks(2)?;
    let content = |brick| pool.server_of(brick).run(&format!("cat {}/{target} || true", Pool::path(brick)));
    Ok(match [content(0)?.trim(), content(1)?.trim()] {
        ["", _] | [_, ""] => Finding::Intact(format!("one subvolume has a file named {target}")),
        [new, old] => Finding::Damage(format!("the name {target} belongs to the files {new} and {old}")),
    })
}

/// `remove-brick commit` renumbers the second replica set, and one client is late to learn of it. Both clients then overwrite
/// one block, and their writes reach the two replicas in opposite orders unless a lock keeps them apart.
pub fn renumbered_set(trial: &Trial<'_>) -> anyhow::Result<Finding> {
    // The bricks that stay are on s2 and s0. The worker gets its volfile from s1, which has neither.
    let pool = Pool::start(trial, Shape { options: LONG_TRANSACTIONS, ..TWO_BY_TWO }, 3)?;
    let worker = pool.client(Client::Worker);
    let rival = pool.client(Client::Rival);
    // A healer that started during the worker's transaction would leave a mark, and so cause another heal.
    pool.volume("set v cluster.self-heal-daemon off")?;
    let remove = format!("remove-brick v {}", pool.bricks(0..2));
    pool.volume(&format!("{remove} start"))?;
    pool.await_migration(&remove)?;
    worker.run(&format!("umount $top; {}", pool.mount_script("v", 1)))?;
    worker.run("head -c 8192 /dev/zero | tr '\\0' A | dd of=$top/file conv=fsync status=none")?;
    worker.run(&format!("{}\nprintf B >/run/letters", start_overwriter("file")))?;
    (2..4).try_for_each(|brick| await_letter(&pool, brick, "file", 'B'))?;
    worker.lose_route_to(pool.server_of(1))?;
    pool.volume(&format!("{remove} commit"))?;
    rival.run(&format!("umount $top; {}", pool.mount_script("v", 0)))?;

    worker.lose_route_to(pool.server_of(3))?;
    worker.run("printf C >/run/letters")?;
    await_letter(&pool, 2, "file", 'C')?;
    rival.run(&format!("{}\nprintf D >/run/letters", start_overwriter("file")))?;
    // A rival that waits for the worker's lock cannot write until the route is back.
    sleep(Duration::from_secs(8));
    worker.restore_route_to(pool.server_of(3))?;
    worker.restore_route_to(pool.server_of(1))?;
    for (client, letter) in [(worker, 'C'), (rival, 'D')] {
        client.wait_for(&format!("grep {letter} /run/written"))?;
        client.run("kill $(find /proc/[0-9]*/fd -lname /run/letters 2>/dev/null | cut -d/ -f3)")?;
    }
    let dirty_mark = format!("getfattr -n trusted.afr.dirty -e hex {}/file", Pool::path(2));
    pool.server_of(2).wait_for(&format!("! {dirty_mark} | grep '=0x0*[1-9a-f]'"))?;
    pool.volume("set v cluster.self-heal-daemon on")?;
    compare_replicas(&pool, [2, 3], "file")
}

/// One replica's disk stops just before a rename, as it may in a power cut while the brick still answers. The next file is
/// written under the old name, which on that replica still belongs to the renamed file.
pub fn missed_rename(trial: &Trial<'_>) -> anyhow::Result<Finding> {
    let pool = Pool::start(trial, REPLICA_2, 2)?;
    let worker = pool.client(Client::Worker);
    let write = |text| format!("echo {text} | dd of=$top/spool/new conv=fsync status=none");
    worker.run(&format!("mkdir $top/spool; {}", write("first")))?;
    pool.server_of(0).run("mount -o remount,abort /srv")?;
    worker.run(&format!("mv $top/spool/new $top/spool/1; {} || true", write("second")))?;
    Ok(match pool.server_of(1).run(&format!("cat {}/spool/1", Pool::path(1)))?.trim() {
        "first" => Finding::Intact("the renamed file has its own content".to_owned()),
        other => Finding::Damage(format!("the synced and renamed first file contains {other:?}")),
    })
}
