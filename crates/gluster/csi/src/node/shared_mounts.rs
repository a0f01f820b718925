//! The mounts from which claims are bound: one for each volume and set of options, and one for each claim that excludes
//! other nodes.

use std::collections::HashMap;
use std::fs::{self, File, Permissions, TryLockError};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Stdio};

use block::mountinfo::{self, Mount};
use parking_lot::Mutex;
use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;
use tonic::{Code, Status};

use super::mount_plan::MountPlan;
use super::state_directory::{MountDirectory, StateDirectory};
use super::target::{Place, Target, detach, is_dead, volume_on};
use crate::errors::{about, failed};
use crate::pools::Servers;
use crate::volume_id::VolumeId;

/// *Invariant:* a mount stays while a call holds it or a claim is bound from it.
pub struct SharedMounts {
    state: StateDirectory,
    /// The flock that keeps a second plug-in out of the state directory.
    _lock: File,
    /// The number of calls that hold each mount, by name.
    holders: Mutex<HashMap<String, usize>>,
}

struct Hold<'a> {
    mounts: &'a SharedMounts,
    name: String,
}

/// A shared mount that a call holds.
pub struct SharedMount<'a> {
    _hold: Hold<'a>,
    mount: Mount,
}

impl Drop for Hold<'_> {
    fn drop(&mut self) {
        let mut holders = self.mounts.holders.lock();
        holders.entry(self.name.clone()).and_modify(|count| *count -= 1);
        holders.retain(|_, count| *count > 0);
    }
}

impl SharedMounts {
    /// Waits until the previous plug-in has ended.
    pub fn take_over(state: StateDirectory) -> io::Result<Self> {
        let lock = || {
            fs::create_dir_all(state.mounts())?;
            fs::set_permissions(state.path(), Permissions::from_mode(0o700))?;
            let lock = File::open(state.path())?;
            if lock.try_lock().is_err() {
                tracing::warn!("waiting for the other plug-in that uses {}", state.path().display());
                lock.lock()?;
            }
            Ok::<_, io::Error>(lock)
        };
        Ok(Self { _lock: lock().map_err(about(state.path().display()))?, state, holders: Mutex::default() })
    }

    fn hold_named(&self, name: String) -> Hold<'_> {
        *self.holders.lock().entry(name.clone()).or_default() += 1;
        Hold { mounts: self, name }
    }

    /// Whether the plan's claim is bound on `target` from the plan's mount, and that has its daemon.
    pub fn is_bound(&self, plan: &MountPlan, target: &Target) -> io::Result<bool> {
        let point = self.state.mount(&plan.name()).mount_point();
        let Some((shared, bound)) = volume_on(&point)?.zip(target.mount()?) else { return Ok(false) };
        Ok(Place::of(&bound) == place(&shared, plan.below()) && !is_dead(&point))
    }

    /// Makes the plan's mount unless it exists.
    pub fn hold(&self, servers: &Servers, plan: &MountPlan) -> Result<SharedMount<'_>, Status> {
        let hold = self.hold_named(plan.name());
        let directory = self.state.mount(&hold.name);
        let unusable = || failed::<io::Error>(format!("cannot use {}", directory.path().display()));
        let lock = lock(&directory).map_err(unusable())?;
        let point = directory.mount_point();
        if volume_on(&point).map_err(unusable())?.is_some() && is_dead(&point) {
            tracing::warn!(
                "the daemon of {} has ended; its pods must be deleted to mount again",
                point.display()
            );
            detach(&point).map_err(unusable())?;
        }
        if volume_on(&point).map_err(unusable())?.is_none() {
            self.start(&hold.name, servers, plan, lock)?;
        }
        let mount = volume_on(&point).map_err(unusable())?.ok_or_else(|| {
            Status::failed_precondition(format!(
                "the node's mount on {} does not reach the plug-in: its volume needs `mountPropagation: Bidirectional`",
                point.display()
            ))
        })?;
        Ok(SharedMount { _hold: hold, mount })
    }

    /// The process that mounts outlives a killed plug-in, and keeps the next one waiting by holding `lock`.
    fn start(&self, name: &str, servers: &Servers, plan: &MountPlan, lock: File) -> Result<(), Status> {
        let source = &servers.source(&plan.top().path());
        let run = || {
            let mut command = Command::new(std::env::current_exe()?);
            command.args(["csi", "mount", "--"]).arg(self.state.path()).args([name, source, &plan.options()]);
            command.stdin(lock).stdout(Stdio::null()).output()
        };
        let output = run().map_err(failed(format_args!("cannot mount {source}")))?;
        if output.status.success() {
            tracing::info!("mounted {source} as {name}");
            return Ok(());
        }
        let message = String::from_utf8_lossy(&output.stderr);
        if let Some((_, host)) = message.split_once(gluster_connections::error::EXCLUDED) {
            return Err(Status::failed_precondition(format!(
                "{} is ReadWriteOnce, and {} has it mounted for writing: it is free when the pods there have ended, or \
                 about a minute after that node has gone silent",
                plan.claim(),
                host.trim()
            )));
        }
        let denials = message.matches("send its volfile: No such file or directory").count();
        let code = match &message {
            _ if denials >= servers.hosts().len() => Code::NotFound,
            text if text.contains("Authentication failed") => Code::PermissionDenied,
            text if text.contains(&format!("{}: No such file or directory", plan.below().join("/"))) => {
                Code::NotFound
            }
            _ => Code::Unavailable,
        };
        Err(Status::new(code, format!("cannot mount the volume ({}): {}", output.status, message.trim())))
    }

    pub fn has_any(&self) -> io::Result<bool> {
        Ok(!self.state.mount_names()?.is_empty())
    }

    /// A daemon ends when the last container has let go of its mount.
    pub fn unmount_unused(&self) -> io::Result<()> {
        self.unmount_unused_of(|_| true)
    }

    /// Like [`Self::unmount_unused`], for the mount with this device number.
    pub fn unmount_if_unused(&self, device: (u32, u32)) -> io::Result<()> {
        let table = mountinfo::own()?;
        let points =
            Vec::from_iter(table.iter().filter(|it| it.device == device).map(|it| Path::new(&it.point)));
        self.unmount_unused_of(|name| points.contains(&self.state.mount(name).mount_point().as_path()))
    }

    fn unmount_unused_of(&self, is_meant: impl Fn(&str) -> bool) -> io::Result<()> {
        let holders = self.holders.lock();
        for name in
            self.state.mount_names()?.iter().filter(|name| !holders.contains_key(*name) && is_meant(name))
        {
            let directory = self.state.mount(name);
            let lock = File::open(directory.path())?;
            match lock.try_lock() {
                Err(TryLockError::WouldBlock) => continue,
                locked => locked?,
            }
            if let Some(shared) = volume_on(&directory.mount_point())?
                && bound_from(&shared)?.next().is_some()
            {
                continue;
            }
            remove(&directory)
                .map_err(about(format_args!("cannot remove {}", directory.path().display())))?;
        }
        Ok(())
    }

    pub fn mark_outdated(&self) -> io::Result<()> {
        self.state
            .mount_names()?
            .iter()
            .try_for_each(|name| fs::write(self.state.mount(name).outdated_mark(), ""))
    }

    /// Replaces the workers that run an earlier program. Their pods only pause.
    pub fn upgrade_outdated(&self) -> io::Result<()> {
        let upgrade = |name: &String| {
            let _hold = self.hold_named(name.clone());
            let directory = self.state.mount(name);
            if !directory.outdated_mark().exists() {
                return Ok(());
            }
            // A mount that a killed plug-in has begun must be complete first.
            drop(lock(&directory)?);
            let point = directory.mount_point();
            // The mark of a dead mount stays, because the upgrade may be what has ended it.
            if volume_on(&point)?.is_some() {
                gluster_connections::upgrade::upgrade(&point)
                    .map_err(|why| io::Error::other(format!("cannot upgrade {name}: {why}")))?;
                tracing::info!("upgraded {name}");
            }
            fs::remove_file(directory.outdated_mark())
        };
        self.state.mount_names()?.iter().map(upgrade).fold(Ok(()), Result::and)
    }
}

/// Creates a mount's directory if necessary, and waits for its flock.
fn lock(directory: &MountDirectory) -> io::Result<File> {
    fs::create_dir_all(directory.path())?;
    let lock = File::open(directory.path())?;
    lock.lock()?;
    // Unlike `create_dir_all`, this does not look at a mount that is there.
    match fs::create_dir(directory.mount_point()) {
        Err(why) if why.kind() != io::ErrorKind::AlreadyExists => Err(why),
        _ => Ok(lock),
    }
}

/// Never removes recursively, because a volume may be mounted below.
fn remove(directory: &MountDirectory) -> io::Result<()> {
    detach(&directory.mount_point())?;
    let removals = [fs::remove_dir(directory.mount_point()), fs::remove_file(directory.outdated_mark())];
    let is_failure = |why: &io::Error| why.kind() != io::ErrorKind::NotFound;
    removals
        .into_iter()
        .filter_map(Result::err)
        .find(is_failure)
        .map_or_else(|| fs::remove_dir(directory.path()), Err)
}

/// The bind mounts of a shared mount's directories.
fn bound_from(shared: &Mount) -> io::Result<impl Iterator<Item = Mount>> {
    Ok(mountinfo::own()?
        .into_iter()
        .filter(|mount| mount.device == shared.device && mount.point != shared.point))
}

fn place(shared: &Mount, names: &[String]) -> Place {
    Place { device: shared.device, root: format!("/{}", names.join("/")) }
}

impl SharedMount<'_> {
    /// The directory that `names` lead to.
    pub fn place(&self, names: &[String]) -> Place {
        place(&self.mount, names)
    }

    pub fn is_published(&self, place: &Place) -> io::Result<bool> {
        Ok(bound_from(&self.mount)?.any(|mount| Place::of(&mount) == *place))
    }

    /// Whether this mount, which serves one claim, has published another directory than the one that is at `place` now.
    pub fn has_published_predecessor(&self, place: &Place, directory: &OwnedFd) -> io::Result<bool> {
        let current = rustix::fs::fstat(directory)?;
        // The kubelet binds a pod's `subPath` from below the claim.
        let inside = format!("{}/", place.root.trim_end_matches('/'));
        for mount in bound_from(&self.mount)?.filter(|mount| !Place::of(mount).root.starts_with(&inside)) {
            match rustix::fs::stat(Path::new(&mount.point)) {
                Ok(found) if found.st_dev == current.st_dev && found.st_ino != current.st_ino => {
                    return Ok(true);
                }
                Err(Errno::STALE) => return Ok(true),
                // The pod may have ended since the mounts were listed.
                Ok(_) | Err(Errno::NOENT) => {}
                Err(errno) => return Err(errno.into()),
            }
        }
        Ok(false)
    }

    pub fn is_read_only(&self) -> bool {
        self.mount.options.split(',').any(|option| option == "ro")
    }

    /// Opens the directory `id`, to which `names` lead, for a new bind mount.
    pub fn open(&self, names: &[String], id: &VolumeId, servers: &Servers) -> Result<OwnedFd, Status> {
        let source = &self.mount.source;
        if !servers.has_one_of(source) {
            return Err(Status::failed_precondition(format!(
                "other pods on this node still use {source}, none of whose servers the driver has now: drain the node"
            )));
        }
        // After a failed lookup, the kernel would unmount whatever other pods have mounted below that name.
        let point = Path::new(&self.mount.point);
        if let Some(why) = gluster_connections::health::degradation(point).map_err(failed(source))? {
            return Err(Status::unavailable(format!("{source} is {why}")));
        }
        // A pod could have made a symbolic link on the way.
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let step = |parent: OwnedFd, name: &String| rustix::fs::openat(parent, name, flags, Mode::empty());
        let root = rustix::fs::open(point, flags, Mode::empty());
        root.and_then(|root| names.iter().try_fold(root, step)).map_err(|errno| match errno {
            Errno::NOENT => Status::not_found(format!(
                "{id} does not exist: create the directory, or correct volumeHandle"
            )),
            Errno::NOTDIR => {
                Status::failed_precondition(format!("{id} leads through a file or a symbolic link"))
            }
            errno => failed(format_args!("cannot look up {id}"))(errno),
        })
    }
}
