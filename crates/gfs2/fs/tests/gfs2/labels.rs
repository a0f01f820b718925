//! The SELinux labels of new inodes.

use std::os::fd::AsFd;

use gfs2_fs::{FileSystem, FileType, Namespace, NewInode, Options, RedoLog, SetXattrMode};

use crate::disk::Disk;
use crate::fsck;

const HOME: &[u8] = b"system_u:object_r:user_home_dir_t:s0\0";
const SSH: &[u8] = b"user_u:object_r:ssh_home_t:s0\0";

fn mount(disk: &Disk, redo: Option<RedoLog>) -> FileSystem {
    FileSystem::open_with_redo(Box::new(disk.clone()), &Options::default(), redo).unwrap().0
}

/// A file system whose root has the label `HOME`.
fn labelled() -> Disk {
    let disk = Disk::image("nolock-fresh");
    let fs = mount(&disk, None);
    fs.request()
        .set_xattr(fs.root().unwrap(), Namespace::Security, b"selinux", HOME, SetXattrMode::Any)
        .unwrap();
    fs.close().unwrap();
    disk.fork()
}

fn create(fs: &FileSystem, name: &str, kind: FileType, label: Option<&[u8]>) {
    let target = if kind == FileType::Symlink { &b"target"[..] } else { b"" };
    let new = NewInode { mode: kind as u32 | 0o700, target, label, ..NewInode::default() };
    fs.request().create(fs.root().unwrap(), name.as_bytes(), &new).unwrap();
}

/// The label of an entry of the root directory, or `None` if there is no such entry.
fn label_of(fs: &FileSystem, name: &str) -> Option<Vec<u8>> {
    let inode = fs.request().lookup(fs.root().unwrap(), name.as_bytes()).ok()?;
    Some(fs.request().xattr(inode.ino, Namespace::Security, b"selinux").expect("a label"))
}

#[test]
fn a_new_inode_gets_the_given_label_or_that_of_its_directory() {
    let disk = labelled();
    let fs = mount(&disk, None);
    assert_eq!(fs.request().label_for_create(fs.root().unwrap()).unwrap().unwrap(), HOME);
    for kind in [FileType::Regular, FileType::Directory, FileType::Symlink, FileType::Fifo] {
        for (given, expected) in [(None, HOME), (Some(SSH), SSH)] {
            let name = format!("{kind:?}-{}", given.is_some());
            create(&fs, &name, kind, given);
            assert_eq!(label_of(&fs, &name).unwrap(), expected, "{name}");
        }
    }
    fs.close().unwrap();
    let image = tempfile::NamedTempFile::new().unwrap();
    disk.save(image.path()).unwrap();
    fsck(image.path());
}

#[test]
fn an_inode_in_an_unlabelled_directory_takes_no_further_block() {
    let fs = mount(&Disk::image("nolock-fresh"), None);
    create(&fs, "file", FileType::Regular, None);
    let file = fs.request().lookup(fs.root().unwrap(), b"file").unwrap();
    assert_eq!((file.has_xattrs, file.blocks), (false, 1));
}

#[test]
fn no_power_cut_leaves_an_inode_without_its_label() {
    let disk = labelled();
    let after_cut = labelled();
    let fs = mount(&disk, None);
    create(&fs, "file", FileType::Regular, None);
    fs.journal().sync().unwrap();
    let mut label = None;
    for event in disk.take_events() {
        after_cut.apply(&event);
        label = label_of(&mount(&after_cut.fork(), None), "file");
    }
    assert_eq!(label.unwrap(), HOME);
}

#[test]
fn an_uncommitted_label_survives_a_restart_of_the_worker() {
    let disk = labelled();
    let redo = RedoLog::new().unwrap();
    let memory = redo.as_fd().try_clone_to_owned().unwrap();
    let fs = mount(&disk, Some(redo));
    create(&fs, ".ssh", FileType::Directory, Some(SSH));
    assert_eq!(label_of(&mount(&disk.fork(), None), ".ssh"), None);
    let successor = mount(&disk.fork(), Some(RedoLog::inherit(memory).unwrap()));
    assert_eq!(label_of(&successor, ".ssh").unwrap(), SSH);
}
