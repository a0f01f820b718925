//! A server's files. Every path and symbolic link resolves inside the root, as after chroot(2).

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::{fs, io};

use conf::{FileSystem, Files};

use super::{Document, Location, read_text};
use crate::{Product, Report};

/// The limit on symbolic links in one path, as in Linux.
const LINKS_MAX: usize = 40;

/// The limit on bytes that lint reads from one server's file tree, so that includes and wildcards cannot
/// multiply without end.
const TOTAL_BYTES_MAX: usize = 128 << 20;

/// The cost in bytes that each directory entry and each opened file adds to lint's limit on bytes read
/// ([`TOTAL_BYTES_MAX`]).
const ENTRY_BYTES: usize = 4096;

/// The files of one server as `lockstep lint` sees them: a directory tree on disk, plus in-memory files that
/// take precedence over it.
#[derive(Default)]
pub struct Root {
    /// Maps the files that `lockstep lint` checks to the local disk: a path as the checked server sees it,
    /// and the local path that corresponds to it. `None` if all files are in memory.
    disk: Option<(PathBuf, PathBuf)>,
    overlay: BTreeMap<PathBuf, Rc<Document>>,
    loaded: RefCell<BTreeMap<PathBuf, Rc<Document>>>,
    failed: RefCell<BTreeMap<PathBuf, io::Error>>,
    spent_bytes: Cell<usize>,
}

impl Root {
    pub fn on_disk(inside: &str, outside: &Path) -> Self {
        Self { disk: Some((inside.into(), outside.into())), ..Self::default() }
    }

    pub fn insert(&mut self, path: impl Into<PathBuf>, document: impl Into<Rc<Document>>) {
        self.overlay.insert(path.into(), document.into());
    }

    /// Reads a file of the server that `lockstep lint` checks, if it exists. If it cannot be read, returns
    /// `None`, and [`Self::finish`] reports the error later.
    pub fn document(&self, path: impl AsRef<Path>) -> Option<Rc<Document>> {
        let path = path.as_ref();
        self.load(path).map_err(|error| self.fail(path, error)).ok()
    }

    /// Like [`Self::document`], but a file that cannot be read is not reported.
    pub fn optional(&self, path: impl AsRef<Path>) -> Option<Rc<Document>> {
        self.load(path.as_ref()).ok()
    }

    /// The paths that match an absolute shell pattern, in order.
    pub fn glob(&self, pattern: impl AsRef<Path>) -> Vec<PathBuf> {
        conf::include::matches(self, Path::new("/"), &pattern.as_ref().to_string_lossy()).unwrap_or_default()
    }

    /// Reads the files that match an absolute shell pattern.
    pub fn documents(&self, pattern: impl AsRef<Path>) -> impl Iterator<Item = Rc<Document>> {
        self.glob(pattern).into_iter().filter_map(|path| self.document(path))
    }

    /// Whether `lockstep lint` has failed to read any file or directory whose path starts with `prefix`.
    pub fn has_failed(&self, prefix: &str) -> bool {
        self.failed.borrow().keys().any(|path| path.to_string_lossy().starts_with(prefix))
    }

    /// The location for a finding about the whole file `path` of the checked tree: line 1, under the path by
    /// which the user can open the file from outside that tree.
    pub fn location(&self, path: &Path) -> Location {
        Location::of_file(
            self.real(path)
                .ok()
                .filter(|real| real.is_file())
                .or_else(|| self.outside(path))
                .as_deref()
                .unwrap_or(path),
        )
    }

    /// Adds to the report which files were read, and a finding for each that could not be.
    pub fn finish(self, report: &mut Report) {
        for (path, error) in self.failed.take() {
            report.unreadable(&self.location(&path), &error).product =
                Product::of_path(&path.to_string_lossy());
        }
        let documents = self.loaded.take().into_values().chain(self.overlay.into_values());
        report.files.extend(documents.map(|document| document.file.to_string()).collect::<BTreeSet<_>>());
    }

    fn fail(&self, path: &Path, error: io::Error) {
        let error = if !is_absence(&error) {
            error
        } else if self.exists(path) {
            io::Error::other("a symbolic link to something that is not in this root")
        } else {
            return;
        };
        self.failed.borrow_mut().insert(path.into(), error);
    }

    fn spend(&self, bytes: usize) -> io::Result<()> {
        self.spent_bytes.set(self.spent_bytes.get().saturating_add(bytes));
        if self.spent_bytes.get() > TOTAL_BYTES_MAX {
            return Err(io::Error::other("the configuration has too many files, or includes them too often"));
        }
        Ok(())
    }

    fn load(&self, path: &Path) -> io::Result<Rc<Document>> {
        if let Some(document) = self.overlay.get(path).or(self.loaded.borrow().get(path)) {
            return Ok(document.clone());
        }
        self.spend(ENTRY_BYTES)?;
        // A link to /dev/null masks a file.
        let is_masked = self.resolve(path)? == Path::new("/dev/null");
        let text = if is_masked { super::Text::default() } else { read_text(&self.real(path)?)? };
        self.spend(text.content.len())?;
        let document = Rc::new(Document::new(Path::new(&*self.location(path).file), &text));
        self.loaded.borrow_mut().insert(path.into(), document.clone());
        Ok(document)
    }

    fn outside(&self, path: &Path) -> Option<PathBuf> {
        let (inside, outside) = self.disk.as_ref()?;
        Some(outside.components().chain(path.strip_prefix(inside).ok()?.components()).collect())
    }

    fn real(&self, path: &Path) -> io::Result<PathBuf> {
        self.outside(&self.resolve(path)?).ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    /// Resolves symbolic links and `..` in `path` as if chrooted into the directory tree that `lockstep lint`
    /// checks.
    fn resolve(&self, path: &Path) -> io::Result<PathBuf> {
        let mut pending: Vec<OsString> = path.iter().rev().map(Into::into).collect();
        let mut resolved = PathBuf::from("/");
        let mut links = 0;
        while let Some(name) = pending.pop() {
            if name == ".." {
                resolved.pop();
                continue;
            }
            resolved.push(name);
            // The path that the user gave may itself be a link.
            let is_top = self.disk.as_ref().is_some_and(|(inside, _)| *inside == resolved);
            if !is_top && let Some(Ok(target)) = self.outside(&resolved).map(fs::read_link) {
                links += 1;
                if links > LINKS_MAX {
                    return Err(io::Error::other("too many levels of symbolic links"));
                }
                resolved.pop();
                pending.extend(target.iter().rev().map(Into::into));
            }
        }
        Ok(resolved)
    }
}

fn is_absence(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory)
}

/// Gives configuration parsers access to the checked tree. They see an unreadable file or directory as empty,
/// and [`Root::finish`] reports the failure later.
impl Files for Root {
    fn read(&self, path: &Path, bytes_max: u64) -> io::Result<Vec<u8>> {
        let text =
            self.document(path).map(|document| document.text.bytes().take(bytes_max as usize).collect());
        Ok(text.unwrap_or_default())
    }

    fn exists(&self, path: &Path) -> bool {
        if self.overlay.keys().any(|file| file.starts_with(path)) {
            return true;
        }
        let Some((directory, name)) = path.parent().zip(path.file_name()) else { return true };
        // What cannot be examined counts as present, so that reading it reports why.
        let Ok(directory) = self.resolve(directory) else { return true };
        let entry = self.outside(&directory.join(name));
        entry.is_some_and(|entry| !entry.symlink_metadata().is_err_and(|error| is_absence(&error)))
    }

    fn names(&self, directory: &Path) -> io::Result<Vec<OsString>> {
        let below = self.overlay.keys().filter_map(|file| file.strip_prefix(directory).ok()?.iter().next());
        let mut names: BTreeSet<OsString> = below.map(Into::into).collect();
        let listed = self.spend(0).and_then(|()| FileSystem.names(&self.real(directory)?));
        match listed.and_then(|listed| self.spend(listed.len() * ENTRY_BYTES).map(|()| listed)) {
            Ok(listed) => names.extend(listed),
            Err(error) if is_absence(&error) => {}
            Err(error) => self.fail(directory, error),
        }
        Ok(names.into_iter().collect())
    }

    fn identity(&self, path: &Path) -> PathBuf {
        self.resolve(path).unwrap_or_else(|_| path.into())
    }
}
