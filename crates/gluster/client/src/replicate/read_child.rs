//! Selects the brick to read from among the good copies (`afr_read_subvol_select_by_policy`).

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use gluster_format::Gfid;
use gluster_format::volfile::Volume;

use super::{Counter, Readable, Replicate};
use crate::inode::Inode;
use crate::members::Members;
use crate::port::Port;

/// The values of `read-hash-mode`.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Mode {
    /// Mode 0: the first readable brick.
    First,
    /// Modes 1 and 2: a hash of the gfid XORed with this salt. In mode 2 each client has its own salt.
    Hash(Gfid),
    /// Mode 3: the brick with the fewest reads in flight.
    FewestReads,
    /// Mode 4: the brick with the lowest latency.
    LowestLatency,
    /// Mode 5: the brick with the lowest product of latency and reads in flight.
    LatencyTimesReads,
}

/// The read load that this client measures on one brick.
#[derive(Debug, Default)]
struct Load {
    /// The number of reads in flight.
    reads: AtomicU64,
    /// A moving average of the reads' round-trip times.
    latency_ns: AtomicU64,
}

/// The options and load measurements that select a replica for reading.
#[derive(Debug)]
pub(super) struct ReadPolicy {
    /// The replica chosen with `read-subvolume-index` or `read-subvolume`.
    preferred: Option<usize>,
    /// `choose-local`: prefer a brick on this machine.
    prefers_local: bool,
    mode: Mode,
    /// Each brick's load, by replica index.
    loads: Vec<Load>,
}

impl ReadPolicy {
    pub fn new(options: &Volume, bricks: usize, port: &dyn Port) -> Self {
        let by_index = options.get("read-subvolume-index").and_then(|index| index.parse().ok());
        let by_name = options.subvolumes.iter().position(|name| options.get("read-subvolume") == Some(name));
        Self {
            preferred: by_index.or(by_name).filter(|place| *place < bricks),
            prefers_local: options.flag("choose-local").unwrap_or(true),
            mode: match options.get("read-hash-mode") {
                Some("0") => Mode::First,
                Some("2") => Mode::Hash(port.new_gfid()),
                Some("3") => Mode::FewestReads,
                Some("4") => Mode::LowestLatency,
                Some("5") => Mode::LatencyTimesReads,
                _ => Mode::Hash(Gfid::default()),
            },
            loads: (0..bricks).map(|_| Load::default()).collect(),
        }
    }

    fn by_mode(&self, gfid: &Gfid, among: Members) -> Option<usize> {
        among.iter().min_by_key(|place| {
            let Load { reads, latency_ns } = &self.loads[*place];
            match self.mode {
                Mode::First => 0,
                Mode::Hash(salt) => {
                    let hash = super_fast_hash(&std::array::from_fn(|at| gfid[at] ^ salt[at]));
                    u64::from(hash as usize % self.loads.len() != *place)
                }
                Mode::FewestReads => reads.load(Relaxed),
                Mode::LowestLatency => latency_ns.load(Relaxed),
                Mode::LatencyTimesReads => latency_ns.load(Relaxed).saturating_mul(reads.load(Relaxed) + 1),
            }
        })
    }

    fn record_latency(&self, place: usize, sample_ns: u64) {
        for (other, load) in self.loads.iter().enumerate() {
            let old = load.latency_ns.load(Relaxed);
            // The other bricks' estimates decay, so that a brick that was slow once is tried again.
            let new = if other == place { old - old / 4 + sample_ns / 4 } else { old - old / 256 };
            load.latency_ns.store(new, Relaxed);
        }
    }
}

/// Paul Hsieh's SuperFastHash, for 16 bytes. Upstream's clients use it too, so all clients read a file from
/// the same brick's page cache.
fn super_fast_hash(bytes: &Gfid) -> u32 {
    let mixed = bytes.as_chunks::<4>().0.iter().fold(bytes.len() as u32, |hash, word| {
        let word = u32::from_le_bytes(*word);
        let hash = hash.wrapping_add(word & 0xffff);
        let hash = hash ^ hash << 16 ^ (word >> 16) << 11;
        hash.wrapping_add(hash >> 11)
    });
    [(3, 5), (4, 17), (25, 6)].into_iter().fold(mixed, |hash, (left, right)| {
        let hash = hash ^ hash << left;
        hash.wrapping_add(hash >> right)
    })
}

/// The `preferred` bricks among `members`, or all of `members` if none is preferred.
const fn narrow(members: Members, preferred: Members) -> Members {
    if members.and(preferred).is_empty() { members } else { members.and(preferred) }
}

impl Replicate {
    /// The bricks that may serve a read. Empty means that the read must fail.
    pub(super) fn read_candidates(&self, inode: &Inode, readable: Readable, counter: Counter) -> Members {
        let good = if counter == Counter::Metadata { readable.metadata } else { readable.data };
        if !good.is_empty() {
            good
        } else if inode.is_directory()
            && counter != Counter::Metadata
            && self.up() == self.all()
            && readable.epoch.0 == self.trust_epoch().0
        {
            // The directory's entries are about to be merged. Until then, list any brick's, as upstream does.
            self.all()
        } else {
            self.split_brain_choice(&inode.gfid).map_or(Members::NONE, Members::one)
        }
    }

    /// Those of `members` that are on this machine, or all if none is.
    pub(super) fn nearest(&self, members: Members) -> Members {
        narrow(
            members,
            members.iter().filter(|place| self.port.is_local(self.bricks[*place].number)).collect(),
        )
    }

    /// Picks the brick to read from among `candidates`, by the volume's read policy.
    pub(super) fn read_child(&self, gfid: &Gfid, candidates: Members, readable: Readable) -> Option<usize> {
        let policy = &self.read_policy;
        let among = narrow(candidates, self.with_contents());
        // Replies carry attributes, so prefer a brick with both good data and good metadata.
        let among = narrow(among, readable.data.and(readable.metadata));
        let among = narrow(among, policy.preferred.map_or(Members::NONE, Members::one));
        policy.by_mode(gfid, if policy.prefers_local { self.nearest(among) } else { among })
    }

    /// Awaits a read from one brick, and records its load and latency if the read policy uses them.
    pub(super) async fn measured<T>(&self, place: usize, read: impl Future<Output = T>) -> T {
        let policy = &self.read_policy;
        if matches!(policy.mode, Mode::First | Mode::Hash(_)) {
            return read.await;
        }
        let start = self.clock();
        policy.loads[place].reads.fetch_add(1, Relaxed);
        let outcome = read.await;
        policy.loads[place].reads.fetch_sub(1, Relaxed);
        policy.record_latency(place, self.clock().saturating_sub(start).as_nanos() as u64);
        outcome
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn policy(mode: Mode) -> ReadPolicy {
        let load =
            |(reads, latency_ns): (u64, u64)| Load { reads: reads.into(), latency_ns: latency_ns.into() };
        let loads = [(9, 100_000), (0, 900_000), (1, 200_000)].map(load).into();
        ReadPolicy { preferred: None, prefers_local: false, mode, loads }
    }

    #[test]
    fn load_and_latency_choose() {
        let modes = [Mode::LowestLatency, Mode::FewestReads, Mode::LatencyTimesReads];
        assert_eq!(modes.map(|mode| policy(mode).by_mode(&[0; 16], Members::first(3))), [0, 1, 2].map(Some));
    }

    #[test]
    fn a_slow_brick_is_tried_again() {
        let policy = policy(Mode::LowestLatency);
        (0..1000).for_each(|_| policy.record_latency(0, 100_000));
        assert_eq!(policy.by_mode(&[0; 16], Members::first(2)), Some(1));
    }
}
