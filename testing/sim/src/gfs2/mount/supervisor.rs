//! What outlives a mount's FUSE server: the state that its supervisor keeps, and the kernel's queue of requests.

use std::cell::{Cell, OnceCell, RefCell};
use std::fmt::{self, Debug, Formatter};
use std::os::fd::{AsFd, OwnedFd};
use std::rc::Rc;
use std::sync::Arc;

use gfs2_fs::{Delivery, FileRequest, HandoverKey, HandoverStore, RedoLog, RequestContext};
use rustc_hash::FxHashMap;
use threads::simulation::{Signal, run_in};

use super::kernel::Kernel;
use super::server::Server;
use crate::gfs2::link::Lifeline;
use crate::shared::Shared;

type Table = Arc<Shared<FxHashMap<HandoverKey, u64>>>;

/// A FUSE request that a server has read.
pub struct Request<'a> {
    pub server: &'a Server,
    pub id: u64,
    pub delivery: Delivery,
    pub files: FileRequest<'a>,
}

#[derive(Default)]
pub struct Supervisor {
    /// Set once the file system is mounted.
    kernel: OnceCell<Arc<Kernel>>,
    /// Set if the mount is restartable.
    redo: OnceCell<OwnedFd>,
    handover: Table,
    is_read_only: Cell<bool>,
    /// `None` while no server reads requests.
    server: RefCell<Option<Rc<Server>>>,
    last_request: Cell<u64>,
    /// The number of requests that wait to be resent.
    resends: Cell<u32>,
    changed: Signal,
}

impl Debug for Supervisor {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.debug_struct("Supervisor").field("resends", &self.resends).finish_non_exhaustive()
    }
}

impl Supervisor {
    /// The kernel's caches, once the file system is mounted.
    pub fn kernel(&self) -> Option<Arc<Kernel>> {
        self.kernel.get().cloned()
    }

    pub fn wait_for_mount(&self) -> Arc<Kernel> {
        self.changed.wait_for(|| self.kernel())
    }

    /// Whether another server can continue the mount.
    pub fn is_restartable(&self) -> bool {
        self.kernel.get().is_some() && self.redo.get().is_some()
    }

    /// Opens the redo log that the previous server left, or creates one.
    pub fn redo_log(&self) -> RedoLog {
        let create = || RedoLog::new().and_then(|redo| redo.as_fd().try_clone_to_owned());
        let memory = self.redo.get_or_init(|| create().expect("a memfd can be created"));
        memory.try_clone().and_then(RedoLog::inherit).expect("the redo log can be opened")
    }

    pub fn handover_store(&self, lifeline: Lifeline) -> Arc<dyn HandoverStore> {
        Arc::new(Store { table: Arc::clone(&self.handover), lifeline })
    }

    pub fn is_read_only(&self) -> bool {
        self.is_read_only.get()
    }

    pub fn record_remount(&self, is_read_only: bool) {
        self.is_read_only.set(is_read_only);
    }

    /// Lets `server` read requests.
    pub fn attach(&self, server: Rc<Server>, kernel: Arc<Kernel>) {
        self.kernel.get_or_init(|| kernel);
        self.server.replace(Some(server));
        self.changed.notify_all();
    }

    /// Returns the server, which is about to be killed.
    pub fn detach(&self) -> Option<Rc<Server>> {
        self.server.take()
    }

    pub fn has_queued_resends(&self) -> bool {
        self.resends.get() > 0
    }

    fn server(&self) -> Option<Rc<Server>> {
        self.server.borrow().clone()
    }

    /// Has a server execute a command from its control socket. Returns `None` if the server dies meanwhile.
    pub fn command<T>(&self, execute: impl FnOnce(&Server) -> T) -> Option<T> {
        let server = self.changed.wait_for(|| self.server());
        run_in(server.process, || execute(&server))
    }

    /// Sends a request, and resends it to each new server until `handle` has returned, which is the reply. Its
    /// glocks are held until then, so `handle` also enters the reply into the kernel's caches.
    pub fn request<T>(&self, mut handle: impl FnMut(&Request<'_>) -> T) -> T {
        let id = self.last_request.get() + 1;
        self.last_request.set(id);
        let mut reply = None;
        let mut is_resent = false;
        loop {
            let server =
                self.changed.wait_for(|| self.server().filter(|_| is_resent || !self.has_queued_resends()));
            if is_resent {
                self.resends.set(self.resends.get() - 1);
                self.changed.notify_all();
            }
            run_in(server.process, || {
                let files = server.fs.request_with(RequestContext {
                    id: Some(id),
                    caller: None,
                    protects_reply: true,
                });
                let request =
                    Request { server: &server, id, delivery: server.delivery(id, is_resent), files };
                let _resend = server.resends.begin(request.delivery);
                reply = Some(handle(&request));
                server.handover.remove(HandoverKey::Written(id));
                request.files.finish();
            });
            if let Some(reply) = reply {
                return reply;
            }
            is_resent = true;
            self.resends.set(self.resends.get() + 1);
        }
    }
}

/// One server's view of the hand-over table. The destructors of a killed server cannot change it.
struct Store {
    table: Table,
    lifeline: Lifeline,
}

impl HandoverStore for Store {
    fn get(&self, key: HandoverKey) -> Option<u64> {
        self.table.with(|table| table.get(&key).copied())
    }

    fn set(&self, key: HandoverKey, value: u64) {
        if self.lifeline.is_alive() {
            self.table.with(|table| table.insert(key, value));
        }
    }

    fn remove(&self, key: HandoverKey) -> Option<u64> {
        self.table.with(|table| self.lifeline.is_alive().then(|| table.remove(&key))?)
    }

    fn entries(&self) -> Vec<(HandoverKey, u64)> {
        self.table.with(|table| table.iter().map(|(key, value)| (*key, *value)).collect())
    }
}
