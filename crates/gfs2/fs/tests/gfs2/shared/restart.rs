//! Tests of a shared mount whose daemon is replaced.

use std::collections::HashMap;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;
use std::time::Duration;

use cluster_api::dlm::Mode;
use gfs2_fs::{
    CacheInvalidator, Error, FileSystem, FileType, Flags, HandoverKey, HandoverStore, Inheritance, JoinError,
    LockDlm, Options, RedoLog,
};
use parking_lot::Mutex;
use rustix::io::Errno;

use super::lock_manager::{LOCKSPACE, LockManager};
use super::{Node, close_and_fsck};
use crate::disk::{Disk, Event};

const TOKEN: u64 = 4711;

/// Long enough for an operation that is not blocked to complete.
const PAUSE: Duration = Duration::from_millis(200);

#[derive(Default)]
struct Store(Mutex<HashMap<HandoverKey, u64>>);

impl HandoverStore for Store {
    fn get(&self, key: HandoverKey) -> Option<u64> {
        self.0.lock().get(&key).copied()
    }

    fn set(&self, key: HandoverKey, value: u64) {
        self.0.lock().insert(key, value);
    }

    fn remove(&self, key: HandoverKey) -> Option<u64> {
        self.0.lock().remove(&key)
    }

    fn entries(&self) -> Vec<(HandoverKey, u64)> {
        self.0.lock().clone().into_iter().collect()
    }
}

/// Records the inodes whose pages were invalidated.
#[derive(Clone, Default)]
struct Kernel(Arc<Mutex<Vec<u64>>>);

impl CacheInvalidator for Kernel {
    fn invalidate_inode(&self, _: u64, _: bool) {}

    fn invalidate_pages(&self, ino: u64) {
        self.0.lock().push(ino);
    }

    fn evict_inode(&self, _: u64) {}
}

/// Node 1, with what its supervisor keeps.
struct Supervised {
    manager: Arc<LockManager>,
    disk: Disk,
    redo: OwnedFd,
    store: Arc<Store>,
    kernel: Kernel,
    dlm: Arc<LockDlm>,
    node: Node,
}

impl Supervised {
    fn mount(has_kernel_peers: bool) -> Self {
        let manager = LockManager::new(has_kernel_peers);
        let disk = Disk::image("dlm-fresh");
        let dlm = LockDlm::join(Box::new(manager.connect(1)), LOCKSPACE).unwrap();
        let fs =
            FileSystem::open_shared(Box::new(disk.clone()), &Options::default(), Arc::clone(&dlm)).unwrap();
        let store = Arc::new(Store::default());
        let log = RedoLog::new().unwrap();
        dlm.allow_resume(TOKEN, Arc::clone(&store) as _).unwrap();
        let redo = log.as_fd().try_clone_to_owned().unwrap();
        fs.record_operations(log).unwrap();
        let node = Node { root: fs.root().unwrap(), fs };
        Self { manager, disk, redo, store, kernel: Kernel::default(), dlm, node }
    }

    fn kill(&self) {
        self.manager.detach(1);
        // A process that is dead writes nothing.
        while self.node.fs.withdrawn().is_none() {
            std::thread::yield_now();
        }
    }

    fn resume(&mut self) {
        let (dlm, glocks) =
            LockDlm::resume(Box::new(self.manager.reconnect(1)), TOKEN, Arc::clone(&self.store) as _)
                .unwrap();
        let redo = RedoLog::inherit(self.redo.try_clone().unwrap()).unwrap();
        let inheritance = Inheritance { glocks, redo, mappings: Vec::new() };
        let device = Box::new(self.disk.clone());
        let kernel = |_| self.kernel.clone();
        self.node.fs =
            FileSystem::resume_shared(device, &Options::default(), Arc::clone(&dlm), inheritance, kernel)
                .unwrap()
                .0;
        self.dlm = dlm;
    }

    fn restart(&mut self) {
        self.kill();
        self.resume();
        self.node.fs.end_resends();
    }
}

pub fn uncommitted_operations_survive_a_restart(has_kernel_peers: bool) {
    let mut first = Supervised::mount(has_kernel_peers);
    let second = Node::mount(&first.manager, &first.disk, 2);
    let file = first.node.make(first.node.root, "file", FileType::Regular).unwrap().ino;
    first.node.fs.journal().sync().unwrap();
    first.node.fs.request().write(file, 0, &[7; 9000]).unwrap();
    first.kill();
    std::thread::scope(|scope| {
        // The blocking callback for this goes to the dead daemon.
        let reading =
            scope.spawn(|| second.content(second.fs.request().lookup(second.root, b"file").unwrap().ino));
        std::thread::sleep(PAUSE);
        first.resume();
        std::thread::sleep(PAUSE);
        assert!(!reading.is_finished(), "a resent request may still need the inode");
        first.node.fs.end_resends();
        assert!(reading.join().unwrap() == [7; 9000]);
    });
    second.fs.request().write(file, 0, b"new").unwrap();
    assert!(first.kernel.0.lock().contains(&file), "the kernel may have had pages");
    first.node.make(first.node.root, "later", FileType::Directory).unwrap();
    first.restart();
    assert_eq!(second.names(second.root), ["file", "later"]);
    close_and_fsck(&first.disk, [first.node, second]);
}

pub fn a_restarted_daemon_recovers_a_node_that_failed_meanwhile(has_kernel_peers: bool) {
    let mut first = Supervised::mount(has_kernel_peers);
    let second = Node::mount(&first.manager, &first.disk, 2);
    second.make(second.root, "file", FileType::Regular).unwrap();
    second.fs.journal().sync().unwrap();
    first.kill();
    first.manager.fail_nodes(&[2]);
    first.resume();
    assert_eq!(first.node.names(first.node.root), ["file"]);
    close_and_fsck(&first.disk, [first.node]);
}

pub fn a_freeze_survives_a_restart_of_either_node(has_kernel_peers: bool) {
    let mut first = Supervised::mount(has_kernel_peers);
    let second = Node::mount(&first.manager, &first.disk, 2);
    for is_freezer in [true, false] {
        // A node follows the previous thaw a moment later.
        while let Err(why) =
            if is_freezer { first.node.fs.quiescer().freeze() } else { second.fs.quiescer().freeze() }
        {
            assert!(matches!(why, Error::Refused(Errno::BUSY)));
        }
        first.disk.take_events();
        first.restart();
        std::thread::scope(|scope| {
            let writers = [(&first.node, "a"), (&second, "b")].map(|(node, name)| {
                scope.spawn(move || {
                    node.make(node.root, &format!("{name}-{is_freezer}"), FileType::Regular).unwrap()
                })
            });
            std::thread::sleep(PAUSE);
            assert!(!writers.iter().any(|writer| writer.is_finished()));
            assert!(first.disk.take_events().iter().all(|event| matches!(event, Event::Flush)));
            if is_freezer { &first.node } else { &second }.fs.quiescer().thaw().unwrap();
        });
    }
    close_and_fsck(&first.disk, [first.node, second]);
}

#[test]
fn an_open_file_keeps_its_flock_and_is_not_deleted() {
    let mut first = Supervised::mount(false);
    let other = LockDlm::join(Box::new(first.manager.connect(2)), LOCKSPACE).unwrap();
    let second =
        FileSystem::open_shared(Box::new(first.disk.clone()), &Options::default(), Arc::clone(&other))
            .unwrap();
    let file = first.node.make(first.node.root, "file", FileType::Regular).unwrap().ino;
    first.node.fs.request().inc_lookup_count(file);
    first.dlm.flock(file, 1, Some(Mode::Ex), false, 0).unwrap();
    first.restart();
    assert_eq!(other.flock(file, 1, Some(Mode::Pr), false, 0), Err(Errno::AGAIN));
    first.dlm.flock(file, 1, None, false, 0).unwrap();
    other.flock(file, 1, Some(Mode::Pr), false, 0).unwrap();

    second.request().unlink(first.node.root, b"file", false).unwrap();
    for _ in 0..2 {
        assert!(!second.request().delete_unlinked(file).unwrap());
        std::thread::sleep(PAUSE);
    }
    std::thread::scope(|scope| {
        scope.spawn(|| first.node.fs.deleter().run(|_| false));
        super::free(&second, file).unwrap();
        first.node.fs.unlinked().stop_delete_worker();
    });
    second.close().unwrap();
    close_and_fsck(&first.disk, [first.node]);
}

#[test]
fn a_node_that_lost_its_locks_cannot_resume() {
    let first = Supervised::mount(false);
    first.manager.fail_nodes(&[1]);
    let resumed = LockDlm::resume(Box::new(first.manager.connect(1)), TOKEN, first.store);
    assert!(matches!(resumed, Err(JoinError::Refused(why)) if why.contains("evicted")));
}

#[test]
fn a_full_redo_log_causes_only_one_commit() {
    let mount = Supervised::mount(false);
    let fs = &mount.node.fs;
    let file = mount.node.make(mount.node.root, "file", FileType::Regular).unwrap().ino;
    fs.request().set_flags(file, Flags::JDATA, Flags::JDATA).unwrap();
    for fill in 1..=40 {
        fs.request().write(file, 0, &vec![fill; 256 << 10]).unwrap();
        mount.disk.take_events();
        fs.journal().flush_if_due(false).unwrap();
        assert!(mount.disk.take_events().is_empty(), "write {fill}");
    }
}

#[test]
fn a_replay_begins_with_a_flush() {
    let mut mount = Supervised::mount(false);
    mount.node.make(mount.node.root, "file", FileType::Regular).unwrap();
    mount.node.fs.journal().sync().unwrap();
    mount.kill();
    mount.disk.take_events();
    mount.resume();
    assert!(matches!(mount.disk.take_events()[..2], [Event::Flush, Event::Write { .. }]));
}

#[test]
fn a_hole_can_be_punched_beyond_the_end_of_a_file() {
    let node = Node::mount(&LockManager::new(false), &Disk::image("dlm-fresh"), 1);
    let file = node.make(node.root, "file", FileType::Regular).unwrap().ino;
    let free = node.fs.statfs().unwrap().free;
    node.fs.request().allocate(file, 0..40960, true).unwrap();
    node.fs.request().punch_hole(file, 4096..u64::MAX).unwrap();
    assert_eq!(node.fs.statfs().unwrap().free, free - 1);
}

#[test]
fn a_lost_append_does_not_return_when_the_file_is_extended() {
    let mount = Supervised::mount(false);
    let file = mount.node.make(mount.node.root, "file", FileType::Regular).unwrap().ino;
    mount.node.fs.request().write(file, 0, &[1; 5000]).unwrap();
    mount.node.fs.request().allocate(file, 12288..20480, true).unwrap();
    mount.node.fs.journal().sync().unwrap();
    mount.node.fs.request().append(file, &[2; 15000]).unwrap();
    let extensions: [fn(&FileSystem, u64); 3] = [
        |fs, file| _ = fs.request().resize(file, 18000).unwrap(),
        |fs, file| fs.request().write(file, 17999, &[0]).unwrap(),
        |fs, file| fs.request().allocate(file, 0..18000, false).unwrap(),
    ];
    for extend in extensions {
        let survivor = Node::mount(&LockManager::new(false), &mount.disk.fork(), 1);
        extend(&survivor.fs, file);
        assert!(survivor.content(file)[5000..] == [0; 13000]);
    }
}

/// Small writes stay in memory, and large ones overlap them.
pub fn dirty_data_survives_a_restart(has_kernel_peers: bool) {
    let mut first = Supervised::mount(has_kernel_peers);
    let ino = first.node.make(first.node.root, "file", FileType::Regular).unwrap().ino;
    let mut expected = Vec::new();
    let mut random = 1_usize;
    let mut below = |bound: usize| {
        random = random * 48271 % 0x7fff_ffff;
        random % bound
    };
    for step in 1..=250_u8 {
        let offset = below(expected.len() + 9000);
        let len = [1, 700, 4096, 9000, 70_000][below(5)];
        first.node.fs.request().write(ino, offset as u64, &vec![step; len]).unwrap();
        expected.resize(expected.len().max(offset + len), 0);
        expected[offset..offset + len].fill(step);
        match below(20) {
            0 => first.restart(),
            1 => first.node.fs.journal().sync().unwrap(),
            2..8 => {
                expected.truncate(below(20_000));
                first.node.fs.request().resize(ino, expected.len() as u64).unwrap();
            }
            _ => {}
        }
        assert!(first.node.content(ino) == expected, "step {step}");
    }
    let second = Node::mount(&first.manager, &first.disk, 2);
    assert!(second.content(ino) == expected);
    close_and_fsck(&first.disk, [first.node, second]);
}
