//! Holds back writes to the device while this node has no write lease.

use std::io;
use std::sync::{Arc, PoisonError};

use block::Device;

use super::{DlmClient, State};

/// A device whose writes and discards block while this node has no valid write lease, so that it cannot write
/// after other nodes have taken over its locks.
pub struct LeasedDevice {
    pub device: Box<dyn Device>,
    /// The connection to the DLM, which supplies the write lease: this node's time-limited permission to
    /// write to shared storage.
    pub dlm: Arc<DlmClient>,
}

impl Device for LeasedDevice {
    fn size_bytes(&self) -> u64 {
        self.device.size_bytes()
    }

    fn measure(&self) -> io::Result<u64> {
        self.device.measure()
    }

    fn read_at(&self, into: &mut [u8], offset: u64) -> io::Result<()> {
        self.device.read_at(into, offset)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.dlm.wait_for_lease()?;
        self.device.write_at(bytes, offset)
    }

    fn flush(&self) -> io::Result<()> {
        self.device.flush()
    }

    fn discard(&self, offset: u64, len: u64) -> io::Result<()> {
        self.dlm.wait_for_lease()?;
        self.device.discard(offset, len)
    }

    fn will_read(&self, offset: u64, len: u64) {
        self.device.will_read(offset, len);
    }
}

impl DlmClient {
    /// Returns whether this node is connected and has a valid write lease.
    pub fn may_write(&self) -> bool {
        let state = self.state();
        !state.is_disconnected && state.has_lease()
    }

    /// Blocks until this node has a valid write lease, or fails if it was evicted.
    fn wait_for_lease(&self) -> io::Result<()> {
        let is_expired = |state: &mut State| !state.is_disconnected && !state.has_lease();
        let waited =
            self.changed.wait_while(self.state(), is_expired).unwrap_or_else(PoisonError::into_inner);
        if waited.is_disconnected {
            Err(io::Error::other("this node was evicted from the cluster and has lost its locks"))
        } else {
            Ok(())
        }
    }
}
