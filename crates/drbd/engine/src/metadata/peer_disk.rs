//! [`PeerDisk`]: the size and block size of the peer's disk.

use drbd_format::wire::Sizes;

/// Whether `bytes` is a valid logical block size.
fn is_block_size(bytes: u32) -> bool {
    bytes.is_power_of_two() && (512..=4096).contains(&bytes)
}

/// The size and logical block size of the peer's disk, as reported in its last `P_SIZES` packet. They are
/// remembered after the connection is lost.
#[derive(Debug, Default)]
pub struct PeerDisk {
    sectors: u64,
    logical_block_bytes: u32,
}

impl PeerDisk {
    /// Stores the peer's disk size and logical block size from a `P_SIZES` packet. If the block size is
    /// missing or invalid, the previous one is kept.
    pub fn update(&mut self, sizes: &Sizes) {
        self.sectors = sizes.d_size;
        if let Some(limits) = sizes.limits.filter(|limits| is_block_size(limits.logical_block_size)) {
            self.logical_block_bytes = limits.logical_block_size;
        }
    }

    /// Returns the usable size of the peer's disk, or 0 if it is unknown or diskless (`p_size`).
    pub fn sectors(&self) -> u64 {
        self.sectors
    }

    /// Returns the logical block size of the peer's disk, or 0 if it is unknown.
    pub fn logical_block_bytes(&self) -> u32 {
        self.logical_block_bytes
    }
}
