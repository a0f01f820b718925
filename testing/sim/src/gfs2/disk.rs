//! The shared disk, with a volatile write cache for each node.
//!
//! Every node sees a write once it has completed. It becomes durable when its node flushes, or when another
//! mount reads or writes the block. Until then, a power cut of its node may undo it, block by block.

use rustc_hash::FxHashMap;

use super::image::{Content, Image};
use crate::rng::Rng;

/// The origin of a request: a mount, by its number, and the node that it runs on.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Initiator {
    pub node: usize,
    pub mount: u64,
}

/// The change that a request makes at its offset.
#[derive(Debug)]
pub enum Change {
    Write(Vec<u8>),
    /// Zeroes this many bytes.
    Discard(u64),
}

#[derive(Debug)]
struct Request {
    number: u64,
    by: Initiator,
    offset: u64,
    change: Change,
}

/// The writes of one mount to one block that are not durable yet.
#[derive(Debug)]
struct Volatile {
    by: Initiator,
    /// For each write in order, the disk's `counter` at its completion, and the content that it replaced.
    replaced: Vec<(u64, Content)>,
}

#[derive(Debug)]
pub struct Disk {
    /// What a read returns.
    image: Image,
    in_flight: Vec<Request>,
    volatile: FxHashMap<u64, Volatile>,
    /// Numbers submissions and completions.
    counter: u64,
}

impl Change {
    pub fn length(&self) -> u64 {
        match self {
            Self::Write(bytes) => bytes.len() as u64,
            Self::Discard(length) => *length,
        }
    }
}

impl Disk {
    pub fn new(image: Image) -> Self {
        Self { image, in_flight: Vec::new(), volatile: FxHashMap::default(), counter: 0 }
    }

    pub fn image(&self) -> &Image {
        &self.image
    }

    /// Enlarges the disk, as the administrator of a storage array does.
    pub fn extend(&mut self, bytes: u64) {
        self.image.extend(bytes);
    }

    pub fn read(&mut self, by: Initiator, into: &mut [u8], offset: u64) {
        for addr in self.image.blocks(offset, into.len() as u64) {
            if self.volatile.get(&addr).is_some_and(|volatile| volatile.by != by) {
                self.volatile.remove(&addr);
            }
        }
        self.image.read(into, offset);
    }

    /// Starts a change, and returns its number for `complete`.
    pub fn submit(&mut self, by: Initiator, offset: u64, change: Change) -> u64 {
        self.counter += 1;
        self.in_flight.push(Request { number: self.counter, by, offset, change });
        self.counter
    }

    /// Applies a change, unless `complete_all` has done so. Returns whether it was still in flight.
    pub fn complete(&mut self, number: u64) -> bool {
        let index = self.in_flight.iter().position(|request| request.number == number);
        index.map(|index| self.in_flight.remove(index)).map(|request| self.apply(&request)).is_some()
    }

    /// Applies all changes that a node has in flight. The disk does not stop when their threads do.
    pub fn complete_all(&mut self, node: usize) {
        let requests: Vec<Request> =
            self.in_flight.extract_if(.., |request| request.by.node == node).collect();
        requests.iter().for_each(|request| self.apply(request));
    }

    fn apply(&mut self, request: &Request) {
        self.counter += 1;
        let by = request.by;
        let blocks = self.image.blocks(request.offset, request.change.length());
        for addr in blocks {
            let before = self.image.content(addr);
            if matches!(request.change, Change::Discard(_)) {
                if before.is_empty() {
                    continue;
                }
                self.image.set_content(addr, Content::default());
            }
            let volatile = self.volatile.entry(addr).or_insert(Volatile { by, replaced: Vec::new() });
            if std::mem::replace(&mut volatile.by, by) != by {
                volatile.replaced.clear();
            }
            volatile.replaced.push((self.counter, before));
        }
        if let Change::Write(bytes) = &request.change {
            self.image.write(bytes, request.offset);
        }
    }

    /// Returns a mark for `end_flush`: a flush covers only the writes that completed before it began.
    pub fn begin_flush(&self) -> u64 {
        self.counter
    }

    pub fn end_flush(&mut self, node: usize, mark: u64) {
        self.volatile.retain(|_, volatile| {
            volatile.replaced.retain(|(completed, _)| volatile.by.node != node || *completed > mark);
            !volatile.replaced.is_empty()
        });
    }

    /// Loses a random part of a node's volatile writes, and returns the addresses of the affected blocks.
    pub fn cut_power(&mut self, node: usize, rng: &mut Rng) -> Vec<u64> {
        self.complete_all(node);
        let loss_percent = rng.pick(&[10, 50, 50, 100]);
        let mut lost: Vec<(u64, Volatile)> =
            self.volatile.extract_if(|_, volatile| volatile.by.node == node).collect();
        lost.sort_by_key(|(addr, _)| *addr);
        lost.retain(|_| rng.chance(loss_percent));
        for (addr, volatile) in &mut lost {
            let index = rng.below(volatile.replaced.len() as u64) as usize;
            self.image.set_content(*addr, volatile.replaced.swap_remove(index).1);
        }
        lost.into_iter().map(|(addr, _)| addr).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    const ONE: Initiator = Initiator { node: 1, mount: 1 };
    const TWO: Initiator = Initiator { node: 2, mount: 2 };

    fn write(disk: &mut Disk, block: u64, value: u8) {
        let number = disk.submit(ONE, block * 512, Change::Write(vec![value; 512]));
        assert!(disk.complete(number));
    }

    #[test]
    fn a_power_cut_loses_only_what_is_neither_flushed_nor_seen_by_others() {
        let outcomes = (0..100).map(|seed| {
            let mut disk = Disk::new(Image::new(512, 2048));
            write(&mut disk, 0, 1);
            let mark = disk.begin_flush();
            write(&mut disk, 0, 2);
            write(&mut disk, 1, 3);
            write(&mut disk, 2, 4);
            disk.end_flush(1, mark);
            disk.end_flush(2, disk.begin_flush());
            disk.read(TWO, &mut [0], 1024);
            disk.cut_power(1, &mut Rng::new(seed, 0));
            [0, 1, 2].map(|addr| disk.image().content(addr).first().copied().unwrap_or(0))
        });
        assert_eq!(outcomes.collect::<BTreeSet<_>>(), [[1, 0, 4], [1, 3, 4], [2, 0, 4], [2, 3, 4]].into());
    }
}
