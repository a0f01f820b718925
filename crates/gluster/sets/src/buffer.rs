//! Memory that outlives the process, in which a mount keeps what it has acknowledged but not yet stored.

use bytes::Bytes;

use crate::Errno;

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
