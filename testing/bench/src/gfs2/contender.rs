//! Creates and mounts the file systems that `bench gfs2` compares.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use interop::loop_device::LoopDevice;
use memory_fs::{Features, MemoryFs};

use crate::program::output;

/// The size of the disk of each benchmarked file system.
const DISK_BYTES: u64 = 12 << 30;

/// How long the benchmark waits for a file system to be mounted.
const START_TIME_MAX: Duration = Duration::from_secs(20);

/// The file systems that `bench gfs2` compares.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Kind {
    /// Lockstep's GFS2.
    Ours,
    /// An in-memory file system on Lockstep's FUSE layer, as a baseline that shows the cost of FUSE alone.
    Floor,
    /// ext4 through FUSE.
    Fuse2fs,
    /// The kernel's ext4.
    Ext4,
}

impl Kind {
    /// The file systems to benchmark, Lockstep's GFS2 first.
    pub const ALL: [Self; 4] = [Self::Ours, Self::Floor, Self::Fuse2fs, Self::Ext4];

    /// Returns the file system's label in the benchmark report.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Ours => "ours",
            Self::Floor => FLOOR,
            Self::Fuse2fs => FUSE2FS,
            Self::Ext4 => EXT4,
        }
    }
}

pub const FLOOR: &str = "FUSE's floor";
pub const FUSE2FS: &str = "fuse2fs";
pub const EXT4: &str = "ext4";

/// One of the file systems that the GFS2 benchmark compares, mounted. It is unmounted when this is dropped.
pub struct Contender {
    pub kind: Kind,
    directory: PathBuf,
    /// The loop device that holds the benchmarked file system, or `None` for the in-memory one.
    disk: Option<LoopDevice>,
    /// The FUSE daemon of the benchmarked file system, if it is a child of this process.
    server: Option<Child>,
    /// The peak memory of the GFS2 daemons of earlier mounts.
    resident_mib: f64,
}

impl Contender {
    /// Creates a file system and mounts it.
    pub fn new(kind: Kind, parent: &Path) -> anyhow::Result<Self> {
        let directory = parent.join(format!("{kind:?}"));
        fs::create_dir(&directory)?;
        let disk = if kind == Kind::Floor { None } else { Some(disk(&directory.with_extension("img"))?) };
        if let Some(disk) = &disk {
            let is_ours = kind == Kind::Ours;
            let mut make =
                if is_ours { Command::new(fixtures::program()) } else { Command::new("mkfs.ext4") };
            if is_ours {
                make.args(["mkfs.gfs2", "-O", "-p", "lock_nolock"]);
            } else {
                // Initialize everything now, so that no background work disturbs the measurement.
                make.args(["-q", "-E", "lazy_itable_init=0,lazy_journal_init=0"]);
            }
            output(make.arg(disk.path()))?;
        }
        let mut contender = Self { kind, directory, disk, server: None, resident_mib: 0.0 };
        contender.mount()?;
        Ok(contender)
    }

    /// Returns the mount point.
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    fn mount(&mut self) -> anyhow::Result<()> {
        let disk = self.disk.as_ref().map_or("", |disk| disk.path());
        let mut serve = |command: &mut Command| -> anyhow::Result<()> {
            let command = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
            self.server = Some(command.spawn()?);
            Ok(())
        };
        match self.kind {
            Kind::Ours => {
                let mut ours = Command::new(fixtures::program());
                output(ours.args(["mount.gfs2", disk]).arg(&self.directory)).map(drop)?;
            }
            Kind::Ext4 => output(Command::new("mount").arg(disk).arg(&self.directory)).map(drop)?,
            Kind::Fuse2fs => serve(Command::new("fuse2fs").arg("-f").arg(disk).arg(&self.directory))?,
            Kind::Floor => serve(Command::new(std::env::current_exe()?).arg("floor").arg(&self.directory))?,
        }
        let begun = Instant::now();
        while !self.is_mounted()? {
            if let Some(status) = self.server.as_mut().and_then(|server| server.try_wait().transpose()) {
                bail!("{} ended with {}", self.kind.name(), status?);
            }
            ensure!(begun.elapsed() < START_TIME_MAX, "{} is not mounted", self.kind.name());
            std::thread::sleep(Duration::from_millis(10));
        }
        Ok(())
    }

    fn is_mounted(&self) -> anyhow::Result<bool> {
        let above = self.directory.parent().context("the directory has no parent")?;
        Ok(self.directory.metadata()?.dev() != above.metadata()?.dev())
    }

    fn unmount(&mut self) -> anyhow::Result<()> {
        if self.kind == Kind::Ours {
            self.resident_mib = self.resident_mib()?;
        }
        output(Command::new("umount").arg(&self.directory))?;
        // The daemon may still be writing.
        self.server
            .take()
            .map_or(Ok(()), |mut server| server.wait().map(drop))
            .context("waiting for its server")
    }

    /// Drops all caches and remounts, so that nothing of a disk-backed file system stays in memory.
    pub fn drop_caches(&mut self) -> anyhow::Result<()> {
        super::drop_caches(&self.directory)?;
        if self.disk.is_some() {
            self.unmount()?;
            self.mount()?;
        }
        Ok(())
    }

    /// Returns the peak resident memory of the GFS2 daemon, across remounts.
    pub fn resident_mib(&self) -> anyhow::Result<f64> {
        let directory = self.directory.to_string_lossy().into_owned();
        let mut kib = 0;
        for process in fs::read_dir("/proc")? {
            let path = process?.path();
            // The process may have exited.
            let words = fs::read_to_string(path.join("cmdline")).unwrap_or_default();
            if words.contains("mount.gfs2") && words.split('\0').any(|word| word == directory) {
                let status = fs::read_to_string(path.join("status")).unwrap_or_default();
                let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
                kib += peak.and_then(|peak| peak.trim().trim_end_matches(" kB").parse().ok()).unwrap_or(0);
            }
        }
        ensure!(kib > 0, "no daemon serves {directory}");
        Ok(self.resident_mib.max(f64::from(kib) / 1024.0))
    }
}

impl Drop for Contender {
    fn drop(&mut self) {
        if let Err(why) = self.unmount() {
            eprintln!("{}: {why:#}", self.kind.name());
        }
    }
}

fn disk(file: &Path) -> anyhow::Result<LoopDevice> {
    File::create(file)?.set_len(DISK_BYTES)?;
    let device = LoopDevice::bind(file)?;
    output(Command::new("losetup").args(["--direct-io=on", device.path()]))?;
    Ok(device)
}

/// Serves an in-memory FUSE file system, the benchmark's baseline for the cost of FUSE, until it is
/// unmounted.
pub fn serve_floor(directory: &Path) -> anyhow::Result<()> {
    let floor = MemoryFs::new(Features { stateless: false, writeback: true });
    let server = fuse::Server::start(MemoryFs::attach(directory)?, &floor.init_options())?;
    Ok(server.run(|call| floor.serve(call))?)
}
