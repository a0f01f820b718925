//! Several servers work on the same files of one GFS2 while a fault is injected. The combined history must be
//! linearizable, fsck.gfs2 must find no errors, and the kernel's GFS2 must be able to read everything.

mod faults;
mod stage;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::process::Command;

use history::Kind;

use crate::kernel_reader::KernelReader;
use crate::scenario::{self, Need, Scenario, Selection};
use crate::uml::KERNEL;
use faults::FAULTS;

pub use faults::{Fault, NOTHING};
pub use stage::{Stage, TestPlan};

const NEEDS: &[Need] = &[
    Need::Root,
    Need::Path("/dev/fuse"),
    Need::Program("losetup"),
    Need::Program("fsck.gfs2"),
    Need::Path(KERNEL),
    Need::Path("/dev/net/tun"),
    Need::Personality("mount.gfs2"),
    Need::Personality("crm"),
];

const ALL: &[Kind] = &[Kind::Data, Kind::Mapped, Kind::Log, Kind::Names, Kind::Listing, Kind::Locks];

/// What a shared GFS2 test scenario can reuse from the previous one: the running test cluster, and the
/// machine that reads the cluster's disk image with the kernel's GFS2.
#[derive(Default)]
struct Reusable {
    stage: Option<Stage>,
    reader: Option<KernelReader>,
}

/// Defines a test scenario in which several servers work on the same files, and no fault is injected.
macro_rules! together {
    ($name:literal, $quick:literal, $nodes:literal, $kinds:expr) => {
        Scenario {
            name: $name,
            quick: $quick,
            needs: NEEDS,
            run: |left| run_scenario(left, &TestPlan { nodes: $nodes, kinds: $kinds, fault: &NOTHING }),
        }
    };
}

/// Defines a test scenario in which several nodes work on one GFS2 while a fault is injected. The fault is
/// the entry of [`FAULTS`] whose name is a prefix of the scenario's name.
macro_rules! breaks {
    ($name:literal, $quick:literal, $nodes:literal) => {
        breaks!($name, $quick, $nodes, ALL)
    };
    ($name:literal, $quick:literal, $nodes:literal, $kinds:expr) => {
        Scenario {
            name: $name,
            quick: $quick,
            needs: NEEDS,
            run: |left| {
                let fault = FAULTS.iter().find(|fault| $name.starts_with(fault.name));
                let fault = fault.ok_or_else(|| anyhow::anyhow!("there is no such fault"))?;
                run_scenario(left, &TestPlan { nodes: $nodes, kinds: $kinds, fault })
            },
        }
    };
}

const SCENARIOS: &[Scenario<Reusable>] = &[
    together!("data", true, 2, &[Kind::Data]),
    together!("mapped", true, 2, &[Kind::Mapped]),
    together!("log", false, 2, &[Kind::Log]),
    together!("names", true, 2, &[Kind::Names]),
    together!("listing", false, 2, &[Kind::Listing]),
    together!("locks", true, 2, &[Kind::Locks]),
    Scenario { name: "submounts", quick: true, needs: NEEDS, run: submounts },
    Scenario { name: "synchronous-writes", quick: true, needs: NEEDS, run: synchronous_writes },
    Scenario {
        name: "system-calls",
        quick: true,
        needs: &[Need::All(NEEDS), Need::Program("python3"), Need::Program("chattr")],
        run: system_calls,
    },
    Scenario {
        name: "stale-sizes",
        quick: true,
        needs: &[Need::All(NEEDS), Need::Program("python3")],
        run: stale_sizes,
    },
    Scenario { name: "copy-beside-its-original", quick: true, needs: NEEDS, run: copy_beside_its_original },
    together!("two-nodes", false, 2, ALL),
    breaks!("power-cut-of-one-of-two", false, 2),
    breaks!("hung-server-of-two", false, 2),
    together!("three-nodes", true, 3, ALL),
    breaks!("grows", true, 3),
    // No workloads that unlink: fsck.gfs2 would report the copy's unlinked inodes.
    breaks!("frozen", true, 3, &[Kind::Data, Kind::Mapped, Kind::Log, Kind::Locks]),
    breaks!("power-cut", true, 3),
    breaks!("killed-server", false, 3),
    breaks!("mount-killed", false, 3),
    breaks!("workers-killed", true, 3),
    breaks!("workers-upgraded", false, 3),
    breaks!("restart-during-recovery", false, 3),
    breaks!("restart-while-frozen", false, 3, &[Kind::Data, Kind::Mapped, Kind::Log, Kind::Locks]),
    breaks!("cluster-daemon-killed", false, 3),
    breaks!("hung-server", false, 3),
    breaks!("short-pause", false, 3),
    breaks!("cables-pulled", false, 3),
    breaks!("partition", false, 3),
    breaks!("one-way-partition", false, 3),
    breaks!("frames-are-lost", false, 3),
    breaks!("late-frames", false, 3),
    breaks!("clock-jumps", false, 3),
    breaks!("comes-back", false, 3),
    breaks!("leaves-and-joins", false, 3),
    breaks!("no-quorum", false, 3),
    breaks!("all-lose-power", false, 3),
    together!("four-nodes", false, 4, ALL),
    breaks!("power-cut-of-one-of-four", false, 4),
    breaks!("disk-fails", false, 3),
    breaks!("slow-fencing", false, 2),
    breaks!("failing-fencing", false, 2),
    together!("sixteen-nodes", false, 16, ALL),
    breaks!("power-cut-of-one-of-sixteen", false, 16),
];

/// Runs the selected scenarios of the `gfs2-shared` suite, and returns whether all passed.
pub fn run(selection: &Selection) -> anyhow::Result<bool> {
    scenario::run(SCENARIOS, selection, || Ok(Reusable::default()))
}

fn formatted_pair(left: &mut Reusable) -> anyhow::Result<Stage> {
    let plan = TestPlan { nodes: 2, kinds: &[], fault: &NOTHING };
    let stage = left.stage.take().filter(|stage| stage.is_for(&plan)).unwrap_or_else(|| Stage::up(&plan));
    stage.format(8).map(|()| stage)
}

fn copy_beside_its_original(left: &mut Reusable) -> anyhow::Result<()> {
    let stage = formatted_pair(left)?;
    stage.lab.add_disk("a", "copy", "/dev/xvdz");
    stage.mount(0);
    let copy = "cat $(findmnt -no SOURCE /clustered) > /dev/xvdz && mkdir /copy && timeout 20 mount -t gfs2 /dev/xvdz /copy";
    let refusal = stage.lab.expect_status("a", copy, 32);
    anyhow::ensure!(refusal.contains("another device with the lock table"), "{refusal}");
    stage.lab.inside(
        "a",
        "mount -t gfs2 -o locktable=lab:copy /dev/xvdz /copy && touch /copy/a /clustered/b && umount /copy",
    );
    stage.unmount(0);
    Ok(())
}

/// The data of a small file lies in its dinode, so only a commit brings it to the disk.
fn synchronous_writes(left: &mut Reusable) -> anyhow::Result<()> {
    let stage = formatted_pair(left)?;
    let cases = [
        ("rw", "touch flagged && chattr +S flagged && echo $text >>flagged"),
        ("rw", "setfattr -n user.name -v $text flagged"),
        ("rw", "echo $text | dd of=a oflag=dsync"),
        ("rw", "echo $text | dd of=b oflag=sync"),
        ("sync", "echo $text >c"),
        ("dirsync", "mkdir $text"),
    ];
    for (number, (options, script)) in cases.into_iter().enumerate() {
        stage.mount_with(0, options);
        let text = format!("synchronous-{number}");
        stage.lab.inside("a", &format!("cd /clustered && text={text} && {script}"));
        let is_durable = Command::new("grep").args(["-qF", &text]).arg(stage.disk()).status()?.success();
        stage.unmount(0);
        anyhow::ensure!(is_durable, "with -o {options}, `{script}` did not reach the disk");
    }
    left.stage = Some(stage);
    Ok(())
}

/// Runs the checks of the `gfs2` suite's system calls on a shared mount.
fn system_calls(left: &mut Reusable) -> anyhow::Result<()> {
    let stage = formatted_pair(left)?;
    [0, 1].iter().for_each(|node| stage.mount_with(*node, "relatime"));
    let install = format!("cat >/run/calls.py <<'END'\n{}END", super::gfs2::calls::CHECKS);
    ["a", "b"].iter().for_each(|server| drop(stage.lab.inside(server, &install)));
    let run = |server: &str, directory: &str, checks: &str| {
        let script =
            format!("cd /clustered && mkdir -p {directory} && python3 /run/calls.py {directory} {checks}");
        stage.lab.inside(server, &script);
    };
    run("a", "data", "unsynced_data change_times access_times trim_ranges");
    run("a", "bits", "set_id_after_writes set_id_after_resizing");
    run("a", "flags", "protected_files");
    run("a", "handles", "save_handles");
    run("b", "handles", "open_handles");
    stage.unmount(1);
    stage.lab.inside("a", "fallocate --length 220M /clustered/most");
    run("a", "full", "full_disk");
    stage.unmount(0);
    left.stage = Some(stage);
    Ok(())
}

/// FUSE does not refresh a file's size for a page fault, or for the cleanup after a failed write.
fn stale_sizes(left: &mut Reusable) -> anyhow::Result<()> {
    let stage = formatted_pair(left)?;
    [0, 1].iter().for_each(|node| stage.mount(*node));
    let on = |server: &str, script: &str| stage.lab.inside(server, &format!("cd /clustered && {script}"));
    on("a", &format!("cat >/run/stale_size.py <<'END'\n{}END", include_str!("gfs2_shared/stale_size.py")));
    std::thread::scope(|scope| {
        scope.spawn(|| on("a", "timeout 60 python3 /run/stale_size.py"));
        on("a", "timeout 60 sh -c 'until [ -e /run/opened ]; do sleep 0.1; done'");
        on(
            "b",
            "for name in failing remapped faulting grown; do head -c 8192 /dev/zero | tr '\\0' b >>$name; done",
        );
        on(
            "b",
            "for size in 16M 1M 64K; do while fallocate -l $size $(mktemp -p .); do :; done; done; sync .",
        );
        on("a", "touch /run/appended");
    });
    [0, 1].iter().for_each(|node| stage.unmount(*node));
    left.stage = Some(stage);
    Ok(())
}

/// Another node's renames are seen at once, of directories too, and with default options they detach no mount.
fn submounts(left: &mut Reusable) -> anyhow::Result<()> {
    let stage = formatted_pair(left)?;
    stage.mount(0);
    stage.mount_with(1, "nosubmounts");
    let on = |server: &str, script: &str| stage.lab.inside(server, &format!("cd /clustered && {script}"));
    on("a", "mkdir -p point old/inner && mount -t tmpfs below point");
    on("b", "ls -lR && test -d old/inner && test ! -e new && touch file");
    on("a", "mv old new");
    on("b", "test -d new/inner && test ! -e old");
    on("a", "test -e file && mountpoint point && umount point");
    [0, 1].iter().for_each(|node| stage.unmount(*node));
    left.stage = Some(stage);
    Ok(())
}

/// Runs one shared GFS2 test on the cluster in `left`, or on a new one if that does not suit the plan. The
/// cluster is kept for the next test only if this one passes.
fn run_scenario(left: &mut Reusable, course: &TestPlan) -> anyhow::Result<()> {
    let result = catch_unwind(AssertUnwindSafe(|| {
        let stage = left.stage.take().filter(|stage| stage.is_for(course));
        let stage = stage.unwrap_or_else(|| Stage::up(course));
        (stage.run(course), stage)
    }));
    let (summary, stage) =
        result.map_err(|_| anyhow::anyhow!("the scenario panicked; see the message above"))?;
    let summary = summary.inspect_err(|_| stage.print_logs())?;
    println!("    {} operations, {} with unknown outcome", summary.done, summary.unknown);
    let reader = match &mut left.reader {
        Some(reader) => reader,
        none => none.insert(KernelReader::start()?),
    };
    reader.read(stage.disk())?;
    left.stage = Some(stage);
    Ok(())
}
