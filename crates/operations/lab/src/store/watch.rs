//! Maintains the device nodes of running servers' disks and partitions. A partition table is reread whenever
//! its disk is closed after writing.
//!
//! Invariant: only a disk's own table reader thread does I/O on that disk. A hung disk therefore blocks
//! nothing else, not even its server's boot.

use std::collections::BTreeMap;
use std::fs;
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use rustix::fs::FileType;
use rustix::fs::inotify::{self, CreateFlags, WatchFlags};
use uuid::Uuid;

use crate::error::{Doing, Result};
use crate::life::Life;
use crate::loopdev::LoopDevice;
use crate::partition::{self, Slice};
use crate::place::Lab;
use crate::root::make_node;
use crate::state::Records;

/// The mode of disk nodes: read and write for owner and group.
const NODE_MODE: u32 = 0o660;

/// How long a refresh waits for the partition tables of new disks.
const TABLE_PATIENCE: Duration = Duration::from_secs(5);

/// A disk in a running server.
#[derive(Debug)]
struct Watched {
    life: Life,
    device: String,
    loop_device: LoopDevice,
    watch: i32,
    /// The numbers of the partitions that have a device node.
    partitions: Vec<u32>,
    reading: Reading,
}

/// The state of a disk's table reader thread.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Reading {
    /// No thread is running.
    No,
    /// A thread is reading the table.
    Yes,
    /// A thread is reading, and must read again because the disk was written since it started.
    Again,
}

impl Watched {
    fn node(&self, suffix: &str) -> std::path::PathBuf {
        self.life.path_in(&format!("dev/{}{suffix}", self.device))
    }

    /// Updates the kernel's partitions and their device nodes to match `table`.
    fn follow(&mut self, table: &[Slice]) -> Result<()> {
        let there = partition::reconcile(self.loop_device, table);
        for gone in self.partitions.iter().filter(|number| there.iter().all(|p| p.number != **number)) {
            // The server may have removed the node itself.
            let _ = fs::remove_file(self.node(&gone.to_string()));
        }
        self.partitions = there.iter().map(|partition| partition.number).collect();
        for partition in &there {
            let node = self.node(&partition.number.to_string());
            make_node(&node, FileType::BlockDevice, partition.device, NODE_MODE)?;
        }
        Ok(())
    }

    fn remove_nodes(&self) {
        if !self.life.init.is_alive() {
            return;
        }
        let suffixes = self.partitions.iter().map(u32::to_string).chain([String::new()]);
        for suffix in suffixes {
            // The server may have removed the node itself.
            let _ = fs::remove_file(self.node(&suffix));
        }
    }
}

/// Watches the disks of all running servers of a lab with inotify.
#[derive(Debug)]
pub struct Watch {
    lab: Lab,
    inotify: Arc<OwnedFd>,
    disks: Mutex<BTreeMap<Uuid, Watched>>,
    read: Condvar,
}

impl Watch {
    pub fn new(lab: Lab) -> Result<Self> {
        let inotify = inotify::init(CreateFlags::CLOEXEC).doing(|| "watch devices".into())?;
        Ok(Self { lab, inotify: Arc::new(inotify), disks: Mutex::default(), read: Condvar::new() })
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Uuid, Watched>> {
        self.disks.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Updates the watches and device nodes to match the records, and waits briefly for the partitions of new
    /// disks.
    ///
    /// # Errors
    /// A node could not be created. The other disks are still processed.
    pub fn refresh(self: &Arc<Self>) -> Result<()> {
        let records = Records::load(&self.lab)?;
        let mut disks = self.lock();
        let mut wanted = Vec::new();
        for server in &records.servers {
            if let Some(life) = Life::load(&self.lab, server.id)?.filter(|life| life.init.is_alive()) {
                wanted.extend(life.disks.clone().into_iter().map(|disk| (disk, life.clone())));
            }
        }
        disks.retain(|volume, watched| {
            let stays = wanted.iter().any(|(disk, life)| {
                disk.volume == *volume
                    && life.init == watched.life.init
                    && disk.loop_index == watched.loop_device.0
                    && disk.device == watched.device
            });
            if !stays {
                watched.remove_nodes();
                // The watch may have disappeared with its server.
                let _ = inotify::remove_watch(&*self.inotify, watched.watch);
            }
            stays
        });
        let mut done = Ok(());
        let mut fresh = Vec::new();
        for (disk, life) in wanted {
            if disks.contains_key(&disk.volume) {
                continue;
            }
            match self.begin(life, disk.device, LoopDevice(disk.loop_index)) {
                Ok(watched) => {
                    self.start_reading(disk.volume, disks.entry(disk.volume).or_insert(watched));
                    fresh.push(disk.volume);
                }
                Err(error) => done = Err(error),
            }
        }
        let is_reading = |disks: &mut BTreeMap<Uuid, Watched>| {
            fresh.iter().any(|volume| disks.get(volume).is_some_and(|disk| disk.reading != Reading::No))
        };
        drop(self.read.wait_timeout_while(disks, TABLE_PATIENCE, is_reading));
        done
    }

    fn begin(&self, life: Life, device: String, loop_device: LoopDevice) -> Result<Watched> {
        let (watch, partitions, reading) = (0, Vec::new(), Reading::No);
        let mut watched = Watched { life, device, loop_device, watch, partitions, reading };
        let numbers = loop_device.device().doing(|| format!("find {}", loop_device.node().display()))?;
        let node = watched.node("");
        make_node(&node, FileType::BlockDevice, numbers, NODE_MODE)?;
        watched.watch = inotify::add_watch(&*self.inotify, &node, WatchFlags::CLOSE_WRITE)
            .doing(|| format!("watch {}", node.display()))?;
        Ok(watched)
    }

    /// Starts a thread that reads a disk's partition table, or tells a running one to read again.
    fn start_reading(self: &Arc<Self>, volume: Uuid, watched: &mut Watched) {
        if watched.reading != Reading::No {
            watched.reading = Reading::Again;
            return;
        }
        watched.reading = Reading::Yes;
        let (watch, loop_device, device) = (self.clone(), watched.loop_device, watched.device.clone());
        let read = move || {
            loop {
                // Enable the kernel's scan only after a successful read, so that it cannot block on a hung
                // disk.
                let table = partition::table_of(loop_device)
                    .and_then(|table| loop_device.let_kernel_read_tables(volume).map(|()| table))
                    .doing(|| format!("read /dev/{device}"));
                if watch.has_read(volume, loop_device, table) {
                    break;
                }
            }
        };
        if let Err(error) = thread::Builder::new().name("table".into()).spawn(read) {
            eprintln!("start a thread: {error}");
            watched.reading = Reading::No;
        }
    }

    /// Applies the table that a reader thread returned. Returns false if the thread must read again.
    fn has_read(&self, volume: Uuid, loop_device: LoopDevice, table: Result<Vec<Slice>>) -> bool {
        let mut disks = self.lock();
        // The disk may have been detached, or reattached with a new reader thread.
        let Some(watched) = disks.get_mut(&volume).filter(|disk| disk.loop_device == loop_device) else {
            return true;
        };
        if watched.reading == Reading::Again {
            watched.reading = Reading::Yes;
            return false;
        }
        watched.reading = Reading::No;
        if let Err(error) = table.and_then(|table| watched.follow(&table)) {
            // The server sees the disk's I/O errors itself, so only log this one.
            eprintln!("{error}");
        }
        self.read.notify_all();
        true
    }

    /// Rereads partition tables as disks are closed. Returns only if inotify fails.
    pub fn run(self: &Arc<Self>) -> Result<()> {
        let mut space = [MaybeUninit::uninit(); 4096];
        let mut events = inotify::Reader::new(&*self.inotify, &mut space);
        loop {
            let watch = match events.next() {
                Err(rustix::io::Errno::INTR) => continue,
                event => event.doing(|| "wait for devices to be closed".into())?.wd(),
            };
            let mut disks = self.lock();
            if let Some((&volume, watched)) = disks.iter_mut().find(|(_, disk)| disk.watch == watch) {
                self.start_reading(volume, watched);
            }
        }
    }
}
