//! The faults of a GFS2 on one node, and one side of a scenario on it. The original is the kernel's, in User Mode Linux.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU8, Ordering};
use std::thread::sleep;
use std::time::Duration;

use anyhow::ensure;
use fixtures::container::Container;
use fixtures::subprocess::{Finished, output};

use super::programs::{Client, Program, Programs, fill_script};
use super::verdict::{Outcome, Promise};
use super::{Side, Trial};
use crate::uml::{Emulator, MAILBOX, Machine};

/// Large enough that Lockstep does not treat the empty file system as low on space, and cache less.
const DISK_BYTES: u64 = 512 << 20;

/// How long the disk stays full.
const FULL_TIME: Duration = Duration::from_secs(10);

const SCRIPT_TIME_MAX: Duration = Duration::from_secs(300);

const SETUP: &str = "mount -t tmpfs -o mode=755 run /run; mkdir /run/lock; exec 2>/dev/null";

/// Distinguishes the tap devices of kernels that run at the same time.
static NEXT_KERNEL: AtomicU8 = AtomicU8::new(0);

#[derive(Clone, Copy, Debug)]
pub enum Fault {
    /// Nothing fails. The programs themselves do something unusual.
    None,
    /// Another program fills the file system.
    FullDisk,
    /// The node loses what it has in memory. The disk keeps every write that it has accepted.
    PowerCut,
}

impl Fault {
    pub fn promise(self) -> Promise {
        match self {
            Self::None => Promise::OnlyAPause,
            Self::FullDisk => Promise::NoLossDespiteErrors,
            Self::PowerCut => Promise::NoLoss,
        }
    }
}

pub fn run(trial: &Trial<'_>, programs: &'static [Program], fault: Fault) -> anyhow::Result<Outcome> {
    let programs = Programs::new(trial, programs)?;
    let disk = trial.directory.join("disk");
    File::create(&disk)?.set_len(DISK_BYTES)?;
    output(Command::new("mkfs.gfs2").args("-O -q -p lock_nolock -J 8".split(' ')).arg(&disk))?;
    let mut node = Node::boot(trial, &disk)?;
    node.run(&programs.start_script(Client::Worker))?;
    programs.await_warm_up()?;
    sleep(trial.onset());
    match fault {
        Fault::None => programs.stop(&[Client::Worker])?,
        Fault::FullDisk => {
            node.run(&fill_script("$top/filler"))?;
            programs.announce_fault()?;
            sleep(FULL_TIME);
            programs.stop(&[Client::Worker])?;
        }
        Fault::PowerCut => {
            node.cut_power()?;
            drop(node);
            // Lockstep's loop device may still be bound to the old file.
            let copy = trial.directory.join("disk.cut");
            output(Command::new("cp").arg("--sparse=always").arg(&disk).arg(&copy))?;
            fs::rename(&copy, &disk)?;
            node = Node::boot(trial, &disk)?;
        }
    }
    // A new mount has nothing cached.
    node.run("umount $top")?;
    node.mount()?;
    programs.outcome(&node.run(&programs.survey_script())?)
}

/// A machine that has mounted the disk at `$top`.
enum Node {
    Kernel(Machine),
    Lockstep { container: Container, disk: PathBuf, shelf: PathBuf },
}

impl Node {
    fn boot(trial: &Trial<'_>, disk: &Path) -> anyhow::Result<Self> {
        let shelf = Programs::shelf_of(trial);
        let node = match trial.side {
            Side::Original => {
                let number = NEXT_KERNEL.fetch_add(1, Ordering::Relaxed);
                let name = format!("k{number}");
                let address = format!("172.16.{number}.1");
                Self::Kernel(Machine::boot(
                    Emulator::UserModeLinux,
                    trial.segment,
                    &name,
                    &address,
                    &shelf,
                    disk,
                )?)
            }
            Side::Lockstep => {
                Self::Lockstep { container: Container::start(SETUP, &[])?, disk: disk.to_owned(), shelf }
            }
        };
        node.mount()?;
        Ok(node)
    }

    fn mount(&self) -> anyhow::Result<()> {
        let mount = match self {
            Self::Kernel(_) => "mount -i -t gfs2 /dev/ubda $top".to_owned(),
            // Detaching a loop device that is in use only makes it go away with its last user.
            Self::Lockstep { disk, .. } => format!(
                "while losetup --noheadings --associated {disk} | grep -q .; do sleep 0.1; done
                device=$(losetup --find --show {disk}); trap 'losetup --detach $device' EXIT
                {} mount.gfs2 $device $top",
                fixtures::program().display(),
                disk = disk.display()
            ),
        };
        self.run(&format!("mkdir -p $top; {mount}")).map(drop)
    }

    fn run(&self, script: &str) -> anyhow::Result<String> {
        let with = |shelf: &Path| format!("set -e; top=/run/top shelf={}\n{script}", shelf.display());
        let Finished { status, stdout, stderr } = match self {
            Self::Kernel(machine) => machine.finish(&with(Path::new(MAILBOX)), SCRIPT_TIME_MAX)?,
            Self::Lockstep { container, shelf, .. } => {
                container.finish(&with(shelf), SCRIPT_TIME_MAX, &[])?
            }
        };
        ensure!(status == Some(0), "status {status:?} of: {script}\n{stdout}{stderr}");
        Ok(stdout)
    }

    fn cut_power(&self) -> anyhow::Result<()> {
        match self {
            Self::Kernel(machine) => machine.cut_power(),
            // The daemon must die before the mount goes. If it were the last process of its namespace, the kernel would
            // wait forever for its reply.
            Self::Lockstep { container, .. } => {
                self.run("kill -KILL -1 || true; umount --lazy $top || true")?;
                container.kill()
            }
        }
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        let _ = self.cut_power();
    }
}
