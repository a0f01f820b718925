//! The real files and disks.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, MetadataExt, fchown};
use std::path::{Path, PathBuf};

use cluster_format::LEASE_BYTES;
use conf::{FileSystem, Files};
use os::atomic_file::{self, AtomicFile, DEFAULT_MODE, Durability};
use rustix::fs::{Mode, OFlags};

use super::System;
use crate::host::{Sector, Storage};

/// A buffer with the alignment that direct I/O requires.
#[repr(align(4096))]
struct Aligned([u8; LEASE_BYTES]);

struct DirectFile(File);

impl Files for System {
    fn read(&self, path: &Path, bytes_max: u64) -> io::Result<Vec<u8>> {
        FileSystem.read(path, bytes_max)
    }

    fn exists(&self, path: &Path) -> bool {
        FileSystem.exists(path)
    }

    fn names(&self, directory: &Path) -> io::Result<Vec<OsString>> {
        FileSystem.names(directory)
    }

    fn identity(&self, path: &Path) -> PathBuf {
        FileSystem.identity(path)
    }
}

fn create_parent(path: &Path) -> io::Result<&Path> {
    let directory = path.parent().expect("the path has a parent");
    fs::create_dir_all(directory).map(|()| directory)
}

impl Storage for System {
    fn mode(&self, path: &Path) -> io::Result<u32> {
        Ok(fs::metadata(path)?.mode() & 0o7777)
    }

    fn replace(&self, path: &Path, contents: &[u8]) -> io::Result<()> {
        create_parent(path)?;
        atomic_file::replace(path, contents, DEFAULT_MODE, Durability::Synced)
    }

    fn overwrite(&self, path: &Path, contents: &[u8]) -> io::Result<()> {
        let mut file = File::options().write(true).open(path)?;
        if file.metadata()?.len() != contents.len() as u64 {
            return Err(io::ErrorKind::InvalidData.into());
        }
        file.write_all(contents).and_then(|()| file.sync_data())
    }

    fn replace_cib(&self, path: &Path, contents: &[u8]) -> io::Result<()> {
        let owner = create_parent(path)?.metadata()?;
        let mut staged = AtomicFile::create(path, "xml.new", 0o600)?;
        fchown(&*staged.file(), Some(owner.uid()), Some(owner.gid()))?;
        staged.file().write_all(contents)?;
        // Pacemaker would refuse the new CIB over its checksum of the previous one.
        match fs::remove_file(path.with_extension("xml.sig")) {
            Err(why) if why.kind() != io::ErrorKind::NotFound => Err(why),
            _ => staged.commit(Durability::Synced),
        }
    }

    fn open_sector(&self, device: &Path) -> io::Result<Box<dyn Sector>> {
        let flags = OFlags::RDWR | OFlags::DIRECT | OFlags::DSYNC | OFlags::CLOEXEC;
        Ok(Box::new(DirectFile(rustix::fs::open(device, flags, Mode::empty())?.into())))
    }
}

impl Sector for DirectFile {
    fn read(&self) -> io::Result<[u8; LEASE_BYTES]> {
        let mut sector = Aligned([0; LEASE_BYTES]);
        self.0.read_exact_at(&mut sector.0, 0).map(|()| sector.0)
    }

    fn write(&self, bytes: [u8; LEASE_BYTES]) -> io::Result<()> {
        self.0.write_all_at(&Aligned(bytes).0, 0)
    }
}
