//! Compares the simulated disk with a real file system, and checks what a power cut loses.

use std::collections::BTreeSet;

use gluster_brick::disk::{EMPTY_PATH, Fd, Local, SyncScope};
use rustix::fs::{AtFlags, FallocateFlags, FileType, Mode, OFlags, XattrFlags};
use rustix::io::Result;

use super::Disk;
use crate::rng::Rng;

/// The paths on which the disk tests make random system calls. `s` is the only symbolic link, and no path
/// leads through it.
const PATHS: [&[u8]; 8] = [b"a", b"b", b"c", b"a/a", b"a/b", b"b/a", b"a/a/a", b"s"];

const NEW: OFlags = OFlags::CREATE.union(OFlags::RDWR);

fn sorted<T: Ord>(mut all: Vec<T>) -> Vec<T> {
    all.sort();
    all
}

/// Makes one random file system call, on a path below `root` or on the descriptor `open`, and returns the
/// call's name and result. Tests use it to compare the simulated disk with a real file system.
fn call(rng: &mut Rng, root: &Fd, open: &mut Fd) -> (&'static str, Result<String>) {
    fn describe<T: std::fmt::Debug>(name: &'static str, result: Result<T>) -> (&'static str, Result<String>) {
        (name, result.map(|value| format!("{value:?}")))
    }
    let path = rng.pick(&PATHS);
    let from = rng.pick(&PATHS[..7]);
    let to = rng.pick(&PATHS[..7]);
    let (fd, at) = if rng.chance(50) { (root.clone(), path) } else { (open.clone(), EMPTY_PATH) };
    let name = rng.pick(&["user.a", "user.b"]);
    let offset = rng.below(40);
    let size = rng.within(1, 20);
    let bytes = vec![rng.next() as u8; size as usize];
    let mut buffer = [0; 16];
    match rng.below(20) {
        0 => describe("mkdir", root.mkdir(from, Mode::RWXU)),
        1 => describe("symlink", root.symlink(b"s", to)),
        2 => describe("readlink", root.read_link(path)),
        3 => describe("link", root.link(from, &**root, to)),
        4 => describe("link itself", open.link(EMPTY_PATH, &**root, to)),
        5 => describe("rename", root.rename(from, &**root, to)),
        6 => describe("unlink", root.unlink(path, AtFlags::empty())),
        7 => describe("rmdir", root.unlink(path, AtFlags::REMOVEDIR)),
        8 => {
            let old = [OFlags::RDONLY, OFlags::WRONLY | OFlags::APPEND, OFlags::DIRECTORY, OFlags::PATH];
            let new = [NEW, NEW | OFlags::EXCL, NEW | OFlags::TRUNC, OFlags::TMPFILE | OFlags::RDWR];
            let flags = rng.pick(&[old, new].concat());
            let opened = root.open(from, flags, Mode::RWXU);
            describe(
                "open",
                opened
                    .and_then(|fd| {
                        if flags == OFlags::PATH {
                            fd.open(EMPTY_PATH, OFlags::RDWR, Mode::empty())
                        } else {
                            Ok(fd)
                        }
                    })
                    .map(|fd| *open = fd),
            )
        }
        9 => describe("write", open.write(offset, &bytes)),
        10 => describe("read", open.read(offset, size as usize)),
        11 => describe("truncate", open.truncate(offset)),
        12 => {
            let hole = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
            describe("allocate", open.allocate(rng.pick(&[hole, FallocateFlags::empty()]), offset, size))
        }
        13 => {
            let flags = rng.pick(&[XattrFlags::empty(), XattrFlags::CREATE, XattrFlags::REPLACE]);
            describe("setxattr", fd.set_xattr(at, name, &bytes, flags))
        }
        14 => {
            describe("getxattr", fd.get_xattr(at, name, &mut buffer).map(|length| buffer[..length].to_vec()))
        }
        15 => describe("removexattr", fd.remove_xattr(at, name)),
        16 => {
            let mut list = [0; 256];
            let listed = fd.list_xattrs(at, &mut list);
            // The host may add labels.
            let own = list.split(|byte| *byte == 0).filter(|name| name.starts_with(b"user."));
            describe("listxattr", listed.map(|_| sorted(own.collect())))
        }
        17 => describe("chmod", open.chmod(Mode::from_raw_mode(0o700 | offset as u32))),
        18 => describe("list", open.names(|_| true, usize::MAX).map(sorted)),
        _ => {
            // Sizes and link counts of directories differ among file systems.
            let is_plain = |mode| !FileType::from_raw_mode(mode).is_dir();
            describe(
                "stat",
                fd.stat(at).map(|stat| {
                    (stat.st_mode, is_plain(stat.st_mode).then_some((stat.st_size, stat.st_nlink)))
                }),
            )
        }
    }
}

#[test]
fn random_system_calls_have_the_results_of_a_real_file_system() {
    let mut succeeded = BTreeSet::new();
    for seed in 0..100 {
        let directory = tempfile::tempdir().unwrap();
        let mut sides = [Local::root(directory.path()).unwrap(), Disk::default().mount()]
            .map(|root| (Rng::new(seed, 0), root.open(b"c", NEW, Mode::RWXU).unwrap(), root));
        for step in 0..400 {
            let [real, recorded] = sides.each_mut().map(|(rng, open, root)| call(rng, root, open));
            assert_eq!(recorded, real, "seed {seed}, step {step}");
            succeeded.extend(real.1.is_ok().then_some(real.0));
        }
    }
    assert_eq!(succeeded.len(), 20, "{succeeded:?}");
}

#[test]
fn a_power_cut_keeps_what_was_synced_and_a_prefix_of_the_names() {
    let mut names = BTreeSet::new();
    let mut contents = BTreeSet::new();
    for seed in 0..100 {
        let disk = Disk::default();
        let open = |name: &[u8]| disk.mount().open(name, NEW, Mode::RWXU).unwrap();
        open(b"a").write(0, b"cached").unwrap();
        open(b"b").write(0, b"synced").unwrap();
        open(b"b").sync(SyncScope::Inode).unwrap();
        open(b"c");
        open(b"d");
        disk.cut_power(&mut Rng::new(seed, 0));
        names.insert(disk.mount().names(|_| true, usize::MAX).unwrap().concat());
        contents.insert(open(b"a").read(0, 9).unwrap());
        assert_eq!(open(b"b").read(0, 9).unwrap(), b"synced");
    }
    assert_eq!(Vec::from_iter(names), [&b"ab"[..], b"abc", b"abcd"]);
    assert_eq!(Vec::from_iter(contents), [&b""[..], &[0; 6], b"cached"]);
}
