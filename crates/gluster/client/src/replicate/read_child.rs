//! Which of the good copies is read (`afr_read_subvol_select_by_policy`).

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use gluster_format::Gfid;
use gluster_format::volfile::Volume;

use super::{Counter, Readable, Replicate};
use crate::inode::Inode;
use crate::members::Members;
use crate::port::Port;

/// `read-hash-mode`
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Mode {
    /// 0
    First,
    /// 1 and 2: a hash of the gfid, mixed with these bytes. In mode 2 they differ from client to client.
    Hash(Gfid),
    /// 3
    FewestReads,
    /// 4
    LowestLatency,
    /// 5
    LatencyTimesReads,
}

#[derive(Debug, Default)]
struct Load {
    /// Reads in flight.
    reads: AtomicU64,
    /// A moving average of their round trips.
    latency_ns: AtomicU64,
}

#[derive(Debug)]
pub(super) struct ReadPolicy {
    /// `read-subvolume-index` or `read-subvolume`.
    preferred: Option<usize>,
    /// `choose-local`
    prefers_local: bool,
    mode: Mode,
    /// By place.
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
            // The others' estimates decay, so that a brick that was slow once is tried again.
            let new = if other == place { old - old / 4 + sample_ns / 4 } else { old - old / 256 };
            load.latency_ns.store(new, Relaxed);
        }
    }
}

/// Paul Hsieh's hash, of 16 bytes. Upstream's clients choose by it too, so a file is in one brick's page cache only.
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

/// The `preferred` ones of `members`, or all if there are none.
const fn narrow(members: Members, preferred: Members) -> Members {
    if members.and(preferred).is_empty() { members } else { members.and(preferred) }
}

impl Replicate {
    /// The bricks that may serve a read; none if it has to fail.
    pub(super) fn read_candidates(&self, inode: &Inode, readable: Readable, counter: Counter) -> Members {
        let good = if counter == Counter::Metadata { readable.metadata } else { readable.data };
        if !good.is_empty() {
            good
        } else if inode.is_directory()
            && counter != Counter::Metadata
            && self.up() == self.all()
            && readable.epoch.0 == self.trust_epoch().0
        {
            // Its entries are about to be merged. Until then upstream lists those of any brick, too.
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

    /// The one of `candidates` to read from.
    pub(super) fn read_child(&self, gfid: &Gfid, candidates: Members, readable: Readable) -> Option<usize> {
        let policy = &self.read_policy;
        let among = narrow(candidates, self.with_contents());
        // Replies carry attributes, so a brick that is good in both respects is better.
        let among = narrow(among, readable.data.and(readable.metadata));
        let among = narrow(among, policy.preferred.map_or(Members::NONE, Members::one));
        policy.by_mode(gfid, if policy.prefers_local { self.nearest(among) } else { among })
    }

    /// Awaits a read from the brick at `place`, and records its load for the modes that go by that.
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
