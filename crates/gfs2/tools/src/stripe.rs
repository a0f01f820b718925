//! Where a device likes resource groups to begin.

use block::Topology;
use gfs2_format::BlockSize;
use gfs2_format::group_plan::{Indivisible, Stripe};

/// As the device says.
///
/// # Errors
/// Its stripes are too wide.
pub fn of(topology: Topology, block: BlockSize) -> Result<Stripe, Indivisible> {
    let (unit, width) = (topology.minimum_io_bytes, topology.optimal_io_bytes);
    let sector = topology.physical_sector_bytes;
    // A width that is no multiple of the unit says nothing about stripes.
    if width <= sector || unit <= sector || !width.is_multiple_of(unit) {
        return Ok(Stripe::default());
    }
    in_blocks(width, unit, block)
}

/// From sizes in bytes.
///
/// # Errors
/// They are too large.
pub fn in_blocks(width: u64, unit: u64, block: BlockSize) -> Result<Stripe, Indivisible> {
    let blocks = |bytes: u64| u32::try_from(bytes >> block.shift()).map_err(|_| Indivisible::StripeTooWide);
    Ok(Stripe { width: blocks(width)?, unit: blocks(unit)? })
}
