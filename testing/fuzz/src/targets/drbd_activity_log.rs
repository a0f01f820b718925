//! Fuzzes the replay of DRBD's on-disk activity log.

use drbd_format::activity_log::{BLOCK_BYTES, Transaction, replay};

/// The number of blocks in the activity log that drbdmeta creates: one stripe of 32 KiB.
const BLOCKS_MAX: usize = 8;

/// Offset of `crc32c` in `struct al_transaction_on_disk`.
const CHECKSUM_AT: usize = 8;

/// Fuzz target: replays the input as DRBD's on-disk activity log, first unchanged and then with corrected
/// checksums, to reach the code behind the checksum test.
pub fn run(input: &[u8]) {
    let blocks = input.len().div_ceil(BLOCK_BYTES).clamp(1, BLOCKS_MAX);
    let mut ring = vec![0; blocks * BLOCK_BYTES];
    let length = input.len().min(ring.len());
    ring[..length].copy_from_slice(&input[..length]);
    let _ = replay(&ring, 1, blocks as u32);
    for block in ring.as_chunks_mut::<BLOCK_BYTES>().0 {
        block[CHECKSUM_AT..CHECKSUM_AT + 4].fill(0);
        let checksum = checksum(block);
        block[CHECKSUM_AT..CHECKSUM_AT + 4].copy_from_slice(&checksum);
        if let Ok(transaction) = Transaction::decode(block) {
            assert_eq!(Transaction::decode(&transaction.encode()), Ok(transaction));
        }
    }
    let _ = replay(&ring, 1, blocks as u32);
    if blocks.is_multiple_of(2) {
        let _ = replay(&ring, 2, blocks as u32 / 2);
    }
}

/// The block's CRC-32C as the kernel computes it, without the usual initial and final inversion.
fn checksum(block: &[u8]) -> [u8; 4] {
    (!crc32c::crc32c_append(!0, block)).to_be_bytes()
}

#[cfg(test)]
mod tests {
    use drbd_format::activity_log::Transaction;

    use super::{CHECKSUM_AT, checksum};

    #[test]
    fn the_checksum_that_is_put_in_fits() {
        let mut block = Transaction::initialized().encode();
        let expected = block[CHECKSUM_AT..CHECKSUM_AT + 4].to_vec();
        block[CHECKSUM_AT..CHECKSUM_AT + 4].fill(0);
        assert_eq!(checksum(&block).to_vec(), expected);
    }
}
