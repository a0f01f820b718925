//! The state that a mount's worker stores with its supervisor, for the next worker.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::FileExt;

use fuse::Server;
use parking_lot::Mutex;
use rustix::fs::{MemfdFlags, memfd_create};
use shared_memory::Table;
use supervisor::mount::{resume_session, session_data};
use supervisor::{HandoverRecord, Supervisor};

const SESSION: &str = "session";
const VOLFILE: &str = "volfile";
const HELD_VOLFILE: &str = "held-volfile";
const CONFINED: &str = "confined";
const MOUNT_ID: &str = "mount-id";

/// The connection to the supervisor, and the state that a previous worker stored there.
pub struct HandoverStore {
    supervisor: Mutex<Supervisor>,
    inherited: Vec<HandoverRecord>,
    /// This worker process replaces an earlier one, which has already mounted the GlusterFS volume.
    pub is_successor: bool,
}

impl HandoverStore {
    pub fn open() -> io::Result<Self> {
        let mut holder = Supervisor::from_env()?
            .ok_or_else(|| io::Error::other("this process was not started by the mount's supervisor"))?;
        let inherited = holder.restore()?;
        let is_successor = inherited.iter().any(|kept| kept.name == SESSION);
        Ok(Self { supervisor: holder.into(), inherited, is_successor })
    }

    /// Takes the named item out of the state that the previous worker process left behind. Returns `None` in
    /// a mount's first worker, and fails in a later worker if the item is missing.
    fn take(&mut self, name: &str) -> io::Result<Option<HandoverRecord>> {
        match self.inherited.iter().position(|kept| kept.name == name) {
            _ if !self.is_successor => Ok(None),
            Some(at) => Ok(Some(self.inherited.swap_remove(at))),
            None => Err(io::Error::other(format!("the previous daemon did not hand over `{name}`"))),
        }
    }

    fn save(&self, name: &str, data: &[u8], fds: &[BorrowedFd<'_>]) -> io::Result<()> {
        self.supervisor.lock().store(name, data, fds)
    }

    /// The shared-memory table of this name that the previous worker process left behind, or a new one. A new
    /// record layout needs a new name.
    pub fn table<const WORDS: usize>(&mut self, name: &str) -> io::Result<Table<WORDS>> {
        if let Some(fd) = self.take(name)?.and_then(|mut kept| kept.fds.pop()) {
            return Table::inherit(fd);
        }
        let table = Table::new(name)?;
        self.save(name, &[], &[table.as_fd()])?;
        Ok(table)
    }

    pub fn inherited_memory(&mut self, name: &str) -> Option<OwnedFd> {
        self.inherited.iter_mut().find(|kept| kept.name == name)?.fds.pop()
    }

    /// The memfd of this name, or a new and empty one if the previous worker had none.
    pub fn memory(&mut self, name: &str) -> io::Result<OwnedFd> {
        if let Some(fd) = self.inherited_memory(name) {
            return Ok(fd);
        }
        let fd = memfd_create(name, MemfdFlags::CLOEXEC)?;
        self.save(name, &[], &[fd.as_fd()])?;
        Ok(fd)
    }

    /// The mount ID that the previous worker process used, or a new one for a new mount.
    pub fn mount_id(&mut self) -> io::Result<u64> {
        let left = self.take(MOUNT_ID)?.and_then(|kept| kept.data.try_into().ok());
        let id = left.map_or_else(|| uuid::Uuid::new_v4().as_u64_pair().1, u64::from_le_bytes);
        self.save(MOUNT_ID, &id.to_le_bytes(), &[])?;
        Ok(id)
    }

    /// Returns the volfile that the mount's previous worker process used last. It is kept so that a restarted
    /// worker does not depend on a volfile server.
    pub fn volfile(&mut self) -> io::Result<Option<String>> {
        self.text(VOLFILE)
    }

    pub fn save_volfile(&self, text: &str) -> io::Result<()> {
        self.save_text(VOLFILE, text)
    }

    /// The newer, unsupported volfile because of which the previous worker process had suspended I/O on the
    /// mount, if any.
    pub fn held_volfile(&mut self) -> io::Result<Option<String>> {
        if !self.inherited.iter().any(|kept| kept.name == HELD_VOLFILE) {
            return Ok(None);
        }
        self.text(HELD_VOLFILE)
    }

    pub fn save_held_volfile(&self, text: Option<&str>) -> io::Result<()> {
        text.map_or_else(|| self.save(HELD_VOLFILE, &[], &[]), |text| self.save_text(HELD_VOLFILE, text))
    }

    fn text(&mut self, name: &str) -> io::Result<Option<String>> {
        let Some(fd) = self.take(name)?.and_then(|mut kept| kept.fds.pop()) else { return Ok(None) };
        let file = File::from(fd);
        let mut text = vec![0; file.metadata()?.len() as usize];
        file.read_exact_at(&mut text, 0)?;
        String::from_utf8(text).map(Some).map_err(io::Error::other)
    }

    fn save_text(&self, name: &str, text: &str) -> io::Result<()> {
        let file = File::from(memfd_create(name, MemfdFlags::CLOEXEC)?);
        file.write_all_at(text.as_bytes(), 0)?;
        self.save(name, &[], &[file.as_fd()])
    }

    /// Whether the mount's previous worker process attached to the bricks with `subdir-mount`.
    pub fn is_confined(&self) -> bool {
        self.inherited.iter().any(|kept| kept.name == CONFINED)
    }

    pub fn save_confined(&self) -> io::Result<()> {
        self.save(CONFINED, &[], &[])
    }

    /// The FUSE session that the previous worker process was serving, if any. The kernel resends its
    /// unanswered requests.
    pub fn session(&mut self) -> io::Result<Option<Server>> {
        self.take(SESSION)?.map(resume_session).transpose()
    }

    pub fn save_session(&self, server: &Server) -> io::Result<()> {
        self.save(SESSION, &session_data(server), &server.descriptors().collect::<Vec<_>>())
    }

    /// Tells the supervisor that the worker continues despite a stop signal, and must still be restarted if
    /// it dies.
    pub fn stay(&self) -> io::Result<()> {
        self.supervisor.lock().cancel_stop()
    }
}
