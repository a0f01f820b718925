//! The names and xattrs of sharded files on the bricks.

use std::ops::Range;

use gluster_format::Gfid;
use gluster_format::dict::{Dict, Value};
use gluster_format::shard::FILE_SIZE;
use gluster_sets::inode::RequestedXattrs;
use gluster_sets::shard_names::{BLOCK_SIZE, BLOCK_SIZE_MAX};
use uuid::Uuid;

pub(super) const FILE_SIZE_MAX: u64 = i64::MAX as u64;

pub(super) fn marker_name(file: Gfid) -> String {
    Uuid::from_bytes(file).to_string()
}

pub(super) fn shard_name(file: Gfid, index: u64) -> String {
    format!("{}.{index}", Uuid::from_bytes(file))
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Geometry {
    pub block_size: u64,
    /// The largest size that a replica records. A smaller one has missed an interrupted or unsynced change.
    pub size: u64,
    /// The size that all replicas are known to record at least.
    pub agreed_size: u64,
    pub blocks: u64,
    /// How often data beyond the size has been cut off. A write that takes no lock may be that data, if it has
    /// relied on a size from before the count rose. It is the second counter of [`FILE_SIZE`], which upstream ignores.
    pub cuts: u64,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub(super) enum Damage {
    #[error("{0} is missing")]
    Missing(&'static str),
    #[error("{0} is invalid")]
    Invalid(&'static str),
}

fn words<const N: usize>(key: &'static str, value: &[u8]) -> Result<[u64; N], Damage> {
    let (words, []) = value.as_chunks() else { return Err(Damage::Invalid(key)) };
    Ok(<[[u8; 8]; N]>::try_from(words).or(Err(Damage::Invalid(key)))?.map(u64::from_be_bytes))
}

impl Geometry {
    pub const fn new(block_size: u64, size: u64) -> Self {
        Self { block_size, size, agreed_size: size, blocks: 0, cuts: 0 }
    }

    /// Decodes a regular file's xattrs. Returns `None` if it has none, because it was created while sharding was
    /// off. A replica without them does not count, since self-heal creates a file before it copies the xattrs.
    pub fn decode(xattrs: &RequestedXattrs, block_size_min: u64) -> Result<Option<Self>, Damage> {
        let mut block_size: Option<u64> = None;
        for value in xattrs.values(BLOCK_SIZE).filter_map(|(_, value)| value) {
            let [size] = words(BLOCK_SIZE, value)?;
            if !(block_size_min..=BLOCK_SIZE_MAX).contains(&size) || *block_size.get_or_insert(size) != size {
                return Err(Damage::Invalid(BLOCK_SIZE));
            }
        }
        let mut largest: Option<(u64, u64)> = None;
        let mut cuts: u64 = 0;
        let mut agreed_size: u64 = if xattrs.is_complete() { u64::MAX } else { 0 };
        for (_, value) in xattrs.values(FILE_SIZE) {
            let found = value.map(|value| words(FILE_SIZE, value)).transpose()?;
            // Upstream's count of blocks can drift below zero.
            largest = largest.max(found.map(|[size, _, blocks, _]| (size, (blocks as i64).max(0) as u64)));
            agreed_size = agreed_size.min(found.map_or(0, |[size, ..]| size));
            cuts = cuts.max(found.map_or(0, |[_, cuts, ..]| cuts));
        }
        match (block_size, largest) {
            (None, None) => Ok(None),
            (None, Some(_)) => Err(Damage::Missing(BLOCK_SIZE)),
            (Some(_), None) => Err(Damage::Missing(FILE_SIZE)),
            (Some(_), Some((size, _))) if size > FILE_SIZE_MAX => Err(Damage::Invalid(FILE_SIZE)),
            (Some(block_size), Some((size, blocks))) => {
                Ok(Some(Self { block_size, size, agreed_size, blocks, cuts }))
            }
        }
    }

    pub const fn counters(&self) -> [u64; 4] {
        [self.size, self.cuts, self.blocks, 0]
    }

    /// The xdata that gives a new file these xattrs.
    pub fn xdata(&self) -> Dict<'static> {
        let counters: Vec<u8> = self.counters().into_iter().flat_map(u64::to_be_bytes).collect();
        let values: [(&str, Vec<u8>); 2] =
            [(BLOCK_SIZE, self.block_size.to_be_bytes().into()), (FILE_SIZE, counters)];
        values.into_iter().map(|(key, value)| (key.as_bytes(), Value::Binary(value.into()))).collect()
    }

    /// The indices of the shards that may exist. The last may be empty.
    pub const fn shards(&self) -> Range<u64> {
        1..self.size / self.block_size + 1
    }
}

/// The part of a byte range that lies in one block.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Piece {
    pub index: u64,
    /// The offset in the block.
    pub offset: u64,
    pub length: u64,
    /// The offset in the range.
    pub position: u64,
}

impl Piece {
    /// The part of `range` in block `index`, which must overlap it.
    pub fn of(range: &Range<u64>, block_size: u64, index: u64) -> Self {
        let block = index * block_size;
        let start = range.start.max(block);
        let end = range.end.min(block + block_size);
        Self { index, offset: start - block, length: end - start, position: start - range.start }
    }

    pub const fn end(&self) -> u64 {
        self.offset + self.length
    }
}

/// The indices of the blocks that overlap a byte range.
pub(super) fn indices(range: &Range<u64>, block_size: u64) -> Range<u64> {
    if range.is_empty() { 0..0 } else { range.start / block_size..range.end.div_ceil(block_size) }
}

pub(super) fn pieces(range: Range<u64>, block_size: u64) -> impl Iterator<Item = Piece> {
    indices(&range, block_size).map(move |index| Piece::of(&range, block_size, index))
}

#[cfg(test)]
mod tests {
    use gluster_sets::shard_names::{BLOCK_SIZE_MIN, XATTRS};

    use super::*;

    const MIB: u64 = 1 << 20;

    fn decode(replicas: &[Dict<'static>], is_complete: bool) -> Result<Option<Geometry>, Damage> {
        let xattrs = RequestedXattrs::new(&XATTRS, replicas.iter().enumerate(), is_complete);
        Geometry::decode(&xattrs, BLOCK_SIZE_MIN)
    }

    fn with(key: &'static str, value: Option<&[u8]>) -> Dict<'static> {
        let mut xdata = Geometry::new(4 * MIB, 1).xdata();
        xdata.pairs.retain(|(other, _)| **other != *key.as_bytes());
        value.into_iter().for_each(|value| xdata.push(key.as_bytes(), Value::Binary(value.to_vec().into())));
        xdata
    }

    #[test]
    fn replicas_that_differ_give_the_largest_size_and_agree_on_the_smallest() {
        let [short, long] = [5, 9].map(|size| Geometry::new(4 * MIB, size).xdata());
        let sizes = |replicas: &[Dict<'static>], is_complete| {
            decode(replicas, is_complete).unwrap().map(|found| (found.size, found.agreed_size))
        };
        assert_eq!(sizes(&[short, long.clone()], true), Some((9, 5)));
        assert_eq!(sizes(&[long.clone(), Dict::default()], true), Some((9, 0)));
        assert_eq!(sizes(&[long], false), Some((9, 0)));
        assert_eq!(sizes(&[Dict::default()], true), None);
    }

    #[test]
    fn damaged_xattrs_are_named() {
        for (key, value, damage) in [
            (BLOCK_SIZE, None, Damage::Missing(BLOCK_SIZE)),
            (FILE_SIZE, None, Damage::Missing(FILE_SIZE)),
            (BLOCK_SIZE, Some(&[0; 8][..]), Damage::Invalid(BLOCK_SIZE)),
            (BLOCK_SIZE, Some(&[0xff; 8]), Damage::Invalid(BLOCK_SIZE)),
            (BLOCK_SIZE, Some(&[1; 3]), Damage::Invalid(BLOCK_SIZE)),
            (FILE_SIZE, Some(&[0; 33]), Damage::Invalid(FILE_SIZE)),
            (FILE_SIZE, Some(&[0xff; 32]), Damage::Invalid(FILE_SIZE)),
        ] {
            assert_eq!(decode(&[with(key, value)], true), Err(damage));
        }
        let conflicting = [4, 8].map(|size| Geometry::new(size * MIB, 0).xdata());
        assert_eq!(decode(&conflicting, true), Err(Damage::Invalid(BLOCK_SIZE)));
    }

    #[test]
    fn a_range_is_split_at_the_blocks_boundaries() {
        let split = |range| {
            pieces(range, 10).map(|it| (it.index, it.offset, it.length, it.position)).collect::<Vec<_>>()
        };
        assert_eq!(split(7..31), [(0, 7, 3, 0), (1, 0, 10, 3), (2, 0, 10, 13), (3, 0, 1, 23)]);
        assert_eq!(split(10..20), [(1, 0, 10, 0)]);
        assert_eq!(split(15..15), []);
    }
}
