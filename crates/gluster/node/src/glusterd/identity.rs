//! `system:: uuid reset`: gives a server a new UUID, as a cloned machine needs before it can join its original's pool.
//!
//! Every thread of `glusterd` relies on the UUID, so the daemon stops, changes its files and executes itself again.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use gluster_api::Refusal;
use gluster_engine::pool::{Peer, Pool};
use gluster_engine::store;
use rustix::process::Signal;

use super::consensus::{Consensus, RaftStorage};
use super::local_server::LocalServer;
use super::peers::Secret;
use super::{raft_log_path, random, secret_path, store_files};

/// Refuses if anything refers to this server's UUID.
fn check_unused(pool: &Pool) -> Result<(), Refusal> {
    if !pool.volumes.is_empty() {
        return Refusal::new("volumes are already present in the cluster. Resetting uuid is not allowed");
    }
    if pool.peers.len() > 1 {
        return Refusal::new(
            "trusted storage pool has been already formed. Please detach this peer from the pool and reset its uuid.",
        );
    }
    Ok(())
}

/// A reset is requested while the daemon runs, and stored once it has stopped.
pub struct IdentityReset {
    local: Arc<LocalServer>,
    consensus: Arc<Consensus>,
    is_requested: AtomicBool,
}

impl IdentityReset {
    pub fn new(local: Arc<LocalServer>, consensus: Arc<Consensus>) -> Self {
        Self { local, consensus, is_requested: AtomicBool::default() }
    }

    pub fn is_requested(&self) -> bool {
        self.is_requested.load(Ordering::Acquire)
    }

    /// Makes the daemon stop and then reset its UUID.
    pub fn request(&self, pool: &Pool) -> Result<(), Refusal> {
        check_unused(pool)?;
        if !self.consensus.is_member() {
            return Refusal::new("The store belongs to GlusterFS's glusterd: run 'gluster adopt' first");
        }
        self.is_requested.store(true, Ordering::Release);
        rustix::process::kill_process(rustix::process::getpid(), Signal::TERM)
            .map_err(|error| Refusal(error.to_string()))
    }

    /// Stores a new UUID, and a log that keeps the pool-wide options. The daemon must have stopped taking requests.
    pub fn store(&self) -> anyhow::Result<()> {
        let pool = self.local.pool();
        check_unused(&pool)?;
        let id = random::uuid();
        let renamed = Pool { peers: vec![Peer { id, names: Vec::new() }], ..Pool::clone(&pool) };
        let mut file = store::identity(id);
        file.0.retain(|(key, _)| key == "UUID");
        file.push("operating-version", pool.op_version());
        store_files::replace(&self.local.settings.directory.join("glusterd.info"), &file)?;
        RaftStorage::founded(&raft_log_path(&self.local.settings), id, renamed).write()?;
        // A clone has its original's secret too.
        Secret::new().write(&secret_path(&self.local.settings))?;
        tracing::info!("this server's UUID is now {id}");
        Ok(())
    }
}
