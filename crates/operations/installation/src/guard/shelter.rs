//! Where the configuration is while a package manager may delete it.
//!
//! A directory that a package's script deletes with `rm -rf` is exchanged for a link to it, so only the link is lost.
//! Daemons keep writing to the one directory, which therefore never goes back to an older vote or configuration. A file
//! that the package manager deletes by name is copied, and so is a directory that cannot be renamed.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, lchown, symlink};
use std::path::{Path, PathBuf};

use anyhow::Context;
use os::atomic_file::{AtomicFile, Durability};
use rustix::fs::{CWD, RenameFlags, renameat_with};
use rustix::io::Errno;

use crate::system::{hidden, is_present, remove_if_present};

/// The directories that Debian's packages delete when they are purged, each with the product that uses it.
const DIRECTORIES: [(&str, &str); 3] =
    [("gluster", "var/lib/glusterd"), ("cluster", "var/lib/corosync"), ("cluster", "var/lib/pacemaker/cib")];

/// The configuration that belongs to the originals' packages, Debian's or Red Hat's.
const FILES: [(&str, &str); 16] = [
    ("drbd", "etc/drbd.conf"),
    ("drbd", "etc/drbd.d/global_common.conf"),
    ("cluster", "etc/corosync/corosync.conf"),
    ("cluster", "etc/pacemaker/authkey"),
    ("cluster", "etc/default/sbd"),
    ("cluster", "etc/sysconfig/sbd"),
    ("cluster", "etc/default/dlm"),
    ("cluster", "etc/sysconfig/dlm"),
    ("dlm", "etc/corosync/corosync.conf"),
    ("dlm", "etc/default/dlm"),
    ("dlm", "etc/sysconfig/dlm"),
    ("gluster", "etc/glusterfs/glusterd.vol"),
    ("gluster", "var/lib/glusterd/glusterd.info"),
    ("gluster", "var/lib/glusterd/options"),
    ("gluster", "var/lib/glusterd/groups"),
    ("gluster", "var/lib/glusterd/secure-access"),
];

/// Holds the copies at their paths below it. It exists from before the first change until after the last.
const COPIES: &str = "var/lib/lockstep/guard";

/// The extension of a copy that is not complete. A full disk or a crash leaves one behind.
const PARTIAL: &str = "lockstep-new";

pub struct Shelter {
    root: PathBuf,
    copies: PathBuf,
}

impl Shelter {
    pub fn below(root: &Path) -> Self {
        Self { root: root.to_owned(), copies: root.join(COPIES) }
    }

    pub fn is_open(&self) -> bool {
        self.copies.exists()
    }

    /// Protects the configuration of these products.
    pub fn open(&self, products: &BTreeSet<String>) -> anyhow::Result<()> {
        fs::create_dir_all(&self.copies)
            .and_then(|()| fs::set_permissions(&self.copies, PermissionsExt::from_mode(0o700)))
            .and_then(|()| sync_parent(&self.copies))
            .with_context(|| self.copies.display().to_string())?;
        let is_used = |(product, path): (&str, &'static str)| products.contains(product).then_some(path);
        for relative in DIRECTORIES.into_iter().filter_map(is_used) {
            let path = self.root.join(relative);
            if is_present(&path) && !move_aside(&path).with_context(|| path.display().to_string())? {
                copy_missing(&path, &self.copies.join(relative))?;
            }
        }
        for relative in FILES.into_iter().filter_map(is_used) {
            let path = self.root.join(relative);
            let copy = self.copies.join(relative);
            copy_missing(&path, &copy)?;
            // dpkg deletes the target of a configuration file that is a link.
            if path.is_symlink() && path.is_file() {
                let target = path.canonicalize()?;
                let inside = target.strip_prefix(&self.root).unwrap_or(target.strip_prefix("/")?);
                copy_missing(&target, &self.copies.join(inside))?;
            }
        }
        Ok(())
    }

    /// Puts back what cannot be in the way of a running `rm -rf`: the links, and the files in /etc.
    pub fn restore_paths(&self) -> anyhow::Result<()> {
        for path in self.moved() {
            if !is_present(&path) {
                path.parent().map_or(Ok(()), fs::create_dir_all)?;
                symlink(link_target(&path), &path).with_context(|| path.display().to_string())?;
            } else if !is_link_to_aside(&path) {
                // A daemon has created the directory again, and its files are the newer ones.
                copy_missing(&aside(&path), &path)?;
                fs::remove_dir_all(aside(&path)).with_context(|| aside(&path).display().to_string())?;
            }
        }
        copy_missing(&self.copies.join("etc"), &self.root.join("etc"))
    }

    pub fn restore_all(&self) -> anyhow::Result<()> {
        self.restore_paths()?;
        copy_missing(&self.copies, &self.root)
    }

    /// Puts everything back at its usual path, and leaves no second copy. It can be repeated after an interruption.
    pub fn close(&self) -> anyhow::Result<()> {
        if !self.is_open() {
            return Ok(());
        }
        self.restore_all()?;
        for path in self.moved() {
            exchange(&path).with_context(|| path.display().to_string())?;
        }
        for (_, relative) in DIRECTORIES {
            remove_if_present(&aside(&self.root.join(relative)))?;
        }
        fs::remove_dir_all(&self.copies)
            .and_then(|()| sync_parent(&self.copies))
            .with_context(|| self.copies.display().to_string())
    }

    /// The usual paths of the directories that are aside.
    fn moved(&self) -> impl Iterator<Item = PathBuf> {
        let paths = DIRECTORIES.into_iter().map(|(_, relative)| self.root.join(relative));
        paths.filter(|path| {
            is_present(&aside(path)) && !fs::read_link(aside(path)).is_ok_and(|to| to == link_target(path))
        })
    }
}

/// A directory moves within its parent, which is on the same file system.
fn aside(path: &Path) -> PathBuf {
    hidden(path, "lockstep")
}

fn link_target(path: &Path) -> PathBuf {
    aside(Path::new(path.file_name().unwrap_or_default()))
}

fn is_link_to_aside(path: &Path) -> bool {
    fs::read_link(path).is_ok_and(|target| target == link_target(path))
}

/// Returns false if `path` cannot be renamed: it is a mount point, or its file system cannot exchange names.
fn move_aside(path: &Path) -> io::Result<bool> {
    symlink(link_target(path), aside(path))?;
    match exchange(path) {
        Ok(()) => Ok(true),
        Err(error)
            if matches!(Errno::from_io_error(&error), Some(Errno::BUSY | Errno::XDEV | Errno::INVAL)) =>
        {
            fs::remove_file(aside(path)).map(|()| false)
        }
        Err(error) => Err(error),
    }
}

/// Swaps the directory and the link to it. `path` leads to the directory at every moment.
fn exchange(path: &Path) -> io::Result<()> {
    renameat_with(CWD, path, CWD, aside(path), RenameFlags::EXCHANGE)?;
    sync_parent(path)
}

fn sync_parent(path: &Path) -> io::Result<()> {
    path.parent().map_or(Ok(()), |parent| File::open(parent)?.sync_all())
}

/// Copies what `from` has and `to` lacks, durably, with owners and modes.
fn copy_missing(from: &Path, to: &Path) -> anyhow::Result<()> {
    let Ok(source) = from.symlink_metadata() else { return Ok(()) };
    if !is_present(to) {
        match copy_entry(from, &source, to) {
            // A daemon has renamed its temporary file.
            Err(_) if !is_present(from) => return Ok(()),
            copied => copied.with_context(|| format!("copying {} to {}", from.display(), to.display()))?,
        }
    }
    if source.is_dir() {
        for entry in fs::read_dir(from).with_context(|| from.display().to_string())? {
            let name = entry?.file_name();
            if Path::new(&name).extension().is_none_or(|extension| extension != PARTIAL) {
                copy_missing(&from.join(&name), &to.join(&name))?;
            }
        }
    }
    Ok(())
}

fn copy_entry(from: &Path, source: &fs::Metadata, to: &Path) -> io::Result<()> {
    to.parent().map_or(Ok(()), fs::create_dir_all)?;
    if source.is_symlink() {
        symlink(fs::read_link(from)?, to)?;
    } else if source.is_dir() {
        fs::create_dir(to)?;
        fs::set_permissions(to, source.permissions())?;
    } else if source.is_file() {
        let mut original = File::open(from)?;
        let mut copy = AtomicFile::create(to, PARTIAL, 0o600)?;
        io::copy(&mut original, copy.file())?;
        copy.file().set_permissions(source.permissions())?;
        copy.commit(Durability::Synced)?;
    } else {
        return Ok(());
    }
    lchown(to, Some(source.uid()), Some(source.gid()))?;
    sync_parent(to)
}

#[cfg(test)]
mod tests {
    use walkdir::WalkDir;
    use walkdir::os::unix::MetadataExt as _;

    use super::*;

    const LOG: &str = "var/lib/glusterd/lockstep/pool";
    const CIB: &str = "var/lib/pacemaker/cib/cib.xml";

    struct Node(tempfile::TempDir);

    impl Node {
        fn new() -> Self {
            let node = Self(tempfile::tempdir().unwrap());
            for file in
                [LOG, CIB, "etc/drbd.conf", "etc/corosync/corosync.conf", "var/lib/lockstep/links.json"]
            {
                node.write(file, "first");
            }
            fs::set_permissions(node.path("etc/drbd.conf"), PermissionsExt::from_mode(0o640)).unwrap();
            node
        }

        fn path(&self, relative: &str) -> PathBuf {
            self.0.path().join(relative)
        }

        fn write(&self, relative: &str, text: &str) {
            fs::create_dir_all(self.path(relative).parent().unwrap()).unwrap();
            fs::write(self.path(relative), text).unwrap();
        }

        fn guard(&self, products: &str) -> Shelter {
            let shelter = Shelter::below(self.0.path());
            shelter.open(&products.split(' ').map(str::to_owned).collect()).unwrap();
            shelter
        }

        /// Deletes a link as `rm -rf` does, without its target.
        fn purge(&self) {
            for directory in ["var/lib/glusterd", "var/lib/pacemaker/cib", "etc/corosync"] {
                fs::remove_dir_all(self.path(directory)).unwrap();
            }
            fs::remove_file(self.path("etc/drbd.conf").canonicalize().unwrap()).unwrap();
        }

        fn listing(&self) -> Vec<(PathBuf, u32, Option<String>)> {
            let entries = WalkDir::new(self.0.path()).sort_by_file_name().into_iter().map(Result::unwrap);
            entries
                .map(|e| (e.path().into(), e.metadata().unwrap().mode(), fs::read_to_string(e.path()).ok()))
                .collect()
        }
    }

    #[test]
    fn a_purge_changes_nothing_and_leaves_no_trace() {
        let node = Node::new();
        let before = node.listing();
        let shelter = node.guard("drbd gluster cluster");
        node.purge();
        shelter.close().unwrap();
        assert_eq!(node.listing(), before);
    }

    #[test]
    fn what_daemons_change_during_a_purge_stays() {
        let node = Node::new();
        node.write("var/lib/glusterd/vols/old/info", "");
        node.write("var/lib/pacemaker/cib/cib-1.raw", "first");
        let shelter = node.guard("drbd gluster cluster");
        node.write(LOG, "second");
        fs::remove_dir_all(node.path("var/lib/glusterd/vols/old")).unwrap();
        node.purge();
        node.write(CIB, "second");
        shelter.restore_paths().unwrap();
        assert_eq!(fs::read_to_string(node.path(LOG)).unwrap(), "second");
        shelter.close().unwrap();
        for (file, text) in [(LOG, "second"), (CIB, "second"), ("var/lib/pacemaker/cib/cib-1.raw", "first")] {
            assert_eq!(fs::read_to_string(node.path(file)).unwrap(), text, "{file}");
        }
        assert!(!node.path("var/lib/glusterd/vols/old").exists());
    }

    #[test]
    fn what_was_deleted_before_and_unused_products_stay_deleted() {
        let node = Node::new();
        node.guard("drbd gluster cluster").close().unwrap();
        fs::remove_dir_all(node.path("var/lib/glusterd/lockstep")).unwrap();
        let shelter = node.guard("gluster");
        node.purge();
        shelter.close().unwrap();
        assert!(node.path("var/lib/glusterd").is_dir());
        assert!([LOG, CIB, "etc/drbd.conf"].iter().all(|file| !node.path(file).exists()));
    }

    #[test]
    fn the_administrators_links_and_their_targets_stay() {
        let node = Node::new();
        for (path, target) in [("var/lib/glusterd", "pool"), ("etc/drbd.conf", "site.conf")] {
            fs::rename(node.path(path), node.path(path).with_file_name(target)).unwrap();
            symlink(target, node.path(path)).unwrap();
        }
        let before = node.listing();
        let shelter = node.guard("drbd gluster cluster");
        node.purge();
        shelter.close().unwrap();
        assert_eq!(node.listing(), before);
    }

    #[test]
    fn dpkgs_hook_checks_every_directory_for_a_mount_point() {
        let hook = include_str!("../../../../lockstep/debian/dpkg-hook");
        let list =
            hook.lines().find_map(|line| line.strip_prefix("for owned in ")?.strip_suffix("; do")).unwrap();
        let checked: Vec<_> = list.split(' ').map(|owned| owned.split_once(":/").unwrap().1).collect();
        assert_eq!(checked, DIRECTORIES.map(|(_, directory)| directory));
    }

    #[test]
    fn a_partial_copy_is_not_restored() {
        let node = Node::new();
        let before = node.listing();
        let shelter = node.guard("drbd");
        node.write(&format!("{COPIES}/etc/drbd.{PARTIAL}"), "fir");
        shelter.close().unwrap();
        assert_eq!(node.listing(), before);
    }

    #[test]
    fn a_crash_before_an_exchange_loses_nothing() {
        let node = Node::new();
        let before = node.listing();
        let path = node.path("var/lib/glusterd");
        let shelter = node.guard("drbd");
        symlink(link_target(&path), aside(&path)).unwrap();
        shelter.close().unwrap();
        assert_eq!(node.listing(), before);
    }
}
