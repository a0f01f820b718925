//! Simulates a power failure between every two writes. Synced changes must survive, and the file system must
//! stay consistent.

use std::collections::BTreeMap;

use fastrand::Rng;
use gfs2_fs::{
    AttributeChanges, EntryName, Error, FileSystem, FileType, Namespace, NewInode, Options, RenameMode,
    SetXattrMode, Stripe,
};

use crate::disk::{Disk, Event};
use crate::fsck;

/// The names of the directory operations that the power failure test applies to its files `a` and `b`, or to
/// new files.
const NAMESPACE_OPERATIONS: [&str; 5] = ["create", "rename", "replace", "unlink", "mkdir"];
const DATA_OPERATIONS: [&str; 5] = ["append", "overwrite", "truncate", "xattr", "allocate"];

fn new_file(kind: FileType) -> NewInode<'static> {
    NewInode { mode: kind as u32 | 0o644, ..NewInode::default() }
}

/// Runs the operation `what` on a file system with the files `a` (10,000 bytes) and `b` (100 bytes).
fn perform(fs: &FileSystem, what: &str, step: usize) -> Result<(), Error> {
    let root = fs.root()?;
    let a = fs.request().lookup(root, b"a")?.ino;
    let new = format!("new{step}");
    match what {
        "create" => fs
            .request()
            .create(root, new.as_bytes(), &new_file(FileType::Regular))
            .and_then(|file| fs.request().write(file.ino, 0, &[7; 5000])),
        "append" => fs.request().write(a, fs.request().attributes(a)?.size, &[step as u8; 7000]),
        "overwrite" => fs.request().write(a, 3000, &[step as u8 + 50; 3000]),
        "rename" => fs
            .request()
            .rename(EntryName::new(root, b"b"), EntryName::new(root, new.as_bytes()), RenameMode::NoReplace)
            .map(drop),
        "replace" => {
            let file = fs.request().create(root, new.as_bytes(), &new_file(FileType::Regular))?;
            fs.request().write(file.ino, 0, &[9; 9000])?;
            let gone = fs.request().rename(
                EntryName::new(root, new.as_bytes()),
                EntryName::new(root, b"a"),
                RenameMode::Replace,
            )?;
            gone.map_or(Ok(()), |gone| fs.request().delete_unlinked(gone).map(drop))
        }
        "unlink" => fs
            .request()
            .unlink(root, b"b", false)
            .and_then(|(gone, _)| fs.request().delete_unlinked(gone).map(drop)),
        "truncate" => fs.request().resize(a, 4321).map(drop),
        "xattr" => fs.request().set_xattr(a, Namespace::User, b"x", &[step as u8; 6000], SetXattrMode::Any),
        "allocate" => fs.request().allocate(a, 20_000..300_000, false),
        "grow" => fs.growth().grow(Stripe::default()).map(drop),
        "journal" => fs.growth().add_journal(8, 1, 5).map(drop),
        "mkdir" => fs.request().create(root, new.as_bytes(), &new_file(FileType::Directory)).map(drop),
        other => unreachable!("{other}"),
    }
}

/// The link count, data and `user.x` attribute of each entry of the root directory.
type Content = BTreeMap<Vec<u8>, (u64, Vec<u8>, Vec<u8>)>;

fn content(fs: &FileSystem) -> Content {
    let root = fs.root().unwrap();
    let entries = fs.request().list(root, 0, usize::MAX).unwrap();
    entries
        .into_iter()
        .map(|entry| {
            let inode = fs.request().attributes(entry.ino).unwrap();
            let mut bytes = Vec::new();
            if inode.file_type() == Some(FileType::Regular) {
                bytes.resize(inode.size as usize, 0);
                fs.request().read(entry.ino, 0, &mut bytes).unwrap();
            }
            let xattr = fs.request().xattr(entry.ino, Namespace::User, b"x").unwrap_or_default();
            (entry.name, (u64::from(inode.nlink), bytes, xattr))
        })
        .collect()
}

fn mount(disk: &Disk) -> FileSystem {
    FileSystem::open(Box::new(disk.clone()), &Options { discard: true, ..Options::default() }).unwrap()
}

fn prepared() -> Disk {
    let disk = Disk::image("nolock-fresh");
    let fs = mount(&disk);
    let root = fs.root().unwrap();
    for (name, size) in [(&b"a"[..], 10_000), (b"b", 100)] {
        let file = fs.request().create(root, name, &new_file(FileType::Regular)).unwrap();
        fs.request().write(file.ino, 0, &vec![name[0]; size]).unwrap();
    }
    fs.close().unwrap();
    disk.take_events();
    disk
}

fn is_bulk(event: &Event) -> bool {
    matches!(event, Event::Write { bytes, .. } if bytes.len() >= 1 << 16)
}

/// Tests power failures: runs and syncs each operation, then checks the disk as it would be after a failure
/// at every write. Each write since the last flush is kept or lost at random.
fn run(prepared: &Disk, operations: &[&str], rng: &mut Rng, has_fsck: bool) {
    let disk = prepared.fork();
    let fs = mount(&disk);
    // The expected content after each number of disk events.
    let mut states = vec![(0, content(&fs))];
    let mut events = Vec::new();
    for (step, what) in operations.iter().enumerate() {
        // An earlier operation may have removed `b`.
        match perform(&fs, what, step) {
            Ok(()) | Err(Error::Refused(_)) => {}
            Err(why) => panic!("{operations:?}: {why}"),
        }
        fs.journal().sync().unwrap();
        events.extend(disk.take_events());
        states.push((events.len(), content(&fs)));
    }
    let stable = prepared.fork();
    let mut unflushed: Vec<Event> = Vec::new();
    for (point, event) in events.iter().enumerate() {
        let crashed = stable.fork();
        unflushed.iter().filter(|_| rng.bool()).for_each(|event| crashed.apply(event));
        // Skip the points between two bulk data writes, where no metadata changes.
        if !(is_bulk(event) && point > 0 && is_bulk(&events[point - 1])) {
            check(&crashed, &states, point, operations, has_fsck);
        }
        match event {
            Event::Flush => unflushed.drain(..).for_each(|event| stable.apply(&event)),
            write => unflushed.push(write.clone()),
        }
    }
    check(&stable, &states, events.len(), operations, has_fsck);
}

fn check(crashed: &Disk, states: &[(usize, Content)], point: usize, operations: &[&str], has_fsck: bool) {
    if has_fsck {
        // fsck.gfs2 must be able to replay the journal too, and then find nothing to repair.
        let file = tempfile::NamedTempFile::new().unwrap();
        crashed.save(file.path()).unwrap();
        // fsck.gfs2 reads the journal directories before replaying, so an interrupted `gfs2_jadd` needs a
        // second run.
        for _ in 0..if operations == ["journal"] { 2 } else { 1 } {
            let status = std::process::Command::new("fsck.gfs2")
                .arg("-y")
                .arg(file.path())
                .output()
                .map(|out| out.status.code());
            assert!(
                matches!(status, Err(_) | Ok(Some(0 | 1))),
                "{operations:?}, point {point}: fsck.gfs2 -y: {status:?}"
            );
        }
        fsck(file.path());
    }
    let fs = mount(crashed);
    let found = content(&fs);
    let (synced, state) = states.iter().rev().find(|(since, _)| *since <= point).expect("the initial state");
    let next = states.iter().find(|(since, _)| *since > point).map(|(_, state)| state);
    if *synced == point || next.is_none() {
        assert!(&found == state, "{operations:?}, point {point}: synced changes are lost");
    }
    // During an operation, the files that it does not touch must be unchanged.
    for (name, before) in state {
        let is_touched = next.is_some_and(|next| next.get(name) != Some(before));
        assert!(
            is_touched || found.get(name) == Some(before),
            "{operations:?}, point {point}: {name:?} has changed"
        );
    }
    fs.request().set_attributes(fs.root().unwrap(), &AttributeChanges::default()).unwrap();
    fs.close().unwrap();
    if has_fsck {
        let file = tempfile::NamedTempFile::new().unwrap();
        crashed.save(file.path()).unwrap();
        fsck(file.path());
    }
}

fn fail_at_every_point(operations: &[&str]) {
    let prepared = prepared();
    let mut rng = Rng::with_seed(1);
    operations.iter().for_each(|what| run(&prepared, &[what], &mut rng, true));
}

#[test]
fn the_power_fails_while_names_change() {
    fail_at_every_point(&NAMESPACE_OPERATIONS);
}

#[test]
fn the_power_fails_while_content_changes() {
    fail_at_every_point(&DATA_OPERATIONS);
}

#[test]
fn the_power_fails_during_growth() {
    let prepared = prepared().enlarged(40 << 20);
    let mut rng = Rng::with_seed(3);
    run(&prepared, &["grow"], &mut rng, true);
}

#[test]
fn the_power_fails_while_a_journal_is_added() {
    run(&prepared(), &["journal"], &mut Rng::with_seed(4), true);
}

#[test]
fn the_power_fails_in_every_pair_of_operations() {
    let prepared = prepared();
    let mut rng = Rng::with_seed(2);
    let all = || NAMESPACE_OPERATIONS.into_iter().chain(DATA_OPERATIONS);
    for first in all() {
        for second in all() {
            run(&prepared, &[first, second], &mut rng, false);
        }
    }
}
