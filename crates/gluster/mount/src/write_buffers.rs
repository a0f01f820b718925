//! The buffers of write-behind, in memory that the supervisor keeps for the next worker.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use gluster_client::{Buffer, BufferStore, Errno};
use shared_memory::{Slab, SlabBuffer};

use crate::handover::HandoverStore;

/// The name, buffer count and data size of each slab, smallest first. Other numbers need another name.
const SLABS: [(&str, usize, u32); 2] = [("small-writes", 64, 128 << 10), ("large-writes", 8, 1 << 20)];

/// The slab in which a mount of release 0.3.0 records deferred changes of names.
const DEFERRED_ENTRIES: (&str, usize, u32) = ("deferred-entries", 256, 3 << 10);

/// Room for a `BufferHeader`.
const HEADER_BYTES: u32 = 128;

pub struct WriteBuffers(Vec<Arc<Slab>>);

impl WriteBuffers {
    /// Also returns the buffers that the previous worker has left.
    pub fn open(store: &mut HandoverStore) -> io::Result<(Self, Vec<Box<dyn Buffer>>)> {
        let (mut slabs, mut inherited): (Vec<Arc<Slab>>, Vec<SlabBuffer>) = Default::default();
        for (name, count, bytes) in SLABS {
            let (slab, left) = Slab::open(store.memory(name)?, count, HEADER_BYTES + bytes)?;
            slabs.push(slab);
            inherited.extend(left);
        }
        // The replay reports what release 0.3.0 has left there.
        if let Some(memory) = store.inherited_memory(DEFERRED_ENTRIES.0) {
            let (_, count, bytes) = DEFERRED_ENTRIES;
            inherited.extend(Slab::open(memory, count, HEADER_BYTES + bytes)?.1);
        }
        Ok((Self(slabs), inherited.into_iter().map(SharedBuffer::boxed).collect()))
    }
}

impl BufferStore for WriteBuffers {
    fn allocate(&self, data_bytes: usize) -> Option<Box<dyn Buffer>> {
        let slab = self.0.iter().find(|slab| slab.capacity() >= HEADER_BYTES as usize + data_bytes)?;
        slab.allocate().map(SharedBuffer::boxed)
    }
}

/// The tag holds the error number of a failed change.
struct SharedBuffer(SlabBuffer);

impl SharedBuffer {
    fn boxed(buffer: SlabBuffer) -> Box<dyn Buffer> {
        Box::new(Self(buffer))
    }
}

impl Buffer for SharedBuffer {
    fn bytes(&self) -> &[u8] {
        self.0.bytes()
    }

    fn share(&self) -> Bytes {
        Bytes::from_owner(self.0.share())
    }

    fn append(&mut self, parts: [&[u8]; 2]) -> bool {
        self.0.append(&parts)
    }

    fn failure(&self) -> Option<Errno> {
        (self.0.tag() != 0).then(|| Errno(self.0.tag().cast_signed()))
    }

    fn set_failure(&mut self, errno: Errno) {
        self.0.set_tag(if errno.0 == 0 { Errno::IO } else { errno }.0.cast_unsigned());
    }

    fn discard(self: Box<Self>) {
        self.0.free();
    }
}
