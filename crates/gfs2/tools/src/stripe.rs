//! Derives the stripe alignment of resource groups from a device's I/O topology.

use block::Topology;
use gfs2_format::BlockSize;
use gfs2_format::rgrp_plan::{PlanError, Stripe};

/// Returns the stripe that the device's minimum and optimal I/O sizes imply, or no stripe.
///
/// # Errors
/// If the stripe is too wide.
pub fn from_topology(topology: Topology, block: BlockSize) -> Result<Stripe, PlanError> {
    let unit = topology.minimum_io_bytes;
    let width = topology.optimal_io_bytes;
    let sector = topology.physical_sector_bytes;
    // Sizes of one sector, or a width that is not a multiple of the unit, do not describe a stripe.
    if width <= sector || unit <= sector || !width.is_multiple_of(unit) {
        return Ok(Stripe::default());
    }
    in_blocks(width, unit, block)
}

/// Converts a stripe's width and unit from bytes to blocks.
///
/// # Errors
/// If either exceeds 32 bits.
pub fn in_blocks(width: u64, unit: u64, block: BlockSize) -> Result<Stripe, PlanError> {
    let blocks = |bytes: u64| u32::try_from(bytes >> block.shift()).map_err(|_| PlanError::StripeTooWide);
    Ok(Stripe { width: blocks(width)?, unit: blocks(unit)? })
}
