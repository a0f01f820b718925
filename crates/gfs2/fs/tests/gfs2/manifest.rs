//! Describes a file system's whole tree as text, with one line per path.

use std::fmt::Write;

use gfs2_fs::{Attributes, FileSystem, FileType, Namespace, Seek};
use sha2::{Digest, Sha256};

fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut text, byte| {
        let _ = write!(text, "{byte:02x}");
        text
    })
}

fn escape(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut text, byte| {
        let _ = match byte {
            b'\n' => write!(text, "\\n"),
            b'\t' => write!(text, "\\t"),
            b'\\' => write!(text, "\\\\"),
            b' '..=b'~' => write!(text, "{}", char::from(*byte)),
            _ => write!(text, "\\x{byte:02x}"),
        };
        text
    })
}

/// For files larger than this, only the allocated extents are hashed.
const WHOLE_MAX: u64 = 64 << 20;

fn content(fs: &FileSystem, file: &Attributes) -> String {
    let mut hash = Sha256::new();
    let mut buffer = vec![0; 1 << 20];
    let mut add = |from: u64, to: u64, hash: &mut Sha256| {
        let mut at = from;
        while at < to {
            let len = ((to - at) as usize).min(buffer.len());
            let read = fs.request().read(file.ino, at, &mut buffer[..len]).expect("read");
            assert!(read > 0, "inode {} ends at {at}", file.ino);
            hash.update(&buffer[..read]);
            at += read as u64;
        }
    };
    if file.size <= WHOLE_MAX {
        add(0, file.size, &mut hash);
        return hex(&hash.finalize());
    }
    let mut at = 0;
    while let Ok(data) = fs.request().seek(file.ino, at, Seek::Data) {
        let hole = fs.request().seek(file.ino, data, Seek::Hole).expect("a file ends with a hole");
        hash.update(format!("{data}-{hole}:"));
        add(data, hole, &mut hash);
        at = hole;
    }
    format!("extents:{}", hex(&hash.finalize()))
}

fn xattrs(fs: &FileSystem, ino: u64) -> String {
    let mut names = fs.request().xattr_names(ino).expect("listxattr");
    names.sort();
    let one = |name: &Vec<u8>| {
        let (space, rest) = Namespace::split(name).expect("a known namespace");
        let value = fs.request().xattr(ino, space, rest).expect("getxattr");
        let name = escape(name);
        if value.len() <= 64 {
            return format!("{name}={}", hex(&value));
        }
        format!("{name}=sha256:{}:{}", hex(&Sha256::digest(&value)), value.len())
    };
    if names.is_empty() { "-".into() } else { names.iter().map(one).collect::<Vec<_>>().join(",") }
}

fn line(fs: &FileSystem, path: &[u8], inode: &Attributes) -> String {
    let (kind, value) = match inode.file_type().expect("a type") {
        FileType::Directory => ("d", "-".into()),
        FileType::Regular => ("f", content(fs, inode)),
        FileType::Symlink => ("l", escape(&fs.request().read_link(inode.ino).expect("readlink"))),
        FileType::Fifo => ("p", "-".into()),
        FileType::Socket => ("s", "-".into()),
        FileType::BlockDevice => ("b", format!("{}:{}", inode.device.major, inode.device.minor)),
        FileType::CharacterDevice => ("c", format!("{}:{}", inode.device.major, inode.device.minor)),
    };
    let mtime = (inode.mtime.s * 1_000_000_000 + i64::from(inode.mtime.ns)) as f64 / 1e9;
    let permissions = inode.mode & 0o7777;
    let owner = format!("{}:{}", inode.uid, inode.gid);
    let blocks = inode.blocks * 8;
    let path = escape(path);
    let xattrs = xattrs(fs, inode.ino);
    format!(
        "{path}\t{kind}\t{permissions:04o}\t{owner}\t{}\t{}\t{blocks}\t{mtime:.9}\t{value}\t{xattrs}",
        inode.nlink, inode.size
    )
}

/// Describes the whole file system as sorted lines of text, one for each path, so that tests can compare
/// trees. Directories are read in small batches, as the kernel reads them.
pub fn manifest(fs: &FileSystem) -> Vec<String> {
    let root = fs.root().expect("root");
    let mut lines = vec![line(fs, b".", &fs.request().attributes(root).expect("root"))];
    let mut open = vec![(root, Vec::new())];
    while let Some((dir, path)) = open.pop() {
        let mut from = 0;
        loop {
            let entries = fs.request().list(dir, from, 40).expect("readdir");
            let Some(last) = entries.last() else { break };
            from = last.next;
            let names = entries.iter().filter(|entry| !matches!(&entry.name[..], b"." | b".."));
            for entry in names {
                let path = [&path[..], if path.is_empty() { b"" } else { b"/" }, &entry.name].concat();
                let inode = fs.request().lookup(dir, &entry.name).expect("lookup");
                assert_eq!((inode.ino, inode.mode >> 12), (entry.ino, u32::from(entry.kind)), "{path:?}");
                lines.push(line(fs, &path, &inode));
                if inode.file_type() == Some(FileType::Directory) {
                    open.push((inode.ino, path));
                }
            }
        }
    }
    lines.sort();
    lines
}
