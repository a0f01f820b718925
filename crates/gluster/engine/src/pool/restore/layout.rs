//! Decides from the servers' reports which bricks a restored or cloned volume gets.

use std::ops::Range;

use gluster_api::snapshot::Snapshot;
use gluster_api::{Brick, Geometry, Refusal, Volume};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::pool::Pool;

/// What has been found at the place of a snapshot's brick.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum BrickCondition {
    Whole {
        /// The brick may have changes that the others of its set lack.
        has_pending_heals: bool,
    },
    /// The brick was new, and has not been healed yet.
    Unfilled,
    /// Some of its files are gone. Holds the evidence.
    Damaged(String),
    /// Holds the evidence.
    Lost(String),
    /// Its server does not answer.
    Unknown,
    /// Its server has left the pool.
    Detached,
}

impl BrickCondition {
    /// Why the brick cannot be relied on.
    pub fn fault(&self) -> Option<String> {
        match self {
            Self::Whole { .. } | Self::Unfilled => None,
            Self::Damaged(why) => Some(format!("it is damaged: {why}")),
            Self::Lost(why) => Some(format!("it is lost: {why}")),
            Self::Unknown => Some("its server does not answer".into()),
            Self::Detached => Some("it is lost: its server has been detached".into()),
        }
    }

    const fn is_whole(&self) -> bool {
        matches!(self, Self::Whole { .. })
    }

    const fn has_files(&self) -> bool {
        matches!(self, Self::Whole { .. } | Self::Damaged(_))
    }
}

/// What the servers have reported about a snapshot and its volume.
#[derive(Clone, Debug)]
pub struct Survey<'a> {
    pub snapshot: &'a Snapshot,
    pub volume: &'a Volume,
    /// One for each brick of the snapshot.
    pub conditions: Vec<BrickCondition>,
    /// For each brick of the volume, a free path for an empty brick on the same disk, if there is one.
    pub places: Vec<Option<String>>,
}

/// The bricks of a restored or cloned volume.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Layout {
    pub geometry: Geometry,
    pub bricks: Vec<Brick>,
    /// The positions in `bricks` of those that have to be created, empty.
    pub empty: Vec<usize>,
    /// The faults that only `force` accepts.
    pub objections: Vec<String>,
}

/// The positions of the bricks of each set.
fn sets(volume: &Volume) -> impl Iterator<Item = Range<usize>> + use<> {
    let size = volume.geometry.set_size();
    (0..volume.subvolume_count()).map(move |set| set * size..(set + 1) * size)
}

/// Whether the bricks at these positions, which are of one set, have the contents of its files.
fn suffice(volume: &Volume, positions: impl Iterator<Item = usize>) -> bool {
    positions.filter(|at| !volume.is_arbiter(*at)).count() >= volume.geometry.data_bricks().unwrap_or(1)
}

/// Whether the set of the brick at `position` has all its files on those bricks whose positions `stay`.
pub fn keeps_files_with(volume: &Volume, position: usize, stay: impl Fn(usize) -> bool) -> bool {
    sets(volume).filter(|set| set.contains(&position)).all(|set| suffice(volume, set.filter(|at| stay(*at))))
}

impl Survey<'_> {
    /// Keeps the volume's servers and shape if the snapshot's files are there, and takes the snapshot's otherwise.
    ///
    /// # Errors
    /// If too few bricks of a set are left.
    pub fn layout_for_restore(&self) -> Result<Layout, Refusal> {
        if self.is_plain_undo() {
            return self.in_shape_of_snapshot();
        }
        self.in_shape_of_volume().map_or_else(|| self.in_shape_of_snapshot(), Ok)
    }

    /// Whether the snapshot is a whole undo point, and no brick has been added or replaced since a restore. The
    /// volume's shape may then be that of the restored snapshot, which the administrator has not chosen.
    fn is_plain_undo(&self) -> bool {
        self.snapshot.is_undo_point()
            && self.faults().is_empty()
            && self.volume.bricks.iter().all(Brick::is_copy)
    }

    /// Keeps the snapshot's shape. An empty brick beside the volume's stands in for each that cannot be copied.
    ///
    /// # Errors
    /// If too few bricks of a set are whole, or an empty brick has no place.
    pub fn layout_for_clone(&self) -> Result<Layout, Refusal> {
        let source = &self.snapshot.volume;
        if !sets(source).all(|set| self.is_covered(set.clone(), set, BrickCondition::is_whole)) {
            return Err(self.refusal("Too few bricks of a set are left"));
        }
        let mut layout = Layout::new(source.geometry);
        for (brick, condition) in source.bricks.iter().zip(&self.conditions) {
            if condition.is_whole() {
                layout.bricks.push(brick.clone());
                continue;
            }
            let slot = self.volume.bricks.iter().position(|own| own.id == brick.id);
            let stand_in = slot.and_then(|slot| self.empty_brick(slot)).ok_or_else(|| {
                self.refusal("Start its server, or replace the volume's brick there, so that an empty one can stand in")
            })?;
            layout.add_empty(stand_in);
        }
        Ok(layout)
    }

    fn in_shape_of_volume(&self) -> Option<Layout> {
        let source = &self.snapshot.volume;
        if self.volume.subvolume_count() < source.subvolume_count()
            || self.volume.geometry.disperse_counts() != source.geometry.disperse_counts()
        {
            return None;
        }
        let mut layout = Layout::new(self.volume.geometry);
        let mut old_sets = sets(source);
        for slots in sets(self.volume) {
            // A set that is younger than the snapshot starts empty, as after `add-brick`.
            let old_set = old_sets.next().unwrap_or_default();
            let copies: Vec<Option<usize>> =
                slots.clone().map(|slot| self.copy_for(slot, old_set.clone())).collect();
            let kept = || copies.iter().copied().flatten();
            if !self.is_covered(old_set.clone(), kept(), BrickCondition::is_whole)
                || self.drops_latest_changes(old_set, &kept().collect::<Vec<_>>())
            {
                return None;
            }
            for (slot, copy) in slots.zip(&copies) {
                self.fill_slot(&mut layout, slot, *copy)?;
            }
        }
        Some(layout)
    }

    fn fill_slot(&self, layout: &mut Layout, slot: usize, copy: Option<usize>) -> Option<()> {
        let Some(copy) = copy else {
            layout.add_empty(self.empty_brick(slot)?);
            return Some(());
        };
        layout.objections.extend(self.describe_fault(copy));
        let is_broken = matches!(self.conditions[copy], BrickCondition::Lost(_) | BrickCondition::Damaged(_));
        if is_broken && let Some(stand_in) = self.empty_brick(slot) {
            layout.add_empty(stand_in);
        } else {
            let host = self.volume.bricks[slot].host.clone();
            layout.bricks.push(Brick { host, ..self.snapshot.volume.bricks[copy].clone() });
        }
        Some(())
    }

    fn in_shape_of_snapshot(&self) -> Result<Layout, Refusal> {
        let source = &self.snapshot.volume;
        if !sets(source).all(|set| self.is_covered(set.clone(), set, BrickCondition::has_files)) {
            return Err(self.refusal("Too few bricks of a set are left"));
        }
        if self.conditions.contains(&BrickCondition::Detached) {
            return Err(
                self.refusal("The rest does not fit the volume's servers. Activate it, and copy its files")
            );
        }
        Ok(Layout { objections: self.faults(), ..Layout::of(source) })
    }

    /// The brick of `old_set` that can take the place of the volume's brick `slot`. Changelogs name a replica by
    /// its id, and a fragment depends on its position.
    fn copy_for(&self, slot: usize, mut old_set: Range<usize>) -> Option<usize> {
        let source = &self.snapshot.volume;
        let wanted = &self.volume.bricks[slot];
        old_set.find(|at| {
            source.bricks[*at].id == wanted.id
                && source.bricks[*at].server == wanted.server
                && source.is_arbiter(*at) == self.volume.is_arbiter(slot)
                && (!source.is_dispersed() || *at == slot)
        })
    }

    /// Whether those of the bricks `kept` that are `usable` have all files of the snapshot's `set`.
    fn is_covered(
        &self,
        mut set: Range<usize>,
        kept: impl Iterator<Item = usize>,
        usable: fn(&BrickCondition) -> bool,
    ) -> bool {
        let has_no_files = set.all(|at| self.conditions[at] == BrickCondition::Unfilled);
        has_no_files || suffice(&self.snapshot.volume, kept.filter(|at| usable(&self.conditions[*at])))
    }

    /// Whether a brick that is left out may be the only one with the latest version of a file.
    fn drops_latest_changes(&self, set: Range<usize>, kept: &[usize]) -> bool {
        let is_source =
            |at: &usize| self.conditions[*at] == BrickCondition::Whole { has_pending_heals: true };
        // A majority of the replicas includes one of those that have taken each change.
        let source = &self.snapshot.volume;
        let copies = kept.iter().filter(|at| self.conditions[**at].is_whole() && !source.is_arbiter(**at));
        let has_majority = source.is_replicated() && 2 * copies.count() > set.len();
        !has_majority && set.filter(is_source).any(|at| !kept.contains(&at))
    }

    fn empty_brick(&self, slot: usize) -> Option<Brick> {
        let path = self.places[slot].clone()?;
        Some(Brick { path, logical_volume: None, ..self.volume.bricks[slot].clone() })
    }

    fn describe_fault(&self, at: usize) -> Option<String> {
        Some(format!("Brick {}: {}.", self.snapshot.volume.bricks[at], self.conditions[at].fault()?))
    }

    /// One sentence for each brick of the snapshot that cannot be relied on.
    pub fn faults(&self) -> Vec<String> {
        (0..self.conditions.len()).filter_map(|at| self.describe_fault(at)).collect()
    }

    fn refusal(&self, consequence: &str) -> Refusal {
        let faults: String = self.faults().iter().map(|fault| format!("{fault}\n")).collect();
        Refusal(format!("Snapshot {} is not whole.\n{faults}{consequence}.", self.snapshot.name))
    }
}

impl Layout {
    /// The bricks that a volume has.
    pub fn of(volume: &Volume) -> Self {
        Self { bricks: volume.bricks.clone(), ..Self::new(volume.geometry) }
    }

    const fn new(geometry: Geometry) -> Self {
        Self { geometry, bricks: Vec::new(), empty: Vec::new(), objections: Vec::new() }
    }

    fn add_empty(&mut self, brick: Brick) {
        self.empty.push(self.bricks.len());
        self.bricks.push(brick);
    }
}

impl Pool {
    /// Refuses to do without a server that has the only copy of some files of a snapshot.
    pub fn check_snapshots_outlive(&self, server: Uuid) -> Result<(), Refusal> {
        let depends_on_it = |snapshot: &&Snapshot| {
            let volume = &snapshot.volume;
            let stays = |at: &usize| {
                volume.bricks[*at].server != server && self.peer(volume.bricks[*at].server).is_some()
            };
            !sets(volume).all(|set| suffice(volume, set.filter(stays)))
        };
        let names: Vec<&str> =
            self.snapshots_on(server).filter(depends_on_it).map(|it| it.name.as_str()).collect();
        if names.is_empty() {
            return Ok(());
        }
        Refusal::new(format!(
            "The server has the only copy of files in these snapshots: {}. Copy what you need from them, and delete them",
            names.join(", ")
        ))
    }
}
