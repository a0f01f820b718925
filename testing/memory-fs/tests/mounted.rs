//! Tests every operation through a real kernel mount.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt, symlink};
use std::path::Path;
use std::thread::JoinHandle;

use fuse::{Errno, MountFlags, Server};
use memory_fs::{Features, MemoryFs, REQUESTS_ATTRIBUTE};
use rustix::fs::{AtFlags, CWD, Mode, OFlags, RenameFlags, SeekFrom, StatxFlags, XattrFlags};

/// A mounted file system that is unmounted on drop.
struct Mounted {
    directory: tempfile::TempDir,
    server: Option<JoinHandle<std::io::Result<()>>>,
}

impl Mounted {
    /// Mounts a new file system. Without root or /dev/fuse, prints a skip message and returns `None`.
    fn new(test: &str, features: Features) -> Option<Self> {
        if !rustix::process::geteuid().is_root() || !Path::new("/dev/fuse").exists() {
            eprintln!("skip {test}: needs root and /dev/fuse");
            return None;
        }
        let directory = tempfile::tempdir().unwrap();
        let memory = MemoryFs::new(features);
        let server =
            Server::start(MemoryFs::attach(directory.path()).unwrap(), &memory.init_options()).unwrap();
        let server = std::thread::spawn(move || server.run(|call| memory.serve(call)));
        Some(Self { directory, server: Some(server) })
    }

    fn path(&self, name: &str) -> std::path::PathBuf {
        self.directory.path().join(name)
    }

    fn requests(&self) -> String {
        let mut text = vec![0; 4096];
        let len = rustix::fs::getxattr(self.directory.path(), REQUESTS_ATTRIBUTE, &mut text).unwrap();
        String::from_utf8(text[..len].to_vec()).unwrap()
    }
}

impl Drop for Mounted {
    fn drop(&mut self) {
        fuse::unmount(self.directory.path()).unwrap();
        self.server.take().unwrap().join().unwrap().unwrap();
    }
}

#[test]
fn names() {
    let Some(fs) = Mounted::new("names", Features::default()) else { return };
    let a = fs.path("a");
    let b = fs.path("b");
    fs::create_dir(&a).unwrap();
    fs::create_dir(&b).unwrap();
    assert_eq!(a.metadata().unwrap().nlink(), 2);
    fs::write(a.join("file"), "one").unwrap();
    symlink("a/file", fs.path("link")).unwrap();
    assert_eq!(fs::read_link(fs.path("link")).unwrap(), Path::new("a/file"));
    assert_eq!(fs::read(fs.path("link")).unwrap(), b"one");

    fs::hard_link(a.join("file"), b.join("again")).unwrap();
    assert_eq!(b.join("again").metadata().unwrap().nlink(), 2);
    fs::remove_file(a.join("file")).unwrap();
    assert_eq!(b.join("again").metadata().unwrap().nlink(), 1);

    fs::write(a.join("other"), "two").unwrap();
    let rename = |from: &Path, to: &Path, flags| rustix::fs::renameat_with(CWD, from, CWD, to, flags);
    let refused = rename(&a.join("other"), &b.join("again"), RenameFlags::NOREPLACE);
    assert_eq!(refused, Err(Errno::EXIST));
    rename(&a.join("other"), &b.join("again"), RenameFlags::EXCHANGE).unwrap();
    assert_eq!(fs::read(a.join("other")).unwrap(), b"one");
    assert_eq!(fs::read(b.join("again")).unwrap(), b"two");
    fs::rename(a.join("other"), b.join("again")).unwrap();
    assert_eq!(fs::read(b.join("again")).unwrap(), b"one");

    fs::rename(&b, a.join("below")).unwrap();
    assert_eq!(a.metadata().unwrap().nlink(), 3);
    assert_eq!(fs::remove_dir(a.join("below")).unwrap_err().raw_os_error(), Some(libc::ENOTEMPTY));
    fs::remove_file(a.join("below/again")).unwrap();
    fs::remove_dir(a.join("below")).unwrap();

    let fifo = fs.path("fifo");
    rustix::fs::mknodat(CWD, &fifo, rustix::fs::FileType::Fifo, Mode::from_raw_mode(0o600), 0).unwrap();
    let device = rustix::fs::makedev(7, 300);
    let node = fs.path("device");
    rustix::fs::mknodat(CWD, &node, rustix::fs::FileType::BlockDevice, Mode::from_raw_mode(0o600), device)
        .unwrap();
    assert_eq!(node.metadata().unwrap().rdev(), device);
}

/// A listing that spans many requests returns every unchanged entry, even while others are removed.
#[test]
fn a_large_directory() {
    let Some(fs) = Mounted::new("a_large_directory", Features::default()) else { return };
    let names: Vec<String> = (0..3000).map(|number| format!("{number:0>100}")).collect();
    for name in &names {
        File::create(fs.path(name)).unwrap();
    }
    let mut seen: Vec<String> = Vec::new();
    for (count, entry) in fs::read_dir(fs.directory.path()).unwrap().enumerate() {
        seen.push(entry.unwrap().file_name().into_string().unwrap());
        if count == 10 {
            fs::remove_file(fs.path(&names[5])).unwrap();
            fs::remove_file(fs.path(&names[2999])).unwrap();
        }
    }
    seen.sort_unstable();
    seen.dedup();
    assert!(names[..2999].iter().all(|name| seen.binary_search(name).is_ok()));
}

#[test]
fn content() {
    let Some(fs) = Mounted::new("content", Features::default()) else { return };
    let path = fs.path("file");
    let file = File::options().read(true).write(true).create_new(true).open(&path).unwrap();
    let bytes: Vec<u8> = (0..3 << 20_u32).map(|at| (at / 4096) as u8 ^ at as u8).collect();
    file.write_all_at(&bytes, 1 << 20).unwrap();
    file.sync_all().unwrap();
    file.sync_data().unwrap();
    assert_eq!(rustix::fs::seek(&file, SeekFrom::Data(0)).unwrap(), 1 << 20);
    assert_eq!(rustix::fs::seek(&file, SeekFrom::Hole(1 << 20)).unwrap(), 4 << 20);
    let punch = rustix::fs::FallocateFlags::PUNCH_HOLE | rustix::fs::FallocateFlags::KEEP_SIZE;
    rustix::fs::fallocate(&file, punch, 2 << 20, 1 << 20).unwrap();
    let read = fs::read(&path).unwrap();
    assert!(read[..1 << 20].iter().chain(&read[2 << 20..3 << 20]).all(|&byte| byte == 0));
    assert!(read[1 << 20..2 << 20] == bytes[..1 << 20] && read[3 << 20..] == bytes[2 << 20..]);

    // `fs::copy` uses copy_file_range(2).
    fs::copy(&path, fs.path("copy")).unwrap();
    assert!(fs::read(fs.path("copy")).unwrap() == read);

    file.set_len(100).unwrap();
    assert_eq!(path.metadata().unwrap().len(), 100);
    File::create(&path).unwrap();
    assert_eq!(path.metadata().unwrap().len(), 0);
    file.write_all_at(b"still open", 0).unwrap();
    fs::remove_file(&path).unwrap();
    let mut back = [0; 10];
    file.read_exact_at(&mut back, 0).unwrap();
    assert_eq!(&back, b"still open");

    let flags = OFlags::TMPFILE | OFlags::RDWR;
    let tmpfile = rustix::fs::open(fs.directory.path(), flags, Mode::from_raw_mode(0o600)).unwrap();
    rustix::io::write(&tmpfile, b"named later").unwrap();
    let proc = format!("/proc/self/fd/{}", std::os::fd::AsRawFd::as_raw_fd(&tmpfile));
    rustix::fs::linkat(CWD, proc, CWD, fs.path("named"), AtFlags::SYMLINK_FOLLOW).unwrap();
    assert_eq!(fs::read(fs.path("named")).unwrap(), b"named later");
    rustix::fs::syncfs(&tmpfile).unwrap();
}

#[test]
fn attributes() {
    let Some(fs) = Mounted::new("attributes", Features::default()) else { return };
    let path = fs.path("file");
    let file = File::create(&path).unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(0o6755)).unwrap();
    assert_eq!(path.metadata().unwrap().mode(), 0o106_755);
    std::os::unix::fs::chown(&path, Some(5), Some(6)).unwrap();
    let changed = path.metadata().unwrap();
    assert_eq!((changed.uid(), changed.gid(), changed.mode()), (5, 6, 0o100_755));
    let time = std::time::UNIX_EPOCH + std::time::Duration::new(12_345, 678);
    file.set_modified(time).unwrap();
    assert_eq!(path.metadata().unwrap().modified().unwrap(), time);
    let statx = rustix::fs::statx(CWD, &path, AtFlags::empty(), StatxFlags::ALL).unwrap();
    assert_eq!(statx.stx_mtime.tv_sec, 12_345);
    assert_eq!(rustix::fs::statfs(&path).unwrap().f_namelen, 255);

    let set = |name, flags| rustix::fs::setxattr(&path, name, b"value", flags);
    set("user.one", XattrFlags::empty()).unwrap();
    set("trusted.two", XattrFlags::CREATE).unwrap();
    assert_eq!(set("user.one", XattrFlags::CREATE), Err(Errno::EXIST));
    assert_eq!(set("user.three", XattrFlags::REPLACE), Err(Errno::NODATA));
    let mut value = [0; 64];
    let len = rustix::fs::getxattr(&path, "user.one", &mut value).unwrap();
    assert_eq!(&value[..len], b"value");
    assert_eq!(rustix::fs::getxattr(&path, "user.one", &mut value[..2]), Err(Errno::RANGE));
    let len = rustix::fs::listxattr(&path, &mut value).unwrap();
    assert_eq!(&value[..len], b"trusted.two\0user.one\0");
    rustix::fs::removexattr(&path, "user.one").unwrap();
    assert_eq!(rustix::fs::removexattr(&path, "user.one"), Err(Errno::NODATA));

    let flags = rustix::fs::IFlags::NODUMP | rustix::fs::IFlags::NOATIME;
    rustix::fs::ioctl_setflags(&file, flags).unwrap();
    assert_eq!(rustix::fs::ioctl_getflags(&file).unwrap(), flags);
}

/// The mount appears in /proc/mounts as the documentation of `fuse::Mount` describes.
#[test]
fn the_mount_table() {
    let Some(fs) = Mounted::new("the_mount_table", Features::default()) else { return };
    let line = |table: &str| {
        let table = fs::read_to_string(table).unwrap();
        let path = fs.directory.path().to_str().unwrap().to_owned();
        table.lines().find(|line| line.contains(&path)).unwrap().to_owned()
    };
    assert!(line("/proc/mounts").contains(" fuse.memory rw,"), "{}", line("/proc/mounts"));
    fuse::remount(fs.directory.path(), MountFlags::RDONLY).unwrap();
    assert!(line("/proc/mounts").contains(" fuse.memory ro,"), "{}", line("/proc/mounts"));
    let refused = File::create(fs.path("file")).unwrap_err();
    assert_eq!(refused.raw_os_error(), Some(libc::EROFS));
    fuse::remount(fs.directory.path(), MountFlags::empty()).unwrap();
    File::create(fs.path("file")).unwrap();
}

/// Files behave the same with each set of features, and the stateless mode sends no further OPEN requests.
#[test]
fn files_behave_the_same_with_each_feature_set() {
    let stateless = Features { stateless: true, writeback: false };
    let writeback = Features { stateless: false, writeback: true };
    for features in [Features::default(), stateless, writeback] {
        let Some(fs) = Mounted::new("features", features) else { return };
        for round in 0..3 {
            fs::write(fs.path("file"), format!("round {round}")).unwrap();
            assert_eq!(fs::read(fs.path("file")).unwrap(), format!("round {round}").as_bytes());
        }
        let opens = fs.requests().lines().find_map(|line| line.strip_prefix("OPEN ").map(str::to_owned));
        // The first OPEN gets ENOSYS, and the kernel sends no more.
        assert_eq!(opens.as_deref() == Some("1"), features.stateless, "{features:?}: {}", fs.requests());
        assert!(fs::symlink_metadata(fs.path(OsStr::new("none").to_str().unwrap())).is_err());
    }
}
