//! Tests our client against upstream's servers, ours and mixed replicas, and alongside upstream's client.

mod costs;
mod durability;
mod healing;
mod layouts;
mod linearizable;
mod migration;
mod mounting;
mod rebalance;
mod semantics;
mod settings;
mod sharding;
mod workloads;

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, ensure};
use fixtures::container_pool::Implementation;
use fixtures::container_pool::Pool;
use fixtures::subprocess::output;

use super::gluster_servers::cases::{CASES, Volumes};
use super::gluster_servers::volume::{Setup, Volume};
use super::gluster_servers::{self as servers, GlusterContext, posix, scenario};
use crate::scenario::{Scenario, Selection};

const CLIENTS: &[Scenario<GlusterContext>] = &[
    scenario("one-real-brick", false, |_| {
        posix::run_workload(&Volume::start_with(&[Implementation::GlusterFs], ours())?.mount())
    }),
    scenario("real-replicas", true, |_| {
        servers::replicas([Implementation::GlusterFs, Implementation::GlusterFs], ours())
    }),
    scenario("replicas-of-ours", false, |_| {
        servers::replicas([Implementation::Lockstep, Implementation::Lockstep], ours())
    }),
    scenario("a-real-replica-and-ours", false, |_| {
        servers::replicas([Implementation::GlusterFs, Implementation::Lockstep], ours())
    }),
    scenario("healed-by-the-real-client", true, |_| {
        servers::heals([Implementation::GlusterFs, Implementation::GlusterFs], ours())
    }),
    scenario("healed-by-the-real-daemon", false, |_| {
        servers::heals_by_itself([Implementation::GlusterFs, Implementation::GlusterFs], ours())
    }),
    scenario("healed-by-the-real-daemon-on-ours", false, |_| {
        servers::heals_by_itself([Implementation::Lockstep, Implementation::Lockstep], ours())
    }),
    scenario("healed-by-our-daemon", true, |_| {
        servers::heals_by_itself([Implementation::GlusterFs, Implementation::GlusterFs], our_healer())
    }),
    scenario("healed-by-our-daemon-on-ours", false, |_| {
        servers::heals_by_itself([Implementation::Lockstep, Implementation::Lockstep], our_healer())
    }),
    scenario("an-arbiter", false, |_| servers::arbitrated([Implementation::GlusterFs; 3], ours())),
    scenario("both-clients-at-once", true, |_| {
        both_at_once([Implementation::GlusterFs, Implementation::GlusterFs])
    }),
    scenario("both-clients-at-once-on-ours", false, |_| {
        both_at_once([Implementation::Lockstep, Implementation::Lockstep])
    }),
    scenario("taken-over-under-load", false, |_| {
        servers::switch_under_load(Implementation::GlusterFs, Implementation::Lockstep, ours())
    }),
    scenario("open-files-outlive-bricks", true, |_| {
        outlive([Implementation::GlusterFs, Implementation::GlusterFs])
    }),
    scenario("open-files-outlive-bricks-of-ours", false, |_| {
        outlive([Implementation::Lockstep, Implementation::Lockstep])
    }),
    scenario("bricks-come-and-go", false, |_| grows_and_shrinks()),
    scenario("bricks-come-on-ours", true, |_| grows(Implementation::Lockstep).map(drop)),
    scenario("written-while-moved", false, |_| migration::written_while_moved()),
    scenario("distributed", false, |_| distributed(Implementation::GlusterFs)),
    scenario("distributed-on-ours", true, |_| distributed(Implementation::Lockstep)),
];

/// The shell scripts that run on a distributed-replicated volume, by name.
const SCRIPTS: &[(&str, &str)] = &[
    ("rename", include_str!("gluster_servers/cases/rename.sh")),
    ("hard-links", include_str!("gluster_servers/cases/hard-links.sh")),
    ("many-entries", include_str!("gluster_servers/cases/many-entries.sh")),
    ("xattrs", include_str!("gluster_servers/cases/xattrs.sh")),
    ("tar", include_str!("gluster_servers/cases/tar.sh")),
];

/// Runs the selected scenarios of the `gluster-client` suite.
pub fn run(selection: &Selection) -> anyhow::Result<bool> {
    servers::run_all(
        CLIENTS
            .iter()
            .chain(mounting::SCENARIOS)
            .chain(costs::SCENARIOS)
            .chain(settings::SCENARIOS)
            .chain(linearizable::SCENARIOS)
            .chain(workloads::SCENARIOS)
            .chain(durability::SCENARIOS)
            .chain(healing::SCENARIOS)
            .chain(layouts::SCENARIOS)
            .chain(rebalance::SCENARIOS)
            .chain(sharding::SCENARIOS)
            .chain(semantics::SCENARIOS)
            .chain(CASES)
            .collect(),
        selection,
        Volumes::of_clients,
    )
}

fn ours() -> Setup {
    Setup { client: Implementation::Lockstep, ..Setup::default() }
}

fn our_healer() -> Setup {
    Setup { healer: Implementation::Lockstep, ..ours() }
}

/// Tests Lockstep's GlusterFS client together with upstream's: both change one directory and append to one
/// file under locks, and nothing may be lost.
fn both_at_once(makers: [Implementation; 2]) -> anyhow::Result<()> {
    const LINES: usize = 300;
    let volume = Volume::start_with(&makers, ours())?;
    let work = format!(
        "import fcntl, os, sys
who = sys.argv[1]
for n in range(1, {LINES} + 1):
    with open('lock', 'w') as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        with open('lines', 'a') as lines: lines.write('line\\n')
    try:
        os.mkdir(f'shared-{{n}}')
        with open(f'made-{{who}}', 'a') as made: made.write(f'{{n}}\\n')
    except FileExistsError: pass
    with open(f'file-{{who}}-{{n}}', 'w') as file: file.write(who)
    os.rename(f'file-{{who}}-{{n}}', f'moved-{{who}}-{{n}}')
"
    );
    let run = |place: &Path, name: &str| {
        output(Command::new("python3").args(["-c", &work, name]).current_dir(place))
    };
    let worked = volume.with_second_mount(|first, second| {
        std::thread::scope(|scope| {
            let other = scope.spawn(|| run(second, "real"));
            run(first, "ours")?;
            other.join().expect("no panic")
        })?;
        for place in [first, second] {
            let count = "wc -l < lines; cat made-* | sort -n | uniq | wc -l; cat made-* | wc -l; ls -d moved-* | wc -l";
            let mut shell = Command::new("bash");
            let found = output(shell.args(["-euc", count]).current_dir(place))?;
            let expected = format!("{}\n{LINES}\n{LINES}\n{}\n", 2 * LINES, 2 * LINES);
            ensure!(found == expected, "{}: {found:?}, not {expected:?}", place.display());
        }
        Ok(())
    });
    worked.and_then(|()| volume.compare()).with_context(|| volume.client_log())
}

/// A Python program that appends lines under a lock while its control file is non-empty, and exits when that
/// file is removed.
const WRITER: &str = "import fcntl, os, sys, time
log, count = open('log', 'a'), 0
fcntl.lockf(log, fcntl.LOCK_EX, 10, 5)
while os.path.exists(sys.argv[1]):
    if os.path.getsize(sys.argv[1]):
        print(count, file=log, flush=True); os.fsync(log.fileno()); count += 1
    time.sleep(0.002)
print(count)";

/// Tests that a program can keep writing through one open, locked file while each brick in turn is restarted.
fn outlive(makers: [Implementation; 2]) -> anyhow::Result<()> {
    const RIVAL: &str = "import fcntl
log = open('log', 'a')
fcntl.lockf(log, fcntl.LOCK_EX | fcntl.LOCK_NB, 5, 0)
try: fcntl.lockf(log, fcntl.LOCK_EX | fcntl.LOCK_NB, 5, 12); print('free')
except BlockingIOError: print('locked')";
    let mut volume = Volume::start_with(&makers, ours())?;
    let control = tempfile::NamedTempFile::new()?;
    let mut writer = Command::new("python3");
    writer.args(["-c", WRITER]).arg(control.path()).current_dir(volume.mount());
    let writer = std::thread::spawn(move || output(&mut writer));
    for (number, maker) in makers.into_iter().enumerate() {
        std::fs::write(control.path(), "go on")?;
        volume.switch_brick(number, maker)?;
        std::thread::sleep(Duration::from_millis(300));
        std::fs::write(control.path(), "")?;
        volume.heal()?;
    }
    let rival = |_: &Path, second: &Path| {
        let found = output(Command::new("python3").args(["-c", RIVAL]).current_dir(second))?;
        ensure!(found == "locked\n", "for another client the range is {found}");
        Ok(())
    };
    let rivals = volume.with_second_mount(rival);
    control.close()?;
    let count = writer.join().expect("no panic").with_context(|| volume.client_log())?;
    rivals?;
    let there = std::fs::read_to_string(volume.mount().join("log"))?;
    let expected: String = (0..count.trim().parse()?).map(|number: u32| format!("{number}\n")).collect();
    ensure!(there == expected, "{count} lines were written, and {} are there", there.lines().count());
    volume.compare()
}

/// The number of files that the test creates in each new directory after `add-brick`.
const FILES: u32 = 40;

/// Tests adding two bricks to a mounted volume while a program writes to an open, locked file.
fn grows(maker: Implementation) -> anyhow::Result<Pool> {
    let pool = Pool::joined(&[maker, maker])?;
    pool.run(0, &format!("gluster --mode=script volume create v replica 2 {} force", pair(0)))?;
    pool.run(0, "gluster volume start v")?;
    pool.mount("v", Implementation::Lockstep)?;
    let again = pool.mount("v", Implementation::Lockstep).err().map(|why| format!("{why:#}"));
    ensure!(again.is_some_and(|why| why.contains("already mounted")), "it is mounted twice");
    pool.run_at_client("mkdir -p /mnt/v/before/deep")?;
    let control = tempfile::NamedTempFile::new()?;
    let script = tempfile::NamedTempFile::new()?;
    std::fs::write(control.path(), "go on")?;
    std::fs::write(script.path(), WRITER)?;
    let write = format!("cd /mnt/v; python3 {} {}", script.path().display(), control.path().display());
    let count = std::thread::scope(|scope| {
        let writer = scope.spawn(|| pool.run_at_client(&write));
        let done = add_bricks(&pool);
        control.close()?;
        done.and(writer.join().expect("no panic"))
    })?;
    let log = pool.run_at_client("cat /mnt/v/log")?;
    let expected: String = (0..count.trim().parse()?).map(|number: u32| format!("{number}\n")).collect();
    ensure!(log == expected, "{count} lines were written, and {} are there", log.lines().count());
    Ok(pool)
}

fn add_bricks(pool: &Pool) -> anyhow::Result<()> {
    pool.run(0, &format!("gluster --mode=script volume add-brick v {} force", pair(1)))?;
    let make = format!(
        "cd /mnt/v/before/deep; {}
        mkdir new ../../new
        for n in $(seq {FILES}); do echo $n > new/$n; echo $n > ../../new/$n; done",
        await_volfile_changes(1)
    );
    pool.run_at_client(&make)?;
    for directory in ["new", "before/deep/new"] {
        let there: u32 = pool.run(0, &format!("ls /srv/b1/{directory} | wc -l"))?.trim().parse()?;
        ensure!((1..FILES).contains(&there), "{there} of {FILES} files of {directory} are on the new bricks");
    }
    Ok(())
}

/// A shell command that waits until the mount has logged `times` volfile changes.
fn await_volfile_changes(times: u32) -> String {
    let noticed = format!("$(grep -c 'v has changed' /var/log/glusterfs/mnt-v.log) -ge {times}");
    format!("for try in $(seq 100); do [ {noticed} ] && break; sleep 0.1; done")
}

/// Grows a volume, then removes its first pair with upstream's rebalance while a program is listing a
/// directory.
fn grows_and_shrinks() -> anyhow::Result<()> {
    /// A Python test program that starts listing a directory, runs a shell command, and then reads every file
    /// in the listing.
    const LISTER: &str = "import os, subprocess, sys
names = os.scandir('/mnt/v/many')
first = next(names).name
subprocess.run(['bash', '-c', sys.argv[1]], check=True)
print(sum(len(open(f'/mnt/v/many/{name}').read()) for name in [first] + [entry.name for entry in names]))";
    /// The number of files in a large test directory. With long names, listing them takes several READDIR
    /// requests.
    const MANY: u32 = 400;
    let pool = grows(Implementation::GlusterFs)?;
    pool.run_at_client(&format!(
        "mkdir /mnt/v/many; cd /mnt/v/many; for n in $(seq {MANY}); do echo > $(printf %0200d $n); done"
    ))?;
    let script = tempfile::NamedTempFile::new()?;
    std::fs::write(script.path(), LISTER)?;
    let remove = format!("gluster --mode=script volume remove-brick v {}", pair(0));
    pool.run(0, &format!("{remove} start"))?;
    let is_done = format!("{remove} status | grep -q completed && ! {remove} status | grep 'in progress'");
    pool.wait_for(0, &is_done)?;
    let list =
        format!("python3 {} \"{}\"", script.path().display(), await_volfile_changes(2).replace('$', "\\$"));
    let listed = std::thread::scope(|scope| {
        let lister = scope.spawn(|| pool.run_at_client(&list));
        std::thread::sleep(Duration::from_secs(1));
        pool.run(0, &format!("{remove} commit"))?;
        lister.join().expect("no panic")
    })?;
    ensure!(listed.trim() == MANY.to_string(), "{listed} of {MANY} files could be read");
    let read = format!(
        "cd /mnt/v; {}; for n in $(seq {FILES}); do cat new/$n before/deep/new/$n; done | sort -n | uniq -c | wc -l",
        await_volfile_changes(2)
    );
    ensure!(pool.run_at_client(&read)?.trim() == FILES.to_string(), "not all files are there");
    Ok(())
}

/// The `HOST:PATH` arguments of replica pair `number`, one brick on each server.
fn pair(number: u32) -> String {
    format!("gluster-00-servers:/srv/b{number} gluster-01-servers:/srv/b{number}")
}

/// Runs each shell script of [`SCRIPTS`] on a 2 x 2 distributed-replicated volume through Lockstep's client,
/// and checks that upstream's client then sees the same tree.
fn distributed(maker: Implementation) -> anyhow::Result<()> {
    let pool = Pool::joined(&[maker, maker])?;
    let bricks: String = (0..4).map(|n| format!(" gluster-0{}-servers:/srv/b{n}", n % 2)).collect();
    pool.run(0, &format!("gluster --mode=script volume create v replica 2{bricks} force"))?;
    pool.run(0, "gluster volume start v")?;
    pool.mount("v", Implementation::Lockstep)?;
    for (name, script) in SCRIPTS {
        // The cases include calls that must fail.
        pool.run_at_client(&format!("mkdir /mnt/v/{name}; cd /mnt/v/{name}; set +e\n{script}"))?;
    }
    let control =
        "find . -printf '%P %y %m %u %g %s %l\\n' | sort; find . -type f -print0 | sort -z | xargs -0 md5sum";
    let ours = pool.run_at_client(&format!("cd /mnt/v; {control}"))?;
    pool.run_at_client("umount /mnt/v")?;
    pool.mount("v", Implementation::GlusterFs)?;
    let real = pool.run_at_client(&format!("cd /mnt/v; {control}"))?;
    ensure!(ours == real, "with our client:\n{ours}\nwith the real one:\n{real}");
    Ok(())
}
