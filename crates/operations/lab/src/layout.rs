//! The layout of a lab's files, and the lock that serializes commands on a lab.

use std::fs::{self, File, OpenOptions};
use std::io::{self};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use os::atomic_file::{self, DEFAULT_MODE, Durability};
use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;
use serde::Serialize;
use serde::de::DeserializeOwned;
use uuid::Uuid;

use crate::error::{Context, Error, Result};
use block::mountinfo;

/// The directory for persistent state: each lab's records, server roots and volumes.
pub const STATE_ROOT: &str = "/var/lib/lockstep/lab";

/// The directory for runtime state: process ids, sockets and mount points.
pub const RUN_ROOT: &str = "/run/lockstep/lab";

/// The directory in which `ip netns` keeps named network namespaces.
pub const NETNS_ROOT: &str = "/run/netns";

/// The prefix of all host-wide names, such as those of namespaces and cgroups.
pub const PREFIX: &str = "lockstep-";

const NAME_CHARS_MAX: usize = 32;

/// A validated lab name, from which all of the lab's paths derive. The contents are in [`crate::state`].
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Lab {
    name: String,
}

impl Lab {
    /// Validates a lab's name. The lab need not exist.
    ///
    /// # Errors
    /// The name is unsafe as a path component or as part of a namespace's name.
    pub fn named(name: &str) -> Result<Self> {
        let fits = (1..=NAME_CHARS_MAX).contains(&name.len())
            && name.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-')
            && !name.starts_with('-');
        if fits {
            Ok(Self { name: name.to_owned() })
        } else {
            Err(Error::refused(format!(
                "lab name {name:?}: use 1 to {NAME_CHARS_MAX} of a-z, 0-9 and -, not starting with -"
            )))
        }
    }

    /// Lists every lab that has records, runtime files or a network namespace on this machine.
    pub fn all() -> Vec<Self> {
        let directories = [(STATE_ROOT, ""), (RUN_ROOT, ""), (NETNS_ROOT, PREFIX)];
        let mut names: Vec<String> = directories
            .iter()
            .filter_map(|(root, prefix)| Some((fs::read_dir(root).ok()?, prefix)))
            .flat_map(|(entries, prefix)| {
                entries.flatten().filter_map(move |entry| {
                    Some(entry.file_name().to_str()?.strip_prefix(prefix)?.to_owned())
                })
            })
            .collect();
        names.sort();
        names.dedup();
        names.iter().filter_map(|name| Self::named(name).ok()).collect()
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the directory of the lab's records, server roots and volumes.
    pub fn state_dir(&self) -> PathBuf {
        Path::new(STATE_ROOT).join(&self.name)
    }

    /// Returns the lab's directory below /run.
    pub fn run_dir(&self) -> PathBuf {
        Path::new(RUN_ROOT).join(&self.name)
    }

    /// Returns the directory of a server's root file system and console log.
    pub fn server_dir(&self, server: Uuid) -> PathBuf {
        self.state_dir().join("servers").join(server.to_string())
    }

    /// Returns the path of a volume's backing file.
    pub fn volume_file(&self, volume: Uuid) -> PathBuf {
        self.state_dir().join("volumes").join(format!("{volume}.img"))
    }

    /// Returns the path of a snapshot's backing file.
    pub fn snapshot_file(&self, snapshot: Uuid) -> PathBuf {
        self.state_dir().join("snapshots").join(format!("{snapshot}.img"))
    }

    /// Returns the mount point of the FUSE file system that serves the lab's volumes.
    pub fn store_mount(&self) -> PathBuf {
        self.run_dir().join("store")
    }

    /// Returns the path of the control socket of the daemon that serves the lab's volumes.
    pub fn store_socket(&self) -> PathBuf {
        self.run_dir().join("store.sock")
    }

    /// Name of the network namespace that holds the lab's bridges.
    pub fn fabric(&self) -> String {
        format!("{PREFIX}{}", self.name)
    }

    /// Takes the lab's lock, waiting as long as necessary. Creates the runtime directory. Requires root.
    pub fn lock(&self) -> Result<LabLock> {
        let lock = self.lock_within(None)?;
        lock.ok_or_else(|| Error::refused(format!("lab {} is in use", self.name)))
    }

    /// Takes the lab's lock, or returns `None` if it stays held for the whole timeout. Requires root.
    pub fn lock_within(&self, timeout: Option<Duration>) -> Result<Option<LabLock>> {
        if !rustix::process::geteuid().is_root() {
            return Err(Error::refused("a lab needs root to create namespaces, loop devices and mounts"));
        }
        let path = self.run_dir().join("lock");
        loop {
            fs::create_dir_all(self.run_dir()).context(|| format!("create {}", self.run_dir().display()))?;
            let file = match OpenOptions::new().create(true).truncate(false).write(true).open(&path) {
                // `down` removed the directory between the two steps.
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                opened => opened.context(|| format!("open {}", path.display()))?,
            };
            if !lock_file(&file, timeout).context(|| format!("lock {}", path.display()))? {
                return Ok(None);
            }
            // `down` may have unlinked the file in the meantime, and then the lock excludes no other command.
            let ours = file.metadata().context(|| format!("stat {}", path.display()))?;
            if fs::metadata(&path)
                .is_ok_and(|existing| existing.ino() == ours.ino() && existing.dev() == ours.dev())
            {
                return Ok(Some(LabLock { _file: file }));
            }
        }
    }
}

/// Takes an exclusive flock on `file`. Returns false on timeout.
fn lock_file(file: &File, timeout: Option<Duration>) -> io::Result<bool> {
    let Some(timeout) = timeout else {
        flock(file, FlockOperation::LockExclusive)?;
        return Ok(true);
    };
    let end = Instant::now() + timeout;
    loop {
        match flock(file, FlockOperation::NonBlockingLockExclusive) {
            Err(Errno::WOULDBLOCK) if Instant::now() < end => std::thread::sleep(Duration::from_millis(20)),
            Err(Errno::WOULDBLOCK) => return Ok(false),
            done => return Ok(done.map(|()| true)?),
        }
    }
}

/// Proof that this process holds the lab's lock. Released on drop.
#[derive(Debug)]
pub struct LabLock {
    _file: File,
}

/// Atomically replaces a file with `value` as JSON. Does not fsync: a host crash stops all servers anyway,
/// and every command would wait for the disk.
pub fn write_json<T: Serialize>(path: &Path, value: &T) -> Result<()> {
    let write = || -> io::Result<()> {
        if let Some(directory) = path.parent() {
            fs::create_dir_all(directory)?;
        }
        atomic_file::replace(path, &serde_json::to_vec_pretty(value)?, DEFAULT_MODE, Durability::Unsynced)
    };
    write().context(|| format!("write {}", path.display()))
}

/// Reads a JSON file, or returns `None` if it does not exist.
pub fn read_json<T: DeserializeOwned>(path: &Path) -> Result<Option<T>> {
    let bytes = match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        read => read.context(|| format!("read {}", path.display()))?,
    };
    serde_json::from_slice(&bytes)
        .map(Some)
        .map_err(|error| Error::refused(format!("{}: not a valid lab file: {error}", path.display())))
}

/// Removes a directory tree. Removes nothing if anything is mounted below it, because a mount can expose any
/// part of the host.
pub fn remove_tree(directory: &Path) -> Result<()> {
    let mounts = mountinfo::own().context(|| "list the mounts".into())?;
    if let Some(mount) = mounts.iter().find(|mount| Path::new(&mount.point).starts_with(directory)) {
        return Err(Error::refused(format!(
            "{} stays: something is mounted on {}; `umount {1}`, then try again",
            directory.display(),
            mount.point
        )));
    }
    match fs::remove_dir_all(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        done => done.context(|| format!("remove {}", directory.display())),
    }
}

#[cfg(test)]
mod tests {
    use super::Lab;

    #[test]
    fn names_that_would_leave_the_directory_are_refused() {
        for name in ["", ".", "..", "a/b", "-x", "A", "a b", &"x".repeat(33)] {
            assert!(Lab::named(name).is_err(), "{name:?} was taken");
        }
        assert_eq!(Lab::named("gluster-2").expect("a plain name").fabric(), "lockstep-gluster-2");
    }
}
