//! Finds a volume's activated snapshots, and keeps connections to those that were read last.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use gluster_client::Errno;
use gluster_connections::blocking::Graph;
use gluster_connections::connections::BrickConnections;
use gluster_connections::management::Server as Glusterd;
use gluster_mount_options::Family;
use parking_lot::Mutex;

use crate::options::MountRequest;

/// How long a list of snapshots is used.
const LIST_LIFETIME: Duration = Duration::from_secs(1);

/// Each has threads, and a connection to every brick.
const CONNECTED_MAX: usize = 8;

#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct SnapshotName {
    pub name: String,
    /// Differs between two snapshots that have had the same name.
    volume: String,
}

pub struct Clients {
    servers: Vec<String>,
    /// They stand in for the volfile servers.
    brick_hosts: Mutex<BTreeSet<String>>,
    port: u16,
    family: Option<Family>,
    volume: String,
    /// Those of the mount. A snapshot must show no more of the volume than they do.
    connections: Arc<BrickConnections>,
    listed: Mutex<Option<(Instant, Vec<SnapshotName>)>>,
    /// The latest comes last.
    connected: Mutex<Vec<(SnapshotName, Arc<Graph>)>>,
}

impl Clients {
    pub fn new(request: &MountRequest, connections: &Arc<BrickConnections>) -> Self {
        Self {
            servers: request.servers.clone(),
            brick_hosts: Mutex::default(),
            port: request.port,
            family: request.family,
            volume: request.volume.trim_start_matches('/').to_owned(),
            connections: Arc::clone(connections),
            listed: Mutex::default(),
            connected: Mutex::default(),
        }
    }

    pub fn set_brick_hosts(&self, hosts: BTreeSet<String>) {
        *self.brick_hosts.lock() = hosts;
    }

    fn ask<T>(&self, question: impl Fn(&mut Glusterd) -> io::Result<T>) -> Result<T, Errno> {
        let servers = self.servers.iter().cloned().chain(self.brick_hosts.lock().clone());
        let answer = |server: String| question(&mut Glusterd::connect(&server, self.port, self.family)?);
        servers.map(answer).find_map(Result::ok).ok_or(Errno::NOTCONN)
    }

    pub fn list(&self) -> Result<Vec<SnapshotName>, Errno> {
        let mut listed = self.listed.lock();
        if let Some((_, all)) = listed.as_ref().filter(|(at, _)| at.elapsed() < LIST_LIFETIME) {
            return Ok(all.clone());
        }
        let found = self.ask(|glusterd| glusterd.snapshots(&self.volume))?.into_iter();
        let all: Vec<_> = found
            .filter(|(name, _)| !name.contains('/'))
            .map(|(name, volume)| SnapshotName { name, volume })
            .collect();
        *listed = Some((Instant::now(), all.clone()));
        // A snapshot that has been activated again has other ports, and must not be waited for.
        self.connected.lock().retain(|(snapshot, graph)| {
            all.contains(snapshot) && graph.volume.health().unavailable_subvolumes().is_empty()
        });
        Ok(all)
    }

    /// Fails with ESTALE if the snapshot is no longer activated.
    pub fn connect(&self, snapshot: &SnapshotName) -> Result<Arc<Graph>, Errno> {
        if !self.list()?.contains(snapshot) {
            return Err(Errno::STALE);
        }
        let mut connected = self.connected.lock();
        let known =
            connected.iter().position(|(other, _)| other == snapshot).map(|at| connected.remove(at).1);
        let graph = known.map_or_else(|| self.build(snapshot), Ok)?;
        if connected.len() == CONNECTED_MAX {
            connected.remove(0);
        }
        connected.push((snapshot.clone(), Arc::clone(&graph)));
        Ok(graph)
    }

    fn build(&self, snapshot: &SnapshotName) -> Result<Arc<Graph>, Errno> {
        let key = format!("/snaps/{}/{}", snapshot.name, snapshot.volume);
        let text = self.ask(|glusterd| glusterd.volfile(&key))?;
        let graph = Graph::build(&key, &text, self.connections.subdirectory.get());
        graph.map(Arc::new).map_err(|why| {
            tracing::warn!(%why, "cannot read snapshot {}", snapshot.name);
            Errno::IO
        })
    }
}
