//! A guest's hardware: one QEMU process, its disks, and snapshots of both.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::Context;
use fixtures::subprocess::{output, words};
use tempfile::TempDir;

use super::monitor::Monitor;
use super::platform::Platform;

/// A guest's name. It decides the addresses, which are those of the quick starts.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Name {
    Alpha = 2,
    Bravo = 3,
    Charlie = 4,
    /// The only arm64 guest.
    Delta = 5,
}

impl Name {
    pub const ALL: [Self; 4] = [Self::Alpha, Self::Bravo, Self::Charlie, Self::Delta];
    pub const THREE: &[Self] = &[Self::Alpha, Self::Bravo, Self::Charlie];

    pub fn text(self) -> &'static str {
        match self {
            Self::Alpha => "alpha",
            Self::Bravo => "bravo",
            Self::Charlie => "charlie",
            Self::Delta => "delta",
        }
    }

    pub fn parse(text: &str) -> anyhow::Result<Self> {
        Self::ALL
            .into_iter()
            .find(|name| name.text() == text)
            .with_context(|| format!("no guest is called {text}"))
    }

    pub fn address(self) -> String {
        format!("10.0.0.{}", self as u8)
    }
}

/// The options of QEMU that a snapshot depends on. /dev/vdb, vdc and vdd are blank, and vdd has 4096-byte sectors.
/// The second serial line takes the reports of loads.
pub const HARDWARE: &str = "
    -drive file=vda,if=none,id=vda,cache=unsafe,discard=unmap -device virtio-blk-pci,drive=vda
    -drive file=vdb,if=none,id=vdb,cache=unsafe,discard=unmap -device virtio-blk-pci,drive=vdb
    -drive file=vdc,if=none,id=vdc,cache=unsafe,discard=unmap -device virtio-blk-pci,drive=vdc
    -drive file=vdd,if=none,id=vdd,cache=unsafe,discard=unmap
    -device virtio-blk-pci,drive=vdd,logical_block_size=4096,physical_block_size=4096
    -chardev socket,id=console,path=console.socket,server=on,wait=off,logfile=console,logappend=on -serial chardev:console
    -chardev file,id=reports,path=reports,append=on -serial chardev:reports
    -virtfs local,path=given,mount_tag=given,security_model=none,readonly=on
    -device virtio-rng-pci -qmp unix:monitor,server=on,wait=off -S";

const DISKS: [&str; 4] = ["vda", "vdb", "vdc", "vdd"];
const BLANK_DISK_SIZE: &str = "8G";
const MEMORY_MIB: u32 = 1024;

/// The files of a snapshot besides the disks.
const STATE: &str = "state";
const REPORTS: &str = "reports";

/// What a machine starts from.
#[derive(Clone, Copy)]
pub enum Origin<'a> {
    /// The distribution's image, and blank disks.
    Image,
    /// The running system that [`Machine::save`] has written to this directory.
    Snapshot(&'a Path),
    /// The disks of that snapshot, as after a power cut, in a machine with this many MiB.
    Disks(&'a Path, u32),
}

pub struct Machine {
    qemu: Child,
    directory: TempDir,
    monitor: Monitor,
}

impl Machine {
    /// Starts QEMU with the processor paused. The tap device has the guest's name.
    pub fn start(platform: Platform, name: Name, origin: Origin<'_>) -> anyhow::Result<Self> {
        let platform = platform.of(name);
        let image = platform.distribution.directory()?;
        let directory = tempfile::tempdir()?;
        let files = directory.path();
        fs::create_dir(files.join("given"))?;
        match origin {
            Origin::Image => create_disks(files, &image.join("root.img"))?,
            Origin::Snapshot(snapshot) | Origin::Disks(snapshot, _) => copy_files(snapshot, files)?,
        }
        let memory_mib = if let Origin::Disks(_, memory_mib) = origin { memory_mib } else { MEMORY_MIB };
        let emulator = platform.emulator()?;
        let host = name as u8;
        let tap = name.text();
        let mut qemu = words(&format!(
            "{emulator} -m {memory_mib} {HARDWARE} -netdev tap,id=net,ifname={tap},script=no,downscript=no
             -device virtio-net-pci,netdev=net,mac=52:54:00:00:00:0{host},romfile="
        ));
        qemu.arg("-kernel").arg(image.join("vmlinuz")).arg("-initrd").arg(image.join("initrd"));
        qemu.args(["-append", &format!("{} systemd.hostname={tap}", platform.kernel_parameters())]);
        if let Origin::Snapshot(snapshot) = origin {
            qemu.args(["-incoming", &format!("file:{}", snapshot.join(STATE).display())]);
        }
        let errors = files.join("errors");
        qemu.current_dir(files).stdin(Stdio::null()).stdout(Stdio::null()).stderr(File::create(&errors)?);
        let machine = Self { qemu: qemu.spawn()?, monitor: Monitor::new(files.join("monitor")), directory };
        machine
            .monitor
            .wait_until_ready()
            .with_context(|| fs::read_to_string(&errors).unwrap_or_default())?;
        Ok(machine)
    }

    pub fn monitor(&self) -> &Monitor {
        &self.monitor
    }

    /// A file beside the machine's own, which is deleted with them.
    pub fn file(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Writes a snapshot of the paused machine to the new directory `snapshot`.
    pub fn save(&self, snapshot: &Path) -> anyhow::Result<()> {
        fs::create_dir_all(snapshot)?;
        self.monitor.save(&snapshot.join(STATE))?;
        copy_files(self.directory.path(), snapshot)
    }

    /// All that the guest has written to its second serial line, also before its snapshot.
    pub fn reports(&self) -> anyhow::Result<String> {
        Ok(String::from_utf8_lossy(&fs::read(self.file(REPORTS))?).into_owned())
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        let _ = self.qemu.kill();
        let _ = self.qemu.wait();
    }
}

fn create_disks(directory: &Path, root: &Path) -> anyhow::Result<()> {
    let create = || {
        let mut command: Command = words("qemu-img create -q -f qcow2");
        command.current_dir(directory);
        command
    };
    output(create().args(["-F", "raw", "-b"]).arg(root).arg(DISKS[0]))?;
    DISKS[1..].iter().try_for_each(|disk| output(create().args([disk, BLANK_DISK_SIZE])).map(drop))
}

fn copy_files(from: &Path, to: &Path) -> anyhow::Result<()> {
    for file in DISKS.into_iter().chain([REPORTS]) {
        fs::copy(from.join(file), to.join(file))
            .with_context(|| format!("copying {file} of {}", from.display()))?;
    }
    Ok(())
}
