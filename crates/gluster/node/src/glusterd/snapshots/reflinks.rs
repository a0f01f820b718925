//! Copies of bricks that share extents with them. They lie in a directory beside the brick.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use gluster_api::snapshot::REFLINK_DIRECTORY;
use rustix::fs::{Mode, OFlags};

use crate::glusterd::disks;

fn unnamed_file(directory: &Path) -> io::Result<File> {
    Ok(rustix::fs::open(directory, OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC, Mode::RUSR)?.into())
}

/// The path of the copy `name` of the brick at `path`.
///
/// # Errors
/// The reason why the brick cannot be copied in this way.
pub fn plan(path: &Path, name: &str) -> Result<PathBuf, String> {
    let real = fs::canonicalize(path).map_err(|error| error.to_string())?;
    let parent = real.parent().unwrap_or(&real);
    let probe = |to: &Path| {
        let mut source = unnamed_file(&real)?;
        source.write_all(&[1])?;
        io::Result::Ok(rustix::fs::ioctl_ficlone(unnamed_file(to)?, source)?)
    };
    if let Err(error) = probe(&real) {
        let kind = disks::status(&real).map(|disk| disk.file_system).unwrap_or_default();
        return Err(match error.kind() {
            io::ErrorKind::Unsupported | io::ErrorKind::InvalidInput => {
                format!("its file system ({kind}) has no reflinks")
            }
            _ => format!("it cannot be written: {error}"),
        });
    }
    let is_mount_point = disks::locate(&real, 0).mount_directory == "/";
    if is_mount_point || probe(parent).is_err() {
        return Err("it is a mount point, so its file system has no place for a copy beside it".into());
    }
    let home =
        if parent.ends_with(REFLINK_DIRECTORY) { parent.to_owned() } else { parent.join(REFLINK_DIRECTORY) };
    Ok(home.join(name))
}

/// Creates the empty directory for a copy.
pub fn create(path: &Path) -> io::Result<()> {
    let home = path.parent().unwrap_or(path);
    fs::DirBuilder::new().mode(0o700).recursive(true).create(home)?;
    // The brick's parent may be writable for others.
    let found = fs::symlink_metadata(home)?;
    if !found.is_dir() || found.uid() != rustix::process::geteuid().as_raw() {
        return Err(io::Error::other(format!("{} is not a directory of root", home.display())));
    }
    fs::DirBuilder::new().mode(0o700).create(path)
}

/// Removes a copy.
///
/// # Errors
/// Also if the directory of the copies is missing, as when the disk is not mounted yet.
pub fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let mut beside = fs::read_dir(path.ancestors().nth(2).unwrap_or(path))?;
            beside.next().map(drop).ok_or(error)
        }
        removed => removed,
    }
}
