//! The simulated servers: their disks, daemons and other processes.
//!
//! A server's files are real, in a directory of its own. Its one brick disk is the directory `bricks`, which
//! fstab names. Unmounting it moves the directory aside, and leaves an empty mount point.

use std::collections::BTreeMap;
use std::fs;
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use gluster_api::{Brick, Volume};
use gluster_engine::pool::{Change, Pool};
use gluster_node::Manager;
use threads::simulation::{Process, Signal};
use uuid::Uuid;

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
    pub is_unmounted: bool,
    /// Counts the changes of the file system at the mount point.
    pub device: u64,
}

impl Machine {
    pub fn new(root: PathBuf) -> std::io::Result<Self> {
        let machine = Self { root, is_off: true, ..Self::default() };
        for directory in ["etc", "bricks", "log"] {
            fs::create_dir_all(machine.root.join(directory))?;
        }
        let fstab = format!("/dev/sdb {} xfs nofail 0 0\n", machine.mount_point().display());
        fs::write(machine.root.join("etc/fstab"), fstab)?;
        rustix::fs::setxattr(&machine.root, "trusted.probe", b"", rustix::fs::XattrFlags::empty())?;
        Ok(machine)
    }

    pub fn mount_point(&self) -> PathBuf {
        self.root.join("bricks")
    }

    /// Where the disk's files are, whether it is mounted or not.
    pub fn disk(&self) -> PathBuf {
        if self.is_unmounted { self.root.join("unmounted") } else { self.mount_point() }
    }

    pub fn unmount(&mut self) {
        if !self.is_unmounted {
            self.programs.retain(|_, (program, _)| !matches!(program, Program::Brick { .. }));
            self.is_unmounted = true;
            self.device += 1;
            fs::rename(self.mount_point(), self.disk()).expect("the disk is there");
            fs::create_dir(self.mount_point()).expect("there is space");
        }
    }

    /// Unmounts the disk, and replaces it with an empty one.
    pub fn swap_disk(&mut self) {
        self.unmount();
        fs::remove_dir_all(self.disk()).expect("the disk is there");
        fs::create_dir(self.disk()).expect("there is space");
    }

    /// # Errors
    /// If something was put into the empty mount point.
    pub fn mount(&mut self) -> Result<(), String> {
        if self.is_unmounted {
            let stray = names_in(&self.mount_point());
            if !stray.is_empty() {
                return Err(format!("{stray:?} was made on the root disk"));
            }
            fs::rename(self.disk(), self.mount_point()).expect("the disk is there");
            self.is_unmounted = false;
            self.device += 1;
        }
        Ok(())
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

    /// The brick's directory on its disk, even if that is not mounted.
    pub fn directory_of(&self, brick: &Brick) -> PathBuf {
        let name = Path::new(&brick.path).file_name().expect("a brick has a name");
        self.machine(locate(&brick.host), |machine| machine.disk().join(name))
    }
}
