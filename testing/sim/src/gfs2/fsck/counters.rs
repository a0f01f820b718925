//! Compares the bitmaps and the counters of resource groups, statfs and quotas with the reachable blocks.

use gfs2_format::HEADER_BYTES;
use gfs2_format::quota::{Quota, QuotaChange, QuotaId, StatfsChange};
use gfs2_format::resource_group::{self, BlockState, RgrpHeader, RindexEntry};
use gfs2_tools::reader::Inode;
use zerocopy::FromBytes;

use super::{Census, Checked, Damage, expect_equal};
use crate::gfs2::template::{QUOTA_BASE, USERS};

/// The numbers of all blocks, free blocks and dinodes.
type Counts = [i64; 3];

impl Census<'_> {
    pub(super) fn check_allocation(&self, mut leaked_blocks_max: u64) -> Checked {
        let rindex = self.reader.read_prefix(&self.reader.system_file("rindex")?, u64::MAX)?;
        let groups = <[RindexEntry]>::ref_from_bytes(&rindex)
            .map_err(|_| Damage("rindex has a partial entry".to_owned()))?;
        let mut counted = [0; 3];
        let mut owned: usize = 0;
        for group in groups {
            group
                .check(&self.reader.geometry, self.reader.device_blocks())
                .map_err(|why| Damage(why.to_string()))?;
            add(&mut counted, self.check_group(group, &mut leaked_blocks_max)?);
            owned += count_owned(&self.owners[group.data0.get() as usize..group.end() as usize]);
        }
        expect_equal(0, "the number of owned blocks in resource groups", owned, count_owned(&self.owners))?;
        let statfs = self.reader.system_file("statfs")?;
        let mut recorded = [0; 3];
        for file in self.per_node_files("statfs_change")?.iter().chain([&statfs]) {
            let (change, _) = StatfsChange::read_from_prefix(&file.body).expect("a dinode block has room");
            add(&mut recorded, [change.total.get(), change.free.get(), change.dinodes.get()]);
        }
        expect_equal(statfs.addr, "statfs (total, free, dinodes)", recorded, counted)
    }

    fn check_group(&self, group: &RindexEntry, leaked_blocks_max: &mut u64) -> Checked<Counts> {
        let (mut free, mut dinodes): (u32, u32) = (0, 0);
        for index in 0..group.length.get() {
            let block = self.reader.block(group.addr.get() + u64::from(index))?;
            let (first, bytes) = group.bitmap_part(index, &self.reader.geometry);
            let bitmap = &block[bytes];
            for (pair, addr) in (0..bitmap.len() as u32 * resource_group::BLOCKS_PER_BYTE).zip(first..) {
                let recorded = resource_group::state(bitmap, pair);
                let actual = match self.owners[addr as usize] {
                    0 => BlockState::Free,
                    owner if owner == addr => BlockState::Dinode,
                    _ => BlockState::Used,
                };
                match (recorded, actual) {
                    _ if recorded == actual => {}
                    (BlockState::Used, BlockState::Free) if *leaked_blocks_max > 0 => *leaked_blocks_max -= 1,
                    _ => expect_equal(addr, "the state in the bitmap", recorded, actual)?,
                }
                free += u32::from(recorded == BlockState::Free);
                dinodes += u32::from(recorded == BlockState::Dinode);
            }
        }
        let (addr, block) = (group.addr.get(), self.reader.block(group.addr.get())?);
        let header =
            RgrpHeader::check(&block, group).map_err(|why| Damage(format!("block {addr}: {why}")))?;
        expect_equal(addr, "rg_free", header.free.get(), free)?;
        expect_equal(addr, "rg_dinodes", header.dinodes.get(), dinodes)?;
        Ok([group.data.get(), free, dinodes].map(i64::from))
    }

    fn per_node_files(&self, prefix: &str) -> Checked<Vec<Inode>> {
        let names = self.reader.names(&self.reader.system_file("per_node")?)?.into_iter();
        names
            .filter(|(name, _)| name.starts_with(prefix))
            .map(|(_, inum)| Ok(self.reader.inode(inum.addr.get())?))
            .collect()
    }

    /// Compares each user's and group's blocks with the `quota` file plus the nodes' unsynced changes.
    pub(super) fn check_quotas(&self) -> Checked {
        let mut changes: Vec<QuotaChange> = Vec::new();
        for file in self.per_node_files("quota_change")? {
            // The few IDs of the workload get records in the first block.
            let block = self.reader.content(&file, 0)?;
            let records = block[HEADER_BYTES..].chunks_exact(size_of::<QuotaChange>());
            changes.extend(records.filter_map(|record| QuotaChange::read_from_bytes(record).ok()));
        }
        let file = self.reader.system_file("quota")?;
        for id in USERS.into_iter().flat_map(|user| [QuotaId::User(user), QuotaId::Group(user)]) {
            let record = self.reader.bytes(&file, id.offset(), size_of::<Quota>())?;
            let synced = Quota::read_from_bytes(&record).map_or(0, |quota| quota.value.get());
            let unsynced: i64 = changes
                .iter()
                .filter(|change| change.quota_id() == id)
                .map(|change| change.change.get())
                .sum();
            let owned = self.inodes.values().filter(|(dinode, _)| {
                id == QuotaId::User(dinode.uid.get()) || id == QuotaId::Group(dinode.gid.get())
            });
            let blocks: u64 = owned.map(|(dinode, _)| dinode.blocks.get()).sum();
            let usage = synced + unsynced - QUOTA_BASE as i64;
            expect_equal(file.addr, &format!("the usage of {id:?}"), usage, blocks as i64)?;
        }
        Ok(())
    }
}

fn add(sum: &mut Counts, more: Counts) {
    sum.iter_mut().zip(more).for_each(|(sum, more)| *sum += more);
}

fn count_owned(owners: &[u64]) -> usize {
    owners.iter().filter(|owner| **owner != 0).count()
}
