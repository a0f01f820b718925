//! The mounts' write-behind buffers, which survive the death of a process but not a power cut of its machine.
//!
//! A buffered change counts as acknowledged like any other. It may fail only if a quorum of its file's bricks has lost
//! the mount's connection or has died, or if the file is being removed.

use std::collections::{BTreeMap, BTreeSet};

use gluster_client::{Buffer, BufferStore, Errno};
use gluster_format::Gfid;

use super::history::{Id, id};
use super::transport::SimTransport;
use super::world::{SharedWorld, World};

/// Few and small buffers make the client run out of them.
const BUFFERS_MAX: usize = 4;
const APPENDS_MAX: usize = 2;

#[derive(Default)]
struct Stored {
    client: usize,
    bytes: Vec<u8>,
    failure: Option<Errno>,
    operations: Vec<Id>,
    /// The subvolumes that had the file when the change was buffered.
    subvolumes: BTreeSet<usize>,
    /// The bricks that have lost the delegation.
    lost: BTreeSet<usize>,
    is_endangered: bool,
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

    pub fn files_to_reclaim(&self, client: usize) -> Vec<Gfid> {
        self.stored
            .values()
            .filter(|it| it.client == client && it.failure.is_none())
            .map(Stored::gfid)
            .collect()
    }

    pub fn is_empty(&self) -> bool {
        self.stored.is_empty()
    }
}

impl World {
    /// Records that a brick no longer protects the changes that a client has buffered.
    pub fn lose_delegations(&mut self, client: usize, brick: usize) {
        for stored in self.write_buffers.stored.values_mut().filter(|it| it.client == client) {
            stored.lost.insert(brick);
            stored.is_endangered =
                stored.subvolumes.iter().any(|at| !self.shape.has_quorum_without(*at, &stored.lost));
            stored.operations.iter().for_each(|id| self.history.set_endangered(*id, stored.is_endangered));
        }
    }

    /// Kills a client together with its supervisor. It returns as a new mount.
    pub fn cut_client_power(&mut self, client: usize) {
        self.kill_client(client);
        self.note(|| format!("== c{client} loses power"));
        self.write_buffers.power_cuts.push(client);
        let end: u64 = self.horizon(client);
        for (_, stored) in self.write_buffers.stored.extract_if(.., |_, it| it.client == client) {
            stored.operations.iter().for_each(|id| self.history.end(*id, end, false));
        }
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
        let world: &World = &self.world.lock();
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

    fn append(&mut self, parts: [&[u8]; 2]) -> bool {
        let world: &mut World = &mut self.world.lock();
        let operation: Id = world.creator.expect("an application's operation is running");
        let stored: &mut Stored = world.stored(self.number);
        if stored.operations.len() == APPENDS_MAX {
            return false;
        }
        self.bytes.extend(parts.concat());
        stored.bytes.clone_from(&self.bytes);
        stored.operations.push(operation);
        let (client, gfid): (usize, Gfid) = (stored.client, stored.gfid());
        world.note(|| format!("-- c{client} buffers {operation}"));
        for brick in 0..world.servers.len() {
            let Some(connection) = world.links[client].to[brick].map(|at| &world.connections[at]) else {
                continue;
            };
            if connection.session.as_ref().is_some_and(|session| session.is_pinned(&gfid)) {
                let (subvolume, is_dead): (usize, bool) =
                    (brick / world.shape.replicas(), connection.peer.is_none());
                world.stored(self.number).subvolumes.insert(subvolume);
                // The client has not learnt of the brick's death yet.
                if is_dead {
                    world.lose_delegations(client, brick);
                }
            }
        }
        true
    }

    fn failure(&self) -> Option<Errno> {
        self.world.lock().stored(self.number).failure
    }

    fn set_failure(&mut self, errno: Errno) {
        let world: &mut World = &mut self.world.lock();
        let stored: &mut Stored = world.stored(self.number);
        stored.failure = Some(errno);
        let (client, file, is_endangered): (usize, Id, bool) =
            (stored.client, id(&stored.gfid()), stored.is_endangered);
        let operations: Vec<Id> = std::mem::take(&mut stored.operations);
        world.note(|| format!("-- c{client} gives up {operations:?}: {errno:?}"));
        let is_removed: bool =
            matches!(errno, Errno::NOENT | Errno::STALE) && world.history.is_condemned(file);
        assert!(is_endangered || is_removed, "c{client} loses a buffered change of #{file}: {errno:?}");
        let end: u64 = world.horizon(client);
        operations.into_iter().for_each(|id| world.history.end(id, end, false));
    }

    fn discard(self: Box<Self>) {
        let world: &mut World = &mut self.world.lock();
        let stored: Stored =
            world.write_buffers.stored.remove(&self.number).expect("the buffer is allocated");
        stored.operations.into_iter().for_each(|id| world.history.set_endangered(id, false));
    }
}
