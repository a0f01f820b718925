//! The model mount's worker threads, which read and change random blocks.

use std::collections::BTreeMap;

use cluster_engine::dlm::Mode;

use super::{Fs, Out, STATFS_BLOCK, lock_of};
use crate::gfs2::disk::{Change, Content, Io, IoResult};
use crate::world::{MS, S};

impl Fs {
    /// A worker thread of the simulated mount: runs random file system operations until an unmount is
    /// requested. The last worker performs the unmount.
    pub async fn work(self) {
        while !self.with(|state| state.should_unmount) {
            let (needs, pause) = self.with(|state| {
                let count = state.rng.pick(&[1, 1, 2, 3]);
                let needs = (0..count).map(|_| {
                    let mode = if state.rng.chance(60) { Mode::Ex } else { Mode::Pr };
                    (state.rng.below(state.blocks), mode)
                });
                let mut needs: BTreeMap<_, _> = needs.collect();
                if needs.contains_key(&STATFS_BLOCK) {
                    // Recovery needs the statfs lock, so a thread must not hold it while it waits for other
                    // locks.
                    needs.retain(|block, _| *block == STATFS_BLOCK);
                }
                (needs, state.rng.pick(&[MS, 50 * MS, 300 * MS, S]))
            });
            self.operate(needs.into_iter().collect()).await;
            if self.with(|state| state.rng.chance(20)) {
                self.commit().await;
            }
            let pause = self.with(|state| state.rng.within(0, pause));
            self.sleep(pause).await;
        }
        let is_last = self.with(|state| state.operations == 1);
        if is_last {
            // Whatever faults have occurred, every lock must still be obtainable.
            self.operate(vec![(STATFS_BLOCK, Mode::Ex)]).await;
            let all = self.with(|state| (1..state.blocks).map(|block| (block, Mode::Ex)).collect());
            self.operate(all).await;
        }
        self.with(|state| state.operations -= 1);
        if is_last {
            self.unmount().await;
        }
    }

    /// Runs one simulated file system operation: locks the blocks in `needs`, which must be sorted, then
    /// changes those locked in EX and reads the others.
    async fn operate(&self, needs: Vec<(u64, Mode)>) {
        for (block, mode) in &needs {
            self.acquire(lock_of(*block), *mode).await;
        }
        for (block, mode) in &needs {
            if *mode == Mode::Ex {
                self.change(*block).await;
            } else {
                self.read(*block).await;
            }
        }
        self.with(|state| state.out.push(Out::Done));
        for (block, _) in needs {
            self.release(lock_of(block));
        }
    }

    /// Reads a block through the simulated mount's cache. The caller must hold the block's inode lock.
    async fn read(&self, block: u64) -> Content {
        if !self.with(|state| state.cache.contains_key(&block)) {
            let IoResult::Block(content) = self.io(Io::Read(block)).await else { unreachable!() };
            // Another thread may have read and changed the block meanwhile.
            self.with(|state| _ = state.cache.entry(block).or_insert(content));
        }
        self.with(|state| {
            let content = state.cache[&block];
            if !state.changed.contains_key(&block) && !state.committed.contains_key(&block) {
                state.out.push(Out::Saw(block, content));
            }
            state.lvbs.insert(block, content);
            content
        })
    }

    /// Writes a new, unique value to a block through the simulated GFS2 mount's cache. The caller must hold
    /// the block's lock in EX mode.
    pub async fn change(&self, block: u64) {
        let before = self.read(block).await;
        self.with(|state| {
            state.latest_content += 1;
            let after = state.latest_content;
            state.changed.entry(block).or_insert(Change { before, after }).after = after;
            state.cache.insert(block, after);
            state.lvbs.insert(block, after);
        });
    }
}
