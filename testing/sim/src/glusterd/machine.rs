//! The simulated servers: their disks, daemons and other processes.
//!
//! A server's files are real, in a directory of its own. Its disks are the directories `disk1` and `disk2`,
//! which fstab names. Unmounting one moves the directory aside, and leaves an empty mount point.

use std::collections::BTreeMap;
use std::fs;
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use gluster_api::snapshot::REFLINK_DIRECTORY;
use gluster_api::{Brick, Volume};
use gluster_engine::pool::{Change, Pool};
use gluster_node::Manager;
use procedures::volume::DISKS;
use threads::simulation::{Process, Signal};
use uuid::Uuid;

use super::barrier::Barrier;
use crate::shared::Shared;

/// The servers are named by addresses from a range for documentation, so that no name is ever looked up.
pub fn address(at: usize) -> IpAddr {
    Ipv4Addr::new(203, 0, 113, at as u8 + 1).into()
}

pub fn name(at: usize) -> String {
    address(at).to_string()
}

pub fn locate(name: &str) -> usize {
    let address: Ipv4Addr = name.parse().expect("a server's name is its address");
    usize::from(address.octets()[3]) - 1
}

/// A child of `glusterd`.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Program {
    Brick { path: String, port: u16 },
    Healer,
    Rebalance { state_file: PathBuf },
}

#[derive(Default)]
pub struct Machine {
    pub root: PathBuf,
    pub is_off: bool,
    pub process: Option<Process>,
    /// `None` also while the daemon starts.
    pub manager: Option<Arc<Manager>>,
    /// The UUID of the last daemon.
    pub id: Uuid,
    /// By pid, with their arguments.
    pub programs: BTreeMap<u32, (Program, Vec<String>)>,
    pub last_pid: u32,
    pub is_deaf: bool,
    pub is_mute: bool,
    /// By the pid of a brick.
    pub barriers: BTreeMap<u32, Barrier>,
    /// How often each disk has been mounted or unmounted. It begins mounted.
    mount_changes: [u64; DISKS as usize],
}

pub fn disks() -> impl Iterator<Item = u8> {
    1..=DISKS
}

impl Machine {
    pub fn new(root: PathBuf) -> std::io::Result<Self> {
        let machine = Self { root, is_off: true, ..Self::default() };
        for directory in ["etc", "log"] {
            fs::create_dir_all(machine.root.join(directory))?;
        }
        disks().try_for_each(|disk| fs::create_dir(machine.mount_point(disk)))?;
        let line = |disk| format!("/dev/sdb{disk} {} xfs nofail 0 0\n", machine.mount_point(disk).display());
        let fstab: String = disks().map(line).collect();
        fs::write(machine.root.join("etc/fstab"), fstab)?;
        rustix::fs::setxattr(&machine.root, "trusted.probe", b"", rustix::fs::XattrFlags::empty())?;
        Ok(machine)
    }

    pub fn mount_point(&self, disk: u8) -> PathBuf {
        self.root.join(format!("disk{disk}"))
    }

    /// The disk that a path lies on, and the path below its mount point.
    pub fn split<'a>(&self, path: &'a Path) -> Option<(u8, &'a Path)> {
        disks().find_map(|disk| Some((disk, path.strip_prefix(self.mount_point(disk)).ok()?)))
    }

    /// Identifies the file system at a disk's mount point.
    pub fn device(&self, disk: u8) -> u64 {
        self.mount_changes[usize::from(disk - 1)]
    }

    pub fn is_mounted(&self, disk: u8) -> bool {
        self.device(disk).is_multiple_of(2)
    }

    /// Where the disk's files are, whether it is mounted or not.
    pub fn disk(&self, disk: u8) -> PathBuf {
        if self.is_mounted(disk) {
            self.mount_point(disk)
        } else {
            self.root.join(format!("unmounted{disk}"))
        }
    }

    /// The bricks that run on a disk.
    pub fn users_of(&self, disk: u8) -> Vec<u32> {
        let paths =
            self.brick_paths().into_iter().filter(|path| Path::new(path).starts_with(self.mount_point(disk)));
        paths.filter_map(|path| self.pid_of(&path)).collect()
    }

    /// Unmounts a disk, and ends its bricks.
    pub fn unmount(&mut self, disk: u8) {
        if self.is_mounted(disk) {
            for pid in self.users_of(disk) {
                self.programs.remove(&pid);
            }
            self.mount_changes[usize::from(disk - 1)] += 1;
            fs::rename(self.mount_point(disk), self.disk(disk)).expect("the disk is there");
            fs::create_dir(self.mount_point(disk)).expect("there is space");
        }
    }

    /// Unmounts a disk, and replaces it with an empty one.
    pub fn swap_disk(&mut self, disk: u8) {
        self.unmount(disk);
        fs::remove_dir_all(self.disk(disk)).expect("the disk is there");
        fs::create_dir(self.disk(disk)).expect("there is space");
    }

    /// Mounts all disks.
    ///
    /// # Errors
    /// If something was put into an empty mount point.
    pub fn mount(&mut self) -> Result<(), String> {
        for disk in disks() {
            if !self.is_mounted(disk) {
                if fs::rename(self.disk(disk), self.mount_point(disk)).is_err() {
                    return Err(format!(
                        "{:?} was made on the root disk",
                        directories_on(&self.mount_point(disk))
                    ));
                }
                self.mount_changes[usize::from(disk - 1)] += 1;
            }
        }
        Ok(())
    }

    pub fn pid_of(&self, brick: &str) -> Option<u32> {
        let is_it = |program: &Program| matches!(program, Program::Brick { path, .. } if path == brick);
        self.programs.iter().find(|(_, (program, _))| is_it(program)).map(|(pid, _)| *pid)
    }

    pub fn brick_paths(&self) -> Vec<String> {
        let path = |(program, _): &(Program, _)| match program {
            Program::Brick { path, .. } => Some(path.clone()),
            _ => None,
        };
        self.programs.values().filter_map(path).collect()
    }

    pub fn has_healer(&self) -> bool {
        self.programs.values().any(|(program, _)| *program == Program::Healer)
    }
}

/// The sorted entries of a directory, without hidden ones. A missing directory has none.
pub fn names_in(directory: &Path) -> Vec<String> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let mut names: Vec<String> =
        entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect();
    names.retain(|name| !name.starts_with('.'));
    names.sort();
    names
}

/// The directories on a disk that are or could be bricks, including the copies of snapshots.
pub fn directories_on(disk: &Path) -> Vec<PathBuf> {
    let below = |directory: PathBuf| names_in(&directory).into_iter().map(move |name| directory.join(name));
    below(disk.to_owned()).chain(below(disk.join(REFLINK_DIRECTORY))).collect()
}

/// A change as one server has applied it.
pub struct Applied {
    pub at: usize,
    pub index: u64,
    pub change: Change,
    pub pool: Pool,
}

/// What the daemons' hosts share.
pub struct Site {
    pub machines: Vec<Shared<Machine>>,
    /// The process of the tasks that carry messages, which survive their senders.
    pub wires: Process,
    /// The shortest time that a message takes.
    pub latency_ns: u64,
    pub network_changed: Signal,
    /// The changes that the checks have not seen yet.
    pub applied: Shared<Vec<Applied>>,
    /// The newest configuration that any server has applied.
    pub latest: Shared<Arc<Pool>>,
}

impl Site {
    pub fn machine<T>(&self, at: usize, act: impl FnOnce(&mut Machine) -> T) -> T {
        self.machines[at].with(act)
    }

    pub fn pool(&self) -> Arc<Pool> {
        self.latest.with(|pool| Arc::clone(pool))
    }

    pub fn volume(&self, name: &str) -> Option<Volume> {
        self.pool().volume(name).ok().cloned()
    }

    pub fn is_running(&self, brick: &Brick) -> bool {
        self.machine(locate(&brick.host), |machine| machine.brick_paths().contains(&brick.path))
    }

    /// Whether clients can use the brick.
    pub fn is_serving(&self, brick: &Brick) -> bool {
        self.is_running(brick)
            && self.machine(locate(&brick.host), |machine| !machine.is_deaf && !machine.is_mute)
    }

    /// Whether a snapshot makes the brick's writers wait.
    pub fn is_held(&self, brick: &Brick) -> bool {
        self.machine(locate(&brick.host), |machine| {
            machine
                .pid_of(&brick.path)
                .and_then(|pid| machine.barriers.get(&pid))
                .is_some_and(Barrier::is_holding)
        })
    }

    /// The brick's directory on its disk, even if that is not mounted.
    pub fn directory_of(&self, brick: &Brick) -> PathBuf {
        self.machine(locate(&brick.host), |machine| {
            let (disk, below) = machine.split(Path::new(&brick.path)).expect("a brick is on a disk");
            machine.disk(disk).join(below)
        })
    }
}
