//! The `memory` option also limits the blocks that wait for the journal.

use std::fs::File;
use std::os::fd::AsFd;

use gfs2_fs::{FileSystem, FileType, NewInode, Options, RedoLog};

use crate::disk::{Disk, Event};

#[test]
fn a_small_limit_commits_before_a_quarter_of_the_journal_is_full() {
    let committed = |memory_bytes: u64| {
        let disk = Disk::image("dlm-fresh");
        let options = Options { memory_bytes, is_nolock: true, ..Options::default() };
        let fs = FileSystem::open(Box::new(disk.clone()), &options).unwrap();
        let root = fs.root().unwrap();
        let mode = FileType::Regular as u32 | 0o644;
        let new = NewInode { mode, ..NewInode::default() };
        (0..400).for_each(|name| _ = fs.request().create(root, name.to_string().as_bytes(), &new).unwrap());
        let after_power_cut = FileSystem::open(Box::new(disk.fork()), &options).unwrap();
        after_power_cut.request().list(root, 0, usize::MAX).unwrap().len() - 2
    };
    assert_eq!(committed(256 << 20), 0);
    assert!(committed(4 << 20) >= 400 - 128);
}

#[test]
fn a_large_redo_log_survives_a_crash_during_its_replay() {
    let open = |disk: &Disk, memory_bytes, redo| {
        let options = Options { memory_bytes, is_nolock: true, ..Options::default() };
        FileSystem::open_with_redo(Box::new(disk.clone()), &options, Some(redo)).unwrap().0
    };
    let disk = Disk::image("dlm-fresh");
    let redo = RedoLog::new().unwrap();
    let records = File::from(redo.as_fd().try_clone_to_owned().unwrap());
    let copy_of_redo = || {
        let mut copy = tempfile::tempfile().unwrap();
        std::io::Seek::rewind(&mut &records).unwrap();
        std::io::copy(&mut &records, &mut copy).unwrap();
        RedoLog::inherit(copy.into()).unwrap()
    };
    let fs = open(&disk, 256 << 20, redo);
    let new = NewInode { mode: FileType::Regular as u32, ..NewInode::default() };
    let root = fs.root().unwrap();
    (0..200).for_each(|name| _ = fs.request().create(root, name.to_string().as_bytes(), &new).unwrap());
    let replayed = disk.fork();
    open(&replayed, 4 << 20, copy_of_redo());
    for event in replayed.take_events() {
        disk.apply(&event);
        if matches!(event, Event::Flush) {
            assert_eq!(
                open(&disk.fork(), 4 << 20, copy_of_redo())
                    .request()
                    .list(root, 0, usize::MAX)
                    .unwrap()
                    .len(),
                202
            );
        }
    }
}
