//! Maintains the device nodes of running servers' disks and partitions. A partition table is reread whenever
//! its disk is closed after writing.
//!
//! Invariant: only a disk's own table reader thread does I/O on that disk. A hung disk therefore blocks
//! nothing else, not even its server's boot.

use std::collections::BTreeMap;
use std::fs;
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use parking_lot::{Condvar, Mutex, MutexGuard};
use rustix::fs::FileType;
use rustix::fs::inotify::{self, CreateFlags, WatchFlags};
use uuid::Uuid;

use crate::error::{Context, Result};
use crate::incarnation::Incarnation;
use crate::layout::Lab;
use crate::loopdev::LoopDevice;
use crate::partition::{self, TableEntry};
use crate::root::devices::make_node;
use crate::state::Records;

/// The mode of disk nodes: read and write for owner and group.
const NODE_MODE: u32 = 0o660;

/// How long the lab's volume daemon waits for the partition tables of newly attached disks.
const TABLE_TIMEOUT: Duration = Duration::from_secs(5);

/// A disk of a running lab server that is watched with inotify, so that its partitions' device nodes stay
/// current.
#[derive(Debug)]
struct WatchedDisk {
    incarnation: Incarnation,
    device: String,
    loop_device: LoopDevice,
    watch: i32,
    /// The numbers of the partitions that have a device node.
    partitions: Vec<u32>,
    reading: ReaderState,
}

/// The state of the thread that reads a disk's partition table.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum ReaderState {
    /// No thread is reading the disk's partition table.
    Idle,
    /// A thread is reading the disk's partition table.
    Running,
    /// A thread is reading the partition table, and must read it again because the disk was written since it
    /// started.
    Rerun,
}

impl WatchedDisk {
    fn node(&self, suffix: &str) -> std::path::PathBuf {
        self.incarnation.host_path(&format!("dev/{}{suffix}", self.device))
    }

    /// Updates the kernel's partitions and their device nodes to match `table`.
    fn apply_table(&mut self, table: &[TableEntry]) -> Result<()> {
        let existing = partition::reconcile(self.loop_device, table);
        for gone in self.partitions.iter().filter(|number| existing.iter().all(|p| p.number != **number)) {
            // The server may have removed the node itself.
            let _ = fs::remove_file(self.node(&gone.to_string()));
        }
        self.partitions = existing.iter().map(|partition| partition.number).collect();
        for partition in &existing {
            let node = self.node(&partition.number.to_string());
            make_node(&node, FileType::BlockDevice, partition.device, NODE_MODE)?;
        }
        Ok(())
    }

    fn remove_nodes(&self) {
        if !self.incarnation.init.is_alive() {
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
pub struct DiskWatcher {
    lab: Lab,
    inotify: Arc<OwnedFd>,
    disks: Mutex<BTreeMap<Uuid, WatchedDisk>>,
    read: Condvar,
}

impl DiskWatcher {
    pub fn new(lab: Lab) -> Result<Self> {
        let inotify = inotify::init(CreateFlags::CLOEXEC).context(|| "watch devices".into())?;
        Ok(Self { lab, inotify: Arc::new(inotify), disks: Mutex::default(), read: Condvar::new() })
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Uuid, WatchedDisk>> {
        self.disks.lock()
    }

    /// Updates the inotify watches and device nodes of the servers' disks to match the lab's records, and
    /// waits briefly for the partitions of new disks.
    ///
    /// # Errors
    /// A node could not be created. The other disks are still processed.
    pub fn refresh(self: &Arc<Self>) -> Result<()> {
        let records = Records::load(&self.lab)?;
        let mut disks = self.lock();
        let mut wanted = Vec::new();
        for server in &records.servers {
            if let Some(incarnation) =
                Incarnation::load(&self.lab, server.id)?.filter(|incarnation| incarnation.init.is_alive())
            {
                wanted.extend(incarnation.disks.clone().into_iter().map(|disk| (disk, incarnation.clone())));
            }
        }
        disks.retain(|volume, watched| {
            let stays = wanted.iter().any(|(disk, incarnation)| {
                disk.volume == *volume
                    && incarnation.init == watched.incarnation.init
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
        for (disk, incarnation) in wanted {
            if disks.contains_key(&disk.volume) {
                continue;
            }
            match self.begin(incarnation, disk.device, LoopDevice(disk.loop_index)) {
                Ok(watched) => {
                    self.start_reading(disk.volume, disks.entry(disk.volume).or_insert(watched));
                    fresh.push(disk.volume);
                }
                Err(error) => done = Err(error),
            }
        }
        let is_reading = |disks: &mut BTreeMap<Uuid, WatchedDisk>| {
            fresh.iter().any(|volume| disks.get(volume).is_some_and(|disk| disk.reading != ReaderState::Idle))
        };
        self.read.wait_while_for(&mut disks, is_reading, TABLE_TIMEOUT);
        done
    }

    fn begin(
        &self,
        incarnation: Incarnation,
        device: String,
        loop_device: LoopDevice,
    ) -> Result<WatchedDisk> {
        let watch = 0;
        let partitions = Vec::new();
        let reading = ReaderState::Idle;
        let mut watched = WatchedDisk { incarnation, device, loop_device, watch, partitions, reading };
        let numbers = loop_device.device().context(|| format!("find {}", loop_device.node().display()))?;
        let node = watched.node("");
        make_node(&node, FileType::BlockDevice, numbers, NODE_MODE)?;
        watched.watch = inotify::add_watch(&*self.inotify, &node, WatchFlags::CLOSE_WRITE)
            .context(|| format!("watch {}", node.display()))?;
        Ok(watched)
    }

    /// Starts a thread that reads a disk's partition table, or tells a running one to read again.
    fn start_reading(self: &Arc<Self>, volume: Uuid, watched: &mut WatchedDisk) {
        if watched.reading != ReaderState::Idle {
            watched.reading = ReaderState::Rerun;
            return;
        }
        watched.reading = ReaderState::Running;
        let watch = self.clone();
        let loop_device = watched.loop_device;
        let device = watched.device.clone();
        let read = move || {
            loop {
                // Enable the kernel's scan only after a successful read, so that it cannot block on a hung
                // disk.
                let table = partition::table_of(loop_device)
                    .and_then(|table| loop_device.enable_partscan(volume).map(|()| table))
                    .context(|| format!("read /dev/{device}"));
                if watch.finish_read(volume, loop_device, table) {
                    break;
                }
            }
        };
        if let Err(error) = thread::Builder::new().name("table".into()).spawn(read) {
            eprintln!("start a thread: {error}");
            watched.reading = ReaderState::Idle;
        }
    }

    /// Applies the partition table that a reader thread returned. Returns false if the thread must read it
    /// again.
    fn finish_read(&self, volume: Uuid, loop_device: LoopDevice, table: Result<Vec<TableEntry>>) -> bool {
        let mut disks = self.lock();
        // The disk may have been detached, or reattached with a new reader thread.
        let Some(watched) = disks.get_mut(&volume).filter(|disk| disk.loop_device == loop_device) else {
            return true;
        };
        if watched.reading == ReaderState::Rerun {
            watched.reading = ReaderState::Running;
            return false;
        }
        watched.reading = ReaderState::Idle;
        if let Err(error) = table.and_then(|table| watched.apply_table(&table)) {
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
                event => event.context(|| "wait for devices to be closed".into())?.wd(),
            };
            let mut disks = self.lock();
            if let Some((&volume, watched)) = disks.iter_mut().find(|(_, disk)| disk.watch == watch) {
                self.start_reading(volume, watched);
            }
        }
    }
}
