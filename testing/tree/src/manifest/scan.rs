//! Builds the manifest of a mounted tree.

use std::collections::HashMap;
use std::ffi::CString;
use std::io::{self, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, CWD, Dir, FileType, Mode, OFlags, Stat};
use xxhash_rust::xxh64::xxh64;

use super::{Fields, attribute_field, escape, text};
use crate::{acl, content};

/// Maximum number of extents to list. More are summarized as a count and a hash.
const EXTENTS_SHOWN_MAX: usize = 8;

/// Maximum length of an xattr value to show. A longer one is summarized as a length and a hash.
const VALUE_SHOWN_BYTES_MAX: usize = 64;

/// The `FS_*_FL` flags that GFS2 supports, with their chattr(1) letters.
const FLAGS: [(u32, char); 7] =
    [(0x8, 'S'), (0x10, 'i'), (0x20, 'a'), (0x80, 'A'), (0x1000, 'I'), (0x4000, 'j'), (0x2_0000, 'T')];

/// Writes the manifest of the tree at `top` line by line, since a large one may not fit into a small node's
/// memory. Errors are recorded in the affected field. Does not update access times.
pub fn scan(top: &Path, into: &mut dyn Write) -> io::Result<()> {
    // Each further hard link records the first path of its inode as `same-as`.
    let mut linked = HashMap::new();
    let mut open = vec![PathBuf::new()];
    while let Some(path) = open.pop() {
        let full = top.join(&path);
        let stat = rustix::fs::statat(CWD, &full, AtFlags::SYMLINK_NOFOLLOW);
        let name = if path.as_os_str().is_empty() { b"." } else { path.as_os_str().as_bytes() };
        let mut fields = Fields::new();
        match stat {
            Err(error) => set(&mut fields, "stat", Err(error.into())),
            Ok(stat) => {
                describe(&full, &stat, &mut fields);
                let is_directory = kind(&stat) == FileType::Directory;
                if !is_directory && stat.st_nlink > 1 {
                    let first = linked.entry(stat.st_ino).or_insert_with(|| escape(name));
                    if *first != escape(name) {
                        fields.insert("same-as".to_owned(), first.clone());
                    }
                }
                if is_directory {
                    match names(&full) {
                        // Push in reverse, so that the stack yields sorted order.
                        Ok(names) => open.extend(names.iter().rev().map(|name| path.join(name))),
                        Err(error) => set(&mut fields, "names", Err(error)),
                    }
                }
            }
        }
        writeln!(into, "{}\t{}", escape(name), text(&fields))?;
    }
    Ok(())
}

fn set(fields: &mut Fields, name: &str, value: io::Result<String>) {
    fields.insert(name.to_owned(), value.unwrap_or_else(|error| format!("error: {error}")));
}

fn kind(stat: &Stat) -> FileType {
    FileType::from_raw_mode(stat.st_mode)
}

fn describe(path: &Path, stat: &Stat, fields: &mut Fields) {
    let kind = kind(stat);
    let time = |s: i64, ns: u64| Ok(format!("{s}.{ns:09}"));
    set(fields, "type", Ok(format!("{kind:?}")));
    set(fields, "mode", Ok(format!("{:04o}", stat.st_mode & 0o7777)));
    set(fields, "owner", Ok(format!("{}:{}", stat.st_uid, stat.st_gid)));
    set(fields, "links", Ok(stat.st_nlink.to_string()));
    set(fields, "size", Ok(stat.st_size.to_string()));
    set(fields, "blocks", Ok(stat.st_blocks.to_string()));
    set(fields, "atime", time(stat.st_atime, stat.st_atime_nsec));
    set(fields, "mtime", time(stat.st_mtime, stat.st_mtime_nsec));
    set(fields, "ctime", time(stat.st_ctime, stat.st_ctime_nsec));
    match kind {
        FileType::RegularFile => match open(path, OFlags::empty()) {
            Ok(file) => {
                describe_content(&file, u64::try_from(stat.st_size).unwrap_or_default(), fields);
                set(fields, "flags", flags(&file));
            }
            Err(error) => set(fields, "content", Err(error)),
        },
        FileType::Directory => {
            set(fields, "flags", open(path, OFlags::DIRECTORY).and_then(|directory| flags(&directory)));
        }
        FileType::Symlink => {
            let target = rustix::fs::readlink(path, Vec::new());
            set(fields, "target", target.map(|target| escape(target.as_bytes())).map_err(Into::into));
        }
        FileType::CharacterDevice | FileType::BlockDevice => {
            let major = rustix::fs::major(stat.st_rdev);
            let minor = rustix::fs::minor(stat.st_rdev);
            set(fields, "device", Ok(format!("{major}:{minor}")));
        }
        _ => {}
    }
    if let Err(error) = describe_attributes(path, fields) {
        set(fields, "attributes", Err(error));
    }
}

fn open(path: &Path, more: OFlags) -> io::Result<OwnedFd> {
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NOATIME | OFlags::CLOEXEC | more;
    Ok(rustix::fs::open(path, flags, Mode::empty())?)
}

fn describe_content(file: &OwnedFd, size_bytes: u64, fields: &mut Fields) {
    match content::extents(file, size_bytes) {
        Err(error) => set(fields, "extents", Err(error)),
        Ok(extents) => {
            let words: Vec<String> = extents.iter().map(|(start, end)| format!("{start}-{end}")).collect();
            let words = words.join(",");
            let shown = match extents.len() {
                0..=EXTENTS_SHOWN_MAX => words,
                count => format!("{count}:{:016x}", xxh64(words.as_bytes(), 0)),
            };
            set(fields, "extents", Ok(shown));
            let digest = content::digest(file, size_bytes, &extents);
            set(fields, "content", digest.map(|digest| digest.text()));
        }
    }
}

fn flags(file: impl AsFd) -> io::Result<String> {
    Ok(flag_letters(rustix::fs::ioctl_getflags(file)?.bits()))
}

/// Formats inode flags as lsattr(1) letters, followed by any flags unknown to GFS2 in hexadecimal.
pub fn flag_letters(mut flags: u32) -> String {
    let mut letters = String::new();
    for (flag, letter) in FLAGS {
        if flags & flag != 0 {
            letters.push(letter);
            flags &= !flag;
        }
    }
    if flags != 0 {
        letters += &format!("+{flags:#x}");
    }
    letters
}

/// Lists a directory's names in sorted order, because readdir order depends on the file system.
fn names(path: &Path) -> io::Result<Vec<PathBuf>> {
    let directory = open(path, OFlags::DIRECTORY)?;
    let mut names = Vec::new();
    for entry in Dir::new(directory)? {
        let entry = entry?;
        let name = entry.file_name().to_bytes();
        if name != b"." && name != b".." {
            names.push(PathBuf::from(std::ffi::OsStr::from_bytes(name)));
        }
    }
    names.sort_unstable();
    Ok(names)
}

fn describe_attributes(path: &Path, fields: &mut Fields) -> io::Result<()> {
    let mut list = vec![0; rustix::fs::llistxattr_query(path)?];
    let length = rustix::fs::llistxattr(path, &mut list[..])?;
    for name in list[..length].split(|byte| *byte == 0).filter(|name| !name.is_empty()) {
        set(fields, &attribute_field(name), attribute(path, name).map(|value| digest_of(name, &value)));
    }
    Ok(())
}

fn attribute(path: &Path, name: &[u8]) -> io::Result<Vec<u8>> {
    let name = CString::new(name)?;
    let mut value = vec![0; rustix::fs::lgetxattr_query(path, &name)?];
    let length = rustix::fs::lgetxattr(path, &name, &mut value[..])?;
    value.truncate(length);
    Ok(value)
}

/// Formats an xattr value for the manifest: as an ACL, as quoted text, or as length and hash if it is long.
pub fn digest_of(name: &[u8], value: &[u8]) -> String {
    if name.starts_with(b"system.posix_acl")
        && let Some(list) = acl::text(value)
    {
        return list;
    }
    match value.len() {
        0..=VALUE_SHOWN_BYTES_MAX => format!("\"{}\"", escape(value)),
        length => format!("{length}:{:016x}", xxh64(value, 0)),
    }
}
