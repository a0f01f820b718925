//! Tests Lockstep's GlusterFS servers with the GlusterFS client: alone, mixed with GlusterFS's servers, and
//! taking over from them.

mod bitrot;
pub(super) mod cases;
mod commands;
mod geo;
mod load;
mod logical_volumes;
mod management;
mod options;
pub(super) mod posix;
mod processes;
mod quota;
mod snapshots;
mod takeover;
mod thin_arbiter;
mod trash;
pub mod version;
pub(super) mod volume;

use std::fs;
use std::io::Write as _;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use fixtures::container_pool::{Implementation, Pool};
use fixtures::subprocess::{finish, output};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::scenario::{self, Need, Scenario, Selection};
use crate::uml::{KERNEL, Segment};

use cases::{CASES, Volumes};
use commands::{COMMANDS, OF_SERVERS, Pools};
use options::TRIALS;
use volume::{Disk, Setup, Volume};

pub(super) const NEEDS: &[Need] = &[
    Need::Root,
    Need::Path("/dev/fuse"),
    Need::Personality("glusterfsd"),
    Need::Program("glusterfs"),
    Need::Program("glusterfsd"),
    Need::Program("unshare"),
    Need::Program("ip"),
    Need::Program("mkfs.ext4"),
    Need::Program("mkfs.xfs"),
    Need::Program("mkfs.btrfs"),
    Need::Program("python3"),
    Need::Program("gcc"),
    Need::Program("fio"),
];

/// The prerequisites of the scenario with LVM in User Mode Linux.
const LOGICAL_VOLUMES: &[Need] = &[
    Need::All(NEEDS),
    Need::Path(KERNEL),
    Need::Program("pvcreate"),
    Need::Program("fdisk"),
    Need::Path(logical_volumes::UDEVD),
];

/// The fixture of the GlusterFS interoperability tests: a private network, and the volumes and server pools
/// that several tests share.
pub(super) struct GlusterContext {
    segment: Segment,
    /// Starts the test volumes on which the same shell scripts are run in order to compare their results.
    start_volumes: fn() -> anyhow::Result<Volumes>,
    volumes: Option<Volumes>,
    pools: Option<Pools>,
}

pub(super) const fn scenario(
    name: &'static str,
    quick: bool,
    run: fn(&mut GlusterContext) -> anyhow::Result<()>,
) -> Scenario<GlusterContext> {
    Scenario { name, quick, needs: NEEDS, run }
}

const BRICKS: &[Scenario<GlusterContext>] = &[
    scenario("one-brick", true, |_| {
        posix::run_workload(&Volume::start(&[Implementation::Lockstep])?.mount())
    }),
    scenario("two-replicas-of-ours", true, |_| {
        replicas([Implementation::Lockstep, Implementation::Lockstep], Setup::default())
    }),
    scenario("a-brick-that-was-dead", true, |_| {
        heals([Implementation::Lockstep, Implementation::Lockstep], Setup::default())
    }),
    scenario("a-brick-that-was-dead-beside-the-originals", true, |_| {
        heals([Implementation::GlusterFs, Implementation::Lockstep], Setup::default())
    }),
    scenario("ours-and-the-originals", true, |_| {
        replicas([Implementation::Lockstep, Implementation::GlusterFs], Setup::default())
    }),
    scenario("the-originals-and-ours", true, |_| {
        replicas([Implementation::GlusterFs, Implementation::Lockstep], Setup::default())
    }),
    scenario("bricks-change-hands", true, |_| swap_implementations()),
    scenario("one-brick-on-xfs", false, |_| on_file_system(Disk::Xfs, &[Implementation::Lockstep])),
    scenario("replicas-on-xfs", false, |_| {
        on_file_system(Disk::Xfs, &[Implementation::GlusterFs, Implementation::Lockstep])
    }),
    scenario("replicas-on-btrfs", false, |_| {
        on_file_system(Disk::Btrfs, &[Implementation::Lockstep, Implementation::GlusterFs])
    }),
    scenario("bricks-in-one-process", true, |_| share_a_process()),
    scenario("an-arbiter", true, |_| {
        arbitrated(
            [Implementation::Lockstep, Implementation::Lockstep, Implementation::Lockstep],
            Setup::default(),
        )
    }),
    scenario("an-arbiter-beside-the-originals", false, |_| {
        arbitrated(
            [Implementation::GlusterFs, Implementation::GlusterFs, Implementation::Lockstep],
            Setup::default(),
        )
    }),
    scenario("many-open-files", false, |_| open_many()),
    scenario("a-disk-that-fails", true, |_| lose_a_disk()),
    scenario("told-of-changes", false, |_| options::cache_invalidation(Implementation::Lockstep)),
    scenario("told-of-changes-by-the-original", false, |_| {
        options::cache_invalidation(Implementation::GlusterFs)
    }),
    scenario("healed-by-the-daemon", false, |_| {
        heals_by_itself([Implementation::Lockstep, Implementation::Lockstep], Setup::default())
    }),
    scenario("healed-by-the-daemon-beside-the-originals", false, |_| {
        heals_by_itself([Implementation::GlusterFs, Implementation::Lockstep], Setup::default())
    }),
    scenario("mixed-load", false, |_| mixed([Implementation::Lockstep, Implementation::Lockstep])),
    scenario("mixed-load-beside-the-originals", false, |_| {
        mixed([Implementation::GlusterFs, Implementation::Lockstep])
    }),
    scenario("pieces-of-files", false, |_| sharded_writes()),
    scenario("source-tree", false, |_| source_tree([Implementation::Lockstep, Implementation::Lockstep])),
    scenario("taken-over-under-load", false, |_| {
        switch_under_load(Implementation::GlusterFs, Implementation::Lockstep, Setup::default())
    }),
    scenario("handed-back-under-load", false, |_| {
        switch_under_load(Implementation::Lockstep, Implementation::GlusterFs, Setup::default())
    }),
    scenario("a-pool-taken-over-and-handed-back", false, |_| takeover::there_and_back("replica 2")),
    scenario("a-dispersed-pool-taken-over-and-handed-back", false, |_| {
        takeover::there_and_back("disperse 4 redundancy 1")
    }),
    scenario("pending-heals-taken-over", false, |_| takeover::pending_heals()),
    scenario("multiplexed-bricks-taken-over", false, |_| takeover::multiplexed()),
    scenario("processes-multiplexed-bricks", false, |_| processes::multiplexed_bricks()),
    scenario("processes-self-heal-daemon", false, |_| processes::self_heal_daemon()),
    scenario("processes-hooks", false, |_| processes::hooks(Implementation::Lockstep)),
    scenario("processes-hooks-of-the-original", false, |_| processes::hooks(Implementation::GlusterFs)),
    scenario("processes-brick-without-glusterd", false, |_| processes::brick_without_glusterd()),
    scenario("processes-new-uuid", false, |_| processes::new_identity()),
    scenario("processes-distributed-brick-is-reset", false, |_| processes::distributed_brick_is_reset()),
    scenario("trash-taken-over-and-handed-back", false, |_| trash::there_and_back()),
    scenario("needed-fragments-stay", false, |_| management::needed_fragments_stay()),
    scenario("server-quorum", false, |_| management::server_quorum(Implementation::Lockstep)),
    scenario("server-quorum-of-the-original", false, |_| {
        management::server_quorum(Implementation::GlusterFs)
    }),
    scenario("managed-groups", false, |_| management::managed_groups(Implementation::Lockstep)),
    scenario("managed-groups-of-the-original", false, |_| {
        management::managed_groups(Implementation::GlusterFs)
    }),
    scenario("options-have-classes", true, |_| options::have_classes()),
    scenario("options-while-served", true, |_| options_reach_mounted_clients(Implementation::Lockstep)),
    scenario("options-while-served-by-the-original", false, |_| {
        options_reach_mounted_clients(Implementation::GlusterFs)
    }),
    scenario("pool-of-ours", true, |_| bricks_outlive_glusterd(Implementation::Lockstep)),
    scenario("pool-of-the-originals", false, |_| bricks_outlive_glusterd(Implementation::GlusterFs)),
    Scenario {
        name: "logical-volumes",
        quick: false,
        needs: LOGICAL_VOLUMES,
        run: |context| logical_volumes::run(&context.segment),
    },
];

/// Runs the selected scenarios and returns whether none failed.
pub fn run(selection: &Selection) -> anyhow::Result<bool> {
    let scenarios = BRICKS.iter().chain(TRIALS).chain(CASES).chain(COMMANDS).chain(OF_SERVERS);
    let scenarios = scenarios
        .chain(bitrot::SCENARIOS)
        .chain(snapshots::SCENARIOS)
        .chain(geo::SCENARIOS)
        .chain(quota::SCENARIOS)
        .chain(thin_arbiter::SCENARIOS)
        .collect();
    run_all(scenarios, selection, Volumes::of_servers)
}

/// Runs scenarios in a private network. `start_volumes` creates the volumes for the shell cases.
pub(super) fn run_all(
    scenarios: Vec<&Scenario<GlusterContext>>,
    selection: &Selection,
    start_volumes: fn() -> anyhow::Result<Volumes>,
) -> anyhow::Result<bool> {
    if selection.list || !rustix::process::geteuid().is_root() {
        return scenario::run(scenarios, selection, || bail!("not root"));
    }
    // Use a shell's usual limit on open files, to test that servers raise it themselves.
    let files = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: Some(1024), ..files })?;
    let segment = Segment::enter()?;
    if let Some(packages) = &selection.gluster {
        version::replace(&segment, packages)?;
    }
    scenario::run(scenarios, selection, || {
        Ok(GlusterContext { segment, start_volumes, volumes: None, pools: None })
    })
}

/// After a POSIX workload, both replicas must have the same files, attributes and handles.
pub(super) fn replicas(implementations: [Implementation; 2], setup: Setup) -> anyhow::Result<()> {
    let volume = Volume::start_with(&implementations, setup)?;
    posix::run_workload(&volume.mount())?;
    volume.compare()
}

/// Runs the POSIX workload on bricks with this file system, and compares the replicas.
fn on_file_system(disk: Disk, implementations: &[Implementation]) -> anyhow::Result<()> {
    let volume = Volume::start_with(implementations, Setup { disk, ..Setup::default() })?;
    posix::run_workload(&volume.mount())?;
    if implementations.len() > 1 { volume.compare() } else { Ok(()) }
}

/// A changed volume option must take effect for a client that is already mounted.
fn options_reach_mounted_clients(implementation: Implementation) -> anyhow::Result<()> {
    let pool = Pool::joined(&[implementation])?;
    pool.run(
        0,
        "gluster --mode=script volume create v gluster-00-servers:/srv/b force; gluster volume start v",
    )?;
    pool.mount("v", Implementation::GlusterFs)?;
    for (option, becomes) in [
        ("features.read-only on", "! echo 1 > /mnt/v/f"),
        ("features.read-only off", "echo 2 > /mnt/v/f && [ $(cat /mnt/v/f) = 2 ]"),
        ("storage.create-mask 0700", "rm -f /mnt/v/g; touch /mnt/v/g; [ $(stat -c %a /mnt/v/g) = 600 ]"),
    ] {
        pool.run(0, &format!("gluster volume set v {option}"))?;
        let line = format!("for n in $(seq 100); do if {becomes}; then exit 0; fi; sleep 0.1; done; exit 1");
        pool.run_at_client(&line).with_context(|| option)?;
    }
    Ok(())
}

/// Checks that a brick can keep more files open than the `RLIMIT_NOFILE` that it inherited allows.
fn open_many() -> anyhow::Result<()> {
    const FILES: usize = 3000;
    let volume = Volume::start(&[Implementation::Lockstep])?;
    let path = |number: usize| volume.mount().join(number.to_string());
    let own = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: own.maximum, ..own })?;
    let files: Result<Vec<fs::File>, _> = (0..FILES).map(|number| fs::File::create(path(number))).collect();
    let written = files.and_then(|files| {
        files.iter().enumerate().try_for_each(|(number, mut file)| write!(file, "{number}"))
    });
    setrlimit(Resource::Nofile, own)?;
    written?;
    for number in [0, FILES - 1] {
        ensure!(
            fs::read_to_string(path(number))? == number.to_string(),
            "file {number} has the wrong content"
        );
    }
    Ok(())
}

/// One process serves two bricks, and one of them is detached while the other continues.
fn share_a_process() -> anyhow::Result<()> {
    let implementations = [Implementation::Lockstep, Implementation::Lockstep];
    let volume = Volume::start_with(&implementations, Setup { is_shared: true, ..Setup::default() })?;
    posix::run_workload(&volume.mount())?;
    volume.compare()?;
    volume.detach(1)?;
    fs::write(volume.mount().join("later"), "written to the other one")?;
    let found = shell(&volume.mount(), "cat later")?;
    ensure!(found == "written to the other one", "{found}");
    Ok(())
}

/// Checks that writes to a volume with an arbiter continue while a data brick is down, and that the arbiter
/// stores no file data.
pub(super) fn arbitrated(implementations: [Implementation; 3], setup: Setup) -> anyhow::Result<()> {
    let mut volume = Volume::start_with(&implementations, Setup { has_arbiter: true, ..setup })?;
    volume.wait_until_connected()?;
    load::mixed(&volume.mount())?;
    volume.kill_brick(1)?;
    shell(
        &volume.mount(),
        "mkdir meanwhile; echo new > meanwhile/f; dd if=/dev/urandom of=large bs=1M count=3 status=none",
    )?;
    volume.restart(&implementations)?;
    volume.heal()?;
    let sizes = volume.arbiter_bytes()?;
    ensure!(sizes == "0\n", "the arbiter has non-empty files, with these sizes:\n{sizes}");
    Ok(())
}

/// A brick whose disk fails must exit, and the client must continue with the other replica.
fn lose_a_disk() -> anyhow::Result<()> {
    let options = &[("storage/posix", "health-check-interval", "1")];
    let mut volume = Volume::start_with(
        &[Implementation::Lockstep, Implementation::Lockstep],
        Setup { options, ..Setup::default() },
    )?;
    fs::write(volume.mount().join("before"), "on both")?;
    volume.break_disk(1)?;
    volume.wait_for_exit(1)?;
    fs::write(volume.mount().join("after"), "on one")?;
    let found = shell(&volume.mount(), "cat before after")?;
    ensure!(found == "on bothon one", "{found}");
    Ok(())
}

/// The second brick is down while a client writes. The self-heal daemon alone must then heal it.
pub(super) fn heals_by_itself(implementations: [Implementation; 2], setup: Setup) -> anyhow::Result<()> {
    let mut volume = Volume::start_with(&implementations, setup)?;
    let before = "for d in 1 2 3; do mkdir d$d; for f in $(seq 20); do echo $d$f > d$d/f$f; done; done; mkfifo d1/pipe";
    let meanwhile = "rm -r d1; mkdir d1; mv d2/f1 d1/moved; chmod 640 d1/moved; echo new > d1/f1; ln d2/f2 d1/link; chmod 600 d1/link; ln -s f1 d1/soft
        for f in $(seq 20); do echo again >> d3/f$f; done; chmod 700 d3; chown 7:8 d3/f1; setfattr -n user.k -v v d3/f2
        dd if=/dev/urandom of=large bs=1M count=9 status=none; truncate -s 20M large; setfattr -n user.k -v v d3";
    shell(&volume.mount(), before)?;
    lose_second_brick(&mut volume)?;
    shell(&volume.mount(), meanwhile)?;
    volume.restart(&implementations)?;
    volume.heal_by_daemon()
}

fn mixed(implementations: [Implementation; 2]) -> anyhow::Result<()> {
    let volume = Volume::start(&implementations)?;
    load::mixed(&volume.mount())?;
    volume.compare()
}

/// Several processes write to one sharded file (`features.shard`), whose size the client derives from the
/// bricks' replies.
fn sharded_writes() -> anyhow::Result<()> {
    let options = &[("features/shard", "shard-block-size", "4MB")];
    let volume = Volume::start_with(&[Implementation::Lockstep], Setup { options, ..Setup::default() })?;
    let script = "for n in $(seq 0 7); do dd if=/dev/urandom of=part$n bs=64k count=40 status=none; done
        for n in $(seq 0 7); do
            (for k in $(seq 0 39); do
                dd if=part$n of=whole bs=64k count=1 skip=$k seek=$((k * 8 + n)) conv=notrunc status=none
            done) &
        done; wait
        test $(stat -c %s whole) = $((320 * 65536))
        for n in $(seq 0 7); do
            for k in $(seq 0 39); do dd if=whole bs=64k count=1 skip=$((k * 8 + n)) status=none; done | cmp - part$n
        done
        truncate -s 9M whole; test $(stat -c %s whole) = $((9 << 20)); rm whole part*; test -z \"$(ls)\"";
    shell(&volume.mount(), script).map(drop)
}

fn source_tree(implementations: [Implementation; 2]) -> anyhow::Result<()> {
    /// The time limit for the test script, which compiles code on the volume. That is slow on a busy machine.
    const TIMEOUT: Duration = Duration::from_secs(600);
    let volume = Volume::start(&implementations)?;
    let local = tempfile::tempdir()?;
    let mut script = Command::new("bash");
    script.args(["-euc", include_str!("gluster_servers/tree.sh"), "tree"]).arg(local.path());
    let finished = finish(script.current_dir(volume.mount()), TIMEOUT)?;
    ensure!(finished.status == Some(0), "{}{}", finished.stdout, finished.stderr);
    volume.compare()
}

/// Kills the test volume's second brick once the client is connected to all bricks. The mount comes up as
/// soon as one brick is connected, and that could be the one to be killed.
fn lose_second_brick(volume: &mut Volume) -> anyhow::Result<()> {
    volume.wait_until_connected()?;
    volume.kill_brick(1)
}

/// The second brick is down while a client writes. Lookups by a client must then heal it.
pub(super) fn heals(implementations: [Implementation; 2], setup: Setup) -> anyhow::Result<()> {
    let mut volume = Volume::start_with(&implementations, setup)?;
    let before = "mkdir d; echo old > d/changed; echo old > d/removed; setfattr -n user.old -v 1 d/changed";
    let meanwhile = "echo new > d/changed; chmod 640 d/changed; setfattr -x user.old d/changed; rm d/removed
        setfattr -n user.new -v 2 d/changed; echo new > d/made; mkdir d/below; ln -s made d/link";
    shell(&volume.mount(), before)?;
    lose_second_brick(&mut volume)?;
    shell(&volume.mount(), meanwhile)?;
    volume.restart(&implementations)?;
    volume.heal()
}

/// Each implementation must serve a brick that the other has written.
fn swap_implementations() -> anyhow::Result<()> {
    let mut volume = Volume::start(&[Implementation::GlusterFs, Implementation::Lockstep])?;
    posix::run_workload(&volume.mount())?;
    let before = volume.contents()?;
    ensure!(before.lines().count() > 5, "the workload left too few files:\n{before}");
    volume.restart(&[Implementation::Lockstep, Implementation::GlusterFs])?;
    let after = volume.contents()?;
    ensure!(before == after, "before:\n{before}\nafter:\n{after}");
    fs::write(volume.mount().join("later"), "written after the exchange")?;
    volume.compare()
}

/// Replaces the brick processes of a two-brick volume one at a time, from implementation `from` to `to`,
/// while a client appends lines to files. The client must see no error and lose no line.
pub(super) fn switch_under_load(
    from: Implementation,
    to: Implementation,
    setup: Setup,
) -> anyhow::Result<()> {
    let mut volume = Volume::start_with(&[from, from], setup)?;
    let mut written = 0;
    for number in 0..2 {
        let mount = volume.mount();
        let stop = AtomicBool::new(false);
        written = std::thread::scope(|scope| {
            let writer = scope.spawn(|| write_lines(&mount, written, &stop));
            let exchanged = volume.switch_brick(number, to);
            stop.store(true, Ordering::Relaxed);
            let written = writer.join().expect("no panic");
            exchanged.and(written)
        })?;
        // The next brick may go down only after this one is healed.
        volume.heal()?;
    }
    let found = shell(&volume.mount(), "cat lines-* | sort -n | uniq | wc -l")?;
    ensure!(found.trim().parse() == Ok(written), "{written} lines were written, {} are there", found.trim());
    Ok(())
}

/// A client keeps working while every `glusterd` restarts, and the brick processes stay the same.
fn bricks_outlive_glusterd(implementation: Implementation) -> anyhow::Result<()> {
    let pool = Pool::joined(&[implementation, implementation])?;
    let bricks = "gluster-00-servers:/srv/brick gluster-01-servers:/srv/brick";
    pool.run(0, &format!("gluster --mode=script volume create v replica 2 {bricks}"))?;
    pool.run(0, "gluster volume start v")?;
    pool.mount("v", Implementation::GlusterFs)?;
    let processes = "gluster volume status v | grep -o 'Brick.* Y .*'";
    let before = pool.run(0, processes)?;
    for server in 0..2 {
        pool.stop_glusterd(server)?;
    }
    pool.run_at_client("echo alone >/mnt/v/file; cat /mnt/v/file")?;
    for server in 0..2 {
        pool.start_glusterd(server, implementation)?;
    }
    pool.wait_for(0, "[ $(gluster pool list | grep -c ' *Connected') = 2 ]")?;
    let after = pool.run(0, processes)?;
    ensure!(before == after, "before:\n{before}after:\n{after}");
    pool.run(1, "grep alone /srv/brick/file").map(drop)
}

/// Appends consecutive numbers to several files, syncing each, until `stop` is set. Returns the next number.
fn write_lines(directory: &Path, first: u64, stop: &AtomicBool) -> anyhow::Result<u64> {
    /// The number of files to which the numbers are appended in rotation.
    const FILES: u64 = 5;
    let mut number = first;
    while !stop.load(Ordering::Relaxed) {
        let path = directory.join(format!("lines-{}", number % FILES));
        let mut file = fs::File::options().create(true).append(true).open(&path)?;
        writeln!(file, "{number}")
            .and_then(|()| file.sync_all())
            .with_context(|| format!("line {number}"))?;
        number += 1;
    }
    Ok(number)
}

/// Runs a shell script in a directory and returns its standard output.
fn shell(directory: &Path, script: &str) -> anyhow::Result<String> {
    output(Command::new("sh").arg("-euc").arg(script).current_dir(directory))
}
