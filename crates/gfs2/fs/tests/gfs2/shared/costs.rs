//! Tests of what a shared mount does not wait for.

use std::sync::Arc;
use std::time::{Duration, Instant};

use gfs2_fs::FileType;

use super::lock_manager::LockManager;
use super::{Node, close_and_fsck};
use crate::disk::{Disk, Event};

fn two_nodes() -> (Arc<LockManager>, Disk, [Node; 2]) {
    let manager = LockManager::new(false);
    let disk = Disk::image("dlm-fresh");
    let nodes = [1, 2].map(|node| Node::mount(&manager, &disk, node));
    (manager, disk, nodes)
}

fn create(node: &Node, name: usize) -> u64 {
    node.make(node.root, &name.to_string(), FileType::Regular).unwrap().ino
}

fn blocks_written(disk: &Disk) -> usize {
    let bytes = |event: &Event| if let Event::Write { bytes, .. } = event { bytes.len() } else { 0 };
    disk.take_events().iter().map(bytes).sum::<usize>().div_ceil(4096)
}

#[test]
fn small_appends_reach_the_disk_with_the_glock() {
    let (_, disk, [first, second]) = two_nodes();
    let ino = create(&first, 0);
    disk.take_events();
    (0..100).for_each(|_| _ = first.fs.request().append(ino, &[7; 1000]).unwrap());
    assert_eq!(blocks_written(&disk), 0);
    assert!(second.content(ino) == [7; 100_000]);
    close_and_fsck(&disk, [first, second]);
}

#[test]
fn a_demotion_writes_only_its_own_blocks_and_no_replay_restores_them() {
    let (manager, disk, [first, second]) = two_nodes();
    let files: Vec<u64> = (0..100).map(|name| create(&first, name)).collect();
    first.fs.journal().sync().unwrap();
    disk.take_events();
    second.fs.request().write(files[0], 0, b"newer").unwrap();
    assert_eq!(blocks_written(&disk), 3, "the dinode, a revoke and a log header");
    assert_eq!(first.content(files[0]), b"newer");
    manager.fail_nodes(&[1]);
    assert_eq!(second.names(second.root).len(), 100);
    let third = Node::mount(&manager, &disk, 3);
    assert_eq!(third.content(files[0]), b"newer");
    close_and_fsck(&disk, [second, third]);
}

#[test]
fn many_demotions_end_in_a_complete_checkpoint() {
    let (_, disk, [first, second]) = two_nodes();
    let files: Vec<u64> = (0..100).map(|name| create(&first, name)).collect();
    let read = |files: &[u64]| {
        files.iter().for_each(|ino| _ = second.fs.request().attributes(*ino).unwrap());
        disk.take_events().len()
    };
    assert!(read(&files[..30]) > 0);
    assert_eq!(read(&files[30..]), 0);
}

#[test]
fn most_creates_need_no_answer_from_the_lock_manager() {
    let (manager, disk, [first, second]) = two_nodes();
    let has_no_wait = |name: &usize| {
        manager.pause(1);
        std::thread::scope(|scope| {
            let creating = scope.spawn(|| create(&first, *name));
            let begun = Instant::now();
            while !creating.is_finished() && begun.elapsed() < Duration::from_millis(100) {
                std::thread::sleep(Duration::from_millis(1));
            }
            let is_finished = creating.is_finished();
            manager.resume(1);
            is_finished
        })
    };
    assert!((0..100).filter(has_no_wait).count() > 50);
    (100..200).for_each(|name| _ = create(&second, name));
    close_and_fsck(&disk, [first, second]);
}
