//! Plans the placement of new resource groups, dividing disk space in the same way as gfs2-utils.

use zerocopy::big_endian::{U32, U64};

use crate::geometry::BlockSize;
use crate::header::HEADER_BYTES;
use crate::resource_group::{BLOCKS_PER_BYTE, RgrpHeader, RindexEntry};

/// Minimum size of a resource group in MiB (`LGFS2_MIN_RGSIZE`).
pub const GROUP_MIB_MIN: u32 = 32;
/// Maximum size of a resource group in MiB (`LGFS2_MAX_RGSIZE`).
pub const GROUP_MIB_MAX: u32 = 2048;

/// RAID stripe geometry in blocks, used to spread resource group headers over all member disks. Both fields
/// are 0 for a device that is not striped.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Stripe {
    /// Width of a full stripe (`swidth`), a multiple of `unit`.
    pub width: u32,
    /// Size of one disk's chunk (`sunit`). Each resource group starts one disk later than its predecessor.
    pub unit: u32,
}

impl Stripe {
    /// Rounds `addr` up to the next address at which a resource group may start.
    pub fn align(self, addr: u64) -> u64 {
        addr.next_multiple_of(u64::from(self.unit).max(1))
    }

    /// Returns how many blocks apart resource groups of at least `blocks` blocks must start on a RAID: a
    /// whole number of stripes plus one chunk, so that each group starts on the next disk.
    pub fn distance(self, blocks: u64) -> u64 {
        blocks.next_multiple_of(u64::from(self.width).max(1)) + u64::from(self.unit)
    }
}

/// The reason why a range of blocks cannot be divided into resource groups.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum PlanError {
    /// The range is too small for even one resource group.
    #[error("there is too little space for a resource group")]
    TooLittleSpace,
    /// Stripe alignment would make a resource group exceed the maximum size.
    #[error("Stripe width is larger than a resource group, which has {GROUP_MIB_MAX} MB at most")]
    StripeTooWide,
}

/// A sequence of consecutive resource groups of equal size.
#[derive(Clone, Copy, Debug, Default)]
pub struct RgrpRun {
    addr: u64,
    groups: u64,
    distance: u32,
    /// Number of header and bitmap blocks in each resource group.
    header_blocks: u32,
    data: u32,
}

impl RgrpRun {
    /// Describes `groups` resource groups that start at `addr` and are `distance` blocks apart.
    pub fn new(block: BlockSize, addr: u64, groups: u64, distance: u32) -> Self {
        let header_blocks = header_blocks(block, distance);
        // The bitmap must end on a byte boundary. If it needs one block less than was reserved, that block
        // stays unused.
        let data = (distance - reserved_header_blocks(block, distance)) / BLOCKS_PER_BYTE * BLOCKS_PER_BYTE;
        Self { addr, groups, distance, header_blocks, data }
    }

    /// Returns the number of resource groups in this sequence of equally sized groups.
    pub fn groups(&self) -> u64 {
        self.groups
    }

    /// The distance in blocks between the starts of consecutive resource groups.
    pub fn distance(&self) -> u32 {
        self.distance
    }

    /// The number of allocatable blocks in each resource group.
    pub fn data(&self) -> u32 {
        self.data
    }

    /// Returns the address of the first block after this sequence of equally sized resource groups.
    pub fn end(&self) -> u64 {
        self.addr + self.groups * u64::from(self.distance)
    }

    /// Builds the `rindex` entry for resource group number `index` of this sequence of equally sized groups.
    pub fn entry(&self, index: u64) -> RindexEntry {
        let addr = self.addr + index * u64::from(self.distance);
        RindexEntry {
            addr: U64::new(addr),
            length: U32::new(self.header_blocks),
            pad: U32::ZERO,
            data0: U64::new(addr + u64::from(self.header_blocks)),
            data: U32::new(self.data),
            bitmap_bytes: U32::new(self.data / BLOCKS_PER_BYTE),
            reserved: [0; 64],
        }
    }
}

/// The number of blocks covered by the bitmap in a resource group's header block, and in each further bitmap
/// block.
fn bitmap_capacities(block: BlockSize) -> (u32, u32) {
    let each = |head: usize| (block.bytes() - head) as u32 * BLOCKS_PER_BYTE;
    (each(size_of::<RgrpHeader>()), each(HEADER_BYTES))
}

/// The number of blocks reserved for header and bitmap in a resource group whose start is `distance` blocks
/// before the next group's.
fn reserved_header_blocks(block: BlockSize, distance: u32) -> u32 {
    let (first, more) = bitmap_capacities(block);
    let mut further = 0;
    while first + more * further < (distance - further) / BLOCKS_PER_BYTE * BLOCKS_PER_BYTE {
        further += 1;
    }
    further + 1
}

/// The number of header and bitmap blocks that a resource group of `distance` blocks uses
/// (`lgfs2_rgblocks2bitblocks`).
fn header_blocks(block: BlockSize, distance: u32) -> u32 {
    let (first, more) = bitmap_capacities(block);
    let most = reserved_header_blocks(block, distance);
    let data = (distance - most) / BLOCKS_PER_BYTE * BLOCKS_PER_BYTE;
    let is_one_less_enough = most > 1 && first + more * (most - 2) >= data;
    most - u32::from(is_one_less_enough)
}

/// The total length in blocks of a resource group with `data` allocatable blocks (`lgfs2_rgsize_for_data`).
pub fn length_for(block: BlockSize, data: u64) -> u64 {
    let (first, more) = bitmap_capacities(block);
    let data = data.next_multiple_of(u64::from(BLOCKS_PER_BYTE));
    let further = data.saturating_sub(u64::from(first)).div_ceil(u64::from(more));
    1 + further + data
}

/// Divides `space` blocks starting at `addr` into resource groups of `group_mib` MiB or slightly less, to
/// minimize the unused remainder (`lgfs2_rgrps_plan`). Groups of the second run are one stripe width (or one
/// block) shorter than those of the first.
///
/// # Errors
/// If no resource group fits, or the stripe is too wide.
pub fn plan_rgrps(
    block: BlockSize,
    stripe: Stripe,
    group_mib: u32,
    addr: u64,
    space: u64,
) -> Result<[RgrpRun; 2], PlanError> {
    let in_blocks = |mib: u32| (u64::from(mib) << 20) >> block.shift();
    let mut size = in_blocks(group_mib);
    let max = in_blocks(GROUP_MIB_MAX);
    let mut length = stripe.distance(size);
    while length > max {
        // Stripe alignment pushed the length over the maximum.
        size = size.checked_sub(u64::from(stripe.width) + 1).ok_or(PlanError::StripeTooWide)?;
        length = stripe.distance(size);
    }
    let mut groups = space / length;
    let mut shorter = 0;
    let step = u64::from(stripe.width).max(1);
    if space - groups * length > u64::from(stripe.width) {
        // One more group fits if all groups shrink a little.
        groups += 1;
        while length > step && (length - step) * groups >= space {
            length -= step;
        }
        if length * groups >= space {
            shorter = (length * groups - space) / step + 1;
        }
    }
    if length <= step || shorter > groups {
        return Err(PlanError::TooLittleSpace);
    }
    // The casts are safe: a group is at most `GROUP_MIB_MAX` long.
    let longer = RgrpRun::new(block, addr, groups - shorter, length as u32);
    let runs = [longer, RgrpRun::new(block, longer.end(), shorter, (length - step) as u32)];
    let has_room = runs.iter().all(|run| run.groups == 0 || run.data > 0);
    if has_room { Ok(runs) } else { Err(PlanError::TooLittleSpace) }
}
