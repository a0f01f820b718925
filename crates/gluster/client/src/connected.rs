//! The connections to a subvolume's bricks at one moment. Locks and file descriptors are valid only on the connection that got them.

use std::fmt;
use std::sync::Arc;

use crate::members::Members;
use crate::port::Port;

#[derive(Clone)]
pub(crate) struct Connected {
    pub epoch: u64,
    /// By the bricks' places.
    pub to: Vec<Option<u32>>,
    port: Arc<dyn Port>,
    /// The port's numbers of the bricks.
    bricks: Arc<[usize]>,
}

impl Connected {
    pub fn now(port: &Arc<dyn Port>, bricks: Arc<[usize]>) -> Self {
        // A brick that is lost in between changes the epoch once more.
        let epoch = port.epoch();
        Self {
            epoch,
            to: bricks.iter().map(|brick| port.connection(*brick)).collect(),
            port: Arc::clone(port),
            bricks,
        }
    }

    /// Whether a brick was connected then and has been ever since.
    pub fn lasts(&self, place: usize) -> bool {
        self.to[place].is_some() && self.to[place] == self.port.connection(self.bricks[place])
    }

    /// All such bricks.
    pub fn lasting(&self) -> Members {
        (0..self.to.len()).filter(|place| self.lasts(*place)).collect()
    }
}

impl fmt::Debug for Connected {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} in epoch {}", self.to, self.epoch)
    }
}
