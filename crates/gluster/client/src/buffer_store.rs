//! The memory for buffered changes, which outlives the client's process.

use std::sync::Arc;

use crate::{Buffer, Spawner};

/// What the successive graphs of one mount share.
#[derive(Clone)]
pub struct Resources {
    pub spawner: Spawner,
    pub buffers: Arc<dyn BufferStore>,
}

/// A bounded supply of buffers. The mount keeps them in shared memory.
pub trait BufferStore: Send + Sync {
    /// Returns an empty buffer for a header and at least `data_bytes`, or `None` if all such buffers are in use.
    fn allocate(&self, data_bytes: usize) -> Option<Box<dyn Buffer>>;
}
