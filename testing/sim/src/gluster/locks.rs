//! The applications' POSIX locks, and the check that no two of them conflict.

use std::collections::BTreeMap;

use gluster_client::Errno;
use gluster_format::fop::{LockCommand, LockKind, LockRange};
use gluster_format::rpc::Caller;

use super::history::{Id, id};
use super::mount::{Fd, Mount};
use super::world::World;

/// A request for a lock on a whole file. As with flock(2), the open file is its owner.
#[derive(Clone, Copy)]
pub struct LockRequest {
    pub is_exclusive: bool,
    pub waits: bool,
}

struct HeldLock {
    client: usize,
    file: Id,
    is_exclusive: bool,
    /// The holder's connections, when it asked, to the bricks that had the file.
    connections: Vec<usize>,
}

/// The locks that applications have been granted and have not begun to release, by owner.
#[derive(Default)]
pub struct HeldLocks(BTreeMap<Fd, HeldLock>);

impl HeldLocks {
    pub fn forget_client(&mut self, client: usize) {
        self.0.retain(|_, lock| lock.client != client);
    }
}

impl World {
    fn connections_to_file(&self, client: usize, file: Id) -> Vec<usize> {
        let bricks = (0..self.shape.servers()).filter(|brick| self.inodes(*brick).contains(&file));
        bricks.filter_map(|brick| self.links[client].to[brick]).collect()
    }

    /// Whether a lock must still exclude others. It ends with its connections, so enough of them must have lasted.
    fn is_in_force(&self, lock: &HeldLock) -> bool {
        let replicas = self.shape.replicas();
        let needed =
            if self.shape.is_dispersed() { replicas - self.shape.redundancy() } else { replicas / 2 + 1 };
        let subvolume = |connection: &usize| self.connections[*connection].brick / replicas;
        let lasting = || lock.connections.iter().filter(|it| self.connections[**it].peer.is_some());
        let has_lasted = |at: usize| lasting().filter(|it| subvolume(it) == at).count() >= needed;
        !self.had_fault
            || !lock.connections.is_empty() && lock.connections.iter().map(subvolume).all(has_lasted)
    }

    fn grant_lock(&mut self, owner: Fd, lock: HeldLock) {
        self.note(|| {
            format!("-- c{} has locked #{}, exclusively: {}", lock.client, lock.file, lock.is_exclusive)
        });
        for other in self.locks.0.values().filter(|other| other.file == lock.file) {
            assert!(
                !((lock.is_exclusive || other.is_exclusive)
                    && self.is_in_force(other)
                    && self.is_in_force(&lock)),
                "c{} locks #{} while c{} holds it",
                lock.client,
                lock.file,
                other.client
            );
        }
        self.locks.0.insert(owner, lock);
    }
}

impl Mount {
    /// Releases the lock of an open file if it has one, and otherwise requests one.
    pub async fn toggle_lock(&self, fd: Fd, request: LockRequest) -> Result<(), Errno> {
        if self.world().locks.0.contains_key(&fd) {
            self.unlock(fd).await;
            return Ok(());
        }
        let kind = if request.is_exclusive { LockKind::Write } else { LockKind::Read } as u32;
        let range = LockRange { kind, owner: fd.to_be_bytes().to_vec().into(), ..LockRange::default() };
        let caller = Caller { lock_owner: range.owner.clone(), ..Caller::default() };
        loop {
            let volume = self.volume();
            let handle = self.handle(fd)?;
            let client = self.client();
            let file = id(&handle.inode.gfid);
            let connections = self.world().connections_to_file(client, file);
            let outcome = match volume.lock(&caller, &handle, LockCommand::Set, &range).await {
                Err(Errno::AGAIN) if !request.waits => return Ok(()),
                Err(Errno::AGAIN) if self.gate.is_closed() => Err(Errno::INTR),
                Err(Errno::AGAIN) => {
                    volume.wait_for_lock(&caller, &handle, &range, self.gate.next_change()).await
                }
                outcome => outcome.map(drop),
            };
            if outcome != Err(Errno::INTR) {
                let lock = HeldLock { client, file, is_exclusive: request.is_exclusive, connections };
                return outcome.map(|()| self.world().grant_lock(fd, lock));
            }
            self.sleep(0).await;
        }
    }

    pub async fn unlock(&self, fd: Fd) {
        let held = self.world().locks.0.remove(&fd);
        if let (Some(lock), Ok(handle)) = (held, self.handle(fd)) {
            self.world().note(|| format!("-- c{} unlocks #{}", lock.client, lock.file));
            self.volume().unlock_all(&handle).await;
        }
    }
}
