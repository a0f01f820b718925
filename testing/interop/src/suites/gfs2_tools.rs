//! Compares the output and exit statuses of Lockstep's GFS2 tools with gfs2-utils, and tests the mount daemon
//! with shell scripts. The unit tests of `gfs2-tools` compare the file systems byte for byte.

use std::fs::File;
use std::io::{ErrorKind, Write};
use std::os::unix::fs::{FileExt, chown, symlink};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, ensure};
use fixtures::subprocess::{finish, output};
use tempfile::TempDir;

use crate::lockstep;
use crate::loop_device::LoopDevice;
use crate::scenario::{self, Need, Scenario, Selection};
use crate::uml::Segment;

const MKFS: &str = "mkfs.gfs2";
const TUNE: &str = "tunegfs2";

/// The byte offset of the GFS2 superblock on the device.
const SUPERBLOCK_OFFSET: u64 = 65_536;
const SUPERBLOCK_BYTES: usize = 512;

const SCENARIOS: &[Scenario<TempDir>] = &[
    Scenario {
        name: "mkfs-words",
        quick: true,
        needs: &[Need::Program(MKFS), Need::Personality(MKFS)],
        run: mkfs_output,
    },
    Scenario {
        name: "mkfs-fsck",
        quick: true,
        needs: &[Need::Program("fsck.gfs2"), Need::Personality(MKFS)],
        run: mkfs_fsck,
    },
    Scenario {
        name: "tunegfs2-words",
        quick: true,
        needs: &[Need::Program(TUNE), Need::Personality(TUNE)],
        run: tunegfs2_output,
    },
    Scenario {
        name: "grow-and-jadd-words",
        quick: true,
        needs: &[Need::Program("gfs2_grow"), Need::Personality("gfs2_grow")],
        run: grow_and_jadd_output,
    },
    Scenario { name: "quota-and-freeze", quick: true, needs: MOUNTS, run: quota_and_freeze },
    Scenario {
        name: "the-daemon-dies",
        quick: true,
        needs: MOUNTS,
        run: |scratch| script(scratch, include_str!("gfs2_tools/daemon_dies.sh")),
    },
    Scenario {
        name: "the-daemon-is-told-to-end",
        quick: true,
        needs: MOUNTS,
        run: |scratch| script(scratch, include_str!("gfs2_tools/sigterm.sh")),
    },
    Scenario {
        name: "the-daemon-is-upgraded",
        quick: true,
        needs: MOUNTS,
        run: |scratch| script(scratch, include_str!("gfs2_tools/upgrade.sh")),
    },
    Scenario {
        name: "discard-and-fstrim",
        quick: true,
        needs: MOUNTS,
        run: |scratch| script(scratch, include_str!("gfs2_tools/discard.sh")),
    },
    Scenario {
        name: "the-disk-gets-full",
        quick: true,
        needs: MOUNTS,
        run: |scratch| script(scratch, include_str!("gfs2_tools/disk_full.sh")),
    },
    Scenario {
        name: "below-another-root",
        quick: true,
        needs: MOUNTS,
        run: |scratch| script(scratch, include_str!("gfs2_tools/rescue.sh")),
    },
    Scenario {
        name: "the-namespace-ends",
        quick: true,
        needs: MOUNTS,
        run: |scratch| script(scratch, include_str!("gfs2_tools/namespace_ends.sh")),
    },
];

const MOUNTS: &[Need] =
    &[Need::Root, Need::Path("/dev/fuse"), Need::Program("fsck.gfs2"), Need::Personality("mount.gfs2")];

/// Runs the selected scenarios of the `gfs2-tools` suite, and returns whether all passed.
pub fn run(selection: &Selection) -> anyhow::Result<bool> {
    if !selection.list && rustix::process::geteuid().is_root() {
        // A private mount namespace makes all mounts disappear when this process exits.
        Segment::enter()?;
    }
    scenario::run(SCENARIOS, selection, || Ok(tempfile::tempdir()?))
}

/// Pairs of standard input and arguments for mkfs.gfs2. `image` is a 200 MiB file, `link` a symbolic link to
/// it, and `empty` an empty file.
const MKFS_LINES: &[(&str, &str)] = &[
    ("y\n", "-p lock_nolock image"),
    ("n\n", "-p lock_nolock image"),
    ("what?\nY\n", "-p lock_nolock image"),
    ("", "-p lock_nolock image"),
    ("", "-O -t pacemaker:pcmk -j 2 image"),
    ("", "-O -t pacemaker:pcmk -j 3 image"),
    ("", "-Oqt pacemaker:pcmk image"),
    ("", "-O -K -p lock_nolock link"),
    ("", "-O -p lock_nolock image 10000"),
    ("", "-O -p lock_nolock image 10"),
    ("", "-O -p lock_nolock image 100000"),
    ("", "-O -p lock_nolock image 1000 100"),
    ("", "-O -p lock_nolock empty"),
    ("", "-O -p lock_nolock absent"),
    ("", "-O -p lock_nolock ."),
    ("", "-O image"),
    ("", "-O -t pcmk image"),
    ("", "-O -t a:b:c image"),
    ("", "-O -p lock image"),
    ("", "-O -p lock_nolock -b 777 image"),
    ("", "-O -p lock_nolock -b 8192 image"),
    ("", "-O -p lock_nolock -J 1 image"),
    ("", "-O -p lock_nolock -J 90 -j 2 image"),
    ("", "-O -p lock_nolock -j 0 image"),
    ("", "-O -p lock_nolock -j -3 image"),
    ("", "-O -p lock_nolock -c 100 image"),
    ("", "-O -p lock_nolock -r 10 image"),
    ("", "-O -p lock_nolock -o sunit=64k image"),
    ("", "-O -p lock_nolock -o sunit=64k,swidth=100k image"),
    ("", "-O -p lock_nolock -o format=1900 image"),
    ("", "-o help"),
    ("", "-o nonsense=1 image"),
    ("", "-h"),
    ("", "-x"),
    ("", "-b"),
    ("", ""),
];

/// The tunegfs2 command lines whose results are compared between gfs2-utils and Lockstep. They run in this
/// order on one file system.
const TUNE_LINES: &[&str] = &[
    "-l image",
    "image",
    "-L alpha:beta image",
    "-L a:b image",
    "-l image",
    "-L ab image",
    "-L a:b:c image",
    "-U 1111AAAA-2222-3333-4444-555555555556 image",
    "-o lockproto=lock_nolock image",
    "-o locktable= image",
    "-o lockproto=lock_dlm,locktable=c:d image",
    "-o lockproto=nonsense image",
    "-L a:b -o locktable=c:d image",
    "-r 1801 image",
    "-r 1802 image",
    "-r 1803 image",
    "image -l",
    "-l empty",
    "-l absent",
    "-h",
    "-V",
    "-x image",
    "-L",
    "-l",
    "-l image empty",
    "",
];

/// The gfs2_grow command lines whose results are compared between gfs2-utils and Lockstep with nothing
/// mounted. The `gfs2` test suite covers a mounted file system.
const GROW_LINES: &[&str] = &[
    "",
    "-h",
    "-x",
    "-D",
    "folder",
    "-q folder",
    "absent",
    "-T image",
    "image folder",
    "-v image",
    "-D 100 -T image",
];
const JADD_LINES: &[&str] = &[
    "",
    "-h",
    "-x",
    "-j",
    "folder",
    "absent",
    "image",
    "folder image",
    "-j 0 folder",
    "-J 31 folder",
    "-J 1025 folder",
    "-c 0 folder",
    "-c 65 folder",
    "-j 2 -J 64 -c 4 -q folder",
];

/// Creates the files `image`, `empty` and `link` in one implementation's working directory.
fn create_files(scratch: &Path) -> anyhow::Result<()> {
    std::fs::create_dir_all(scratch)?;
    for (name, bytes) in [("image", 200 << 20), ("empty", 0)] {
        File::create(scratch.join(name))?.set_len(bytes)?;
    }
    if !scratch.join("link").is_symlink() {
        symlink("image", scratch.join("link"))?;
    }
    Ok(())
}

/// Runs a command with the arguments `line` and the input `typed`, and returns its output and exit status as
/// one text.
fn transcript(mut command: Command, scratch: &Path, line: &str, typed: &str) -> anyhow::Result<String> {
    command.args(line.split_whitespace()).current_dir(scratch);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut program = command.spawn()?;
    // The program may exit without reading its input.
    let _ = program.stdin.take().context("piped")?.write_all(typed.as_bytes());
    let output = program.wait_with_output()?;
    let [stdout, stderr] =
        [output.stdout, output.stderr].map(|text| String::from_utf8_lossy(&text).into_owned());
    let combined = format!("{stdout}-- stderr\n{stderr}-- {}\n", output.status);
    Ok(combined.replace(&scratch.display().to_string(), "FOLDER"))
}

/// Runs `program` from gfs2-utils and from Lockstep, with the arguments `line` and the standard input
/// `typed`. Fails unless output and exit status are identical.
fn compare(scratch: &TempDir, program: &str, line: &str, typed: &str) -> anyhow::Result<()> {
    let mut original = Command::new(format!("/usr/sbin/{program}"));
    original.arg0(program);
    let theirs = transcript(original, &scratch.path().join("theirs"), line, typed)?;
    let ours = transcript(lockstep::personality(program), &scratch.path().join("ours"), line, typed)?;
    ensure!(theirs == ours, "{program} {line}: the original says\n{theirs}\nand ours\n{ours}");
    Ok(())
}

fn mkfs_output(scratch: &mut TempDir) -> anyhow::Result<()> {
    const UUID: &str = "-U 11111111-2222-3333-4444-555555555555";
    for (typed, line) in MKFS_LINES {
        for side in ["theirs", "ours"] {
            create_files(&scratch.path().join(side))?;
        }
        compare(scratch, MKFS, &format!("{UUID} {line}"), typed)?;
    }
    compare(scratch, MKFS, "-O -p lock_nolock -U nonsense image", "")
}

fn grow_and_jadd_output(scratch: &mut TempDir) -> anyhow::Result<()> {
    for side in ["theirs", "ours"] {
        create_files(&scratch.path().join(side))?;
        std::fs::create_dir(scratch.path().join(side).join("folder"))?;
    }
    let lines = GROW_LINES.iter().map(|line| ("gfs2_grow", line));
    let lines = lines.chain(JADD_LINES.iter().map(|line| ("gfs2_jadd", line)));
    lines.into_iter().try_for_each(|(program, line)| compare(scratch, program, line, ""))
}

fn mkfs_fsck(scratch: &mut TempDir) -> anyhow::Result<()> {
    let image = scratch.path().join("checked");
    for options in
        ["-p lock_nolock", "-t a:b -j 3 -b 1024", "-p lock_nolock -b 512", "-p lock_nolock -r 32 -J 16"]
    {
        File::create(&image)?.set_len(300 << 20)?;
        output(lockstep::personality(MKFS).args(["-O", "-q"]).args(options.split(' ')).arg(&image))?;
        let found = output(Command::new("/usr/sbin/fsck.gfs2").arg("-nq").arg(&image))?;
        ensure!(found.is_empty(), "mkfs.gfs2 {options}: fsck.gfs2 says\n{found}");
    }
    Ok(())
}

/// Reads the superblock of `image`, zeroing the bytes after each name's NUL, where gfs2-utils leaves remnants
/// of a longer name.
fn superblock(scratch: &Path) -> anyhow::Result<[u8; SUPERBLOCK_BYTES]> {
    let mut bytes = [0; SUPERBLOCK_BYTES];
    File::open(scratch.join("image"))?.read_exact_at(&mut bytes, SUPERBLOCK_OFFSET)?;
    for name in [96..160, 160..224] {
        bytes[name].iter_mut().skip_while(|byte| **byte != 0).for_each(|byte| *byte = 0);
    }
    Ok(bytes)
}

fn tunegfs2_output(scratch: &mut TempDir) -> anyhow::Result<()> {
    let [theirs, ours] = ["theirs", "ours"].map(|side| scratch.path().join(side));
    create_files(&theirs)?;
    create_files(&ours)?;
    let image = theirs.join("image");
    output(
        lockstep::personality(MKFS)
            .args(["-O", "-q", "-t", "pacemaker:pcmk", "-o", "format=1801"])
            .arg(&image),
    )?;
    std::fs::copy(&image, ours.join("image"))?;
    for line in TUNE_LINES {
        compare(scratch, TUNE, line, "")?;
        ensure!(
            superblock(&theirs)? == superblock(&ours)?,
            "tunegfs2 {line}: the superblocks are not the same"
        );
    }
    Ok(())
}

/// A mounted file system that is thawed and unmounted on drop.
struct Mounted {
    directory: PathBuf,
    /// The `LOCKSTEP_RUN` directory, which holds the daemon's control socket.
    run: PathBuf,
    device: LoopDevice,
}

impl Mounted {
    fn new(scratch: &Path, image: &Path, options: &str) -> anyhow::Result<Self> {
        let directory = scratch.join("mounted");
        let run = scratch.join("run");
        std::fs::create_dir_all(&directory)?;
        let mounted = Self { directory, run, device: LoopDevice::bind(image)? };
        mounted.mount(options)?;
        Ok(mounted)
    }

    fn mount(&self, options: &str) -> anyhow::Result<()> {
        let mut mount = lockstep::personality("mount.gfs2");
        mount.env("LOCKSTEP_RUN", &self.run).arg(self.device.path()).arg(&self.directory);
        output(mount.args(["-o", options])).map(drop)
    }

    /// Runs `lockstep gfs2` with the arguments `line`, replacing `MOUNT` with the mount point.
    fn gfs2(&self, line: &str) -> anyhow::Result<String> {
        let mut command = lockstep::personality("gfs2");
        let words = line
            .split(' ')
            .map(|word| if word == "MOUNT" { self.directory.as_os_str() } else { word.as_ref() });
        output(command.env("LOCKSTEP_RUN", &self.run).args(words))
    }
}

impl Drop for Mounted {
    fn drop(&mut self) {
        // Unmounting a frozen file system would leave its writers blocked.
        let _ = self.gfs2("thaw MOUNT");
        let _ = output(Command::new("umount").arg(&self.directory));
    }
}

fn image(scratch: &TempDir) -> anyhow::Result<PathBuf> {
    let image = scratch.path().join("in-use");
    File::create(&image)?.set_len(200 << 20)?;
    output(lockstep::personality(MKFS).args(["-O", "-q", "-p", "lock_nolock"]).arg(&image))?;
    Ok(image)
}

/// Checks that `fsck.gfs2 -n` finds no errors. `when` labels the failure message.
fn fsck(image: &Path, when: &str) -> anyhow::Result<()> {
    let found = output(Command::new("/usr/sbin/fsck.gfs2").arg("-nq").arg(image))?;
    ensure!(found.is_empty(), "{when}: fsck.gfs2 says\n{found}");
    Ok(())
}

/// Runs a bash script that mounts a new file system, then checks the result with fsck.gfs2.
fn script(scratch: &mut TempDir, script: &str) -> anyhow::Result<()> {
    const TIMEOUT: Duration = Duration::from_secs(120);
    let image = image(scratch)?;
    let directory = scratch.path().join("mounted");
    std::fs::create_dir_all(&directory)?;
    let device = LoopDevice::bind(&image)?;
    let mut bash = Command::new("bash");
    bash.args(["-euc", script, "script"]).arg(fixtures::program()).arg(device.path()).arg(directory);
    let finished = finish(bash.env("LOCKSTEP_RUN", scratch.path().join("run")), TIMEOUT)?;
    ensure!(finished.status == Some(0), "{}{}", finished.stdout, finished.stderr);
    fsck(&image, "unmounted")
}

fn quota_and_freeze(scratch: &mut TempDir) -> anyhow::Result<()> {
    const USER: u32 = 4711;
    let image = image(scratch)?;
    let mounted = Mounted::new(scratch.path(), &image, "quota=off")?;
    let file = mounted.directory.join("file");
    File::create(&file)?;
    chown(&file, Some(USER), None)?;
    std::fs::write(&file, vec![1; 1 << 20])?;
    mounted.mount("remount,quota=on")?;
    let message = mounted.gfs2("quota check MOUNT").map_or_else(|why| why.to_string(), |_| String::new());
    ensure!(
        message.contains("user 4711: 0 bytes"),
        "usage was not accounted, but `quota check` prints {message:?}"
    );
    mounted.gfs2("quota check MOUNT --repair")?;
    mounted.gfs2("quota check MOUNT")?;
    mounted.gfs2("quota limit MOUNT --user 4711 2M")?;
    let refused = std::fs::write(mounted.directory.join("file"), vec![1; 3 << 20]).err();
    ensure!(
        refused.as_ref().is_some_and(|why| why.kind() == ErrorKind::QuotaExceeded),
        "3 of 2 MiB: {refused:?}"
    );
    let listed = mounted.gfs2("quota list MOUNT --user 4711")?;
    ensure!(listed.contains("2.0 MiB"), "the limit is not listed:\n{listed}");
    mounted.gfs2("quota check MOUNT")?;

    mounted.gfs2("freeze MOUNT")?;
    ensure!(
        mounted.gfs2("freeze MOUNT").is_err_and(|why| why.to_string().contains("frozen already")),
        "frozen twice"
    );
    fsck(&image, "frozen")?;
    let late = mounted.directory.join("late");
    let writer = std::thread::spawn(move || std::fs::write(late, "late"));
    std::thread::sleep(Duration::from_millis(300));
    ensure!(!writer.is_finished(), "a write completed on a frozen file system");
    mounted.gfs2("thaw MOUNT")?;
    writer.join().expect("writing does not panic")?;
    drop(mounted);
    fsck(&image, "unmounted")
}
