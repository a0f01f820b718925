//! Where new resource groups lie: some space on a disk in equal parts, as gfs2-utils divides it.

use zerocopy::big_endian::{U32, U64};

use crate::geometry::BlockSize;
use crate::header::HEADER_BYTES;
use crate::resource_group::{BLOCKS_PER_BYTE, GroupHeader, IndexEntry};

/// `LGFS2_MIN_RGSIZE`.
pub const GROUP_MIB_MIN: u32 = 32;
/// `LGFS2_MAX_RGSIZE`.
pub const GROUP_MIB_MAX: u32 = 2048;

/// A striped disk: where resource groups should begin, so that they spread over all parts of it. In blocks; 0 and 0 for
/// any other disk.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Stripe {
    /// Of all parts together (`swidth`), a multiple of `unit`.
    pub width: u32,
    /// Of one part (`sunit`): each resource group begins on the part after the one before it.
    pub unit: u32,
}

impl Stripe {
    /// The first address from `addr` on at which a resource group may begin.
    pub fn begin(self, addr: u64) -> u64 {
        addr.next_multiple_of(u64::from(self.unit).max(1))
    }

    /// From one resource group to the next if it has at least `blocks`.
    pub fn distance(self, blocks: u64) -> u64 {
        blocks.next_multiple_of(u64::from(self.width).max(1)) + u64::from(self.unit)
    }
}

/// Why some space cannot be divided.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum Indivisible {
    /// There is too little.
    #[error("there is too little space for a resource group")]
    TooLittle,
    /// A resource group would be longer than allowed.
    #[error("Stripe width is larger than a resource group, which has {GROUP_MIB_MAX} MB at most")]
    StripeTooWide,
}

/// Resource groups of one length, one after the other.
#[derive(Clone, Copy, Debug, Default)]
pub struct Run {
    addr: u64,
    groups: u64,
    distance: u32,
    /// Blocks of header and bitmap.
    head: u32,
    data: u32,
}

impl Run {
    /// From this address on, so many blocks from one to the next.
    pub fn new(block: BlockSize, addr: u64, groups: u64, distance: u32) -> Self {
        let head = head_blocks(block, distance);
        // A bitmap ends with a whole byte. Where it needs one block less than there was room for, that block stays unused.
        let data = (distance - most_head_blocks(block, distance)) / BLOCKS_PER_BYTE * BLOCKS_PER_BYTE;
        Self { addr, groups, distance, head, data }
    }

    /// How many there are.
    pub fn groups(&self) -> u64 {
        self.groups
    }

    /// Blocks from one to the next.
    pub fn distance(&self) -> u32 {
        self.distance
    }

    /// Blocks that the bitmap of each tells of.
    pub fn data(&self) -> u32 {
        self.data
    }

    /// Where the next one would begin.
    pub fn end(&self) -> u64 {
        self.addr + self.groups * u64::from(self.distance)
    }

    /// What the file `rindex` says of one of them.
    pub fn entry(&self, index: u64) -> IndexEntry {
        let addr = self.addr + index * u64::from(self.distance);
        IndexEntry {
            addr: U64::new(addr),
            length: U32::new(self.head),
            pad: U32::ZERO,
            data0: U64::new(addr + u64::from(self.head)),
            data: U32::new(self.data),
            bitmap_bytes: U32::new(self.data / BLOCKS_PER_BYTE),
            reserved: [0; 64],
        }
    }
}

/// Blocks that the first block of a resource group tells of, and each further one.
fn told_of(block: BlockSize) -> (u32, u32) {
    let each = |head: usize| (block.bytes() - head) as u32 * BLOCKS_PER_BYTE;
    (each(size_of::<GroupHeader>()), each(HEADER_BYTES))
}

/// Blocks of header and bitmap that are set aside in a resource group of `distance` blocks.
fn most_head_blocks(block: BlockSize, distance: u32) -> u32 {
    let (first, more) = told_of(block);
    let mut further = 0;
    while first + more * further < (distance - further) / BLOCKS_PER_BYTE * BLOCKS_PER_BYTE {
        further += 1;
    }
    further + 1
}

/// Blocks of header and bitmap that it needs (`lgfs2_rgblocks2bitblocks`).
fn head_blocks(block: BlockSize, distance: u32) -> u32 {
    let (first, more) = told_of(block);
    let most = most_head_blocks(block, distance);
    let data = (distance - most) / BLOCKS_PER_BYTE * BLOCKS_PER_BYTE;
    let is_one_less_enough = most > 1 && first + more * (most - 2) >= data;
    most - u32::from(is_one_less_enough)
}

/// Length of a resource group with so many blocks for files (`lgfs2_rgsize_for_data`).
pub fn length_for(block: BlockSize, data: u64) -> u64 {
    let (first, more) = told_of(block);
    let data = data.next_multiple_of(u64::from(BLOCKS_PER_BYTE));
    let further = data.saturating_sub(u64::from(first)).div_ceil(u64::from(more));
    1 + further + data
}

/// Divides `space` blocks from `addr` on into groups of the wanted size or a little less, so that hardly anything is left over
/// (`lgfs2_rgrps_plan`). The groups of the second run are a step shorter than those of the first.
///
/// # Errors
/// Where there is no room for one, or the disk's stripes are too wide.
pub fn divide(
    block: BlockSize,
    stripe: Stripe,
    group_mib: u32,
    addr: u64,
    space: u64,
) -> Result<[Run; 2], Indivisible> {
    let in_blocks = |mib: u32| (u64::from(mib) << 20) >> block.shift();
    let (mut size, max) = (in_blocks(group_mib), in_blocks(GROUP_MIB_MAX));
    let mut length = stripe.distance(size);
    while length > max {
        // Aligned up it was too long.
        size = size.checked_sub(u64::from(stripe.width) + 1).ok_or(Indivisible::StripeTooWide)?;
        length = stripe.distance(size);
    }
    let mut groups = space / length;
    let mut shorter = 0;
    let step = u64::from(stripe.width).max(1);
    if space - groups * length > u64::from(stripe.width) {
        // There is room for one more if all give a little.
        groups += 1;
        while length > step && (length - step) * groups >= space {
            length -= step;
        }
        if length * groups >= space {
            shorter = (length * groups - space) / step + 1;
        }
    }
    if length <= step || shorter > groups {
        return Err(Indivisible::TooLittle);
    }
    // No longer than `GROUP_MIB_MAX`.
    let longer = Run::new(block, addr, groups - shorter, length as u32);
    let runs = [longer, Run::new(block, longer.end(), shorter, (length - step) as u32)];
    let has_room = runs.iter().all(|run| run.groups == 0 || run.data > 0);
    if has_room { Ok(runs) } else { Err(Indivisible::TooLittle) }
}
