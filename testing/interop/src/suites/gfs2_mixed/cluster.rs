//! Two or three nodes of either implementation on one disk, and the checks that end every scenario.

use std::collections::BTreeSet;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use block::FileDevice;
use fixtures::subprocess::{finish, output, words};
use gfs2_reader::Reader;
use tempfile::TempDir;

use super::capture::Capture;
use super::configuration::{self, CLUSTER, FILE_SYSTEM};
use super::job::wait_for;
use super::node::{Implementation, Node, PATIENCE, Site, TOP};
use super::power_switch::PowerSwitch;
use super::transcript::Transcript;
use super::{logs, services};
use crate::gfs2_fsck::{self, STATFS, UNLINKED, UNWRITTEN, counts};
use crate::uml::Segment;

/// The directory below which each cluster keeps its logs. They are deleted unless a scenario fails.
const LOGS: &str = "/tmp/lockstep-gfs2-mixed";

/// The size of the disk, and of the file system on it unless a scenario asks for another.
const DISK_MIB: u64 = 512;
const FILE_SYSTEM_MIB: u64 = 256;

/// The mount options of scenarios that need no others.
pub const OPTIONS: &str = "noatime,acl";

/// What outlives a cluster: the network, the fence device, and the storage.
pub struct Rack {
    segment: Segment,
    switch: PowerSwitch,
    /// The implementation that replaces both in every scenario.
    all_nodes: Option<Implementation>,
    /// Whether the administrator's commands are printed.
    is_demo: bool,
}

impl Rack {
    /// Sets up the fence device, and a tmpfs for the disk, which ends with this process's mount namespace.
    pub fn new(segment: Segment, all_nodes: Option<Implementation>, is_demo: bool) -> anyhow::Result<Self> {
        std::fs::create_dir_all(Self::storage())?;
        output(words("mount -t tmpfs storage").arg(Self::storage()))?;
        Ok(Self { switch: PowerSwitch::start(&segment)?, segment, all_nodes, is_demo })
    }

    fn storage() -> PathBuf {
        Path::new(LOGS).join("storage")
    }
}

/// A running cluster. Nodes are named by their ids, which count from 1.
pub struct Cluster {
    rack: Arc<Rack>,
    /// The node that was booted last in each seat. A seat is empty only while it boots.
    seats: Vec<Option<Arc<Node>>>,
    /// The log directories of all nodes that have been booted, unless their faults were intended.
    shelves: Vec<PathBuf>,
    boots: usize,
    /// The nodes that this scenario has made fail. Only they may be fenced.
    victims: BTreeSet<usize>,
    /// The implementations that this scenario has interrupted while they had the file system mounted.
    interrupted: Vec<Implementation>,
    /// See [`Self::refresh_statfs`].
    may_have_lost_statfs_update: bool,
    transcript: Arc<Transcript>,
    _capture: Option<Capture>,
    directory: TempDir,
    disk: PathBuf,
}

impl Cluster {
    /// Creates a cluster of `nodes` empty seats.
    pub fn new(rack: &Arc<Rack>, nodes: usize) -> anyhow::Result<Self> {
        let directory = tempfile::Builder::new().prefix("run-").tempdir_in(LOGS)?;
        let disk = Rack::storage().join("disk.img");
        let _ = std::fs::remove_file(&disk);
        File::create(&disk)?.set_len(DISK_MIB << 20)?;
        rack.switch.reset();
        Ok(Self {
            rack: Arc::clone(rack),
            seats: vec![None; nodes],
            shelves: Vec::new(),
            boots: 0,
            victims: BTreeSet::new(),
            interrupted: Vec::new(),
            may_have_lost_statfs_update: false,
            transcript: Arc::new(Transcript::create(&directory.path().join("transcript"), rack.is_demo)?),
            _capture: Capture::start(directory.path()),
            directory,
            disk,
        })
    }

    /// Whether the nodes of `layout` are running, so that another scenario can use them.
    pub fn has_layout(&self, layout: &[Implementation]) -> bool {
        let running = self.seats.iter().map(|seat| seat.as_ref().filter(|node| node.is_on()));
        running
            .map(|node| node.map(|node| node.implementation()))
            .eq(layout.iter().map(|wanted| Some(self.resolve(*wanted))))
    }

    /// Boots a node in each of the given seats, whose former nodes must be off, and starts its Corosync.
    pub fn boot(&mut self, wanted: &[(usize, Implementation)]) -> anyhow::Result<Vec<Arc<Node>>> {
        let mut plans = Vec::new();
        for (id, implementation) in wanted {
            if let Some(former) = self.seats[id - 1].take() {
                ensure!(!former.is_on(), "{former} is still running");
            }
            self.boots += 1;
            let implementation = self.resolve(*implementation);
            let shelf = format!("{}-{}-{implementation}", self.boots, configuration::name(*id));
            plans.push((*id, implementation, self.directory.path().join(shelf)));
        }
        self.shelves.extend(plans.iter().map(|(_, _, shelf)| shelf.clone()));
        let site = Site {
            segment: &self.rack.segment,
            nodes: self.seats.len(),
            disk: &self.disk,
            transcript: &self.transcript,
        };
        let booted = at_once(&plans, |(id, implementation, shelf)| {
            Node::boot(&site, *id, *implementation, shelf.clone()).map(Arc::new)
        })?;
        for node in &booted {
            self.rack.switch.plug(node);
            self.seats[node.id() - 1] = Some(Arc::clone(node));
        }
        let members = self.nodes().len();
        at_once(&booted, |node| services::start_corosync(node, members))?;
        Ok(booted)
    }

    /// Boots nodes as [`Self::boot`] does, and starts their lock managers.
    pub fn start(&mut self, wanted: &[(usize, Implementation)]) -> anyhow::Result<()> {
        at_once(&self.boot(wanted)?, |node| services::start_dlm(node, "")).map(drop)
    }

    /// Starts a node in the seat `id`, and mounts the file system on it.
    pub fn rejoin(&mut self, id: usize, implementation: Implementation) -> anyhow::Result<Arc<Node>> {
        self.start(&[(id, implementation)])?;
        services::mount(&self.node(id), OPTIONS)?;
        Ok(self.node(id))
    }

    /// The node that was booted last in the seat `id`.
    pub fn node(&self, id: usize) -> Arc<Node> {
        Arc::clone(self.seats[id - 1].as_ref().expect("the seat has been booted"))
    }

    /// The nodes that have power.
    pub fn nodes(&self) -> Vec<Arc<Node>> {
        self.seats.iter().flatten().filter(|node| node.is_on()).cloned().collect()
    }

    /// The implementation that runs where a scenario asks for `wanted`.
    pub fn resolve(&self, wanted: Implementation) -> Implementation {
        self.rack.all_nodes.unwrap_or(wanted)
    }

    pub fn disk(&self) -> &Path {
        &self.disk
    }

    pub fn switch(&self) -> &PowerSwitch {
        &self.rack.switch
    }

    pub fn transcript(&self) -> &Transcript {
        &self.transcript
    }

    /// Makes a file system of `mib` MiB with gfs2-utils. Resource groups are small, so that nodes share them.
    pub fn format(&self, mib: u64, journals: usize) -> anyhow::Result<()> {
        let line =
            format!("mkfs.gfs2 -O -q -J 8 -c 1 -r 32 -j {journals} -p lock_dlm -t {CLUSTER}:{FILE_SYSTEM}");
        output(words(&line).arg(&self.disk).arg((mib * 256).to_string()))?;
        // The loop devices stay open, so their caches outlive the former file system.
        self.on_all(|node| node.run("blockdev --flushbufs $disk")).map(drop)
    }

    /// Makes a file system of the default size, with a journal for each seat.
    pub fn format_default(&self) -> anyhow::Result<()> {
        self.format(FILE_SYSTEM_MIB, self.seats.len())
    }

    /// Whether the journal `jid` ends with an unmount record, as gfs2-utils sees it.
    pub fn is_journal_clean(&self, jid: usize) -> anyhow::Result<bool> {
        let report = finish(words("fsck.gfs2 -n").arg(&self.disk), PATIENCE)?;
        Ok(!(report.stdout + &report.stderr)
            .contains(&format!("Journal #{} (\"journal{jid}\") is dirty", jid + 1)))
    }

    /// Mounts the file system on one node after the other.
    pub fn mount_all(&self, options: &str) -> anyhow::Result<()> {
        self.nodes().iter().try_for_each(|node| services::mount(node, options))
    }

    /// Makes a file system and mounts it on all nodes, both with the defaults.
    pub fn format_and_mount(&self) -> anyhow::Result<()> {
        self.format_default()?;
        self.mount_all(OPTIONS)
    }

    /// Runs `action` for all nodes that have power, concurrently.
    pub fn on_all<T: Send>(
        &self,
        action: impl Fn(&Arc<Node>) -> anyhow::Result<T> + Sync,
    ) -> anyhow::Result<Vec<T>> {
        at_once(&self.nodes(), action)
    }

    /// Declares that the node `id` is about to fail, so that it may be fenced.
    pub fn expect_failure(&mut self, id: usize) {
        self.victims.insert(id);
        self.interrupted.push(self.node(id).implementation());
    }

    /// Cuts the power of the node `id`.
    pub fn cut_power(&mut self, id: usize) -> anyhow::Result<()> {
        self.expect_failure(id);
        self.node(id).cut_power()
    }

    /// Disconnects the node `id` from the network. It keeps running, and can still write to the disk.
    pub fn isolate(&mut self, id: usize) -> anyhow::Result<()> {
        self.expect_failure(id);
        self.transcript.note(&format!("{} is disconnected", self.node(id)));
        self.rack.segment.isolate(&self.node(id).port())
    }

    /// Connects the node `id` to the network again.
    pub fn reconnect(&self, id: usize) -> anyhow::Result<()> {
        self.transcript.note(&format!("{} is connected again", self.node(id)));
        self.rack.segment.reconnect(&self.node(id).port())
    }

    /// Waits until a node has fenced `victim`, and returns that node's id.
    pub fn await_fencing(&self, victim: usize) -> anyhow::Result<usize> {
        let find = || {
            self.switch().requests().into_iter().find(|request| request.victim == victim && request.is_done)
        };
        wait_for(
            &format!("the fencing of node {victim}"),
            Duration::from_millis(2),
            || Ok(find().is_some()),
        )?;
        let actor = find().context("the request is gone")?.actor;
        self.transcript.note(&format!("node {actor} has fenced node {victim}"));
        Ok(actor)
    }

    /// Call this once the survivors have recovered a journal. A kernel node that has replayed one keeps the `statfs`
    /// block cached without its glock, and overwrites the next update by another node, also by another kernel.
    /// Syncing drops that copy. Only a second survivor can have made an update before that.
    pub fn refresh_statfs(&mut self) -> anyhow::Result<()> {
        let survivors = self.nodes();
        for node in survivors.iter().filter(|node| node.is_kernel()) {
            node.run("echo 1 >/sys/fs/gfs2/$table/statfs_sync")?;
            let has_replayed = logs::console(node.shelf()).contains("Updated master statfs");
            self.may_have_lost_statfs_update |= has_replayed && survivors.len() > 1;
        }
        Ok(())
    }

    /// Leaves the logs of the node `id` out of the final check, because the scenario provokes a fault there.
    pub fn excuse_logs(&mut self, id: usize) {
        let node = self.node(id);
        self.shelves.retain(|shelf| shelf != node.shelf());
    }

    /// Fails if a healthy node was fenced, or a node has logged a fault.
    pub fn check_nodes(&self) -> anyhow::Result<()> {
        for request in self.switch().requests() {
            ensure!(
                self.victims.contains(&request.victim),
                "node {} has fenced the healthy node {}",
                request.actor,
                request.victim
            );
        }
        self.shelves.iter().try_for_each(|shelf| logs::check(shelf))
    }

    /// Ends a scenario: unmounts on all nodes at once, and checks the logs and the disk.
    pub fn finish(&mut self) -> anyhow::Result<()> {
        self.unmount_all()?;
        self.check_nodes()?;
        self.check_disk()?;
        self.victims.clear();
        self.interrupted.clear();
        self.may_have_lost_statfs_update = false;
        self.switch().reset();
        Ok(())
    }

    /// Unmounts the file system wherever it is mounted.
    pub fn unmount_all(&self) -> anyhow::Result<()> {
        self.on_all(|node| match node.run(&format!("grep -c ' {TOP} ' /proc/mounts || true"))?.as_str() {
            "0" => Ok(()),
            _ => services::unmount(node),
        })
        .map(drop)
    }

    /// Requires `fsck.gfs2 -n` to be silent. A failed node can leave inodes that it had unlinked but not yet
    /// freed, whatever its implementation. A mount by Lockstep must then free them.
    fn check_disk(&self) -> anyhow::Result<()> {
        let Err(complaint) = gfs2_fsck::check(&self.disk, &[]) else { return Ok(()) };
        let excused = if self.may_have_lost_statfs_update { STATFS } else { &[] };
        if gfs2_fsck::check(&self.disk, excused).is_ok() {
            println!("    fsck.gfs2 reports a wrong statfs file after a kernel node's recovery");
            return Ok(());
        }
        let has_inodes = gfs2_fsck::check(&self.disk, STATFS).is_err();
        if self.interrupted.is_empty() || !has_inodes {
            return Err(complaint);
        }
        let unwritten = if self.interrupted.contains(&Implementation::Kernel) { UNWRITTEN } else { &[] };
        gfs2_fsck::check(&self.disk, &[UNLINKED, unwritten].concat())?;
        println!("    fsck.gfs2 reports inodes that the failed node was creating or deleting");
        let Some(node) = self.nodes().into_iter().find(|node| !node.is_kernel()) else { return Ok(()) };
        services::mount(&node, "lockproto=lock_nolock")?;
        self.unmount_all()?;
        if unwritten.is_empty() {
            return gfs2_fsck::check(&self.disk, excused).context("after another mount");
        }
        self.check_only_unfinished_creates().context("after another mount")
    }

    /// No mount can find an inode that a kernel node has not written or not named. Each costs one block.
    fn check_only_unfinished_creates(&self) -> anyhow::Result<()> {
        let report = gfs2_fsck::complaints(&self.disk, &[UNLINKED, UNWRITTEN].concat())?;
        counts::check_only_unwritten(&report, self.may_have_lost_statfs_update).context(report.clone())?;
        let device = FileDevice::open(&self.disk, false)?;
        let reader = Reader::new(&device)?;
        for addr in counts::nameless_inodes(&report) {
            let blocks = reader.inode(addr)?.dinode.blocks.get();
            ensure!(blocks == 1, "the nameless inode {addr} has {blocks} blocks, so it is not a new one");
        }
        Ok(())
    }

    /// Saves each node's state and the disk beside the logs, and returns their directory.
    pub fn preserve(mut self) -> PathBuf {
        if let Err(why) = self.on_all(|node| node.save_state()) {
            self.transcript.note(&format!("{why:#}"));
        }
        self.transcript.note(&format!("fence requests: {:?}", self.switch().requests()));
        self.seats.clear();
        if let Err(why) =
            output(Command::new("cp").arg("--sparse=always").arg(&self.disk).arg(self.directory.path()))
        {
            self.transcript.note(&format!("{why:#}"));
        }
        self.directory.keep()
    }
}

/// Runs `action` for all `items` concurrently, and returns the first error after all have ended.
pub fn at_once<I: Sync, T: Send>(
    items: &[I],
    action: impl Fn(&I) -> anyhow::Result<T> + Sync,
) -> anyhow::Result<Vec<T>> {
    std::thread::scope(|scope| {
        let running: Vec<_> = items.iter().map(|item| scope.spawn(|| action(item))).collect();
        running.into_iter().map(|thread| thread.join().expect("the thread does not panic")).collect()
    })
}
