//! The brick's view of a client connection and of the origin of a request.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use gluster_format::rpc::Caller;

use crate::fd_table::{FdTable, OpenFile, OpenInodes, Opener};
use crate::prelude::PreludeSequencer;
use crate::subdirectory::MountRoot;

/// Identifies one client connection. Numbers are never reused.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct ClientId(pub u64);

/// The brick's state for one client connection. Its open files, locks and leases last until
/// [`crate::Brick::release_client`].
#[derive(Clone, Debug)]
pub struct Client {
    /// Identifies the connection in the lock and lease tables.
    pub id: ClientId,
    pub(crate) fd_table: Arc<FdTable>,
    pub(crate) preludes: Arc<PreludeSequencer>,
    is_disconnected: Arc<AtomicBool>,
    knows_damage: Arc<AtomicBool>,
    pub(crate) root: MountRoot,
}

impl Client {
    /// Creates the state for a new connection. `id` must be unique among the brick's clients.
    pub fn new(id: ClientId) -> Self {
        Self {
            id,
            fd_table: Arc::default(),
            preludes: Arc::default(),
            is_disconnected: Arc::default(),
            knows_damage: Arc::default(),
            root: MountRoot::default(),
        }
    }

    /// Records that the client has sent [`KNOWS_DAMAGE`](gluster_format::bitrot::KNOWS_DAMAGE).
    pub fn set_knows_damage(&self) {
        self.knows_damage.store(true, Ordering::Relaxed);
    }

    pub(crate) fn knows_damage(&self) -> bool {
        self.knows_damage.load(Ordering::Relaxed)
    }

    /// The opener of each of the client's descriptor numbers, or `None` for a free one.
    pub fn descriptors(&self) -> Vec<Option<Opener>> {
        self.fd_table.openers()
    }

    /// Marks the client as gone and takes its files. The mark comes first, so that a call that resumes after
    /// waiting for a lease and opens a file meanwhile sees the mark and releases the client again.
    pub(crate) fn disconnect(&self, open_inodes: &OpenInodes) -> Vec<Arc<OpenFile>> {
        self.is_disconnected.store(true, Ordering::SeqCst);
        self.fd_table.clear(open_inodes)
    }

    pub(crate) fn is_disconnected(&self) -> bool {
        self.is_disconnected.load(Ordering::SeqCst)
    }
}

/// The origin of a request: the caller's credentials and the connection that it arrived on.
#[derive(Clone, Copy, Debug)]
pub struct Call<'a> {
    /// The uid, gids, pid and lock owner from the RPC header.
    pub caller: &'a Caller<'a>,
    pub client: &'a Client,
}
