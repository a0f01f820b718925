//! Derives the volume, workload and faults from a seed. Each seed omits most kinds of action and fault, so
//! that the remaining ones interact often (swarm testing).

use std::fmt;
use std::ops::Range;

use gluster_erasure::CHUNK_BYTES;

use super::MS;
use super::blocks::NUMBER_BYTES;
use super::faults::Fault;
use super::geo::Secondary;
use super::membership::BrickChange;
use super::workload::Action;
use crate::rng::Rng;

pub const VOLUME_ID: uuid::Uuid = uuid::uuid!("6d3f7d05-9d2c-4c1e-8c2b-1f2e3d4c5b6a");

/// The bricks and quorum of a subvolume. In each variant any two quorums intersect; without that AFR
/// guarantees nothing.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Replication {
    Single,
    TwoAuto,
    TwoFixed,
    Three,
    Arbiter,
    /// The data bricks and the redundancy.
    Dispersed(usize, usize),
}

/// Whether the simulated administrator adds or removes the volume's last subvolume before the workload
/// begins.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Rebalance {
    AddBrick,
    RemoveBrick,
}

/// Selects the volfile from before, during or after the `add-brick` or `remove-brick`.
#[derive(Clone, Copy, Eq, PartialEq)]
pub enum Phase {
    Before,
    During,
    After,
}

/// The configuration of one GlusterFS simulation run: volume layout, clients, workload and faults.
#[derive(Clone, Debug)]
pub struct Shape {
    pub replication: Replication,
    pub subvolumes: usize,
    pub rebalance: Option<Rebalance>,
    /// A bit mask of the simulated bricks that offer leases and compound calls.
    pub leasing: u64,
    /// Mounts heal too: `data-self-heal`, `metadata-self-heal` and `entry-self-heal` are on, or
    /// `background-heals` is not 0.
    pub mounts_heal: bool,
    /// `granular-entry-heal` is on.
    pub is_granular: bool,
    /// `use-anonymous-inode` is on.
    pub parks_inodes: bool,
    /// The number of clients that run applications. The self-heal daemon and the rebalance process get the
    /// next client numbers.
    pub mounts: usize,
    /// The number of simulated applications that run concurrently on each mount.
    pub programs: usize,
    /// The total number of operations that the simulated applications perform in one run.
    pub steps: u64,
    pub actions: Vec<Action>,
    /// The number of distinct file names that the simulated applications use in each directory.
    pub names: usize,
    pub faults: Vec<Fault>,
    /// On average, the simulation injects a fault at one in this many modifying calls.
    pub fault_period: u64,
    /// The longest time for which a simulated fault keeps a brick or connection down, in nanoseconds.
    pub outage: u64,
    /// Whether the simulated self-heal daemon already runs while the applications are working.
    pub heals_early: bool,
    /// `shard-block-size`, if the volume is sharded.
    pub shard_bytes: Option<u32>,
    /// Sharding is switched on only after the first files were created.
    pub shards_late: bool,
    /// The size of a write. It divides the stripe of a dispersed volume.
    pub block_bytes: u32,
    /// `disperse.eager-lock` and `disperse.other-eager-lock` are on.
    pub locks_eagerly: bool,
    /// `disperse.quorum-count`, or 0 for the default.
    pub quorum_count: usize,
    /// `performance.write-behind` is on.
    pub writes_behind: bool,
    /// Applications hardly pause, and close many files at once, so that their operations overlap.
    pub is_hasty: bool,
    /// What the administrator changes while files are open. No fault is injected then, so no call may fail.
    pub change: Option<BrickChange>,
    /// Applications lock the files that they have open.
    pub takes_locks: bool,
    /// `features.bitrot` is on.
    pub has_bitrot: bool,
    /// The administrator takes a snapshot during the workload, and may restore it afterwards.
    pub takes_snapshot: bool,
    /// The volume that a geo-replication session writes to.
    pub secondary: Option<Secondary>,
}

impl Shape {
    pub fn new(seed: u64) -> Self {
        let mut shape = Self::with_crashes(seed);
        let rng = &mut Rng::new(seed, 7);
        shape.takes_locks = rng.chance(25);
        match rng.below(100) {
            0..15 => {
                shape.change = Some(BrickChange::pick(&shape, rng));
                shape.takes_locks |= rng.chance(40);
                shape.actions.extend([Action::Write].repeat(shape.actions.len() / 2));
                shape.faults.clear();
            }
            15..25 => {
                shape.faults.retain(|_| rng.chance(30));
                shape.faults.push(Fault::FullDisk);
            }
            25..35 => shape.faults = vec![Fault::Silence],
            _ => {}
        }
        let rng = &mut Rng::new(seed, 9);
        shape.has_bitrot = rng.chance(20);
        let keeps_its_bricks = shape.change.is_none() && shape.rebalance.is_none();
        if shape.has_bitrot && shape.replicas() > 1 && keeps_its_bricks && rng.chance(70) {
            // A write to a disperse set that has lost another brick too may leave too few fragments.
            let is_dispersed = shape.is_dispersed();
            shape.faults.retain(|fault| rng.chance(50) && (!is_dispersed || *fault == Fault::KillClient));
            shape.faults.extend([Fault::Rot; 2]);
        }
        let rng = &mut Rng::new(seed, 10);
        match rng.below(100) {
            _ if shape.has_bitrot || shape.change.is_some() => {}
            0..15 => shape.takes_snapshot = shape.rebalance.is_none(),
            15..30 => shape.secondary = Some(Secondary::pick(rng)),
            _ => {}
        }
        shape
    }

    fn with_crashes(seed: u64) -> Self {
        use Replication::{Arbiter, Single, Three, TwoAuto, TwoFixed};
        let rng = &mut Rng::new(seed, 1);
        let replication =
            rng.pick(&[Single, TwoAuto, TwoAuto, TwoFixed, Three, Three, Three, Arbiter, Arbiter]);
        let mut actions = vec![Action::Write];
        // Removals need something to remove, so actions on extended attributes come together.
        let xattrs_percent = rng.pick(&[0, 0, 70]);
        let percent = |action: &Action| if action.is_on_xattrs() { xattrs_percent } else { 40 };
        actions.extend(Action::ALL.into_iter().filter(|action| rng.chance(percent(action))));
        let subvolumes = if replication == Single { rng.pick(&[2, 3]) } else { rng.pick(&[1, 1, 1, 1, 2]) };
        let rebalance = (subvolumes > 1 && rng.chance(35))
            .then(|| rng.pick(&[Rebalance::AddBrick, Rebalance::RemoveBrick]));
        let faults: Vec<Fault> = Fault::CRASHES.into_iter().filter(|_| rng.chance(45)).collect();
        let some_bricks = rng.next();
        // A stream of its own, so that the other choices of a seed do not depend on these.
        let sharding = &mut Rng::new(seed, 3);
        let shape = Self {
            replication,
            subvolumes,
            rebalance,
            leasing: rng.pick(&[0, u64::MAX, u64::MAX, some_bricks]),
            mounts_heal: rng.chance(15),
            is_granular: rng.chance(70),
            parks_inodes: true,
            mounts: rng.pick(&[1, 2, 2, 3]),
            programs: rng.pick(&[1, 1, 2]),
            steps: rng.within(5, 24),
            actions,
            names: rng.pick(&[1, 2, 2, 3]),
            faults,
            fault_period: rng.pick(&[6, 12, 25]) * if rebalance.is_some() { 4 } else { 1 },
            outage: rng.pick(&[2 * MS, 15 * MS, 60 * MS]),
            heals_early: replication != Single && rng.chance(50),
            shard_bytes: sharding.chance(30).then(|| sharding.pick(&[4, 4, 6, 7, 8])),
            shards_late: sharding.chance(15),
            block_bytes: NUMBER_BYTES,
            locks_eagerly: true,
            quorum_count: 0,
            writes_behind: Rng::new(seed, 5).chance(80),
            is_hasty: false,
            change: None,
            takes_locks: false,
            has_bitrot: false,
            takes_snapshot: false,
            secondary: None,
        };
        let dispersal = &mut Rng::new(seed, 4);
        if dispersal.chance(30) {
            shape.dispersed(dispersal)
        } else if shape.buffers_writes() && shape.shard_bytes.is_none() && dispersal.chance(40) {
            shape.hasty(dispersal)
        } else {
            shape
        }
    }

    fn hasty(mut self, rng: &mut Rng) -> Self {
        self.actions.extend([Action::Mkdir, Action::Rmdir, Action::Unlink].repeat(3));
        let subvolumes = self.subvolumes.max(rng.pick(&[1, 2]));
        Self {
            is_hasty: true,
            leasing: u64::MAX,
            mounts: rng.pick(&[1, 1, 2]),
            steps: self.steps + 10,
            subvolumes,
            ..self
        }
    }

    fn dispersed(self, rng: &mut Rng) -> Self {
        let (data, redundancy) = rng.pick(&[(2, 1), (2, 1), (2, 1), (3, 1), (3, 2), (4, 2), (4, 2)]);
        let stripe = (data * CHUNK_BYTES) as u32;
        let block_bytes = rng.pick(&[NUMBER_BYTES, stripe / 2, stripe]);
        Self {
            replication: Replication::Dispersed(data, redundancy),
            subvolumes: self.subvolumes.min(2),
            // Every change goes to more bricks.
            fault_period: self.fault_period * data as u64 / 2,
            heals_early: rng.chance(50),
            block_bytes: if self.shard_bytes.is_some() { NUMBER_BYTES } else { block_bytes },
            locks_eagerly: rng.chance(80),
            mounts_heal: rng.chance(60),
            ..self
        }
    }

    pub const fn is_dispersed(&self) -> bool {
        matches!(self.replication, Replication::Dispersed(..))
    }

    /// Whether the subvolumes are AFR's.
    pub const fn is_replicated(&self) -> bool {
        self.replicas() > 1 && !self.is_dispersed()
    }

    /// The bricks that a disperse set can lose; zero for other subvolumes.
    pub const fn redundancy(&self) -> usize {
        if let Replication::Dispersed(_, redundancy) = self.replication { redundancy } else { 0 }
    }

    pub const fn stripe_bytes(&self) -> u32 {
        ((self.replicas() - self.redundancy()) * CHUNK_BYTES) as u32
    }

    /// The number of bricks in a subvolume.
    pub const fn replicas(&self) -> usize {
        match self.replication {
            Replication::Single => 1,
            Replication::TwoAuto | Replication::TwoFixed => 2,
            Replication::Three | Replication::Arbiter => 3,
            Replication::Dispersed(data, redundancy) => data + redundancy,
        }
    }

    pub const fn bricks(&self) -> usize {
        self.subvolumes * self.replicas()
    }

    pub const fn bricks_of(&self, subvolume: usize) -> Range<usize> {
        subvolume * self.replicas()..(subvolume + 1) * self.replicas()
    }

    /// Whether mounts can get write delegations.
    pub const fn buffers_writes(&self) -> bool {
        self.writes_behind && self.leasing != 0
    }

    pub const fn healer(&self) -> usize {
        self.mounts
    }

    pub const fn clients(&self) -> usize {
        self.replicator() + self.secondary.is_some() as usize
    }

    /// The client that runs geo-replication.
    pub const fn replicator(&self) -> usize {
        self.rebalancer() + self.rebalance.is_some() as usize
    }

    pub const fn rebalancer(&self) -> usize {
        self.mounts + 1
    }

    pub const fn has_leases(&self, client: usize, brick: usize) -> bool {
        client < self.mounts && brick < self.servers() && self.leasing >> brick & 1 == 1
    }

    /// The part of [`Self::volfile`] up to the distribute translator.
    pub fn lower_volfile(&self, phase: Phase, done: usize) -> String {
        let is_short = matches!(
            (self.rebalance, phase),
            (Some(Rebalance::AddBrick), Phase::Before) | (Some(Rebalance::RemoveBrick), Phase::After)
        );
        let heals = self.mounts_heal;
        let mut text = String::new();
        let mut subvolumes = Vec::new();
        for subvolume in 0..self.subvolumes - usize::from(is_short) {
            let members = self.members(subvolume, done);
            let bricks: Vec<String> =
                members.iter().map(|member| format!("v-client-{}", member.id)).collect();
            for (name, member) in bricks.iter().zip(&members) {
                text += &format!(
                    "volume {name}\n type protocol/client\n option remote-subvolume {}\nend-volume\n",
                    member.brick
                );
            }
            let quorum = match self.replication {
                _ if bricks.len() == 1 => {
                    subvolumes.extend(bricks);
                    continue;
                }
                Replication::Dispersed(_, redundancy) => {
                    text += &format!(
                        "volume v-disperse-{subvolume}\n type cluster/disperse\n option redundancy {redundancy}\n \
                         option eager-lock {0}\n option other-eager-lock {0}\n option background-heals {2}\n \
                         option quorum-count {3}\n subvolumes {1}\nend-volume\n",
                        self.locks_eagerly,
                        bricks.join(" "),
                        if heals { 2 } else { 0 },
                        self.quorum_count
                    );
                    subvolumes.push(format!("v-disperse-{subvolume}"));
                    continue;
                }
                _ => self.quorum_options(bricks.len()),
            };
            text += &format!(
                "volume v-replicate-{subvolume}\n type cluster/replicate\n option afr-pending-xattr {}\n \
                 option granular-entry-heal {}\n option use-anonymous-inode {}\n option volume-id {VOLUME_ID}\n \
                 option data-self-heal {heals}\n option metadata-self-heal {heals}\n option entry-self-heal {heals}\n \
                 option data-self-heal-window-size 1\n option quorum-type {quorum}\n subvolumes {}\nend-volume\n",
                bricks.join(","),
                self.is_granular,
                self.parks_inodes,
                bricks.join(" ")
            );
            subvolumes.push(format!("v-replicate-{subvolume}"));
        }
        text += "volume v-dht\n type cluster/distribute\n";
        if (self.rebalance, phase) == (Some(Rebalance::RemoveBrick), Phase::During) {
            text += &format!(" option decommissioned-bricks {}\n", subvolumes[self.subvolumes - 1]);
        }
        text + &format!(" subvolumes {}\nend-volume\n", subvolumes.join(" "))
    }

    /// The client volfile for `phase` after `done` commands of the change of bricks, as `glusterd` would generate it.
    pub fn volfile(&self, phase: Phase, done: usize) -> String {
        let mut text = self.lower_volfile(phase, done);
        let mut top = "v-dht";
        if let Some(bytes) = self.shard_bytes
            && (!self.shards_late || phase != Phase::Before)
        {
            text += &format!(
                "volume v-shard\n type features/shard\n option shard-block-size {bytes}\n \
                 option shard-lru-limit 3\n subvolumes v-dht\nend-volume\n"
            );
            top = "v-shard";
        }
        if self.writes_behind {
            text += &format!(
                "volume v-write-behind\n type performance/write-behind\n subvolumes {top}\nend-volume\n"
            );
            top = "v-write-behind";
        }
        text + &format!(
            "volume v-open-behind\n type performance/open-behind\n subvolumes {top}\nend-volume\n\
             volume v-quick-read\n type performance/quick-read\n subvolumes v-open-behind\nend-volume\n"
        )
    }
}

impl fmt::Display for Shape {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} x {:?}, {} steps, {:?}", self.subvolumes, self.replication, self.steps, self.faults)?;
        self.rebalance.iter().try_for_each(|rebalance| write!(f, ", {rebalance:?}"))?;
        self.change.iter().try_for_each(|change| write!(f, ", {change:?}"))?;
        self.shard_bytes.iter().try_for_each(|bytes| write!(f, ", shards of {bytes}"))?;
        if self.is_dispersed() {
            write!(f, ", blocks of {}", self.block_bytes)?;
        }
        self.secondary.iter().try_for_each(|secondary| write!(f, ", {secondary:?}"))?;
        f.write_str(if self.takes_snapshot { ", snapshot" } else { "" })?;
        f.write_str(if self.has_bitrot { ", bitrot" } else { "" })?;
        f.write_str(if self.leasing == 0 { "" } else { ", leases" })
    }
}
