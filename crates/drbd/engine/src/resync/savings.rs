//! [`Savings`]: the choice between plain, checksum-based and thin resync requests.

use drbd_api::admin::NetOptions;
use drbd_format::auth::Digest;
use drbd_format::wire::{Agreed, Features};
use units::SectorRange;

use crate::connection::protocol_version::REQUEST_BYTES_MAX;
use crate::metadata::disk::{BLOCK_SECTORS, Disk};

/// The first protocol version with checksum-based resync.
const PROTOCOL_CHECKSUMS: u32 = 89;

/// The most 4 KiB blocks that one checksum covers in a checksum-based resync, which is 128 KiB. All of it is
/// sent if a single byte differs.
const CHECKSUM_BLOCKS_MAX: u64 = 32;

/// Whether a resync uses checksum-based or thin requests to save bandwidth, and the number of blocks that
/// checksums have saved.
#[derive(Clone, Copy, Debug, Default)]
pub struct Savings {
    /// The resync is checksum-based (`csums-alg`): requests carry the sync target's checksum, and the source
    /// sends data only if its own differs.
    pub checksums: bool,
    /// The number of blocks with equal checksums (`rs_same_csum`).
    pub equal: u64,
    /// The length of a thin request in blocks, or 0 if thin resync is off.
    pub thin_blocks: u64,
}

/// Rounds `rs-discard-granularity` up to the disk's discard granularity, and returns it in blocks. Returns 0
/// if either is 0 (`sanitize_disk_conf`).
fn thin_blocks(configured_bytes: u32, disk_bytes: u32) -> u64 {
    if configured_bytes == 0 || disk_bytes == 0 {
        return 0;
    }
    let whole = u64::from(configured_bytes.max(disk_bytes)).next_multiple_of(u64::from(disk_bytes));
    whole.min(REQUEST_BYTES_MAX) / 512 / BLOCK_SECTORS
}

impl Savings {
    /// Chooses the request types for a resync that starts now with `disk` as its target.
    pub fn of(disk: &Disk, options: &NetOptions, agreed: Agreed) -> Self {
        let checksums = agreed.protocol >= PROTOCOL_CHECKSUMS
            && Digest::by_name(&options.csums_alg).is_some()
            && (!options.csums_after_crash_only || disk.crashed_primary());
        let is_thin = !checksums && agreed.has(Features::THIN_RESYNC);
        let requested = disk.options.rs_discard_granularity_bytes;
        let own = disk.discard_granularity_bytes();
        Self { checksums, equal: 0, thin_blocks: if is_thin { thin_blocks(requested, own) } else { 0 } }
    }

    /// Returns the maximum length in blocks of a request that starts at block `first`. Checksum requests are
    /// aligned so that they always cover the same blocks, and thin requests to the discard granularity.
    pub fn longest(&self, first: u64) -> u64 {
        if self.checksums {
            let aligned = first.checked_ilog2().map_or(u64::MAX, |_| 1 << first.trailing_zeros());
            return CHECKSUM_BLOCKS_MAX.min(aligned);
        }
        match self.thin_blocks {
            0 => u64::MAX,
            blocks => blocks - first % blocks,
        }
    }

    /// Whether `range` is a whole discard granule, and so gets a thin request.
    pub fn is_thin(&self, range: SectorRange) -> bool {
        self.thin_blocks != 0 && range.count == self.thin_blocks * BLOCK_SECTORS
    }

    /// Returns the log line for the end of a checksum-based resync of `total` blocks.
    pub fn summary(&self, total: u64) -> Option<String> {
        if !self.checksums || total == 0 {
            return None;
        }
        let equal = self.equal;
        let percent = if total < 100_000 { equal * 100 / total } else { equal / (total / 100) };
        let eliminated = equal * 4;
        let sent = total.saturating_sub(equal) * 4;
        let all = total * 4;
        Some(format!(
            "{percent} % had equal checksums, eliminated: {eliminated}K; transferred {sent}K total {all}K"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_aligned_for_checksums_and_thin_resync() {
        let checksums = Savings { checksums: true, ..Savings::default() };
        assert_eq!([0, 1, 2, 12, 32, 64].map(|at| checksums.longest(at)), [32, 1, 2, 4, 32, 32]);
        let thin = Savings { thin_blocks: 16, ..Savings::default() };
        assert_eq!([0, 1, 15, 16].map(|at| thin.longest(at)), [16, 15, 1, 16]);
        assert!(thin.is_thin(SectorRange::new(128, 128)) && !thin.is_thin(SectorRange::new(128, 120)));
        assert_eq!(Savings::default().longest(5), u64::MAX);
    }

    #[test]
    fn thin_requests_are_multiples_of_the_discard_granularity() {
        const KIB: u32 = 1024;
        for (requested, own, blocks) in [
            (0, 4 * KIB, 0),
            (64 * KIB, 0, 0),
            (64 * KIB, 4 * KIB, 16),
            (4 * KIB, 64 * KIB, 16),
            (80 * KIB, 64 * KIB, 32),
            (64 * KIB, 4096 * KIB, 256),
        ] {
            assert_eq!(thin_blocks(requested, own), blocks, "{requested} of {own}");
        }
    }

    #[test]
    fn the_summary_matches_the_kernels_log_line() {
        let savings = Savings { checksums: true, equal: 1536, thin_blocks: 0 };
        let line = "75 % had equal checksums, eliminated: 6144K; transferred 2048K total 8192K";
        assert_eq!(savings.summary(2048).as_deref(), Some(line));
        assert_eq!(savings.summary(0), None);
        assert_eq!(Savings::default().summary(2048), None);
    }
}
