//! Copies of bricks that share extents with them. They lie in a directory beside the brick.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use gluster_api::snapshot::REFLINK_DIRECTORY;
use rustix::fs::{IFlags, Mode, OFlags};

use crate::glusterd::disks;
use crate::glusterd::host::Host;

fn unnamed_file(directory: &Path) -> io::Result<File> {
    Ok(rustix::fs::open(directory, OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC, Mode::RUSR)?.into())
}

/// Btrfs shares extents only between files that agree on `chattr +C`, which new files inherit from their directory.
fn follow_copy_on_write(source: &File, empty: &File) -> io::Result<()> {
    let (Ok(wanted), Ok(flags)) = (rustix::fs::ioctl_getflags(source), rustix::fs::ioctl_getflags(empty))
    else {
        return Ok(());
    };
    if wanted.contains(IFlags::NOCOW) != flags.contains(IFlags::NOCOW) {
        rustix::fs::ioctl_setflags(empty, flags ^ IFlags::NOCOW)?;
    }
    Ok(())
}

/// The path of the copy `name` of the brick at `path`.
///
/// # Errors
/// The reason why the brick cannot be copied in this way.
pub fn plan(host: &dyn Host, path: &Path, name: &str) -> Result<PathBuf, String> {
    let real = fs::canonicalize(path).map_err(|error| error.to_string())?;
    let parent = real.parent().unwrap_or(&real);
    let probe = |to: &Path| {
        let mut source = unnamed_file(&real)?;
        source.write_all(&[1])?;
        let copy = unnamed_file(to)?;
        follow_copy_on_write(&source, &copy)?;
        host.clone_file(&source, &copy)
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
    if disks::locate(&real, 0).mount_directory == "/" {
        return Err("it is a mount point, so its file system has no place for a copy beside it".into());
    }
    probe(parent)
        .map_err(|error| format!("its files cannot be cloned into {}: {error}", parent.display()))?;
    let home =
        if parent.ends_with(REFLINK_DIRECTORY) { parent.to_owned() } else { parent.join(REFLINK_DIRECTORY) };
    Ok(home.join(name))
}

/// Creates the directory that holds the copy `path`, unless it exists.
pub fn create_home(path: &Path) -> io::Result<()> {
    let home = path.parent().unwrap_or(path);
    fs::DirBuilder::new().mode(0o700).recursive(true).create(home)?;
    // The brick's parent may be writable for others.
    let found = fs::symlink_metadata(home)?;
    if !found.is_dir() || found.uid() != rustix::process::geteuid().as_raw() {
        return Err(io::Error::other(format!("{} is not a directory of root", home.display())));
    }
    Ok(())
}

/// Creates the empty directory for a copy of the brick at `source`.
pub fn create(path: &Path, source: &Path) -> io::Result<()> {
    // While the brick is open, its disk stays mounted, so nothing is made on the file system above the mount point.
    let source = File::open(source)?;
    create_home(path)?;
    fs::DirBuilder::new().mode(0o700).create(path)?;
    follow_copy_on_write(&source, &File::open(path)?)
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
