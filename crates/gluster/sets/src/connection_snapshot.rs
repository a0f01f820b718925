//! Detects reconnects. Locks and file descriptors are valid only on the connection that obtained them.

use std::fmt;
use std::sync::Arc;

use crate::brick_set::BrickSet;
use crate::transport::Transport;

#[derive(Clone)]
pub struct ConnectionSnapshot {
    pub epoch: u64,
    /// For each member, the number of its connection, if it had one.
    pub connections: Vec<Option<u32>>,
    members: Members,
}

/// The connection to a disperse set as a whole.
pub trait SetConnection: Send + Sync {
    /// Like [`Transport::connection`].
    fn number(&self) -> Option<u32>;
}

#[derive(Clone)]
enum Members {
    /// Bricks, by transport number.
    Bricks(Arc<dyn Transport>, Arc<[usize]>),
    Set(Arc<dyn SetConnection>),
}

impl ConnectionSnapshot {
    pub fn now(transport: &Arc<dyn Transport>, bricks: Arc<[usize]>) -> Self {
        // Read the epoch first: a disconnect during the snapshot then makes the snapshot look stale.
        let epoch = transport.epoch();
        Self {
            epoch,
            connections: bricks.iter().map(|brick| transport.connection(*brick)).collect(),
            members: Members::Bricks(Arc::clone(transport), bricks),
        }
    }

    pub fn of_set(epoch: u64, connection: Arc<dyn SetConnection>) -> Self {
        Self { epoch, connections: vec![connection.number()], members: Members::Set(connection) }
    }

    pub fn is_still_connected(&self, replica: usize) -> bool {
        let current = || match &self.members {
            Members::Bricks(transport, bricks) => transport.connection(bricks[replica]),
            Members::Set(connection) => connection.number(),
        };
        self.connections[replica].is_some() && self.connections[replica] == current()
    }

    pub fn still_connected(&self) -> BrickSet {
        (0..self.connections.len()).filter(|replica| self.is_still_connected(*replica)).collect()
    }
}

impl fmt::Debug for ConnectionSnapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} in epoch {}", self.connections, self.epoch)
    }
}
