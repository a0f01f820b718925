//! The block servers that Lockstep's DRBD is compared with, each on its own backing file.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};

use crate::fio::{REGION_MIB, Target};
use crate::program::output;

/// How long a benchmarked block server may take to start serving.
const START_TIME_MAX: Duration = Duration::from_secs(10);

/// A block server, such as nbdkit, that the benchmark compares Lockstep's DRBD with. It has its own backing
/// file. Dropping it stops the server.
pub struct Contender {
    /// The block server's label in the benchmark report.
    pub name: &'static str,
    /// The device or NBD socket through which fio accesses this block server.
    pub subject: Target,
    server: Server,
}

enum Server {
    Loop(String),
    Process(Child),
}

impl Contender {
    /// Starts the baseline: a loop device with direct I/O on the backing file.
    pub fn raw(directory: &Path) -> anyhow::Result<Self> {
        let file = backing(directory, "raw")?;
        let mut losetup = Command::new("losetup");
        let device =
            output(losetup.args(["--find", "--show", "--direct-io=on"]).arg(&file))?.trim().to_owned();
        Ok(Self { name: "raw disk", subject: Target::Path(device.clone()), server: Server::Loop(device) })
    }

    /// Starts qemu-storage-daemon with an NBD export on a Unix socket.
    pub fn qemu_nbd(directory: &Path) -> anyhow::Result<Self> {
        let file = backing(directory, "qemu-nbd")?;
        let socket = directory.join("qemu-nbd.sock");
        let server = qemu(&file)
            .args(["--nbd-server", &format!("addr.type=unix,addr.path={}", socket.display())])
            .args(["--export", "nbd,id=e,node-name=disk,name=disk,writable=on"])
            .spawn()
            .context("cannot run qemu-storage-daemon")?;
        let subject = Target::Nbd { socket: socket.display().to_string(), export: "disk".to_owned() };
        Self { name: "qemu NBD", subject, server: Server::Process(server) }.serving(|| socket.exists())
    }

    /// Starts nbdkit's `file` plugin on a Unix socket. It always uses the page cache.
    pub fn nbdkit(directory: &Path) -> anyhow::Result<Self> {
        let file = backing(directory, "nbdkit")?;
        let socket = directory.join("nbdkit.sock");
        let server = Command::new("nbdkit")
            .args(["--foreground", "--exit-with-parent", "--unix"])
            .arg(&socket)
            .arg("file")
            .arg(&file)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .spawn()
            .context("cannot run nbdkit")?;
        let subject = Target::Nbd { socket: socket.display().to_string(), export: String::new() };
        Self { name: "nbdkit, cached", subject, server: Server::Process(server) }.serving(|| socket.exists())
    }

    /// Starts qemu-storage-daemon with a FUSE export.
    pub fn qemu_fuse(directory: &Path) -> anyhow::Result<Self> {
        let file = backing(directory, "qemu-fuse")?;
        let mount = directory.join("qemu-fuse.mount");
        File::create(&mount)?;
        let server = qemu(&file)
            .args([
                "--export",
                &format!("fuse,id=e,node-name=disk,mountpoint={},writable=on", mount.display()),
            ])
            .spawn()
            .context("cannot run qemu-storage-daemon")?;
        let subject = Target::Path(mount.display().to_string());
        let size = u64::from(REGION_MIB) << 20;
        Self { name: "qemu FUSE", subject, server: Server::Process(server) }
            .serving(|| mount.metadata().is_ok_and(|found| found.len() == size))
    }

    fn serving(mut self, ready: impl Fn() -> bool) -> anyhow::Result<Self> {
        let begun = Instant::now();
        while !ready() {
            if let Server::Process(child) = &mut self.server
                && let Some(status) = child.try_wait()?
            {
                bail!("{} ended with {status}", self.name);
            }
            if begun.elapsed() > START_TIME_MAX {
                bail!("{} does not serve after {} s", self.name, START_TIME_MAX.as_secs());
            }
            thread::sleep(Duration::from_millis(20));
        }
        Ok(self)
    }
}

impl Drop for Contender {
    fn drop(&mut self) {
        match &mut self.server {
            Server::Loop(device) => drop(output(Command::new("losetup").args(["--detach", device]))),
            Server::Process(child) => {
                // SIGTERM lets the server unmount its export.
                if let Ok(pid) = i32::try_from(child.id())
                    && let Some(pid) = rustix::process::Pid::from_raw(pid)
                {
                    let _ = rustix::process::kill_process(pid, rustix::process::Signal::TERM);
                }
                let _ = child.wait();
            }
        }
    }
}

fn qemu(file: &Path) -> Command {
    let mut qemu = Command::new("qemu-storage-daemon");
    let disk = format!("driver=file,node-name=disk,filename={},cache.direct=on,aio=io_uring", file.display());
    qemu.args(["--blockdev", &disk]).stdin(Stdio::null()).stdout(Stdio::null());
    qemu
}

fn backing(directory: &Path, name: &str) -> anyhow::Result<PathBuf> {
    let path = directory.join(format!("{name}.img"));
    File::create(&path)?.set_len(u64::from(REGION_MIB) << 20)?;
    Ok(path)
}
