//! A client without a mount, for threads that may block.

mod executor;

use std::io;
use std::sync::Arc;

use gluster_client::{Buffer, BufferStore, Errno, FileSystem, Resources, Spawner, Volume};

use crate::connections::BrickConnections;
use crate::error::DaemonError;
use crate::volfile::{Overrides, Volfile};
pub use executor::Executor;

/// The client for one version of a volfile.
pub struct Graph {
    pub connections: Arc<BrickConnections>,
    pub volume: Arc<Volume>,
    pub file_system: FileSystem,
    pub executor: Executor,
}

impl Drop for Graph {
    fn drop(&mut self) {
        self.connections.disconnect_all_except(&[]);
    }
}

/// This client buffers no writes.
struct NoBuffers;

impl BufferStore for NoBuffers {
    fn allocate(&self, _: usize) -> Option<Box<dyn Buffer>> {
        None
    }
}

impl Graph {
    /// The bricks confine the client to `subdirectory`, if there is one.
    pub fn build(name: &str, text: &str, subdirectory: Option<&String>) -> Result<Self, DaemonError> {
        let confine = |connections: &BrickConnections| {
            _ = subdirectory.map(|path| connections.subdirectory.set(path.clone()))
        };
        Self::build_on(Executor::default(), name, text, confine)
    }

    /// Graphs that share an `executor` can be used in one operation. `prepare` runs before the first connection.
    pub fn build_on(
        executor: Executor,
        name: &str,
        text: &str,
        prepare: impl FnOnce(&BrickConnections),
    ) -> Result<Self, DaemonError> {
        let volfile = Volfile::read(text, &Overrides::default())?;
        let (spawner, background) = Spawner::new();
        executor.start(background).map_err(DaemonError::Threads)?;
        let connections = BrickConnections::new(name).map_err(DaemonError::Threads)?;
        prepare(&connections);
        connections.set_timestamp_mode(volfile.times());
        let (volume, _) = volfile.build(&connections)?;
        let resources = Resources { spawner, buffers: Arc::new(NoBuffers) };
        let file_system = FileSystem::new(volfile.graph(), Arc::clone(&volume), &resources);
        Ok(Self { connections, volume, file_system, executor })
    }

    pub fn run<T>(&self, operation: impl Future<Output = Result<T, Errno>>) -> io::Result<T> {
        self.executor.run(operation).map_err(|errno| io::Error::from_raw_os_error(errno.0))
    }
}
