//! The `memory` option also limits the blocks that wait for the journal.

use gfs2_fs::{FileSystem, FileType, NewInode, Options};

use crate::disk::Disk;

#[test]
fn a_small_limit_commits_before_a_quarter_of_the_journal_is_full() {
    let committed = |memory_bytes: u64| {
        let (disk, options) =
            (Disk::image("dlm-fresh"), Options { memory_bytes, is_nolock: true, ..Options::default() });
        let fs = FileSystem::open(Box::new(disk.clone()), &options).unwrap();
        let (root, mode) = (fs.root().unwrap(), FileType::Regular as u32 | 0o644);
        let new = NewInode { mode, umask: 0, uid: 0, gid: 0, device: (0, 0), target: b"" };
        (0..400).for_each(|name| _ = fs.create(root, name.to_string().as_bytes(), &new).unwrap());
        let after_power_cut = FileSystem::open(Box::new(disk.fork()), &options).unwrap();
        after_power_cut.list(root, 0, usize::MAX).unwrap().len() - 2
    };
    assert_eq!(committed(256 << 20), 0);
    assert!(committed(4 << 20) >= 400 - 128);
}
