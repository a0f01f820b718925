//! Seeded damage to a file system's metadata, as bad memory, bad disks and careless commands cause it.

use std::collections::BTreeMap;

use block::Device;
use fastrand::Rng;
use gfs2_format::dinode::{DINODE_BYTES, Dinode, Flags};
use gfs2_format::{BlockKind, SUPERBLOCK_OFFSET};
use gfs2_reader::Reader;

use crate::disk::Disk;

const SECTOR_BYTES: usize = 512;

/// A disk's blocks by their kind. Each kind is damaged equally often, however few blocks it has.
pub struct Targets {
    block_bytes: usize,
    kinds: Vec<(&'static str, Vec<u64>)>,
}

impl Targets {
    pub fn of(disk: &Disk) -> anyhow::Result<Self> {
        let reader = Reader::new(disk)?;
        let mut kinds: BTreeMap<&'static str, Vec<u64>> = BTreeMap::new();
        for (_, inum) in
            reader.names(&reader.system_file("jindex")?)?.iter().filter(|(name, _)| name.starts_with('j'))
        {
            let content = reader.content_blocks(&reader.inode(inum.addr.get())?)?;
            kinds.entry("journal").or_default().extend(content.iter().map(|(_, addr)| addr));
        }
        let mut journals = kinds["journal"].clone();
        journals.sort_unstable();
        let first = SUPERBLOCK_OFFSET >> reader.geometry.block.shift();
        for addr in first..reader.device_blocks() {
            let block = reader.block(addr)?;
            let dinode = Dinode::from_block(&block)?;
            let is_in_journal = journals.binary_search(&addr).is_ok();
            let name = match BlockKind::of(&block) {
                None => continue,
                Some(BlockKind::LogHeader) => continue,
                Some(_) if is_in_journal => "journal's transaction",
                Some(BlockKind::Dinode) if dinode.flags().contains(Flags::SYSTEM) => "system inode",
                Some(BlockKind::Dinode) if dinode.is_directory() => "directory's inode",
                Some(BlockKind::Dinode) if !dinode.is_stuffed() => "large file's inode",
                Some(kind) => kind.name(),
            };
            kinds.entry(name).or_default().push(addr);
        }
        Ok(Self { block_bytes: reader.geometry.block.bytes(), kinds: kinds.into_iter().collect() })
    }

    fn pick(&self, rng: &mut Rng) -> (&'static str, u64) {
        let (name, blocks) = &self.kinds[rng.usize(..self.kinds.len())];
        (name, blocks[rng.usize(..blocks.len())])
    }

    /// Damages one place, or now and then several, and describes each.
    pub fn damage(&self, disk: &Disk, seed: u64) -> anyhow::Result<Vec<String>> {
        let mut rng = Rng::with_seed(seed);
        let count = [1, 1, 1, 1, 1, 2, 2, 3, 5, 12][rng.usize(..10)];
        (0..count).map(|_| self.damage_one(disk, &mut rng)).collect()
    }

    fn damage_one(&self, disk: &Disk, rng: &mut Rng) -> anyhow::Result<String> {
        let read = |addr: u64| {
            let mut block = vec![0; self.block_bytes];
            disk.read_at(&mut block, addr * self.block_bytes as u64).map(|()| block)
        };
        let (name, addr) = self.pick(rng);
        let mut block = read(addr)?;
        // Most of a block is zeros that nothing reads.
        let used = Vec::from_iter((0..block.len()).filter(|at| block[*at] != 0));
        let at = if used.is_empty() || rng.u8(..4) == 0 {
            rng.usize(..DINODE_BYTES)
        } else {
            used[rng.usize(..used.len())]
        };
        let what = match rng.u8(..16) {
            0..4 => {
                block[at] ^= 1 << rng.u8(..8);
                format!("a bit of byte {at}")
            }
            choice @ 4..8 => {
                let width = 1 << rng.u8(..5);
                block[at / width * width..][..width].fill_with(|| if choice < 6 { 0 } else { rng.u8(..) });
                format!("{width} {} bytes at {at}", if choice < 6 { "zero" } else { "random" })
            }
            8..11 => {
                let is_pointer = |word: &[u8]| {
                    (17..1 << 20).contains(&word.iter().fold(0, |sum, byte| sum << 8 | u64::from(*byte)))
                };
                let pointers =
                    Vec::from_iter((0..block.len()).step_by(8).filter(|at| is_pointer(&block[*at..][..8])));
                let at = rng.choice(pointers).unwrap_or(at / 8 * 8);
                // A file's data often follows its inode.
                let target = self.pick(rng).1 + rng.u64(..2);
                block[at..][..8].copy_from_slice(&target.to_be_bytes());
                format!("a pointer at {at} to {target}")
            }
            11 => {
                block[at / SECTOR_BYTES * SECTOR_BYTES..][..SECTOR_BYTES].fill_with(|| rng.u8(..));
                format!("a random sector at {at}")
            }
            12 => {
                let (kind, source) = self.pick(rng);
                block = read(source)?;
                format!("a copy of {kind} {source}")
            }
            choice => {
                let blocks = if choice == 15 { rng.usize(2..64) } else { 1 };
                block = vec![
                    0;
                    (blocks * self.block_bytes)
                        .min((disk.size_bytes() - addr * self.block_bytes as u64) as usize)
                ];
                format!("{blocks} zeroed blocks")
            }
        };
        disk.write_at(&block, addr * self.block_bytes as u64)?;
        Ok(format!("{name} {addr}: {what}"))
    }
}
