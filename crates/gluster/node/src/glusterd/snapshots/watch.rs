//! Looks at this server's bricks of all snapshots in the background, so that `lockstep status` never waits for a disk.

use std::sync::Arc;
use std::time::Duration;

use gluster_api::Brick;
use gluster_api::snapshot::Snapshot;
use gluster_engine::pool::{BrickCondition, Pool};
use threads::Mutex;
use uuid::Uuid;

use super::examination;
use super::lvm::Listing;
use crate::glusterd::local_server::LocalServer;
use crate::glusterd::workers::Wake;

const INTERVAL: Duration = Duration::from_secs(5);

/// lvs(8) reads every disk of the server.
const INTERVAL_WITH_LVM: Duration = Duration::from_secs(60);

#[derive(Eq, PartialEq)]
struct Fault {
    snapshot: Uuid,
    brick: Brick,
    why: String,
}

pub struct SnapshotWatch {
    local: Arc<LocalServer>,
    faults: Mutex<Vec<Fault>>,
}

impl SnapshotWatch {
    pub fn new(local: Arc<LocalServer>) -> Self {
        Self { local, faults: Mutex::default() }
    }

    /// Looks at each brick once.
    pub fn examine(&self) -> Wake {
        let pool = self.local.pool();
        let listing = Listing::default();
        let mut found = Vec::new();
        for snapshot in &pool.snapshots {
            for brick in self.local.bricks(&snapshot.volume) {
                let fault = examination::glance(snapshot, brick, &listing);
                found.extend(fault.map(|why| Fault { snapshot: snapshot.id, brick: brick.clone(), why }));
            }
        }
        if *self.faults.lock() != found {
            *self.faults.lock() = found;
            observe::refresh();
        }
        Wake::polling(
            !pool.snapshots.is_empty(),
            if listing.was_read() { INTERVAL_WITH_LVM } else { INTERVAL },
        )
    }

    /// The snapshot's bricks that this server knows to be lost or damaged, each with the reason.
    pub fn faults(&self, pool: &Pool, snapshot: &Snapshot) -> Vec<(Brick, String)> {
        let faults = self.faults.lock();
        let own = faults.iter().filter(|fault| fault.snapshot == snapshot.id);
        let detached = pool
            .detached_bricks(snapshot)
            .filter_map(|brick| Some((brick.clone(), BrickCondition::Detached.fault()?)));
        own.map(|fault| (fault.brick.clone(), fault.why.clone())).chain(detached).collect()
    }
}
