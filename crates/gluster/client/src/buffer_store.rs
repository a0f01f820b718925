//! The memory for buffered changes, which outlives the client's process.

use std::sync::Arc;

use bytes::Bytes;

use crate::{Errno, Spawner};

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

/// One buffered change. Each method is atomic if the process is killed. A buffer that is dropped without
/// [`Self::discard`] is left to the next process.
pub trait Buffer: Send + Sync {
    fn bytes(&self) -> &[u8];

    /// The present bytes. They stay readable after [`Self::discard`], which delays the buffer's reuse.
    fn share(&self) -> Bytes;

    /// Appends both parts. Returns false, and appends nothing, if they do not fit.
    fn append(&mut self, parts: [&[u8]; 2]) -> bool;

    /// Why the change has been given up, if it has.
    fn failure(&self) -> Option<Errno>;

    fn set_failure(&mut self, errno: Errno);

    fn discard(self: Box<Self>);
}
