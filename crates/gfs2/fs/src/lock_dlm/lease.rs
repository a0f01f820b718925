//! Holds back writes to the device while this node has no write lease.

use std::io;
use std::sync::Arc;

use block::Device;

use super::{LockDlm, State};

/// A device whose writes and discards block while this node has no valid write lease, so that it cannot write
/// after other nodes have taken over its locks.
pub(crate) struct LeasedDevice {
    device: Box<dyn Device>,
    dlm: Arc<LockDlm>,
}

impl LeasedDevice {
    pub fn new(device: Box<dyn Device>, dlm: Arc<LockDlm>) -> Self {
        Self { device, dlm }
    }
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

impl State {
    fn has_lease(&self) -> bool {
        self.lease_expiry_ns > threads::boottime_ns()
    }
}

impl LockDlm {
    /// Returns whether this node is connected and has a valid write lease.
    pub fn may_write(&self) -> bool {
        let state: threads::MutexGuard<'_, State> = self.state();
        state.is_connected() && state.has_lease()
    }

    /// Blocks until this node has a valid write lease, or fails if it was evicted.
    fn wait_for_lease(&self) -> io::Result<()> {
        self.wait_for(&self.lease_renewed, |state| state.has_lease().then_some(()))
            .map_err(|_| io::Error::other("this node was evicted from the cluster and has lost its locks"))
    }
}
