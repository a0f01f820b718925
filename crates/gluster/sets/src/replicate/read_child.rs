//! Selects the brick to read from among the good copies (`afr_read_subvol_select_by_policy`).

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};

use gluster_format::Gfid;
use gluster_format::volfile::Volume;

use super::Replicate;
use super::Replies;
use crate::brick_set::BrickSet;
use crate::inode::{Inode, Readable};
use crate::operation::Aspect;
use crate::state::TranslatorState;
use crate::transport::Transport;

/// Upstream's mount gets a larger read as several at once, which `read-hash-mode` 3 spreads over the bricks.
const UPSTREAM_READ_BYTES: usize = 128 << 10;

/// The values of `read-hash-mode`: the policy that chooses the replica to read from.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum ReadHashMode {
    /// 0: the first brick with a good copy.
    First,
    /// 1 and 2: by a hash of the gfid XORed with this salt. In mode 2 each client has its own.
    Hash(Gfid),
    /// 3: the fewest reads in flight.
    FewestReads,
    /// 4: the lowest latency.
    LowestLatency,
    /// 5: the lowest product of both.
    LatencyTimesReads,
}

#[derive(Debug, Default)]
struct Load {
    reads: AtomicU64,
    /// A moving average of the reads' round-trip times.
    latency_ns: AtomicU64,
    /// The set's latest read went to this brick, and was larger than [`UPSTREAM_READ_BYTES`].
    had_large_read: AtomicBool,
}

#[derive(Debug)]
pub(super) struct ReadPolicy {
    /// The replica chosen with `read-subvolume-index` or `read-subvolume`.
    preferred: Option<usize>,
    /// `choose-local`: prefer a brick on this machine.
    prefers_local: bool,
    mode: ReadHashMode,
    loads: Vec<Load>,
}

impl ReadPolicy {
    pub fn new(options: &Volume, bricks: usize, transport: &dyn Transport) -> Self {
        let by_index = options.get("read-subvolume-index").and_then(|index| index.parse().ok());
        let by_name = options.subvolumes.iter().position(|name| options.get("read-subvolume") == Some(name));
        Self {
            preferred: by_index.or(by_name).filter(|replica| *replica < bricks),
            prefers_local: options.flag("choose-local").unwrap_or(true),
            mode: match options.get("read-hash-mode") {
                Some("0") => ReadHashMode::First,
                Some("2") => ReadHashMode::Hash(transport.new_gfid()),
                Some("3") => ReadHashMode::FewestReads,
                Some("4") => ReadHashMode::LowestLatency,
                Some("5") => ReadHashMode::LatencyTimesReads,
                _ => ReadHashMode::Hash(Gfid::default()),
            },
            loads: (0..bricks).map(|_| Load::default()).collect(),
        }
    }

    fn by_mode(&self, gfid: &Gfid, among: BrickSet) -> Option<usize> {
        among.iter().min_by_key(|replica| {
            let Load { reads, latency_ns, had_large_read } = &self.loads[*replica];
            match self.mode {
                ReadHashMode::First => 0,
                ReadHashMode::Hash(salt) => {
                    let hash = super_fast_hash(&std::array::from_fn(|at| gfid[at] ^ salt[at]));
                    u64::from(hash as usize % self.loads.len() != *replica)
                }
                ReadHashMode::FewestReads => {
                    2 * reads.load(Relaxed) + u64::from(had_large_read.load(Relaxed))
                }
                ReadHashMode::LowestLatency => latency_ns.load(Relaxed),
                ReadHashMode::LatencyTimesReads => {
                    latency_ns.load(Relaxed).saturating_mul(reads.load(Relaxed) + 1)
                }
            }
        })
    }

    fn record_size(&self, replica: usize, bytes: usize) {
        for (other, load) in self.loads.iter().enumerate() {
            load.had_large_read.store(other == replica && bytes > UPSTREAM_READ_BYTES, Relaxed);
        }
    }

    fn record_latency(&self, replica: usize, sample_ns: u64) {
        for (other, load) in self.loads.iter().enumerate() {
            let old = load.latency_ns.load(Relaxed);
            // The other bricks' estimates decay, so that a brick that was slow once is tried again.
            let new = if other == replica { old - old / 4 + sample_ns / 4 } else { old - old / 256 };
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
const fn narrow(members: BrickSet, preferred: BrickSet) -> BrickSet {
    if members.intersection(preferred).is_empty() { members } else { members.intersection(preferred) }
}

impl Replicate {
    /// The bricks that may serve a read. Empty means that the read must fail.
    pub(super) fn read_candidates(&self, inode: &Inode, readable: Readable, aspect: Aspect) -> BrickSet {
        let good = if aspect == Aspect::Metadata { readable.metadata } else { readable.data };
        if !good.is_empty() {
            good
        } else if inode.is_directory()
            && aspect == Aspect::Data
            && self.up() == self.all()
            && self.is_of_current_epoch(&readable)
        {
            // The directory's entries are about to be merged. Until then, list any brick's, as upstream does.
            self.all()
        } else {
            self.split_brain_choice(&inode.gfid).map_or(BrickSet::NONE, BrickSet::one)
        }
    }

    /// The bricks in `members` that run on this machine, or all of them if none does.
    pub(super) fn nearest_bricks(&self, members: BrickSet) -> BrickSet {
        narrow(members, members.filter(|at| self.transport.is_local(self.bricks[*at].number)))
    }

    pub(super) fn describe_read_policy(&self, state: &mut TranslatorState) {
        let policy = &self.read_policy;
        let is_local =
            |replica: &usize| policy.prefers_local && self.transport.is_local(self.bricks[*replica].number);
        let preferred = policy.preferred.or_else(|| self.data_bricks().iter().find(is_local));
        state.add("read_child", preferred.map_or(-1, |replica| replica as isize));
        let mode: u8 = match policy.mode {
            ReadHashMode::First => 0,
            ReadHashMode::Hash(salt) if salt == Gfid::default() => 1,
            ReadHashMode::Hash(_) => 2,
            ReadHashMode::FewestReads => 3,
            ReadHashMode::LowestLatency => 4,
            ReadHashMode::LatencyTimesReads => 5,
        };
        state.add("read-hash-mode", mode);
    }

    pub(super) fn read_child(&self, gfid: &Gfid, candidates: BrickSet, readable: Readable) -> Option<usize> {
        let policy = &self.read_policy;
        let among = narrow(candidates, self.data_bricks());
        // Replies carry attributes, so prefer a brick with both good data and good metadata.
        let among = narrow(among, readable.data.intersection(readable.metadata));
        let among = narrow(among, policy.preferred.map_or(BrickSet::NONE, BrickSet::one));
        policy.by_mode(gfid, if policy.prefers_local { self.nearest_bricks(among) } else { among })
    }

    /// Awaits a read from one brick, and records its load and latency if the read policy uses them.
    pub(super) async fn measured_read(&self, replica: usize, read: impl Future<Output = Replies>) -> Replies {
        let policy = &self.read_policy;
        if matches!(policy.mode, ReadHashMode::First | ReadHashMode::Hash(_)) {
            return read.await;
        }
        let start = self.clock();
        policy.loads[replica].reads.fetch_add(1, Relaxed);
        let outcome = read.await;
        policy.loads[replica].reads.fetch_sub(1, Relaxed);
        policy.record_size(replica, outcome.successes().map(|(_, reply)| reply.record.len()).sum());
        policy.record_latency(replica, self.clock().saturating_sub(start).as_nanos() as u64);
        outcome
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn policy(mode: ReadHashMode) -> ReadPolicy {
        let load = |(reads, latency_ns): (u64, u64)| Load {
            reads: reads.into(),
            latency_ns: latency_ns.into(),
            ..Load::default()
        };
        let loads = [(9, 100_000), (0, 900_000), (1, 200_000)].map(load).into();
        ReadPolicy { preferred: None, prefers_local: false, mode, loads }
    }

    #[test]
    fn modes_choose_by_load_and_latency() {
        let modes = [ReadHashMode::LowestLatency, ReadHashMode::FewestReads, ReadHashMode::LatencyTimesReads];
        assert_eq!(modes.map(|mode| policy(mode).by_mode(&[0; 16], BrickSet::first(3))), [0, 1, 2].map(Some));
    }

    #[test]
    fn only_large_reads_alternate_between_equally_busy_bricks() {
        let policy = policy(ReadHashMode::FewestReads);
        policy.loads[1].reads.store(1, Relaxed);
        for (bytes, next) in [(1 << 20, 2), (4096, 1)] {
            policy.record_size(1, bytes);
            assert_eq!(policy.by_mode(&[0; 16], BrickSet::first(3)), Some(next));
        }
    }

    #[test]
    fn a_slow_brick_is_tried_again() {
        let policy = policy(ReadHashMode::LowestLatency);
        (0..1000).for_each(|_| policy.record_latency(0, 100_000));
        assert_eq!(policy.by_mode(&[0; 16], BrickSet::first(2)), Some(1));
    }
}
