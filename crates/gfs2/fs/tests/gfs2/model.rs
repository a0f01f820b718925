//! A reference model that applies random operations to a file system and tracks the expected contents.

use std::collections::BTreeMap;

use fastrand::Rng;
use gfs2_fs::{
    AttributeChanges, EntryName, Error, FileSystem, FileType, Flags, Namespace, NewInode, RenameMode, Seek,
    SetXattrMode,
};

use crate::zeroes::{is_zero, set_size};

#[derive(Clone, Debug, Default)]
struct Node {
    /// The entries of a directory; `None` for other file types.
    names: Option<BTreeMap<Vec<u8>, u64>>,
    content: Vec<u8>,
    target: Vec<u8>,
    links: u32,
    mode: u32,
    xattrs: BTreeMap<Vec<u8>, Vec<u8>>,
}

pub struct Model {
    nodes: BTreeMap<u64, Node>,
    root: u64,
    /// The size in bytes up to which the test's random operations may grow a file.
    pub size_max: usize,
}

type Step = (&'static str, Result<(), Error>);

impl Model {
    pub fn new(fs: &FileSystem) -> Self {
        let root = fs.root().unwrap();
        let node = Node { names: Some(BTreeMap::new()), links: 2, mode: 0o755, ..Node::default() };
        Self { nodes: BTreeMap::from([(root, node)]), root, size_max: 300_000 }
    }

    fn directories(&self) -> Vec<u64> {
        self.nodes.iter().filter(|(_, node)| node.names.is_some()).map(|(ino, _)| *ino).collect()
    }

    fn names(&mut self, dir: u64) -> &mut BTreeMap<Vec<u8>, u64> {
        self.nodes.get_mut(&dir).and_then(|node| node.names.as_mut()).expect("a directory")
    }

    fn any_name(&self, rng: &mut Rng) -> Option<(u64, Vec<u8>, u64)> {
        let dir = *rng.choice(self.directories().iter())?;
        let names = self.nodes[&dir].names.as_ref()?;
        let (name, ino) = rng.choice(names.iter())?;
        Some((dir, name.clone(), *ino))
    }

    fn any_file(&self, rng: &mut Rng) -> Option<u64> {
        let files = self.nodes.iter().filter(|(_, node)| node.names.is_none() && node.target.is_empty());
        rng.choice(files.map(|(ino, _)| *ino).collect::<Vec<_>>())
    }

    fn new_name(rng: &mut Rng) -> Vec<u8> {
        let length = if rng.u8(..) < 20 { rng.usize(100..256) } else { rng.usize(1..12) };
        (0..length).map(|_| rng.alphanumeric() as u8).collect()
    }

    fn create(&mut self, fs: &FileSystem, rng: &mut Rng) -> Step {
        let dir = *rng.choice(self.directories().iter()).expect("the root");
        let name = Self::new_name(rng);
        let (kind, target) = match rng.u8(0..10) {
            0..2 => (FileType::Directory, Vec::new()),
            2 => (FileType::Symlink, Self::new_name(rng)),
            _ => (FileType::Regular, Vec::new()),
        };
        let mode = kind as u32 | 0o640;
        let new = NewInode { mode, umask: 0o22, uid: 7, gid: 8, target: &target, ..NewInode::default() };
        let result = fs.request().create(dir, &name, &new);
        let exists = self.names(dir).contains_key(&name);
        if let Ok(made) = &result {
            assert!(!exists);
            self.names(dir).insert(name, made.ino);
            let is_directory = kind == FileType::Directory;
            let names = is_directory.then(BTreeMap::new);
            let node = Node {
                names,
                target,
                links: if is_directory { 2 } else { 1 },
                mode: 0o640,
                ..Node::default()
            };
            assert!(self.nodes.insert(made.ino, node).is_none(), "inode {} was allocated twice", made.ino);
            self.nodes.get_mut(&dir).unwrap().links += u32::from(is_directory);
        }
        ("create", result.map(drop))
    }

    fn drop_link(&mut self, fs: &FileSystem, ino: u64, was_last: bool) {
        let node = self.nodes.get_mut(&ino).unwrap();
        node.links -= if node.names.is_some() { node.links } else { 1 };
        assert_eq!(node.links == 0, was_last, "inode {ino}");
        if was_last {
            self.nodes.remove(&ino);
            fs.request().delete_unlinked(ino).unwrap();
        }
    }

    fn remove(&mut self, fs: &FileSystem, rng: &mut Rng) -> Step {
        let Some((dir, name, ino)) = self.any_name(rng) else { return ("remove", Ok(())) };
        let is_directory = self.nodes[&ino].names.is_some();
        let is_full = self.nodes[&ino].names.as_ref().is_some_and(|names| !names.is_empty());
        let result = fs.request().unlink(dir, &name, is_directory);
        if let Ok((gone, was_last)) = &result {
            assert_eq!((*gone, is_full), (ino, false));
            self.names(dir).remove(&name);
            self.nodes.get_mut(&dir).unwrap().links -= u32::from(is_directory);
            self.drop_link(fs, ino, *was_last);
        }
        ("remove", result.map(drop))
    }

    fn is_below(&self, dir: u64, above: u64) -> bool {
        let names = self.nodes[&above].names.as_ref();
        dir == above || names.is_some_and(|names| names.values().any(|ino| self.is_below(dir, *ino)))
    }

    fn rename(&mut self, fs: &FileSystem, rng: &mut Rng) -> Step {
        let Some((from, name, ino)) = self.any_name(rng) else { return ("rename", Ok(())) };
        let candidate = self.any_name(rng);
        let other = if candidate.is_some() && rng.bool() { candidate } else { None };
        let (to, new) = match &other {
            Some((dir, name, _)) => (*dir, name.clone()),
            None => (*rng.choice(self.directories().iter()).expect("the root"), Self::new_name(rng)),
        };
        let how = match rng.u8(0..6) {
            0 => RenameMode::NoReplace,
            1 => RenameMode::Exchange,
            _ => RenameMode::Replace,
        };
        let result = fs.request().rename(EntryName::new(from, &name), EntryName::new(to, &new), how);
        let existing = self.names(to).get(&new).copied();
        if let Ok(gone) = &result {
            let is_directory = self.nodes[&ino].names.is_some();
            assert!(from == to || !self.is_below(to, ino), "into itself");
            if existing == Some(ino) {
                return ("rename", Ok(()));
            }
            self.names(from).remove(&name);
            self.names(to).insert(new, ino);
            if is_directory {
                self.nodes.get_mut(&from).unwrap().links -= 1;
                self.nodes.get_mut(&to).unwrap().links += 1;
            }
            let other_is_directory = existing.is_some_and(|existing| self.nodes[&existing].names.is_some());
            if how == RenameMode::Exchange {
                self.names(from).insert(name, existing.expect("the destination existed"));
                if other_is_directory {
                    self.nodes.get_mut(&to).unwrap().links -= 1;
                    self.nodes.get_mut(&from).unwrap().links += 1;
                }
            } else if let Some(existing) = existing {
                self.nodes.get_mut(&to).unwrap().links -= u32::from(other_is_directory);
                self.drop_link(fs, existing, gone.is_some());
            }
        }
        ("rename", result.map(drop))
    }

    fn link(&mut self, fs: &FileSystem, rng: &mut Rng) -> Step {
        let Some(ino) = self.any_file(rng) else { return ("link", Ok(())) };
        let dir = *rng.choice(self.directories().iter()).expect("the root");
        let name = Self::new_name(rng);
        let result = fs.request().link(ino, dir, &name);
        if result.is_ok() {
            self.names(dir).insert(name, ino);
            self.nodes.get_mut(&ino).unwrap().links += 1;
        }
        ("link", result.map(drop))
    }

    fn write(&mut self, fs: &FileSystem, rng: &mut Rng) -> Step {
        let Some(ino) = self.any_file(rng) else { return ("write", Ok(())) };
        let length = if rng.bool() { rng.usize(1..3000) } else { rng.usize(1..60_000) };
        let offset = if rng.bool() { self.nodes[&ino].content.len() } else { rng.usize(..self.size_max) };
        if offset + length > self.size_max {
            return ("write", Ok(()));
        }
        let bytes: Vec<u8> = (0..length).map(|i| (i as u8).wrapping_mul(31) ^ rng.u8(..)).collect();
        let result = fs.request().write(ino, offset as u64, &bytes);
        if result.is_ok() {
            let content = &mut self.nodes.get_mut(&ino).unwrap().content;
            set_size(content, content.len().max(offset + length));
            content[offset..offset + length].copy_from_slice(&bytes);
        }
        ("write", result)
    }

    fn resize(&mut self, fs: &FileSystem, rng: &mut Rng) -> Step {
        let Some(ino) = self.any_file(rng) else { return ("resize", Ok(())) };
        let size = if rng.u8(..) < 60 { rng.usize(..5000) } else { rng.usize(..self.size_max) };
        let result = fs.request().resize(ino, size as u64);
        if result.is_ok() {
            set_size(&mut self.nodes.get_mut(&ino).unwrap().content, size);
        }
        ("resize", result.map(drop))
    }

    fn punch_or_allocate(&mut self, fs: &FileSystem, rng: &mut Rng) -> Step {
        let Some(ino) = self.any_file(rng) else { return ("punch", Ok(())) };
        let start = rng.usize(..self.size_max);
        let end = start + rng.usize(1..self.size_max / 3);
        let content = &mut self.nodes.get_mut(&ino).unwrap().content;
        let range = start as u64..end as u64;
        if rng.bool() {
            let result = fs.request().punch_hole(ino, range);
            if result.is_ok() && start < content.len() {
                let end = end.min(content.len());
                content[start..end].fill(0);
            }
            return ("punch", result);
        }
        let keeps_size = rng.bool() || end > self.size_max;
        let result = fs.request().allocate(ino, range, keeps_size);
        if result.is_ok() && !keeps_size {
            set_size(content, content.len().max(end));
        }
        ("allocate", result)
    }

    fn xattr(&mut self, fs: &FileSystem, rng: &mut Rng) -> Step {
        let ino = *rng.choice(self.nodes.keys()).expect("the root");
        let name = vec![b'a' + rng.u8(..20); rng.usize(1..40)];
        let xattrs = &mut self.nodes.get_mut(&ino).unwrap().xattrs;
        if rng.u8(..) < 80 && !xattrs.is_empty() {
            let name = rng.choice(xattrs.keys()).expect("one").clone();
            let result = fs.request().remove_xattr(ino, Namespace::User, &name);
            if result.is_ok() {
                xattrs.remove(&name);
            }
            return ("removexattr", result);
        }
        let length = if rng.u8(..) < 30 { rng.usize(..20_000) } else { rng.usize(..300) };
        let value = vec![rng.u8(..); length];
        let result = fs.request().set_xattr(ino, Namespace::User, &name, &value, SetXattrMode::Any);
        if result.is_ok() {
            xattrs.insert(name, value);
        }
        ("setxattr", result)
    }

    fn chmod(&mut self, fs: &FileSystem, rng: &mut Rng) -> Step {
        let ino = *rng.choice(self.nodes.keys()).expect("the root");
        let mode = rng.u32(..0o1000);
        let result = fs
            .request()
            .set_attributes(ino, &AttributeChanges { mode: Some(mode), ..AttributeChanges::default() });
        if result.is_ok() {
            self.nodes.get_mut(&ino).unwrap().mode = mode;
        }
        ("chmod", result.map(drop))
    }

    /// Applies one random operation to the file system under test. If it succeeds, also updates the in-memory
    /// model of the contents that the test expects.
    pub fn step(&mut self, fs: &FileSystem, rng: &mut Rng) -> Step {
        match rng.u8(0..100) {
            0..25 => self.create(fs, rng),
            25..38 => self.remove(fs, rng),
            38..48 => self.rename(fs, rng),
            48..52 => self.link(fs, rng),
            52..72 => self.write(fs, rng),
            72..80 => self.resize(fs, rng),
            80..87 => self.punch_or_allocate(fs, rng),
            87..96 => self.xattr(fs, rng),
            96..98 => self.chmod(fs, rng),
            98 => self.journal_data(fs, rng),
            _ => ("sync", fs.journal().sync()),
        }
    }

    fn journal_data(&self, fs: &FileSystem, rng: &mut Rng) -> Step {
        let Some(ino) = self.any_file(rng) else { return ("jdata", Ok(())) };
        let wanted = if fs.request().attributes(ino).unwrap().flags.contains(Flags::JDATA) {
            Flags(0)
        } else {
            Flags::JDATA
        };
        ("jdata", fs.request().set_flags(ino, wanted, Flags::JDATA))
    }

    /// Asserts that the file system matches the model.
    pub fn check(&self, fs: &FileSystem) {
        for (ino, node) in &self.nodes {
            let found = fs.request().attributes(*ino).unwrap();
            assert_eq!((found.nlink, found.mode & 0o777), (node.links, node.mode), "inode {ino}");
            for (name, value) in &node.xattrs {
                assert_eq!(&fs.request().xattr(*ino, Namespace::User, name).unwrap(), value, "inode {ino}");
            }
            assert_eq!(fs.request().xattr_names(*ino).unwrap().len(), node.xattrs.len());
            if let Some(names) = &node.names {
                let listed = fs.request().list(*ino, 0, usize::MAX).unwrap();
                let found: BTreeMap<_, _> = listed.into_iter().map(|entry| (entry.name, entry.ino)).collect();
                let mut expected = names.clone();
                expected.insert(b".".to_vec(), *ino);
                expected.insert(b"..".to_vec(), self.parent(*ino));
                assert_eq!(found, expected, "directory {ino}");
            } else if node.target.is_empty() {
                self.check_content(fs, *ino, &node.content);
            } else {
                assert_eq!(fs.request().read_link(*ino).unwrap(), node.target);
            }
        }
    }

    fn parent(&self, dir: u64) -> u64 {
        let has =
            |node: &Node| node.names.as_ref().is_some_and(|names| names.values().any(|ino| *ino == dir));
        self.nodes.iter().find(|(_, node)| has(node)).map_or(self.root, |(ino, _)| *ino)
    }

    fn check_content(&self, fs: &FileSystem, ino: u64, content: &[u8]) {
        assert_eq!(fs.request().attributes(ino).unwrap().size, content.len() as u64, "inode {ino}");
        let mut bytes = vec![1; content.len() + 10];
        assert_eq!(fs.request().read(ino, 0, &mut bytes).unwrap(), content.len());
        if bytes[..content.len()] != *content {
            let at = bytes.iter().zip(content).position(|(found, expected)| found != expected);
            panic!("inode {ino} of {} bytes differs at {at:?}", content.len());
        }
        // Every reported hole must contain only zeroes.
        let mut at = 0;
        while let Ok(hole) = fs.request().seek(ino, at, Seek::Hole) {
            let data = fs.request().seek(ino, hole, Seek::Data).unwrap_or(content.len() as u64);
            assert!(is_zero(&content[hole as usize..data as usize]));
            at = data.max(hole + 1);
        }
    }
}
