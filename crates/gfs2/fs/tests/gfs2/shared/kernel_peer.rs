//! Tests beside a client that takes locks as the kernel's GFS2 does.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicI64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use cluster_api::dlm::{ClientEvent, ClientRequest, Flags, LockResult, Lvb, Mode};
use gfs2_fs::{DlmConnection, EntryName, FileType, LockKind, LockName, OpenError, QuotaId, RenameMode};

use super::failing_device::{DiskPath, FailingDevice};
use super::lock_manager::{Connection, LOCKSPACE, LockManager};
use super::{Node, close_and_fsck};
use crate::disk::Disk;

const LIVE: LockName = LockName { kind: LockKind::NonDisk, number: 1 };
const RENAME: LockName = LockName { kind: LockKind::NonDisk, number: 3 };
const CONTROL: LockName = LockName { kind: LockKind::NonDisk, number: 4 };
const MOUNTED: LockName = LockName { kind: LockKind::NonDisk, number: 5 };

/// Long enough for an operation that is not blocked to complete.
const PAUSE: Duration = Duration::from_millis(200);

fn inode(number: u64) -> LockName {
    LockName { kind: LockKind::Inode, number }
}

struct Peer {
    connection: Connection,
    locks: BTreeMap<LockName, u64>,
}

impl Peer {
    fn join(manager: &Arc<LockManager>, node: u32) -> Self {
        let connection = manager.connect(node);
        connection.send(&ClientRequest::Join(LOCKSPACE.to_owned())).unwrap();
        Self { connection, locks: BTreeMap::new() }
    }

    fn submit(&mut self, name: LockName, mode: Mode, flags: Flags, lvb: Lvb) {
        let next = self.locks.len() as u64 + 1;
        let flags = flags.union(Flags::VALBLK);
        let lock = *self.locks.entry(name).or_insert(next);
        let request = if lock == next {
            ClientRequest::Lock { lock, name: name.to_bytes(), mode, flags, wants_bast: true }
        } else {
            ClientRequest::Convert { lock, mode, flags, lvb }
        };
        self.connection.send(&request).unwrap();
    }

    fn completion(&self) -> (LockResult, Lvb) {
        loop {
            if let ClientEvent::Completion { result, state, .. } = self.connection.receive().unwrap() {
                return (result, state.map_or([0; 32], |state| state.lvb));
            }
        }
    }

    fn set_with_lvb(&mut self, name: LockName, mode: Mode, lvb: Lvb) -> Lvb {
        self.submit(name, mode, Flags::default(), lvb);
        let (result, lvb) = self.completion();
        assert_eq!(result, LockResult::Granted);
        lvb
    }

    fn set(&mut self, name: LockName, mode: Mode) -> Lvb {
        self.set_with_lvb(name, mode, [0; 32])
    }

    /// `LM_FLAG_TRY_1CB`.
    fn try_once(&mut self, name: LockName) -> LockResult {
        self.set(name, Mode::Nl);
        self.submit(name, Mode::Ex, Flags::NO_QUEUE.union(Flags::NO_QUEUE_BAST), [0; 32]);
        self.completion().0
    }

    fn await_bast(&self) {
        while !matches!(self.connection.receive().unwrap(), ClientEvent::Blocking { .. }) {}
    }
}

fn control_lvb(generation: u32, journals: u8) -> Lvb {
    let mut lvb = [0; 32];
    lvb[..4].copy_from_slice(&generation.to_le_bytes());
    lvb[8] = journals;
    lvb
}

fn eventually(what: &str, mut holds: impl FnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(30);
    while !holds() {
        assert!(Instant::now() < deadline, "{what}");
        std::thread::sleep(Duration::from_millis(10));
    }
}

fn one_of_each() -> (Arc<LockManager>, Disk, Node, Peer) {
    let manager = LockManager::new(true);
    let disk = Disk::image("dlm-fresh");
    let node = Node::mount(&manager, &disk, 1);
    let peer = Peer::join(&manager, 2);
    (manager, disk, node, peer)
}

#[test]
fn a_mounted_node_admits_a_new_member_through_the_control_lock() {
    let (_, disk, node, mut peer) = one_of_each();
    assert_eq!(peer.try_once(MOUNTED), LockResult::Busy, "the peer is not the first mounter");
    eventually("the value block reaches generation 2", || {
        let lvb = peer.set(CONTROL, Mode::Ex);
        peer.set_with_lvb(CONTROL, Mode::Nl, lvb);
        lvb == control_lvb(2, 0)
    });
    close_and_fsck(&disk, [node]);
}

#[test]
fn a_mount_waits_until_the_control_lock_lists_no_journal() {
    let manager = LockManager::new(true);
    let disk = Disk::image("dlm-fresh");
    let mut peer = Peer::join(&manager, 1);
    peer.set(MOUNTED, Mode::Pr);
    let node = std::thread::scope(|scope| {
        let mounting = scope.spawn(|| Node::mount(&manager, &disk, 2));
        for lvb in [control_lvb(1, 0), control_lvb(2, 0b100), control_lvb(2, 0)] {
            std::thread::sleep(PAUSE);
            assert!(!mounting.is_finished());
            peer.set(CONTROL, Mode::Ex);
            peer.set_with_lvb(CONTROL, Mode::Nl, lvb);
        }
        mounting.join().unwrap()
    });
    close_and_fsck(&disk, [node]);
}

#[test]
fn a_mount_replays_the_journal_of_a_last_node_that_is_leaving_after_a_withdraw() {
    let disk = Disk::image("dlm-fresh");
    let last = Node::mount(&LockManager::new(true), &disk, 1);
    last.make(last.root, "synced", FileType::Regular).unwrap();
    last.fs.journal().sync().unwrap();
    let manager = LockManager::new(true);
    let disk = disk.fork();
    let mut withdrawn = Peer::join(&manager, 1);
    withdrawn.set(CONTROL, Mode::Ex);
    withdrawn.set_with_lvb(CONTROL, Mode::Nl, control_lvb(2, 0));
    withdrawn.set(MOUNTED, Mode::Ex);
    let node = std::thread::scope(|scope| {
        let mounting = scope.spawn(|| Node::mount(&manager, &disk, 2));
        withdrawn.await_bast();
        withdrawn.set(MOUNTED, Mode::Nl);
        mounting.join().unwrap()
    });
    assert_eq!(node.names(node.root), ["synced"]);
    close_and_fsck(&disk, [node]);
}

#[test]
fn a_disabled_control_lock_refuses_the_mount_with_nothing_written() {
    let manager = LockManager::new(true);
    let disk = Disk::image("dlm-fresh");
    let mut peer = Peer::join(&manager, 1);
    peer.set(CONTROL, Mode::Ex);
    peer.set_with_lvb(CONTROL, Mode::Nl, control_lvb(u32::MAX, 0));
    disk.take_events();
    assert!(matches!(Node::try_mount(&manager, Box::new(disk.clone()), 2), Err(OpenError::MountsDisabled)));
    assert!(disk.take_events().is_empty());
}

#[test]
fn new_glocks_wait_while_a_peer_replays_a_journal() {
    let (manager, disk, node, mut peer) = one_of_each();
    drop(Peer::join(&manager, 3));
    node.fs.growth().add_journal(8, 1, 0).unwrap();
    let journal = LockName { kind: LockKind::Journal, number: 2 };
    peer.set(journal, Mode::Ex);
    manager.fail_nodes(&[3]);
    eventually("the value block lists journal 2", || {
        let lvb = peer.set(CONTROL, Mode::Ex);
        peer.set_with_lvb(CONTROL, Mode::Nl, lvb);
        lvb == control_lvb(4, 0b100)
    });
    std::thread::scope(|scope| {
        let creating = scope.spawn(|| node.make(node.root, "file", FileType::Regular).unwrap());
        std::thread::sleep(PAUSE);
        assert!(!creating.is_finished());
        peer.set(CONTROL, Mode::Ex);
        peer.set_with_lvb(CONTROL, Mode::Nl, control_lvb(4, 0));
    });
    close_and_fsck(&disk, [node]);
}

#[test]
fn the_journal_of_a_withdrawn_peer_is_replayed() {
    // Leave journal 1 dirty on a copy of the disk.
    let manager = LockManager::new(true);
    let disk = Disk::image("dlm-fresh");
    let [_first, second] = [1, 2].map(|node| Node::mount(&manager, &disk, node));
    second.make(second.root, "file", FileType::Regular).unwrap();
    second.fs.journal().sync().unwrap();
    let disk = disk.fork();

    let manager = LockManager::new(true);
    let mut peer = Peer::join(&manager, 2);
    let journal = LockName { kind: LockKind::Journal, number: 1 };
    peer.set(journal, Mode::Ex);
    // Free slot 1 for the mount.
    let mut holder = Peer::join(&manager, 3);
    peer.set(journal, Mode::Nl);
    holder.set(journal, Mode::Ex);
    manager.fail_nodes(&[2]);
    let node = Node::mount(&manager, &disk, 1);
    assert!(node.names(node.root).is_empty());
    holder.set(inode(node.root), Mode::Ex);
    holder.set(journal, Mode::Nl);
    assert_eq!(holder.try_once(LIVE), LockResult::Busy);
    eventually("the file appears", || {
        holder.set(inode(node.root), Mode::Nl);
        let names = node.names(node.root);
        holder.set(inode(node.root), Mode::Ex);
        names == ["file"]
    });
    close_and_fsck(&disk, [node]);
}

/// The kernel locks the directory first, and here the file has the lower address.
#[test]
fn opposite_lock_orders_do_not_deadlock() {
    let (_, disk, node, mut peer) = one_of_each();
    let made = ["a", "b"].map(|name| node.make(node.root, name, FileType::Directory).unwrap().ino);
    let (child, parent, names) =
        if made[0] < made[1] { (made[0], made[1], b"a") } else { (made[1], made[0], b"b") };
    node.fs
        .request()
        .rename(EntryName::new(node.root, names), EntryName::new(parent, b"child"), RenameMode::Replace)
        .unwrap();
    peer.set(inode(child), Mode::Ex);
    std::thread::scope(|scope| {
        scope.spawn(|| node.fs.request().unlink(parent, b"child", true).unwrap());
        peer.await_bast();
        peer.set(inode(parent), Mode::Ex);
        peer.set(inode(child), Mode::Nl);
        // The operation now asks for the parent, and then again for both in the order of their addresses.
        peer.await_bast();
        peer.set(inode(child), Mode::Ex);
        peer.set(inode(child), Mode::Nl);
        peer.set(inode(parent), Mode::Nl);
    });
    super::free(&node.fs, child).unwrap();
    close_and_fsck(&disk, [node]);
}

#[test]
fn a_waiting_request_is_served_before_a_later_conversion() {
    let (manager, disk, node, mut first) = one_of_each();
    let mut second = Peer::join(&manager, 3);
    let root = inode(node.root);
    node.names(node.root);
    first.set(root, Mode::Ex);
    second.set(root, Mode::Nl);
    std::thread::scope(|scope| {
        let listing = scope.spawn(|| node.names(node.root));
        first.await_bast();
        second.submit(root, Mode::Ex, Flags::QUEUE_CONVERSION, [0; 32]);
        first.set(root, Mode::Nl);
        eventually("the listing completes", || listing.is_finished());
    });
    assert_eq!(second.completion().0, LockResult::Granted);
    close_and_fsck(&disk, [node]);
}

#[test]
fn moving_to_another_directory_takes_the_rename_glock() {
    let (_, disk, node, mut peer) = one_of_each();
    node.make(node.root, "a", FileType::Regular).unwrap();
    let to = node.make(node.root, "b", FileType::Directory).unwrap().ino;
    peer.set(RENAME, Mode::Ex);
    std::thread::scope(|scope| {
        let moving = scope.spawn(|| {
            node.fs
                .request()
                .rename(EntryName::new(node.root, b"a"), EntryName::new(to, b"a"), RenameMode::Replace)
                .unwrap()
        });
        std::thread::sleep(PAUSE);
        assert!(!moving.is_finished());
        peer.set(RENAME, Mode::Nl);
    });
    close_and_fsck(&disk, [node]);
}

#[test]
fn a_resource_group_leaves_its_counters_in_the_value_block() {
    let (_, disk, node, mut peer) = one_of_each();
    let file = node.make(node.root, "file", FileType::Regular).unwrap().ino;
    node.fs.request().unlink(node.root, b"file", false).unwrap();
    // The number of unlinked inodes is exact only if the whole bitmap is cached.
    while node.fs.deleter().scan_next_rgrp().unwrap().is_some() {}
    let block = |addr: u64| {
        let mut block = [0; 128];
        block::Device::read_at(&disk, &mut block, addr * 4096).unwrap();
        block
    };
    let addr = (0..file).rev().find(|addr| block(*addr)[..8] == [1, 0x16, 0x19, 0x70, 0, 0, 0, 2]).unwrap();
    let lvb = peer.set(LockName { kind: LockKind::ResourceGroup, number: addr }, Mode::Pr);
    // The magic number; flags, free blocks and dinodes; the generation; one unlinked inode.
    let header = block(addr);
    assert_eq!(lvb[..], [&header[..4], &header[24..36], &header[40..48], &[0, 0, 0, 1, 0, 0, 0, 0]].concat());
    peer.connection.close();
    super::free(&node.fs, file).unwrap();
    close_and_fsck(&disk, [node]);
}

#[test]
fn a_quota_leaves_its_record_in_the_value_block() {
    let (_, disk, node, mut peer) = one_of_each();
    let id = QuotaId::User(7);
    node.fs.quotas().set_limits(id, 500, 400).unwrap();
    node.make_for(7, node.root, "file", FileType::Regular).unwrap();
    node.fs.quotas().sync().unwrap();
    let lvb = peer.set(LockName { kind: LockKind::Quota, number: id.index() }, Mode::Pr);
    assert_eq!(lvb[..], [0x0116_1970_u64 << 32, 500, 400, 1].map(u64::to_be_bytes).concat());
    close_and_fsck(&disk, [node]);
}

#[test]
fn a_node_completes_a_deletion_that_a_peer_gave_up() {
    let (_, disk, node, mut peer) = one_of_each();
    std::thread::scope(|scope| {
        scope.spawn(|| node.fs.deleter().run(|_| false));
        let before = node.fs.statfs().unwrap().inodes;
        // The scan of a new mount must not find the inode.
        while node.fs.deleter().scan_next_rgrp().unwrap().is_some() {}
        let file = node.make(node.root, "file", FileType::Regular).unwrap().ino;
        node.fs.request().unlink(node.root, b"file", false).unwrap();
        assert_eq!(peer.try_once(LockName { kind: LockKind::Iopen, number: file }), LockResult::Busy);
        eventually("the inode is freed", || node.fs.statfs().unwrap().inodes == before);
        node.fs.unlinked().stop_delete_worker();
    });
    close_and_fsck(&disk, [node]);
}

#[test]
fn a_listing_does_not_wait_for_its_entries() {
    let (_, disk, node, mut peer) = one_of_each();
    let [_, taken] = ["a", "b"].map(|name| node.make(node.root, name, FileType::Regular).unwrap().ino);
    peer.set(inode(taken), Mode::Ex);
    let entries = node.fs.request().list_with_attributes(node.root, 0, 10).unwrap();
    let described: BTreeMap<_, _> =
        entries.iter().map(|(entry, inode)| (&entry.name[..], inode.is_some())).collect();
    assert_eq!([&b"a"[..], b"b"].map(|name| described[name]), [true, false]);
    close_and_fsck(&disk, [node]);
}

#[test]
fn a_withdrawn_node_keeps_its_glocks_while_a_mounted_peer_has_not_replayed_its_journal() {
    let manager = LockManager::new(true);
    let disk = Disk::image("dlm-fresh");
    let path = Arc::new(DiskPath { disk: disk.clone(), writes_left: AtomicI64::new(i64::MAX) });
    let node = Node::try_mount(&manager, Box::new(FailingDevice(Arc::clone(&path))), 1).unwrap();
    let mut peer = Peer::join(&manager, 2);
    [LIVE, MOUNTED].into_iter().for_each(|name| _ = peer.set(name, Mode::Pr));
    node.make(node.root, "synced", FileType::Regular).unwrap();
    node.fs.journal().sync().unwrap();
    node.make(node.root, "lost", FileType::Regular).unwrap();
    path.writes_left.store(0, Relaxed);
    assert!(node.fs.journal().sync().is_err());
    path.writes_left.store(i64::MAX, Relaxed);

    peer.await_bast();
    assert_eq!(peer.try_once(LockName { kind: LockKind::Journal, number: 0 }), LockResult::Granted);
    std::thread::sleep(2 * PAUSE);
    assert_eq!(peer.try_once(inode(node.root)), LockResult::Busy);
    peer.connection.close();
    assert!(node.fs.close().is_err());
    let next = Node::mount(&manager, &disk, 3);
    assert_eq!(next.names(next.root), ["synced"]);
    close_and_fsck(&disk, [next]);
}

#[test]
fn an_open_file_makes_a_deleting_peer_give_up() {
    let (_, disk, node, mut peer) = one_of_each();
    let file = node.make(node.root, "file", FileType::Regular).unwrap().ino;
    node.fs.request().inc_lookup_count(file);
    std::thread::scope(|scope| {
        scope.spawn(|| node.fs.deleter().run(|_| true));
        peer.set(inode(file), Mode::Ex);
        assert_eq!(peer.try_once(LockName { kind: LockKind::Iopen, number: file }), LockResult::Busy);
        peer.await_bast();
        peer.set(inode(file), Mode::Nl);
        node.fs.unlinked().stop_delete_worker();
    });
    close_and_fsck(&disk, [node]);
}

#[test]
fn only_a_lasting_exclusive_live_lock_refuses_a_mount() {
    let manager = LockManager::new(true);
    let disk = Disk::image("dlm-fresh");
    let mut peer = Peer::join(&manager, 1);
    peer.set_with_lvb(LIVE, Mode::Ex, [0; 32]);
    let refused = Node::try_mount(&manager, Box::new(disk.clone()), 2);
    assert!(matches!(refused, Err(OpenError::MountedNolock)));
    std::thread::scope(|scope| {
        let mount = scope.spawn(|| Node::mount(&manager, &disk, 3));
        std::thread::sleep(PAUSE);
        peer.set_with_lvb(LIVE, Mode::Nl, [0; 32]);
        mount.join().unwrap().fs.close().unwrap();
    });
}
