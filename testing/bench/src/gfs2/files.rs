//! The file system workloads of `bench gfs2`.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Instant;

use anyhow::{Context, ensure};

use super::contender::{Contender, EXT4, FLOOR, FUSE2FS, Kind};
use crate::Effort;
use crate::program::output;

const FILE_BYTES: usize = 4096;
const FILES_PER_DIRECTORY: usize = 200;
const CHUNK_BYTES: usize = 1 << 20;

/// The amount of data and the number of files that the GFS2 benchmark's workloads use.
#[derive(Default)]
pub struct Scale {
    /// The number of directories, each with [`FILES_PER_DIRECTORY`] small files.
    pub directories: usize,
    /// The size in MiB of the one large file that the GFS2 benchmark uses.
    pub large_mib: usize,
    /// The tar archive of source code that the GFS2 benchmark unpacks as one of its workloads.
    pub tree: PathBuf,
    /// The number of entries in the tar archive that the GFS2 benchmark unpacks.
    pub tree_files: usize,
}

impl Scale {
    pub fn of(effort: Effort, directory: &Path) -> anyhow::Result<Self> {
        let tree = directory.join("tree.tar");
        let mut tar = Command::new("tar");
        tar.arg("-cf").arg(&tree).args(["--exclude=./target", "--exclude=./.git", "-C"]);
        output(tar.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/../..")).arg("."))?;
        let tree_files = output(Command::new("tar").arg("-tf").arg(&tree))?.lines().count();
        let (directories, large_mib) = if effort.is_quick() { (2, 64) } else { (100, 4096) };
        eprintln!(
            "{} small files of {FILE_BYTES} bytes, a large one of {large_mib} MiB, a source tree of {tree_files}",
            directories * FILES_PER_DIRECTORY
        );
        Ok(Self { directories, large_mib, tree, tree_files })
    }

    pub fn small_files(&self) -> usize {
        self.directories * FILES_PER_DIRECTORY
    }

    /// Returns smaller benchmark sizes: the number of directories and the size of the large file are divided
    /// by `times`. The source tree to unpack stays the same.
    pub fn part(&self, times: usize) -> Self {
        Self {
            directories: self.directories.div_ceil(times),
            large_mib: self.large_mib.div_ceil(times),
            tree: self.tree.clone(),
            tree_files: self.tree_files,
        }
    }
}

type Work = fn(&Path, &Scale) -> anyhow::Result<()>;

/// The workloads that touch each small file once, in running order.
pub const PER_FILE: [(&str, Work); 4] =
    [("create", create), ("stat", stat), ("read", read), ("remove", remove)];

/// A workload of the GFS2 benchmark, which becomes one row of the report.
pub struct Step {
    pub what: &'static str,
    pub unit: &'static str,
    /// Whether the benchmark drops the kernel's caches before it measures this workload.
    pub is_cold: bool,
    work: Work,
    /// The benchmarked file systems on which this workload is not run.
    pub without: &'static [Kind],
    pub goals: &'static [(&'static str, f64)],
}

impl Step {
    /// Whether this benchmark workload's result is a throughput rather than a duration.
    pub fn is_rate(&self) -> bool {
        self.unit == RATE
    }
}

const RATE: &str = "MiB/s";

const fn step(what: &'static str, is_cold: bool, work: Work, goals: &'static [(&'static str, f64)]) -> Step {
    Step { what, unit: "s", is_cold, work, without: &[], goals }
}

const fn large(what: &'static str, is_cold: bool, work: Work) -> Step {
    let without = &[Kind::Floor, Kind::Fuse2fs];
    Step { what, unit: RATE, is_cold, work, without, goals: &[(EXT4, 0.9)] }
}

/// The target ratios to the in-memory FUSE baseline and to fuse2fs, for benchmark workloads that are bound by
/// round trips to the FUSE daemon.
const SMALL: &[(&str, f64)] = &[(FLOOR, 0.8), (FUSE2FS, 2.5)];

/// The workloads of the GFS2 benchmark, in running order. Each depends on the files that the previous ones
/// leave.
pub const STEPS: &[Step] = &[
    step("create small files", false, create, SMALL),
    step("stat all", false, stat, &[(EXT4, 1.0)]),
    step("ls -lR", false, list, &[(EXT4, 1.0)]),
    step("read all", false, read, SMALL),
    step("ls -lR, cold", true, list, &[(FUSE2FS, 3.0)]),
    step("read all, cold", true, read, &[(FUSE2FS, 2.5)]),
    step("remove all", false, remove, SMALL),
    step("untar a source tree", false, untar, &[(FLOOR, 0.6)]),
    step("rm -rf of it", false, remove_tree, &[(FLOOR, 0.6)]),
    large("write a large file, with fsync", false, write_large),
    large("read it, cold", true, read_large),
];

/// Measures one benchmark workload on one mounted file system, dropping caches first if the workload requires
/// it. Returns seconds or MiB/s.
pub fn measure(step: &Step, contender: &mut Contender, scale: &Scale) -> anyhow::Result<f64> {
    if step.is_cold {
        contender.drop_caches()?;
    }
    run_step(step, contender.directory(), scale)
}

/// Runs one benchmark workload in `directory`, and returns its duration in seconds or its rate in MiB/s.
pub fn run_step(step: &Step, directory: &Path, scale: &Scale) -> anyhow::Result<f64> {
    let begun = Instant::now();
    (step.work)(directory, scale)?;
    let seconds = begun.elapsed().as_secs_f64();
    // Flush deferred work, so that the next step does not pay for it.
    rustix::fs::syncfs(File::open(directory)?)?;
    Ok(if step.is_rate() { scale.large_mib as f64 / seconds } else { seconds })
}

fn small_files(directory: &Path, scale: &Scale) -> impl Iterator<Item = PathBuf> {
    let small = directory.join("small");
    (0..scale.small_files()).map(move |file| small.join(format!("{}/{file}", file / FILES_PER_DIRECTORY)))
}

fn create(directory: &Path, scale: &Scale) -> anyhow::Result<()> {
    for number in 0..scale.directories {
        fs::create_dir_all(directory.join(format!("small/{number}")))?;
    }
    create_files(small_files(directory, scale))
}

/// Creates a file with 4 KiB of data at each of `paths`, for the benchmark's small-file workloads.
pub fn create_files(paths: impl Iterator<Item = PathBuf>) -> anyhow::Result<()> {
    for path in paths {
        File::create(path)?.write_all(&[b'x'; FILE_BYTES])?;
    }
    Ok(())
}

fn stat(directory: &Path, scale: &Scale) -> anyhow::Result<()> {
    small_files(directory, scale).try_for_each(|path| path.metadata().map(drop)).map_err(Into::into)
}

fn list(directory: &Path, _: &Scale) -> anyhow::Result<()> {
    run(Command::new("ls").arg("-lR").arg(directory.join("small")))
}

fn read(directory: &Path, scale: &Scale) -> anyhow::Result<()> {
    let mut bytes = [0; FILE_BYTES];
    small_files(directory, scale)
        .try_for_each(|path| File::open(path)?.read_exact(&mut bytes))
        .map_err(Into::into)
}

fn remove(directory: &Path, scale: &Scale) -> anyhow::Result<()> {
    small_files(directory, scale).try_for_each(fs::remove_file)?;
    fs::remove_dir_all(directory.join("small")).map_err(Into::into)
}

/// A benchmark workload: unpacks the tar archive `scale.tree` into `directory`/tree.
pub fn untar(directory: &Path, scale: &Scale) -> anyhow::Result<()> {
    let into = directory.join("tree");
    fs::create_dir(&into)?;
    run(Command::new("tar").arg("-xf").arg(&scale.tree).arg("-C").arg(into))
}

fn remove_tree(directory: &Path, _: &Scale) -> anyhow::Result<()> {
    run(Command::new("rm").arg("-rf").arg(directory.join("tree")))
}

fn write_large(directory: &Path, scale: &Scale) -> anyhow::Result<()> {
    let mut file = File::create(directory.join("large"))?;
    let chunk = vec![b'x'; CHUNK_BYTES];
    (0..scale.large_mib).try_for_each(|_| file.write_all(&chunk))?;
    Ok(file.sync_all()?)
}

fn read_large(directory: &Path, scale: &Scale) -> anyhow::Result<()> {
    let path = directory.join("large");
    let mut chunk = vec![0; CHUNK_BYTES];
    let mut file = File::open(&path)?;
    (0..scale.large_mib).try_for_each(|_| file.read_exact(&mut chunk))?;
    Ok(fs::remove_file(path)?)
}

fn run(command: &mut Command) -> anyhow::Result<()> {
    let status = command.stdin(Stdio::null()).stdout(Stdio::null()).status();
    let status = status.with_context(|| format!("cannot run {:?}", command.get_program()))?;
    ensure!(status.success(), "{command:?} ended with {status}");
    Ok(())
}
