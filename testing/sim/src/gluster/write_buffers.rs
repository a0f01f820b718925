//! The mounts' write-behind buffers, which survive the death of a process but not a power cut of its machine.
//!
//! A buffered change counts as acknowledged like any other. It may fail only after a brick's power cut, which
//! may also undo an unsynced change that the brick has acknowledged, if the file is being removed, or on a full disk.

use std::collections::BTreeMap;

use gluster_client::{Buffer, BufferStore, Errno, file_to_reclaim};
use gluster_format::Gfid;

use super::history::{Id, Key, id};
use super::transport::SimTransport;
use super::world::{SharedWorld, World};

/// Few and small buffers make the client run out of them.
const BUFFERS_MAX: usize = 6;
const APPENDS_MAX: usize = 3;

/// The longest time for which a brick keeps what a dead client was changing.
const DEAD_CLIENT_WAIT: u64 = 60 * super::S;

#[derive(Default)]
struct Stored {
    client: usize,
    bytes: Vec<u8>,
    failure: Option<Errno>,
    operations: Vec<Id>,
    /// A brick has lost power.
    is_exposed: bool,
}

impl Stored {
    fn gfid(&self) -> Gfid {
        *self.bytes.first_chunk().expect("a header starts with the gfid")
    }
}

#[derive(Default)]
pub struct WriteBuffers {
    stored: BTreeMap<u32, Stored>,
    /// The clients whose power has been cut, once for each time.
    power_cuts: Vec<usize>,
}

impl WriteBuffers {
    pub fn mount_id(&self, client: usize) -> u64 {
        (self.power_cuts.iter().filter(|other| **other == client).count() << 8 | client) as u64
    }

    pub fn inodes_to_reclaim(&self, client: usize) -> Vec<Gfid> {
        self.stored
            .values()
            .filter(|it| it.client == client && it.failure.is_none())
            .filter_map(|it| file_to_reclaim(&it.bytes))
            .collect()
    }

    /// The operations that have been acknowledged from memory.
    pub fn operations(&self) -> impl Iterator<Item = Id> {
        self.stored.values().flat_map(|it| it.operations.iter().copied())
    }

    pub fn note_power_cut(&mut self) {
        self.stored.values_mut().for_each(|it| it.is_exposed = true);
    }

    pub fn lost_mounts(&self) -> usize {
        self.power_cuts.len()
    }

    pub fn is_empty(&self) -> bool {
        self.stored.is_empty()
    }
}

impl World {
    /// Kills a client together with its supervisor. It returns as a new mount.
    pub fn cut_client_power(&mut self, client: usize) {
        self.kill_client(client);
        self.note(|| format!("== c{client} loses power"));
        self.write_buffers.power_cuts.push(client);
        let end = self.horizon(client);
        for (_, stored) in self.write_buffers.stored.extract_if(.., |_, it| it.client == client) {
            stored.operations.iter().for_each(|id| self.history.end(*id, end, false));
        }
    }

    /// An upper bound on the time for which bricks have waited for clients that were silent or had lost power.
    pub fn time_spent_on_silent_clients(&self) -> u64 {
        self.silent_for + self.write_buffers.power_cuts.len() as u64 * DEAD_CLIENT_WAIT
    }

    fn stored(&mut self, number: u32) -> &mut Stored {
        self.write_buffers.stored.get_mut(&number).expect("the buffer is allocated")
    }
}

struct SimBuffer {
    world: SharedWorld,
    number: u32,
    bytes: Vec<u8>,
}

impl SimTransport {
    /// The buffers that the client's previous process has left.
    pub fn inherited_buffers(&self) -> Vec<Box<dyn Buffer>> {
        let world = &self.world.lock();
        let own = world.write_buffers.stored.iter().filter(|(_, it)| it.client == self.client);
        own.rev().map(|(number, stored)| self.buffer(*number, stored.bytes.clone())).collect()
    }

    fn buffer(&self, number: u32, bytes: Vec<u8>) -> Box<dyn Buffer> {
        Box::new(SimBuffer { world: self.world.clone(), number, bytes })
    }
}

impl BufferStore for SimTransport {
    fn allocate(&self, _data_bytes: usize) -> Option<Box<dyn Buffer>> {
        let world: &mut World = &mut self.world.lock();
        if world.write_buffers.stored.values().filter(|it| it.client == self.client).count() == BUFFERS_MAX {
            return None;
        }
        world.serial += 1;
        world.write_buffers.stored.insert(world.serial, Stored { client: self.client, ..Stored::default() });
        Some(self.buffer(world.serial, Vec::new()))
    }
}

impl Buffer for SimBuffer {
    fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    fn share(&self) -> bytes::Bytes {
        self.bytes.clone().into()
    }

    fn append(&mut self, parts: [&[u8]; 2]) -> bool {
        let world = &mut self.world.lock();
        let operation = world.creator.expect("an application's operation is running");
        let stored = world.stored(self.number);
        if stored.operations.len() == APPENDS_MAX {
            return false;
        }
        self.bytes.extend(parts.concat());
        stored.bytes.clone_from(&self.bytes);
        stored.operations.push(operation);
        let client = stored.client;
        world.note(|| format!("-- c{client} buffers {operation}"));
        if world.links[client].to.iter().flatten().any(|at| world.connections[*at].is_powerless) {
            world.stored(self.number).is_exposed = true;
            world.history.expose(operation);
        }
        true
    }

    fn failure(&self) -> Option<Errno> {
        self.world.lock().stored(self.number).failure
    }

    fn set_failure(&mut self, errno: Errno) {
        let world = &mut self.world.lock();
        let stored = world.stored(self.number);
        stored.failure = Some(errno);
        let client = stored.client;
        let file = id(&stored.gfid());
        let is_exposed = stored.is_exposed;
        let operations = std::mem::take(&mut stored.operations);
        world.note(|| format!("-- c{client} gives up {operations:?}: {errno:?}"));
        let is_removed = matches!(errno, Errno::NOENT | Errno::STALE) && world.history.is_condemned(file);
        let lacks_space = errno == Errno::NOSPC && world.had_full_disk;
        // The write itself may have reached too few bricks before the set lost its quorum.
        let is_torn = errno == Errno::IO
            && world.disturbed.len() > world.shape.redundancy()
            && world.unconfirmed.iter().any(|key| matches!(key, Key::Block(other, _) if *other == file));
        assert!(
            is_exposed || is_removed || lacks_space || is_torn,
            "c{client} loses a buffered change of #{file}: {errno:?}"
        );
        operations.iter().filter(|_| is_torn).for_each(|id| world.history.disturb_flush(*id));
        let end = world.horizon(client);
        operations.into_iter().for_each(|id| world.history.end(id, end, false));
    }

    fn discard(self: Box<Self>) {
        self.world.lock().write_buffers.stored.remove(&self.number).expect("the buffer is allocated");
    }
}
