//! Detects reconnects. Locks and file descriptors are valid only on the connection that obtained them.

use std::fmt;
use std::sync::Arc;

use crate::members::Members;
use crate::port::Port;

/// The connections to a subvolume's bricks at one point in time.
#[derive(Clone)]
pub(crate) struct Connected {
    pub epoch: u64,
    /// Each brick's connection number, by replica index; `None` if it was disconnected.
    pub to: Vec<Option<u32>>,
    port: Arc<dyn Port>,
    /// The transport's brick numbers, by replica index.
    bricks: Arc<[usize]>,
}

impl Connected {
    pub fn now(port: &Arc<dyn Port>, bricks: Arc<[usize]>) -> Self {
        // Read the epoch first: a disconnect during the snapshot then makes the snapshot look stale.
        let epoch = port.epoch();
        Self {
            epoch,
            to: bricks.iter().map(|brick| port.connection(*brick)).collect(),
            port: Arc::clone(port),
            bricks,
        }
    }

    /// Whether a brick was connected at the snapshot and still has that same connection.
    pub fn lasts(&self, place: usize) -> bool {
        self.to[place].is_some() && self.to[place] == self.port.connection(self.bricks[place])
    }

    /// The bricks that still have the connection they had at the snapshot.
    pub fn lasting(&self) -> Members {
        (0..self.to.len()).filter(|place| self.lasts(*place)).collect()
    }
}

impl fmt::Debug for Connected {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} in epoch {}", self.to, self.epoch)
    }
}
