//! FUSE's io_uring commands.

use std::os::fd::{AsFd, AsRawFd};

use io_uring::types::Fd;
use io_uring::{opcode, squeue};
use zerocopy::{Immutable, IntoBytes};

use crate::device::Device;

/// The values of `enum fuse_uring_cmd`.
const REGISTER: u32 = 1;
const COMMIT_AND_FETCH: u32 = 2;
const ADD_QUEUE: u32 = 3;
const ADD_BUFPOOL: u32 = 4;

/// `FUSE_URING_ZERO_COPY`, a flag of ADD_QUEUE.
const ZERO_COPY: u64 = 1;

/// Offset of `len` in `io_uring_sqe`. For REGISTER it is the number of iovecs at `addr`.
const SQE_LEN_AT: usize = 24;

/// The command data of a submission queue entry (`struct fuse_uring_cmd_req`).
#[derive(Clone, Copy, Debug, Default, Immutable, IntoBytes)]
#[repr(C)]
pub(super) struct Command {
    flags: u64,
    commit_id: u64,
    queue: u16,
    padding: [u8; 6],
    /// REGISTER has the index of the registered buffer for lent pages here, which is 0.
    pool_address: u64,
    pool_bytes: u32,
    reserved: u32,
}

impl Command {
    pub fn new(queue: u16) -> Self {
        Self { queue, ..Self::default() }
    }

    pub fn add_zero_copy_queue(self, device: &Device) -> squeue::Entry128 {
        Self { flags: ZERO_COPY, ..self }.encode(device, ADD_QUEUE).build()
    }

    pub fn add_pool(self, device: &Device, address: usize, bytes: usize) -> squeue::Entry128 {
        Self { pool_address: address as u64, pool_bytes: bytes as u32, ..self }
            .encode(device, ADD_BUFPOOL)
            .build()
    }

    pub fn register(self, device: &Device, parts: &[libc::iovec; 2]) -> squeue::Entry128 {
        let mut entry = self.encode(device, REGISTER).addr(Some(parts.as_ptr() as u64)).build();
        // SAFETY: an Entry128 is an `io_uring_sqe` of 128 bytes, and this is a field of it.
        unsafe { (&raw mut entry).cast::<u8>().add(SQE_LEN_AT).cast::<u32>().write(parts.len() as u32) };
        entry
    }

    pub fn commit_and_fetch(self, device: &Device, commit_id: u64) -> squeue::Entry128 {
        Self { commit_id, ..self }.encode(device, COMMIT_AND_FETCH).build()
    }

    fn encode(self, device: &Device, code: u32) -> opcode::UringCmd80 {
        let mut bytes: [u8; 80] = [0; 80];
        bytes[..size_of::<Self>()].copy_from_slice(self.as_bytes());
        opcode::UringCmd80::new(Fd(device.as_fd().as_raw_fd()), code).cmd(bytes)
    }
}
