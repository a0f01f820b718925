//! Tests of several nodes sharing one disk, as threads with an in-process lock manager.

mod costs;
mod failing_device;
mod kernel_peer;
mod lock_manager;
mod restart;

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicI64};
use std::time::Duration;

use self::failing_device::{DiskPath, FailingDevice};
use self::lock_manager::{LOCKSPACE, LockManager};
use self::restart::{
    a_freeze_survives_a_restart_of_either_node, a_restarted_daemon_recovers_a_node_that_failed_meanwhile,
    dirty_data_survives_a_restart, uncommitted_operations_survive_a_restart,
};
use block::Device;
use gfs2_fs::{
    Attributes, EntryName, Error, FileSystem, FileType, LockDlm, NewInode, OpenError, Options, QuotaId,
    QuotaMode, RenameMode, Stripe,
};
use rustix::io::Errno;

use crate::disk::{Disk, Event};
use crate::fsck;

/// Runs each test with both ways of coordinating recovery.
macro_rules! with_both_protocols {
    ($($test:ident),* $(,)?) => {
        mod mount_lock {
            $(#[test] fn $test() { super::$test(false) })*
        }
        mod control_lock {
            $(#[test] fn $test() { super::$test(true) })*
        }
    };
}

with_both_protocols!(
    dirty_data_survives_a_restart,
    uncommitted_operations_survive_a_restart,
    a_restarted_daemon_recovers_a_node_that_failed_meanwhile,
    a_freeze_survives_a_restart_of_either_node,
    changes_are_visible_on_the_other_node,
    nodes_work_side_by_side,
    a_failed_node_is_recovered,
    another_node_fails_during_recovery,
    an_interrupted_recovery_is_completed_by_another_node,
    all_nodes_use_the_space_after_growth,
    a_further_node_gets_a_new_journal,
    a_limit_holds_on_all_nodes,
    a_freeze_applies_to_all_nodes,
    totals_survive_a_recovery_that_finds_nothing_to_replay,
);

/// Deletes an unlinked inode, retrying until no other node references it.
fn free(fs: &FileSystem, ino: u64) -> Result<(), Error> {
    while !fs.request().delete_unlinked(ino)? {
        std::thread::sleep(Duration::from_micros(100));
    }
    Ok(())
}

struct Node {
    fs: Arc<FileSystem>,
    root: u64,
}

impl Node {
    fn mount(manager: &Arc<LockManager>, disk: &Disk, node: u32) -> Self {
        Self::try_mount(manager, Box::new(disk.clone()), node).unwrap()
    }

    fn try_mount(manager: &Arc<LockManager>, device: Box<dyn Device>, node: u32) -> Result<Self, OpenError> {
        let dlm = LockDlm::join(Box::new(manager.connect(node)), LOCKSPACE).unwrap();
        // Enforce quotas in all tests, although few of them set limits.
        let options = Options { quota: QuotaMode::On, ..Options::default() };
        let fs = FileSystem::open_shared(device, &options, dlm)?;
        let root = fs.root()?;
        Ok(Self { fs, root })
    }

    fn make(&self, dir: u64, name: &str, kind: FileType) -> Result<Attributes, Error> {
        self.make_for(0, dir, name, kind)
    }

    fn make_for(&self, uid: u32, dir: u64, name: &str, kind: FileType) -> Result<Attributes, Error> {
        let new = NewInode { mode: kind as u32 | 0o755, uid, ..NewInode::default() };
        self.fs.request().create(dir, name.as_bytes(), &new)
    }

    fn names(&self, dir: u64) -> Vec<String> {
        let names = self.fs.request().list(dir, 0, usize::MAX).unwrap().into_iter();
        let names = names.map(|entry| String::from_utf8(entry.name).unwrap());
        let mut names: Vec<String> = names.filter(|name| !name.starts_with('.')).collect();
        names.sort();
        names
    }

    fn content(&self, ino: u64) -> Vec<u8> {
        let mut bytes = vec![0; self.fs.request().attributes(ino).unwrap().size as usize];
        let len = self.fs.request().read(ino, 0, &mut bytes).unwrap();
        bytes.truncate(len);
        bytes
    }
}

fn close_and_fsck(disk: &Disk, nodes: impl IntoIterator<Item = Node>) {
    nodes.into_iter().for_each(|node| node.fs.close().unwrap());
    let directory = tempfile::tempdir().unwrap();
    let image = directory.path().join("image");
    disk.save(&image).unwrap();
    fsck(&image);
}

fn changes_are_visible_on_the_other_node(has_kernel_peers: bool) {
    let manager = LockManager::new(has_kernel_peers);
    let disk = Disk::image("dlm-fresh");
    let [first, second] = [1, 2].map(|node| Node::mount(&manager, &disk, node));
    let file = first.make(first.root, "file", FileType::Regular).unwrap();
    assert_eq!(second.fs.request().lookup(second.root, b"file").unwrap(), file);
    for turn in 0..20_u8 {
        let (writer, reader) = if turn % 2 == 0 { (&first, &second) } else { (&second, &first) };
        let bytes = vec![turn; 3000 * usize::from(turn + 1)];
        writer.fs.request().write(file.ino, 0, &bytes).unwrap();
        assert!(reader.content(file.ino) == bytes, "turn {turn}");
        writer.make(writer.root, &format!("dir-{turn:02}"), FileType::Directory).unwrap();
        assert_eq!(reader.names(reader.root).len(), usize::from(turn) + 2);
    }
    first
        .fs
        .request()
        .rename(EntryName::new(first.root, b"file"), EntryName::new(first.root, b"name"), RenameMode::Replace)
        .unwrap();
    assert!(second.fs.request().lookup(second.root, b"file").is_err());
    let (ino, _) = second.fs.request().unlink(second.root, b"name", false).unwrap();
    free(&second.fs, ino).unwrap();
    assert!(first.fs.request().lookup(first.root, b"name").is_err());
    close_and_fsck(&disk, [first, second]);
}

fn nodes_work_side_by_side(has_kernel_peers: bool) {
    const LINES: usize = 200;
    let manager = LockManager::new(has_kernel_peers);
    let disk = Disk::image("dlm-fresh");
    let nodes = [1, 2].map(|node| Node::mount(&manager, &disk, node));
    let log = nodes[0].make(nodes[0].root, "log", FileType::Regular).unwrap().ino;
    std::thread::scope(|scope| {
        for thread in 0..4_usize {
            let node = &nodes[thread % 2];
            scope.spawn(move || {
                let own = node.make(node.root, &format!("own-{thread}"), FileType::Directory).unwrap().ino;
                for line in 0..LINES {
                    node.fs.request().append(log, format!("{thread} {line:04}\n").as_bytes()).unwrap();
                    let name = format!("{thread}-{line}");
                    let file = node
                        .make(if line % 2 == 0 { own } else { node.root }, &name, FileType::Regular)
                        .unwrap();
                    node.fs.request().write(file.ino, 0, name.repeat(line).as_bytes()).unwrap();
                    if line % 2 == 0 {
                        node.fs
                            .request()
                            .rename(
                                EntryName::new(own, name.as_bytes()),
                                EntryName::new(node.root, name.as_bytes()),
                                RenameMode::Replace,
                            )
                            .unwrap();
                    }
                    if line % 3 == 0 {
                        let (ino, _) = node.fs.request().unlink(node.root, name.as_bytes(), false).unwrap();
                        free(&node.fs, ino).unwrap();
                    }
                }
            });
        }
    });
    for node in &nodes {
        let text = String::from_utf8(node.content(log)).unwrap();
        assert_eq!(text.lines().count(), 4 * LINES);
        for thread in 0..4 {
            let mine = text.lines().filter(|line| line.starts_with(&thread.to_string()));
            assert!(mine.enumerate().all(|(at, line)| line == format!("{thread} {at:04}")));
        }
        let kept = (0..LINES).filter(|line| line % 3 != 0).count();
        assert_eq!(node.names(node.root).len(), 1 + 4 + 4 * kept);
        for line in (0..LINES).filter(|line| line % 3 != 0) {
            let name = format!("1-{line}");
            let file = node.fs.request().lookup(node.root, name.as_bytes()).unwrap();
            assert!(node.content(file.ino) == name.repeat(line).as_bytes(), "{name}");
        }
    }
    close_and_fsck(&disk, nodes);
}

/// One of two GFS2 nodes fails after varying numbers of disk writes. The other must keep working and recover
/// the failed node's journal.
fn a_failed_node_is_recovered(has_kernel_peers: bool) {
    const TURNS: usize = 12;
    let fresh = Disk::image("dlm-fresh");
    let writes_of = |writes: i64| {
        let manager = LockManager::new(has_kernel_peers);
        let disk = fresh.fork();
        let first = Node::mount(&manager, &disk, 1);
        let path = Arc::new(DiskPath { disk: disk.clone(), writes_left: AtomicI64::new(i64::MAX) });
        let second = Node::try_mount(&manager, Box::new(FailingDevice(Arc::clone(&path))), 2).unwrap();
        path.writes_left.store(writes, Relaxed);
        let synced = std::thread::scope(|scope| {
            let manager = &manager;
            let first = &first;
            let path = &path;
            let watched = scope.spawn(move || {
                while !path.has_failed() {
                    std::thread::sleep(Duration::from_micros(100));
                }
                if path.has_failed() {
                    manager.fail_nodes(&[2]);
                }
            });
            let dying = scope.spawn(|| {
                let mut synced = 0;
                for turn in 0..TURNS {
                    let done = || -> Result<(), Error> {
                        let file = second.make(second.root, &format!("second-{turn}"), FileType::Regular)?;
                        second.fs.request().write(file.ino, 0, &[turn as u8; 9000])?;
                        if turn % 3 == 2 {
                            let old = format!("second-{}", turn - 1);
                            let (gone, _) = second.fs.request().unlink(second.root, old.as_bytes(), false)?;
                            free(&second.fs, gone)?;
                        }
                        second.fs.journal().sync()
                    };
                    if done().is_err() {
                        return synced;
                    }
                    synced = turn + 1;
                }
                synced
            });
            for turn in 0..TURNS {
                let file = first.make(first.root, &format!("first-{turn}"), FileType::Regular).unwrap();
                first.fs.request().write(file.ino, 0, &[turn as u8; 5000]).unwrap();
                first.fs.exchange_statfs().unwrap();
            }
            let synced = dying.join().unwrap();
            let used = writes - path.writes_left.load(Relaxed);
            if !path.has_failed() {
                path.writes_left.store(-1, Relaxed);
            }
            watched.join().unwrap();
            (synced, used)
        });
        let names = first.names(first.root);
        for turn in 0..TURNS {
            assert!(names.contains(&format!("first-{turn}")), "{names:?}");
        }
        for turn in (0..synced.0).filter(|turn| turn % 3 != 1) {
            let name = format!("second-{turn}");
            let file = first.fs.request().lookup(first.root, name.as_bytes()).unwrap();
            assert!(first.content(file.ino) == vec![turn as u8; 9000], "{name} after {writes} writes");
        }
        // A new glock is granted only after the recovery. Then delete the unlinked inodes that the failed node
        // left, as after any crash.
        first.make(first.root, "last", FileType::Regular).unwrap();
        while let Some(left) = first.fs.deleter().scan_next_rgrp().unwrap() {
            left.into_iter().for_each(|ino| free(&first.fs, ino).unwrap());
        }
        close_and_fsck(&disk, [first]);
        synced.1
    };
    let all = writes_of(1 << 40);
    assert!(all > 30, "{all}");
    for writes in (0..all).step_by(5) {
        writes_of(writes);
    }
}

/// Beside kernel nodes, no node keeps the `statfs` glock.
#[test]
fn recovery_takes_over_a_glock_that_a_local_thread_waits_for() {
    let manager = LockManager::new(false);
    let disk = Disk::image("dlm-fresh");
    let [first, second] = [1, 2].map(|node| Node::mount(&manager, &disk, node));
    second.make(second.root, "file", FileType::Regular).unwrap();
    second.fs.exchange_statfs().and_then(|()| second.fs.journal().sync()).unwrap();
    // Node 2 gets no more blocking callbacks, and keeps the `statfs` glock.
    manager.state().deaf.insert(2);
    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| first.fs.exchange_statfs().unwrap());
        std::thread::sleep(Duration::from_millis(100));
        assert!(!waiting.is_finished());
        manager.fail_nodes(&[2]);
    });
    assert_eq!(first.names(first.root), ["file"]);
    close_and_fsck(&disk, [first]);
}

/// Node 3, which last wrote the `statfs` file, fails while node 1 recovers node 2.
fn another_node_fails_during_recovery(has_kernel_peers: bool) {
    let manager = LockManager::new(has_kernel_peers);
    let disk = Disk::image("dlm-fresh");
    let first = Node::mount(&manager, &disk, 1);
    while first.fs.growth().add_journal(8, 1, 0).unwrap() < 3 {}
    let dying = [2, 3].map(|node| Node::mount(&manager, &disk, node));
    for (number, node) in dying.iter().enumerate() {
        for turn in 0..=number {
            node.make(node.root, &format!("{number}-{turn}"), FileType::Directory).unwrap();
        }
        node.fs.journal().sync().unwrap();
    }
    dying[1].fs.exchange_statfs().and_then(|()| dying[1].fs.journal().sync()).unwrap();
    manager.state().fails_during_recovery = Some(3);
    manager.fail_nodes(&[2]);
    assert_eq!(first.names(first.root), ["0-0", "1-0", "1-1"]);
    assert_eq!(manager.state().fails_during_recovery, None);
    close_and_fsck(&disk, [first]);
}

/// Tests that node 4 completes a journal recovery that node 1 began. The test is repeated with node 1 failing
/// after each write of that recovery.
fn an_interrupted_recovery_is_completed_by_another_node(has_kernel_peers: bool) {
    let ready = {
        let manager = LockManager::new(has_kernel_peers);
        let disk = Disk::image("dlm-fresh");
        let node = Node::mount(&manager, &disk, 1);
        while node.fs.growth().add_journal(8, 1, 0).unwrap() < 4 {}
        node.fs.close().unwrap();
        disk
    };
    for writes in 0.. {
        let manager = LockManager::new(has_kernel_peers);
        let disk = ready.fork();
        let path = Arc::new(DiskPath { disk: disk.clone(), writes_left: AtomicI64::new(i64::MAX) });
        let first = Node::try_mount(&manager, Box::new(FailingDevice(Arc::clone(&path))), 1).unwrap();
        let [second, third, fourth] = [2, 3, 4].map(|node| Node::mount(&manager, &disk, node));
        for (number, node) in [&second, &third].into_iter().enumerate() {
            for turn in 0..=number {
                node.make(node.root, &format!("{number}-{turn}"), FileType::Directory).unwrap();
            }
            node.fs.journal().sync().unwrap();
        }
        third.fs.exchange_statfs().and_then(|()| third.fs.journal().sync()).unwrap();
        manager.pause(4);
        path.writes_left.store(writes, Relaxed);
        manager.fail_nodes(&[2, 3]);
        // These need the failed nodes' glocks, and merge what node 1 has replayed.
        let is_done = first.fs.request().attributes(first.root).and_then(|_| first.fs.close()).is_ok();
        path.writes_left.store(-1, Relaxed);
        manager.fail_nodes(&[1]);
        manager.resume(4);
        assert_eq!(fourth.names(fourth.root), ["0-0", "1-0", "1-1"], "after {writes} writes");
        close_and_fsck(&disk, [fourth]);
        if is_done {
            // Beside kernel nodes, releasing the `statfs` glock has left nothing to replay, only to merge.
            assert!(writes > if has_kernel_peers { 5 } else { 10 }, "{writes}");
            return;
        }
    }
}

/// One node grows the file system while both write; the other can then use the new space.
fn all_nodes_use_the_space_after_growth(has_kernel_peers: bool) {
    const MIB: usize = 30;
    let manager = LockManager::new(has_kernel_peers);
    let disk = Disk::image("dlm-fresh").enlarged(100 << 20);
    let nodes = [1, 2].map(|node| Node::mount(&manager, &disk, node));
    let before = nodes[0].fs.statfs().unwrap();
    std::thread::scope(|scope| {
        for (number, node) in nodes.iter().enumerate() {
            scope.spawn(move || {
                for turn in 0..100_u8 {
                    let name = format!("{number}-{turn}");
                    let file = node.make(node.root, &name, FileType::Regular).unwrap().ino;
                    node.fs.request().write(file, 0, &vec![turn; 70_000]).unwrap();
                    if turn == 50 && number == 0 {
                        node.fs.growth().grow(Stripe::default()).unwrap();
                    }
                }
            });
        }
    });
    // Write more than the original free space.
    let large = nodes[1].make(nodes[1].root, "large", FileType::Regular).unwrap().ino;
    let size = (before.free * u64::from(before.block_bytes)) as usize + (MIB << 20);
    for at in (0..size).step_by(1 << 20) {
        nodes[1].fs.request().write(large, at as u64, &vec![(at >> 20) as u8; 1 << 20]).unwrap();
    }
    let mut last = vec![0; 1];
    nodes[0].fs.request().read(large, size as u64 - 1, &mut last).unwrap();
    assert_eq!(last, [((size - 1) >> 20) as u8]);
    for node in nodes.iter().chain(&nodes) {
        node.fs.exchange_statfs().unwrap();
    }
    let [first, second] = [0, 1].map(|node| nodes[node].fs.statfs().unwrap());
    assert_eq!(first, second);
    assert!(first.blocks > before.blocks + (90 << 8), "{before:?} {first:?}");
    close_and_fsck(&disk, nodes);
}

/// A node mounts with a newly added journal and fails; a node that mounted earlier must recover it.
fn a_further_node_gets_a_new_journal(has_kernel_peers: bool) {
    let manager = LockManager::new(has_kernel_peers);
    let disk = Disk::image("dlm-fresh");
    let mut nodes = Vec::new();
    let journals = loop {
        match Node::try_mount(&manager, Box::new(disk.clone()), nodes.len() as u32 + 1) {
            Ok(node) => nodes.push(node),
            Err(OpenError::NoJournal { last, .. }) => break last as usize + 1,
            Err(why) => panic!("{why}"),
        }
    };
    assert_eq!(nodes.len(), journals);
    assert_eq!(nodes[0].fs.growth().add_journal(8, 1, 0).unwrap() as usize, journals + 1);
    let path = Arc::new(DiskPath { disk: disk.clone(), writes_left: AtomicI64::new(i64::MAX) });
    let further = Node::try_mount(&manager, Box::new(FailingDevice(Arc::clone(&path))), 100).unwrap();
    let file = further.make(further.root, "file", FileType::Regular).unwrap().ino;
    further.fs.request().write(file, 0, b"synced").unwrap();
    further.fs.journal().sync().unwrap();
    path.writes_left.store(-1, Relaxed);
    manager.fail_nodes(&[100]);
    assert_eq!(
        nodes[1].content(nodes[1].fs.request().lookup(nodes[1].root, b"file").unwrap().ino),
        b"synced"
    );
    close_and_fsck(&disk, nodes);
}

/// A user's quota limit applies to the sum of allocations on all nodes.
fn a_limit_holds_on_all_nodes(has_kernel_peers: bool) {
    const USER: u32 = 4711;
    const LIMIT: u64 = 400;
    let manager = LockManager::new(has_kernel_peers);
    let disk = Disk::image("dlm-fresh");
    let nodes = [1, 2].map(|node| Node::mount(&manager, &disk, node));
    let id = QuotaId::User(USER);
    nodes[0].fs.quotas().set_limits(id, LIMIT, 0).unwrap();
    let spend = |node: &Node, name: &str| {
        for number in 0.. {
            let made = node.make_for(USER, node.root, &format!("{name}-{number}"), FileType::Regular);
            match made.and_then(|file| node.fs.request().write(file.ino, 0, &[7; 5000])) {
                Ok(()) => {}
                Err(Error::Refused(Errno::DQUOT)) => return,
                Err(why) => panic!("{why}"),
            }
        }
    };
    std::thread::scope(|scope| {
        for (number, node) in nodes.iter().enumerate() {
            scope.spawn(move || spend(node, &number.to_string()));
        }
    });
    let used = |node: &Node| node.fs.quotas().usage(id).unwrap().used;
    nodes.iter().for_each(|node| node.fs.quotas().sync().unwrap());
    // As in the kernel's GFS2, with two nodes the unsynced usage is at most half the limit.
    assert!((LIMIT - 10..=LIMIT * 3 / 2).contains(&used(&nodes[0])), "{}", used(&nodes[0]));
    assert_eq!(used(&nodes[0]), used(&nodes[1]));

    // Space freed on one node is available on the other after a quota sync.
    for name in nodes[0].names(nodes[0].root) {
        let (ino, _) = nodes[0].fs.request().unlink(nodes[0].root, name.as_bytes(), false).unwrap();
        free(&nodes[0].fs, ino).unwrap();
    }
    nodes[0].fs.quotas().sync().unwrap();
    spend(&nodes[1], "again");
    assert!(nodes[1].names(nodes[1].root).len() as u64 >= LIMIT / 3);
    close_and_fsck(&disk, nodes);
}

/// While one node has frozen the file system, no node writes to the disk, and all can read.
fn a_freeze_applies_to_all_nodes(has_kernel_peers: bool) {
    let manager = LockManager::new(has_kernel_peers);
    let disk = Disk::image("dlm-fresh");
    let nodes = [1, 2].map(|node| Node::mount(&manager, &disk, node));
    let is_over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        for (number, node) in nodes.iter().enumerate() {
            let is_over = &is_over;
            let log = node.make(node.root, &format!("log-{number}"), FileType::Regular).unwrap().ino;
            node.make(node.root, &format!("{number}-0"), FileType::Regular).unwrap();
            scope.spawn(move || {
                for turn in 0.. {
                    if is_over.load(Relaxed) {
                        return;
                    }
                    node.fs.request().append(log, b"once more").unwrap();
                    let name = |turn: usize| format!("{number}-{}", turn % 2).into_bytes();
                    let from = name(turn);
                    let to = name(turn + 1);
                    node.fs
                        .request()
                        .rename(
                            EntryName::new(node.root, &from),
                            EntryName::new(node.root, &to),
                            RenameMode::Replace,
                        )
                        .unwrap();
                }
            });
        }
        for turn in 0..5 {
            let [first, second] = if turn % 2 == 0 { [0, 1] } else { [1, 0] }.map(|node| &nodes[node]);
            std::thread::sleep(Duration::from_millis(50));
            first.fs.quiescer().freeze().unwrap();
            disk.take_events();
            let copy = disk.fork();
            assert!(!second.names(second.root).is_empty());
            assert!(
                matches!(second.fs.quiescer().thaw(), Err(Error::Refused(Errno::INVAL))),
                "only the freezing node can thaw"
            );
            assert!(matches!(second.fs.quiescer().freeze(), Err(Error::Refused(Errno::BUSY))));
            std::thread::sleep(Duration::from_millis(50));
            let writes = disk.take_events();
            assert!(writes.iter().all(|event| matches!(event, Event::Flush)), "{} events", writes.len());
            first.fs.quiescer().thaw().unwrap();
            close_and_fsck(&copy, []);
        }
        is_over.store(true, Relaxed);
    });
    close_and_fsck(&disk, nodes);
}

fn totals_survive_a_recovery_that_finds_nothing_to_replay(has_kernel_peers: bool) {
    let manager = LockManager::new(has_kernel_peers);
    let disk = Disk::image("dlm-fresh");
    let node = Node::mount(&manager, &disk, 1);
    let _idle = Node::mount(&manager, &disk, 2);
    node.make(node.root, "file", FileType::Regular).unwrap();
    node.fs.exchange_statfs().unwrap();
    manager.fail_nodes(&[2]);
    // This needs new glocks, and so waits for the recovery.
    node.make(node.root, "other", FileType::Regular).unwrap();
    close_and_fsck(&disk, [node]);
}
