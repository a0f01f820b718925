//! The state of a file system, and the changes that lead to it.

use rustix::fs::FileType;
use rustix::io::{Errno, Result};

/// An inode number, which is never reused.
pub type Ino = usize;

pub const ROOT: Ino = 0;

/// A directory entry: the parent's inode number and the name.
pub type Name = (Ino, Vec<u8>);

/// The effect of one successful system call on a simulated disk.
#[derive(Clone, Debug)]
pub enum Change {
    /// Creates an inode in the simulated file system, with the next unused inode number. `data` is the target
    /// if it is a symbolic link.
    Make {
        name: Option<Name>,
        mode: u32,
        device: u64,
        data: Vec<u8>,
    },
    Link(Ino, Name),
    Unlink(Name),
    Rename(Name, Name),
    Own {
        inode: Ino,
        mode: u32,
        uid: u32,
        gid: u32,
    },
    Touch {
        inode: Ino,
        mtime: (i64, i64),
    },
    Xattr {
        inode: Ino,
        name: String,
        value: Option<Vec<u8>>,
    },
    /// Writes `bytes` at `offset`, and extends the file to their end even if they are empty.
    Write {
        file: Ino,
        offset: usize,
        bytes: Vec<u8>,
    },
    Truncate {
        file: Ino,
        size: usize,
    },
}

#[derive(Clone, Debug)]
pub struct Entry {
    pub name: Vec<u8>,
    pub inode: Ino,
    /// The READDIR offset. It increases from entry to entry, so that a listing continues correctly after a
    /// removal.
    pub cookie: u64,
}

/// A simulated inode, with its data or directory entries.
#[derive(Clone, Debug, Default)]
pub struct Node {
    pub mode: u32,
    pub uid: u32,
    pub gid: u32,
    pub device: u64,
    /// The number of directory entries that refer to the inode.
    pub names: u32,
    /// The directory of the inode's most recent name; `None` if it never had one.
    pub parent: Option<Ino>,
    /// The modification time, as seconds and nanoseconds.
    pub mtime: (i64, i64),
    pub xattrs: Vec<(String, Vec<u8>)>,
    pub entries: Vec<Entry>,
    pub data: Vec<u8>,
}

impl Node {
    pub const fn kind(&self) -> FileType {
        FileType::from_raw_mode(self.mode)
    }

    pub fn xattr(&self, name: &str) -> Option<&[u8]> {
        self.xattrs.iter().find(|(key, _)| key == name).map(|(_, value)| &**value)
    }

    pub fn entry(&self, name: &[u8]) -> Option<Ino> {
        self.entries.iter().find(|entry| entry.name == name).map(|entry| entry.inode)
    }
}

#[derive(Debug)]
pub struct Image {
    pub nodes: Vec<Node>,
    /// A counter of the changes to the simulated file system, from which its timestamps and READDIR cookies
    /// are taken.
    clock: u64,
}

impl Default for Image {
    fn default() -> Self {
        let root = Node { mode: FileType::Directory.as_raw_mode() | 0o755, names: 1, ..Node::default() };
        // `.` and `..` have the first cookies.
        Self { nodes: vec![root], clock: 2 }
    }
}

impl Image {
    /// Resolves `path` relative to the directory `from`. An empty path yields `from`.
    pub fn find(&self, from: Ino, path: &[u8]) -> Result<Ino> {
        path.split(|byte| *byte == b'/').filter(|name| !name.is_empty()).try_fold(from, |at, name| {
            let directory = self.directory(at)?;
            if name == b"." { Ok(at) } else { directory.entry(name).ok_or(Errno::NOENT) }
        })
    }

    pub fn directory(&self, inode: Ino) -> Result<&Node> {
        Some(&self.nodes[inode]).filter(|node| node.kind().is_dir()).ok_or(Errno::NOTDIR)
    }

    /// Resolves `path` to its final directory entry, and the inode that has that name, if any.
    pub fn name(&self, from: Ino, path: &[u8]) -> Result<(Name, Option<Ino>)> {
        let (above, name) = path.split_at(path.iter().rposition(|byte| *byte == b'/').map_or(0, |at| at + 1));
        let parent = self.find(from, above)?;
        let directory = self.directory(parent)?;
        if directory.names == 0 {
            return Err(Errno::NOENT);
        }
        Ok(((parent, name.to_vec()), directory.entry(name)))
    }

    /// Resolves `path` to a directory entry for a new name. Fails with EEXIST if it is in use.
    pub fn new_name(&self, from: Ino, path: &[u8]) -> Result<Name> {
        match self.name(from, path)? {
            (name, None) => Ok(name),
            _ => Err(Errno::EXIST),
        }
    }

    /// Whether a directory is `above` or lies below it.
    pub fn is_within(&self, directory: Ino, above: Ino) -> bool {
        directory == above || self.nodes[directory].parent.is_some_and(|parent| self.is_within(parent, above))
    }

    /// The node's `st_nlink`. For a directory it counts `.` and the subdirectories' `..`.
    pub fn links(&self, node: &Node) -> u32 {
        if !node.kind().is_dir() || node.names == 0 {
            return node.names;
        }
        2 + node.entries.iter().filter(|entry| self.nodes[entry.inode].kind().is_dir()).count() as u32
    }

    pub fn apply(&mut self, change: &Change) {
        self.clock += 1;
        match change {
            Change::Make { name, mode, device, data } => {
                self.nodes.push(Node { mode: *mode, device: *device, data: data.clone(), ..Node::default() });
                if let Some(name) = name {
                    self.link(self.nodes.len() - 1, name);
                }
            }
            Change::Link(inode, name) => self.link(*inode, name),
            Change::Unlink(name) => drop(self.unlink(name)),
            Change::Rename(old, new) => {
                self.unlink(new);
                let inode = self.unlink(old).expect("the entry was looked up");
                self.link(inode, new);
            }
            &Change::Own { inode, mode, uid, gid } => {
                let node = &mut self.nodes[inode];
                node.mode = mode;
                node.uid = uid;
                node.gid = gid;
            }
            &Change::Touch { inode, mtime } => self.nodes[inode].mtime = mtime,
            Change::Xattr { inode, name, value } => {
                let xattrs = &mut self.nodes[*inode].xattrs;
                match (xattrs.iter_mut().find(|(key, _)| key == name), value) {
                    (Some((_, old)), Some(value)) => old.clone_from(value),
                    (None, Some(value)) => xattrs.push((name.clone(), value.clone())),
                    (_, None) => xattrs.retain(|(key, _)| key != name),
                }
            }
            Change::Write { file, offset, bytes } => {
                let data = &mut self.modify(*file).data;
                let end = offset + bytes.len();
                data.resize(end.max(data.len()), 0);
                data[*offset..end].copy_from_slice(bytes);
            }
            &Change::Truncate { file, size } => self.modify(file).data.resize(size, 0),
        }
    }

    fn modify(&mut self, inode: Ino) -> &mut Node {
        let node = &mut self.nodes[inode];
        node.mtime = (self.clock as i64, 0);
        node
    }

    fn link(&mut self, inode: Ino, (parent, name): &Name) {
        let entry = Entry { name: name.clone(), inode, cookie: self.clock };
        self.modify(*parent).entries.push(entry);
        self.nodes[inode].names += 1;
        self.nodes[inode].parent = Some(*parent);
    }

    fn unlink(&mut self, (parent, name): &Name) -> Option<Ino> {
        let entries = &mut self.modify(*parent).entries;
        let inode = entries.remove(entries.iter().position(|entry| entry.name == *name)?).inode;
        self.nodes[inode].names -= 1;
        Some(inode)
    }
}
