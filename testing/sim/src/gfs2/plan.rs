//! The choices that a seed makes for a whole run: the file system, the mount options, timing and the workload.

use std::time::Duration;

use gfs2_fs::{Options, QuotaMode};
use threads::simulation::Timing;

use super::template::Template;
use super::workload::{self, Kind};
use crate::rng::Rng;
use crate::world::{MS, US};

/// The number of calls that all nodes together make in one round, at least and at most.
const CALLS_PER_ROUND: (u64, u64) = (15, 60);

#[derive(Debug)]
pub struct Plan {
    pub template: Template,
    pub options: Options,
    /// The mounts are told that kernel nodes may join, so they recover journals by the kernel's protocol.
    pub has_kernel_peers: bool,
    /// The mounts keep a redo log, so that their servers can be restarted.
    pub has_restarts: bool,
    pub timing: Timing,
    /// The longest time that a disk request takes.
    pub disk_ns: u64,
    pub commit_interval: Duration,
    /// How often quotas and statfs are synced.
    pub quota_interval: Duration,
    /// The number of processes on each node that use the file system.
    pub workers: u64,
    /// The number of calls that each worker makes in one round.
    pub calls_per_round: u64,
    /// The number of different names that a directory can hold.
    pub names: u32,
    pub name_bytes: usize,
    /// The kinds of calls, each as often as its weight. A run lacks some kinds, so that it has more of the others.
    pub kinds: Vec<Kind>,
}

impl Plan {
    pub fn new(nodes: u64, rng: &mut Rng) -> Self {
        let template = Template {
            block_bytes: rng.pick(&[1024, 4096]),
            journals: nodes as u32,
            journals_wrap: nodes <= 3 && rng.chance(4),
            is_nearly_full: nodes <= 3 && rng.chance(15),
        };
        let options = Options {
            quota: rng.pick(&[
                QuotaMode::Off,
                QuotaMode::Off,
                QuotaMode::Account,
                QuotaMode::On,
                QuotaMode::On,
            ]),
            discard: rng.chance(20),
            ..Options::default()
        };
        let workers: u64 = if nodes > 5 { 1 } else { rng.within(1, 4) };
        Self {
            template,
            options,
            has_kernel_peers: rng.chance(50),
            has_restarts: rng.chance(50),
            timing: Timing {
                preemptions_permille: rng.pick(&[10, 50, 200]),
                switch_ns: rng.pick(&[5 * US, 50 * US, 300 * US]),
                stall_ns: rng.pick(&[MS, 20 * MS]),
            },
            disk_ns: rng.pick(&[50 * US, 300 * US, 2 * MS]),
            commit_interval: Duration::from_secs(rng.pick(&[1, 30])),
            quota_interval: Duration::from_secs(rng.pick(&[3, 60, 60])),
            workers,
            calls_per_round: rng.within(CALLS_PER_ROUND.0, CALLS_PER_ROUND.1).div_ceil(nodes * workers),
            names: rng.pick(&[2, 3, 3, 6, 24]),
            name_bytes: rng.pick(&[2, 250]),
            kinds: workload::choose_kinds(rng),
        }
    }

    /// The name with this number.
    pub fn name(&self, number: u32) -> Vec<u8> {
        let mut name = vec![b'_'; self.name_bytes];
        name[0] = b'a' + number as u8;
        name
    }

    /// The number of a name, or `None` if the workload has no such name.
    pub fn number_of(&self, name: &[u8]) -> Option<u32> {
        let number: u32 = name.first()?.checked_sub(b'a')?.into();
        (number < self.names && name == self.name(number)).then_some(number)
    }
}
