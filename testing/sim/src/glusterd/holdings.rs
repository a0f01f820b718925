//! Checks on the disks that each volume and snapshot keeps its files, and that taking and restoring a snapshot passes
//! all of them on.

use std::collections::{BTreeMap, BTreeSet};

use gluster_api::Volume;
use gluster_engine::pool::{Change, Pool, SnapshotChange};
use uuid::Uuid;

use super::machine::Site;
use super::replicas::{data_bricks, files_of, is_filled};

type Files = BTreeSet<String>;

#[derive(Default)]
pub struct Holdings {
    /// The files that each volume and snapshot had at the last change or lost disk, by its volume id.
    held: BTreeMap<Uuid, Files>,
    /// The files that a volume had when a copy of it began, by the copy's volume id.
    begun: BTreeMap<Uuid, Files>,
    /// The files of each snapshot that were waiting for no heal, by its id. No restore may lack one.
    settled: BTreeMap<Uuid, Files>,
}

/// The pool's volumes, and those of its snapshots.
pub fn holders(pool: &Pool) -> impl Iterator<Item = &Volume> {
    pool.volumes.iter().chain(pool.snapshots.iter().map(|snapshot| &snapshot.volume))
}

/// The files that all filled bricks of their set have.
fn settled_files(site: &Site, volume: &Volume) -> Files {
    let of_set = |set| {
        let filled = data_bricks(volume, set).iter().filter(|brick| is_filled(site, brick));
        filled.map(|brick| files_of(site, [brick])).reduce(|common, own| &common & &own)
    };
    volume.sets().filter_map(of_set).flatten().collect()
}

fn require(site: &Site, holder: &Volume, owed: &Files, what: &str) -> Result<(), String> {
    match owed.difference(&files_of(site, &holder.bricks)).next() {
        Some(name) => Err(format!("{what} lacks {name}; its bricks are {:?}", holder.bricks)),
        None => Ok(()),
    }
}

impl Holdings {
    /// Fails if a file has left the bricks of a volume or snapshot since [`Self::record`].
    pub fn audit(&self, site: &Site, pool: &Pool) -> Result<(), String> {
        holders(pool).try_for_each(|holder| {
            self.held
                .get(&holder.id)
                .map_or(Ok(()), |owed| require(site, holder, owed, "a volume or snapshot"))
        })
    }

    pub fn record(&mut self, site: &Site, pool: &Pool) {
        self.held = holders(pool).map(|holder| (holder.id, files_of(site, &holder.bricks))).collect();
    }

    /// Checks a change. The files that were `destroyed` during the command are excused.
    pub fn applied(
        &mut self,
        site: &Site,
        change: &Change,
        (before, after): (&Pool, &Pool),
        destroyed: &Files,
    ) -> Result<(), String> {
        self.audit(site, before)?;
        self.record(site, after);
        match change {
            Change::Snapshot(SnapshotChange::Begin(copy)) => {
                let source = copy.making.as_ref().and_then(|making| self.held.get(&making.source));
                self.begun.insert(copy.id, source.cloned().unwrap_or_default());
            }
            Change::Snapshot(SnapshotChange::Create(snapshot)) => {
                let owed = &self.begun[&snapshot.volume.id] - destroyed;
                require(site, &snapshot.volume, &owed, "a new snapshot")?;
                self.settled.insert(snapshot.id, settled_files(site, &snapshot.volume));
            }
            Change::Snapshot(SnapshotChange::Exchange(restoration)) => {
                let accepted = "the change was accepted";
                let (snapshot, former) = before.check_restorable(&restoration.name).expect(accepted);
                let owed =
                    &(&self.settled[&snapshot.id] - destroyed) | &files_of(site, &snapshot.volume.bricks);
                require(site, after.volume(&former.name).expect(accepted), &owed, "a restored volume")?;
                let undo_point = &after.snapshot(&restoration.undo_name).expect(accepted).volume;
                require(site, undo_point, &files_of(site, &former.bricks), "an undo point")?;
                self.settled.insert(restoration.undo_id, settled_files(site, undo_point));
            }
            _ => {}
        }
        Ok(())
    }
}
