//! An in-memory model of the tree, which predicts the result of every operation.

mod rules;

use std::collections::{BTreeMap, HashMap};

use rustix::fs::IFlags;
use rustix::io::Errno;

use super::extents::Extents;
use super::operation::{NewKind, Operation, Target, WriteMode};
use crate::manifest::{ANYTHING, Fields, Manifest, attribute_field, digest_of, flag_letters};
use crate::pattern;

/// Identifies an inode in the test workload's model of the tree.
pub type Id = u32;

/// The ID of the root directory in the random test workload's in-memory model of the file tree.
pub const TOP: Id = 0;

/// The type and content of an inode in the test workload's model of the tree.
#[derive(Clone, Debug)]
pub enum Body {
    /// A regular file, with the data that the test expects it to hold.
    File(Extents),
    /// A directory, with its entries and its parent.
    Directory {
        names: BTreeMap<String, Id>,
        parent: Id,
    },
    /// A symbolic link and its target.
    Symlink(String),
    Fifo,
    Device,
}

/// An inode of any type in the test workload's model of the tree.
#[derive(Clone, Debug)]
pub struct Node {
    pub body: Body,
    mode: u32,
    owner: (u32, u32),
    links: u32,
    /// The modification time that the test expects, in seconds and nanoseconds. It is known only if it was
    /// set explicitly and nothing has changed it since.
    mtime: Option<(i64, i64)>,
    /// The chattr(1) flags, as `FS_*_FL` bits.
    flags: u32,
    /// The expected extended attributes by name, each as the seed from which its value is generated and the
    /// value's length.
    attributes: BTreeMap<String, (u64, usize)>,
}

impl Node {
    fn new(body: Body, mode: u32) -> Self {
        let links = if matches!(body, Body::Directory { .. }) { 2 } else { 1 };
        Self { body, mode, owner: (0, 0), links, mtime: None, flags: 0, attributes: BTreeMap::new() }
    }

    /// The size in bytes that the test expects if this inode is a regular file, or 0 for other types.
    pub fn size(&self) -> u64 {
        if let Body::File(extents) = &self.body { extents.size() } else { 0 }
    }

    pub fn is_directory(&self) -> bool {
        matches!(self.body, Body::Directory { .. })
    }

    pub fn is_file(&self) -> bool {
        matches!(self.body, Body::File(_))
    }

    /// Returns whether the inode has this chattr(1) flag.
    pub fn has(&self, flag: IFlags) -> bool {
        self.flags & flag.bits() != 0
    }
}

/// An in-memory model of the directory tree that the random test workload modifies, which predicts the result
/// of each operation. It has all inodes, and the files that the workload keeps open.
#[derive(Clone, Debug)]
pub struct Model {
    nodes: HashMap<Id, Node>,
    next: Id,
    /// The files that the random test workload keeps open, in the order in which it opened them.
    held: Vec<Id>,
}

impl Default for Model {
    fn default() -> Self {
        let top = Node::new(Body::Directory { names: BTreeMap::new(), parent: TOP }, 0o755);
        Self { nodes: HashMap::from([(TOP, top)]), next: TOP + 1, held: Vec::new() }
    }
}

impl Model {
    pub fn node(&self, id: Id) -> &Node {
        &self.nodes[&id]
    }

    fn node_mut(&mut self, id: Id) -> &mut Node {
        self.nodes.get_mut(&id).expect("numbers come from the tree")
    }

    /// The entries that the test expects the directory `id` to have, or `None` if it is not a directory.
    pub fn names(&self, id: Id) -> Option<&BTreeMap<String, Id>> {
        match &self.node(id).body {
            Body::Directory { names, .. } => Some(names),
            _ => None,
        }
    }

    fn names_mut(&mut self, id: Id) -> &mut BTreeMap<String, Id> {
        match &mut self.node_mut(id).body {
            Body::Directory { names, .. } => names,
            _ => unreachable!("a parent is a directory"),
        }
    }

    /// The number of files that the random test workload currently keeps open.
    pub fn held(&self) -> u32 {
        self.held.len() as u32
    }

    /// Returns whether the test workload is keeping the file at `path` open.
    pub fn is_held(&self, path: &str) -> bool {
        self.find(path).is_ok_and(|id| self.held.contains(&id))
    }

    /// The total number of data bytes in all files of the modelled test tree, excluding holes.
    pub fn written_bytes(&self) -> u64 {
        let bytes =
            |node: &Node| if let Body::File(extents) = &node.body { extents.written_bytes() } else { 0 };
        self.nodes.values().map(bytes).sum()
    }

    /// Resolves a path from the root, without following symbolic links.
    pub fn find(&self, path: &str) -> Result<Id, Errno> {
        path.split('/').filter(|name| !name.is_empty()).try_fold(TOP, |id, name| {
            self.names(id).ok_or(Errno::NOTDIR)?.get(name).copied().ok_or(Errno::NOENT)
        })
    }

    /// Splits a path in the modelled test tree into its parent directory's ID and its last component.
    fn split_parent<'p>(&self, path: &'p str) -> Result<(Id, &'p str), Errno> {
        let (parent, name) = path.rsplit_once('/').unwrap_or(("", path));
        let parent = self.find(parent)?;
        self.names(parent).ok_or(Errno::NOTDIR)?;
        Ok((parent, name))
    }

    /// Returns the inode of the modelled test tree that `target` names, either by its path or as one of the
    /// files that the workload keeps open.
    pub fn target(&self, target: &Target) -> Result<Id, Errno> {
        match target {
            Target::Path(path) => self.find(path),
            Target::Held(index) => Ok(self.held[*index as usize]),
        }
    }

    /// Returns the data that the test expects from reading `bytes` bytes at `offset` of the file `target`.
    pub fn read(&self, target: &Target, offset: u64, bytes: u64) -> Result<Vec<u8>, Errno> {
        match &self.node(self.target(target)?).body {
            Body::File(extents) => Ok(extents.read(offset, usize::try_from(bytes).unwrap_or(usize::MAX))),
            _ => Err(Errno::INVAL),
        }
    }

    /// Closes, in the model, all files that the test workload kept open, and drops those that are unlinked.
    pub fn release(&mut self) {
        self.held.clear();
        self.nodes.retain(|_, node| node.links > 0);
    }

    /// Applies one test operation to the model of the tree. If the real system call must fail, returns its
    /// error and changes nothing.
    pub fn apply(&mut self, operation: &Operation) -> Result<(), Errno> {
        match operation {
            Operation::Make { path, new, mode } => self.make(path, new, *mode),
            Operation::Link { from, to } => self.link(from, to),
            Operation::Unlink { path } => self.remove(path, false),
            Operation::RemoveDirectory { path } => self.remove(path, true),
            Operation::Rename { from, to, how } => self.rename(from, to, *how),
            Operation::Hold { path } => {
                let id = self.find(path)?;
                self.held.push(id);
                Ok(())
            }
            Operation::Write { file, offset, bytes, stamp, way } => {
                let appends = *way == WriteMode::Append;
                self.change(file, appends, |extents| {
                    extents.write(if appends { extents.size() } else { *offset }, *bytes, *stamp);
                })
            }
            Operation::Read { file, .. } => self.target(file).map(drop),
            Operation::Resize { file, size } => self.change(file, false, |extents| extents.resize(*size)),
            Operation::Allocate { file, offset, bytes, keeps_size } => self.change(file, false, |extents| {
                if !keeps_size && offset + bytes > extents.size() {
                    extents.resize(offset + bytes);
                }
            }),
            Operation::Punch { file, offset, bytes } => {
                self.change(file, false, |extents| extents.clear(*offset, offset + bytes))
            }
            Operation::SetMode { path, mode } => self.set(path, |node| node.mode = *mode),
            Operation::SetOwner { path, user, group } => self.set(path, |node| node.owner = (*user, *group)),
            Operation::SetTimes { path, s, ns } => self.set(path, |node| node.mtime = Some((*s, *ns))),
            Operation::SetAttribute { path, name, stamp, bytes } => self.set(path, |node| {
                node.attributes.insert(name.clone(), (*stamp, *bytes));
            }),
            Operation::RemoveAttribute { path, name } => {
                let id = self.changeable(path)?;
                self.node_mut(id).attributes.remove(name).map(drop).ok_or(Errno::NODATA)
            }
            Operation::SetFlags { path, flags } => {
                let id = self.find(path)?;
                self.node_mut(id).flags = *flags;
                Ok(())
            }
            Operation::Sync => Ok(()),
        }
    }

    fn make(&mut self, path: &str, new: &NewKind, mode: u32) -> Result<(), Errno> {
        let (parent, name) = self.split_parent(path)?;
        if self.find(path).is_ok() {
            return Err(Errno::EXIST);
        }
        let (body, mode) = match new {
            NewKind::File => (Body::File(Extents::default()), mode),
            NewKind::Directory => (Body::Directory { names: BTreeMap::new(), parent }, mode),
            NewKind::Symlink(target) => (Body::Symlink(target.clone()), 0o777),
            NewKind::Fifo => (Body::Fifo, mode),
            NewKind::Device => (Body::Device, mode),
        };
        let id = self.next;
        self.next += 1;
        let node = Node::new(body, mode);
        if node.is_directory() {
            self.node_mut(parent).links += 1;
        }
        self.nodes.insert(id, node);
        self.add_entry(parent, name, id);
        Ok(())
    }

    /// Adds the entry `name` for inode `id` to the directory `parent` of the modelled test tree, replacing
    /// any existing one.
    fn add_entry(&mut self, parent: Id, name: &str, id: Id) {
        self.names_mut(parent).insert(name.to_owned(), id);
        self.node_mut(parent).mtime = None;
        let node = self.node_mut(id);
        if let Body::Directory { parent: old, .. } = &mut node.body {
            *old = parent;
            // GFS2 updates a directory's mtime when it rewrites `..`.
            node.mtime = None;
        }
    }

    /// Applies `change` to the expected content of a regular file in the modelled test tree, unless the
    /// file's chattr(1) flags forbid the write.
    fn change(
        &mut self,
        file: &Target,
        appends: bool,
        change: impl FnOnce(&mut Extents),
    ) -> Result<(), Errno> {
        let id = self.target(file)?;
        // A descriptor that is already open is not checked against the flags.
        if matches!(file, Target::Path(_)) {
            self.may_write(id, appends)?;
        }
        let node = self.node_mut(id);
        let Body::File(extents) = &mut node.body else { return Err(Errno::INVAL) };
        change(extents);
        node.mtime = None;
        Ok(())
    }

    fn set(&mut self, path: &str, change: impl FnOnce(&mut Node)) -> Result<(), Errno> {
        let id = self.changeable(path)?;
        change(self.node_mut(id));
        Ok(())
    }

    /// Lists all paths of the modelled test tree with their attributes. A scan of the real directory tree
    /// must produce the same list.
    pub fn manifest(&self) -> Manifest {
        let mut manifest = Manifest::default();
        let mut linked: HashMap<Id, String> = HashMap::new();
        let mut open = vec![(String::new(), TOP)];
        while let Some((path, id)) = open.pop() {
            let node = self.node(id);
            let name = if path.is_empty() { "." } else { &path };
            let mut fields = node.fields();
            if node.links > 1 && !node.is_directory() {
                let first = linked.entry(id).or_insert_with(|| name.to_owned());
                if first != name {
                    fields.insert("same-as".to_owned(), first.clone());
                }
            }
            manifest.insert(name.as_bytes(), &fields);
            let below = |(name, id): (&String, &Id)| {
                (if path.is_empty() { name.clone() } else { format!("{path}/{name}") }, *id)
            };
            open.extend(self.names(id).into_iter().flatten().rev().map(below));
        }
        manifest
    }
}

impl Node {
    fn fields(&self) -> Fields {
        let mut fields = Fields::new();
        let mut set = |name: &str, value: String| drop(fields.insert(name.to_owned(), value));
        for name in ["blocks", "atime", "ctime"] {
            set(name, ANYTHING.to_owned());
        }
        let kind = match &self.body {
            Body::File(extents) => {
                set("size", extents.size().to_string());
                set("content", extents.digest().to_owned());
                set("extents", ANYTHING.to_owned());
                set("flags", flag_letters(self.flags));
                "RegularFile"
            }
            Body::Directory { .. } => {
                set("size", ANYTHING.to_owned());
                set("flags", ANYTHING.to_owned());
                "Directory"
            }
            Body::Symlink(target) => {
                set("size", target.len().to_string());
                set("target", target.clone());
                "Symlink"
            }
            Body::Fifo => {
                set("size", "0".to_owned());
                "Fifo"
            }
            Body::Device => {
                set("size", "0".to_owned());
                // The GFS2 of Linux 6.1 reports 0:0 for device nodes read from disk.
                set("device", ANYTHING.to_owned());
                "CharacterDevice"
            }
        };
        set("type", kind.to_owned());
        set("mode", format!("{:04o}", self.mode));
        set("owner", format!("{}:{}", self.owner.0, self.owner.1));
        set("links", self.links.to_string());
        set("mtime", self.mtime.map_or_else(|| ANYTHING.to_owned(), |(s, ns)| format!("{s}.{ns:09}")));
        for (name, (stamp, bytes)) in &self.attributes {
            set(
                &attribute_field(name.as_bytes()),
                digest_of(name.as_bytes(), &pattern::bytes(*stamp, *bytes)),
            );
        }
        fields
    }
}
