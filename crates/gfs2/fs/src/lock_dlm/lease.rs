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
        let _write = self.dlm.begin_write()?;
        self.device.write_at(bytes, offset)
    }

    fn flush(&self) -> io::Result<()> {
        self.device.flush()
    }

    fn discard(&self, offset: u64, len: u64) -> io::Result<()> {
        let _write = self.dlm.begin_write()?;
        self.device.discard(offset, len)
    }

    fn will_read(&self, offset: u64, len: u64) {
        self.device.will_read(offset, len);
    }
}

/// Invariant: this node keeps its locks until no write is in progress.
#[derive(Debug, Default)]
pub(super) struct Writes {
    in_progress: u32,
    is_stopped: bool,
}

/// Counts a write as in progress until dropped.
struct Write<'a>(&'a LockDlm);

impl Drop for Write<'_> {
    fn drop(&mut self) {
        let writes = &mut self.0.state.lock().writes;
        writes.in_progress -= 1;
        if writes.is_stopped {
            self.0.lease_renewed.notify_all();
        }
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
        let state = self.state.lock();
        state.is_connected() && state.has_lease()
    }

    /// Makes all further writes fail, and blocks until those in progress have ended.
    pub(crate) fn stop_writes(&self) {
        let mut state = self.state.lock();
        state.writes.is_stopped = true;
        self.lease_renewed.notify_all();
        drop(self.lease_renewed.wait_while(state, |state| state.writes.in_progress > 0));
    }

    /// Blocks until this node has a valid write lease, or fails if it was evicted.
    fn begin_write(&self) -> io::Result<Write<'_>> {
        let admit = |state: &mut State| {
            let is_admitted = !state.writes.is_stopped && state.has_lease();
            state.writes.in_progress += u32::from(is_admitted);
            (is_admitted || state.writes.is_stopped).then_some(is_admitted)
        };
        match self.wait_for(&self.lease_renewed, admit) {
            Ok(true) => Ok(Write(self)),
            Ok(false) => Err(io::Error::other("this node is leaving the lockspace")),
            Err(_) => Err(io::Error::other("this node was evicted from the cluster and has lost its locks")),
        }
    }
}
